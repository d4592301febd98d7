//! Cases in which a timer or a record outlives the suspicion, the claim or the report for which it was made.

use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{LossReason, NodeInfo, Seed};

use super::bench::{Bench, CLUSTER, hello, introduce, observation, sent};
use crate::identity::Identity;
use crate::message::{Member as SwimMember, Message};
use crate::testing::info;
use crate::testing::world::millis;
use crate::{ClusterEvent, Effect, Event, MemberState, MembershipLimits, swim};

cases! {
    a_member_that_has_refuted_a_suspicion_gets_no_report_of_its_death,
    a_failed_probe_does_not_count_against_a_member_that_has_returned_since,
    an_earlier_suspicion_does_not_count_against_a_member_that_has_returned_since,
    each_report_of_a_death_leaves_a_connected_member_the_full_time_to_answer,
    an_answered_report_of_a_death_does_not_count_when_the_connection_ends,
    a_member_is_verified_if_it_connects_as_a_later_incarnation_than_the_reported_one,
}

fn restarted(number: u16, starts: u64) -> NodeInfo {
    let mut info = info(number);
    info.incarnation.0 += starts;
    info
}

fn death(number: u16) -> SwimMember {
    SwimMember::down(Identity::new(info(number)))
}

fn is_unverified(bench: &Bench, number: u16) -> bool {
    bench.machine.context.swim.shared().lock().evidence.unverified.contains_key(&info(number).node_id)
}

/// Lets node 2 be the only other member, and waits until a probe of it has failed.
fn with_suspect(seed: &Seed) -> Bench {
    let mut bench = Bench::member(seed, 1);
    while bench.state(2) == Some(MemberState::Alive) {
        bench.advance(millis(10));
    }
    bench
}

/// Lets time pass in which node 2 answers every probe as this incarnation. Returns foca's other messages to it.
fn answer_probes(bench: &mut Bench, src_incarnation: u16) -> Vec<foca::Message<Identity>> {
    let src = Identity::new(info(2));
    let mut codec = swim::SwimCodec(swim::Shared::new(src.clone(), MembershipLimits::PRODUCTION));
    let mut others = Vec::new();
    for _ in 0..300 {
        for (_, message) in sent(&bench.advance(millis(10))) {
            let Message::Swim(packet) = message else { continue };
            match foca::Codec::decode_header(&mut codec, packet).expect("the header is valid").message {
                foca::Message::Ping(number) => {
                    let (src, dst, message) = (src.clone(), bench.identity(), foca::Message::Ack(number));
                    let (header, mut answer) =
                        (foca::Header { src, src_incarnation, dst, message }, Vec::new());
                    foca::Codec::encode_header(&mut codec, &header, &mut answer)
                        .expect("the header is valid");
                    bench.receive(2, &Message::Swim(&answer));
                }
                other => others.push(other),
            }
        }
    }
    others
}

fn a_member_that_has_refuted_a_suspicion_gets_no_report_of_its_death(seed: &Seed) {
    let mut bench = with_suspect(seed);
    assert!(!answer_probes(&mut bench, 1).contains(&foca::Message::TurnUndead));
    assert_eq!(bench.state(2), Some(MemberState::Alive));
}

fn a_failed_probe_does_not_count_against_a_member_that_has_returned_since(seed: &Seed) {
    let mut bench = with_suspect(seed);
    // Another member keeps foca's timers valid while node 2 is gone.
    bench.handle(Event::Connected(&hello(3, Some(CLUSTER))));
    bench.receive(3, &introduce(info(3)));
    bench.receive(3, &observation(death(2)));
    bench.handle(Event::Forget(info(2).node_id));
    bench.advance(millis(1_250));
    bench.receive(2, &introduce(info(2)));
    let effects = bench.advance(millis(400));
    assert!(!effects.contains(&Effect::Notify(ClusterEvent::NodeDown(info(2)))));
}

fn an_earlier_suspicion_does_not_count_against_a_member_that_has_returned_since(seed: &Seed) {
    for is_suspected_again in [false, true] {
        let mut bench = Bench::without_probes(seed, 2);
        let list = Message::Members { members: vec![death(3)], last: true };
        bench.receive(2, &list);
        bench.advance(millis(1_000));
        bench.receive(2, &observation(death(3)));
        bench.handle(Event::Forget(info(3).node_id));
        bench.receive(3, &introduce(info(3)));
        if is_suspected_again {
            bench.receive(2, &list);
        }
        bench.advance(millis(1_000));
        assert_ne!(bench.state(3), Some(MemberState::Down));
    }
}

fn each_report_of_a_death_leaves_a_connected_member_the_full_time_to_answer(seed: &Seed) {
    let mut bench = Bench::without_probes(seed, 2);
    for _ in 0..2 {
        bench.receive(2, &observation(death(3)));
        bench.advance(millis(100));
        bench.receive(3, &introduce(info(3)));
        bench.advance(millis(150));
    }
    assert_eq!(bench.state(3), Some(MemberState::Alive));
}

fn an_answered_report_of_a_death_does_not_count_when_the_connection_ends(seed: &Seed) {
    let mut bench = Bench::without_probes(seed, 2);
    bench.receive(2, &observation(death(3)));
    bench.advance(millis(100));
    bench.receive(3, &introduce(info(3)));
    bench.handle(Event::Lost { peer: info(3).node_id, reason: LossReason::Reset });
    assert_eq!(bench.state(3), Some(MemberState::Alive));
}

fn a_member_is_verified_if_it_connects_as_a_later_incarnation_than_the_reported_one(seed: &Seed) {
    let mut bench = Bench::without_probes(seed, 1);
    bench.receive(2, &observation(SwimMember::alive(Identity::new(info(3)))));
    assert!(is_unverified(&bench, 3));
    bench.handle(Event::Connected(&Hello { cluster: Some(CLUSTER), ..Hello::new(restarted(3, 1)) }));
    bench.receive(3, &introduce(restarted(3, 1)));
    assert!(!is_unverified(&bench, 3));
}
