//! The work of a shard at the end of a batch: it proposes queued commands, applies committed entries, and moves
//! towards its target placement.
//!
//! Commands that arrive during a disk write are proposed after it. So a slower disk has more commands in each sync.

use std::collections::BTreeMap;

use gritmesh_runtime::{Instant, NodeId};
use gritmesh_shard::{Command, Commands, Outcome, PURGE_LEVEL, ShardStateError};
use gritmesh_sharding::{Committed, Descriptor, Progress, Role, SnapshotMeta, Version};

use super::commits::{Commit, Proposed, Proposing, notify, result_of};
use super::outputs::Outputs;
use super::placement::{TargetPlacement, marks_of};
use super::rebalance::{rebalance, wake_if_unlisted};
use super::serving::ActivationCheck;
use super::snapshots::{followers_in_need, take_snapshot};
use super::{Shard, ShardError, outcome};
use crate::engine::context::Context;
use crate::engine::effect::{Effect, Metric, Report, Run};
use crate::engine::receivers::{Offer, SnapshotReceivers};
use crate::watcher::Mark;

/// Raft messages, by destination.
pub(crate) type Frames = BTreeMap<NodeId, Vec<Vec<u8>>>;

impl Shard {
    /// Runs after a batch of events: proposes queued commands, applies committed entries, and rebalances the shard.
    pub(crate) fn advance(
        &mut self,
        frames: &mut Frames,
        receivers: &mut SnapshotReceivers,
        context: &mut Context<'_>,
    ) -> Result<(), ShardError> {
        match context.shared.writer.is_writing() {
            true if self.commits.has_queued() => context.shared.writer.propose_when_free(self.id),
            true => {}
            false => self.propose_queued(context),
        }
        if !self.advance_log(frames, receivers, context)? {
            return Ok(());
        }
        self.release_observers(context);
        rebalance(self, context);
        self.transfer_when_settled(context);
        // The work above may have produced Raft messages and log entries, so process the log again.
        if self.advance_log(frames, receivers, context)? {
            self.renew_lease(context);
        }
        Ok(())
    }

    fn propose_queued(&mut self, context: &mut Context<'_>) {
        let Self { commits, replica, .. } = self;
        let proposing = Proposing {
            entry_bytes: context.shared.options.limits.engine.entry_bytes,
            sabotage: context.shared.options.sabotage,
        };
        let propose = |commands: &[Command]| replica.propose(Commands::encode(commands));
        commits.propose(proposing, propose, context.out);
    }

    /// Processes the log's progress. Returns false if the log must wait until a snapshot or a part of one is written.
    fn advance_log(
        &mut self,
        frames: &mut Frames,
        receivers: &mut SnapshotReceivers,
        context: &mut Context<'_>,
    ) -> Result<bool, ShardError> {
        while !self.tables.is_blocked() && !receivers.delays(&self.replica) {
            let Some(mut progress) = self.replica.advance(context.now) else { return Ok(true) };
            if self.tables.write_installed() {
                context.shared.writer.install(self.id);
            }
            for (to, message) in std::mem::take(&mut progress.messages) {
                frames.entry(to).or_default().push(message);
            }
            self.take_progress(progress, receivers, context)?;
        }
        Ok(false)
    }

    fn take_progress(
        &mut self,
        mut progress: Progress,
        receivers: &mut SnapshotReceivers,
        context: &mut Context<'_>,
    ) -> Result<(), ShardError> {
        let before = context.shared.writer.mark();
        context.shared.writer.progress(context.now, self.id, &mut progress);
        for committed in progress.committed {
            self.apply(committed, context).map_err(|error| {
                // The entry was not applied. Roll back the pending writes, so that the disk does not record it
                // as applied.
                context.shared.writer.roll_back(before);
                ShardError::unreadable(self.id, "an entry of its log", &error)
            })?;
        }
        context.out.extend(progress.voted.then_some(Effect::Reach(self.id, Mark::Votes)));
        if self.tables.advance_to(progress.applied_to) {
            context.shared.writer.note_applied(self.id, progress.applied_to);
        }
        if let Some(config) = progress.config {
            context.out.extend(marks_of(&self.config, &config).map(|mark| Effect::Reach(self.id, mark)));
            self.config = config;
            // A deposed leader must not claim its successor's term. A new leader reports the shard below.
            if progress.role.is_none() {
                self.describe(context);
            }
        }
        if let Some(role) = progress.role {
            self.handle_role_change(&role, context);
        }
        progress.snapshot_wanted.into_iter().try_for_each(|to| self.offer_snapshot(to, context))?;
        if let Some((from, meta)) = progress.install {
            self.fetch_snapshot(from, meta, receivers, context);
        }
        if progress.removed {
            context.out.push(Effect::Reach(self.id, Mark::IsRemoved));
            self.stop_leading(context);
            return Err(ShardError::Removed);
        }
        Ok(())
    }

