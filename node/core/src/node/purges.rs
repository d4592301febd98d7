//! Removes the tombstones of deleted actors. The module `purge` of `gritmesh-shard` explains why that is safe.
//!
//! ```text
//!   look ──► plan, in a task ──► ask the shard of each sender ──► Purge ──► log ──► all replicas
//! ```
//!
//! A purge keeps no state. If a sender still holds a message or does not answer, the next check of the actor's
//! history (`look`) starts the purge again.

#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use gritmesh_actor::codec;
use gritmesh_runtime::{ActorAddress, ShardId};
use gritmesh_shard::{
    ActorKey, Command, Fence, HeadRow, PURGE_LEVEL, PairName, PlannedPurge, Proposer, PurgeCommand,
    ShardStateError, is_purgeable, plan_purge, stored_level,
};
use parking_lot::Mutex;

use super::released::released_at;
use super::{Node, administration};
use crate::admin;
use crate::shard::{Commit, ShardEvent, callback};

/// The actors that this node is purging.
#[derive(Default)]
pub(super) struct Purges(Arc<Mutex<BTreeSet<ActorKey>>>);

impl Purges {
    /// Begins to purge an actor, if nothing on this node needs its tombstone. Returns whether the purge is due.
    pub(super) fn begin(
        &self,
        node: &Node,
        (actor, address): (&ActorKey, &ActorAddress),
        head: &HeadRow,
    ) -> Result<bool, ShardStateError> {
        let Some(shard) = node.cluster.shard_of(actor.token()) else { return Ok(false) };
        let disk = &*node.environment.disk;
        let is_due = self.0.lock().len() < node.options.limits.cut.purges
            && !is_in_memory(node, address)
            && stored_level(disk, shard)? >= PURGE_LEVEL
            && is_purgeable(disk, actor, head)?;
        if is_due && self.0.lock().insert(actor.clone()) {
            let (running, weak) = (Arc::clone(&self.0), node.machines.weak_node());
            let (actor, address) = (actor.clone(), address.clone());
            node.environment.spawn.spawn(Box::pin(async move {
                purge(&weak, shard, (&actor, &address)).await;
                running.lock().remove(&actor);
            }));
        }
        Ok(is_due)
    }
}

/// Whether an actor is in memory. Such an actor keeps its tombstone, because a purge would make its next step fail.
fn is_in_memory(node: &Node, address: &ActorAddress) -> bool {
    node.hosting.directory().get(address).is_some()
}

/// Purges an actor. Returns `None` if it cannot be purged now.
async fn purge(
    weak: &Weak<Node>,
    shard: ShardId,
    (actor, address): (&ActorKey, &ActorAddress),
) -> Option<()> {
    let PlannedPurge { command, senders, receivers } = plan(&*weak.upgrade()?, shard, actor)?;
    let mut fences = BTreeMap::new();
    for sender in senders {
        let Fence { tokens, index } = ask_sender(&*weak.upgrade()?, &sender, address).await?;
        fences.entry(tokens).and_modify(|known| *known = index.max(*known)).or_insert(index);
    }
    let node = weak.upgrade()?;
    // Purge only if `Delivery` has no work left for any pair in which this actor is the sender. As long as `Delivery`
    // remembers a pair, it expects consecutive sequence numbers, and a purge may make the numbers jump ahead.
    let is_released =
        |receiver| released_at(&node, shard, &PairName { sender: address.clone(), receiver }).is_some();
    if !receivers.into_iter().all(is_released) || is_in_memory(&node, address) {
        return None;
    }
    let fences = fences.into_iter().map(|(tokens, index)| Fence { tokens, index }).collect();
    let command = Command::Purge(Box::new(PurgeCommand { fences, ..command }));
    let (on_commit, committed) = callback();
    let commit = Commit { frees_space: true, ..Commit::of(command, Some(on_commit)) };
    node.machines.tell_shard(shard, ShardEvent::Commit(commit));
    drop(node);
    committed.await.ok()?.ok()?;
    weak.upgrade()?.metrics.storage.purged_actors.inc();
    Some(())
}

fn plan(node: &Node, shard: ShardId, actor: &ActorKey) -> Option<PlannedPurge> {
    let tokens = node.cluster.tokens_of(shard)?;
    let snapshot = node.environment.disk.snapshot().map_err(ShardStateError::from);
    snapshot.and_then(|snapshot| plan_purge(&*snapshot, actor, tokens)).unwrap_or_else(|error| {
        tracing::warn!(token = %actor.token(), %error, "the last step of a deleted actor cannot be read");
        error.damage().into_iter().for_each(|damage| node.damaged(damage));
        None
    })
}

/// Asks a sender's shard for its fence. `None` if the sender holds a message for the receiver, or does not answer.
pub(super) async fn ask_sender(node: &Node, sender: &ActorAddress, receiver: &ActorAddress) -> Option<Fence> {
    let tokens = node.cluster.tokens_of(node.cluster.shard_of(sender.token())?)?;
    let timeout = Some(node.options.limits.calls.delivery);
    let answer = administration::send(node, sender, admin::released_call(receiver), timeout).await.ok()?;
    Some(Fence { tokens, index: codec::decode::<Option<u64>>(&answer).ok()?? })
}
