//! A few engines with separate disks. The network loses messages only between sites that a test has
//! disconnected. Time passes only when a test advances it, and nothing is random.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{
    Chain, Draft, Envelope, Header, InvocationSource, OnCommit, Payload, Persistence, Recipient,
};
use gritmesh_runtime::{
    ActorAddress, Batch, DiskError, Epoch, Failure, FailureCode, Incarnation, Instant, NodeId, Reads, Seed,
    ShardId, Token,
};
use gritmesh_shard::{
    ActorKey, CutPlanner, Damage, FIRST_LEVEL, Histories, Proposal, Proposer, ShardStateError,
    TransferRequest, intact_pack, next_chunk, repair, stored_level,
};
use gritmesh_sharding::{
    Descriptor, Hosting, ReplicaLimits, ReplicaStatus, Routing, RoutingMember, ShardTable, Version,
};
use gritmesh_store::ObjectId;
use gritmesh_testkit::MemoryDisk;
use parking_lot::Mutex;

use crate::engine::chunk_check::check;
use crate::engine::effect::Outbound;
use crate::engine::{
    BulkTask, Caller, Effect, Effects, Engine, Event, Options, Persist, Report, RoutedCall, Routes, Run,
    StreamId,
};
use crate::limits::NodeLimits;
use crate::machine::Machine;
use crate::options::Sabotage;
use crate::shard::{Commit, ShardEvent};
use crate::wire::{Bulk, LogMessages, ShardLocation};

pub(super) const ME: NodeId = NodeId([1; 32]);
pub(super) const OTHER: NodeId = NodeId([2; 32]);
pub(super) const THIRD: NodeId = NodeId([3; 32]);
pub(super) const FOURTH: NodeId = NodeId([4; 32]);
pub(super) const ZERO: ShardId = ShardId(0);

/// The retention period of answers.
pub(super) const ANSWERS_KEPT: Duration = Duration::from_secs(24 * 60 * 60);
pub(super) const LETTERS_KEPT: Duration = Duration::from_secs(30 * 24 * 60 * 60);

const NODES: [NodeId; 4] = [ME, OTHER, THIRD, FOURTH];
/// The duration of each step of time. It is shorter than the interval between two ticks of a replica.
const STEP: Duration = Duration::from_millis(10);

/// A comparable summary of an effect.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Seen {
    Sent(NodeId, u64),
    Redirected(NodeId, u64, Option<NodeId>),
    Delivered(String),
    Administered(String),
    Passed(ShardId),
    Ended(Result<Vec<u8>, FailureCode>),
    Learn(Version, Option<NodeId>),
    Evict(ShardId, bool),
    EvictActor(String),
    Holds(ShardId, bool),
    Founded,
    Level(u8),
    LostLeadership(ShardId),
    HasLearner(ShardId),
    Message(u64),
    Fired(String, bool),
    Pause(String),
    Forwarded(String),
    Fatal(String),
}

pub(super) type Results = Arc<Mutex<Vec<Result<(), FailureCode>>>>;

/// A callback, and the list of the results that it receives.
pub(super) fn on_commit() -> (OnCommit, Results) {
    let results = Results::default();
    let heard = Arc::clone(&results);
    (Box::new(move |result| heard.lock().push(result.map_err(|failure| failure.code))), results)
}

/// An untyped call that records its answer.
struct Recorder(Arc<Mutex<Vec<Seen>>>, usize);

impl Payload for Recorder {
    fn encode(&self) -> Result<Vec<u8>, Failure> {
        Ok(vec![0x90])
    }

    fn bytes(&self) -> usize {
        self.1
    }

    fn deliver(self: Box<Self>, _: Header, _: Arc<dyn Recipient>) {
        unreachable!("the engine delivers through effects");
    }

    fn answer(self: Box<Self>, result: Result<Vec<u8>, Failure>) {
        self.0.lock().push(Seen::Ended(result.map_err(|failure| failure.code)));
    }
}

