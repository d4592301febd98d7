//! An engine runs the Raft logs of some of the node's shards. It also routes all calls whose actor is not in
//! memory on this node. By default, a node has one engine for every four cores.
//!
//! **Problem.** Dozens of logs on one disk and one network, each with its own leader, would cost a sync and a
//! packet for every entry. A call may also arrive while its shard moves, its node dies or the routing table
//! is stale. Its caller must still get exactly one answer by the deadline, and must learn correctly whether
//! the handler may have run.
//!
//! **Design.** All shards of an engine share the expensive resources. The engine handles events in batches. At the
//! end of a batch ([`Machine::flush`]) it advances every shard that changed, joins their messages into one frame
//! for each peer, and joins their records into one write batch. Only one write batch is in flight: the next one
//! fills while it is synced. This group commit needs no tuning.
//!
//! ```text
//!   calls ──► route ──► here: Deliver ──► handler ──► Commit ──► queued ─┐ flush, when the disk is free
//!               └─────► elsewhere: Send                                 ▼
//!   peers ──► Consensus ───────────────────────────────────────► replica (one log per shard)
//!   disk  ──► Persisted ──────────────────────────────────────────► │   │
//!                                              frames, Write ◄───────┘   └──► committed ──► state ──► callbacks
//! ```
//!
//! `router` routes calls, and [`shard`](crate::shard) has one object for each shard. `context` holds what the shards
//! share, such as the `writer` of their records and the `agenda` of those to advance. `receivers` fetches snapshots for
//! lagging replicas, `quarantine` holds damaged ones, and `replicas` adds and removes replicas.
//!
//! **Deliberately absent.** Membership and placement ([`crate::control`]), and commands ([`gritmesh_shard`]).

mod agenda;
mod backlog_window;
pub(crate) mod chunk_check;
pub(crate) mod context;
pub(crate) mod effect;
mod event;
mod evictions;
mod full_peers;
pub(crate) mod inspection;
pub(crate) mod options;
mod outputs;
mod pack_removal;
mod quarantine;
pub(crate) mod receivers;
pub(crate) mod recovery;
mod replicas;
mod returned_peers;
mod routed_call;
pub(crate) mod router;
mod routes;
pub(crate) mod slot;
mod stored_shards;
#[cfg(test)]
mod tests;
pub(crate) mod write_behind;
mod writer;

use std::ops::Bound;
use std::sync::Arc;

use gritmesh_runtime::{DiskError, Instant, ShardId, UnixTime};
use gritmesh_shard::WallClock;

pub(crate) use effect::{BulkTask, Effect, Effects, Metric, Outbound, Persist, Report, Run, StreamId};
pub(crate) use event::Event;
pub(crate) use inspection::ShardRole;
pub use inspection::{ReplicaReport, SnapshotFetch};
pub(crate) use options::{Options, engine_of_shard};
pub(crate) use routed_call::{Caller, RoutedCall};
pub(crate) use router::Sent;
pub(crate) use routes::Routes;

use crate::machine::Machine;
use crate::shard::advance::Frames;
use crate::shard::{Shard, ShardError, ShardEvent, Shards, expiry, log_persisted, refuse_queued};
use crate::watcher::Mark;
use crate::wire::LogMessages;
use context::{Context, Shared};
use outputs::{next_output_deadline, perform_delivery_effect};
use quarantine::Quarantine;
use receivers::{Loaded, SnapshotReceivers};
use recovery::OutboxRead;
use replicas::refuse_after_stop;
use router::Router;
use writer::{Completed, Durable};

/// One engine: the shards assigned to it, and the calls for them.
pub(crate) struct Engine {
    shards: Shards,
    quarantine: Quarantine,
    receivers: SnapshotReceivers,
    router: Router,
    shared: Shared,
    /// The shard that was last scanned for expired answers and dead letters.
    last_expired: ShardId,
    /// After the engine has stopped, it refuses all calls and ignores other events.
    stopped: bool,
}

impl Engine {
    pub(crate) fn new(options: Options) -> Self {
        Self {
            shards: Shards::new(),
            quarantine: Quarantine::default(),
            receivers: SnapshotReceivers::default(),
            router: Router::new(options.index),
            shared: Shared::new(options),
            last_expired: ShardId(0),
            stopped: false,
        }
    }
}

