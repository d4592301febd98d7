//! A deterministic simulation of one shard: nodes with drifting clocks, disks that lose unsynced writes, and
//! links that lose messages.
//!
//! A run is a pure function of its seed. The module [`checks`] compares all nodes and knows the true time.
//! Tests of this crate and the simulator call [`life::play`]. A run with one shard takes ten milliseconds
//! here, but seconds in a simulated cluster.

#![cfg_attr(not(test), expect(dead_code, reason = "tests use more of this world than the simulator does"))]

pub(super) mod calm;
mod checks;
mod damage;
mod disk;
mod faults;
pub(super) mod idle;
pub(crate) mod life;
pub(super) mod outdated;
mod plan;
mod process;
mod recovery;
pub(crate) mod scripts;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::disk_conformance::tables;
use gritmesh_runtime::{Change, Epoch, Instant, NodeId, Reads, Rng, Seed, ShardId};
use gritmesh_testkit::{MemoryDisk, SimulatedWorld, Timeline};

use super::message::HeartbeatRound;
use super::{
    Config, QuarantinedReplica, Replica, ReplicaId, ReplicaSetup, SnapshotMeta, Tombstone, WholeCommands,
};
#[cfg(test)]
pub(super) use damage::flip_bit;
pub(super) use plan::Plan;

pub(super) const SHARD: ShardId = ShardId(7);
const MILLI: u64 = 1_000_000;

pub(super) fn node(number: usize) -> NodeId {
    NodeId([number as u8 + 1; 32])
}

fn number_of(node: NodeId) -> usize {
    usize::from(node.0[0]) - 1
}

/// The applied state of a node: the command at each index.
type State = BTreeMap<u64, u64>;

fn state_changes(state: &State) -> Vec<Change> {
    let all = Change::DeleteRange { table: tables::KEYED, from: vec![0], to: vec![255; 16] };
    std::iter::once(all).chain(state.iter().map(|(index, command)| put_state(*index, *command))).collect()
}

fn put_state(index: u64, command: u64) -> Change {
    Change::put(tables::KEYED, index.to_be_bytes().to_vec(), command.to_be_bytes().to_vec())
}

fn read_state(disk: &MemoryDisk) -> State {
    let records = disk.scan(tables::KEYED, &[0][..]..&[255; 16][..], usize::MAX);
    let records = records.expect("a disk in memory can be read");
    records.iter().map(|(key, value)| (number_in(key), number_in(value))).collect()
}

/// Decodes a command, which is a number.
fn number_in(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(*bytes.first_chunk().expect("a command is a number"))
}

#[derive(Debug)]
struct Written {
    number: u64,
    changes: Vec<Change>,
    sync: bool,
    replica_number: Option<u64>,
    /// Set if the batch stores this quarantined replica's promise never to vote or acknowledge again.
    promise: Option<ReplicaId>,
    /// Whether the batch deletes all records of a replica.
    destroys: bool,
    done: bool,
}

#[derive(Debug)]
struct Node {
    replica: Option<Replica>,
    up: bool,
    /// Whether all links of the node are cut.
    isolated: bool,
    stalled_until: u64,
    /// Counts the starts of the node. Events of an earlier process are ignored.
    life: u64,
    /// The offset of the clock in nanoseconds, and its error in speed in millionths.
    clock: (u64, i64),
    durable: MemoryDisk,
    written: VecDeque<Written>,
    next_batch: u64,
    disk_free: u64,
    state: State,
    /// Snapshots that followers may fetch, by index.
    offered: BTreeMap<u64, (SnapshotMeta, State)>,
    tick_at: u64,
    tombstone: Option<Tombstone>,
    /// The node's replica while it is in quarantine.
    quarantined: Option<QuarantinedReplica>,
    /// The key of the damaged record on the node's disk, if there is one.
    damaged: Option<Vec<u8>>,
}

impl Node {
    /// Whether the write that deletes a replica is in flight. No other replica may join before it is
    /// complete, because late confirmations of the old replica's writes would reach the new one.
    fn is_destroying(&self) -> bool {
        self.written.iter().any(|written| written.destroys && !written.done)
    }
}

