//! Cases of which members become the relays of a detour.

use foca::State;
use gritmesh_runtime::{LossReason, NodeInfo, Seed};

use super::bench::{Bench, CLUSTER, hello, observation, quiet, sent};
use crate::identity::Identity;
use crate::message::{Member as SwimMember, Message};
use crate::testing::info;
use crate::testing::world::millis;
use crate::{Event, MemberState};

cases! {
    a_member_that_is_down_does_not_become_a_relay,
    a_member_that_stops_is_a_relay_only_if_there_is_no_other,
    the_only_relay_is_given_up_as_soon_as_it_leaves,
}

/// A member that was declared down may still run, and forward an answer before it learns of its death.
fn a_member_that_is_down_does_not_become_a_relay(seed: &Seed) {
    let mut bench = Bench::member(seed, 3);
    bench.handle(Event::Lost { peer: info(2).node_id, reason: LossReason::Unreachable });
    let dead = SwimMember::new(Identity::new(info(2)), 0, State::Down);
    bench.receive(4, &Message::Observation { members: vec![dead] });
    bench.handle(Event::Connected(&hello(2, Some(CLUSTER))));
    let forwarded = || foca::Message::ForwardedAck { origin: Identity::new(info(3)), probe_number: 1 };
    bench.receive_packet(4, bench.identity(), forwarded());
    bench.advance(millis(600));
    bench.receive_packet(2, bench.identity(), forwarded());
    assert_eq!(bench.state(2), Some(MemberState::Down));
    assert_eq!(bench.machine.detours(), [(info(3).node_id, vec![info(4).node_id])].into());
}

fn a_member_that_stops_is_a_relay_only_if_there_is_no_other(seed: &Seed) {
    let mut bench = Bench::member(seed, 3);
    for relay in [2, 4] {
        let forwarded = foca::Message::ForwardedAck { origin: Identity::new(info(3)), probe_number: 1 };
        bench.receive_packet(relay, bench.identity(), forwarded);
    }
    bench.advance(millis(600));
    for (stopping, relays) in [(4, &[2][..]), (2, &[4, 2])] {
        let stops = Identity::new(info(stopping)).changed(NodeInfo { weight: 0, ..info(stopping) });
        bench.receive(stopping, &observation(SwimMember::alive(stops.expect("it has renewals left"))));
        let relays = relays.iter().map(|relay| info(*relay).node_id).collect();
        assert_eq!(bench.machine.detours(), [(info(3).node_id, relays)].into());
    }
}

/// Node 2 is a real machine, too. Its gossip does not reach node 1 in time, as may happen in a large cluster.
fn the_only_relay_is_given_up_as_soon_as_it_leaves(seed: &Seed) {
    let mut bench = Bench::member(seed, 3);
    let forwarded = foca::Message::ForwardedAck { origin: Identity::new(info(3)), probe_number: 1 };
    bench.receive_packet(2, bench.identity(), forwarded);
    bench.advance(millis(600));
    assert_eq!(bench.machine.detours(), [(info(3).node_id, vec![info(2).node_id])].into());
    let mut options = quiet();
    options.limits.told = 0;
    let mut relay = Bench::with_options(seed, 2, Some(CLUSTER), &[], options);
    relay.handle_tick();
    for number in [1, 3, 4] {
        relay.connect(number);
    }
    let effects = relay.handle(Event::Leave);
    for (to, message) in sent(&effects) {
        if to == info(1).node_id && !matches!(message, Message::Swim(_)) {
            bench.receive(2, &message);
        }
    }
    assert_eq!(bench.state(2), Some(MemberState::Left));
    assert!(bench.machine.detours().is_empty(), "calls still go through a member that has left");
}
