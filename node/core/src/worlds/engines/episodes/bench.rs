//! The engines of an episode, with a network and a Control that take no time.
//!
//! The cluster has two shards. An episode is about one of them, and the other stays on the first node.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use gritmesh_runtime::{ActorAddress, Disk, Instant, KeyValue, NodeId, Rng, ShardId, Table, Token, UnixTime};
use gritmesh_shard::{FORMAT_LEVEL, next_chunk, stored_level};
use gritmesh_sharding::{Descriptor, MemberRole, ReplicaId, ShardTable};
use gritmesh_testkit::{Audit, MemoryDisk, pick};

use super::super::bulk::event_of;
use super::super::conditions::{NODES, node_id, node_of, unix_ms};
use super::super::disk_checks::rows;
use super::super::scene::routes;
use super::site::{Queue, Site, Work};
use crate::disk_tables;
use crate::engine::chunk_check::check;
use crate::engine::inspection::audit::running_shards;
use crate::engine::{
    BulkTask, Effect, Effects, Engine, Event, Metric, Outbound, Persist, ReplicaReport, Report, Run, StreamId,
};
use crate::limits::NodeLimits;
use crate::machine::Machine;
use crate::shard::ShardEvent;
use crate::wire::{Bulk, LogMessages};

pub(super) struct Bench {
    pub(super) rng: Rng,
    pub(super) now: Instant,
    pub(super) sites: [Site; NODES],
    /// The limits of the nodes that start from now on.
    pub(super) limits: NodeLimits,
    pub(super) table: ShardTable,
    pub(super) shard: ShardId,
    /// The nodes that should vote. The first should lead. Control repeats this every second, unless it is empty.
    pub(super) target: Vec<usize>,
    /// The nodes that reach no other node.
    pub(super) isolated: BTreeSet<usize>,
    /// The actors that were made, and the number of steps that each must keep.
    pub(super) actors: Vec<(ActorAddress, u64)>,
    control_at: Instant,
}

pub(super) const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

impl Bench {
    pub(super) fn new(mut rng: Rng) -> Self {
        let mut limits = NodeLimits::default();
        limits.shard.transfer.chunk_bytes = pick(&mut rng, &[2_000, 4_000]);
        limits.pulls.parts = pick(&mut rng, &[2, 4]);
        limits.pulls.load_bytes = pick(&mut rng, &[1_000, 5_000]);
        limits.pulls.kept = ms(3_000);
        limits.replica.hibernate_after = ms(2_000);
        Self {
            shard: ShardId(pick(&mut rng, &[0, 1])),
            rng,
            now: Instant::ZERO + ms(1_000),
            sites: std::array::from_fn(|_| Site::new()),
            limits,
            table: ShardTable::initial(2).expect("the number of shards is valid"),
            target: Vec::new(),
            isolated: BTreeSet::new(),
            actors: Vec::new(),
            control_at: Instant::ZERO,
        }
    }

    /// Founds the cluster, and lets the shard grow to the first nodes.
    pub(super) fn found(&mut self, voters: usize) {
        (0..NODES).for_each(|node| self.start(node));
        let shards = self.table.shards().to_vec();
        self.tell(0, Event::FoundCluster(shards));
        self.move_to(&(0..voters).collect::<Vec<_>>());
        self.advance(ms(300));
    }

    pub(super) fn start(&mut self, node: usize) {
        let number = self.rng.next_u64();
        self.sites[node].start(node, number, &self.limits);
        self.handle(node, Event::Restore);
        self.sites[node].push_event(Queue::Routes, Event::Routes(routes(self.table.clone())));
        self.run();
    }

    /// Ends a node's process. The others notice that at once.
    pub(super) fn crash(&mut self, node: usize) {
        self.sites[node].crash();
        for other in 0..NODES {
            self.tell(other, Event::Lost { peer: node_id(node), unsent: Vec::new() });
            self.tell(other, Event::PeerDown(node_id(node)));
        }
    }