/// Collects the steps that actors propose.
#[derive(Default)]
pub(super) struct Proposals(Mutex<Vec<Proposal>>);

impl Proposer for Proposals {
    fn propose(&self, proposal: Proposal) {
        self.0.lock().push(proposal);
    }

    fn observe(&self, _: Token, _: &ActorKey, _: OnCommit) {
        unreachable!("tests observe through events");
    }

    fn holds_lease(&self, _: Token) -> bool {
        false
    }

    fn now_unix_ms(&self) -> u64 {
        1_000
    }

    fn epoch(&self, _: Token) -> u64 {
        1
    }

    fn snapshot_epoch(&self) -> u64 {
        0
    }

    fn damaged(&self, _: Damage) {}

    fn found_damage(&self, _: Token, _: &str) {}
}

/// Makes the steps of one actor.
pub(super) struct ActorWriter {
    pub(super) address: ActorAddress,
    history: Box<dyn Persistence>,
    proposals: Arc<Proposals>,
}

impl ActorWriter {
    /// Makes a step that sets the state. The caller passes it to an engine.
    pub(super) fn step(&mut self, state: &[u8]) -> (Commit, Results) {
        self.draft(Draft { state: Some(state.to_vec()), ..Draft::new("set".into(), InvocationSource::Call) })
    }

    pub(super) fn draft(&mut self, draft: Draft) -> (Commit, Results) {
        let (on_commit, results) = on_commit();
        self.history.commit(Some(draft), on_commit);
        let Proposal { command, caused_by, volatile, frees_space, on_commit, .. } =
            self.proposals.0.lock().pop().expect("a step is proposed");
        (Commit { command, caused_by, volatile, frees_space, on_commit: Some(on_commit) }, results)
    }
}

/// One node, as its engine sees it.
pub(super) struct Site {
    pub(super) engine: Engine,
    /// The highest format level that the node supports after its next start.
    pub(super) format_level: u8,
    pub(super) disk: MemoryDisk,
    /// Batches in flight to the disk.
    pub(super) writes: VecDeque<(u64, Arc<Batch>)>,
    /// Effects that the test must handle.
    pub(super) seen: Arc<Mutex<Vec<Seen>>>,
    /// The end of the lease for each shard.
    pub(super) leases: BTreeMap<ShardId, Instant>,
    /// Raft frames that the engine has sent.
    pub(super) frames: Vec<(NodeId, Vec<u8>)>,
    alive: bool,
}

enum Packet {
    Log(Vec<u8>),
    Bulk(Vec<u8>),
}

pub(super) struct World {
    pub(super) sites: Vec<Site>,
    pub(super) now: Instant,
    pub(super) table: ShardTable,
    /// Whether batches complete immediately.
    pub(super) writes: bool,
    /// Whether evictions complete immediately.
    pub(super) evicts: bool,
    /// The size of the arguments of calls.
    pub(super) argument_bytes: usize,
    /// Whether all engines learn of a new leader at once.
    pub(super) gossips: bool,
    /// The voters in all reports of leaders, in order.
    pub(super) reported_voters: Vec<Vec<NodeId>>,
    /// Pairs of sites that cannot reach each other.
    cut: BTreeSet<(usize, usize)>,
    /// Nodes that the first site cannot reach, and the nodes that can reach them.
    pub(super) detours: BTreeMap<NodeId, Vec<NodeId>>,
    /// If set, snapshot requests and chunks are stored here instead of being delivered.
    pub(super) bulk: Option<Vec<Bulk>>,
    /// The number of chunks sent.
    pub(super) chunks: usize,
    /// The first chunk with this number is lost.
    pub(super) lost_chunk: Option<u32>,
    packets: VecDeque<(usize, usize, Packet)>,
    /// The limits that a node uses after its next start.
    pub(super) limits: NodeLimits,
}