    fn apply(&mut self, committed: Committed, context: &mut Context<'_>) -> Result<(), ShardStateError> {
        let Committed { index, term, command, own } = committed;
        let known = self.commits.take_commands((index, term));
        let applied = self.tables.apply(index, &command, known, &*context.shared.options.disk)?;
        context.shared.write_applied(self.id, applied.changes, own);
        self.serving.handle_applied(index);
        let proposed = if own { self.commits.next_proposed(context.out) } else { Vec::new() };
        let mut proposed = proposed.into_iter();
        let (mut opened, mut refused, mut damage) = (Vec::new(), Vec::new(), None);
        for outcome in &applied.outcomes {
            let Proposed { actor, messages, volatile, on_commit, .. } = proposed.next().unwrap_or_default();
            self.commits.handle_decided(actor.as_ref(), messages, index);
            if let Outcome::Stepped(step) = outcome
                && let Some(note) = self.time.adopt_committed(context.now, self.id, step, own)
            {
                context.shared.writer.write_behind(self.id, vec![note]);
            }
            let result = result_of(outcome);
            match outcome {
                // The actor was loaded just before its purge, so its head is gone. This refusal does not indicate a
                // second activation, and is not reported.
                Outcome::Refused { current: None, .. } if self.tables.level() >= PURGE_LEVEL => {}
                Outcome::Refused { actor, .. } => refused.push(actor.address()?),
                Outcome::LevelSet { level } => context.out.push(Effect::Report(Report::Level(*level))),
                // `Delivery` must get the messages of a step before the step's caller is notified. A leader that was
                // deposed in this batch owns no entry, and leaves the messages to its successor.
                _ if own && self.serving.leads() => {
                    let performed = outcome::perform(self.id, self.outputs.as_mut(), outcome, context);
                    damage = performed.err().or(damage);
                }
                _ => {}
            }
            if result.is_ok() {
                context.out.extend(volatile.into_iter().map(Run::Forward).map(Effect::Run));
            }
            // Skips outcomes without a callback, so that `opened` never allocates on a follower.
            if on_commit.is_some() {
                opened.push((on_commit, result));
            }
        }
        self.outputs.iter_mut().for_each(|outputs| outputs.handle_applied(index));
        let committed = applied.outcomes.iter().filter(|outcome| !matches!(outcome, Outcome::Refused { .. }));
        let commands = committed.count() as u64;
        context.out.push(Effect::Count(Metric::Committed { shard: self.id, index, commands }));
        if !refused.is_empty() {
            context.out.push(Effect::Count(Metric::Refused(refused)));
        }
        // A message from outside of the cluster runs as a reminder. It must start before its sender is
        // notified, because the sender may call the receiver next and expects the message to have run.
        context.perform_reminder_effects();
        for (on_commit, result) in opened {
            notify(on_commit, result, context.out);
        }
        damage.map_or(Ok(()), Err)
    }

    fn handle_role_change(&mut self, role: &Role, context: &mut Context<'_>) {
        let took = self.serving.record_leader(context.now, *role != Role::Follower { leader: None });
        context.out.extend(took.map(|took| Effect::Count(Metric::Elected(took))));
        let Role::Leader { .. } = role else { return self.stop_leading(context) };
        let mark = if self.config.joint { Mark::LeadsInJoint } else { Mark::Leads };
        context.out.extend([Effect::Count(Metric::Led), Effect::Reach(self.id, mark)]);
        self.snapshots.clear();
        self.serving.start_leading(self.tables.applied_to());
        self.describe(context);
        self.try_activate(context);
    }

    /// Handles new routes. They may contain the shard's token range, without which it cannot be served.
    pub(crate) fn handle_routes(&mut self, context: &mut Context<'_>) {
        let routes = context.shared.routes.as_ref();
        if let Some(shard) = routes.and_then(|routes| routes.table.shard(self.id)) {
            self.replica.set_holders(&shard.replicas);
        }
        self.try_activate(context);
    }