    pub(super) fn hold(&mut self, node: usize, queue: Queue) {
        self.sites[node].held.insert(queue);
    }

    pub(super) fn release(&mut self, node: usize, queue: Queue) {
        self.sites[node].held.remove(&queue);
        self.run();
    }

    pub(super) fn set_target(&mut self, target: &[usize]) {
        self.target = target.to_vec();
        self.repeat_target();
        self.run();
    }

    pub(super) fn move_to(&mut self, target: &[usize]) {
        self.set_target(target);
        self.wait("the shard reaches its target", 40_000, Self::is_placed);
    }

    pub(super) fn tell(&mut self, node: usize, event: Event) {
        self.handle(node, event);
        self.run();
    }

    pub(super) fn tell_shard(&mut self, node: usize, event: ShardEvent) {
        self.tell(node, Event::Shard(self.shard, event));
    }

    /// Does all work that is not held back.
    pub(super) fn run(&mut self) {
        assert!((0..100_000).any(|_| !self.work()), "the engines keep each other busy while no time passes");
    }

    /// Does one piece of work that is not held back. Returns false if there is none.
    pub(super) fn work(&mut self) -> bool {
        let mut ready = Vec::new();
        for (node, site) in self.sites.iter().enumerate() {
            let open =
                site.queues.iter().filter(|(queue, work)| !work.is_empty() && !site.held.contains(*queue));
            ready.extend(open.map(|(queue, _)| (node, *queue)));
        }
        if ready.is_empty() {
            return false;
        }
        let (node, queue) = pick(&mut self.rng, &ready);
        self.work_on(node, queue);
        true
    }

    /// Does the next piece of work in a queue, even if the queue is held back.
    pub(super) fn work_on(&mut self, node: usize, queue: Queue) {
        let Some(work) = self.sites[node].queues.get_mut(&queue).and_then(VecDeque::pop_front) else {
            return;
        };
        let event = match work {
            Work::Event(event) => *event,
            Work::Write(number, changes) => {
                Event::Persisted { number, result: self.sites[node].write(queue, &changes) }
            }
            Work::Task(task) => self.run_task(node, *task),
        };
        self.handle(node, event);
    }

    /// Advances the time to the next deadline, but not beyond `end`. Leaves the work that this causes undone.
    pub(super) fn tick(&mut self, end: Instant) {
        let deadline = |site: &Site| site.engine.as_ref().and_then(Engine::next_deadline);
        let next = self.sites.iter().filter_map(deadline).fold(self.control_at, Instant::min);
        self.now = next.max(self.now + ms(1)).min(end);
        for node in 0..NODES {
            if deadline(&self.sites[node]).is_some_and(|due| due <= self.now) {
                self.handle(node, Event::Tick);
            }
        }
        if self.control_at <= self.now {
            self.control_at = self.now + ms(1_000);
            let unix = unix_ms(self.now);
            (0..NODES).for_each(|node| self.handle(node, Event::WallClock(UnixTime(unix))));
            self.repeat_target();
        }
    }

    pub(super) fn advance(&mut self, by: Duration) {
        let end = self.now + by;
        self.run();
        while self.now < end {
            self.tick(end);
            self.run();
        }
    }

    /// Lets time pass until a condition holds. The work that is left at that moment stays undone.
    pub(super) fn interrupt_when(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        let end = self.now + ms(30_000);
        while !holds(self) {
            if !self.work() {
                assert!(self.now < end, "it never happens that {what}: {}", self.describe());
                self.tick(end);
            }
        }
    }

    /// Lets time pass until a condition holds and all work is done.
    pub(super) fn wait(&mut self, what: &str, within_ms: u64, holds: impl Fn(&Self) -> bool) {
        let end = self.now + ms(within_ms);
        self.run();
        while !holds(self) {
            assert!(self.now < end, "after {within_ms} ms it is not true that {what}: {}", self.describe());
            self.tick(end);
            self.run();
        }
    }