fn start(site: usize, disk: &MemoryDisk, limits: NodeLimits, format_level: u8) -> Engine {
    Engine::new(Options {
        me: NODES[site],
        incarnation: Incarnation(1),
        call_numbers_after: 0,
        index: 0,
        engines: 1,
        disk: Arc::new(disk.clone()),
        seed: Seed::from_number(1).child(&site.to_string()),
        replicas: gritmesh_sharding::ReplicaOptions::default(),
        answers_kept: ANSWERS_KEPT,
        letters_kept: Some(LETTERS_KEPT),
        tables_pause: Duration::from_millis(500),
        limits,
        format_level,
        sabotage: Sabotage::None,
    })
}

impl World {
    /// Creates engines without replicas.
    pub(super) fn new(sites: usize, shards: u32) -> Self {
        Self::with(sites, shards, ReplicaLimits::default())
    }

    pub(super) fn with(sites: usize, shards: u32, replica: ReplicaLimits) -> Self {
        let limits = NodeLimits { replica, ..NodeLimits::default() };
        let site = |number| {
            let disk = MemoryDisk::read_only();
            Site {
                engine: start(number, &disk, limits, FIRST_LEVEL),
                format_level: FIRST_LEVEL,
                disk,
                writes: VecDeque::new(),
                seen: Arc::default(),
                leases: BTreeMap::new(),
                frames: Vec::new(),
                alive: true,
            }
        };
        Self {
            sites: (0..sites).map(site).collect(),
            now: Instant::from_nanos(1_000_000_000),
            table: ShardTable::initial(shards).unwrap(),
            writes: true,
            evicts: true,
            argument_bytes: 0,
            gossips: true,
            reported_voters: Vec::new(),
            cut: BTreeSet::new(),
            detours: BTreeMap::new(),
            bulk: None,
            chunks: 0,
            lost_chunk: None,
            packets: VecDeque::new(),
            limits,
        }
    }

    /// Creates one engine that serves all shards alone.
    pub(super) fn alone(shards: u32) -> Self {
        let mut world = Self::new(1, shards);
        world.found();
        world
    }

    /// Creates three engines. All vote in shard 0, and the first leads it.
    pub(super) fn three() -> Self {
        Self::three_with(ReplicaLimits::default())
    }

    pub(super) fn three_with(limits: ReplicaLimits) -> Self {
        let mut world = Self::with(3, 1, limits);
        world.found();
        world.want(&[ME, OTHER, THIRD], ME);
        assert_eq!(world.voters(0), [ME, OTHER, THIRD], "all three nodes vote");
        world.take(0);
        world
    }

    pub(super) fn found(&mut self) {
        self.publish();
        let shards = self.table.shards().to_vec();
        self.feed(0, [Event::Restore, Event::FoundCluster(shards)]);
        if self.writes {
            assert!(self.take(0).contains(&Seen::Founded));
        }
    }

    /// Sends the target placement to the leader of shard 0 repeatedly, until the shard has this placement.
    pub(super) fn want(&mut self, voters: &[NodeId], leader: NodeId) {
        for _ in 0..100 {
            let Some(at) = self.leader() else {
                self.advance_ms(100);
                continue;
            };
            let want = Event::Shard(ZERO, ShardEvent::SetTarget { voters: voters.to_vec(), leader });
            self.feed(at, [want]);
            self.advance_ms(100);
            if self.leader().is_some_and(|at| NODES[at] == leader && self.voters(at) == voters) {
                return;
            }
        }
        panic!("shard 0 did not get to {voters:?}, led by {leader:?}");
    }

    /// The site that leads and serves shard 0.
    pub(super) fn leader(&self) -> Option<usize> {
        let serves = |site: &Site| {
            site.alive && site.engine.shards_here().iter().any(|(shard, here)| *shard == ZERO && here.serves)
        };
        self.sites.iter().rposition(serves)
    }

    pub(super) fn leads(&self, site: usize) -> bool {
        self.sites[site].engine.shards_here().iter().any(|(shard, here)| *shard == ZERO && here.leads)
    }

