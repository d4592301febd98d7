//! A simulation of the membership, for the tests of this crate and for the simulator.

mod conditions;
pub(crate) mod observer;
pub(crate) mod world;

use std::time::Duration;

use gritmesh_runtime::{Instant, NodeId, NodeInfo};

use crate::Membership;

pub(crate) fn info(number: u16) -> NodeInfo {
    let [high, low] = number.to_be_bytes();
    let mut id = [low; 32];
    id[0] = high;
    NodeInfo {
        http_address: Some(([10, 0, high, low], 8080).into()),
        name: format!("node-{number}"),
        zone: "a".into(),
        ..NodeInfo::new(NodeId(id), ([10, 0, high, low], 7946))
    }
}

/// Lets time pass for a single machine. `tick` must pass a tick to the machine, and is called at every deadline.
pub(crate) fn advance(
    machine: &mut Membership,
    now: &mut Instant,
    duration: Duration,
    mut tick: impl FnMut(&mut Membership, Instant),
) {
    let end = *now + duration;
    while let Some(due) = machine.next_deadline().filter(|due| *due <= end) {
        *now = due.max(*now);
        tick(machine, *now);
    }
    *now = end;
}
