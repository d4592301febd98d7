//! Work of every kind gets stuck. A node lists it correctly under every filter, and refuses what it cannot keep.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use gritmesh_core::admin::ActorCommand;
use gritmesh_core::{
    DynamicCall, Node, NodeOptions, NodeRequestError, ReminderQuery, StoredQuery, StuckKind, StuckPage,
    StuckQuery, StuckStatus, disk_tables,
};
use gritmesh_runtime::{ActorAddress, FailureCode, Rng};
use gritmesh_shard::{COMMANDS_BYTES_MAX, OUTSIDE_MAX};

use super::bounds::{choices, finish};
use super::letter_cluster::{LetterCluster, call_of, encoded, office, same};
use super::repair_cluster::rows;
use super::worker_cluster::SECOND;
use crate::cluster::Sim;
use crate::options::DiskFaults;
use crate::world::NodeIndex;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let shards = 1 + rng.below(3) as u32;
    let mut offices = LetterCluster::start(seed, 1, NodeOptions { shards, ..NodeOptions::default() });
    let node = offices.node(0);
    list_recurring_reminder(&mut offices)?;
    let mut expected = make_letters(&mut offices)?;
    expected.extend(block_work(&mut offices, rng.below(3))?);
    let all = offices.until("all stuck work is listed", |_| {
        let all = list(&node, &StuckQuery::default(), 100).stuck;
        Ok((all.len() >= expected.len()).then_some(all))
    })?;
    assert_eq!(all.len(), expected.len(), "{all:?}");
    for (found, mut expected) in all.iter().zip(expected) {
        let is_near = found.since_unix_ms.abs_diff(expected.since_unix_ms) < 700;
        assert!(is_near && found.detail.contains(&expected.detail), "{found:?} is not {expected:?}");
        if expected.sender.is_some() && expected.sequence.is_none() {
            // The number of a message from outside is the time of its arrival in microseconds.
            expected.sequence = Some(found.since_unix_ms * 1_000 + found.sequence.unwrap_or(0) % 1_000);
        }
        assert_eq!(
            *found,
            StuckStatus { since_unix_ms: found.since_unix_ms, detail: found.detail.clone(), ..expected }
        );
    }
    (0..100).for_each(|_| check_filter(&node, &all, &mut rng));
    let skipped = offices.try_command(&office("away"), &ActorCommand::Skip { sender: None, sequence: 7 });
    same("the skip of another message than the waiting one", &skipped, &Err(FailureCode::NotFound))?;
    refuse_messages(&mut offices, &mut rng);
    damage_work(&mut offices);
    // A list says that it lacks the rows that cannot be read.
    for table in [disk_tables::HEAD, [disk_tables::PAUSED, disk_tables::DEAD_LETTER][rng.below(2) as usize]] {
        let (key, _) = rows(&offices.sim, 0, table).swap_remove(0);
        offices.sim.world_mut().damage_record(NodeIndex(0), table, &key);
    }
    // The filter leaves out the unreadable messages.
    let query = StuckQuery { actor_type: Some("other".to_owned()), ..StuckQuery::default() };
    assert!(list(&node, &query, 100).is_partial, "a list hides that a row is unreadable");
    assert_eq!(
        node.stored(&StoredQuery::default(), 100).shards,
        shards - 1,
        "the shards with readable heads"
    );
    let cut = offices.sim.block_on(node.excess_of(node.info().node_id, &StoredQuery::default(), 100, SECOND));
    assert!(matches!(cut, Ok(Err(NodeRequestError::NoAnswer { .. }))), "unreadable heads give {cut:?}");
    finish(&offices.sim)?;
    refuse_large_queues(seed)
}

/// No time passes, so consecutive lists describe the same work.
fn list(node: &Node, query: &StuckQuery, limit: usize) -> StuckPage {
    let mut listing = pin!(node.stuck_of(node.info().node_id, query, limit, SECOND));
    let page = (0..100).find_map(|_| listing.as_mut().now_or_never());
    page.and_then(Result::ok).expect("a node answers itself at once")
}

/// The lists that guard the pruning of builds do not hide an unreadable message or reminder.
fn damage_work(offices: &mut LetterCluster) {
    for table in [disk_tables::OUTBOX, disk_tables::REMINDER] {
        for (key, _) in rows(&offices.sim, 0, table) {
            offices.sim.world_mut().damage_record(NodeIndex(0), table, &key);
        }
    }
    let (node, query) = (offices.node(0), ReminderQuery::default());
    assert!(list(&node, &StuckQuery::default(), 100).is_partial, "a list hides that a message is unreadable");
    let page = node.reminders_of(node.info().node_id, &query, 100, SECOND).now_or_never();
    assert!(matches!(page, Some(Err(NodeRequestError::NoAnswer { .. }))), "unreadable reminders: {page:?}");
}

