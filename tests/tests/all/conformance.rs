//! Tests the contract of `gritmesh_runtime::Network`. The same tests run against libp2p on real sockets and
//! against the simulator's network. If the two networks behaved differently, simulated runs would say nothing
//! about real nodes.
//!
//! No test waits for a fixed time. Each waits for an event.

mod admission;
mod delivery;
mod dialling;
mod loss;
mod simulated;
mod sockets;
mod steps;
mod subject;

use simulated::SimulatedNetwork;
use sockets::SocketNetwork;

/// The number of simulated networks that the suite runs against. Each has another seed.
const SEEDS: u64 = 25;

macro_rules! conforms {
    ($($part:ident: $($name:ident),+;)+) => {
        mod on_sockets {
            $($(#[test]
            fn $name() {
                super::$part::$name(&mut super::SocketNetwork::default());
            })+)+
        }
        mod in_simulation {
            $($(#[test]
            fn $name() {
                (0..super::SEEDS).for_each(|seed| super::$part::$name(&mut super::SimulatedNetwork::new(seed)));
            })+)+
        }
    };
}

conforms! {
    admission:
        admits_every_dialler,
        admits_a_joiner_without_a_cluster,
        refuses_another_secret,
        refuses_another_cluster,
        refuses_another_wire_version,
        refuses_a_copied_identity,
        readmits_a_restarted_peer,
        sends_its_current_hello;
    delivery:
        carries_all_classes_in_order,
        batches_what_is_sent_together,
        carries_the_largest_frame_and_no_larger,
        answers_an_unknown_peer,
        connects_on_demand,
        reports_a_full_queue_and_recovers;
    dialling:
        settles_simultaneous_dials,
        ignores_a_dial_to_a_connected_peer,
        reports_why_a_dial_failed;
    loss:
        reports_a_killed_peer,
        sends_its_queue_before_it_closes,
        removes_a_peer,
        reports_undeliverable_envelopes,
        reports_envelopes_for_a_refusing_peer,
        sends_nothing_to_another_peer,
        reconnects_on_demand;
}

/// The outcome depends on the relative timing of the two handshakes, so the test repeats the dials.
#[test]
fn sockets_settle_simultaneous_dials_every_time() {
    for _ in 0..20 {
        dialling::settles_simultaneous_dials(&mut SocketNetwork::default());
    }
}

/// The socket buffer and the stream's window hold far fewer bytes than a queue. So when the peer is killed,
/// most of a full queue is reported as unsent.
#[test]
fn most_of_a_full_queue_is_known_to_be_unsent() {
    for (size, kill_after) in [(50_000, 10), (1_000_000, 0), (1_000_000, 2)] {
        let body = vec![7; size];
        assert!(loss::kill_while_sending(&mut SocketNetwork::default(), &body, kill_after) > 0);
        assert!(loss::kill_while_sending(&mut SimulatedNetwork::new(1), &body, kill_after) > 0);
    }
}
