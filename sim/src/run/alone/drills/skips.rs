//! An operator skips messages that wait for any reason. Each becomes one dead letter, and the later ones continue.

use std::time::Duration;

use gritmesh_actor::{Consequence, codec};
use gritmesh_core::admin::{ActorCommand, read_sender};
use gritmesh_core::{DynamicCall, LetterStatus, Node, NodeOptions, StuckKind, StuckQuery};
use gritmesh_runtime::{ActorAddress, DiskSpace, FailureCode, Rng};

use super::bounds::{choices, finish};
use super::letter_cluster::{LetterCluster, call_of, encoded, office, same};
use crate::world::NodeIndex;

/// The number of dead letters from actors that a receiver has room for.
const ROOM: usize = 2;
/// The number of dead letters from outside that a shard has room for.
const OUTSIDE_ROOM: usize = 8;
/// Longer than two backoffs.
const ATTEMPTS: Duration = Duration::from_millis(1_500);

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = NodeOptions { shards: 2, ..NodeOptions::default() };
    options.limits.shard.history.letters = ROOM;
    options.limits.shard.reminders.letters_per_shard = OUTSIDE_ROOM;
    // Acknowledged messages stay in the outbox, so a new leader sends them again.
    options.limits.shard.delivery.prune_after = Duration::from_secs(24 * 60 * 60);
    let mut offices = LetterCluster::start(seed, if rng.chance(0.5) { 1 } else { 3 }, options);
    skip_one_sender(&mut offices, &mut rng)?;
    skip_from_outside(&mut offices, &mut rng)?;
    replay_copies_after_refusal(&mut offices, &mut rng, "stamp", Ok(()))?;
    replay_copies_after_refusal(&mut offices, &mut rng, "sign", Err(FailureCode::BadAnswer))?;
    wait_for_other_build(&mut offices, &mut rng)?;
    if rng.chance(0.5) {
        wait_for_room(&mut offices, &mut rng)?;
    } else {
        skip_again(&mut offices, &mut rng)?;
    }
    list_new_message(&mut offices)?;
    if rng.chance(0.5) {
        skip_on_full_disks(&mut offices, &mut rng)?;
    } else {
        overfill_from_outside(&mut offices)?;
        refuse_without_room(&mut offices)?;
    }
    finish(&offices.sim)
}

/// A message is listed with its method as soon as it is stuck, even before the tables have it.
fn list_new_message(offices: &mut LetterCluster) -> Result<(), String> {
    let to = office("unopened");
    offices.forward(&office("hasty"), &to, "stamp", "form")?;
    for _ in 0..1_000 {
        for node in (0..offices.sim.len()).map(|number| offices.node(number)).collect::<Vec<_>>() {
            let query = StuckQuery::default();
            let listing = node.stuck_of(node.info().node_id, &query, 100, Duration::from_secs(5));
            let Ok(Ok(page)) = offices.sim.block_on(listing) else { continue };
            if let Some(stuck) = page.stuck.iter().find(|it| it.actor == to.to_string()) {
                return same("the method of a new stuck message", &stuck.method.as_deref(), &Some("stamp"));
            }
        }
        offices.sim.advance(Duration::from_millis(10));
    }
    Err("a refused message is not listed".to_owned())
}

fn pause(offices: &mut LetterCluster, actor: &ActorAddress) -> Result<(), String> {
    offices.command(actor, &ActorCommand::Pause { reason: "a holiday".to_owned() })
}

/// Skips messages of a sender until the receiver has this number of letters. A new leader forgets the requests, so
/// they are repeated.
fn skip(
    offices: &mut LetterCluster,
    (from, to): (&ActorAddress, &ActorAddress),
    sequences: &[u64],
    count: usize,
) -> Result<Vec<LetterStatus>, String> {
    offices.until(&format!("the skipped messages {sequences:?} to {to} make {count} letters"), |offices| {
        for &sequence in sequences {
            offices.command(to, &ActorCommand::Skip { sender: Some(from.clone()), sequence })?;
        }
        let letters = offices.letters(to)?;
        Ok((letters.len() >= count).then_some(letters))
    })
}

fn numbers(letters: &[LetterStatus]) -> Vec<u64> {
    letters.iter().map(|letter| letter.sequence).collect()
}

/// A receiver that cannot be loaded, with the code of its failure.
fn unloadable(
    offices: &mut LetterCluster,
    rng: &mut Rng,
    id: &str,
) -> Result<(ActorAddress, &'static str), String> {
    if rng.chance(0.5) {
        return Ok((ActorAddress::new("annex", id).expect("the id is valid"), "unknown_type"));
    }
    pause(offices, &office(id))?;
    Ok((office(id), "paused"))
}

