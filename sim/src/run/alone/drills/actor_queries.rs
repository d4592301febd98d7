//! What an operator learns about an actor through any node agrees with what the actor has done.

mod slow_queries;
mod volatile_actors;

use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::try_join_all;
use gritmesh_actor::{
    ActorOptions, GuestAccess, GuestCall, GuestProgram, GuestProgress, GuestReply, Registry, TypeDescription,
    codec,
};
use gritmesh_core::admin::{ActorCommand, ActorQuery};
use gritmesh_core::{
    DynamicCall, Expression, HistoryStatus, MessageStatus, NodeOptions, PausedStatus, ReminderQuery,
    StateStatus, StepStatus, StoredQuery,
};
use gritmesh_runtime::{ActorAddress, BoxFuture, FailureCode};
use gritmesh_store::ObjectId;
use serde::de::DeserializeOwned;

use super::bounds::{choices, finish};
use super::letter_cluster::{call_of, encoded};
use super::worker::Worker;
use super::worker_cluster::{SECOND, WorkerCluster, address, ids};
use crate::cluster::Sim;

const HOUR_MS: u64 = 3_600_000;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut options = NodeOptions { shards: 1, ..NodeOptions::default() };
    options.limits.shard.delivery.prune_after = SECOND;
    let mut cluster = WorkerCluster::start(seed, choices(seed), 2, options);
    read_history(&mut cluster);
    read_outbox(&mut cluster);
    ask_for_missing(&mut cluster);
    volatile_actors::ask_about_volatile(&mut cluster);
    slow_queries::change_during_queries(&mut cluster);
    send_from_outside(&mut cluster);
    list_crowd(&mut cluster);
    search_slowly(&mut cluster);
    finish(&cluster.sim)?;
    search_collections(seed)
}

fn try_ask<T: DeserializeOwned>(
    cluster: &mut WorkerCluster,
    actor: &ActorAddress,
    query: ActorQuery,
) -> Result<T, FailureCode> {
    let node = cluster.any_node();
    cluster.wait("a query about an actor", node.ask_about(actor, query, None)).map_err(|it| it.code)
}

fn ask<T: DeserializeOwned>(cluster: &mut WorkerCluster, id: &str, query: &ActorQuery) -> T {
    try_ask(cluster, &address(id), query.clone()).unwrap_or_else(|code| panic!("{query:?} fails: {code:?}"))
}

fn object_id(text: &str) -> ObjectId {
    text.parse().expect("a node shows valid ids")
}

/// The log, the old states and the verification describe the same steps.
fn read_history(cluster: &mut WorkerCluster) {
    let steps = if cluster.rng.chance(0.5) { 3 + cluster.rng.below(9) } else { 140 + cluster.rng.below(140) };
    let worker = &cluster.worker("old");
    cluster.succeed("calls", try_join_all((0..steps).map(|_| async move { worker.add(0).await })));
    let log: Vec<StepStatus> = ask(cluster, "old", &ActorQuery::Log { from: None, limit: 1_000 });
    let numbers: Vec<u64> = log.iter().map(|step| step.number).collect();
    assert_eq!(numbers, (1..=steps).rev().collect::<Vec<_>>(), "the steps in the log");
    for (at, step) in log.iter().enumerate() {
        let found =
            (step.method.as_str(), step.previous.as_ref(), step.sent, step.points, step.cut.is_some());
        assert_eq!(found, ("add", log.get(at + 1).map(|it| &it.id), 0, None, false), "{step:?}");
    }
    let (at, limit) = (cluster.rng.below(steps) as usize, 1 + cluster.rng.below(5) as usize);
    let from = Some(object_id(&log[at].id));
    let part: Vec<StepStatus> = ask(cluster, "old", &ActorQuery::Log { from, limit });
    assert_eq!(part[..], log[at..log.len().min(at + limit)], "{limit} steps from the middle of the log");
    for (step, logged) in [(None, &log[0]), (from, &log[at])] {
        let shown: StateStatus = ask(cluster, "old", &ActorQuery::Show { step });
        let found = (&shown.id, shown.number, shown.state["count"].as_u64());
        assert_eq!(found, (&logged.id, logged.number, Some(logged.number)), "the state after a step");
    }
    for limit in [None, Some(1 + cluster.rng.below(steps)), Some(steps - 1), Some(steps + 1)] {
        let proof: HistoryStatus = ask(cluster, "old", &ActorQuery::Verify { limit });
        let checked = limit.map_or(steps, |limit| limit.min(steps));
        assert_eq!(
            (&proof.head, proof.number, proof.steps, &proof.oldest, proof.whole),
            (&log[0].id, steps, checked, &log[checked as usize - 1].id, checked == steps),
            "a verification with the limit {limit:?}"
        );
    }
    let node = cluster.any_node();
    let (is_changed, _) = cluster.succeed("a migration", node.migrate(&address("old")));
    assert!(!is_changed, "a migration changes a state of the newest version");
    cluster.succeed("a deletion", node.delete(&address("old")));
    assert_eq!(cluster.add("old"), 1, "the count of an actor after its deletion");
}