    /// Starts to serve the shard if all conditions are met.
    pub(crate) fn try_activate(&mut self, context: &mut Context<'_>) {
        if context.shared.tokens(self.id).is_none() {
            return;
        }
        match self.serving.can_activate(self.tables.persisted_to()) {
            ActivationCheck::No => return,
            ActivationCheck::Unpersisted => return context.shared.writer.flush_soon(),
            ActivationCheck::Yes => {}
        }
        let options = &context.shared.options;
        if options.sabotage.serves_nothing(options.incarnation) {
            return;
        }
        self.serving.activate();
        self.drop_outputs(context);
        self.outputs = Some(Outputs::recover(self.id, self.tables.applied_to(), context));
        self.raise_level(context);
        context.shared.agenda.note_routing_change();
    }

    /// Advances the shard's clock. Must be called every second.
    pub(crate) fn advance_time(&mut self, wall_ms: u64, context: &mut Context<'_>) {
        let (kept, disk) = (context.shared.options.answers_kept, &context.shared.options.disk);
        self.time.resume(context.now, || self.replica.status().leader.is_some());
        let note = self.time.store_if_due(context.now, self.id, wall_ms, kept, || disk.has_room());
        context.shared.writer.write_soon(context.now, self.id, note);
        self.raise_level(context);
        rebalance(self, context);
        wake_if_unlisted(self, context);
    }

    /// Proposes the newest format level for a shard that this process has founded.
    pub(super) fn raise_level(&mut self, context: &mut Context<'_>) {
        if let Some(level) = self.tables.due_level() {
            self.commit_in_background(Commit::of(Command::SetLevel { level }, None), context);
        }
    }

    fn drop_outputs(&mut self, context: &mut Context<'_>) {
        self.outputs = None;
        context.shared.recovery.forget(self.id);
    }

    /// Ends everything that only a leader may do.
    pub(crate) fn stop_leading(&mut self, context: &mut Context<'_>) {
        if !self.serving.leads() {
            return;
        }
        let (shard, epoch) = (self.id, self.config.epoch);
        self.serving.stop_leading();
        self.rebalancer.clear();
        context.out.push(Effect::Lease { shard, until: Instant::ZERO, epoch });
        if self.commits.has_waiting() {
            context.out.push(Effect::Reach(shard, Mark::LosesSteps));
        }
        self.commits.abandon(&format!("shard {shard} lost its leader"), context.out);
        self.snapshots.clear();
        self.drop_outputs(context);
        context.out.push(Effect::Report(Report::LostLeadership(shard)));
        context.shared.evictions.begin(shard, false, context.out);
    }

    /// Reports the shard's members and leader, if this node leads it.
    fn describe(&self, context: &mut Context<'_>) {
        if !self.serving.leads() && !context.shared.options.sabotage.claims_leadership() {
            return;
        }
        let (shard, until, epoch) = (self.id, self.serving.lease(), self.config.epoch);
        // The list includes the new voters of a joint configuration. Otherwise placement might remove them.
        let mut replicas: Vec<NodeId> = self.config.voters().map(|voter| voter.node).collect();
        replicas.sort_unstable();
        let version = Version { term: self.replica.status().term, epoch };
        let leader = Some(context.shared.options.me);
        context.out.push(Effect::Lease { shard, until, epoch });
        context.out.push(Effect::Report(Report::Own(Descriptor { shard, version, leader, replicas })));
    }

    fn renew_lease(&mut self, context: &mut Context<'_>) {
        let until = self.replica.lease().filter(|_| self.serving.leads()).unwrap_or(Instant::ZERO);
        let until = context.shared.options.sabotage.lease(until, context.now);
        if self.serving.renew_lease(until) {
            context.out.push(Effect::Lease { shard: self.id, until, epoch: self.config.epoch });
        }
    }

    /// Notifies the linearizable reads for which all earlier commands are decided, if this node holds the
    /// lease. Otherwise requests a lease from the followers.
    fn release_observers(&mut self, context: &mut Context<'_>) {
        if !self.serving.leads() || !self.commits.is_observed() {
            return;
        }
        let holds = self.replica.lease().is_some_and(|until| until > context.now);
        match holds {
            true => self.commits.release_observers(context.out),
            false => self.replica.request_lease(context.now),
        }
    }

