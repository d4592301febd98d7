//! Draws limits, routes, calls and redirects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{self as actor, Chain, Header, InvocationSource};
use gritmesh_runtime::{
    ActorAddress, Epoch, FailureCode, Incarnation, Instant, NodeId, Rng, Seed, ShardId, frame,
};
use gritmesh_shard::FIRST_LEVEL;
use gritmesh_sharding::{Hosting, ReplicaOptions, Routing, RoutingMember, Shard, ShardTable, Version};
use gritmesh_testkit::{MemoryDisk, pick};

use super::call::{Arguments, Call};
use super::model::{ME, TYPES};
use crate::engine::{Caller, Options, Routes};
use crate::limits::NodeLimits;
use crate::options::Sabotage;
use crate::wire::ShardLocation;

pub(super) const PEERS: [NodeId; 3] = [NodeId([2; 32]), NodeId([3; 32]), NodeId([4; 32])];
const NODES: [NodeId; 4] = [ME, PEERS[0], PEERS[1], PEERS[2]];
const SHARDS: u32 = 3;

pub(super) struct Draws {
    pub(super) rng: Rng,
    table: ShardTable,
    hosting: Arc<Hosting>,
    /// For each shard, one actor of each type.
    actors: Vec<[ActorAddress; 3]>,
}

impl Draws {
    pub(super) fn new(mut rng: Rng) -> Self {
        let table = ShardTable::initial(SHARDS).expect("a table can have a few shards");
        let host_of_rare = pick(&mut rng, &[ME, PEERS[0]]);
        let member = |node: NodeId| {
            let hosted = if node == host_of_rare { 2 } else { 1 };
            let types: Arc<[String]> = TYPES[..hosted].iter().map(|name| (*name).to_owned()).collect();
            RoutingMember { node, weight: 1, alive: true, types: Some(types) }
        };
        let actors = table.shards().iter().map(|shard| TYPES.map(|name| actor_in(shard, name))).collect();
        Self { rng, table, hosting: Arc::new(Hosting::new(NODES.map(member))), actors }
    }

    pub(super) fn options(&mut self, disk: &MemoryDisk) -> Options {
        let (rng, mut limits) = (&mut self.rng, NodeLimits::default());
        limits.calls.parked = pick(rng, &[2, 6, 40]);
        limits.calls.parked_bytes = pick(rng, &[30, 100, 1_000]);
        limits.calls.pending = pick(rng, &[2, 5, 40]);
        limits.calls.redirects = pick(rng, &[0, 1, 2, 4, 4]);
        limits.calls.hops = pick(rng, &[1, 2, 4]);
        limits.engine.retry_min = Duration::from_millis(pick(rng, &[1, 1, 3]));
        limits.engine.retry_max = Duration::from_millis(pick(rng, &[5, 20, 500]));
        let (index, engines) = pick(rng, &[(0, 1), (0, 2), (1, 2)]);
        Options {
            me: ME,
            incarnation: Incarnation(9),
            call_numbers_after: 0,
            index,
            engines,
            disk: Arc::new(disk.clone()),
            seed: Seed::from_number(rng.next_u64()),
            replicas: ReplicaOptions::default(),
            limits,
            format_level: FIRST_LEVEL,
            answers_kept: Duration::from_secs(3_600),
            letters_kept: None,
            tables_pause: Duration::from_millis(500),
            sabotage: Sabotage::None,
        }
    }

    /// The actor whose rows change, in the shard with this number.
    pub(super) fn written(&self, shard: u8) -> ActorAddress {
        self.actors[usize::from(shard)][0].clone()
    }

    pub(super) fn shard(&self, id: ShardId) -> Shard {
        self.table.shards()[id.0 as usize].clone()
    }

    pub(super) fn shard_of(&self, call: &Call) -> ShardId {
        self.table.shard_of(call.header.address.token()).id
    }

    /// Routes that need not agree with the earlier ones, or with the replica of the shard `home`.
    pub(super) fn routes(&mut self, home: ShardId) -> Arc<Routes> {
        let (mut shards, mut cut_off) = (self.table.shards().to_vec(), BTreeSet::new());
        for shard in &mut shards {
            let (version, is_home) = (self.version(), shard.id == home);
            (shard.term, shard.epoch) = (version.term, version.epoch);
            shard.leader = if is_home && self.rng.chance(0.5) { Some(ME) } else { self.node() };
            shard.replicas = if is_home { vec![ME] } else { PEERS.to_vec() };
            cut_off.extend(self.rng.chance(0.08).then_some(shard.id));
        }
        let mut detours: BTreeMap<NodeId, Vec<NodeId>> = BTreeMap::new();
        for peer in PEERS {
            if self.rng.chance(0.35) {
                let relays = PEERS.into_iter().filter(|relay| *relay != peer && self.rng.chance(0.8));
                detours.insert(peer, relays.collect());
            }
        }
        let table = ShardTable::from_shards(shards).expect("the ranges are unchanged");
        Arc::new(Routes { routing: Routing::new(&table, Arc::clone(&self.hosting)), table, cut_off, detours })
    }