    /// The replica of shard 0 at a site.
    pub(super) fn replica(&self, site: usize) -> Option<ReplicaStatus> {
        let replicas = self.sites[site].engine.replicas().into_iter();
        replicas.filter(|replica| replica.shard == ZERO).map(|replica| replica.status).next()
    }

    pub(super) fn voters(&self, site: usize) -> Vec<NodeId> {
        let config = self.replica(site).expect("the site has a replica").config;
        config.voters().filter(|_| !config.joint).map(|member| member.node).collect()
    }

    /// Takes the effects of a site that the test has not seen yet.
    pub(super) fn take(&mut self, site: usize) -> Vec<Seen> {
        std::mem::take(&mut *self.sites[site].seen.lock())
    }

    /// Publishes the current routes to every engine.
    pub(super) fn publish(&mut self) {
        for site in 0..self.sites.len() {
            let routes = self.routes();
            self.handle(site, vec![Event::Routes(routes)]);
        }
        self.settle();
    }

    pub(super) fn routes(&self) -> Arc<Routes> {
        let host =
            |node| RoutingMember { node, weight: 1, alive: true, types: Some(Arc::from(["t".to_owned()])) };
        let routing = Routing::new(&self.table, Arc::new(Hosting::new([ME, OTHER, THIRD].map(host))));
        Arc::new(Routes {
            routing,
            table: self.table.clone(),
            cut_off: BTreeSet::new(),
            detours: self.detours.clone(),
        })
    }

    /// Makes a node the known leader of shard 0. Returns the effects of the first engine.
    pub(super) fn led_by(&mut self, term: u64, leader: NodeId) -> Vec<Seen> {
        let version = Version { term, epoch: Epoch(1) };
        self.table.update(Descriptor::led_by(ZERO, version, leader));
        self.publish();
        self.take(0)
    }

    /// Passes events to a site, and then calls [`Self::settle`].
    pub(super) fn feed(&mut self, site: usize, events: impl IntoIterator<Item = Event>) {
        self.handle(site, events.into_iter().collect());
        self.settle();
    }

    /// Like [`Self::feed`], but returns the effects of the site.
    pub(super) fn seen(&mut self, site: usize, event: Event) -> Vec<Seen> {
        self.feed(site, [event]);
        self.take(site)
    }

    /// Handles one batch of events, without [`Self::settle`].
    pub(super) fn handle(&mut self, site: usize, events: Vec<Event>) {
        if !self.sites[site].alive {
            return;
        }
        let mut effects = Effects::new();
        for event in events {
            self.sites[site].engine.handle(self.now, event, &mut effects);
        }
        self.sites[site].engine.flush(self.now, &mut effects);
        let (mut next, mut moved) = (Vec::new(), false);
        self.write(site, effects.take_for_disk());
        for effect in effects.take_others() {
            match effect {
                Effect::Report(Report::Own(descriptor)) => {
                    self.reported_voters.push(descriptor.replicas.clone());
                    self.table.update(descriptor);
                    moved = true;
                }
                other => self.perform(site, other, &mut next),
            }
        }
        if moved && self.gossips {
            self.publish();
        }
        if !next.is_empty() {
            self.handle(site, next);
        }
    }

    fn write(&mut self, site: usize, writes: impl Iterator<Item = Persist>) {
        let write = |write| match write {
            Persist::Write { number, batch, .. } => (number, batch),
            Persist::Load { number, rows, .. } => (number, Batch::synced(rows.to_vec()).into()),
        };
        self.sites[site].writes.extend(writes.map(write));
    }