/// Messages to a paused actor stay in the outbox until they have run. The sender's history keeps them longer.
fn read_outbox(cluster: &mut WorkerCluster) {
    let (node, sent) = (cluster.any_node(), 2 + cluster.rng.below(3));
    // Calls make steps too, so the numbers of the steps differ from those of the messages.
    let calls = cluster.rng.below(4);
    for _ in 0..calls {
        cluster.add("to");
    }
    let before = node.unix_time().0;
    cluster.set_paused("to", true);
    let paused: Option<PausedStatus> = ask(cluster, "to", &ActorQuery::Paused);
    let paused = paused.map(|it| (it.reason, it.since_unix_ms.abs_diff(before) < 5_000));
    assert_eq!(paused, Some(("a drill".to_owned(), true)), "the reason and the time of a pause");
    (0..sent).for_each(|_| cluster.forward("from", "to"));
    let outbox: Vec<MessageStatus> = ask(cluster, "from", &ActorQuery::Outbox);
    let found =
        outbox.iter().map(|it| (it.receiver.as_str(), it.sequence, it.method.as_str(), it.arguments.clone()));
    let expected = (1..=sent).map(|sequence| ("worker/to", sequence, "add", encoded(&(0,))));
    assert!(found.eq(expected), "the outbox after {sent} messages is {outbox:?}");
    let waits = |cluster: &mut WorkerCluster, to: &str, sequence: u64| -> bool {
        ask(cluster, "from", &ActorQuery::Waits { receiver: address(to), sequence })
    };
    for sequence in 0..=sent + 1 {
        let found = (waits(cluster, "to", sequence), waits(cluster, "other", sequence));
        assert_eq!(found, ((1..=sent).contains(&sequence), false), "whether message {sequence} waits");
    }
    cluster.set_paused("to", false);
    assert!(ask::<Option<PausedStatus>>(cluster, "to", &ActorQuery::Paused).is_none(), "a pause has no end");
    cluster.expect_total("messages run after a pause", "to", calls + sent);
    cluster.eventually("an outbox becomes empty", |cluster| {
        let left: Vec<MessageStatus> = ask(cluster, "from", &ActorQuery::Outbox);
        if left.is_empty() && !waits(cluster, "to", sent) { Ok(()) } else { Err(left) }
    });
    for message in &outbox {
        let found: MessageStatus = ask(cluster, "from", &ActorQuery::Sent { id: object_id(&message.id) });
        assert_eq!(&found, message, "a message in the history of its sender");
    }
    let log: Vec<StepStatus> = ask(cluster, "to", &ActorQuery::Log { from: None, limit: 100 });
    let origins = log.iter().rev().map(|step| (step.from.as_deref(), step.sequence));
    let messages = (1..=sent).map(|sequence| (Some("worker/from"), Some(sequence)));
    let expected = (0..calls).map(|_| (None, None)).chain(messages);
    assert!(origins.eq(expected), "the log after {calls} calls and {sent} messages is {log:?}");
    let shown: StateStatus = ask(cluster, "from", &ActorQuery::Show { step: None });
    assert_eq!((shown.senders, shown.receivers), (0, 1), "the peers of a sender");
}

