//! The behaviour of a simulated node: it receives messages, writes batches, performs its replica's actions,
//! crashes and restarts.

use gritmesh_runtime::{Change, Epoch, NodeId};
use gritmesh_testkit::MemoryDisk;

use super::{
    MILLI, SHARD, State, World, WorldEvent, Written, damage, node, number_in, number_of, put_state,
    read_state, state_changes,
};
use crate::replica::{
    AppliedRecord, MessageError, MessageHeader, QuarantineAction, QuarantinedReplica, Replica, Role,
    SnapshotMeta, Stored, Tombstone, WholeCommands,
};

impl World {
    pub(super) fn deliver(&mut self, from: usize, to: usize, bytes: &[u8]) {
        if !self.nodes[to].up || self.nodes[to].isolated || self.nodes[from].isolated {
            return;
        }
        let now = self.now(to);
        let header = MessageHeader::read(bytes).expect("replicas send valid messages");
        if self.nodes[to].quarantined.is_some() {
            return self.deliver_to_quarantined(to, from, &header, bytes);
        }
        if self.nodes[to].replica.is_none() {
            if self.nodes[to].is_destroying() {
                return;
            }
            let tombstone = self.nodes[to].tombstone;
            if !header.may_join(tombstone) {
                if let Some(answer) = tombstone.and_then(|tombstone| tombstone.answer(bytes)) {
                    self.send(to, from, answer);
                }
                return;
            }
            self.nodes[to].replica = Some(Replica::join(self.setup(to), header.to, now));
        }
        let is_full = self.reports_full_disk(from);
        let replica = self.nodes[to].replica.as_mut().expect("the replica was just checked or created");
        replica.set_disk_full(node(from), is_full);
        let result = replica.handle_message(now, node(from), bytes);
        if let Err(error) = result
            && error != MessageError::Misdirected
        {
            self.timeline.violations.push(format!("node {to} refused a message of node {from}: {error}"));
        }
        self.seen.messages += 1;
        self.check_vote(to, from, bytes);
        self.pump(to, Vec::new());
    }

    pub(super) fn deliver_to_quarantined(
        &mut self,
        to: usize,
        from: usize,
        header: &MessageHeader,
        bytes: &[u8],
    ) {
        let Some(quarantined) = self.nodes[to].quarantined.as_mut() else { return };
        // The epoch from the routing table matters only if a tombstone is damaged. This world has no routing
        // table and never damages a tombstone, so it passes 0.
        match quarantined.handle_message(node(from), (header, bytes), Epoch(0)) {
            QuarantineAction::Ignore => self.promise(to),
            QuarantineAction::Answer(answer) => self.send(to, from, answer),
            QuarantineAction::Replace(tombstone) => {
                self.nodes[to].quarantined = None;
                self.nodes[to].tombstone = Some(tombstone);
                self.nodes[to].state = State::new();
                self.seen.replaced += 1;
                let mut changes = tombstone.destroy_replica(SHARD);
                changes.extend(state_changes(&State::new()));
                self.destroy(to, changes);
            }
        }
    }

    /// Writes a quarantined replica's promise never to vote or acknowledge again. Once the promise is
    /// durable, the replica may report its quarantine.
    pub(super) fn promise(&mut self, at: usize) {
        let promise = self.nodes[at].quarantined.as_mut().and_then(QuarantinedReplica::promise);
        if let Some((replica, change)) = promise {
            self.write(at, vec![change], true, None);
            self.nodes[at].written.back_mut().expect("the batch was just added").promise = Some(replica);
            if self.plan.chaos && self.rng.chance(0.3) {
                self.crash_soon(at);
            }
        }
    }

    pub(super) fn handle_tick(&mut self, at: usize, life: u64) {
        if self.nodes[at].life != life || self.nodes[at].tick_at > self.time() {
            return;
        }
        self.nodes[at].tick_at = 0;
        let now = self.now(at);
        let Some(replica) = self.nodes[at].replica.as_mut() else { return };
        replica.handle_tick(now);
        replica.compact(u64::MAX);
        self.pump(at, Vec::new());
    }

    /// The content of the disk: all completed batches, whether or not they are synced. A disk completes batches in
    /// order, but a stall that ends early lets the report of a later batch overtake those of earlier ones.
    pub(in crate::replica) fn image(&self, at: usize) -> MemoryDisk {
        let (image, written) = (self.nodes[at].durable.copy(), &self.nodes[at].written);
        let completed = written.iter().rposition(|it| it.done).map_or(0, |last| last + 1);
        written.iter().take(completed).for_each(|it| image.apply(&it.changes));
        image
    }