fn list_recurring_reminder(offices: &mut LetterCluster) -> Result<(), String> {
    let (node, query) = (offices.node(0), ReminderQuery::default());
    offices.open(&office("punctual"))?;
    offices.call(&office("punctual"), "renew_later", encoded(&(true,)))?;
    let page = offices.sim.block_on(node.reminders_of(node.info().node_id, &query, 9, SECOND));
    let page = page.ok().and_then(Result::ok).expect("a node answers itself");
    let periods: Vec<_> = page.reminders.iter().map(|it| it.every_ms).collect();
    same("the period of a reminder that was just set", &periods, &vec![Some(3_600_000)])
}

/// Makes a letter of an actor, of a client and of a reminder. Returns them as their receiver shows them.
fn make_letters(offices: &mut LetterCluster) -> Result<Vec<StuckStatus>, String> {
    let to = office("closed");
    offices.forward(&office("a"), &to, "file", "form")?;
    offices.send(call_of(&to, "file", encoded(&("form",))), "form")?;
    offices.call(&to, "file_later", encoded(&("form",)))?;
    let letters = offices.await_letters(&to, 3)?.into_iter().map(|letter| StuckStatus {
        kind: StuckKind::Letter,
        actor: to.to_string(),
        sender: Some(letter.sender),
        sequence: Some(letter.sequence),
        reminder: letter.reminder,
        method: Some(letter.method),
        code: letter.code,
        detail: letter.detail,
        since_unix_ms: letter.time_unix_ms,
        behind: 0,
        node: "n0".to_owned(),
    });
    let mut letters: Vec<_> = letters.collect();
    letters.sort_by_key(StuckStatus::position);
    offices.sim.advance(SECOND);
    Ok(letters)
}

/// Blocks one piece of work in each second. Returns the entries, each with a part of its detail.
fn block_work(offices: &mut LetterCluster, behind: u64) -> Result<Vec<StuckStatus>, String> {
    let (node, away, text) = (offices.node(0), office("away"), |text: &str| Some(text.to_owned()));
    let entry = |offices: &mut LetterCluster, kind, actor: &str, method: Option<&str>| {
        let since_unix_ms = node.unix_time().0;
        offices.sim.advance(SECOND);
        StuckStatus {
            kind,
            actor: actor.to_owned(),
            sender: None,
            sequence: None,
            reminder: None,
            method: method.map(str::to_owned),
            code: "paused".to_owned(),
            detail: if kind == StuckKind::Paused { "an audit" } else { "" }.to_owned(),
            since_unix_ms,
            behind: 0,
            node: "n0".to_owned(),
        }
    };
    offices.command(&away, &ActorCommand::Pause { reason: "an audit".to_owned() })?;
    let actor = entry(offices, StuckKind::Paused, "office/away", None);
    (0..=behind).try_for_each(|_| offices.forward(&office("b"), &away, "stamp", "form"))?;
    let sent = entry(offices, StuckKind::Message, "office/away", Some("stamp"));
    // The pauses of a type share their time, so some pages end within a millisecond.
    for method in ["renew", "sign"] {
        let paused = offices.sim.block_on(node.pause_type("office", Some(method), "an audit"));
        same("the pause of a method", &paused.ok(), &Some(Ok(())))?;
    }
    let method = entry(offices, StuckKind::Paused, "office", Some("renew"));
    offices.call(&office("late"), "renew_later", encoded(&(false,)))?;
    let reminder = entry(offices, StuckKind::Reminder, "office/late", Some("renew"));
    offices.send(call_of(&away, "hurry", encoded(&("form",))), "form")?;
    let outside = entry(offices, StuckKind::Message, "office/away", Some("hurry"));
    offices.forward(
        &office("c"),
        &ActorAddress::new("annex", "x").expect("the id is valid"),
        "store",
        "form",
    )?;
    let unhosted = entry(offices, StuckKind::Message, "annex/x", Some("store"));
    Ok(vec![
        actor,
        StuckStatus { sender: text("office/b"), sequence: Some(1), behind, ..sent },
        method.clone(),
        StuckStatus { method: text("sign"), ..method },
        StuckStatus { reminder: text("renewal"), ..reminder },
        StuckStatus { sender: text("outside"), ..outside },
        StuckStatus {
            sender: text("office/c"),
            sequence: Some(1),
            code: "unknown_type".to_owned(),
            ..unhosted
        },
    ])
}

