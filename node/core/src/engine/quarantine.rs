//! The replicas of this node whose records are damaged, or need a newer release of Gritmesh.
//!
//! **Problem.** A replica with damaged records has lost something that it acknowledged, so it must not continue.
//! The node itself is healthy: its other shards should not suffer, and the leader of the damaged shard can fill a
//! new replica.
//!
//! **Design.** The replica enters *quarantine*: its [`Shard`](crate::shard::Shard) is dropped, and its
//! records stay on the disk as they are. A [`QuarantinedReplica`] replaces it. First it writes a promise to
//! the disk: the replica will never vote or acknowledge again. Then it tells the other members that the
//! replica is lost. When a leader adds this node again, under a new replica id, the old records are removed
//! and a new, empty replica starts.
//!
//! If damage is found while the replica runs, its pending writes are dropped, as in a crash. The messages
//! that the replica sent before stay true, because they depend only on records that were already on the disk.
//!
//! A replica whose shard has a newer format is intact, but this release must neither apply nor skip what it
//! does not know. Such a replica *stands aside*: it sends nothing, not even a promise, as if its node were
//! down. Its records stay as they are, and it continues when a newer release starts.
//!
//! **Deliberately absent.** This module does not handle damaged objects, which are repaired one by one from
//! an intact copy on another replica. It does not handle disk failures either: a node that cannot read or
//! write must stop.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::{Epoch, Instant, NodeId, ShardId};
use gritmesh_sharding::{MessageHeader, QuarantineAction, QuarantinedReplica, ReplicaId, Tombstone};

use super::context::Context;
use super::effect::{Effect, Metric, Outbound, Report};
use crate::wire::LogMessages;

/// The inactive replicas of an engine.
#[derive(Default)]
pub(super) struct Quarantine {
    /// Damaged replicas.
    replicas: BTreeMap<ShardId, Quarantined>,
    /// Intact replicas that wait for a newer release.
    standing_aside: BTreeSet<ShardId>,
}

struct Quarantined {
    /// The damaged replica. `None` if the replica has run before, but neither its id nor the tombstone of this node's
    /// previous replica is readable. Then the node cannot report the replica as lost.
    replica: Option<QuarantinedReplica>,
    notify_at: Instant,
}

