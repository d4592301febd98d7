//! Creates and removes the replicas on this node.
//!
//! A replica starts when the cluster is founded, when a leader adds this node to a shard, or when the node
//! restarts. It ends when a leader removes it from the shard. If its records are damaged or need a newer
//! release of Gritmesh, [`quarantine`](super::quarantine) keeps it inactive.

use gritmesh_runtime::{ActorAddress, Change, Failure, FailureCode, Instant, NodeId, ShardId, Table};
use gritmesh_shard::{FIRST_LEVEL, PairName, PendingReminder, stored_level};
use gritmesh_sharding::{self as sharding, MessageHeader, QuarantinedReplica, SHARDS_MAX, Tombstone};

use super::context::{Context, RowsLeft};
use super::effect::{Effect, Effects, Metric, Report, Run};
use super::inspection::{ReplicaReport, ShardRole};
use super::quarantine::send;
use super::receivers::SnapshotReceivers;
use super::router::Sent;
use super::stored_shards::stored_shards;
use super::{Engine, Event};
use crate::shard::{Commit, Follower, Outputs, Shard, ShardError, ShardEvent, handle_log_message, notify};
use crate::watcher::Mark;

const STOPPED: &str = "the node has stopped";

impl Engine {
    /// Restores the replicas on the disk.
    pub(super) fn restore(&mut self, now: Instant, out: &mut Effects) {
        let shards = match stored_shards(&self.shared.options) {
            Ok(shards) => shards,
            Err(error) => return self.halt(now, format!("the shards cannot be read: {error}"), out),
        };
        for id in shards {
            let level = stored_level(&*self.shared.options.disk, id).unwrap_or(FIRST_LEVEL);
            out.extend((level > FIRST_LEVEL).then_some(Effect::Report(Report::Level(level))));
            match Shard::restore(id, now, &self.shared.options) {
                Ok(Some(shard)) => self.add(id, shard, out),
                Ok(None) | Err(ShardError::Removed) => {
                    self.shared.rows_left.insert(id, RowsLeft::Possible);
                }
                Err(ShardError::Unreadable(why)) => {
                    self.halt(now, format!("the replica of shard {id} cannot be restored: {why}"), out);
                }
                Err(ShardError::Damaged(why)) => self.quarantine_stored(now, id, &why, out),
                Err(ShardError::NeedsNewerRelease(why)) => {
                    let shared = &mut self.shared;
                    self.quarantine.stand_aside(id, &why, &mut Context { now, shared, out });
                }
            }
        }
    }

    /// Creates the replicas of a new cluster, except for those that this node created before a crash.
    pub(super) fn found_cluster(&mut self, now: Instant, shards: &[sharding::Shard], out: &mut Effects) {
        let options = &self.shared.options;
        let is_missing = |id: &ShardId| options.serves(*id) && !self.is_here(*id);
        let missing: Vec<ShardId> = shards.iter().map(|shard| shard.id).filter(is_missing).collect();
        if missing.is_empty() {
            return out.push(Effect::Report(Report::Founded));
        }
        for id in missing {
            self.add(id, Shard::bootstrap(id, now, &self.shared.options), out);
        }
        self.shared.writer.mark_founding();
    }

    fn add(&mut self, id: ShardId, shard: Shard, out: &mut Effects) {
        self.shards.insert(id, shard);
        self.shared.agenda.advance(id);
        out.push(Effect::Report(Report::Holds { shard: id, holds: true }));
    }

    /// Whether this node has a replica of the shard, intact or damaged.
    pub(super) fn is_here(&self, id: ShardId) -> bool {
        self.shards.contains_key(&id) || self.quarantine.holds(id)
    }

