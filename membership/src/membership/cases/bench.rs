//! One machine, whose peers are played by a case.

use std::time::Duration;

use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{ClusterId, Instant, LossReason, NodeId, NodeInfo, Rng, Seed};
use gritmesh_testkit::pick;

use crate::identity::Identity;
use crate::message::{Member as SwimMember, Message};
use crate::testing::world::address;
use crate::testing::{advance, info};
use crate::{Effect, Event, MemberState, Membership, MembershipLimits, Options, Start, swim};

pub(super) const CLUSTER: ClusterId = ClusterId([7; 16]);

/// One machine and its current time.
pub(in crate::membership) struct Bench {
    pub(in crate::membership) machine: Membership,
    pub(super) now: Instant,
}

impl Bench {
    pub(super) fn new(seed: &Seed, number: u16, cluster: Option<ClusterId>, seeds: &[u16]) -> Self {
        Self::with_options(seed, number, cluster, seeds, Options::default())
    }

    pub(super) fn with_options(
        seed: &Seed,
        number: u16,
        cluster: Option<ClusterId>,
        seeds: &[u16],
        options: Options,
    ) -> Self {
        let start = Start {
            info: info(number),
            types: vec!["b".into(), "a".into()],
            cluster,
            seeds: seeds.iter().copied().map(address).collect(),
            own_addresses: vec![address(number)],
        };
        Self::started(seed, options, start)
    }

    /// The seed draws the time of the start, and all choices of the machine.
    pub(super) fn started(seed: &Seed, options: Options, start: Start) -> Self {
        let now = Instant::ZERO + Duration::from_secs(pick(&mut seed.child("start").rng(), &[0, 7, 100_000]));
        let machine =
            Membership::new(now, seed.child("node").rng(), options, start).expect("the options are valid");
        Self { machine, now }
    }

    /// A member of the cluster that is connected to nodes 2 and up and knows all of them.
    pub(in crate::membership) fn member(seed: &Seed, others: u16) -> Self {
        Self::member_with_options(seed, others, Options::default())
    }

    /// A member that does not probe, so the others stay alive although they never answer.
    pub(super) fn without_probes(seed: &Seed, others: u16) -> Self {
        Self::member_with_options(seed, others, quiet())
    }

    pub(super) fn member_with_options(seed: &Seed, others: u16, options: Options) -> Self {
        let mut bench = Self::with_options(seed, 1, Some(CLUSTER), &[], options);
        bench.handle_tick();
        for number in 2..2 + others {
            bench.connect(number);
        }
        assert_eq!(bench.machine.view().members.len(), usize::from(others) + 1);
        bench
    }

    pub(in crate::membership) fn handle(&mut self, event: Event<'_>) -> Vec<Effect> {
        let mut out = Vec::new();
        self.machine.handle(self.now, event, &mut out);
        out
    }

    pub(super) fn handle_tick(&mut self) -> Vec<Effect> {
        self.handle(Event::Tick)
    }

    pub(in crate::membership) fn receive(&mut self, from: u16, message: &Message<'_>) -> Vec<Effect> {
        self.handle(Event::Received { from: info(from).node_id, body: &message.encode() })
    }

    /// Receives a packet of foca without news, which is addressed to the identity `to`.
    pub(super) fn receive_packet(
        &mut self,
        from: u16,
        to: Identity,
        message: foca::Message<Identity>,
    ) -> Vec<Effect> {
        self.receive_packet_of(Identity::new(info(from)), to, message)
    }

    /// Like `receive_packet`, from any identity.
    pub(super) fn receive_packet_of(
        &mut self,
        src: Identity,
        to: Identity,
        message: foca::Message<Identity>,
    ) -> Vec<Effect> {
        let from = src.node_id();
        let mut codec = swim::SwimCodec(swim::Shared::new(src.clone(), MembershipLimits::PRODUCTION));
        let (header, mut packet) = (foca::Header { src, src_incarnation: 0, dst: to, message }, Vec::new());
        foca::Codec::encode_header(&mut codec, &header, &mut packet).expect("the header is valid");
        self.handle(Event::Received { from, body: &Message::Swim(&packet).encode() })
    }

    /// A member connects, and introduces itself.
    pub(super) fn connect(&mut self, number: u16) {
        self.handle(Event::Connected(&hello(number, Some(CLUSTER))));
        self.receive(number, &introduce(info(number)));
    }