    pub(super) fn write(&mut self, at: usize, changes: Vec<Change>, sync: bool, replica_number: Option<u64>) {
        let life = self.nodes[at].life;
        let takes = if sync { MILLI + self.rng.below(3 * MILLI) } else { MILLI / 10 };
        let target = &mut self.nodes[at];
        target.next_batch += 1;
        let batch = target.next_batch;
        target.written.push_back(Written {
            number: batch,
            changes,
            sync,
            replica_number,
            promise: None,
            destroys: false,
            done: false,
        });
        target.disk_free = target.disk_free.max(self.timeline.now.as_nanos()) + takes;
        let time = target.disk_free;
        self.at(time, WorldEvent::Durable { node: at, life, batch });
        if let Some(number) = replica_number.filter(|_| self.plan.lying_disk) {
            let now = self.now(at);
            let replica = self.nodes[at].replica.as_mut().expect("only a replica's batch has a number");
            replica.handle_persisted(now, number);
        }
    }

    /// Deletes all records of a replica.
    fn destroy(&mut self, at: usize, changes: Vec<Change>) {
        self.write(at, changes, true, None);
        self.nodes[at].written.back_mut().expect("the batch was just added").destroys = true;
    }

    /// Makes all completed writes durable, as the operating system does after a while.
    pub(super) fn flush(&mut self) {
        for node in &mut self.nodes {
            while let Some(first) = node.written.pop_front_if(|it| it.done) {
                node.durable.apply(&first.changes);
            }
        }
    }

    pub(super) fn durable(&mut self, at: usize, life: u64, batch: u64) {
        let target = &mut self.nodes[at];
        if target.life != life {
            return;
        }
        let Some(written) = target.written.iter_mut().find(|it| it.number == batch) else { return };
        written.done = true;
        let (sync, number, promise) = (written.sync, written.replica_number, written.promise);
        if sync && !self.plan.lying_disk {
            while let Some(first) = target.written.pop_front_if(|it| it.number <= batch) {
                target.durable.apply(&first.changes);
            }
        }
        if let (Some(promise), Some(quarantined)) = (promise, self.nodes[at].quarantined.as_mut()) {
            quarantined.handle_promised(promise);
        }
        let now = self.now(at);
        if let (Some(number), Some(replica)) = (number, self.nodes[at].replica.as_mut()) {
            replica.handle_persisted(now, number);
            self.pump(at, Vec::new());
        }
    }

    /// Performs the actions that a replica requests. `extra` is added to its next batch.
    pub(super) fn pump(&mut self, at: usize, mut extra: Vec<Change>) {
        let last = |world: &Self| world.replica(at).map(|replica| replica.consensus.log().last());
        let last_before = last(self);
        loop {
            let now = self.now(at);
            let Some(replica) = self.nodes[at].replica.as_mut() else { return };
            let Some(mut progress) = replica.advance(now) else { break };
            for (to, bytes) in progress.messages {
                self.send(at, number_of(to), bytes);
            }
            if progress.removed {
                let gone = self.nodes[at].replica.take().expect("the replica exists");
                self.nodes[at].state.clear();
                let tombstone = gone.tombstone();
                if tombstone.replica.0 != 0 || self.nodes[at].tombstone.is_none() {
                    self.nodes[at].tombstone = Some(tombstone);
                }
                let mut changes = progress.changes;
                changes.extend(progress.applied.map(AppliedRecord::change));
                changes.extend(tombstone.destroy_running_replica(&self.image(at), SHARD));
                changes.extend(state_changes(&State::new()));
                self.seen.removed += 1;
                return self.destroy(at, changes);
            }
            if let Some(Role::Leader { term }) = progress.role {
                self.check_leader(at, term, &progress.committed);
            }
            if progress.voted {
                self.maybe_crash_while_voting(at);
            }
            if let Some(config) = &progress.config {
                self.check_config(at, config);
                let life = self.nodes[at].life;
                self.maybe_fail_while_reconfiguring(at, config);
                if self.nodes[at].life != life {
                    return;
                }
            }
            progress.changes.append(&mut extra);
            progress.changes.extend(progress.applied.take().map(AppliedRecord::change));
            for committed in progress.committed {
                let command = number_in(&committed.command);
                self.check_order(at, committed.index);
                self.nodes[at].state.insert(committed.index, command);
                progress.changes.push(put_state(committed.index, command));
                self.check_commit(at, committed.index, committed.term, command, committed.own);
            }
            for wanted in progress.snapshot_wanted {
                self.take_snapshot(at, wanted);
            }
            if let Some((from, meta)) = progress.install {
                let longest = self.plan.fetch.as_nanos() as u64;
                let (life, delay) = (self.nodes[at].life, 5 * MILLI + self.rng.below(longest));
                self.after(delay, WorldEvent::Fetched { node: at, life, from: number_of(from), meta });
            }
            if !progress.changes.is_empty() {
                self.write(at, progress.changes, progress.sync, progress.number);
            }
        }
        if last(self) < last_before {
            // The next entries would overwrite anything that the disk has wrongly kept.
            self.check_disk(at);
        }
        if last(self) != last_before {
            self.check_stored_changes(at);
        }
        self.schedule_tick(at);
    }

    fn schedule_tick(&mut self, at: usize) {
        let deadline = self.nodes[at].replica.as_ref().and_then(Replica::next_deadline);
        if let Some(deadline) = deadline {
            let time = self.world_time(at, deadline).max(self.time() + 1);
            if self.nodes[at].tick_at == 0 || self.nodes[at].tick_at > time {
                self.nodes[at].tick_at = time;
                let life = self.nodes[at].life;
                self.at(time, WorldEvent::Tick { node: at, life });
            }
        }
    }