    /// Handles Raft messages from a peer.
    pub(super) fn handle_message(
        &mut self,
        now: Instant,
        from: NodeId,
        messages: &[Vec<u8>],
        out: &mut Effects,
    ) {
        self.shared.full_peers.update(now, from, messages.iter().any(Vec::is_empty));
        self.shared.returned_peers.handle_contact(now, from);
        let takes_entries = self.shared.has_room_for_entries();
        for message in messages.iter().filter(|message| !message.is_empty()) {
            let Ok(header) = MessageHeader::read(message) else {
                out.push(Effect::Count(Metric::MalformedConsensus));
                continue;
            };
            if header.is_append() && !takes_entries {
                continue;
            }
            let id = header.shard;
            if !self.shared.options.serves(id) || !self.find_or_join(now, from, (&header, message), out) {
                continue;
            }
            if let Some(shard) = self.shards.get_mut(&id) {
                let late_answers = shard.replica().late_answers();
                handle_log_message(shard, from, message, &mut Context { now, shared: &mut self.shared, out });
                if shard.replica().late_answers() > late_answers {
                    out.push(Effect::Reach(id, Mark::GetsLateAnswer));
                }
            }
        }
    }

    /// Returns whether this node has an intact replica for a message. Creates a replica if the message shows
    /// that a leader has added this node to the shard.
    fn find_or_join(
        &mut self,
        now: Instant,
        from: NodeId,
        (header, message): (&MessageHeader, &[u8]),
        out: &mut Effects,
    ) -> bool {
        let (id, shared) = (header.shard, &mut self.shared);
        if self.shards.contains_key(&id) {
            return true;
        }
        if self.quarantine.holds(id) {
            let called =
                self.quarantine.handle_message(from, (header, message), &mut Context { now, shared, out });
            if let Some(tombstone) = called {
                self.shared.delete_replica(id, tombstone.destroy_replica(id));
            }
            return false;
        }
        let unknown = shared.routes.as_ref().is_some_and(|routes| routes.table.shard(id).is_none());
        if id.0 as usize >= SHARDS_MAX || unknown {
            out.push(Effect::Count(Metric::MalformedConsensus));
            return false;
        }
        // The old replica must be deleted before a new one starts empty. Leaders retry, so the message can be
        // dropped.
        if shared.writer.is_deleting(id) {
            return false;
        }
        let destroyed = match Tombstone::read(&*shared.options.disk, id) {
            Ok(destroyed) => destroyed,
            Err(error) if error.is_damage() => {
                self.tombstone_is_damaged(now, header, out);
                return false;
            }
            Err(error) => {
                tracing::warn!(shard = %id, %error, "a replica cannot join");
                return false;
            }
        };
        if !header.may_join(destroyed) {
            if let Some(answer) = destroyed.and_then(|destroyed| destroyed.answer(message)) {
                send(from, answer, &mut Context { now, shared, out });
            }
            return false;
        }
        // Rows of the removed replica may remain until the routes arrive. A new replica would take them for its own.
        if destroyed.is_some() && shared.routes.is_none() {
            return false;
        }
        self.shards.insert(id, Shard::join(id, header.to, now, shared));
        out.push(Effect::Report(Report::Holds { shard: id, holds: true }));
        true
    }

    /// Handles a message for a shard whose tombstone is damaged. No replica starts, because the message may
    /// be for a removed replica, which must not start again. If the message's epoch is at least the newest
    /// known one, this node reports the addressed replica as lost. Then the leader can add the node again,
    /// with a new replica.
    fn tombstone_is_damaged(&mut self, now: Instant, header: &MessageHeader, out: &mut Effects) {
        let shared = &mut self.shared;
        let Some(routes) = &shared.routes else { return };
        if header.epoch >= routes.version(header.shard).epoch {
            let quarantined = QuarantinedReplica::unknown(header.shard, shared.options.me);
            let why = "the tombstone of its last replica on this node";
            self.quarantine.insert(header.shard, Some(quarantined), why, &mut Context { now, shared, out });
        }
    }

    /// Handles a shard's error, if any. Depending on the error, the replica is removed, is quarantined or stands
    /// aside, or the engine stops.
    pub(super) fn handle_error(
        &mut self,
        now: Instant,
        id: ShardId,
        result: Result<(), ShardError>,
        out: &mut Effects,
    ) {
        match result {
            Ok(()) => {}
            Err(ShardError::Removed) => {
                if let Some(shard) = self.remove(id) {
                    let tombstone = shard.replica().tombstone();
                    let records = tombstone.destroy_running_replica(&*self.shared.options.disk, id);
                    self.shared.delete_replica(id, records);
                    out.push(Effect::Report(Report::Holds { shard: id, holds: false }));
                }
            }
            Err(ShardError::Damaged(why)) => {
                if let Some(shard) = self.withdraw(now, id, out) {
                    let context = &mut Context { now, shared: &mut self.shared, out };
                    self.quarantine.insert(id, Some(shard.replica().quarantined()), &why, context);
                }
            }
            Err(ShardError::NeedsNewerRelease(why)) => {
                if self.withdraw(now, id, out).is_some() {
                    let context = &mut Context { now, shared: &mut self.shared, out };
                    self.quarantine.stand_aside(id, &why, context);
                }
            }
            Err(ShardError::Unreadable(why)) => self.halt(now, why, out),
        }
    }

