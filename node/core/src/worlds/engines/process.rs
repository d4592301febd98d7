//! A running node: an engine, its queue of events, and its actors.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{Envelope, Header};
use gritmesh_runtime::{Failure, FailureCode, Incarnation, Instant, Seed, ShardId, UnixTime};
use gritmesh_shard::{FORMAT_LEVEL, PairName};
use gritmesh_sharding::ReplicaOptions;
use gritmesh_testkit::{Audit, Checked, pick, require};

use super::actors::Actors;
use super::bulk::{self, BulkWork};
use super::conditions::{node_id, node_of, unix_ms};
use super::disk::SlowDisk;
use super::disk_checks;
use super::host::NoPayload;
use super::model::tag_in;
use super::scene::{Call, Cause, Local, ProcessId, Scene, WorldEvent};
use crate::engine::inspection::audit::running_shards;
use crate::engine::{Effect, Effects, Engine, Event, Metric, Options, Outbound, Report, Run};
use crate::machine::Machine;
use crate::options::Sabotage;
use crate::shard::ShardEvent;
use crate::shard::published::Published;
use crate::watcher::Mark;
use crate::wire::{Bulk, LogMessages};

/// Calls claim such a size that at least this many can be parked. Bytes that an engine fails to free soon add up.
const CALLS_THAT_FIT: usize = 50;

pub(super) struct Process {
    pub(super) id: ProcessId,
    pub(super) engine: Engine,
    actors: Actors,
    bulk: BulkWork,
    published: Published,
    inbox: VecDeque<Event>,
    /// The engine handles nothing before this time, so events gather into batches.
    pub(super) busy_until: Instant,
    /// The calls that the engine has neither delivered nor answered, by the names of their methods.
    calls: BTreeMap<String, Call>,
    last_call: u64,
    served: BTreeSet<ShardId>,
    /// For each shard that is led here, the last entry on the disk when this leadership first served it.
    served_from: BTreeMap<ShardId, u64>,
    /// The last packets with Raft messages, and their senders.
    recent: VecDeque<(usize, Vec<u8>)>,
}

impl Process {
    pub(super) fn start(id: ProcessId, disk: &mut SlowDisk, scene: &mut Scene) -> Checked<Self> {
        let engine = Engine::new(Options {
            me: node_id(id.node),
            incarnation: Incarnation(id.start),
            call_numbers_after: 0,
            index: 0,
            engines: 1,
            disk: Arc::new(disk.tables.clone()),
            seed: Seed::from_number(scene.rng.next_u64()),
            replicas: ReplicaOptions { election_ticks: 6, ..ReplicaOptions::default() },
            limits: scene.conditions.limits,
            format_level: FORMAT_LEVEL,
            answers_kept: Duration::from_secs(60 * 60),
            letters_kept: None,
            tables_pause: scene.conditions.tables_pause,
            sabotage: Sabotage::None,
        });
        let mut process = Self {
            id,
            engine,
            actors: Actors::new(id, disk.tables.clone(), scene),
            bulk: BulkWork::new(id, disk.tables.clone()),
            published: Published::default(),
            inbox: VecDeque::from([Event::Restore]),
            busy_until: Instant::ZERO,
            calls: BTreeMap::new(),
            last_call: 0,
            served: BTreeSet::new(),
            served_from: BTreeMap::new(),
            recent: VecDeque::new(),
        };
        process.drain(disk, scene)?;
        process.inbox.push_back(Event::Routes(Arc::clone(&scene.routes)));
        process.inbox.push_back(Event::WallClock(UnixTime(unix_ms(scene.now()))));
        if id.node == 0 && !scene.is_founded {
            process.inbox.push_back(Event::FoundCluster(scene.conditions.table.shards().to_vec()));
        }
        Ok(process)
    }

    pub(super) fn tell(&mut self, event: Event) {
        self.inbox.push_back(event);
    }

