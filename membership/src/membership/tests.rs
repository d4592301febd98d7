//! Tests of one machine: each passes events to [`Membership::handle`] and checks the effects.

use std::time::Duration;

use foca::State;
use gritmesh_runtime::admission::{Hello, Refusal};
use gritmesh_runtime::{ClusterId, Instant, LossReason, NodeId, NodeInfo, Seed};
use proptest::prelude::*;

use crate::identity::Identity;
use crate::message::{LISTED_MAX, Member as SwimMember, Message};
use crate::testing::world::{address, millis};
use crate::testing::{advance, info};
use crate::*;

const CLUSTER: ClusterId = ClusterId([7; 16]);

/// One machine and its current time.
struct Bench {
    machine: Membership,
    now: Instant,
}

impl Bench {
    fn new(number: u16, cluster: Option<ClusterId>, seeds: &[u16]) -> Self {
        Self::with_options(number, cluster, seeds, Options::default())
    }

    fn with_options(number: u16, cluster: Option<ClusterId>, seeds: &[u16], options: Options) -> Self {
        let start = Start {
            info: info(number),
            types: vec!["b".into(), "a".into()],
            cluster,
            seeds: seeds.iter().copied().map(address).collect(),
            own_addresses: vec![address(number)],
        };
        let rng = Seed::from_number(1).rng();
        let machine = Membership::new(Instant::ZERO, rng, options, start).unwrap();
        Self { machine, now: Instant::ZERO }
    }

    /// A member of the cluster that is connected to nodes 2 and up and knows all of them.
    fn member(others: u16) -> Self {
        Self::member_with_options(others, Options::default())
    }

    /// A member that does not probe, so the others stay alive although they never answer.
    fn without_probes(others: u16) -> Self {
        let options = Options { probe_period: Duration::from_secs(3600), ..Options::default() };
        Self::member_with_options(others, options)
    }

    fn member_with_options(others: u16, options: Options) -> Self {
        let mut bench = Self::with_options(1, Some(CLUSTER), &[], options);
        bench.tick();
        for number in 2..2 + others {
            bench.handle(Event::Connected(&hello(number, Some(CLUSTER))));
            bench.receive(number, &introduce(info(number)));
        }
        assert_eq!(bench.machine.view().members.len(), usize::from(others) + 1);
        bench
    }

    fn handle(&mut self, event: Event<'_>) -> Vec<Effect> {
        let mut out = Vec::new();
        self.machine.handle(self.now, event, &mut out);
        out
    }

    fn tick(&mut self) -> Vec<Effect> {
        self.handle(Event::Tick)
    }

    fn receive(&mut self, from: u16, message: &Message<'_>) -> Vec<Effect> {
        self.handle(Event::Received { from: info(from).node_id, body: &message.encode() })
    }

    /// Receives a packet of foca without news, which is addressed to the identity `to`.
    fn receive_packet(&mut self, from: u16, to: Identity, message: foca::Message<Identity>) -> Vec<Effect> {
        let src = Identity::new(info(from));
        let mut codec = swim::SwimCodec(swim::Shared::new(src.clone(), MembershipLimits::PRODUCTION));
        let (header, mut packet) = (foca::Header { src, src_incarnation: 0, dst: to, message }, Vec::new());
        foca::Codec::encode_header(&mut codec, &header, &mut packet).unwrap();
        self.receive(from, &Message::Swim(&packet))
    }

    fn identity(&self) -> Identity {
        self.machine.context.swim.own().clone()
    }

    /// Lets this time pass, with a tick at every deadline.
    fn advance(&mut self, duration: Duration) -> Vec<Effect> {
        let mut out = Vec::new();
        advance(&mut self.machine, &mut self.now, duration, |machine, now| {
            machine.handle(now, Event::Tick, &mut out);
        });
        out
    }

    fn list_hash(&self) -> u64 {
        super::sync::list_hash(&self.machine.context.swim)
    }

    fn state(&self, number: u16) -> Option<MemberState> {
        self.machine.view().members.get(&info(number).node_id).map(|member| member.state)
    }
}

fn hello(number: u16, cluster: Option<ClusterId>) -> Hello {
    Hello { cluster, ..Hello::new(info(number)) }
}

fn introduce(info: NodeInfo) -> Message<'static> {
    Message::Introduce { cluster: Some(CLUSTER), asks: false, member: SwimMember::alive(Identity::new(info)) }
}

fn sent(effects: &[Effect]) -> Vec<(NodeId, Message<'_>)> {
    effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Send { to, body } => Some((*to, Message::decode(body).unwrap())),
            _ => None,
        })
        .collect()
}