    /// Takes a snapshot of the disk for a follower that needs entries which the log no longer contains.
    fn offer_snapshot(&mut self, to: NodeId, context: &mut Context<'_>) -> Result<(), ShardError> {
        let Self { serving, snapshots, replica, tables, .. } = self;
        let is_readable = match serving.leads() {
            true => serving.is_readable(tables.persisted_to()),
            false => snapshots.may_offer_early(replica.status().term, tables.is_persisted(), context),
        };
        let options = &context.shared.options;
        let until = context.now + options.limits.pulls.kept;
        let needing = || followers_in_need(&self.replica);
        if !is_readable || !self.snapshots.make_room(to, options.limits.pulls.views, needing) {
            self.replica.handle_snapshot_failed(to);
            return Ok(());
        }
        let taken = take_snapshot(&*options.disk, self.id);
        context.shared.agenda.wake_by(until);
        context.shared.agenda.advance(self.id);
        match taken {
            Ok((snapshot, Some(meta))) => {
                context.out.push(Effect::Reach(self.id, Mark::OffersState));
                self.snapshots.keep(to, meta.index, snapshot, until);
                self.replica.handle_snapshot_taken(meta.index, meta.term, meta.config);
            }
            Ok((_, None)) => self.replica.handle_snapshot_failed(to),
            Err(error) => {
                tracing::warn!(shard = %self.id, %error, "the leader cannot take a snapshot of its disk");
                self.replica.handle_snapshot_failed(to);
                if error.is_damage() {
                    return self.handle_records_damaged(error.to_string(), context.out);
                }
            }
        }
        Ok(())
    }

    /// Fetches a snapshot from the leader, whose log no longer contains the entries that this replica needs.
    fn fetch_snapshot(
        &self,
        from: NodeId,
        meta: SnapshotMeta,
        receivers: &mut SnapshotReceivers,
        context: &mut Context<'_>,
    ) {
        let (shard, applied) = (self.id, self.tables.applied_to());
        let Some(tokens) = context.shared.tokens(shard) else { return };
        if !receivers.is_receiving(shard) && !self.tables.is_persisted() {
            // The transfer sends only the difference to the state on the disk, so the changes of all applied
            // entries must be written first. The leader repeats its offer.
            return context.shared.writer.flush_soon();
        }
        receivers.handle_offer(Offer { shard, tokens, from, meta, applied }, context);
    }

    /// Sets the target placement, if this node leads the shard.
    pub(crate) fn set_target(&mut self, voters: Vec<NodeId>, leader: NodeId, context: &mut Context<'_>) {
        if self.serving.leads() {
            let target =
                TargetPlacement::new(voters, leader, context.shared.options.me, context.shared.is_draining);
            self.rebalancer.set(context.now, target);
            context.shared.agenda.advance(self.id);
            rebalance(self, context);
        }
    }

    /// Starts to transfer the leadership to another replica, if this one serves the shard.
    pub(super) fn hand_over(&mut self, to: NodeId, context: &mut Context<'_>) {
        let can_lead = context.shared.returned_peers.can_lead(context.now, to);
        if can_lead && self.serving.hand_over(to) {
            context.shared.evictions.begin(self.id, true, context.out);
            context.out.push(Effect::Reach(self.id, Mark::HandsOver));
        }
    }

    /// Transfers the leadership once this node has no more pending commits.
    fn transfer_when_settled(&mut self, context: &mut Context<'_>) {
        let settled = !self.serving.is_evicting() && self.commits.is_empty();
        let Some(to) = settled.then(|| self.serving.begin_transfer()).flatten() else { return };
        context.out.push(Effect::Reach(self.id, Mark::Transfers));
        if let Err(error) = self.replica.transfer(context.now, to) {
            tracing::debug!(shard = %self.id, %error, "the leadership of a shard cannot be transferred now");
            self.expire_transfer(context);
        }
    }

    /// Serves the shard again if the transfer has failed or was not completed in time.
    pub(super) fn expire_transfer(&mut self, context: &mut Context<'_>) {
        if self.serving.expire_transfer(context.now, self.tables.applied_to(), self.replica.keeps_lead()) {
            // The shard stays here until Control repeats the target placement.
            self.rebalancer.clear();
            self.drop_outputs(context);
            context.shared.agenda.advance(self.id);
            self.try_activate(context);
        }
    }
}
