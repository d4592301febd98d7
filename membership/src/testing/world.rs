//! A simulated cluster that runs only the membership. Time is virtual. Latencies, partitions, killed and
//! stalled nodes all follow from one seed.

mod clusters;
mod faults;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gritmesh_runtime::admission::{Hello, Refusal, admit};
use gritmesh_runtime::{ClusterId, Instant, LossReason, NodeId, Rng, Seed};
use gritmesh_testkit::{SimulatedWorld, Timeline};

use super::info;
use super::observer::Observer;
use crate::{ClusterEvent, Effect, Event, Membership, Options, Start};

/// How long TCP takes to notice a partition, for dials and for connections.
const TCP_PATIENCE: Duration = Duration::from_secs(3);

/// A host name that resolves to the addresses of all nodes.
pub(crate) const NAME: &str = "nodes:7946";

pub(crate) fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) fn address(number: u16) -> String {
    info(number).peer_address.to_string()
}

pub(crate) struct World {
    pub(crate) timeline: Timeline<(NodeId, u64, WorldEvent)>,
    pub(crate) rng: Rng,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) options: Options,
    seed: Seed,
    last_arrival: BTreeMap<(NodeId, NodeId), Instant>,
    /// Nodes on one side of a partition.
    cut_off: BTreeSet<NodeId>,
    /// Cut links, as sender and receiver.
    cut_links: BTreeSet<(NodeId, NodeId)>,
    /// The node whose network cable is unplugged. Its kernel notices that immediately.
    unplugged: Option<NodeId>,
    /// The node whose messages are lost although its connections stay open, as with a full queue.
    pub(crate) muted: Option<NodeId>,
    /// The longest duration of a write to the disk of a node.
    pub(crate) write_max: Duration,
    /// Whether the test allows that nodes found two clusters.
    pub(crate) may_split: bool,
    /// The longest time that a message travels.
    pub(crate) latency_max: Duration,
    is_observed: bool,
    starts: u64,
}

pub(crate) struct Node {
    pub(crate) machine: Membership,
    pub(crate) number: u16,
    pub(crate) running: bool,
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) log: Vec<(Instant, ClusterEvent)>,
    pub(crate) effects: Vec<(Instant, Effect)>,
    pub(crate) bytes_sent: u64,
    pub(crate) messages_sent: u64,
    pub(crate) incarnation: u64,
    observer: Option<Observer>,
    process: u64,
    seeds: Vec<String>,
    hello: Option<Hello>,
    addresses: BTreeMap<NodeId, String>,
    links: BTreeSet<NodeId>,
    /// Peers whose machines have crashed without a reset, so that this node still takes the connection for open.
    half_open: BTreeSet<NodeId>,
    asleep_until: Option<Instant>,
    ticking: Option<Instant>,
    /// When the node's last disk write completes.
    written: Instant,
}

#[derive(Debug)]
pub(crate) enum WorldEvent {
    Tick,
    Wake,
    Resolved,
    Persisted(ClusterId),
    Dialled { from: NodeId, address: String },
    DialFailed { address: String },
    Connected(Box<Hello>),
    Received { from: NodeId, body: Vec<u8> },
    Lost { peer: NodeId, reason: LossReason },
}

impl World {
    pub(crate) fn new(number: u64) -> Self {
        let seed = Seed::from_number(number);
        Self {
            timeline: Timeline::default(),
            rng: seed.child("world").rng(),
            nodes: BTreeMap::new(),
            options: Options::default(),
            seed,
            last_arrival: BTreeMap::new(),
            cut_off: BTreeSet::new(),
            cut_links: BTreeSet::new(),
            unplugged: None,
            muted: None,
            write_max: millis(1),
            may_split: false,
            latency_max: millis(1),
            is_observed: false,
            starts: 0,
        }
    }

    pub(crate) fn id(number: u16) -> NodeId {
        info(number).node_id
    }

    pub(crate) fn node(&self, number: u16) -> &Node {
        &self.nodes[&Self::id(number)]
    }

    pub(crate) fn start(&mut self, number: u16, seeds: &[u16]) {
        let seeds = seeds.iter().copied().map(address).collect();
        self.launch(number, seeds, 1, None);
    }

    /// Restarts a node with the cluster id that is on its disk.
    pub(crate) fn restart(&mut self, number: u16) {
        let node = self.node(number);
        let (seeds, incarnation, cluster) = (node.seeds.clone(), node.incarnation + 1, node.cluster);
        self.launch(number, seeds, incarnation, cluster);
    }

