//! One shard on this node: the replica of its log, and everything that depends on it.
//!
//! **Problem.** The leadership, the log, the tables, the actors in memory and the waiting callers of a shard
//! depend on each other. If any code could change all of them, no code could guarantee an invariant.
//!
//! **Design.** A [`Shard`] connects parts that own their state and do not depend on each other. Only `advance`,
//! `event`, `expiry` and `rebalance` use a whole shard.
//!
//! | part | state |
//! |---|---|
//! | `replica` | the log, its members, the leader |
//! | `tables` | the shard's state after its committed log entries, in memory and on the disk |
//! | `commits` | the callers that wait for commits, and the proposed commands |
//! | `serving` | whether actors may run here, and which node takes over the leadership |
//! | `placement` | the nodes that should hold and lead the shard |
//! | `outputs` | messages and reminders that the shard must still send |
//! | `snapshots` | snapshots that followers fetch |
//! | `time`, `expiry`, `letter_expiry` | the age of the answers for idempotency keys, and of dead letters |
//!
//! **Deliberately absent.** State that shards share. The engine owns it and passes it as a [`Context`].

pub(crate) mod advance;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod audit;
mod commits;
mod error;
mod event;
pub(crate) mod expiry;
mod expiry_scan;
mod full_disks;
pub(crate) mod key_ranges;
mod outcome;
pub(crate) mod outputs;
mod placement;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod published;
mod rebalance;
mod serving;
mod snapshots;
mod tables;
pub(crate) mod time;

use std::collections::BTreeMap;

use gritmesh_actor::{Header, OnCommit};
use gritmesh_runtime::{ActorAddress, Failure, Instant, NodeId, ShardId};
use gritmesh_shard::{ActorKey, Damage, FIRST_LEVEL, ShardStateMachine};
use gritmesh_sharding::{Config, Replica, ReplicaId, ReplicaStatus, Stored};

pub(crate) use commits::{Commit, not_led, notify};
pub(crate) use error::ShardError;
pub(crate) use event::{DueCut, ShardEvent, callback, handle_log_message, log_persisted, refuse_queued};
pub(crate) use outputs::Outputs;
pub(crate) use serving::Admission;
pub(crate) use snapshots::Follower;

use crate::engine::context::{Context, Shared};
use crate::engine::effect::{Effect, Effects, Metric, Outbound};
use crate::engine::inspection::{ReplicaReport, ShardRole, SnapshotFetch};
use crate::engine::options::Options;
use crate::engine::receivers::Received;
use crate::watcher::Mark;
use crate::wire::Bulk;
use commits::Commits;
use expiry_scan::ExpiryScan;
use placement::Rebalancer;
use serving::{Evicted, Phase, Serving};
use snapshots::Snapshots;
use tables::{Tables, supported_level};
use time::ShardTime;

/// The shards of an engine that have a replica on this node.
pub(crate) type Shards = BTreeMap<ShardId, Shard>;

/// One shard on this node.
pub(crate) struct Shard {
    id: ShardId,
    replica: Replica,
    /// The shard's replicas, as of the last applied entry.
    config: Config,
    tables: Tables,
    commits: Commits,
    serving: Serving,
    /// Decides where the shard should move while this node leads it.
    rebalancer: Rebalancer,
    /// The messages and reminders that this node must send. `None` while the shard is not served here.
    outputs: Option<Outputs>,
    snapshots: Snapshots,
    time: ShardTime,
    expiry: ExpiryScan,
    letter_expiry: ExpiryScan,
    /// Whether the loss of acknowledged entries has been logged. Each heartbeat shows it until they are back.
    has_lost_entries: bool,
}

impl Shard {
    /// Restores the shard from the disk, if its replica is there.
    pub(crate) fn restore(id: ShardId, now: Instant, options: &Options) -> Result<Option<Self>, ShardError> {
        let (level, setup) = (supported_level(id, options)?, options.replica_setup(id));
        let Some(stored) = Stored::read(&*options.disk, id, &*setup.codec)? else { return Ok(None) };
        let shard = Self::new(id, level, Replica::restore(setup, stored, now), options);
        Ok(Some(Self { time: ShardTime::restored(id, &*options.disk), ..shard }))
    }