    fn perform(&mut self, site: usize, effect: Effect, next: &mut Vec<Event>) {
        let here = &mut self.sites[site];
        let seen = match effect {
            Effect::Send(Outbound::Consensus { to, body }) => {
                here.frames.push((to, body.clone()));
                return self.send(site, to, Packet::Log(body));
            }
            Effect::Send(Outbound::Bulk { to, bulk }) => {
                return self.send(site, to, Packet::Bulk(bulk.to_bytes()));
            }
            Effect::Run(Run::Bulk(task)) => return self.work(site, *task, next),
            Effect::Run(Run::Notify { on_commit, result }) => return on_commit(result),
            Effect::Lease { shard, until, .. } => {
                here.leases.insert(shard, until);
                return;
            }
            Effect::Answer(envelope, result) => return envelope.payload.answer(result),
            Effect::Expire { calls, .. } => {
                let late = || Err(Failure::new(FailureCode::Unknown, "no answer came by the deadline"));
                return calls.into_iter().for_each(|(_, envelope)| envelope.payload.answer(late()));
            }
            Effect::Count(_) | Effect::Reach(..) | Effect::Run(Run::Stopped) => return,
            Effect::Report(Report::HasLearner(shard)) => Seen::HasLearner(shard),
            Effect::Report(Report::Own(_)) => unreachable!("the caller has handled it"),
            Effect::Run(Run::Evict { shard, leads }) => {
                next.extend(self.evicts.then_some(Event::Shard(shard, ShardEvent::Evicted)));
                Seen::Evict(shard, leads)
            }
            Effect::Send(Outbound::Call { to, slot, .. }) => Seen::Sent(to, slot),
            Effect::Send(Outbound::Redirect { to, location }) => {
                Seen::Redirected(to.peer, to.slot, location.target_node())
            }
            Effect::Deliver(envelope) | Effect::DeliverAsNonLeader { envelope, .. } => {
                Seen::Delivered(envelope.header.method.into_owned())
            }
            Effect::Run(Run::Administer { envelope, .. }) => {
                Seen::Administered(envelope.header.method.into_owned())
            }
            Effect::Pass { shard, .. } => Seen::Passed(shard),
            Effect::Run(Run::EvictActor(address)) => Seen::EvictActor(address.to_string()),
            Effect::Report(Report::LostLeadership(shard)) => Seen::LostLeadership(shard),
            Effect::Report(Report::Holds { shard, holds }) => Seen::Holds(shard, holds),
            Effect::Report(Report::Founded) => Seen::Founded,
            Effect::Report(Report::Level(level)) => Seen::Level(level),
            Effect::Report(Report::Learn { version, leader, .. }) => Seen::Learn(version, leader),
            Effect::Run(Run::Message { message, .. }) => Seen::Message(message.sequence),
            Effect::Run(Run::Fire { reminder, skip, .. }) => Seen::Fired(reminder.name.to_string(), skip),
            Effect::Run(Run::Pause { actor, .. }) => Seen::Pause(actor.to_string()),
            Effect::Run(Run::Forward(outgoing)) => Seen::Forwarded(outgoing.to.to_string()),
            Effect::Fatal(reason) => Seen::Fatal(reason),
        };
        self.sites[site].seen.lock().push(seen);
    }