    pub(crate) fn launch(
        &mut self,
        number: u16,
        seeds: Vec<String>,
        incarnation: u64,
        cluster: Option<ClusterId>,
    ) {
        self.starts += 1;
        let mut info = info(number);
        info.incarnation.0 = incarnation;
        let types = vec![format!("type-{}", number % 3), "common".into()];
        let own_addresses = vec![address(number)];
        let start = Start { info, types, cluster, seeds: seeds.clone(), own_addresses };
        let rng = self.seed.child(&format!("node {number} {}", self.starts)).rng();
        let machine = Membership::new(self.timeline.now, rng, self.options.clone(), start)
            .expect("the options are valid");
        let id = Self::id(number);
        let node = Node {
            observer: self.is_observed.then(|| Observer::new(&machine, self.options.clone())),
            machine,
            number,
            running: true,
            cluster,
            log: Vec::new(),
            effects: Vec::new(),
            bytes_sent: 0,
            messages_sent: 0,
            process: self.starts,
            incarnation,
            seeds,
            hello: None,
            addresses: BTreeMap::new(),
            links: BTreeSet::new(),
            half_open: BTreeSet::new(),
            asleep_until: None,
            ticking: None,
            written: Instant::ZERO,
        };
        self.nodes.insert(id, node);
        self.keep_ticking(id);
    }

    fn push(&mut self, at: Instant, node: NodeId, event: WorldEvent) {
        let process = self.nodes[&node].process;
        self.timeline.at(at, (node, process, event));
    }

    /// Delivers an event from one node to another after at least 0.2 ms. The order between two nodes is kept.
    fn deliver(&mut self, from: NodeId, to: NodeId, event: WorldEvent) {
        let micros = 200 + self.rng.below(self.latency_max.as_micros() as u64 - 200);
        let at = self.timeline.now + Duration::from_micros(micros);
        let last = self.last_arrival.entry((from, to)).or_default();
        *last = at.max(*last);
        let at = *last;
        self.push(at, to, event);
    }

    fn connect(&mut self, from: NodeId, to: NodeId) {
        let (Some(theirs), Some(ours)) = (self.nodes[&from].hello.clone(), self.nodes[&to].hello.clone())
        else {
            return;
        };
        if from == to || !self.nodes[&from].running || self.nodes[&to].links.contains(&from) {
            return;
        }
        let admitted = admit(&ours, &theirs, true);
        if self.may_split && matches!(admitted, Err(Refusal::OtherCluster { .. })) {
            let address = address_of(&self.nodes[&to]);
            return self.deliver(to, from, WorldEvent::DialFailed { address });
        }
        assert_eq!(admitted, Ok(()), "{} dials {}", theirs.info.name, ours.info.name);
        for (id, peer) in [(from, to), (to, from)] {
            let node = self.nodes.get_mut(&id).expect("the node exists");
            node.links.insert(peer);
            node.half_open.remove(&peer);
        }
        self.deliver(to, from, WorldEvent::Connected(Box::new(ours)));
        self.handle(to, Event::Connected(&theirs));
    }

    pub(crate) fn handle(&mut self, id: NodeId, event: Event<'_>) {
        let now = self.timeline.now;
        let mut out = Vec::new();
        let Node { machine, observer, number, .. } = self.nodes.get_mut(&id).expect("the node exists");
        match observer.as_mut() {
            Some(observer) => {
                let handled = observer.handle(machine, now, event);
                out = handled.unwrap_or_else(|wrong| panic!("node {number} at {now}: {wrong}"));
            }
            None => machine.handle(now, event, &mut out),
        }
        for effect in out {
            self.perform(id, effect);
        }
        self.keep_ticking(id);
    }

    fn perform(&mut self, id: NodeId, effect: Effect) {
        let now = self.timeline.now;
        let node = self.nodes.get_mut(&id).expect("the node exists");
        match effect {
            Effect::Send { to, body } => self.send(id, to, body),
            Effect::Dial { address } if address == NAME => {
                self.push(now + millis(1), id, WorldEvent::Resolved)
            }
            Effect::Dial { address } => {
                let target =
                    self.nodes.iter().find(|(_, node)| address_of(node) == address).map(|(id, _)| *id);
                match target {
                    Some(target) if [id, target].map(Some).contains(&self.unplugged) => {
                        self.push(now + millis(1), id, WorldEvent::DialFailed { address });
                    }
                    Some(target) if self.is_cut(id, target) || self.is_cut(target, id) => {
                        self.push(now + TCP_PATIENCE, id, WorldEvent::DialFailed { address });
                    }
                    Some(target) => self.deliver(id, target, WorldEvent::Dialled { from: id, address }),
                    None => self.push(now + millis(1), id, WorldEvent::DialFailed { address }),
                }
            }
            Effect::AddPeer(info) => {
                node.addresses.insert(info.node_id, info.peer_address.to_string());
            }
            Effect::RemovePeer(peer) => {
                node.addresses.remove(&peer);
            }
            Effect::SetHello(hello) => {
                let is_durable = hello.cluster.is_none() || hello.cluster == node.cluster;
                assert!(is_durable, "node {} names a cluster that is not on its disk", node.number);
                node.hello = Some(hello);
            }
            Effect::Notify(event) => node.log.push((now, event)),
            Effect::PersistCluster { cluster, .. } => {
                node.effects.push((now, effect));
                let micros = 1 + self.rng.below(self.write_max.as_micros() as u64);
                // A write starts when the previous one is complete.
                node.written = node.written.max(now) + Duration::from_micros(micros);
                let written = node.written;
                self.push(written, id, WorldEvent::Persisted(cluster));
            }
            other => node.effects.push((now, other)),
        }
    }