/// The method that sends a form to this receiver, and retries it.
fn method_of(to: &ActorAddress) -> &'static str {
    if to.actor_type() == "annex" { "store" } else { "stamp" }
}

/// Skips the first message of one of two senders. All other messages must still run.
fn skip_one_sender(offices: &mut LetterCluster, rng: &mut Rng) -> Result<(), String> {
    let (from, other, to) = (office("a"), office("b"), office(&format!("receiver{}", rng.below(100))));
    let is_paused = rng.chance(0.5);
    if is_paused {
        pause(offices, &to)?;
    }
    for (sender, form) in [(&from, "skipped"), (&from, "next"), (&other, "other")] {
        offices.forward(sender, &to, "stamp", form)?;
    }
    let letter = skip(offices, (&from, &to), &[1], 1)?.remove(0);
    same(
        "the letter of a skipped message",
        &(letter.sender.clone(), letter.sequence),
        &(from.to_string(), 1),
    )?;
    offices.await_reports(&to, 1)?;
    offices.sim.advance(ATTEMPTS);
    if is_paused {
        offices.command(&to, &ActorCommand::Resume)?;
    }
    offices.open(&to)?;
    let await_forms = |offices: &mut LetterCluster, count: usize| {
        offices.until("the other messages run", |offices| {
            let mut forms: Vec<String> = offices.filed(&to)?.into_iter().map(|(form, _)| form).collect();
            forms.sort();
            Ok((forms.len() >= count).then(|| forms.join(" ")))
        })
    };
    same("the forms that were not skipped", &await_forms(offices, 2)?.as_str(), &"next other")?;
    let message = offices.message(&to, &letter)?;
    same("the replay of a skipped message", &offices.replay(&to, (&letter, &message), 1), &Ok(()))?;
    same("the forms after the replay", &await_forms(offices, 3)?.as_str(), &"next other skipped")
}

/// Skips the messages from outside that the nodes list as stuck, until the receiver has this number of letters.
fn skip_stuck(
    offices: &mut LetterCluster,
    to: &ActorAddress,
    count: usize,
) -> Result<Vec<LetterStatus>, String> {
    offices.until(&format!("skipped messages from outside make {count} letters"), |offices| {
        for number in 0..offices.sim.len() {
            let (node, query) = (offices.node(number), StuckQuery::default());
            let listing = node.stuck_of(node.info().node_id, &query, 100, Duration::from_secs(5));
            let Ok(Ok(page)) = offices.sim.block_on(listing) else { continue };
            let stuck =
                page.stuck.iter().filter(|it| it.actor == to.to_string() && it.kind != StuckKind::Letter);
            for sequence in stuck.filter_map(|it| it.sequence) {
                // The message may have become a letter meanwhile.
                let result = offices.try_command(to, &ActorCommand::Skip { sender: None, sequence });
                same(
                    "whether a skip fails",
                    &result.is_err_and(|code| code != FailureCode::NotFound),
                    &false,
                )?;
            }
        }
        let letters = offices.letters(to)?;
        Ok((letters.len() >= count).then_some(letters))
    })
}

/// Skips two copies of one message from outside, and a query. Their replays delete all letters, and file one form.
fn skip_from_outside(offices: &mut LetterCluster, rng: &mut Rng) -> Result<(), String> {
    let to = office(&format!("public{}", rng.below(100)));
    let result = offices.try_command(&to, &ActorCommand::Skip { sender: None, sequence: 7 });
    same("the skip of a message that does not exist", &result, &Err(FailureCode::NotFound))?;
    offices.open(&to)?;
    pause(offices, &to)?;
    offices.send(call_of(&to, "filed", codec::encode_no_arguments()), "query")?;
    for count in [2, 3] {
        offices.send(call_of(&to, "stamp", encoded(&("copy",))), "copy")?;
        skip_stuck(offices, &to, count)?;
    }
    offices.await_reports(&to, 3)?;
    offices.command(&to, &ActorCommand::Resume)?;
    let mut letters = offices.letters(&to)?;
    rng.shuffle(&mut letters);
    for (attempt, letter) in (1..).zip(&letters) {
        same("the sender of a letter from outside", &read_sender(&letter.sender).ok(), &Some(None))?;
        let message = offices.message(&to, letter)?;
        same(
            "the replay of a message from outside",
            &offices.replay(&to, (letter, &message), attempt),
            &Ok(()),
        )?;
    }
    offices.await_letters(&to, 0)?;
    same("the forms of two copies", &offices.filed(&to)?, &vec![("copy".to_owned(), "outside".to_owned())])
}