    /// The connection to a peer times out.
    pub(super) fn lose(&mut self, number: u16) {
        self.handle(Event::Lost { peer: info(number).node_id, reason: LossReason::Unreachable });
    }

    /// The connection to a member times out, and node 2 reports its death.
    pub(super) fn kill(&mut self, number: u16) {
        self.lose(number);
        self.receive(2, &observation(SwimMember::down(Identity::new(info(number)))));
    }

    /// Lets time pass until a tick has the wanted effects, and returns that time. `None` if `longest` passes first.
    pub(super) fn time_until(
        &mut self,
        longest: Duration,
        is_wanted: impl Fn(&[Effect]) -> bool,
    ) -> Option<Duration> {
        let began = self.now;
        while let Some(due) = self.machine.next_deadline().filter(|due| *due <= began + longest) {
            self.now = due.max(self.now);
            if is_wanted(&self.handle_tick()) {
                return Some(self.now - began);
            }
        }
        self.now = began + longest;
        None
    }

    /// The entry of a member in the view.
    pub(super) fn seen(&self, number: u16) -> &crate::Member {
        self.machine.view().members.get(&info(number).node_id).expect("the view has the member")
    }

    pub(super) fn identity(&self) -> Identity {
        self.machine.context.swim.own().clone()
    }

    /// Lets this time pass, with a tick at every deadline.
    pub(in crate::membership) fn advance(&mut self, duration: Duration) -> Vec<Effect> {
        let mut out = Vec::new();
        advance(&mut self.machine, &mut self.now, duration, |machine, now| {
            machine.handle(now, Event::Tick, &mut out);
        });
        out
    }

    pub(super) fn list_hash(&self) -> u64 {
        crate::membership::sync::list_hash(&self.machine.context.swim)
    }

    pub(super) fn state(&self, number: u16) -> Option<MemberState> {
        self.machine.view().members.get(&info(number).node_id).map(|member| member.state)
    }
}

pub(super) fn hello(number: u16, cluster: Option<ClusterId>) -> Hello {
    Hello { cluster, ..Hello::new(info(number)) }
}

pub(in crate::membership) fn introduce(info: NodeInfo) -> Message<'static> {
    Message::Introduce { cluster: Some(CLUSTER), asks: false, member: SwimMember::alive(Identity::new(info)) }
}

pub(super) fn sent(effects: &[Effect]) -> Vec<(NodeId, Message<'_>)> {
    effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Send { to, body } => {
                Some((*to, Message::decode(body).expect("the node sends valid messages")))
            }
            _ => None,
        })
        .collect()
}

/// The receivers of foca's packets.
pub(super) fn packet_receivers(effects: &[Effect]) -> Vec<NodeId> {
    let packets = sent(effects).into_iter().filter(|(_, message)| matches!(message, Message::Swim(_)));
    packets.map(|(to, _)| to).collect()
}

pub(super) fn observation(member: SwimMember) -> Message<'static> {
    Message::Observation { members: vec![member] }
}

pub(super) fn dialled(effects: &[Effect]) -> Vec<&str> {
    effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Dial { address } => Some(address.as_str()),
            _ => None,
        })
        .collect()
}

/// Options without probes.
pub(super) fn quiet() -> Options {
    Options { probe_period: Duration::from_secs(3600), ..Options::default() }
}

/// A number from `least` to `most`.
pub(super) fn draw(rng: &mut Rng, least: u16, most: u16) -> u16 {
    least + rng.below(u64::from(most - least) + 1) as u16
}

/// The receivers and the headers of foca's packets. The identities in the headers have wrong node ids.
pub(super) fn packets(effects: &[Effect]) -> Vec<(NodeId, foca::Header<Identity>)> {
    let mut headers = Vec::new();
    for (to, message) in sent(effects) {
        if let Message::Swim(packet) = message {
            let mut codec =
                swim::SwimCodec(swim::Shared::new(Identity::new(info(0)), MembershipLimits::PRODUCTION));
            headers.push((to, foca::Codec::decode_header(&mut codec, packet).expect("the header is valid")));
        }
    }
    headers
}

/// The members that the node contacts because it takes them for down.
pub(super) fn contacted(effects: &[Effect]) -> Vec<NodeId> {
    let all = packets(effects).into_iter();
    all.filter(|(_, header)| header.message == foca::Message::Announce).map(|(to, _)| to).collect()
}