#[derive(Clone, Debug)]
pub(super) enum WorldEvent {
    Deliver {
        from: usize,
        to: usize,
        bytes: Vec<u8>,
    },
    Tick {
        node: usize,
        life: u64,
    },
    Durable {
        node: usize,
        life: u64,
        batch: u64,
    },
    Fetched {
        node: usize,
        life: u64,
        from: usize,
        meta: SnapshotMeta,
    },
    Restart {
        node: usize,
    },
    Reconnect {
        node: usize,
    },
    /// The node crashes and soon restarts. Nothing happens if the process with the number `life` has already crashed.
    CrashBriefly {
        node: usize,
        life: u64,
    },
    RestoreLink {
        from: usize,
        to: usize,
    },
    /// Two followers can reach each other again while their leader is isolated but still holds its lease.
    MeetWithoutLeader {
        who: (usize, usize, usize),
    },
    Propose,
    /// Every replica that leads moves the shard towards the desired voters.
    Rebalance,
    Chaos,
}

/// The leaders, votes and commands that the checks have seen since the start of the run.
#[derive(Debug, Default)]
pub(super) struct Observations {
    /// The leader of each term.
    pub(super) leaders: BTreeMap<u64, usize>,
    /// Term and command of each index.
    pub(super) committed: BTreeMap<u64, (u64, u64)>,
    /// The command that a leader proposed last for each index and term.
    pub(super) proposed: BTreeMap<(u64, u64), u64>,
    pub(super) acknowledged: BTreeSet<u64>,
    pub(super) snapshots: usize,
    pub(super) removed: usize,
    pub(super) replaced: usize,
    pub(super) leases: u64,
    pub(super) messages: u64,
    /// The newest term in which each replica has sent a message.
    pub(super) terms: BTreeMap<ReplicaId, u64>,
    /// For each replica: the newest heartbeat that it accepted, and when its promise not to vote ends, by its
    /// own clock.
    promises: BTreeMap<ReplicaId, (HeartbeatRound, Instant)>,
    /// Replicas that have reported their quarantine.
    pub(super) quarantined: BTreeSet<ReplicaId>,
    /// The candidate for which each replica has voted in each term.
    votes: BTreeMap<(ReplicaId, u64), ReplicaId>,
    /// The configuration of each epoch.
    configs: BTreeMap<Epoch, Config>,
    /// When the leader of each term last told another replica to take over, by its own clock.
    transfers: BTreeMap<u64, Instant>,
    /// When the first node last got an answer to a heartbeat from the second, by its own clock.
    answers: BTreeMap<(usize, usize), Instant>,
}

pub(super) struct World {
    pub(super) plan: Plan,
    seed: Seed,
    rng: Rng,
    pub(super) timeline: Timeline<WorldEvent>,
    nodes: Vec<Node>,
    links: BTreeMap<(usize, usize), u64>,
    /// Cut links, each in one direction.
    cut: BTreeSet<(usize, usize)>,
    pub(super) target: Vec<usize>,
    pub(super) rebalances: bool,
    pub(super) seen: Observations,
    next_command: u64,
    /// Whether a fault has erased a stored commit index, which no crash can do.
    has_lost_commit_index: bool,
}

impl World {
    pub(super) fn new(seed: u64, nodes: usize, plan: Plan) -> Self {
        let seed = Seed::from_number(seed);
        let mut rng = seed.child("world").rng();
        let drift = plan.drift_ppm as u64;
        let nodes = (0..nodes).map(|_| Node {
            replica: None,
            up: true,
            isolated: false,
            stalled_until: 0,
            life: 0,
            clock: (rng.below(1_000 * MILLI), rng.below(2 * drift + 1) as i64 - drift as i64),
            durable: MemoryDisk::default(),
            written: VecDeque::new(),
            next_batch: 0,
            disk_free: 0,
            state: State::new(),
            offered: BTreeMap::new(),
            tick_at: 0,
            tombstone: None,
            quarantined: None,
            damaged: None,
        });
        let nodes = nodes.collect();
        let mut world = Self {
            plan,
            seed,
            rng,
            timeline: Timeline::default(),
            nodes,
            links: BTreeMap::new(),
            cut: BTreeSet::new(),
            target: vec![0],
            rebalances: true,
            seen: Observations::default(),
            next_command: 1,
            has_lost_commit_index: false,
        };
        let (setup, now) = (world.setup(0), world.now(0));
        world.nodes[0].replica = Some(Replica::bootstrap(setup, now));
        world.pump(0, Vec::new());
        for event in [WorldEvent::Propose, WorldEvent::Rebalance, WorldEvent::Chaos] {
            world.after(10 * MILLI, event);
        }
        world
    }