/// The receivers of foca's packets.
fn packet_receivers(effects: &[Effect]) -> Vec<NodeId> {
    let packets = sent(effects).into_iter().filter(|(_, message)| matches!(message, Message::Swim(_)));
    packets.map(|(to, _)| to).collect()
}

fn observation(member: SwimMember) -> Message<'static> {
    Message::Observation { members: vec![member] }
}

fn dialled(effects: &[Effect]) -> Vec<&str> {
    effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Dial { address } => Some(address.as_str()),
            _ => None,
        })
        .collect()
}

#[test]
fn a_new_node_sets_its_hello_and_dials_every_other_seed() {
    let mut bench = Bench::new(1, None, &[2, 1, 3]);
    assert_eq!(bench.machine.next_deadline(), Some(Instant::ZERO));
    let expected = [
        Effect::SetHello(bench.machine.hello()),
        Effect::Dial { address: address(2) },
        Effect::Dial { address: address(3) },
    ];
    assert_eq!(bench.tick(), expected);
    assert_eq!(bench.machine.hello().types, ["a", "b"]);
}

#[test]
fn a_member_announces_its_build_and_format_level_with_its_types() {
    let start = Start {
        info: info(2),
        types: vec!["b".into(), "a".into()],
        cluster: Some(CLUSTER),
        seeds: vec![],
        own_addresses: vec![],
    };
    let options = Options { build: "1.4.2+ab".into(), format_level: 3, ..Options::default() };
    let other = Membership::new(Instant::ZERO, Seed::from_number(2).rng(), options, start).unwrap();
    let mut bench = Bench::new(1, Some(CLUSTER), &[]);
    bench.tick();
    bench.handle(Event::Connected(&other.hello()));
    bench.receive(2, &introduce(other.hello().info));
    for machine in [&other, &bench.machine] {
        let member = &machine.view().members[&info(2).node_id];
        assert_eq!((member.build.as_deref(), member.format_level), (Some("1.4.2+ab"), Some(3)));
        assert_eq!(member.types.as_deref(), Some(&["a".to_owned(), "b".to_owned()][..]));
    }
    let own = &bench.machine.view().members[&info(1).node_id];
    assert_eq!((own.build.as_deref(), own.types.as_ref().unwrap().len()), (None, 2));
    assert_eq!(own.format_level, Some(1), "a member that announces no level supports the first one");
}

#[test]
fn a_running_member_announces_other_types_and_its_last_decision() {
    let mut bench = Bench::new(1, Some(CLUSTER), &[]);
    bench.tick();
    let types = ["a".to_owned(), "c".to_owned()];
    bench.handle(Event::SetTypes { types: &types, build: "2+cd", decision: 7 });
    let own = &bench.machine.view().members[&info(1).node_id];
    assert_eq!((own.types.as_deref(), own.build.as_deref()), (Some(&types[..]), Some("2+cd")));
    let hello = bench.machine.hello();
    let mut other = Bench::new(2, Some(CLUSTER), &[]);
    other.tick();
    other.handle(Event::Connected(&hello));
    other.receive(1, &introduce(hello.info));
    let member = &other.machine.view().members[&info(1).node_id];
    assert_eq!((member.types.as_deref(), member.decision), (Some(&types[..]), 7));
}

#[test]
fn a_single_founder_writes_the_cluster_id_before_it_sends_it() {
    let mut bench = Bench::new(1, None, &[]);
    let effects = bench.tick();
    let Effect::PersistCluster { cluster, founded: true } = effects[1] else { panic!("{effects:?}") };
    assert_eq!(bench.machine.cluster(), None);
    let effects = bench.handle(Event::ClusterPersisted);
    assert_eq!(effects, [Effect::SetHello(bench.machine.hello()), Effect::Founded(cluster)]);
    assert_eq!(bench.machine.hello().cluster, Some(cluster));
    assert_eq!(bench.handle(Event::ClusterPersisted), [], "another confirmation has no effect");
}

#[test]
fn a_founder_waits_for_the_answers_of_all_seeds() {
    let mut bench = Bench::new(1, None, &[1, 2, 3]);
    bench.tick();
    let persists = |effects: &[Effect]| effects.iter().any(|e| matches!(e, Effect::PersistCluster { .. }));
    assert!(!persists(&bench.handle(Event::Connected(&hello(2, None)))));
    assert!(!persists(&bench.handle(Event::Connected(&hello(4, None)))), "not a seed");
    assert!(persists(&bench.handle(Event::Connected(&hello(3, None)))));
}