    fn work(&mut self, site: usize, task: BulkTask, next: &mut Vec<Event>) {
        match task {
            BulkTask::SendChunk { to, stream_id, sender, number, request, cursor, snapshot, verify } => {
                self.chunks += 1;
                let (StreamId { shard, index, stream }, limits) =
                    (stream_id, NodeLimits::default().shard.transfer);
                let chunk = match next_chunk(&*snapshot, &request, &cursor, verify, &limits) {
                    // A snapshot from before the leader's first commit may lack the packs of cut steps.
                    Err(ShardStateError::Damaged { missing: true, .. }) if !self.leads(site) => {
                        next.push(Event::Shard(shard, ShardEvent::ChunkSent { to, sender, next: None }));
                        return self.send(
                            site,
                            to,
                            Packet::Bulk(Bulk::Gone { shard: shard.0, index }.to_bytes()),
                        );
                    }
                    chunk => chunk.expect("a snapshot can be read"),
                };
                let chunk =
                    chunk.with_level(stored_level(&*snapshot, shard).expect("a snapshot can be read"));
                let sent = ShardEvent::ChunkSent { to, sender, next: chunk.next.clone() };
                next.push(Event::Shard(shard, sent));
                let bulk = Bulk::Chunk { shard: shard.0, index, stream, number, chunk: chunk.encode() };
                self.send(site, to, Packet::Bulk(bulk.to_bytes()));
            }
            BulkTask::Check { shard, pull, assembly, chunk } => {
                let result = Box::new(check(*assembly, chunk, &self.sites[site].disk));
                next.push(Event::Checked { shard, pull, result });
            }
            BulkTask::CheckHistory { .. } => {}
            BulkTask::PlanCut { shard, actor, plan, kept, now_unix_ms, .. } => {
                let (disk, limits) = (&self.sites[site].disk, NodeLimits::default().cut);
                let planner = CutPlanner::begin(disk, &actor, &kept, now_unix_ms, &limits);
                let cut = planner.expect("the history can be read").map(|mut planner| {
                    while planner.search(disk).expect("the history can be read") {}
                    let planned = planner.finish(disk).expect("the history can be read");
                    (Box::new(planned), on_commit().0)
                });
                next.push(Event::Shard(shard, ShardEvent::CutPlanned { actor, plan, cut }));
            }
        }
    }

    fn send(&mut self, from: usize, to: NodeId, packet: Packet) {
        if let (Packet::Bulk(body), Some(kept)) = (&packet, &mut self.bulk) {
            return kept.push(Bulk::from_bytes(body).expect("engines send valid messages"));
        }
        let to = NODES.iter().position(|node| *node == to).expect("engines only know these nodes");
        if to < self.sites.len() {
            self.packets.push_back((from, to, packet));
        }
    }

    /// Delivers all messages and completes all writes, without letting time pass.
    pub(super) fn settle(&mut self) {
        loop {
            if let Some((from, to, packet)) = self.packets.pop_front() {
                self.arrive(from, to, packet);
            } else if let Some(site) =
                self.sites.iter().position(|site| self.writes && !site.writes.is_empty())
            {
                self.complete(site, Ok(()));
            } else {
                return;
            }
        }
    }

    fn arrive(&mut self, from: usize, to: usize, packet: Packet) {
        if self.cut.contains(&(from, to)) || !self.sites[from].alive {
            return;
        }
        let peer = NODES[from];
        let event = match packet {
            Packet::Log(body) => {
                let messages = LogMessages::read(&body).map(<[u8]>::to_vec).collect();
                Event::Consensus { from: peer, messages }
            }
            Packet::Bulk(body) => match self.bulk(to, peer, Bulk::from_bytes(&body).unwrap()) {
                Some(event) => event,
                None => return,
            },
        };
        self.handle(to, vec![event]);
    }

    /// Converts an envelope to an event, as the node around the engine does.
    fn bulk(&mut self, site: usize, from: NodeId, bulk: Bulk) -> Option<Event> {
        Some(match bulk {
            Bulk::Pull { shard, index, stream, up_to, request } => {
                let request =
                    TransferRequest::decode(request.into()).expect("requests of engines are well formed");
                let stream_id = StreamId { shard: ShardId(shard), index, stream };
                Event::Shard(
                    stream_id.shard,
                    ShardEvent::SnapshotRequested { from, stream_id, up_to, request },
                )
            }
            Bulk::More { shard, index, stream, up_to } => {
                let stream_id = StreamId { shard: ShardId(shard), index, stream };
                Event::Shard(stream_id.shard, ShardEvent::ChunksRequested { from, stream_id, up_to })
            }
            Bulk::Chunk { number, .. } if self.lost_chunk.take_if(|lost| *lost == number).is_some() => {
                return None;
            }
            Bulk::Chunk { shard, index, stream, number, chunk } => Event::Chunk {
                from,
                stream_id: StreamId { shard: ShardId(shard), index, stream },
                number,
                chunk,
            },
            Bulk::Gone { shard, index } => Event::SnapshotGone { from, shard: ShardId(shard), index },
            Bulk::Fetch { shard, token, id } => {
                let pack =
                    intact_pack(&self.sites[site].disk, Token(token), &ObjectId::from_bytes(id)).ok()?;
                self.send(
                    site,
                    from,
                    Packet::Bulk(Bulk::Found { shard, token, id, pack: pack.to_vec() }.to_bytes()),
                );
                return None;
            }
            Bulk::Found { shard, token, id, pack } => {
                let disk = &self.sites[site].disk;
                let rows = repair(disk, Token(token), &ObjectId::from_bytes(id), &pack).ok()?;
                Event::Shard(ShardId(shard), ShardEvent::ObjectRepaired(rows))
            }
            // Engines have nothing to do with large objects.
            Bulk::Ask { .. } | Bulk::Tell { .. } => return None,
        })
    }