    fn setup(&self, at: usize) -> ReplicaSetup {
        ReplicaSetup {
            shard: SHARD,
            me: node(at),
            options: self.plan.options.clone(),
            limits: self.plan.limits,
            seed: self.seed.child(&format!("node {at}")),
            codec: Arc::new(WholeCommands),
        }
    }

    /// The true time in nanoseconds.
    fn time(&self) -> u64 {
        self.timeline.now.as_nanos()
    }

    /// The time on a node's clock.
    fn now(&self, at: usize) -> Instant {
        let (offset, ppm) = self.nodes[at].clock;
        let drifted = i128::from(self.time()) * (1_000_000 + i128::from(ppm)) / 1_000_000;
        Instant::from_nanos(offset + drifted as u64)
    }

    /// The true time at which a node's clock shows `local`.
    fn world_time(&self, at: usize, local: Instant) -> u64 {
        let (offset, ppm) = self.nodes[at].clock;
        let run = i128::from(local.as_nanos().saturating_sub(offset));
        (run * 1_000_000 / (1_000_000 + i128::from(ppm))) as u64 + 1
    }

    fn after(&mut self, nanos: u64, event: WorldEvent) {
        self.timeline.after(Duration::from_nanos(nanos), event);
    }

    fn at(&mut self, time: u64, event: WorldEvent) {
        self.timeline.at(Instant::from_nanos(time), event);
    }

    pub(super) fn with_replica<T>(&mut self, at: usize, with: impl FnOnce(&mut Replica, Instant) -> T) -> T {
        let now = self.now(at);
        let result = with(self.nodes[at].replica.as_mut().expect("the node has a replica"), now);
        self.pump(at, Vec::new());
        result
    }

    /// Calls the replica, but does not perform the actions that the replica then requests.
    pub(super) fn with_replica_only<T>(&mut self, at: usize, with: impl FnOnce(&mut Replica) -> T) -> T {
        with(self.nodes[at].replica.as_mut().expect("the node has a replica"))
    }

    pub(super) fn propose(&mut self, at: usize) -> bool {
        let command = self.next_command;
        self.next_command += 1;
        let bytes = command.to_be_bytes().to_vec();
        let proposed = self.with_replica_only(at, |replica| replica.propose(bytes));
        self.seen.proposed.extend(proposed.iter().map(|position| (*position, command)));
        if let Ok((_, term)) = proposed {
            self.check_accepted(at, term);
        }
        self.pump(at, Vec::new());
        proposed.is_ok()
    }
}

impl SimulatedWorld for World {
    type Event = WorldEvent;

    fn timeline(&mut self) -> &mut Timeline<WorldEvent> {
        &mut self.timeline
    }

    fn handle_event(&mut self, event: WorldEvent) {
        let stalled = match &event {
            WorldEvent::Deliver { to, .. } => Some(*to),
            WorldEvent::Tick { node, .. } | WorldEvent::Durable { node, .. } => Some(*node),
            _ => None,
        };
        if let Some(until) = stalled.map(|at| self.nodes[at].stalled_until).filter(|it| *it > self.time()) {
            return self.at(until, event);
        }
        match event {
            WorldEvent::Deliver { from, to, bytes } => self.deliver(from, to, &bytes),
            WorldEvent::Tick { node, life } => self.handle_tick(node, life),
            WorldEvent::Durable { node, life, batch } => self.durable(node, life, batch),
            WorldEvent::Fetched { node, life, from, meta } => self.handle_fetched(node, life, from, meta),
            WorldEvent::Restart { node } => self.restart(node),
            WorldEvent::CrashBriefly { node, life } => self.crash_briefly(node, life),
            WorldEvent::Reconnect { node } => self.nodes[node].isolated = false,
            WorldEvent::RestoreLink { from, to } => self.cut_link(from, to, false),
            WorldEvent::MeetWithoutLeader { who } => self.meet_without_leader(who),
            WorldEvent::Propose => self.propose_somewhere(),
            WorldEvent::Rebalance => self.rebalance(),
            WorldEvent::Chaos => self.chaos(),
        }
    }

    fn finish_step(&mut self) {
        self.check_leases();
    }

    fn describe(&self) -> String {
        let one = |at: usize| {
            let node = &self.nodes[at];
            format!("{at} up {} with {} applied: {:?}", node.up, node.state.len(), node.replica)
        };
        let all: Vec<String> = (0..self.nodes.len()).map(one).collect();
        format!("target {:?}, {} committed\n{}", self.target, self.seen.committed.len(), all.join("\n"))
    }
}