#[test]
fn a_founder_joins_if_a_seed_has_a_cluster() {
    let mut bench = Bench::new(1, None, &[1, 2, 3]);
    bench.tick();
    bench.handle(Event::Connected(&hello(2, None)));
    let effects = bench.handle(Event::Connected(&hello(3, Some(CLUSTER))));
    assert!(effects.contains(&Effect::PersistCluster { cluster: CLUSTER, founded: false }));
    let effects = bench.handle(Event::ClusterPersisted);
    assert_eq!(effects[1], Effect::Joined(CLUSTER));
    let told: Vec<NodeId> = sent(&effects).iter().map(|(to, _)| *to).collect();
    assert_eq!(told, [info(2).node_id, info(3).node_id], "the peer without a cluster also gets the message");
    let effects = bench.tick();
    assert!(sent(&effects).contains(&(info(3).node_id, Message::Pull)), "{effects:?}");
}

#[test]
fn a_founder_may_join_another_cluster_until_its_own_id_is_written() {
    let mut bench = Bench::new(1, None, &[]);
    bench.tick();
    let effects = bench.handle(Event::Connected(&hello(2, Some(CLUSTER))));
    assert!(effects.contains(&Effect::PersistCluster { cluster: CLUSTER, founded: false }));
    assert_eq!(bench.handle(Event::ClusterPersisted), [], "this confirms the write of its own id");
    assert!(bench.handle(Event::ClusterPersisted).contains(&Effect::Joined(CLUSTER)));
}

#[test]
fn peers_of_another_cluster_are_ignored() {
    let mut bench = Bench::new(1, Some(CLUSTER), &[]);
    bench.tick();
    assert_eq!(bench.handle(Event::Connected(&hello(2, Some(ClusterId([8; 16]))))), []);
    assert_eq!(bench.receive(2, &introduce(info(2))), []);
    assert_eq!(bench.machine.counters().unexpected, 2);
}

#[test]
fn a_late_message_without_a_cluster_is_ignored() {
    let mut bench = Bench::new(1, Some(CLUSTER), &[]);
    bench.tick();
    bench.handle(Event::Connected(&hello(2, None)));
    bench.receive(2, &introduce(info(2)));
    let earlier =
        Message::Introduce { cluster: None, asks: false, member: SwimMember::alive(Identity::new(info(2))) };
    bench.receive(2, &earlier);
    bench.receive(2, &Message::Digest(1));
    assert_eq!(bench.machine.counters().unexpected, 0, "the peer still belongs to the cluster");
}

#[test]
fn a_peer_with_an_unknown_cluster_is_asked() {
    let mut bench = Bench::new(1, Some(CLUSTER), &[]);
    bench.tick();
    bench.handle(Event::Connected(&hello(2, None)));
    let asked = |effects: &[Effect]| {
        let asks = |message: &Message<'_>| matches!(message, Message::Introduce { asks: true, .. });
        sent(effects).iter().filter(|(_, message)| asks(message)).count()
    };
    assert_eq!(asked(&bench.advance(millis(1200))), 2, "the question is repeated");
    let Message::Introduce { cluster, member, .. } = introduce(info(2)) else { unreachable!() };
    let effects = bench.receive(2, &Message::Introduce { cluster, asks: true, member });
    let answers = sent(&effects);
    assert!(answers.iter().any(|(_, message)| matches!(message, Message::Introduce { asks: false, .. })));
    assert_eq!(asked(&bench.advance(millis(1200))), 0, "the cluster is known now");
}

#[test]
fn a_node_without_a_cluster_does_not_ask_its_peers() {
    let mut bench = Bench::new(2, None, &[1, 2]);
    bench.tick();
    bench.handle(Event::Connected(&hello(3, None)));
    assert_eq!(sent(&bench.advance(Duration::from_secs(2))), []);
}

#[test]
fn a_node_cannot_introduce_another_one() {
    let mut bench = Bench::member(1);
    let effects = bench.receive(2, &introduce(info(3)));
    assert_eq!((effects, bench.machine.counters().malformed), (vec![], 1));
    assert_eq!(bench.state(3), None);
}

#[test]
fn the_address_of_a_new_member_is_stored_immediately() {
    let mut bench = Bench::member(0);
    bench.handle(Event::Connected(&hello(2, Some(CLUSTER))));
    let effects = bench.receive(2, &introduce(info(2)));
    let expected = [
        Effect::Notify(ClusterEvent::NodeUp(info(2))),
        Effect::AddPeer(info(2)),
        Effect::ViewChanged,
        Effect::Notify(ClusterEvent::MembershipChanged { version: 1, members: 2 }),
    ];
    assert_eq!(effects, expected);
}