    /// Sends a message, and first opens a connection if there is none.
    pub(crate) fn send(&mut self, id: NodeId, to: NodeId, body: Vec<u8>) {
        let node = self.nodes.get_mut(&id).expect("the node exists");
        node.bytes_sent += body.len() as u64 + 4;
        node.messages_sent += 1;
        let linked = node.links.contains(&to);
        let known = node.running && (linked || node.addresses.contains_key(&to));
        let opens = linked || !self.is_cut(to, id) && self.nodes.contains_key(&to);
        if !opens || self.is_cut(id, to) {
            return;
        }
        if !known {
            return self.reset_half_open(id, to);
        }
        if !linked {
            let address = self.nodes[&id].addresses[&to].clone();
            self.deliver(id, to, WorldEvent::Dialled { from: id, address });
        }
        if self.muted != Some(id) {
            self.deliver(id, to, WorldEvent::Received { from: id, body });
        }
    }

    fn keep_ticking(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).expect("the node exists");
        let Some(due) = node.machine.next_deadline() else { return };
        if node.ticking.is_none_or(|at| due < at) {
            node.ticking = Some(due);
            let at = due.max(self.timeline.now);
            self.push(at, id, WorldEvent::Tick);
        }
    }
}

impl SimulatedWorld for World {
    /// The node, the number of its process, and the event.
    type Event = (NodeId, u64, WorldEvent);

    const CHECK_EVERY: Duration = Duration::from_millis(5);

    fn timeline(&mut self) -> &mut Timeline<Self::Event> {
        &mut self.timeline
    }

    fn handle_event(&mut self, (id, process, event): Self::Event) {
        let now = self.timeline.now;
        let node = self.nodes.get_mut(&id).expect("the node exists");
        if let WorldEvent::Dialled { from, address } = &event
            && (!node.running || address_of(node) != *address)
        {
            let (from, address) = (*from, address.clone());
            return self.deliver(id, from, WorldEvent::DialFailed { address });
        }
        if !node.running || node.process != process {
            return;
        }
        if let Some(until) = node.asleep_until.filter(|until| *until > now) {
            return self.push(until, id, event);
        }
        match event {
            WorldEvent::Tick => {
                node.ticking = None;
                if node.machine.next_deadline().is_some_and(|due| due <= now) {
                    self.handle(id, Event::Tick);
                }
            }
            WorldEvent::Wake => node.asleep_until = None,
            WorldEvent::Resolved => {
                let addresses: Vec<_> =
                    self.nodes.values().map(|node| info(node.number).peer_address).collect();
                self.handle(id, Event::Resolved { name: NAME, addresses: &addresses });
            }
            WorldEvent::Persisted(cluster) => {
                node.cluster = Some(cluster);
                self.handle(id, Event::ClusterPersisted);
            }
            WorldEvent::Dialled { from, .. } => self.connect(from, id),
            WorldEvent::DialFailed { address } => self.handle(id, Event::DialFailed { address: &address }),
            WorldEvent::Connected(hello) => {
                let peer = &self.nodes[&hello.info.node_id];
                if peer.running && peer.incarnation == hello.info.incarnation.0 {
                    self.handle(id, Event::Connected(&hello));
                }
            }
            WorldEvent::Received { from, body } => self.handle(id, Event::Received { from, body: &body }),
            WorldEvent::Lost { peer, reason } => {
                node.links.remove(&peer);
                if let Some(peer) = self.nodes.get_mut(&peer) {
                    peer.links.remove(&id);
                }
                self.handle(id, Event::Lost { peer, reason });
            }
        }
        self.keep_ticking(id);
    }

    fn describe(&self) -> String {
        format!("{:?}", self.sizes())
    }
}

fn address_of(node: &Node) -> String {
    address(node.number)
}
