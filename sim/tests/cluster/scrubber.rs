//! The scrubber repairs damaged data before anybody reads it.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_core::NodeOptions;
use gritmesh_core::disk_tables;
use gritmesh_runtime::Token;
use gritmesh_shard::keys::{self, token_range};
use gritmesh_shard::{Damage, ReadLimits, ShardStateError, check_page};
use gritmesh_sim::{DiskFaults, NodeIndex, Sim};

use crate::Tally;

const BAD: NodeIndex = NodeIndex(1);

/// The number of damaged objects on a disk.
fn damaged(sim: &Sim) -> usize {
    damage(sim).len()
}

fn damage(sim: &Sim) -> Vec<Damage> {
    let (disk, mut range) = (sim.world().disk_contents(BAD), token_range(Token(0), Token(u64::MAX)));
    let mut damaged = Vec::new();
    loop {
        let page = check_page(&*disk, disk_tables::OBJECT, &range.start..&range.end, &ReadLimits::PRODUCTION)
            .unwrap();
        damaged.extend(page.damaged.iter().filter_map(ShardStateError::damage));
        match page.next {
            Some(next) => range.start = next,
            None => return damaged,
        }
    }
}

/// Starts three nodes, one of which has damaged objects that nobody reads.
fn with_damage(scrub_bytes_per_second: Option<u64>) -> Sim {
    let mut options = NodeOptions { scrub_bytes_per_second, ..NodeOptions::default() };
    let limits = &mut options.limits.scrub;
    (limits.round_every, limits.look_every) = (Duration::from_secs(30), Duration::from_secs(1));
    let mut sim = Sim::new(21).nodes(3).register::<Tally>().node_options(options).start();
    sim.world_mut().set_disk_faults(BAD, DiskFaults { flipped_bits: 0.3, ..DiskFaults::default() });
    for number in 0..40 {
        let actor = sim.node(0).unwrap().actor::<Tally>(&number.to_string());
        sim.block_on(async { actor.add(1).await }).unwrap().unwrap();
    }
    sim.advance(Duration::from_secs(1));
    sim.world_mut().set_disk_faults(BAD, DiskFaults::default());
    assert!(damaged(&sim) > 0, "some bits of objects have flipped");
    sim
}

#[test]
fn damaged_objects_are_repaired_without_any_reader() {
    let mut sim = with_damage(Some(1 << 20));
    assert!(sim.run_until(Duration::from_secs(120), |sim| damaged(sim) == 0), "{} remain", damaged(&sim));
}

#[test]
fn damage_stays_unnoticed_without_a_scrubber() {
    let mut sim = with_damage(None);
    assert!(!sim.run_until(Duration::from_secs(120), |sim| damaged(sim) == 0));
}

#[test]
fn a_damaged_object_that_becomes_unreadable_does_not_count_as_repaired() {
    let mut sim = with_damage(Some(1 << 20));
    [0, 2].into_iter().for_each(|node| sim.crash(node));
    // The round has now found the damage, and waits a minute for repairs.
    sim.advance(Duration::from_secs(60));
    let found = damage(&sim);
    for Damage { token, id } in &found {
        sim.world_mut().damage_record(BAD, disk_tables::OBJECT, &keys::object(*token, id));
    }
    for _ in 0..100 {
        sim.advance(Duration::from_secs(1));
        let node = Arc::clone(sim.node(BAD.0).unwrap());
        let scrub = sim.block_on(node.disk_usage()).unwrap().scrub;
        if scrub.completed_unix_ms.is_some() {
            return assert_eq!(scrub.unrepaired, found.len() as u64);
        }
    }
    panic!("the round does not end");
}