#[test]
fn a_reset_and_two_failed_dials_prove_a_death() {
    let mut bench = Bench::member(4);
    let lost = Event::Lost { peer: info(3).node_id, reason: LossReason::Reset };
    assert_eq!(dialled(&bench.handle(lost)), [address(3)]);
    assert_eq!(bench.handle(Event::DialFailed { address: &address(3) }), []);
    let effects = bench.advance(millis(160));
    assert_eq!(dialled(&effects), [address(3)]);
    bench.handle(Event::DialFailed { address: &address(3) });
    let effects = bench.advance(millis(1));
    assert_eq!(bench.state(3), Some(MemberState::Down));
    assert!(effects.contains(&Effect::Notify(ClusterEvent::NodeDown(info(3)))));
    let told = sent(&effects).iter().filter(|(_, m)| matches!(m, Message::Observation { .. })).count();
    assert_eq!(told, 3, "all other members are notified");
}

#[test]
fn two_simultaneous_failed_dials_count_once() {
    let mut bench = Bench::member(4);
    bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Reset });
    bench.handle(Event::DialFailed { address: &address(3) });
    bench.handle(Event::DialFailed { address: &address(3) });
    bench.advance(millis(10));
    assert_eq!(bench.state(3), Some(MemberState::Alive));
}

#[test]
fn failed_dials_long_after_a_reset_prove_nothing() {
    let mut bench = Bench::without_probes(4);
    bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Reset });
    bench.advance(Options::default().reset_window);
    for _ in 0..2 {
        bench.handle(Event::DialFailed { address: &address(3) });
        bench.advance(millis(160));
    }
    assert_eq!(bench.state(3), Some(MemberState::Alive));
}

#[test]
fn only_answers_to_the_current_identity_begin_and_end_a_detour() {
    let mut bench = Bench::member(2);
    let (current, former) = (bench.identity(), bench.identity().unmatched());
    let forwarded = || foca::Message::ForwardedAck { origin: Identity::new(info(3)), probe_number: 1 };
    bench.receive_packet(2, former.clone(), forwarded());
    assert!(!bench.advance(millis(600)).contains(&Effect::DetoursChanged));
    bench.receive_packet(2, current.clone(), forwarded());
    assert!(bench.advance(millis(600)).contains(&Effect::DetoursChanged));
    bench.receive_packet(3, former, foca::Message::Ack(1));
    assert_eq!(bench.machine.detours(), [(info(3).node_id, vec![info(2).node_id])].into());
    bench.receive_packet(3, current, foca::Message::Ack(1));
    assert!(bench.machine.detours().is_empty());
}

/// A node on a replaced disk has a new id, but may have the same address and name as its predecessor.
#[test]
fn a_member_that_differs_only_in_its_id_is_not_mistaken_for_this_node() {
    let mut bench = Bench::member(1);
    let target = Identity::new(NodeInfo { node_id: info(3).node_id, ..bench.machine.hello().info });
    let request = foca::Message::PingReq { target, probe_number: 1 };
    assert_eq!(packet_receivers(&bench.receive_packet(2, bench.identity(), request)), [info(3).node_id]);
}

#[test]
fn the_member_list_is_requested_from_one_peer_at_a_time() {
    let effects = Bench::member(4).tick();
    assert_eq!(sent(&effects).iter().filter(|(_, message)| *message == Message::Pull).count(), 1);
}

#[test]
fn lists_are_exchanged_only_if_they_differ() {
    let (mut bench, other) = (Bench::member(2), Bench::member(1));
    let own = bench.list_hash();
    assert_eq!(bench.receive(2, &Message::Digest(own)), []);
    let effects = bench.receive(2, &Message::Digest(other.list_hash()));
    let kinds: Vec<bool> = sent(&effects).iter().map(|(_, m)| matches!(m, Message::Members { .. })).collect();
    assert_eq!(kinds, [false, true], "a pull and this node's list");
    let effects = Bench::member(2).advance(Duration::from_secs(6));
    let compared = sent(&effects).iter().any(|(_, m)| matches!(m, Message::Digest(_)));
    assert!(compared, "lists are compared soon after a change");
}

#[test]
fn a_reset_with_a_successful_dial_proves_nothing() {
    let mut bench = Bench::member(4);
    bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Reset });
    bench.handle(Event::DialFailed { address: &address(3) });
    bench.handle(Event::Connected(&hello(3, Some(CLUSTER))));
    bench.handle(Event::DialFailed { address: &address(3) });
    bench.advance(millis(100));
    assert_eq!(bench.state(3), Some(MemberState::Alive));
}