/// The first replay of one of two copies is refused, which uses up the client's key. The message still runs once,
/// even if its answer cannot be encoded. `outcome` is the result of a replay that takes effect.
fn replay_copies_after_refusal(
    offices: &mut LetterCluster,
    rng: &mut Rng,
    method: &str,
    outcome: Result<(), FailureCode>,
) -> Result<(), String> {
    let to = office(&format!("closed-{method}"));
    pause(offices, &to)?;
    // An equal message of another client is no copy, and runs too.
    let mut names = [None, Some("ann"), Some("bob")];
    rng.shuffle(&mut names);
    let [twice, other, _] = names;
    for (count, name) in [(1, twice), (2, twice), (3, other)] {
        let principal = name.and_then(|name| name.parse().ok());
        offices.send(DynamicCall { principal, ..call_of(&to, method, encoded(&("copy",))) }, "copy")?;
        skip_stuck(offices, &to, count)?;
    }
    offices.command(&to, &ActorCommand::Resume)?;
    let first = offices.letters(&to)?.into_iter().min_by_key(|it| it.sequence).ok_or("no letter is left")?;
    let message = offices.message(&to, &first)?;
    same(
        "a replay in a closed office",
        &offices.replay(&to, (&first, &message), 1),
        &Err(FailureCode::ActorError),
    )?;
    offices.open(&to)?;
    // A query reads the tables, which get the refusal a moment later.
    offices.sim.advance(ATTEMPTS);
    let message = offices.message(&to, &first)?;
    let second =
        offices.request(async |node: &Node| node.replay_letter(&to, &first, message.clone(), 2).await);
    if second == Err(gritmesh_actor::answer_not_kept()) {
        return Err("a replay does not say why its answer is lost".to_owned());
    }
    same("the second attempt", &second.map(drop).map_err(|failure| failure.code), &outcome)?;
    offices.sim.advance(ATTEMPTS);
    for letter in offices.letters(&to)? {
        let message = offices.message(&to, &letter)?;
        same("the replay of a copy", &offices.replay(&to, (&letter, &message), 1), &outcome)?;
    }
    let clients: Vec<String> = offices.filed(&to)?.into_iter().map(|(_, client)| client).collect();
    let expected = [twice, other].map(|name| name.unwrap_or("outside"));
    same("the clients after a refused replay", &clients.join(" "), &expected.join(" "))
}

/// A message that no build can run waits until it is skipped. So does the next message of its sender, but no other.
fn wait_for_other_build(offices: &mut LetterCluster, rng: &mut Rng) -> Result<(), String> {
    let (method, code) =
        if rng.chance(0.5) { ("stamp_number", "bad_arguments") } else { ("shred", "unknown_method") };
    let (from, other, to) = (office("f"), office("g"), office(&format!("outdated{}", rng.below(100))));
    let await_forms = |offices: &mut LetterCluster, count: usize| {
        offices.until(&format!("{to} files {count} forms"), |offices| {
            let forms: Vec<String> = offices.filed(&to)?.into_iter().map(|(form, _)| form).collect();
            Ok((forms.len() >= count).then(|| forms.join(" ")))
        })
    };
    offices.open(&to)?;
    offices.forward(&from, &to, method, "unfit")?;
    offices.forward(&from, &to, "stamp", "next")?;
    offices.forward(&other, &to, "stamp", "other")?;
    offices.sim.advance(ATTEMPTS);
    same(&format!("the letters while a message waits with {code}"), &offices.letters(&to)?.len(), &0)?;
    same("the forms while a message waits for a build", &await_forms(offices, 1)?.as_str(), &"other")?;
    let letter = skip(offices, (&from, &to), &[1], 1)?.remove(0);
    same(
        "the letter of a message that no build can run",
        &(letter.sequence, letter.code.as_str()),
        &(1, code),
    )?;
    same("the forms after the skip", &await_forms(offices, 2)?.as_str(), &"other next")
}

/// Makes more letters than the receiver has room for. The last message waits until a letter is dropped.
fn wait_for_room(offices: &mut LetterCluster, rng: &mut Rng) -> Result<(), String> {
    let from = office("c");
    let to = if rng.chance(0.5) { office("small") } else { unloadable(offices, rng, "small")?.0 };
    for form in ["1", "2", "3"] {
        offices.forward(&from, &to, method_of(&to), form)?;
    }
    // One after the other, because only the first message that waits is tried.
    for (sequence, count) in [(1, 1), (2, ROOM), (3, ROOM)] {
        skip(offices, (&from, &to), &[sequence], count)?;
    }
    offices.sim.advance(ATTEMPTS);
    same("the letters of a full actor", &numbers(&offices.letters(&to)?), &vec![1, 2])?;
    offices.command(&to, &ActorCommand::DropLetter { sender: Some(from.clone()), sequence: 1 })?;
    offices.until("the message that has waited for room becomes a letter", |offices| {
        Ok((numbers(&skip(offices, (&from, &to), &[3], 1)?) == [2, 3]).then_some(()))
    })
}

