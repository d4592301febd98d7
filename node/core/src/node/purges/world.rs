//! Lets a drill run a purge itself, so that it decides what happens between the questions to the senders.

use gritmesh_runtime::ActorAddress;
use gritmesh_shard::ActorKey;

use super::{ask_sender, purge};
use crate::node::Node;

/// Tries once to purge an actor. Returns whether the purge was committed.
pub async fn try_purge(node: &Node, address: &ActorAddress) -> bool {
    let Some(shard) = node.cluster.shard_of(address.token()) else { return false };
    purge(&node.machines.weak_node(), shard, (&ActorKey::of(address), address)).await.is_some()
}

/// The position of its log at which a sender's shard confirms that it holds no message for the receiver.
pub async fn confirmed_at(node: &Node, sender: &ActorAddress, receiver: &ActorAddress) -> Option<u64> {
    ask_sender(node, sender, receiver).await.map(|fence| fence.index)
}