/// Failures say whether something does not exist, or cannot exist because the actor is volatile.
fn ask_for_missing(cluster: &mut WorkerCluster) {
    let id = ObjectId::from_bytes([7; 32]);
    let porter = ActorAddress::new("porter", "p").expect("the id is valid");
    for (actor, query, code) in [
        (address("never"), ActorQuery::Log { from: None, limit: 1 }, FailureCode::NotFound),
        (address("never"), ActorQuery::Show { step: None }, FailureCode::NotFound),
        (address("never"), ActorQuery::Verify { limit: None }, FailureCode::NotFound),
        (address("from"), ActorQuery::Show { step: Some(id) }, FailureCode::NotFound),
        (address("from"), ActorQuery::Log { from: Some(id), limit: 1 }, FailureCode::NotFound),
        (address("from"), ActorQuery::Sent { id }, FailureCode::NotFound),
        (address("to"), ActorQuery::Letter { sender: None, number: 1 }, FailureCode::NotFound),
        (porter, ActorQuery::Outbox, FailureCode::UnknownMethod),
    ] {
        let node = cluster.any_node();
        let found = cluster.wait("a query", node.ask_about::<serde_json::Value>(&actor, query.clone(), None));
        let found = found.map_err(|it| (it.code, it.detail.contains("never existed")));
        assert_eq!(found, Err((code, actor.id() == "never")), "{query:?} about {actor}");
    }
    let node = cluster.any_node();
    for command in [
        ActorCommand::Skip { sender: None, sequence: 1 },
        ActorCommand::DropLetter { sender: None, sequence: 1 },
    ] {
        let found = cluster.wait("a command", node.administer(&address("to"), command.clone()));
        assert_eq!(found.map_err(|it| it.code), Err(FailureCode::NotFound), "{command:?}");
    }
}

/// A message from outside runs once and at its time. Its sender learns whether the key is new, repeated or misused.
fn send_from_outside(cluster: &mut WorkerCluster) {
    let delay = Duration::from_millis(300 + cluster.rng.below(2_000));
    let send = |cluster: &mut WorkerCluster, key: Option<&str>, number: u64| {
        let call = call_of(&address("delayed"), "add", encoded(&(number,)));
        let (node, call) = (cluster.any_node(), DynamicCall { key: key.map(str::to_owned), ..call });
        cluster.wait("a message from outside", node.send_durably(call, delay)).map_err(|it| it.code)
    };
    let begun = cluster.sim.now();
    assert_eq!(send(cluster, Some("key"), 1), Ok(false), "the first message with a key");
    assert_eq!(send(cluster, Some("key"), 1), Ok(true), "a message that already waits");
    let journal = Arc::clone(&cluster.journal);
    cluster.sim.run_until(10 * SECOND, |_| journal.runs(1) > 0);
    let took = cluster.sim.now() - begun;
    let is_in_time = took + SECOND / 100 >= delay && took < delay + 2 * SECOND;
    assert!(is_in_time, "a message with a delay of {delay:?} runs after {took:?}");
    cluster.sim.advance(SECOND);
    assert_eq!(send(cluster, Some("key"), 1), Ok(true), "a message that has run");
    assert_eq!(send(cluster, Some("key"), 2), Err(FailureCode::KeyReused), "a key with other arguments");
    assert_eq!([send(cluster, None, 3), send(cluster, None, 3)], [Ok(false); 2], "messages without a key");
    cluster.expect_total("each message from outside runs once", "delayed", 3);
    let (node, secret) =
        (cluster.any_node(), call_of(&address("delayed"), "add_secretly", encoded(&[0_u8; 0])));
    for (what, long) in [
        ("a message with a long key", DynamicCall { key: Some("k".repeat(4_000)), ..secret.clone() }),
        ("a message with a long method", DynamicCall { method: "m".repeat(256), ..secret.clone() }),
    ] {
        let sent = cluster.wait(what, node.send_durably(long, Duration::ZERO));
        assert_eq!(sent.map_err(|it| it.code), Err(FailureCode::BadArguments), "{what}");
    }
    cluster.succeed("a message for an internal method", node.send_durably(secret, Duration::ZERO));
    cluster.until("a message for an internal method is given up and reported", |sim| {
        let mut letters = sim.running().flat_map(|(_, node)| node.dead_letters(9));
        letters.any(|it| it.method == "add_secretly" && it.arguments.is_some())
    });
}