#[test]
fn simultaneous_resets_by_most_members_prove_nothing() {
    let mut bench = Bench::member(4);
    for number in [2, 3, 4] {
        bench.handle(Event::Lost { peer: info(number).node_id, reason: LossReason::Reset });
    }
    for _ in 0..2 {
        for number in [2, 3, 4] {
            bench.handle(Event::DialFailed { address: &address(number) });
        }
        bench.advance(millis(160));
    }
    assert!([2, 3, 4].iter().all(|number| bench.state(*number) == Some(MemberState::Alive)));
}

#[test]
fn a_stall_shifts_every_deadline() {
    let mut bench = Bench::member(4);
    bench.advance(millis(50));
    let due = bench.machine.next_deadline().unwrap();
    bench.now = due + Duration::from_secs(2);
    let effects = bench.tick();
    assert_eq!(effects, [], "no deadline fires before the queued messages are read");
    let grace = Options::default().stall_grace;
    assert_eq!(bench.machine.next_deadline(), Some(bench.now + grace));
    assert_eq!(bench.machine.counters().stalls, 1);
}

#[test]
fn a_second_process_with_the_same_identity_stops_after_a_while() {
    let mut bench = Bench::new(1, Some(CLUSTER), &[2]);
    let refused = |bench: &mut Bench, address| {
        bench.handle(Event::Refused { address, by_us: false, refusal: &Refusal::DuplicateIdentity })
    };
    let seed = address(2);
    assert_eq!(refused(&mut bench, Some(&seed)), []);
    bench.advance(millis(2900));
    assert_eq!(refused(&mut bench, Some(&seed)), []);
    bench.advance(millis(200));
    assert_eq!(refused(&mut bench, None), [], "the other process has dialled, so it may be the later one");
    assert_eq!(refused(&mut bench, Some(&seed)), [Effect::Fatal(Fatal::DuplicateIdentity)]);
    bench.advance(Duration::from_secs(60));
    assert_eq!(refused(&mut bench, Some(&seed)), [], "this process started first");
}

#[test]
fn a_process_stops_if_it_reaches_a_later_incarnation_of_itself() {
    let mut later = info(1);
    later.incarnation.0 = 2;
    later.peer_address = "10.9.9.9:1".parse().unwrap();
    let members = vec![SwimMember::alive(Identity::new(later.clone()))];
    let mut bench = Bench::member(2);
    let effects = bench.receive(2, &Message::Observation { members });
    assert_eq!(effects, [Effect::Dial { address: "10.9.9.9:1".into() }]);
    let (address, refusal) = (Some("10.9.9.9:1"), &Refusal::DuplicateIdentity);
    let effects = bench.handle(Event::Refused { address, by_us: true, refusal });
    assert_eq!(effects, [Effect::Fatal(Fatal::Superseded { address: later.peer_address })]);
}

#[test]
fn a_refusal_from_another_address_or_long_after_the_search_proves_no_later_incarnation() {
    let mut later = NodeInfo { peer_address: info(9).peer_address, ..info(1) };
    later.incarnation.0 = 2;
    for (number, wait) in [(8, 0), (9, 11)] {
        let mut bench = Bench::without_probes(2);
        let effects = bench.receive(2, &observation(SwimMember::alive(Identity::new(later.clone()))));
        assert_eq!(dialled(&effects), [address(9)]);
        bench.advance(Duration::from_secs(wait));
        let refusal = &Refusal::DuplicateIdentity;
        assert_eq!(
            bench.handle(Event::Refused { address: Some(&address(number)), by_us: true, refusal }),
            []
        );
    }
}

#[test]
fn a_process_on_an_old_data_directory_stops_if_most_peers_know_a_later_incarnation() {
    let mut later = info(1);
    later.incarnation.0 = 2;
    let verdict = Message::Observation { members: vec![SwimMember::alive(Identity::new(later.clone()))] };
    let fatal = Fatal::StaleIncarnation { ours: info(1).incarnation, seen: later.incarnation };
    let mut bench = Bench::member(2);
    assert_eq!(bench.receive(2, &verdict), []);
    assert_eq!(bench.receive(2, &verdict), [], "several reports of one peer count once");
    assert_eq!(bench.receive(3, &verdict), [Effect::Fatal(fatal.clone())]);
    let mut bench = Bench::member(1);
    assert_eq!(bench.receive(2, &verdict), [Effect::Fatal(fatal)], "it is the only peer");
    let mut bench = Bench::member(1);
    bench.receive(2, &Message::Observation { members: vec![SwimMember::alive(Identity::new(info(3)))] });
    assert_eq!(bench.receive(2, &verdict), [], "another member is up, although it is not connected");
    let mut bench = Bench::member(2);
    bench.advance(Duration::from_secs(31));
    let is_fatal = |effects: Vec<Effect>| effects.iter().any(|effect| matches!(effect, Effect::Fatal(_)));
    for number in [2, 3] {
        assert!(!is_fatal(bench.receive(number, &verdict)), "this process has been running for long");
    }
    let mut bench = Bench::member(2);
    for number in [2, 3, 2, 3] {
        assert!(!is_fatal(bench.receive(number, &verdict)), "reports at different times do not add up");
        bench.advance(Duration::from_secs(6));
    }
}