    fn repeat_target(&mut self) {
        let Some(leader) = self.target.first().copied().map(node_id) else { return };
        let mut voters: Vec<NodeId> = self.target.iter().copied().map(node_id).collect();
        voters.sort_unstable();
        for node in 0..NODES {
            self.handle(
                node,
                Event::Shard(self.shard, ShardEvent::SetTarget { voters: voters.clone(), leader }),
            );
        }
    }

    /// Runs a batch of one event, and checks the rules that always hold.
    pub(super) fn handle(&mut self, node: usize, event: Event) {
        let (mut out, is_restoring) = (Effects::new(), matches!(event, Event::Restore));
        let Some(engine) = &mut self.sites[node].engine else { return };
        engine.handle(self.now, event, &mut out);
        engine.flush(self.now, &mut out);
        assert_eq!(engine.audit(), Ok(()), "node {node}");
        let is_quarantined = engine.quarantined().any(|shard| shard == self.shard);
        self.sites[node].was_quarantined |= is_quarantined;
        for persist in out.take_for_disk() {
            let (queue, work) = match persist {
                Persist::Write { number, batch, .. } => {
                    (Queue::Batch, Work::Write(number, batch.changes.clone()))
                }
                Persist::Load { number, rows, .. } => (Queue::Load, Work::Write(number, rows.to_vec())),
            };
            self.sites[node].push(queue, work);
        }
        for effect in out.take_others() {
            self.sites[node].published.handle_effect(&effect);
            if !is_restoring
                && matches!(effect, Effect::Report(Report::Holds { shard, holds: true }) if shard == self.shard)
            {
                let is_empty = self.rows(node, disk_tables::HEAD).is_empty();
                assert!(is_empty, "a new replica on node {node} starts beside the actors of an old one");
            }
            self.perform(node, effect);
        }
        let site = &self.sites[node];
        if let Some(shards) = site.engine.as_ref().and_then(running_shards) {
            assert_eq!(site.published.check(shards), Ok(()), "node {node}");
        }
    }

    fn perform(&mut self, node: usize, effect: Effect) {
        match effect {
            Effect::Send(Outbound::Consensus { to, body }) => {
                self.sites[node].frames += 1;
                let claims_full = LogMessages::read(&body).any(<[u8]>::is_empty);
                assert_eq!(
                    claims_full,
                    !self.disk(node).has_room(),
                    "whether node {node} reports a full disk"
                );
                let messages = LogMessages::read(&body).map(<[u8]>::to_vec).collect();
                self.send(node, to, Queue::Log, Event::Consensus { from: node_id(node), messages });
            }
            Effect::Send(Outbound::Bulk { to, bulk }) if !matches!(bulk, Bulk::Fetch { .. }) => {
                self.send_bulk(node, to, &bulk)
            }
            Effect::Report(Report::Own(descriptor)) => self.publish(descriptor),
            Effect::Run(Run::Notify { on_commit, result }) => on_commit(result),
            Effect::Run(Run::Evict { shard, .. }) => {
                self.sites[node].push_event(Queue::Eviction, Event::Shard(shard, ShardEvent::Evicted));
            }
            Effect::Run(Run::Bulk(task))
                if matches!(*task, BulkTask::SendChunk { .. } | BulkTask::Check { .. }) =>
            {
                self.sites[node].push(Queue::Task, Work::Task(task));
            }
            Effect::Fatal(reason) if !self.sites[node].expects_errors => {
                panic!("node {node} halts: {reason}")
            }
            Effect::Count(Metric::BadTransfer)
                if self.sites[node].format_level == FORMAT_LEVEL && !self.sites[node].expects_errors =>
            {
                panic!("node {node} cannot use a chunk")
            }
            Effect::Count(Metric::Committed { .. }) | Effect::Reach(..) | Effect::Lease { .. } => {}
            other => self.sites[node].effects.push(other),
        }
    }

    fn publish(&mut self, descriptor: Descriptor) {
        self.table.update(descriptor);
        let routes = routes(self.table.clone());
        for site in &mut self.sites {
            site.push_event(Queue::Routes, Event::Routes(routes.clone()));
        }
    }

