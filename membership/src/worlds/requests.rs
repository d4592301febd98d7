//! Short runs with one process whose scripted peers do not get all of its requests.
//!
//! In a cluster, a new connection or a restart soon brings what a lost request has asked for. Here nothing else
//! happens, so the node must repeat its requests until it has the answers.
//!
//! * The node learns a list of actor types if it reaches any member that has the list.
//! * The node serves every connected member, whether it has connected before or after the node has joined.

use std::time::Duration;

use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{ClusterId, Instant, NodeId, NodeInfo, Rng, Seed};

use crate::identity::Identity;
use crate::message::{Member, Message, digest_of};
use crate::testing::world::{address, millis};
use crate::testing::{advance, info};
use crate::{Effect, Event, Membership, Options, Start};

const CLUSTER: ClusterId = ClusterId([1; 16]);

/// The number of the real node. Those of its peers are lower, and begin with 1.
const OWN: u16 = 9;

/// Number of processes for each rule in one run.
const PROCESSES: usize = 3;

/// The time in which the node must learn a list of actor types. It asks a random member at least every 30 s, and at
/// least half of the members answer. So chance alone exceeds this time in one of 2^60 runs.
const LEARNS_TYPES: Duration = Duration::from_secs(30 * 60);

/// The time in which a member must ask a peer whose cluster it does not know. It is four of its pauses.
const ASKS_CLUSTER: Duration = Duration::from_secs(2);

/// # Panics
/// If a rule is broken.
pub(super) fn play(seed: u64) {
    let seed = Seed::from_number(seed).child("lost requests");
    for index in 0..PROCESSES {
        learns_types(&seed.child(&format!("types {index}")));
        learns_clusters(&seed.child(&format!("clusters {index}")));
    }
}

/// Some members announce the digest of the same new list of actor types. No request reaches one of them.
fn learns_types(seed: &Seed) {
    let mut process = Process::new(seed, Some(CLUSTER));
    let hosts = 2 + process.rng.below(2) as u16;
    let cut_off = info(1 + process.rng.below(hosts.into()) as u16).node_id;
    for number in 1..=hosts {
        process.connect(number, Some(CLUSTER));
        process.introduce(number);
    }
    let types = vec!["new".to_owned()];
    let digest = digest_of(&types).expect("the list is sorted and has no duplicates");
    for number in 1..=hosts {
        let changed = Identity::new(info(number)).changed(NodeInfo { types: digest, ..info(number) });
        let members = vec![Member::alive(changed.expect("a new identity can be renewed"))];
        process.receive(info(number).node_id, &Message::Observation { members });
    }
    let has_learned = |process: &Process| {
        let members = &process.machine.view().members;
        (1..=hosts).all(|number| members[&info(number).node_id].types.as_deref() == Some(&types[..]))
    };
    let end = process.now + LEARNS_TYPES;
    while !has_learned(&process) {
        assert!(process.now < end, "the node does not learn types that it can get from a member");
        process.wait(millis(250));
        let asked = process.take_receivers(|message| matches!(message, Message::TypesRequest));
        for host in asked.into_iter().filter(|host| *host != cut_off) {
            process.receive(host, &Message::Types(types.clone()));
        }
    }
}

/// Peers connect before they have a cluster. All of them then join it, but only the introduction of the first one
/// arrives. The others repeat theirs only on request, and the first requests may be lost, too.
fn learns_clusters(seed: &Seed) {
    let mut process = Process::new(seed, None);
    let peers = 2 + process.rng.below(3) as u16;
    // In some runs, the last peer connects only after the node has joined.
    let early = peers - u16::from(process.rng.chance(0.3));
    for number in 1..=early {
        process.connect(number, None);
        process.pause();
    }
    process.introduce(1);
    process.pause();
    process.handle(Event::ClusterPersisted);
    assert_eq!(process.machine.cluster(), Some(CLUSTER), "the node does not join the cluster of its peer");
    if early < peers {
        process.pause();
        process.connect(peers, None);
    }
    process.pause();
    process.effects.clear();
    process.wait(ASKS_CLUSTER);
    let asked = process.take_receivers(|message| matches!(message, Message::Introduce { asks: true, .. }));
    for number in 1..=peers {
        let peer = info(number).node_id;
        if asked.contains(&peer) {
            process.introduce(number);
        }
        process.receive(peer, &Message::TypesRequest);
        let served = process.take_receivers(|message| matches!(message, Message::Types(_)));
        assert!(served.contains(&peer), "the node neither serves peer {number} nor asks for its cluster");
    }
}

struct Process {
    machine: Membership,
    rng: Rng,
    now: Instant,
    /// The effects that the peers have not seen yet.
    effects: Vec<Effect>,
}

impl Process {
    fn new(seed: &Seed, cluster: Option<ClusterId>) -> Self {
        // The peers answer no probe.
        let options = Options { probe_period: Duration::from_secs(3_600), ..Options::default() };
        // The node is not the first seed node, so it founds no cluster.
        let (seeds, own_addresses) = (vec![address(1)], vec![address(OWN)]);
        let start = Start { info: info(OWN), types: Vec::new(), cluster, seeds, own_addresses };
        let machine = Membership::new(Instant::ZERO, seed.child("node").rng(), options, start)
            .expect("the options are valid");
        let mut process = Self { machine, rng: seed.rng(), now: Instant::ZERO, effects: Vec::new() };
        process.handle(Event::Tick);
        process
    }

    fn connect(&mut self, number: u16, cluster: Option<ClusterId>) {
        self.handle(Event::Connected(&Hello { cluster, ..Hello::new(info(number)) }));
    }

    /// A peer reports that it belongs to the cluster.
    fn introduce(&mut self, number: u16) {
        let member = Member::alive(Identity::new(info(number)));
        self.receive(
            info(number).node_id,
            &Message::Introduce { cluster: Some(CLUSTER), asks: false, member },
        );
    }

    /// The receivers of one kind of message since the last call. All other messages are lost.
    fn take_receivers(&mut self, is_wanted: impl Fn(&Message<'_>) -> bool) -> Vec<NodeId> {
        let receiver = |effect: Effect| match effect {
            Effect::Send { to, body } => Message::decode(&body).is_ok_and(|it| is_wanted(&it)).then_some(to),
            _ => None,
        };
        self.effects.drain(..).filter_map(receiver).collect()
    }

    fn pause(&mut self) {
        let duration = millis(self.rng.below(1_000));
        self.wait(duration);
    }

    fn wait(&mut self, duration: Duration) {
        let Self { machine, now, effects, .. } = self;
        advance(machine, now, duration, |machine, now| machine.handle(now, Event::Tick, effects));
    }

    fn receive(&mut self, from: NodeId, message: &Message<'_>) {
        self.handle(Event::Received { from, body: &message.encode() });
    }

    fn handle(&mut self, event: Event<'_>) {
        self.machine.handle(self.now, event, &mut self.effects);
    }
}