impl Quarantine {
    /// The shards whose replica here is damaged.
    pub(super) fn shards(&self) -> impl Iterator<Item = ShardId> + '_ {
        self.replicas.keys().copied()
    }

    pub(super) fn holds(&self, shard: ShardId) -> bool {
        self.replicas.contains_key(&shard) || self.standing_aside.contains(&shard)
    }

    /// The number of replicas that wait for a newer release.
    pub(super) fn standing_aside(&self) -> usize {
        self.standing_aside.len()
    }

    /// Makes a shard's replica stand aside. It ignores all messages until a newer release starts.
    pub(super) fn stand_aside(&mut self, shard: ShardId, why: &str, context: &mut Context<'_>) {
        // All shards of a cluster are upgraded together, so one log line is enough for all of them.
        if self.standing_aside.is_empty() {
            tracing::error!(
                %shard, why,
                "the shards of this cluster need a newer release of Gritmesh: their replicas on this node stand aside \
                 until one is started"
            );
        }
        self.standing_aside.insert(shard);
        let needed = context.shared.options.format_level.saturating_add(1);
        context.out.push(Effect::Report(Report::Level(needed)));
    }

    /// Puts a shard's replica into quarantine. The caller must already have dropped the replica's pending
    /// writes.
    pub(super) fn insert(
        &mut self,
        shard: ShardId,
        quarantined: Option<QuarantinedReplica>,
        why: &str,
        context: &mut Context<'_>,
    ) {
        context.out.push(Effect::Count(Metric::Damaged));
        match &quarantined {
            Some(_) => tracing::error!(
                %shard, why,
                "the records of a replica are damaged: it is inactive until the shard's leader replaces it; \
                 if no other replica is left, stop the cluster and restore the backups of all its nodes"
            ),
            None => tracing::error!(
                %shard, why,
                "the records of a replica are damaged, including its id: it cannot be replaced on this node; \
                 start the node with an empty data directory, as another node"
            ),
        }
        self.replicas.insert(shard, Quarantined { replica: quarantined, notify_at: context.now });
        self.promise_silence(shard, context);
        context.shared.agenda.wake_by(context.now);
    }

    /// Writes the promise that a damaged replica never votes or acknowledges again, unless it is already
    /// written.
    fn promise_silence(&mut self, shard: ShardId, context: &mut Context<'_>) {
        let quarantined = self.replicas.get_mut(&shard).and_then(|damaged| damaged.replica.as_mut());
        if let Some((replica, change)) = quarantined.and_then(QuarantinedReplica::promise) {
            context.shared.writer.promise(shard, replica, change);
        }
    }

    /// Handles damaged replicas whose promise never to vote again is now on disk, and notifies the other members.
    pub(super) fn handle_promised(&mut self, promises: Vec<(ShardId, ReplicaId)>, context: &mut Context<'_>) {
        for (shard, replica) in promises {
            let Some(damaged) = self.replicas.get_mut(&shard) else { continue };
            damaged.replica.iter_mut().for_each(|quarantined| quarantined.handle_promised(replica));
            damaged.notify_at = context.now;
        }
        self.notify_members(context);
    }

    /// Handles a message for a shard whose replica here is damaged. If the message addresses a new replica or reports the
    /// removal, the damaged replica leaves quarantine. This function then returns its tombstone, and the caller deletes its records.
    pub(super) fn handle_message(
        &mut self,
        from: NodeId,
        (header, message): (&MessageHeader, &[u8]),
        context: &mut Context<'_>,
    ) -> Option<Tombstone> {
        let shard = header.shard;
        let quarantined = self.replicas.get_mut(&shard)?.replica.as_mut()?;
        // Without routes, the shard's current epoch is unknown. Assume the highest possible epoch then, so that every
        // message counts as outdated.
        let routes = context.shared.routes.as_ref();
        let known = routes.map_or(Epoch(u64::MAX), |routes| routes.version(shard).epoch);
        match quarantined.handle_message(from, (header, message), known) {
            QuarantineAction::Ignore => {}
            QuarantineAction::Answer(answer) => send(from, answer, context),
            QuarantineAction::Replace(tombstone) if context.shared.tokens(shard).is_some() => {
                tracing::info!(%shard, "the records of a damaged replica are removed: its shard has replaced it");
                self.replicas.remove(&shard);
                return Some(tombstone);
            }
            // The shard's token range is not known yet, so its rows cannot be removed. The leader will retry.
            QuarantineAction::Replace(_) => {}
        }
        // The replica may not have written its promise never to vote again yet, so try again. This message may remove
        // one of two obstacles: the replica did not know its own id, or it is the only voter and waits until another
        // replica contacts it.
        self.promise_silence(shard, context);
        None
    }

    /// Tells the other members of each shard that its replica here is lost. The node does not wait until they
    /// send a message, because a hibernating leader sends none.
    pub(super) fn notify_members(&mut self, context: &mut Context<'_>) {
        let now = context.now;
        for damaged in self.replicas.values_mut().filter(|damaged| damaged.notify_at <= now) {
            damaged.notify_at = context.now + context.shared.options.limits.engine.damage_told_every;
            for (to, message) in damaged.replica.iter().flat_map(QuarantinedReplica::reports) {
                send(to, message, context);
            }
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let telling = self.replicas.values().filter(|damaged| damaged.replica.is_some());
        telling.map(|damaged| damaged.notify_at).min()
    }
}

/// Sends one Raft message. Like every frame, it tells whether this node's disk is full: the receiver applies that to all
/// shards.
pub(super) fn send(to: NodeId, message: Vec<u8>, context: &mut Context<'_>) {
    let is_full = !context.shared.options.disk.has_room();
    context.out.extend(
        LogMessages::frames(vec![message], is_full)
            .map(|body| Effect::Send(Outbound::Consensus { to, body })),
    );
}
