//! A node is not ready from the moment at which it announces its stop. While it is not ready, it shows why its
//! connections fail, however often it is asked.

use gritmesh_core::Node;
use gritmesh_runtime::admission::Refusal;
use gritmesh_runtime::{NetworkEvent, NetworkHandler, Rng};

use super::super::repair_cluster::running;
use super::super::worker_cluster::SECOND;
use super::mentions;
use crate::cluster::Sim;

/// No node has this address.
const STRANGER: &str = "192.0.2.1:7946";

pub(super) fn announce_stop(sim: &mut Sim, rng: &mut Rng, number: u16) {
    let node = running(sim, number);
    let mut refusals = [
        Refusal::WrongSecret,
        Refusal::WireVersion { ours: 3, theirs: 2 },
        Refusal::OtherName { ours: "shop".into(), theirs: "bank".into() },
    ];
    rng.shuffle(&mut refusals);
    // Anyone can attempt the last connection, which is an incoming one. So it explains nothing.
    for (refusal, address) in refusals.iter().zip([Some(STRANGER), Some(STRANGER), None]) {
        let (address, refusal) = (address.map(str::to_owned), refusal.clone());
        node.handle(NetworkEvent::Refused { address, peer: None, by_us: rng.chance(0.5), refusal });
    }
    check_refusals(&node, &refusals);
    node.announce_stop();
    for _ in 0..3 {
        let readiness = node.readiness();
        let waits =
            ["the node is stopping", "the node is draining"].map(|it| mentions(&readiness.waits_for, it));
        assert!(
            !readiness.ready && !node.is_ready() && node.is_winding_down() && waits == [true, false],
            "n{number} has announced its stop, and reports {readiness:?}"
        );
        check_refusals(&node, &refusals);
        sim.advance(SECOND / 2);
    }
}

fn check_refusals(node: &Node, refusals: &[Refusal; 3]) {
    for readiness in [node.readiness(), node.report().readiness, node.cluster_status().readiness] {
        let shown = refusals.each_ref().map(|refusal| mentions(&readiness.notes, &refusal.to_string()));
        let expected = [!readiness.ready, !readiness.ready, false];
        assert_eq!(shown, expected, "which of {refusals:?} a node shows in {readiness:?}");
    }
}