    pub(super) fn handle_event(&mut self, event: Local, disk: &mut SlowDisk, scene: &mut Scene) -> Checked {
        match event {
            Local::Engine(event) => self.tell(*event),
            Local::Packet { from, is_bulk: true, body } => self.tell(bulk::event_of(node_id(from), &body)?),
            Local::Packet { from, body, .. } => {
                let messages = LogMessages::read(&body).map(<[u8]>::to_vec).collect();
                self.tell(Event::Consensus { from: node_id(from), messages });
                self.recent.truncate(3);
                self.recent.push_front((from, body));
            }
            // This is the fast path, on which no engine is involved.
            Local::Call(call) if self.actors.is_loaded(call.actor) => self.run(call, scene)?,
            Local::Call(call) => self.submit(call, scene),
            Local::Routes => self.tell(Event::Routes(Arc::clone(&scene.routes))),
            Local::Write => {
                if let Some(batch) = disk.write(scene) {
                    disk_checks::check_written(self.id.node, disk, &batch, scene)?;
                }
            }
            Local::EndWrite => self.inbox.extend(disk.end_write()),
            Local::Load(number) => {
                require(!disk.is_overtaken(number, scene), || "a load overwrites a newer state".to_owned())?;
                self.inbox.extend(disk.load(number, scene));
            }
            Local::Bulk(task) => self.bulk.run(*task, scene)?,
            Local::Leave(activations, evicted) => {
                // An activation leaves only after the engine has learned of its steps.
                self.drain(disk, scene)?;
                self.actors.remove(&activations);
                self.inbox.extend(evicted.map(|shard| Event::Shard(shard, ShardEvent::Evicted)));
            }
        }
        Ok(())
    }

    fn submit(&mut self, call: Call, scene: &Scene) {
        self.last_call += 1;
        let (address, method) = (scene.conditions.addresses[call.actor].clone(), self.last_call.to_string());
        let header = Header::new(address, method.clone().into(), scene.now() + Duration::from_millis(700));
        self.calls.insert(method, call);
        let bytes = scene.conditions.limits.calls.parked_bytes / CALLS_THAT_FIT;
        self.tell(Event::Submit(Envelope { header, payload: Box::new(NoPayload { bytes }) }));
    }

    fn run(&mut self, call: Call, scene: &mut Scene) -> Checked {
        self.actors.run(call, scene)?;
        self.inbox.extend(self.actors.host.state.lock().events.drain(..));
        Ok(())
    }