    /// Creates a shard of a new cluster.
    pub(crate) fn bootstrap(id: ShardId, now: Instant, options: &Options) -> Self {
        let mut shard =
            Self::new(id, FIRST_LEVEL, Replica::bootstrap(options.replica_setup(id), now), options);
        shard.tables.handle_founded();
        shard
    }

    /// Creates the shard on this node after its leader has added a new replica here.
    pub(crate) fn join(id: ShardId, replica: ReplicaId, now: Instant, shared: &Shared) -> Self {
        let mut replica = Replica::join(shared.options.replica_setup(id), replica, now);
        // The leader may be gone already, and the routes may never change again. The replica must know whom to ask.
        let entry = shared.routes.as_ref().and_then(|routes| routes.table.shard(id));
        replica.set_holders(entry.map_or(&[], |entry| entry.replicas.as_slice()));
        let serving = Serving::after(shared.evictions.running(id));
        Self { serving, ..Self::new(id, FIRST_LEVEL, replica, &shared.options) }
    }

    fn new(id: ShardId, level: u8, replica: Replica, options: &Options) -> Self {
        let ReplicaStatus { applied, config, .. } = replica.status();
        let state =
            ShardStateMachine::at(applied, options.limits.shard.state).sabotaged(options.sabotage.of_state());
        Self {
            id,
            replica,
            config,
            tables: Tables::new((id, level), options.format_level, state, applied),
            commits: Commits::new(id, applied, options.limits.engine.refused),
            serving: Serving::after(0),
            rebalancer: Rebalancer::new(),
            outputs: None,
            snapshots: Snapshots::new(id),
            time: ShardTime::default(),
            expiry: ExpiryScan::default(),
            letter_expiry: ExpiryScan::default(),
            has_lost_entries: false,
        }
    }

    /// Decides whether a call is delivered, waits or goes elsewhere.
    pub(crate) fn admit(&mut self, header: &Header, context: &mut Context<'_>) -> Admission {
        let holds_up = |actor: &ActorAddress| context.shared.is_evicting(actor.token());
        let admission = self.serving.admit(|| header.chain.to_vec().iter().any(holds_up));
        if admission == Admission::Deliver && self.has_unpersisted_steps(header, context) {
            context.shared.writer.flush_soon();
            return Admission::Unpersisted;
        }
        admission
    }

    fn has_unpersisted_steps(&self, header: &Header, context: &Context<'_>) -> bool {
        // The deliberate bug `SkipCompareAndSet` also disables this check, which would otherwise hide the bug.
        !context.shared.options.sabotage.skips_compare_and_set()
            && self.commits.has_unpersisted(|| ActorKey::of(&header.address))
    }

    /// Queues a change for the log.
    pub(crate) fn commit(&mut self, mut commit: Commit, context: &mut Context<'_>) {
        let (now, id, shared, disk) = (context.now, self.id, &*context.shared, &*context.shared.options.disk);
        if self.serving.leads() {
            self.time.stamp_answer(now, id, &mut commit.command, disk, || shared.recent_answer_time(id));
            self.time.date_letter(now, id, &mut commit.command, disk);
        }
        let Self { replica, config, rebalancer, .. } = self;
        let room = full_disks::refusal(replica, config, rebalancer, commit.frees_space, context);
        if !self.serving.takes_steps() {
            return notify(commit.on_commit, Err(not_led(self.id)), context.out);
        } else if let Some(failure) = self.refusal(context).or(room) {
            return self.commits.refuse_at_once(commit, failure, context.out);
        }
        let (sending, caused_by) = (self.commits.sending(&commit), commit.caused_by.as_ref());
        let full = self.outputs.as_mut().and_then(|it| it.refusal(now, &commit.command, caused_by, sending));
        self.commits.queue(commit, full);
        context.shared.agenda.advance(self.id);
    }

    /// Commits a small change for which no caller waits, even on a full disk. If it returns false, try again later.
    pub(crate) fn commit_in_background(&mut self, commit: Commit, context: &mut Context<'_>) -> bool {
        let is_taken = self.refusal(context).is_none() && !context.shared.writer.is_full();
        if is_taken {
            self.commits.queue(commit, None);
            context.shared.agenda.advance(self.id);
        }
        is_taken
    }

    /// Calls `on_commit` when a linearizable read would be possible, like a ReadIndex request in Raft.
    pub(crate) fn observe(&mut self, on_commit: OnCommit, context: &mut Context<'_>) {
        // Unlike `commit`, this does not check for free disk space, because a read writes nothing.
        if let Some(failure) = self.refusal(context) {
            return notify(Some(on_commit), Err(failure), context.out);
        }
        self.commits.observe(on_commit);
        context.shared.agenda.advance(self.id);
    }