    /// Removes from memory a replica that cannot continue, and keeps its records on the disk. The caller must
    /// have rolled back the log records that the replica added to the next batch.
    fn withdraw(&mut self, now: Instant, id: ShardId, out: &mut Effects) -> Option<Shard> {
        let mut shard = self.remove(id)?;
        let context = &mut Context { now, shared: &mut self.shared, out };
        shard.stop_leading(context);
        // Drop the shard's changes in write-behind. Nothing is lost: the disk keeps an earlier state of the tables, and
        // the log entries that follow that state.
        context.shared.writer.replace(id);
        context.out.push(Effect::Report(Report::Holds { shard: id, holds: false }));
        Some(shard)
    }

    fn remove(&mut self, id: ShardId) -> Option<Shard> {
        self.shared.agenda.forget(id);
        self.receivers.forget(id);
        self.shards.remove(&id)
    }

    /// Quarantines a replica that cannot be restored from the disk.
    fn quarantine_stored(&mut self, now: Instant, id: ShardId, why: &str, out: &mut Effects) {
        let shared = &mut self.shared;
        match QuarantinedReplica::read(&*shared.options.disk, id, shared.options.me) {
            Ok(quarantined) => {
                self.quarantine.insert(id, quarantined, why, &mut Context { now, shared, out })
            }
            Err(error) => {
                self.halt(now, format!("the damaged replica of shard {id} cannot be read: {error}"), out);
            }
        }
    }

    /// Stops the node after an unrecoverable error. This engine writes nothing more, because its state in
    /// memory may be wrong. It also ends all pending commits, so that no caller waits for them.
    pub(super) fn halt(&mut self, now: Instant, reason: String, out: &mut Effects) {
        self.shared.writer.halt();
        out.push(Effect::Fatal(reason));
        let context = &mut Context { now, shared: &mut self.shared, out };
        self.shards.values_mut().for_each(|shard| shard.stop_leading(context));
    }

    /// Ends all pending commits and calls. Otherwise their callers and the node would keep each other in
    /// memory. Proposed commands and sent calls end as `Unknown`, because they may have taken effect. All
    /// others end as `NotDelivered`. The engine sends and writes nothing more.
    pub(super) fn stop(&mut self, out: &mut Effects) {
        self.stopped = true;
        self.shared.stop();
        self.receivers = SnapshotReceivers::default();
        for shard in std::mem::take(&mut self.shards).into_values() {
            shard.stop(STOPPED, out);
        }
        self.router.stop(STOPPED, out);
        out.push(Run::Stopped);
    }

    /// The number of calls to other nodes that have no answer yet.
    pub(crate) fn pending(&self) -> usize {
        self.router.pending().len()
    }

    /// Whether `is_match` holds for any call to another node that has no answer yet.
    pub(crate) fn has_pending(&self, is_match: impl Fn(&Sent) -> bool) -> bool {
        self.router.pending().any(is_match)
    }

    /// The number of calls that cannot be delivered or sent yet.
    pub(crate) const fn parked(&self) -> usize {
        self.router.parked()
    }

    /// The role of this node for each shard with a replica here.
    pub(crate) fn shards_here(&self) -> Vec<(ShardId, ShardRole)> {
        self.shards.iter().map(|(id, shard)| (*id, shard.role())).collect()
    }