/// One page lists all actors and reminders of a shard, even if a node needs several reads for them.
fn list_crowd(cluster: &mut WorkerCluster) {
    let count = if cluster.rng.chance(0.4) { 501 + cluster.rng.below(20) } else { 20 };
    let (node, leader) = (cluster.any_node(), cluster.host(&address("old")));
    let (asked, name, due) =
        (cluster.node(leader).info().node_id, format!("n{leader}"), node.unix_time().0 + HOUR_MS);
    let calls = ids("w", count).into_iter().map(|id| {
        let worker = node.tenant("crowd").actor::<Worker>(&id);
        async move { worker.add_later("later".to_owned(), HOUR_MS).await }
    });
    cluster.succeed("new reminders", try_join_all(calls));
    // Only this actor has a stored state, because reminders change no field.
    let changed = node.tenant("crowd").actor::<Worker>("w3");
    cluster.succeed("a call of `add`", async { changed.add(0).await });
    // A waiting message is stored like a reminder, but must not be listed as one.
    let message = call_of(&address("delayed"), "add", encoded(&(0,)));
    cluster.succeed("a message", node.send_durably(message, Duration::from_millis(HOUR_MS)));
    cluster.sim.advance(3 * SECOND);
    let (count, timeout) = (count as usize, 5 * SECOND);
    for (actor_type, expected) in [("worker", count), ("porter", 0)] {
        let query =
            ReminderQuery { tenant: None, actor_type: Some(actor_type.into()), actor: None, after: None };
        let page = cluster.succeed("a page", node.reminders_of(asked, &query, 1_000, timeout));
        assert_eq!((page.reminders.len(), page.scanned_to.is_some()), (expected, false), "{query:?}");
        for it in &page.reminders {
            let found = (it.method.as_str(), it.every_ms, &it.node, it.due_unix_ms.abs_diff(due) < 10_000);
            assert_eq!(found, ("add", None, &name, true), "{it:?}");
        }
    }
    let query = StoredQuery {
        tenant: Some("crowd".into()),
        actor_type: Some("worker".into()),
        ..StoredQuery::default()
    };
    let page = cluster.succeed("a page", node.stored_of(asked, &query, 1_000, timeout));
    assert_eq!((page.actors.len(), page.scanned_to), (count, None), "the stored actors");
    // The second expression has no truth value, so all actors are listed as skipped.
    let (text, expected, is_skipped) =
        if cluster.rng.chance(0.5) { ("version == 0", 1, false) } else { ("id", count, true) };
    let expression = Expression::parse(text).expect("the expression is valid");
    let page = cluster.succeed("a search", node.find_of(asked, &query, &expression, 1_000, timeout));
    let found = (page.actors.len(), page.evaluated as usize, page.shards, page.type_version, page.scanned_to);
    assert_eq!(found, (expected, count, 1, Some(0), None), "the search for `{text}`");
    // Only a durable type has states, and so a version of them.
    for actor_type in [Some("porter"), Some("nobody"), None] {
        let query = StoredQuery { actor_type: actor_type.map(str::to_owned), ..StoredQuery::default() };
        let page = cluster.succeed("a search", node.find_of(asked, &query, &expression, 1, timeout));
        assert_eq!(page.type_version, None, "the version of the states of {actor_type:?}");
    }
    for it in &page.actors {
        let (steps, version) = if it.actor.ends_with("/w3") { (2, Some(0)) } else { (1, None) };
        assert_eq!(
            (it.steps, &it.node, it.version, it.skipped.is_some()),
            (steps, &name, version, is_skipped),
            "{it:?}"
        );
    }
}

