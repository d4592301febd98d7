//! The clock of a shard keeps fresh answers, even if it is days behind the wall clock.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::codec;
use gritmesh_core::{DynamicCall, NodeOptions};
use gritmesh_runtime::Table;
use gritmesh_sim::{Intervention, NodeIndex, Sim};

use super::Tally;

#[test]
fn an_unreadable_stored_time_lets_no_fresh_answer_expire() {
    let options = NodeOptions { shards: 1, answers_kept: Duration::from_secs(600), ..NodeOptions::default() };
    let mut sim = Sim::new(1).nodes(1).register::<Tally>().node_options(options).start();
    assert_eq!(add(&mut sim, "before the outage"), 1);
    restart(&mut sim, |sim| {
        sim.inject_failure(&Intervention::JumpWallClock { node: NodeIndex(0), millis: 2 * 86_400_000 });
    });
    assert_eq!(add(&mut sim, "repeated"), 2);
    restart(&mut sim, |sim| sim.world_mut().damage_record(NodeIndex(0), Table::NODE, b"time/\0\0\0\0"));
    assert_eq!(add(&mut sim, "after the damage"), 3);
    sim.advance(Duration::from_secs(300));
    assert_eq!(add(&mut sim, "repeated"), 2);
}

/// Restarts the node once its tables have all answers, so that the log repeats none.
fn restart(sim: &mut Sim, meanwhile: impl FnOnce(&mut Sim)) {
    sim.advance(Duration::from_secs(30));
    sim.crash(0);
    meanwhile(sim);
    sim.restart(0);
    assert!(sim.run_until(Duration::from_secs(20), Sim::is_ready));
}

fn add(sim: &mut Sim, key: &str) -> u64 {
    let call = DynamicCall {
        address: "tally/alice".parse().unwrap(),
        method: "add".to_owned(),
        arguments: codec::encode(&(1_u64,)).unwrap(),
        timeout: None,
        key: Some(key.to_owned()),
        principal: None,
    };
    let node = Arc::clone(sim.node(0).unwrap());
    codec::decode(&sim.block_on(node.call_dynamic(call)).unwrap().unwrap()).unwrap()
}