    /// Completes the oldest batch of a site.
    pub(super) fn complete(&mut self, site: usize, result: Result<(), DiskError>) {
        let (number, batch) = self.sites[site].writes.pop_front().expect("a batch is in flight");
        if result.is_ok() {
            self.sites[site].disk.apply(&batch.changes);
        }
        self.handle(site, vec![Event::Persisted { number, result }]);
    }

    /// Like [`Self::complete`], but then calls [`Self::settle`].
    pub(super) fn finish(&mut self, site: usize) {
        self.complete(site, Ok(()));
        self.settle();
    }

    /// Lets time pass, with a tick for every deadline.
    pub(super) fn advance_ms(&mut self, ms: u64) {
        let until = self.now + Duration::from_millis(ms);
        while self.now < until {
            self.now = (self.now + STEP).min(until);
            for site in 0..self.sites.len() {
                if self.sites[site].engine.next_deadline().is_some_and(|due| due <= self.now) {
                    self.handle(site, vec![Event::Tick]);
                }
            }
            self.settle();
        }
    }

    /// Cuts the link between two sites, in both directions.
    pub(super) fn cut_link(&mut self, one: usize, other: usize) {
        self.cut.extend([(one, other), (other, one)]);
    }

    /// Cuts the links between a site and all others.
    pub(super) fn isolate(&mut self, site: usize) {
        (0..self.sites.len()).filter(|other| *other != site).for_each(|other| self.cut_link(site, other));
    }

    pub(super) fn heal(&mut self) {
        self.cut.clear();
    }

    /// Ends a process without warning. Its writes in flight are lost.
    pub(super) fn crash(&mut self, site: usize) {
        self.sites[site].alive = false;
        self.sites[site].writes.clear();
    }

    /// Restarts a process on its old disk.
    pub(super) fn restart(&mut self, site: usize) {
        self.restart_without_routes(site);
        let routes = self.routes();
        self.feed(site, [Event::Routes(routes)]);
    }

    /// Like [`Self::restart`], but the node does not know the routes yet.
    pub(super) fn restart_without_routes(&mut self, site: usize) {
        let disk = self.sites[site].disk.clone();
        let here = &mut self.sites[site];
        here.engine = start(site, &disk, self.limits, here.format_level);
        here.writes.clear();
        here.leases.clear();
        here.seen.lock().clear();
        here.alive = true;
        self.feed(site, [Event::Restore]);
    }

    /// Opens the history of an actor on the disk of a site.
    pub(super) fn writer(&self, site: usize, id: &str) -> ActorWriter {
        let address = ActorAddress::new("t", id).unwrap();
        let proposals = Arc::<Proposals>::default();
        let reads: Arc<dyn Reads> = Arc::new(self.sites[site].disk.clone());
        let history = Histories::new(reads, proposals.clone(), NodeLimits::default().shard.history)
            .open(&address)
            .unwrap();
        ActorWriter { address, history, proposals }
    }