#[test]
fn an_outdated_process_that_introduces_itself_learns_of_the_later_incarnation() {
    let mut bench = Bench::member(2);
    let mut later = info(3);
    later.incarnation.0 = 5;
    bench.handle(Event::Connected(&Hello { info: later.clone(), ..hello(3, Some(CLUSTER)) }));
    bench.receive(3, &introduce(later.clone()));
    bench.handle(Event::Connected(&hello(3, Some(CLUSTER))));
    let effects = bench.receive(3, &introduce(info(3)));
    let members = vec![SwimMember::alive(Identity::new(later))];
    assert_eq!(sent(&effects), [(info(3).node_id, Message::Observation { members })]);
}

#[test]
fn a_restarted_member_is_active_as_soon_as_it_introduces_itself() {
    let mut bench = Bench::member(2);
    bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Unreachable });
    let dead = SwimMember::down(Identity::new(info(3)));
    bench.receive(2, &Message::Observation { members: vec![dead] });
    assert_eq!(bench.state(3), Some(MemberState::Down));
    let mut restarted = info(3);
    restarted.incarnation.0 += 1;
    bench.handle(Event::Connected(&Hello { info: restarted.clone(), ..hello(3, Some(CLUSTER)) }));
    bench.receive(3, &introduce(restarted));
    assert_eq!(bench.state(3), Some(MemberState::Alive));
}

#[test]
fn a_member_that_introduces_itself_is_contacted_only_if_it_is_down() {
    let mut bench = Bench::member(2);
    assert_eq!(packet_receivers(&bench.receive(3, &introduce(info(3)))), []);
    bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Unreachable });
    bench.receive(2, &observation(SwimMember::down(Identity::new(info(3)))));
    bench.handle(Event::Connected(&hello(3, Some(CLUSTER))));
    assert_eq!(packet_receivers(&bench.receive(3, &introduce(info(3)))), [info(3).node_id]);
}

#[test]
fn after_a_failed_probe_peers_are_asked_for_the_refutation_in_time() {
    let (mut bench, suspect) = (Bench::member(3), Identity::new(info(3)));
    let asks = |(_, message): &(NodeId, Message<'_>)| match message {
        Message::Forward { member } => *member.id() == suspect,
        _ => false,
    };
    for _question in 0..2 {
        assert!((0..1_000).any(|_| sent(&bench.advance(Duration::from_millis(10))).iter().any(asks)));
    }
    assert_eq!(bench.state(3), Some(MemberState::Unreachable));
    bench.receive(2, &observation(SwimMember::new(suspect, 1, State::Alive)));
    assert_eq!(bench.state(3), Some(MemberState::Alive));
}

#[test]
fn a_peer_learns_of_a_refutation_even_if_the_member_is_suspected_again() {
    let member = |incarnation, state| SwimMember::new(Identity::new(info(3)), incarnation, state);
    for known in [member(1, State::Alive), member(1, State::Suspect)] {
        let mut bench = Bench::without_probes(3);
        bench.receive(4, &observation(known.clone()));
        let effects = bench.receive(2, &Message::Forward { member: member(0, State::Suspect) });
        assert!(sent(&effects).contains(&(info(2).node_id, observation(known))));
    }
}

#[test]
fn a_death_in_a_member_list_only_causes_a_suspicion() {
    let mut bench = Bench::member(3);
    let dead = SwimMember::down(Identity::new(info(3)));
    bench.receive(2, &Message::Members { members: vec![dead.clone()], last: true });
    assert_eq!(bench.state(3), Some(MemberState::Unreachable));
    bench.receive(2, &Message::Observation { members: vec![dead] });
    assert_eq!(bench.state(3), Some(MemberState::Down), "an observation is believed");
}