/// A page has the oldest matches of the whole list, and counts all of them.
fn check_filter(node: &Node, all: &[StuckStatus], rng: &mut Rng) {
    let type_of = |it: &StuckStatus| it.actor.split('/').next().map(str::to_owned);
    let (limit, earlier) = (1 + rng.below(5) as usize, rng.below(2));
    let mut draw = || all.get(rng.below(4 * all.len() as u64) as usize);
    let query = StuckQuery {
        kind: draw().map(|it| it.kind),
        actor_type: draw().and_then(type_of),
        method: draw().and_then(|it| it.method.clone()),
        code: draw().map(|it| it.code.clone()),
        until_unix_ms: draw().map(|it| it.since_unix_ms - earlier),
        after: draw().map(StuckStatus::position),
    };
    let mut stuck = all.to_vec();
    stuck.retain(|it| {
        query.kind.is_none_or(|kind| kind == it.kind)
            && (query.actor_type.is_none() || query.actor_type == type_of(it))
            && (query.method.is_none() || query.method == it.method)
            && query.code.as_ref().is_none_or(|code| *code == it.code)
            && query.until_unix_ms.is_none_or(|until| it.since_unix_ms <= until)
            && query.after.as_ref().is_none_or(|after| it.position() > *after)
    });
    let total = stuck.len() as u64;
    stuck.truncate(limit);
    assert_eq!(list(node, &query, limit), StuckPage { stuck, total, is_partial: false }, "{query:?}");
}

/// A message from outside needs room in its queue and for its letter. Its sender waits no longer than its timeout.
fn refuse_messages(offices: &mut LetterCluster, rng: &mut Rng) {
    let node = offices.node(0);
    let message = |to: &str, key: usize, bytes: usize| DynamicCall {
        key: Some(key.to_string()),
        ..call_of(&office(to), "file", encoded(&("x".repeat(bytes),)))
    };
    let send = |offices: &mut LetterCluster, message: DynamicCall| {
        let sent = offices.sim.block_on(node.send_durably(message, 3_600 * SECOND));
        sent.expect("a request ends").map_err(|it| it.code)
    };
    let large = send(offices, message("busy", 0, COMMANDS_BYTES_MAX - 100_000));
    assert_eq!(large, Err(FailureCode::TooLarge), "a message that leaves no room for its letter");
    if rng.chance(0.3) {
        for key in 0..OUTSIDE_MAX {
            assert_eq!(send(offices, message("busy", key, 1)), Ok(false), "message {key} of a queue");
        }
        let found = [OUTSIDE_MAX, 0, OUTSIDE_MAX - 1].map(|key| send(offices, message("busy", key, 1)));
        assert_eq!(found, [Err(FailureCode::Overloaded), Ok(true), Ok(true)], "messages to a full queue");
    }
    let slow =
        DiskFaults { latency_micros_min: 200_000, latency_micros_max: 200_001, ..DiskFaults::default() };
    offices.sim.world_mut().set_disk_faults(NodeIndex(0), slow);
    let hasty = DynamicCall { timeout: Some(Duration::from_millis(50)), ..message("slow", 0, 1) };
    assert_eq!(send(offices, hasty), Err(FailureCode::Unknown), "a message whose commit is late");
}

/// The waiting messages from outside take a bounded part of a leader's memory, and one actor cannot take all of it.
fn refuse_large_queues(seed: u64) -> Result<(), String> {
    let mut options = NodeOptions { shards: 1, ..NodeOptions::default() };
    options.limits.shard.reminders.outside_bytes = 100_000;
    let mut offices = LetterCluster::start(seed, 1, options);
    let (node, form, mut keys) = (offices.node(0), encoded(&("x".repeat(10_000),)), 0..);
    let mut fill = |sim: &mut Sim, to: &str| {
        let mut send = || {
            let key = keys.next().map(|key: u32| key.to_string());
            let message = DynamicCall { key, ..call_of(&office(to), "file", form.clone()) };
            sim.block_on(node.send_durably(message, 5 * SECOND))
                .expect("a request ends")
                .map_err(|it| it.code)
        };
        (0..20).position(|_| send() == Err(FailureCode::Overloaded))
    };
    let accepted = ["a", "b", "c", "d", "e"].map(|to| fill(&mut offices.sim, to));
    same("the accepted messages of five actors", &accepted, &[3, 3, 3, 1, 0].map(Some))?;
    ["a", "b", "c", "d"].iter().try_for_each(|to| offices.open(&office(to)))?;
    offices.sim.advance(7 * SECOND);
    same("the accepted messages after the others have run", &fill(&mut offices.sim, "e"), &Some(3))?;
    finish(&offices.sim)
}