impl Machine for Engine {
    type Event = Event;
    type Persist = Persist;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, event: Event, out: &mut Effects) {
        if self.stopped {
            return refuse_after_stop(event, out);
        }
        let Self { shards, router, receivers, shared, .. } = self;
        let context = &mut Context { now, shared, out };
        match event {
            Event::Submit(envelope) => router.route(envelope.into(), shards, context),
            Event::Passed(call) => router.route(call, shards, context),
            Event::Received { call, shard, version } => {
                router.handle_received(call, (shard, version), shards, context)
            }
            Event::Reply { slot, result } => router.handle_answer(slot, result, context),
            Event::Redirect { slot, location } => router.handle_redirect(slot, &location, context),
            Event::NotSent { slot, failure } => router.handle_not_sent(slot, failure, context),
            Event::Lost { peer, unsent } => router.handle_lost(peer, &unsent, context),
            Event::Draining(draining) => context.shared.is_draining = draining,
            Event::Routes(routes) => self.handle_routes(now, routes, out),
            Event::PeerDown(peer) => {
                router.handle_lost(peer, &[], context);
                shards.values_mut().for_each(|shard| shard.handle_peer_down(peer, context));
            }
            Event::Shard(shard, event) => self.handle_shard_event(now, shard, event, out),
            Event::Consensus { from, messages } => self.handle_message(now, from, &messages, out),
            Event::Persisted { number, result } => self.handle_persisted(now, number, result, out),
            Event::Chunk { from, stream_id, number, chunk } => {
                receivers.handle_chunk(from, stream_id, (number, chunk), context)
            }
            Event::Checked { shard, pull, result } => {
                let checked = receivers.handle_checked(shard, pull, *result, context);
                let damage = checked.map_err(|error| ShardError::unreadable(shard, "its state", &error));
                self.handle_error(now, shard, damage, out);
                self.install(now, shard, out);
            }
            Event::SnapshotGone { from, shard, index } => receivers.handle_gone(from, shard, index, context),
            Event::RemovePacks(removal) => pack_removal::remove_packs(removal, shards, receivers, context),
            Event::ReminderNotDue { shard, reminder, unix } => {
                self.set_clock(now, unix, out);
                self.handle_shard_event(now, shard, ShardEvent::ReminderNotDue(reminder), out);
            }
            Event::WallClock(unix) => {
                self.set_clock(now, unix, out);
                self.expire_some(now, unix, out);
            }
            Event::Restore => self.restore(now, out),
            Event::FoundCluster(shards) => self.found_cluster(now, &shards, out),
            Event::Stop => self.stop(out),
            Event::Tick => self.handle_tick(now, out),
        }
    }

    fn flush(&mut self, now: Instant, out: &mut Effects) {
        self.advance(now, out);
    }

    fn next_deadline(&self) -> Option<Instant> {
        if self.stopped || self.shared.options.sabotage.forgets_deadlines() {
            return None;
        }
        let deadlines = [
            self.router.next_deadline(),
            next_output_deadline(&self.shared.agenda, &self.shards),
            self.shared.recovery.next_deadline(),
            self.shared.writer.next_deadline(),
            self.receivers.next_load_deadline(),
            self.shared.agenda.next_deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    fn tick() -> Event {
        Event::Tick
    }
}

impl Engine {
    /// Advances every shard that changed, then sends their messages and writes their records together.
    fn advance(&mut self, now: Instant, out: &mut Effects) {
        let mut frames = Frames::new();
        while !self.shared.writer.is_halted() {
            self.run_outputs(now, out);
            let Some(id) = self.shared.agenda.next() else { break };
            let Some(shard) = self.shards.get_mut(&id) else { continue };
            let mut context = Context { now, shared: &mut self.shared, out };
            let advanced = shard.advance(&mut frames, &mut self.receivers, &mut context);
            self.receivers.forget_if_overtaken(id, || shard.replica().status().applied);
            self.handle_error(now, id, advanced, out);
            if let Some(shard) = self.shards.get(&id) {
                let deadlines = [shard.next_deadline(), self.receivers.deadline_of(id)];
                deadlines.into_iter().flatten().for_each(|due| self.shared.agenda.wake_by(due));
            }
        }
        self.receivers.resume(&mut Context { now, shared: &mut self.shared, out });
        for (to, messages) in frames {
            let bodies = LogMessages::frames(messages, !self.shared.options.disk.has_room());
            out.extend(bodies.map(|body| Effect::Send(Outbound::Consensus { to, body })));
        }
        self.write(now, out);
        if self.shared.agenda.take_routing_changed() {
            self.router.unpark(&mut self.shards, &mut Context { now, shared: &mut self.shared, out });
        }
    }

    fn write(&mut self, now: Instant, out: &mut Effects) {
        let Some(write) = self.shared.writer.begin(now) else { return };
        if self.shared.options.sabotage.acknowledges_before_sync() {
            let numbers = self.shared.writer.acknowledge_early();
            log_persisted(&mut self.shards, numbers, &mut Context { now, shared: &mut self.shared, out });
        }
        out.persist(write);
    }

    /// Handles the result of a write: of a batch, or of a part of a snapshot.
    fn handle_persisted(&mut self, now: Instant, id: u64, result: Result<(), DiskError>, out: &mut Effects) {
        if !self.shared.writer.awaits(id) {
            return self.handle_loaded(now, id, result, out);
        }
        match self.shared.writer.handle_completed(now, result) {
            Completed::Durable(durable) => self.durable(now, durable, out),
            Completed::Postponed => {}
            Completed::Full => refuse_queued(&mut self.shards, out),
            Completed::Failed(error) => self.halt(now, format!("the disk failed: {error}"), out),
        }
    }

    fn durable(&mut self, now: Instant, durable: Durable, out: &mut Effects) {
        let Self { shards, router, quarantine, shared, .. } = self;
        let context = &mut Context { now, shared, out };
        let split = context.shared.writer.split(&durable);
        context.out.extend(split.map(|id| Effect::Reach(id, Mark::SplitsWrite)));
        log_persisted(shards, durable.numbers, context);
        for id in durable.installed {
            if let Some(shard) = shards.get_mut(&id) {
                shard.handle_state_installed(context);
            }
        }
        quarantine.handle_promised(durable.promises, context);
        for (id, index) in durable.applied {
            if let Some(shard) = shards.get_mut(&id) {
                shard.handle_state_persisted(index, context);
            }
        }
        let proposing = context.shared.writer.take_proposing();
        context.shared.agenda.advance_all(proposing);
        context.out.extend(durable.founded.then_some(Effect::Report(Report::Founded)));
        router.unpark_unpersisted(shards, context);
    }

    /// Handles the result of writing a part of a snapshot.
    fn handle_loaded(&mut self, now: Instant, number: u64, result: Result<(), DiskError>, out: &mut Effects) {
        let mut context = Context { now, shared: &mut self.shared, out };
        match self.receivers.handle_loaded(number, result, &mut context) {
            Ok(Loaded::Unknown) => {}
            Ok(Loaded::Fetching(id)) => self.install(now, id, out),
            Ok(Loaded::Abandoned(id)) if self.is_here(id) => self.shared.agenda.advance(id),
            // The replica was removed during this write, so delete the objects that the write has stored.
            Ok(Loaded::Abandoned(id)) => self.shared.remove_objects(id),
            Err(error) => self.halt(now, format!("the disk failed: {error}"), out),
        }
    }

    /// Installs the snapshot of a shard if it is complete.
    fn install(&mut self, now: Instant, id: ShardId, out: &mut Effects) {
        if let Some(received) = self.receivers.take_complete(id)
            && let Some(shard) = self.shards.get_mut(&id)
        {
            shard.install(received, &mut Context { now, shared: &mut self.shared, out });
        }
    }

    /// Performs the effects of the shards' deliveries and reminders, and reads the rows that they need.
    fn run_outputs(&mut self, now: Instant, out: &mut Effects) {
        loop {
            let context = &mut Context { now, shared: &mut self.shared, out };
            for effect in std::mem::take(&mut context.shared.deliveries) {
                perform_delivery_effect(effect, &mut self.shards, context);
            }
            context.perform_reminder_effects();
            if !self.recover_some(now, out) {
                return;
            }
        }
    }

    /// Reads some pending messages or reminders of shards that this node has just begun to lead, if the read
    /// budget allows it. Returns whether it did.
    fn recover_some(&mut self, now: Instant, out: &mut Effects) -> bool {
        if !self.shared.recovery.may_read(now) {
            return false;
        }
        if let Some(read) = self.shared.recovery.next_read() {
            self.read_outbox(now, &read, out);
            return true;
        }
        let Some(id) = self.shared.recovery.next_shard() else { return false };
        if let Some(shard) = self.shards.get_mut(&id) {
            let read = shard.recover_some(&mut Context { now, shared: &mut self.shared, out });
            self.handle_error(now, id, read, out);
        }
        true
    }

    /// Reads the pending messages that delivery has requested.
    fn read_outbox(&mut self, now: Instant, read: &OutboxRead, out: &mut Effects) {
        let (shard, rows) = (read.shard, read.run(&self.shared.options));
        let rows = rows.unwrap_or_else(|error| {
            tracing::error!(%shard, %error, "pending messages cannot be read");
            if error.is_damage() {
                self.handle_shard_event(now, shard, ShardEvent::RecordsDamaged(error.to_string()), out);
            }
            Vec::new()
        });
        self.shared.recovery.handle_read(now, read, &rows);
        if let Some(outputs) = self.shards.get_mut(&shard).and_then(Shard::outputs_mut) {
            outputs.handle_loaded(&read.pair, rows, &mut Context { now, shared: &mut self.shared, out });
        }
    }

    /// Passes an event to a shard.
    fn handle_shard_event(&mut self, now: Instant, id: ShardId, event: ShardEvent, out: &mut Effects) {
        if matches!(event, ShardEvent::Evicted) {
            self.shared.evictions.end(id);
        }
        let Some(shard) = self.shards.get_mut(&id) else { return event.refuse(id, out) };
        let result = event.apply(shard, &mut Context { now, shared: &mut self.shared, out });
        self.handle_error(now, id, result, out);
    }

    fn handle_routes(&mut self, now: Instant, routes: Arc<Routes>, out: &mut Effects) {
        if self.shared.routes.replace(routes).is_none() {
            let is_here = |id| self.shards.contains_key(&id) || self.quarantine.holds(id);
            stored_shards::delete_rows_left(&mut self.shared, is_here);
        }
        let context = &mut Context { now, shared: &mut self.shared, out };
        // A new leader serves its shard only after it has learned the shard's token range from the routes.
        self.shards.values_mut().for_each(|shard| shard.handle_routes(context));
        self.router.unpark(&mut self.shards, context);
        let mut unrouted = 0;
        for outputs in self.shards.values_mut().filter_map(Shard::outputs_mut) {
            outputs.handle_routes(&mut unrouted, context);
        }
    }

    fn handle_tick(&mut self, now: Instant, out: &mut Effects) {
        let Self { shards, router, receivers, quarantine, shared, .. } = self;
        let context = &mut Context { now, shared, out };
        router.handle_tick(shards, context);
        if context.shared.agenda.is_due(now) {
            shards.values_mut().for_each(|shard| shard.handle_tick(context));
            receivers.handle_tick(context);
            quarantine.notify_members(context);
            let deadlines = shards.values().filter_map(Shard::next_deadline).chain(receivers.deadlines());
            context.shared.agenda.reset_due(deadlines.chain(quarantine.next_deadline()).min());
        }
        context.shared.writer.retry(now).into_iter().for_each(|write| context.out.persist(write));
        receivers.retry_loads(context);
        context.shared.agenda.expire_output_deadlines(now);
        shards.values_mut().filter_map(Shard::outputs_mut).for_each(|outputs| outputs.handle_tick(context));
    }

    /// Sets the wall clock of all shards.
    fn set_clock(&mut self, now: Instant, unix: UnixTime, out: &mut Effects) {
        let clock = WallClock::new(now, unix.0);
        self.shared.clock = Some(clock);
        let context = &mut Context { now, shared: &mut self.shared, out };
        self.shards.values_mut().filter_map(Shard::outputs_mut).for_each(|it| it.handle_time(clock, context));
    }

    /// Removes expired answers for idempotency keys, and expired dead letters, from some shards. The next call
    /// continues with the shards that follow.
    fn expire_some(&mut self, now: Instant, unix: UnixTime, out: &mut Effects) {
        let context = &mut Context { now, shared: &mut self.shared, out };
        self.shards.values_mut().for_each(|shard| shard.advance_time(unix.0, context));
        let after = self.shards.range((Bound::Excluded(self.last_expired), Bound::Unbounded));
        let turns = after.chain(self.shards.range(..=self.last_expired));
        let due = turns.filter(|(_, shard)| expiry::is_due(shard, now)).map(|(id, _)| *id);
        let mut limits = context.shared.options.limits.engine;
        for id in due.take(limits.looks_per_second).collect::<Vec<_>>() {
            self.last_expired = id;
            let Some(shard) = self.shards.get_mut(&id) else { continue };
            expiry::expire(shard, unix.0, &mut limits.further_looks, context);
        }
    }
}
