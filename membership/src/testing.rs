//! A simulation of the membership, for the tests of this crate and for the simulator.

mod conditions;
pub(crate) mod observer;
pub(crate) mod world;

use gritmesh_runtime::{NodeId, NodeInfo};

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