    /// Opens an actor whose token belongs to a shard.
    pub(super) fn writer_in(&self, shard: ShardId) -> ActorWriter {
        let falls = |id: &String| {
            let token = ActorAddress::new("t", id).unwrap().token();
            self.table.shard_of(token).id == shard
        };
        let id = (0..).map(|number| format!("a{number}")).find(falls).unwrap();
        self.writer(0, &id)
    }

    /// Makes a step and passes it to the engine of a site.
    pub(super) fn commit(&mut self, site: usize, writer: &mut ActorWriter, state: &[u8]) -> Results {
        let shard = self.table.shard_of(writer.address.token()).id;
        let (commit, results) = writer.step(state);
        self.feed(site, [Event::Shard(shard, ShardEvent::Commit(commit))]);
        results
    }

    /// The number of an actor's steps on the disk of a site.
    pub(super) fn steps(&self, site: usize, id: &str) -> u64 {
        let address = ActorAddress::new("t", id).unwrap();
        gritmesh_shard::head(&self.sites[site].disk, &address).unwrap().map_or(0, |head| head.number)
    }

    pub(super) fn envelope(
        &self,
        timeout_ms: u64,
        one_way: bool,
        to: &str,
        method: &'static str,
    ) -> Envelope {
        let address: ActorAddress = to.parse().unwrap();
        let deadline = self.now + Duration::from_millis(timeout_ms);
        let header = Header::new(address, method.into(), deadline).one_way(one_way);
        let seen = Arc::clone(&self.sites[0].seen);
        Envelope { header, payload: Box::new(Recorder(seen, self.argument_bytes)) }
    }

    /// Submits a client's call to the first site.
    pub(super) fn submit(&mut self, timeout_ms: u64) -> Vec<Seen> {
        let envelope = self.envelope(timeout_ms, false, "t/x", "m");
        self.seen(0, Event::Submit(envelope))
    }

    /// Submits an actor's call to the first site.
    pub(super) fn submit_from(&mut self, caller: &str) -> Vec<Seen> {
        let mut envelope = self.envelope(10_000, false, "t/x", "m");
        envelope.header.chain = Chain::EMPTY.then(caller.parse().unwrap());
        self.seen(0, Event::Submit(envelope))
    }

    /// Delivers a peer's call to the first site.
    pub(super) fn receive(&mut self, term: u64, one_way: bool, hops: u8) -> Vec<Seen> {
        let envelope = self.envelope(1000, one_way, "t/x", "m");
        let from = Caller { peer: OTHER, slot: 77, incarnation: Incarnation(1) };
        let version = Version { term, epoch: Epoch(1) };
        let call =
            RoutedCall { envelope, attempts: 0, hops, relayed: false, from: Some(from), awaited: None };
        self.seen(0, Event::Received { call, shard: ZERO, version })
    }

    /// Delivers a peer's call that the first site must relay, because the peer cannot reach the leader.
    pub(super) fn receive_relayed(&mut self, term: u64) -> Vec<Seen> {
        let envelope = self.envelope(1000, false, "t/x", "m");
        let from = Caller { peer: OTHER, slot: 77, incarnation: Incarnation(1) };
        let version = Version { term, epoch: Epoch(1) };
        let call =
            RoutedCall { envelope, attempts: 0, hops: 1, relayed: true, from: Some(from), awaited: None };
        self.seen(0, Event::Received { call, shard: ZERO, version })
    }
}

/// The location of shard 0 in a redirect.
pub(super) const fn location(term: u64, node: NodeId) -> ShardLocation {
    ShardLocation { shard: 0, term, epoch: 1, leader: Some(node), node: Some(node) }
}

pub(super) fn delivered() -> Vec<Seen> {
    vec![Seen::Delivered("m".into())]
}

pub(super) fn ended(code: FailureCode) -> Vec<Seen> {
    vec![Seen::Ended(Err(code))]
}

pub(super) fn sent_slot(seen: &[Seen]) -> u64 {
    match seen {
        [Seen::Sent(_, slot)] => *slot,
        other => panic!("expected one envelope, got {other:?}"),
    }
}