    fn refusal(&self, context: &Context<'_>) -> Option<Failure> {
        if !self.serving.takes_steps() {
            return Some(not_led(self.id));
        }
        self.commits.why_full(context.shared.options.limits.engine.waiting)
    }

    /// Handles the end of an eviction: the actors that were in memory at its start have been removed.
    pub(crate) fn handle_evicted(&mut self, context: &mut Context<'_>) {
        let until = context.now + context.shared.options.limits.engine.hand_over;
        match self.serving.handle_evicted(until) {
            Evicted::Waits => return,
            Evicted::Again => context.shared.evictions.begin(self.id, true, context.out),
            Evicted::Done => context.shared.agenda.advance(self.id),
        }
        match self.serving.leads() {
            // The `advance` after the last eviction transfers the leadership.
            true if self.serving.is_handing_over() => context.shared.agenda.wake_by(until),
            true => self.try_activate(context),
            false => context.shared.agenda.note_routing_change(),
        }
    }

    /// Handles a peer's death. Cancels a planned transfer to the peer. Wakes the shard if the peer has a replica.
    pub(crate) fn handle_peer_down(&mut self, peer: NodeId, context: &mut Context<'_>) {
        self.serving.fail_transfer(context.now, peer);
        self.expire_transfer(context);
        let status = self.replica.status();
        if status.leader == Some(peer) || self.config.members.iter().any(|member| member.node == peer) {
            self.replica.handle_peer_down(context.now, peer);
            context.shared.agenda.advance(self.id);
        }
    }

    /// Ends hibernation. A leader then contacts its followers, and a follower its leader.
    pub(crate) fn wake(&mut self, context: &mut Context<'_>) {
        self.replica.check_leadership(context.now);
        context.shared.agenda.advance(self.id);
    }

    /// Installs a complete snapshot from the leader. The next write batch replaces the heads, and all other rows that
    /// the transfer has not replaced yet.
    pub(crate) fn install(&mut self, received: Received, context: &mut Context<'_>) {
        let Received { meta, assembly, applied } = received;
        if applied != self.tables.applied_to() {
            // The snapshot contains only the difference to the state at `applied`, but newer entries have changed the
            // rows since. So it is dropped, and the leader will offer another one.
            return;
        }
        let (shard, now, index) = (self.id, context.now, meta.index);
        if let Err(error) = self.replica.install(now, meta) {
            tracing::debug!(%shard, %error, "a fetched snapshot is no longer needed");
            return;
        }
        let writer = &mut context.shared.writer;
        writer.replace(shard);
        writer.changes(self.time.handle_replaced(now, shard, assembly.newest_answer_ms()));
        writer.changes(self.tables.install(index, assembly));
        self.commits.handle_replaced();
        context.out.push(Effect::Reach(shard, Mark::InstallsState));
        context.shared.agenda.advance(shard);
    }

    /// Handles an unreadable object. Requests it from all other replicas; those with an intact copy send it.
    pub(crate) fn handle_object_damaged(&mut self, damage: &Damage, context: &mut Context<'_>) {
        for to in self.snapshots.handle_damage() {
            self.replica.handle_snapshot_failed(to);
        }
        let me = context.shared.options.me;
        for member in self.config.members.iter().filter(|member| member.node != me) {
            let (token, id) = (damage.token.0, *damage.id.as_bytes());
            let bulk = Bulk::Fetch { shard: self.id.0, token, id };
            context.out.push(Outbound::Bulk { to: member.node, bulk });
        }
    }

    /// Handles damaged records. A voter that no replica could replace keeps running despite the damage. That is safe,
    /// because its log and its vote are intact in memory. A later read finds the damage again.
    pub(crate) fn handle_records_damaged(&self, why: String, out: &mut Effects) -> Result<(), ShardError> {
        if self.config.depends_on(self.replica.id()) {
            let shard = self.id;
            tracing::error!(
                %shard, why,
                "records of the only voter of a shard are damaged: restore the backups of all nodes, unless the shard \
                 gets more voters"
            );
            out.push(Effect::Count(Metric::Damaged));
            return Ok(());
        }
        // If a snapshot is being installed, it replaces the damaged records.
        if self.tables.is_installing() { Ok(()) } else { Err(ShardError::Damaged(why)) }
    }