/// A skipped message from outside waits if its shard has no room for its letter. The application learns nothing yet.
fn overfill_from_outside(offices: &mut LetterCluster) -> Result<(), String> {
    let to = office("crowded");
    offices.open(&to)?;
    pause(offices, &to)?;
    for number in 0..=OUTSIDE_ROOM {
        offices.send(call_of(&to, "stamp", encoded(&("form",))), &format!("form{number}"))?;
    }
    skip_stuck(offices, &to, 1)?;
    offices.sim.advance(ATTEMPTS);
    let letters = offices.until("the letters and their reports are equally many", |offices| {
        let letters = offices.letters(&to)?.len();
        Ok((offices.reported(&to, Consequence::DeadLetter) == letters).then_some(letters))
    })?;
    same("whether the letters fit into their shard", &(letters <= OUTSIDE_ROOM), &true)
}

/// A handler refuses a client's message for good, but its shard has no room for the letter. The application learns that
/// the message is retried.
fn refuse_without_room(offices: &mut LetterCluster) -> Result<(), String> {
    // An actor without letters accepts a message even in a full shard. Both shards together have room for fewer.
    for number in 0..3 * OUTSIDE_ROOM {
        let to = office(&format!("shut{number}"));
        offices.send(call_of(&to, "file", encoded(&("form",))), "form")?;
        let (consequence, code) =
            offices.until("the application learns of a refused message", |offices| {
                Ok(offices
                    .reports
                    .lock()
                    .iter()
                    .find(|it| it.actor == to)
                    .map(|it| (it.consequence, it.code)))
            })?;
        if consequence == Consequence::Retry {
            return same("the reason for the retry of a refused message", &code, &FailureCode::Overloaded);
        }
    }
    Err("the shards have room for any number of letters from outside".to_owned())
}

fn set_free_space(offices: &mut LetterCluster, free_mib: u64) {
    let space = DiskSpace { free_bytes: free_mib << 20, reserve_bytes: 1 << 30 };
    for node in 0..offices.sim.len() {
        offices.sim.world_mut().set_disk_space(NodeIndex(node), space);
    }
}

/// Full disks refuse the letter of a skipped message. The sender keeps it until the letter is stored.
fn skip_on_full_disks(offices: &mut LetterCluster, rng: &mut Rng) -> Result<(), String> {
    let from = office("e");
    let to = if rng.chance(0.25) { office("crammed") } else { unloadable(offices, rng, "crammed")?.0 };
    offices.forward(&from, &to, method_of(&to), "kept")?;
    set_free_space(offices, 900);
    offices.command(&to, &ActorCommand::Skip { sender: Some(from.clone()), sequence: 1 })?;
    offices.sim.advance(ATTEMPTS);
    set_free_space(offices, 100_000);
    same("the letters after full disks", &numbers(&skip(offices, (&from, &to), &[1], 1)?), &vec![1])?;
    offices.await_reports(&to, 1)?;
    same(
        "the reports of a letter that full disks delayed",
        &offices.reported(&to, Consequence::DeadLetter),
        &1,
    )
}

/// A new leader sends a skipped message again. Its receiver cannot be loaded, but the next message must get its turn.
fn skip_again(offices: &mut LetterCluster, rng: &mut Rng) -> Result<(), String> {
    let (from, (to, code)) = (office("d"), unloadable(offices, rng, "away")?);
    for form in ["1", "2"] {
        offices.forward(&from, &to, method_of(&to), form)?;
    }
    let letter = skip(offices, (&from, &to), &[1], 1)?.remove(0);
    same("the code of a letter", &letter.code.as_str(), &code)?;
    same("the arguments of a letter", &offices.message(&to, &letter)?.arguments, &encoded(&("1",)))?;
    offices.await_reports(&to, 1)?;
    offices.restart(offices.leader(&from).unwrap_or(0))?;
    offices.sim.advance(2 * ATTEMPTS);
    let letters = skip(offices, (&from, &to), &[1, 2], 2)?;
    same("the letters after a repeated skip", &numbers(&letters), &vec![1, 2])?;
    same("the first letter after a repeated skip", &letters[0], &letter)
}