    /// When the engine has its next batch.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let due = if self.inbox.is_empty() { self.engine.next_deadline()? } else { Instant::ZERO };
        Some(due.max(self.busy_until))
    }

    pub(super) fn drain(&mut self, disk: &mut SlowDisk, scene: &mut Scene) -> Checked {
        while !self.inbox.is_empty() {
            self.run_batch(disk, scene)?;
        }
        Ok(())
    }

    pub(super) fn run_batch(&mut self, disk: &mut SlowDisk, scene: &mut Scene) -> Checked {
        let (now, mut out) = (scene.now(), Effects::new());
        let events = self.inbox.len().min(scene.conditions.limits.driver.batch_events);
        let is_restoring = matches!(self.inbox.front(), Some(Event::Restore));
        self.inbox.drain(..events).for_each(|event| self.engine.handle(now, event, &mut out));
        if self.engine.next_deadline().is_some_and(|due| due <= now) {
            self.engine.handle(now, Event::Tick, &mut out);
        }
        self.engine.flush(now, &mut out);
        self.engine.audit()?;
        self.busy_until =
            self.busy_until.max(now + Duration::from_micros(pick(&mut scene.rng, &[20, 1_000])));
        out.take_for_disk().for_each(|persist| disk.begin(self.id, persist, scene));
        self.check_served(disk, scene)?;
        // The callbacks come first, so that the model knows the committed steps when it checks the other effects.
        let mut others = Vec::new();
        for effect in out.take_others() {
            self.published.handle_effect(&effect);
            match effect {
                Effect::Run(Run::Notify { on_commit, result }) => on_commit(result),
                Effect::Lease { shard, until, epoch } => {
                    self.actors.host.state.lock().leases.insert(shard, (until, epoch));
                    scene.handle_lease(self.id.node, shard, until)?;
                }
                Effect::Report(Report::Holds { shard, holds: true }) if !is_restoring => {
                    let is_empty = disk_checks::applied(&disk.tables, shard)? == 0;
                    require(is_empty, || format!("a new replica of shard {shard} finds old records"))?;
                }
                other => others.push(other),
            }
        }
        running_shards(&self.engine).map_or(Ok(()), |shards| self.published.check(shards))?;
        let acknowledged = self.actors.take_results(scene)?;
        others.into_iter().try_for_each(|effect| self.perform(effect, disk, scene))?;
        acknowledged.into_iter().try_for_each(|tag| self.check_acknowledged(tag, scene))?;
        self.bulk.continue_cuts(scene)
    }

    fn check_served(&mut self, disk: &SlowDisk, scene: &Scene) -> Checked {
        let roles = self.engine.shards_here();
        self.served_from.retain(|shard, _| roles.iter().any(|(id, role)| id == shard && role.leads));
        for (shard, role) in &roles {
            if let (true, Entry::Vacant(entry)) = (role.serves, self.served_from.entry(*shard)) {
                entry.insert(disk_checks::applied(&disk.tables, *shard)?);
            }
        }
        let served = roles.into_iter().filter(|(_, role)| role.serves);
        let before = std::mem::replace(&mut self.served, served.map(|(shard, _)| shard).collect());
        self.served.difference(&before).try_for_each(|shard| {
            self.actors.check_served(*shard, scene)?;
            self.check_released(*shard, disk, scene)
        })
    }

    /// Checks that the engine releases a pair only if all its messages have run. Its receiver may then be purged.
    fn check_released(&self, shard: ShardId, disk: &SlowDisk, scene: &Scene) -> Checked {
        let addresses = &scene.conditions.addresses;
        for from in scene.conditions.actors_of(shard) {
            let sent = disk_checks::stored(&disk.tables, from, scene)?.sent;
            for (to, receiver) in addresses.iter().enumerate() {
                let pair = PairName { sender: addresses[from].clone(), receiver: receiver.clone() };
                if self.engine.released_at(shard, &pair).is_some() {
                    let received = scene.model.require_received(from, to, sent[to]);
                    received.map_err(|wrong| format!("a pair is released early: {wrong}"))?;
                }
            }
        }
        Ok(())
    }

    fn check_acknowledged(&self, tag: usize, scene: &Scene) -> Checked {
        let step = &scene.model.steps[tag];
        require(step.volatile == 0, || format!("step {tag} has not sent its volatile messages"))?;
        let shard = scene.conditions.shard_of(step.actor);
        if scene.leader(shard) != self.id.node {
            // A later leader may have cut the step, or moved the shard to other disks.
            return Ok(());
        }
        let mut replicas = self.engine.replicas().into_iter().filter(|replica| replica.shard == shard);
        replicas.try_for_each(|replica| disk_checks::check_durable(tag, &replica.status.config, scene))
    }

    pub(super) fn check_idle(&self) -> Checked {
        require(!self.actors.is_waiting(), || "a callback has not been called".to_owned())?;
        require(self.calls.is_empty(), || "a call has no answer".to_owned())?;
        require(self.engine.messages_pending() == 0, || "messages are pending".to_owned())
    }

    fn perform(&mut self, effect: Effect, disk: &mut SlowDisk, scene: &mut Scene) -> Checked {
        let (node, not_delivered) = (self.id.node, || Failure::new(FailureCode::NotDelivered, "elsewhere"));
        match effect {
            Effect::Send(Outbound::Consensus { to, body }) => scene.send(node, node_of(to), false, body),
            Effect::Send(Outbound::Bulk { to, bulk }) => {
                if let Bulk::Pull { shard, index, .. } = bulk {
                    let fetched = disk.fetched.entry(ShardId(shard)).or_default();
                    *fetched = index.max(*fetched);
                }
                scene.send(node, node_of(to), true, bulk.to_bytes());
            }
            // This world does not carry calls from engine to engine.
            Effect::Send(Outbound::Call { slot, .. }) => {
                self.tell(Event::NotSent { slot, failure: Some(not_delivered()) });
            }
            Effect::Expire { calls, .. } => {
                calls.iter().try_for_each(|(_, envelope)| self.take_call(envelope).map(drop))?;
            }
            Effect::Answer(envelope, result) => {
                let call = self.take_call(&envelope)?;
                if result.as_ref().is_err_and(|failure| failure.code == FailureCode::Overloaded) {
                    self.check_overloaded(scene)?;
                }
                scene.answer(call, result.map(drop));
            }
            Effect::Deliver(envelope) => self.take_call(&envelope).and_then(|call| self.run(call, scene))?,
            Effect::Report(Report::Own(descriptor)) => scene.handle_report(node, descriptor)?,
            Effect::Report(Report::Founded) => scene.is_founded = true,
            Effect::Fatal(reason) => return Err(format!("the engine halts: {reason}")),
            Effect::Count(Metric::BadTransfer) => return Err("a chunk cannot be used".to_owned()),
            Effect::Count(Metric::Damaged) if scene.damaged != Some(node) => {
                return Err("an intact replica is reported as damaged".to_owned());
            }
            Effect::Reach(shard, mark) => self.handle_mark(shard, mark, scene)?,
            Effect::Run(run) => self.perform_run(run, scene)?,
            _ => {}
        }
        Ok(())
    }

    /// Checks that an engine that refuses a call as overloaded holds enough other calls to reach a limit.
    fn check_overloaded(&self, scene: &Scene) -> Checked {
        let (limits, held) = (&scene.conditions.limits.calls, self.calls.len());
        require(held >= limits.parked.min(limits.pending).min(CALLS_THAT_FIT), || {
            format!("the engine is overloaded with only {held} calls")
        })
    }

    fn take_call(&mut self, envelope: &Envelope) -> Checked<Call> {
        self.calls.remove(&*envelope.header.method).ok_or_else(|| "a call ends twice".to_owned())
    }

    /// Lets a fault or late duplicates follow some of the rare events.
    fn handle_mark(&self, shard: ShardId, mark: Mark, scene: &mut Scene) -> Checked {
        use Mark::{
            BecomesJoint, FetchesState, HandsOver, InstallsState, IsRemoved, Leads, ReplacesRows, Transfers,
        };
        let is_critical = matches!(
            mark,
            BecomesJoint
                | FetchesState
                | HandsOver
                | InstallsState
                | IsRemoved
                | Leads
                | ReplacesRows
                | Transfers
        );
        if is_critical && scene.rng.chance(0.15) {
            scene.schedule(2 * scene.conditions.disk_ms, WorldEvent::Fault(Some(self.id.node)));
        }
        if is_critical && !scene.is_calm && scene.rng.chance(0.5) {
            for (from, body) in self.recent.iter().cloned() {
                let packet = Local::Packet { from, is_bulk: false, body };
                scene.schedule(scene.conditions.disk_ms, WorldEvent::Local(self.id, packet));
            }
        }
        let has_actors = || scene.conditions.actors_of(shard).any(|actor| self.actors.is_loaded(actor));
        require(mark != Transfers || !has_actors(), || format!("shard {shard} moves with actors in memory"))
    }

    fn perform_run(&mut self, run: Run, scene: &mut Scene) -> Checked {
        match run {
            Run::Bulk(task) => scene.schedule(2, WorldEvent::Local(self.id, Local::Bulk(task))),
            Run::Evict { shard, leads } => self.actors.evict(shard, leads, scene),
            Run::Forward(outgoing) => scene.model.handle_forwarded(tag_in(&outgoing.arguments)?)?,
            Run::Message { shard, message, held_from, log_index, .. } => {
                // An earlier leader may have named that entry as a fence, below which a receiver refuses messages.
                let fence = self.served_from.get(&shard).copied().unwrap_or(0);
                require(log_index >= fence, || {
                    format!("a message has the log index {log_index}, but its leader began at {fence}")
                })?;
                let actor = scene.conditions.actor(&message.receiver);
                scene.model.check_message(tag_in(&message.arguments)?, actor, message.sequence, held_from)?;
                let origin = message.origin(0, (held_from, log_index));
                scene.route(Call { actor, origin, cause: Cause::Message(self.id, message) });
            }
            Run::Fire { reminder, skip, .. } => {
                scene.model.require_committed(scene.model.tag_of(&reminder.row.set_by)?, "a firing")?;
                require(reminder.row.due_unix_ms <= unix_ms(scene.now()), || "a firing is early".to_owned())?;
                let (actor, origin) = (scene.conditions.actor(&reminder.actor), reminder.origin(skip, 0));
                scene.route(Call { actor, origin, cause: Cause::Firing(self.id, reminder) });
            }
            Run::Pause { actor, .. } => return Err(format!("{actor} is paused, although no handler fails")),
            _ => {}
        }
        Ok(())
    }
}