    /// Records that the replica's log writes are on the disk, up to those of the `Progress` with this `number`.
    pub(crate) fn handle_log_persisted(&mut self, number: u64, context: &mut Context<'_>) {
        self.replica.handle_persisted(context.now, number);
        context.shared.agenda.advance(self.id);
    }

    /// Records that the snapshot from the leader is on the disk.
    pub(crate) fn handle_state_installed(&mut self, context: &mut Context<'_>) {
        self.tables.handle_installed();
        self.commits.handle_persisted(self.tables.persisted_to());
        context.shared.agenda.advance(self.id);
    }

    /// Records that the changes of all log entries up to `index` are on the disk.
    pub(crate) fn handle_state_persisted(&mut self, index: u64, context: &mut Context<'_>) {
        self.tables.handle_persisted(index);
        self.commits.handle_persisted(index);
        self.outputs.iter_mut().for_each(|outputs| outputs.cuts().handle_persisted(index, context.out));
        if self.replica.compact(index) {
            context.out.push(Effect::Reach(self.id, Mark::CutsLog));
        }
        context.shared.agenda.advance(self.id);
        self.try_activate(context);
    }

    pub(crate) fn handle_tick(&mut self, context: &mut Context<'_>) {
        if self.replica.next_deadline().is_some_and(|due| due <= context.now) {
            self.replica.handle_tick(context.now);
            context.shared.agenda.advance(self.id);
        }
        self.snapshots.expire(context.now);
        self.replica.withdraw_offer_unless(|index| self.snapshots.has(index));
        self.expire_transfer(context);
    }

    /// The next deadline for [`Self::handle_tick`].
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let transfer = self.serving.transfer_deadline();
        [self.replica.next_deadline(), transfer, self.snapshots.next_deadline()].into_iter().flatten().min()
    }

    /// Reads some of the pending messages and reminders that a new leader has not read yet.
    pub(crate) fn recover_some(&mut self, context: &mut Context<'_>) -> Result<(), ShardError> {
        let read = self.outputs.as_mut().map_or(Ok(()), |outputs| outputs.recover_some(context));
        read.map_err(|error| ShardError::unreadable(self.id, "its pending messages and reminders", &error))
    }

    /// The followers of the shard, if this node leads it.
    pub(crate) fn followers(&self) -> Vec<Follower> {
        self.snapshots.followers(self.replica.status().followers)
    }

    /// The pending messages and reminders, if the shard is served here.
    pub(crate) const fn outputs_mut(&mut self) -> Option<&mut Outputs> {
        self.outputs.as_mut()
    }

    pub(crate) const fn outputs(&self) -> Option<&Outputs> {
        self.outputs.as_ref()
    }

    pub(crate) fn leads(&self) -> bool {
        self.serving.leads()
    }

    /// Whether calls are delivered here.
    pub(crate) fn serves(&self) -> bool {
        self.serving.phase() == Phase::Active
    }

    pub(crate) fn role(&self) -> ShardRole {
        let (level, raises_level) = (self.tables.level(), self.tables.due_level().is_some());
        ShardRole { leads: self.leads(), serves: self.serves(), level, raises_level }
    }

    /// The replica's state for debugging. `pull` is the snapshot that it is fetching.
    pub(crate) fn report(&self, pull: Option<SnapshotFetch>) -> ReplicaReport {
        let outputs = self.outputs.as_ref();
        ReplicaReport {
            shard: self.id,
            status: self.replica.status(),
            lease: self.replica.lease().filter(|_| self.serving.leads()),
            serving: self.serving.phase().as_str(),
            persisted: self.tables.persisted_to(),
            leaderless_since: self.serving.leaderless_since(),
            pull,
            messages: outputs.map_or(0, Outputs::pending),
            oldest_message: outputs.and_then(Outputs::oldest),
        }
    }

    /// Stops the shard together with its node. All pending commits fail.
    pub(crate) fn stop(mut self, why: &str, out: &mut Effects) {
        self.commits.abandon(why, out);
        out.push(Effect::Lease { shard: self.id, until: Instant::ZERO, epoch: self.config.epoch });
    }

    pub(crate) const fn replica(&self) -> &Replica {
        &self.replica
    }
}
