//! Draws the options of a world from the active classes of faults.

use gritmesh_runtime::Rng;

use super::classes::Classes;
use crate::options::{DiskFaults, NetworkFaults, SchedulingFaults};

/// Draws the greatest drift of the clocks: either up to the drift of a bad quartz clock, or up to almost
/// the greatest drift that leases tolerate. Leases tolerate a difference of one percent between two clocks.
pub(super) fn drift_ppm_max(rng: &mut Rng) -> u32 {
    let quartz = 1 + rng.below(500) as u32;
    if rng.chance(0.5) { 9 * quartz } else { quartz }
}

pub(super) fn scheduling(classes: Classes, rng: &mut Rng) -> SchedulingFaults {
    // Every value is drawn even if its class is off, so that switching a class off changes no other value.
    let (late, late_micros, timers_micros) = (rng.below(20), rng.below(2_000), rng.below(5_000));
    SchedulingFaults {
        yields: classes.yields,
        late: if classes.late_tasks { late as f64 / 100.0 } else { 0.0 },
        late_micros_max: if classes.late_tasks { late_micros as u32 } else { 0 },
        timers_late_micros_max: if classes.late_timers { timers_micros as u32 } else { 0 },
    }
}

/// Possible upper limits for the difference in latency between the farthest and the nearest link, in microseconds. The
/// smaller value is typical between two regions, the larger one around the world.
const FAR_MICROS: [u64; 3] = [60_000, 60_000, 280_000];

pub(super) fn network(classes: Classes, rng: &mut Rng) -> NetworkFaults {
    let healthy = NetworkFaults::default();
    let farthest = FAR_MICROS[rng.below(FAR_MICROS.len() as u64) as usize];
    let (near, far) = (1_000 + rng.below(20_000) as u32, 1_000 + rng.below(farthest) as u32);
    let jitter = 100 + rng.below(3_000) as u32;
    let mut percent = |on: bool, most: u64| {
        let drawn = (1 + rng.below(most * 10)) as f64 / 1000.0;
        if on { drawn } else { 0.0 }
    };
    NetworkFaults {
        latency_micros_min: if classes.wide_area { near } else { healthy.latency_micros_min },
        latency_micros_max: if classes.wide_area { near + far } else { healthy.latency_micros_max },
        jitter_micros: if classes.jitter { jitter } else { healthy.jitter_micros },
        retransmit: percent(classes.retransmit, 5),
        vanish: percent(classes.vanish, 5),
        duplicate: percent(classes.duplicate, 10),
        overtake: percent(classes.overtake, 10),
    }
}

/// Possible values for the greatest latency of an ordinary sync, in microseconds. They are typical of a good
/// disk, a network disk and a hard disk.
const SYNC_MICROS: [u32; 4] = [1_000, 1_000, 6_000, 20_000];

pub(super) fn disk(classes: Classes, rng: &mut Rng) -> DiskFaults {
    let (slow, slow_micros, errors) = (1 + rng.below(20), 1_000 + rng.below(500_000), 1 + rng.below(20));
    let usual = SYNC_MICROS[rng.below(SYNC_MICROS.len() as u64) as usize];
    let healthy = DiskFaults::default();
    DiskFaults {
        latency_micros_max: if classes.slow_disks { usual } else { healthy.latency_micros_max },
        slow: if classes.slow_disks { slow as f64 / 100.0 } else { 0.0 },
        slow_micros_max: if classes.slow_disks { slow_micros as u32 } else { 0 },
        write_error: if classes.disk_errors { errors as f64 / 100.0 } else { 0.0 },
        ..healthy
    }
}