    fn send(&mut self, from: usize, to: NodeId, queue: Queue, event: Event) {
        if !self.isolated.contains(&from) && !self.isolated.contains(&node_of(to)) {
            self.sites[node_of(to)].push_event(queue, event);
        }
    }

    fn send_bulk(&mut self, from: usize, to: NodeId, bulk: &Bulk) {
        self.sites[from].gone += usize::from(matches!(bulk, Bulk::Gone { .. }));
        let event = event_of(node_id(from), &bulk.to_bytes()).expect("the envelope belongs to a transfer");
        self.send(from, to, Queue::Transfer, event);
    }

    fn run_task(&mut self, node: usize, task: BulkTask) -> Event {
        match task {
            BulkTask::SendChunk { to, stream_id, sender, number, request, cursor, snapshot, verify } => {
                let StreamId { shard, index, stream } = stream_id;
                let chunk = next_chunk(&*snapshot, &request, &cursor, verify, &self.limits.shard.transfer);
                let level = stored_level(&*snapshot, shard).expect("the snapshot is intact");
                let chunk = chunk.expect("the snapshot is intact").with_level(level);
                self.send_bulk(
                    node,
                    to,
                    &Bulk::Chunk { shard: shard.0, index, stream, number, chunk: chunk.encode() },
                );
                Event::Shard(shard, ShardEvent::ChunkSent { to, sender, next: chunk.next })
            }
            BulkTask::Check { shard, pull, assembly, chunk } => {
                Event::Checked { shard, pull, result: Box::new(check(*assembly, chunk, self.disk(node))) }
            }
            BulkTask::CheckHistory { .. } | BulkTask::PlanCut { .. } => {
                unreachable!("episodes plan cuts themselves")
            }
        }
    }

    pub(super) fn engine(&self, node: usize) -> &Engine {
        self.sites[node].engine.as_ref().expect("the node runs")
    }

    pub(super) fn disk(&self, node: usize) -> &MemoryDisk {
        &self.sites[node].disk.rows
    }

    pub(super) fn tokens(&self) -> (Token, Token) {
        self.table.shard(self.shard).map(|shard| (shard.start, shard.end)).expect("the shard exists")
    }

    /// The shard's rows in a table of actors.
    pub(super) fn rows(&self, node: usize, table: Table) -> Vec<KeyValue> {
        rows(self.disk(node), table, self.tokens()).expect("the rows are intact")
    }

    pub(super) fn replica(&self, node: usize) -> Option<ReplicaReport> {
        self.sites[node].engine.as_ref()?.replicas().into_iter().find(|replica| replica.shard == self.shard)
    }

    pub(super) fn replica_id(&self, node: usize) -> Option<ReplicaId> {
        self.replica(node).map(|replica| replica.status.replica)
    }

    pub(super) fn serves(&self, node: usize) -> bool {
        self.replica(node).is_some_and(|replica| replica.serving == "serves")
    }

    /// Whether the target's leader serves the shard, and exactly the target's nodes vote.
    pub(super) fn is_placed(&self) -> bool {
        self.replica(self.target[0]).is_some_and(|replica| {
            let config = &replica.status.config;
            let is_wanted = |node| self.target.contains(&node_of(node));
            let has_voters =
                config.members.iter().all(|it| it.role == MemberRole::Voter && is_wanted(it.node));
            replica.serving == "serves"
                && !config.joint
                && has_voters
                && config.members.len() == self.target.len()
        })
    }

    fn describe(&self) -> String {
        let describe = |node| {
            let ReplicaReport { status, serving, pull, persisted, .. } = self.replica(node)?;
            let (members, last, waits_for) =
                (status.config.members.len(), status.last, pull.map(|it| it.waits_for));
            Some(format!("{serving}, {members} members, {persisted} of {last} entries, fetch {waits_for:?}"))
        };
        format!("target {:?}, replicas {:?}", self.target, (0..NODES).map(describe).collect::<Vec<_>>())
    }
}
