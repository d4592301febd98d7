//! Calls to durable actors. There are only a few actors, so that clients contend for them, and clients reuse
//! idempotency keys.

mod begin;
mod bursts;
mod draw;
mod kind;
mod late;
mod notebooks;
mod perform;

use std::time::Duration;

use gritmesh_actor::codec;
use gritmesh_core::{DynamicCall, Node};
use gritmesh_runtime::{ActorAddress, Rng};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use bursts::{BurstTarget, call_in_burst};
pub(crate) use kind::{Kind, members, twin};
pub(crate) use late::repeat_answered;
pub(crate) use notebooks::{call_notebook, drop_letters};

use self::begin::{NO_SHARD, begin, register};
use self::perform::CallStyle;
use super::caller::CallerNode;
use crate::history::{Action, Operation};

/// Share of the calls that reuse an earlier idempotency key.
const REPEATS: f64 = 0.2;

/// Share of the calls with an idempotency key that a client sends `BURST` times concurrently.
const BURSTS: f64 = 0.1;
const BURST: u32 = 3;

/// Clients choose the operation to retry among this many of the most recent operations with an idempotency key.
const REPEATED_LAST: usize = 12;

/// How long after the first call an operation may be retried. Nodes keep answers for at least 20 s, so the answer still
/// exists when the last retry arrives.
const REPEATED_FOR: Duration = Duration::from_secs(3);

/// Calls an actor with encoded arguments, as a caller outside of the cluster does.
pub(crate) async fn ask_in_bytes<T: DeserializeOwned>(
    node: &Node,
    address: &ActorAddress,
    method: &str,
    arguments: &impl Serialize,
) -> Result<T, String> {
    let arguments = codec::encode(arguments).expect("texts and numbers can be encoded");
    let (address, method) = (address.clone(), method.to_owned());
    let call = DynamicCall { address, method, arguments, timeout: None, key: None, principal: None };
    let answer = node.call_dynamic(call).await;
    codec::decode(&answer.map_err(|failure| failure.to_string())?).map_err(|error| error.to_string())
}

/// Makes one call, either of a new operation or as a retry under an earlier key.
pub(super) fn call(caller: &CallerNode<'_>, timeout: Duration, rng: &mut Rng) {
    let repeated = rng.chance(REPEATS).then(|| recently_keyed(caller, rng)).flatten();
    let number = repeated.unwrap_or_else(|| {
        let (kind, operation) = draw::operation(caller, rng);
        register(caller, kind, operation)
    });
    let operation = caller.history.lock().operations[number as usize].clone();
    let times = if operation.keyed && rng.chance(BURSTS) { BURST } else { 1 };
    let style = match rng.below(10) {
        0 if matches!(operation.action, Action::Deposit { .. }) => CallStyle::Send,
        1 if matches!(operation.action, Action::Deposit { .. } | Action::Increment) => {
            // If clocks jump, a delayed message may become due long after the end of the run, so it gets no
            // delay.
            let is_delayed = !caller.history.lock().clocks_jump;
            CallStyle::Keep { is_delayed }
        }
        1..=3 => CallStyle::Untyped,
        _ => CallStyle::Typed,
    };
    for _ in 0..times {
        begin(caller, number, operation.clone(), style, timeout);
    }
}

/// Performs a new operation on an actor. Returns the number of the call. Without faults, the call must succeed.
pub(crate) fn answer_now(
    caller: &CallerNode<'_>,
    (kind, id): (Kind, &str),
    action: Option<Action>,
    timeout: Duration,
) -> u64 {
    let action = action.unwrap_or_else(|| kind.proof_of_life());
    let operation = Operation { actor: id.to_owned(), shard: NO_SHARD, action, keyed: false };
    let number = register(caller, kind, operation.clone());
    begin(caller, number, operation, CallStyle::Typed, timeout)
}

/// Chooses an operation whose key was used recently. Nodes may have deleted the answers of older operations.
fn recently_keyed(caller: &CallerNode<'_>, rng: &mut Rng) -> Option<u64> {
    let now = caller.notes.now();
    let history = caller.history.lock();
    let first_call = |number: u64| history.calls.iter().find(|call| call.operation == Some(number));
    let numbered = history.operations.iter().enumerate().rev().filter(|(_, operation)| operation.keyed);
    let last = numbered.take(REPEATED_LAST).map(|(number, _)| number as u64);
    let is_recent = |number: &u64| first_call(*number).is_some_and(|call| now - call.at < REPEATED_FOR);
    let recent: Vec<u64> = last.filter(is_recent).collect();
    recent.get(rng.below(recent.len() as u64) as usize).copied()
}
