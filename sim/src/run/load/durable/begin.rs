//! Registers operations, and begins the calls that attempt them.

use std::time::Duration;

use gritmesh_core::{Node, ShardStatus};
use gritmesh_runtime::ActorAddress;

use super::kind::Kind;
use super::perform::{CallStyle, perform};
use crate::history::{History, Operation};
use crate::run::load::caller::{CallerNode, NewCall};

/// The placeholder for an actor's shard if the client's node does not know the shards yet.
pub(super) const NO_SHARD: u32 = u32::MAX;

/// Registers an operation and returns its number.
pub(super) fn register(caller: &CallerNode<'_>, kind: Kind, operation: Operation) -> u64 {
    let shard = shard_of(caller.node, &kind.address(&operation.actor)).unwrap_or(NO_SHARD);
    let mut history = caller.history.lock();
    history.operations.push(Operation { shard, ..operation });
    history.operations.len() as u64 - 1
}

/// Makes a call and returns its number.
pub(super) fn begin(
    caller: &CallerNode<'_>,
    number: u64,
    operation: Operation,
    style: CallStyle,
    timeout: Duration,
) -> u64 {
    let keyed = if operation.keyed { "keyed, " } else { "" };
    let what = format!("{:?}, operation {number}, {keyed}{style:?}", operation.action);
    let (one_way, kept) = (
        !matches!(style, CallStyle::Typed | CallStyle::Slow | CallStyle::Untyped),
        matches!(style, CallStyle::Keep { .. }),
    );
    let (actor, operation_number) = (&*operation.actor, Some(number));
    let call = caller.begin(NewCall { actor, operation: operation_number, timeout, one_way, kept, what });
    let key = operation.keyed.then(|| key(&caller.history.lock(), number, &operation.actor));
    caller.wait(call, perform(caller.node, (number, &operation), key, style, timeout));
    call
}

/// The idempotency key of an operation. All actors get the same sequence of keys, to test that nodes keep the keys of
/// different actors apart.
fn key(history: &History, number: u64, actor: &str) -> String {
    let before = history.operations.iter().take(number as usize);
    let ordinal = before.filter(|operation| operation.keyed && operation.actor == actor).count();
    format!("key {ordinal}")
}

/// The shard of an actor, according to a node.
fn shard_of(node: &Node, address: &ActorAddress) -> Option<u32> {
    let token = address.token().0;
    let hex = |text: &str| u64::from_str_radix(text, 16).ok();
    let has = |shard: &ShardStatus| {
        hex(&shard.start).is_some_and(|start| start <= token)
            && hex(&shard.end).is_some_and(|end| token <= end)
    };
    // The status of all shards is slow to build, and only needed for a shard without a leader.
    let located = node.locate(address).map(|location| location.shard);
    located.or_else(|| node.shard_statuses().into_iter().find(has).map(|shard| shard.shard))
}