/// If a page of a search runs out of time, the next one continues after its last actor.
fn search_slowly(cluster: &mut WorkerCluster) {
    let leader = cluster.host(&address("old"));
    let (node, expression) = (cluster.node(leader), Expression::parse("version == 7").expect("it is valid"));
    let query = StoredQuery { tenant: Some("crowd".into()), ..StoredQuery::default() };
    let stored = node.stored(&query, 1_000).actors.len() as u64;
    let mut searching = pin!(node.find(&query, &expression, 1_000));
    let early = searching.as_mut().now_or_never();
    cluster.sim.advance(SECOND + SECOND / 10);
    let first = early.unwrap_or_else(|| cluster.wait("a slow search", searching));
    assert!(first.evaluated < stored, "a page of a search goes on after its time limit");
    assert!(first.scanned_to.is_some(), "a search seems complete after {} actors", first.evaluated);
    let rest = StoredQuery { after: first.scanned_to, ..query.clone() };
    let rest = cluster.wait("a search", node.find(&rest, &expression, 1_000));
    assert_eq!(first.evaluated + rest.evaluated, stored, "the actors that two pages have evaluated");
}

const LEDGER_SCHEMA: &str =
    r#"{"durable": true, "state": {"lines": {"entries": ["u8", "u8"]}}, "methods": {"write": {}}}"#;

/// A guest that writes an entry and returns no plain fields. A native type would not do: its stored state has
/// an empty field for each collection.
struct Ledger;

impl GuestProgram for Ledger {
    fn start(&self, _: GuestCall, mut access: GuestAccess) -> BoxFuture<GuestProgress> {
        let reply = GuestReply { answer: Ok(encoded(&())), fields: None, no_retry: false, deletes: false };
        let result = access.put("lines", vec![1], encoded(&1_u8)).map(|()| reply);
        Box::pin(ready(GuestProgress::Ended(result, access)))
    }
}

/// An actor that has stored only collections matches version 0, although it is listed without a version.
fn search_collections(seed: u64) -> Result<(), String> {
    let schema = serde_json::from_str(LEDGER_SCHEMA).expect("the schema is valid");
    let (name, mut types) = ("ledger".to_owned(), Registry::new());
    let description = TypeDescription { name, options: ActorOptions::DEFAULT, schema, on_error: [].into() };
    let of_type = description.into_type(Arc::new(Ledger)).expect("the description is valid");
    types.add(of_type).expect("the name is free");
    let options = NodeOptions { shards: 1, ..NodeOptions::default() };
    let sim = Sim::new(seed).nodes(1).node_options(options).types(types).start();
    let mut cluster = WorkerCluster { sim, rng: choices(seed), journal: Arc::default() };
    let (node, ledger) = (cluster.node(0), ActorAddress::new("ledger", "a").expect("the id is valid"));
    let write = call_of(&ledger, "write", codec::encode_no_arguments());
    cluster.succeed("a call of `write`", node.call_dynamic(write));
    let query = StoredQuery { actor_type: Some("ledger".into()), ..StoredQuery::default() };
    let expression = Expression::parse("version == 0").expect("the expression is valid");
    // A search reads the tables, which get the step a moment after its answer.
    cluster.eventually("a search for version 0 finds an actor with only collections", |cluster| {
        let page = cluster.wait("a search", node.find(&query, &expression, 9));
        let is_found = matches!(&page.actors[..], [it] if it.version.is_none() && it.skipped.is_none());
        if is_found { Ok(()) } else { Err(page.actors) }
    });
    finish(&cluster.sim)
}