#[test]
fn a_node_that_is_falsely_declared_down_renews_its_identity() {
    let mut bench = Bench::member(3);
    let own = bench.machine.context.swim.own().clone();
    bench.receive(2, &Message::Observation { members: vec![SwimMember::down(own.clone())] });
    assert_ne!(bench.machine.context.swim.own(), &own);
    assert_eq!(bench.machine.counters().rejoins, 1);
    assert_eq!(bench.state(1), Some(MemberState::Alive));
}

#[test]
fn news_is_sent_immediately_and_more_news_after_a_pause() {
    let mut bench = Bench::without_probes(4);
    // The next regular gossip is 150 ms away.
    bench.advance(millis(1050));
    let suspect = |number| observation(SwimMember::new(Identity::new(info(number)), 0, State::Suspect));
    bench.receive(2, &suspect(3));
    assert_eq!(packet_receivers(&bench.tick()).len(), 3);
    bench.receive(2, &suspect(4));
    bench.receive(2, &suspect(5));
    assert_eq!(packet_receivers(&bench.advance(millis(9))), []);
    assert_eq!(packet_receivers(&bench.advance(millis(1))).len(), 3, "both changes share the packets");
}

#[test]
fn all_down_members_are_contacted_when_one_of_them_returns() {
    let mut bench = Bench::without_probes(24);
    for number in 3..=25 {
        bench.handle(Event::Lost { peer: info(number).node_id, reason: LossReason::Unreachable });
        bench.receive(2, &observation(SwimMember::down(Identity::new(info(number)))));
    }
    bench.tick();
    let renewed = Identity::new(info(3)).exceeding(0).unwrap();
    bench.receive(2, &observation(SwimMember::alive(renewed)));
    let contacted = packet_receivers(&bench.advance(millis(200)));
    assert!((4..=25).all(|number| contacted.contains(&info(number).node_id)), "{contacted:?}");
}

#[test]
fn a_packet_that_cannot_be_written_is_counted() {
    let mut options = Options::default();
    options.limits.packet_bytes = 10;
    let mut bench = Bench::member_with_options(1, options);
    assert_eq!(packet_receivers(&bench.advance(millis(10))), []);
    assert_eq!(bench.machine.counters().swim_errors, 1);
}

