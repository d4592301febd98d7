//! Messages that wait for room for their dead letter, or for a build that can run them.

use std::time::Duration;

use gritmesh_core::admin::ActorCommand;
use gritmesh_core::worlds::check_refused_letters;
use gritmesh_core::{DynamicCall, NodeOptions};
use gritmesh_runtime::{ActorAddress, FailureCode, Rng};

use super::bounds::finish;
use super::letter_cluster::{LetterCluster, call_of, encoded, office, same};

/// Longer than ten backoffs, but shorter than the time between two log lines of one kind.
const TRIES: Duration = Duration::from_secs(7);

pub(super) fn play(seed: u64, rng: &mut Rng) -> Result<(), String> {
    let room = 1 + rng.below(3) as usize;
    let mut options = NodeOptions { shards: 1, ..NodeOptions::default() };
    options.limits.shard.reminders.letters_per_shard = room;
    let mut offices = LetterCluster::start(seed, 1, options);
    wait_for_room(&mut offices, room)?;
    count_tries(&mut offices, rng)?;
    check_refused_letters(&offices.node(0), &office("unlogged"));
    finish(&offices.sim)
}

/// A form that a closed office refuses for good.
fn form(to: &ActorAddress) -> DynamicCall {
    call_of(to, "file", encoded(&("form",)))
}

/// A new message is refused, and its sender learns that dead letters are the reason.
fn expect_refusal(offices: &mut LetterCluster, to: &ActorAddress) -> Result<(), String> {
    let node = offices.node(0);
    let sent = offices.sim.block_on(node.send_durably(form(to), Duration::ZERO)).expect("a request ends");
    let found = sent.map_err(|failure| (failure.code, failure.detail.contains("dead letter")));
    same(
        &format!("a message to {to} without room for its letter"),
        &found,
        &Err((FailureCode::Overloaded, true)),
    )
}

/// Drops one of the `count` letters of an actor.
fn drop_letter(offices: &mut LetterCluster, of: &ActorAddress, count: usize) -> Result<(), String> {
    let sequence = offices.await_letters(of, count)?[0].sequence;
    offices.command(of, &ActorCommand::DropLetter { sender: None, sequence })
}

/// In a shard without room for letters, only actors that have letters refuse messages. A drop ends that, and lets a
/// message that has waited become a letter.
fn wait_for_room(offices: &mut LetterCluster, room: usize) -> Result<(), String> {
    let (full, other) = (office("full"), office("other"));
    for number in 0..room {
        offices.send(form(&full), &format!("form{number}"))?;
    }
    offices.await_letters(&full, room)?;
    expect_refusal(offices, &full)?;
    offices.send(form(&other), "waiting")?;
    offices.sim.advance(Duration::from_secs(2));
    same("the letters beyond the room of a shard", &offices.letters(&other)?.len(), &0)?;
    drop_letter(offices, &full, room)?;
    offices.await_letters(&other, 1)?;
    expect_refusal(offices, &other)?;
    drop_letter(offices, &other, 1)?;
    offices.send(form(&full), "last")?;
    offices.await_letters(&full, room).map(drop)
}

/// Each try of a message that no build can run is counted under its code, although few are logged.
fn count_tries(offices: &mut LetterCluster, rng: &mut Rng) -> Result<(), String> {
    let mut cases = [("shred", "shred", "unknown_method"), ("stamp_number", "stamp", "bad_arguments")];
    rng.shuffle(&mut cases);
    let to = office("outdated");
    for (forwarded, method, code) in cases {
        let parts = ["gritmesh_not_runnable_total", code];
        same(&format!("the tries with {code} before any such message"), &offices.counted(&parts), &0)?;
        if rng.chance(0.5) {
            offices.forward(&office(method), &to, forwarded, "form")?;
        } else {
            offices.send(call_of(&to, method, encoded(&(7,))), method)?;
        }
        offices.sim.advance(TRIES);
        let tries = offices.counted(&parts);
        if tries < 4 {
            return Err(format!("only {tries} tries with {code} are counted in {TRIES:?}"));
        }
    }
    Ok(())
}
