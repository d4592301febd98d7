//! The scrubber repairs damaged data before anybody reads it.

use std::time::Duration;

use gritmesh_core::NodeOptions;
use gritmesh_core::disk_tables;
use gritmesh_runtime::Token;
use gritmesh_shard::keys::token_range;
use gritmesh_shard::{ReadLimits, check_page};
use gritmesh_sim::{DiskFaults, NodeIndex, Sim};

use crate::Tally;

const BAD: NodeIndex = NodeIndex(1);

/// The number of damaged objects on a disk.
fn damaged(sim: &Sim) -> usize {
    let (disk, mut range) = (sim.world().disk_contents(BAD), token_range(Token(0), Token(u64::MAX)));
    let mut damaged = 0;
    loop {
        let page = check_page(&*disk, disk_tables::OBJECT, &range.start..&range.end, &ReadLimits::PRODUCTION)
            .unwrap();
        damaged += page.damaged.len();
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