#[test]
fn a_member_list_is_split_and_not_sent_too_often() {
    let mut bench = Bench::member(600);
    let effects = bench.receive(2, &Message::Pull);
    let sizes: Vec<(usize, bool)> = sent(&effects)
        .iter()
        .map(|(_, message)| match message {
            Message::Members { members, last } => (members.len(), *last),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(sizes, [(LISTED_MAX, false), (LISTED_MAX, false), (88, true)]);
    assert_eq!(bench.receive(2, &Message::Pull), []);
    assert_eq!(bench.machine.counters().throttled, 1);
}

#[test]
fn the_member_table_is_limited() {
    let mut bench = Bench::member(1);
    let all: Vec<SwimMember> =
        (2..=5000).map(|number| SwimMember::alive(Identity::new(info(number)))).collect();
    for chunk in all.chunks(LISTED_MAX) {
        bench.receive(2, &Message::Members { members: chunk.to_vec(), last: true });
    }
    let members = bench.machine.view().members.len();
    assert!(members <= 1024 + 2, "{members} members, but only two have connected");
    assert!(bench.machine.counters().overflowed > 3000);
}

#[test]
fn a_full_member_table_takes_no_further_member() {
    let mut bench = Bench::member(1);
    // Thousands of real members would make the test slow.
    let filler = SwimMember::alive(Identity::new(info(9)));
    let fillers = (100..).take(MEMBERS_MAX - 1).map(|number| (info(number).node_id, filler.clone()));
    bench.machine.context.swim.shared().lock().known.extend(fillers);
    bench.handle(Event::Connected(&hello(3, Some(CLUSTER))));
    bench.receive(3, &introduce(info(3)));
    bench.receive(2, &observation(SwimMember::alive(Identity::new(info(4)))));
    assert_eq!((bench.state(3), bench.state(4), bench.machine.counters().overflowed), (None, None, 2));
}

#[test]
fn a_full_table_of_broadcasts_takes_a_new_key_once_the_others_have_expired() {
    let mut bench = Bench::member(1);
    let mut handler = swim::Broadcasts(bench.machine.context.swim.shared().clone());
    let mut take = |key, version| {
        let item = swim::encode_broadcast(key, version, b"x");
        foca::BroadcastHandler::receive_item(&mut handler, &item, None).unwrap().is_some()
    };
    assert!((0..BROADCAST_KEYS_MAX as u64).all(|key| take(key, 1)));
    assert!(!take(u64::MAX, 1));
    assert!(take(0, 2), "a known key needs no room");
    assert_eq!(bench.machine.counters().overflowed, 1);
    bench.now += MembershipLimits::PRODUCTION.version_memory;
    bench.tick();
    assert!(take(u64::MAX, 1));
}

#[test]
fn an_oversized_broadcast_is_refused_and_an_old_one_ignored() {
    let mut bench = Bench::member(1);
    let big = vec![0; BROADCAST_BYTES_MAX + 1];
    bench.handle(Event::Broadcast(Broadcast { key: 1, version: 1, bytes: &big }));
    bench.handle(Event::Broadcast(Broadcast { key: 1, version: 3, bytes: b"new" }));
    bench.handle(Event::Broadcast(Broadcast { key: 1, version: 2, bytes: b"old" }));
    assert_eq!(bench.machine.counters().overflowed, 2);
}

#[test]
fn dead_members_are_forgotten_after_a_while() {
    let mut bench = Bench::member(2);
    let dead = SwimMember::down(Identity::new(info(3)));
    bench.receive(2, &Message::Observation { members: vec![dead] });
    bench.machine.context.options.limits.remembered = Duration::from_secs(5);
    let effects = bench.advance(Duration::from_secs(8));
    assert!(effects.contains(&Effect::RemovePeer(info(3).node_id)));
    assert_eq!(bench.state(3), None);
}

#[test]
fn a_node_that_left_does_nothing() {
    let mut bench = Bench::member(2);
    let effects = bench.handle(Event::Leave);
    let told = sent(&effects).iter().filter(|(_, m)| matches!(m, Message::Observation { .. })).count();
    assert_eq!((told, bench.state(1)), (2, Some(MemberState::Left)));
    assert_eq!(bench.advance(Duration::from_secs(1)), [Effect::Left]);
    assert_eq!(bench.receive(2, &Message::Pull), []);
    bench.advance(Duration::from_secs(60));
    assert_eq!(bench.machine.next_deadline(), None);
}

#[test]
fn invalid_options_are_named() {
    let start = Start { info: info(1), types: vec![], cluster: None, seeds: vec![], own_addresses: vec![] };
    let new = |options, start| {
        Membership::new(Instant::ZERO, Seed::from_number(1).rng(), options, start).unwrap_err()
    };
    let options = Options { probe_timeout: millis(150), ..Options::default() };
    assert!(new(options, start.clone()).to_string().contains("probe_timeout"));
    let mut named = start;
    named.info.name = "n".repeat(65);
    assert!(new(Options::default(), named).to_string().contains("name"));
}

fn visible(bench: &Bench) -> (View, Option<ClusterId>) {
    (bench.machine.view().clone(), bench.machine.cluster())
}

proptest! {
    #[test]
    fn random_bytes_change_nothing(bytes in prop::collection::vec(any::<u8>(), 0..400), kind in 0u8..12) {
        let mut bench = Bench::member(3);
        let before = visible(&bench);
        let from = info(2).node_id;
        for body in [&bytes[..], &[&[kind][..], &bytes].concat()] {
            for effect in bench.handle(Event::Received { from, body }) {
                let harmless = matches!(effect, Effect::Send { .. });
                prop_assert!(harmless, "{:?}", effect);
            }
        }
        prop_assert_eq!(visible(&bench), before);
    }

    #[test]
    fn damaged_messages_never_panic(
        which in 0usize..6,
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut bench = Bench::member(3);
        let packets = bench.advance(millis(250));
        let (ping, own) = (&packets, bench.machine.context.swim.own().clone());
        let member = SwimMember::new(own, 0, State::Suspect);
        let mut body = match which {
            0 => introduce(info(2)).encode(),
            1 => Message::Members { members: vec![member], last: true }.encode(),
            2 => Message::Observation { members: vec![member] }.encode(),
            3 => Message::Types(vec!["x".into()]).encode(),
            4 => Message::Heard { node: info(3).node_id, age_ms: 4 }.encode(),
            _ => ping.iter().find_map(|effect| match effect {
                Effect::Send { body, .. } => Some(body.clone()),
                _ => None,
            }).unwrap(),
        };
        for (at, byte) in damage {
            let at = at.index(body.len());
            body[at] ^= byte;
        }
        body.truncate(cut.index(body.len() + 1).max(1));
        bench.handle(Event::Received { from: info(2).node_id, body: &body });
        bench.advance(millis(500));
    }
}

mod comparisons;
mod false_reports;
mod names;
mod old_timers;
mod relays;
mod types;