    pub(super) fn send(&mut self, from: usize, to: usize, bytes: Vec<u8>) {
        self.check_message(from, &bytes);
        self.maybe_stall_successor(to, &bytes);
        let cut = self.cut.contains(&(from, to));
        if cut || self.nodes[from].isolated || self.nodes[to].isolated || self.rng.chance(self.plan.loss) {
            return;
        }
        let times = if self.rng.chance(self.plan.loss) { 2 } else { 1 };
        for _ in 0..times {
            let latency = self.latency(from, to);
            let arrives = self.time() + latency + 100_000 + self.rng.below(2 * MILLI);
            // Messages arrive in the order in which they were sent.
            let last = self.links.entry((from, to)).or_insert(0);
            *last = arrives.max(*last);
            let arrives = *last;
            self.at(arrives, WorldEvent::Deliver { from, to, bytes: bytes.clone() });
        }
    }

    /// The constant part of a link's latency.
    pub(super) fn latency(&self, from: usize, to: usize) -> u64 {
        let most = self.plan.latency_in_chaos.filter(|_| self.plan.chaos).unwrap_or(self.plan.latency);
        let most = u64::try_from(most.as_nanos()).expect("the latency fits into 64 bits");
        self.seed.child(&format!("latency {from} {to}")).rng().below(most + 1)
    }

    pub(super) fn take_snapshot(&mut self, at: usize, wanted: NodeId) {
        let image = self.image(at);
        let fails = self.plan.chaos && self.plan.idles && self.rng.chance(0.3);
        let replica = self.nodes[at].replica.as_mut().expect("only a replica requests a snapshot");
        match SnapshotMeta::read(&image, SHARD)
            .expect("the disk of a running replica is intact")
            .filter(|_| !fails)
        {
            Some(meta) => {
                replica.handle_snapshot_taken(meta.index, meta.term, meta.config.clone());
                self.nodes[at].offered.insert(meta.index, (meta, read_state(&image)));
            }
            None => replica.handle_snapshot_failed(wanted),
        }
    }

    pub(super) fn handle_fetched(&mut self, at: usize, life: u64, from: usize, meta: SnapshotMeta) {
        let now = self.now(at);
        let offered = self.nodes[from].offered.get(&meta.index).filter(|(of, _)| *of == meta).cloned();
        let reachable = self.nodes[from].up && !self.nodes[from].isolated && !self.nodes[at].isolated;
        if self.nodes[at].life != life || !self.nodes[at].up || !reachable {
            return;
        }
        let (Some((_, state)), Some(replica)) = (offered, self.nodes[at].replica.as_mut()) else { return };
        if replica.install(now, meta).is_ok() {
            self.seen.snapshots += 1;
            self.nodes[at].state = state;
            let changes = state_changes(&self.nodes[at].state);
            self.pump(at, changes);
            self.check_disk(at);
        }
    }

    pub(in crate::replica) fn crash(&mut self, at: usize) {
        let kept = self.rng.below(self.nodes[at].written.len() as u64 + 1) as usize;
        let kept = if self.plan.lying_disk { 0 } else { kept };
        let target = &mut self.nodes[at];
        for written in target.written.drain(..).take(kept) {
            target.durable.apply(&written.changes);
        }
        target.written.clear();
        let is_mended = self.plan.chaos && target.quarantined.is_some() && self.rng.chance(0.5);
        if is_mended {
            // In half of the cases, the damaged record is intact on the disk after all: only a read returned
            // damaged bytes.
            target.damaged.take().into_iter().for_each(|field| damage::repair_field(&target.durable, &field));
        }
        (target.up, target.replica, target.quarantined) = (false, None, None);
        target.offered.clear();
        (target.life, target.tick_at, target.disk_free) = (target.life + 1, 0, 0);
        target.state = State::new();
    }

    pub(in crate::replica) fn restart(&mut self, at: usize) {
        if self.nodes[at].up {
            return;
        }
        let (setup, now) = (self.setup(at), self.now(at));
        let target = &mut self.nodes[at];
        target.up = true;
        target.state = read_state(&target.durable);
        target.tombstone = Tombstone::read(&target.durable, SHARD).unwrap_or_default();
        match Stored::read(&target.durable, SHARD, &WholeCommands) {
            Ok(stored) => {
                let term = stored.as_ref().map(|stored| (stored.replica(), stored.hard.term));
                target.replica = stored.map(|stored| Replica::restore(setup, stored, now));
                self.check_restored_term(at, term);
            }
            Err(_) if self.plan.bad_disk == Some(at) => {
                let me = node(at);
                target.quarantined = QuarantinedReplica::read(&target.durable, SHARD, me)
                    .expect("a disk in memory can be read");
                self.promise(at);
            }
            Err(error) => self.timeline.violations.push(format!("node {at} cannot restart: {error}")),
        }
        self.pump(at, Vec::new());
    }
}
