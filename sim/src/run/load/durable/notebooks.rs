//! Calls to notebooks while nodes change their builds, and the work of an operator on the notebooks' dead
//! letters.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_core::admin::{ActorCommand, ActorQuery};
use gritmesh_core::{LetterStatus, Node};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Rng};
use parking_lot::Mutex;

use super::begin::{NO_SHARD, begin, register};
use super::kind::Kind;
use super::perform::{CallStyle, perform};
use crate::history::{Action, BuildMark, History, Operation};
use crate::run::load::caller::{CallerNode, NewCall, TIMEOUT_MS};
use crate::workload::protest_of;

/// Share of the operations with an idempotency key.
const KEYED: f64 = 0.3;

/// Share of the operations that clients send as messages. The cluster keeps these messages until they have
/// run.
const KEPT: f64 = 0.25;

/// Calls a notebook, or replays its dead letters.
pub(crate) fn call_notebook(caller: &CallerNode<'_>, rng: &mut Rng) {
    let mut any = || Kind::Notebook.id(rng.below(Kind::Notebook.number()));
    let (actor, to) = (any(), any());
    let timeout = Duration::from_millis(TIMEOUT_MS.0 + rng.below(TIMEOUT_MS.1 - TIMEOUT_MS.0));
    let action = match rng.below(12) {
        0 => return replay_letters(caller, Kind::Notebook.address(&actor), rng.next_u64() as u32),
        1 => return share_key(caller, &actor, timeout, rng),
        2 => Action::Total,
        3..=7 => Action::Increment,
        _ => Action::Forward { to },
    };
    let changes = action != Action::Total;
    let (keyed, is_kept) = (changes && rng.chance(KEYED), changes && rng.chance(KEPT));
    // If clocks jump, a delayed message may become due long after the end of the run, so it gets no delay.
    let is_delayed = !caller.history.lock().clocks_jump;
    let style = if is_kept { CallStyle::Keep { is_delayed } } else { CallStyle::Untyped };
    let operation = Operation { actor, shard: NO_SHARD, action, keyed };
    let number = register(caller, Kind::Notebook, operation.clone());
    begin(caller, number, operation, style, timeout);
}

/// Makes two different calls under one idempotency key, like a buggy client. The second call must not get the answer of
/// the first.
fn share_key(caller: &CallerNode<'_>, actor: &str, timeout: Duration, rng: &mut Rng) {
    let key = format!("shared {:x}", rng.next_u64());
    for _ in 0..2 {
        let (actor_id, action) = (actor.to_owned(), Action::Increment);
        let operation = Operation { actor: actor_id, shard: NO_SHARD, action, keyed: false };
        let number = register(caller, Kind::Notebook, operation.clone());
        let what = format!("Increment, operation {number}, under a shared key");
        let planned = NewCall { actor, operation: Some(number), timeout, one_way: false, kept: false, what };
        let call = caller.begin(planned);
        let key = Some(key.clone());
        let answer = perform(caller.node, (number, &operation), key, CallStyle::Untyped, timeout);
        let history = Arc::clone(caller.history);
        let noted = async move {
            let ended = answer.await;
            if ended == Err(FailureCode::KeyReused) {
                history.lock().reach(BuildMark::RefusesKey);
            }
            ended
        };
        caller.wait(call, Box::pin(noted));
    }
}

/// Replays all dead letters of a notebook. If a fault interrupts this, a later replay continues.
fn replay_letters(caller: &CallerNode<'_>, notebook: ActorAddress, attempt: u32) {
    let (node, history) = (Arc::clone(caller.node), Arc::clone(caller.history));
    let replays = async move {
        let Ok(letters) = letters_of(&node, &notebook).await else { return };
        for letter in letters {
            replay(&node, &history, &notebook, &letter, attempt).await;
        }
    };
    caller.environment.spawn.spawn(Box::pin(replays));
}

async fn replay(
    node: &Node,
    history: &Mutex<History>,
    notebook: &ActorAddress,
    letter: &LetterStatus,
    attempt: u32,
) {
    let Ok(sent) = node.message_of_letter(notebook, letter).await else { return };
    if node.replay_letter(notebook, letter, sent, attempt).await.is_ok() {
        history.lock().reach(BuildMark::ReplaysLetter);
    }
}

async fn letters_of(node: &Node, notebook: &ActorAddress) -> Result<Vec<LetterStatus>, Failure> {
    node.ask_about(notebook, ActorQuery::Letters, None).await
}

/// Drops every second dead letter of a notebook. Returns the operations that sent the dropped messages.
pub(crate) async fn drop_letters(node: &Node, notebook: &ActorAddress) -> Result<Vec<u64>, String> {
    let text = |failure: Failure| failure.to_string();
    let mut dropped = Vec::new();
    for letter in letters_of(node, notebook).await.map_err(text)?.iter().step_by(2) {
        // Only messages between notebooks become dead letters here, so the sender is the address of an actor.
        let sender = letter.sender.parse().ok();
        let deletion = ActorCommand::DropLetter { sender, sequence: letter.sequence };
        node.administer(notebook, deletion).await.map_err(text)?;
        dropped.extend(protest_of(&letter.detail));
    }
    Ok(dropped)
}