    /// Shards whose replica here is damaged.
    pub(crate) fn quarantined(&self) -> impl Iterator<Item = ShardId> + '_ {
        self.quarantine.shards()
    }

    /// The number of replicas here that wait for a newer release of Gritmesh.
    pub(crate) fn standing_aside(&self) -> usize {
        self.quarantine.standing_aside()
    }

    /// The number of unacknowledged messages from actors in the shards that this node leads.
    pub(crate) fn messages_pending(&self) -> u64 {
        self.outputs().map(Outputs::pending).sum()
    }

    /// The messages and reminders of the shards that are served here.
    pub(crate) fn outputs(&self) -> impl Iterator<Item = &Outputs> {
        self.shards.values().filter_map(Shard::outputs)
    }

    /// The changes of one table that may not be on the disk yet, in the order in which they are written.
    pub(crate) fn unwritten(&self, table: Table) -> Vec<Change> {
        self.shared.writer.unwritten(table)
    }

    /// Returns a failure if the sender's outbox has no room for another message to one of the receivers in `to`.
    pub(crate) fn why_full(
        &self,
        shard: ShardId,
        sender: &ActorAddress,
        to: &[&ActorAddress],
    ) -> Option<Failure> {
        self.shards.get(&shard).and_then(Shard::outputs)?.why_full(sender, to)
    }

    /// See [`Outputs::released_at`].
    pub(crate) fn released_at(&self, shard: ShardId, pair: &PairName) -> Option<u64> {
        self.shards.get(&shard).and_then(Shard::outputs)?.released_at(pair)
    }

    /// The messages from outside that wait for an actor of a shard that is served here.
    pub(crate) fn waiting_from_outside<'a>(
        &'a self,
        shard: ShardId,
        actor: &'a ActorAddress,
    ) -> impl Iterator<Item = &'a PendingReminder> {
        let outputs = self.shards.get(&shard).and_then(Shard::outputs);
        outputs.into_iter().flat_map(move |outputs| outputs.waiting_from_outside(actor))
    }

    /// See [`Outputs::refuses_outside`].
    pub(crate) fn refuses_outside(&self, shard: ShardId, actor: &ActorAddress) -> bool {
        let outputs = self.shards.get(&shard).and_then(Shard::outputs);
        outputs.is_some_and(|outputs| outputs.refuses_outside(actor))
    }

    /// See [`Outputs::has_room_for_outside`].
    pub(crate) fn has_room_for_outside(&self, shard: ShardId, actor: &ActorAddress) -> bool {
        let outputs = self.shards.get(&shard).and_then(Shard::outputs);
        outputs.is_none_or(|outputs| outputs.has_room_for_outside(actor))
    }

    /// The number of dead letters from outside in the shards that are served here.
    pub(crate) fn letters_from_outside(&self) -> usize {
        self.outputs().map(Outputs::count_letters_from_outside).sum()
    }

    /// The largest number of log entries that any follower of a shard led here still lacks.
    pub(crate) fn replica_lag(&self) -> u64 {
        let lag = |shard: &Shard| {
            let status = shard.replica().status();
            status.followers.iter().map(|follower| status.last.saturating_sub(follower.matched)).max()
        };
        self.shards.values().filter(|shard| shard.leads()).filter_map(lag).max().unwrap_or(0)
    }

    /// The followers of each shard that this node leads.
    pub(crate) fn followers(&self) -> Vec<(ShardId, Vec<Follower>)> {
        let led = self.shards.iter().filter(|(_, shard)| shard.leads());
        led.map(|(id, shard)| (*id, shard.followers())).collect()
    }

    pub(crate) fn replicas(&self) -> Vec<ReplicaReport> {
        self.shards.iter().map(|(id, shard)| shard.report(self.receivers.here(*id))).collect()
    }
}

/// Refuses events that arrive after the engine has stopped.
pub(super) fn refuse_after_stop(event: Event, out: &mut Effects) {
    let failure = || Failure::new(FailureCode::NotDelivered, STOPPED);
    match event {
        Event::Submit(envelope) => out.push(Effect::Answer(envelope, Err(failure()))),
        Event::Received { call, .. } | Event::Passed(call) => {
            out.push(Effect::Answer(call.envelope, Err(failure())));
        }
        Event::Shard(_, ShardEvent::Commit(Commit { on_commit, .. })) => {
            notify(on_commit, Err(failure()), out)
        }
        Event::Shard(_, ShardEvent::Observe(on_commit)) => notify(Some(on_commit), Err(failure()), out),
        _ => {}
    }
}