    /// A call from this node.
    pub(super) fn call(&mut self, id: usize, now: Instant, written: &ActorAddress) -> Call {
        let rng = &mut self.rng;
        let other = &self.actors[rng.below(SHARDS.into()) as usize][pick(rng, &[0, 0, 0, 0, 1, 1, 2])];
        let address = if rng.chance(0.1) { written.clone() } else { other.clone() };
        let method = if rng.chance(0.15) { format!("$m{id}") } else { format!("m{id}") };
        let deadline = now + Duration::from_millis(pick(rng, &[0, 1, 2, 5, 10, 20, 20, 60, 60, 200]));
        let header = Header::new(address, method.into(), deadline).one_way(rng.chance(0.2));
        let bytes = if rng.chance(0.002) { frame::FRAME_BYTES_MAX } else { pick(rng, &[0, 10, 10, 20]) };
        let arguments = Arguments { bytes, failure: rng.chance(0.03).then_some(FailureCode::ActorError) };
        let header = self.add_cause(header);
        Call { id, header, arguments, attempts: 0, hops: 0, relayed: false, from: None, awaited: None }
    }

    fn add_cause(&mut self, header: Header) -> Header {
        let from = self.actors[0][1].clone();
        match self.rng.below(14) {
            0 => header.with_chain(Chain::EMPTY.then(from).then(self.actors[1][1].clone())),
            1 => header.with_chain(Chain::sent_by(actor::Caller::Actor(from))),
            2 => {
                let origin =
                    InvocationSource::Keyed { key: b"key".as_slice().into(), request: Some([3; 16]) };
                header.with_chain(Chain::sent_by(actor::Caller::Outside)).with_origin(origin)
            }
            3 => {
                let (name, set_by) = ("ring".into(), [4; 32]);
                header.with_origin(InvocationSource::Reminder {
                    name,
                    due_unix_ms: 1,
                    set_by,
                    skip: false,
                    refusals: 0,
                })
            }
            4 | 5 => {
                let origin = InvocationSource::Message {
                    from,
                    sequence: 8,
                    id: [5; 32],
                    refusals: 2,
                    held_from: 1 + self.rng.below(3),
                    log_index: self.rng.below(3),
                    arguments: None,
                };
                header.with_origin(origin).with_refused_for(Duration::from_secs(self.rng.below(2)))
            }
            _ => header,
        }
    }

    /// Turns a call into one that a peer has sent.
    pub(super) fn send_by_peer(&mut self, call: &mut Call) {
        let peer = pick(&mut self.rng, &PEERS);
        call.from = Some(Caller { peer, slot: call.id as u64, incarnation: Incarnation(5) });
        call.hops = pick(&mut self.rng, &[1, 1, 1, 2, 3, 4, u8::MAX]);
        call.relayed = self.rng.chance(0.6);
    }

    /// The content of a redirect. It may name a shard that does not exist.
    pub(super) fn location(&mut self) -> ShardLocation {
        let (shard, version) = (pick(&mut self.rng, &[0, 0, 1, 1, 2, 2, SHARDS]), self.version());
        let node = self.node().filter(|_| self.rng.chance(0.6));
        ShardLocation { shard, term: version.term, epoch: version.epoch.0, leader: self.node(), node }
    }

    pub(super) fn version(&mut self) -> Version {
        Version { term: 1 + self.rng.below(2), epoch: Epoch(3 + self.rng.below(2)) }
    }

    fn node(&mut self) -> Option<NodeId> {
        let node = pick(&mut self.rng, &NODES);
        self.rng.chance(0.85).then_some(node)
    }
}

fn actor_in(shard: &Shard, actor_type: &str) -> ActorAddress {
    let mut addresses = (0..1_000).filter_map(|id: u32| ActorAddress::new(actor_type, &id.to_string()).ok());
    addresses.find(|address| shard.contains(address.token())).expect("some of the actors are in each shard")
}
