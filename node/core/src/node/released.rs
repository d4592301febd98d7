//! Answers the question that a node asks before it [purges](super::purges) an actor: does the outbox of a sender still
//! contain a message for this actor?

use gritmesh_actor::Payload;
use gritmesh_runtime::ShardId;
use gritmesh_shard::PairName;

use super::Node;
use crate::admin;
use crate::shard::{ShardEvent, callback, not_led};

/// Answers whether the sender's outbox still has a message of `pair`: with `None` if it has, and otherwise with the
/// index of the last applied log entry. The answer is a failure unless this node leads the sender's shard.
pub(super) fn answer(node: &Node, shard: ShardId, pair: PairName, payload: Box<dyn Payload>) {
    // A former leader would not know the sender's newest messages, so the shard first confirms that this node leads it.
    let (on_commit, confirmed) = callback();
    node.machines.tell_shard(shard, ShardEvent::Observe(on_commit));
    let weak = node.machines.weak_node();
    node.environment.spawn.spawn(Box::pin(async move {
        let confirmed = confirmed.await.unwrap_or_else(|_| Err(not_led(shard)));
        let index = || weak.upgrade().and_then(|node| released_at(&node, shard, &pair));
        payload.answer(confirmed.and_then(|()| admin::write(&index())));
    }));
}

/// See [`Outputs::released_at`](crate::shard::Outputs::released_at).
pub(super) fn released_at(node: &Node, shard: ShardId, pair: &PairName) -> Option<u64> {
    node.machines.peek_engine(shard, |engine| engine.released_at(shard, pair))
}
