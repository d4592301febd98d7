//! The timings of the nodes that the seed of a run draws.

use std::time::Duration;

use gritmesh_runtime::Seed;

use crate::faults::Classes;

/// How long changed tables stay in memory before a node writes them to its disk. The seed chooses the
/// production value or a shorter time.
pub(super) fn tables_pause(seed: &Seed) -> Duration {
    const MILLIS: [u64; 4] = [0, 0, 20, 500];
    let drawn = seed.child("tables").rng().below(MILLIS.len() as u64);
    Duration::from_millis(MILLIS[drawn as usize])
}

/// How long a node must be down before its replicas are replaced: as long as in production, or so short a
/// time that replicas are replaced during a run. Runs with a replaced disk always use the short time, so that
/// the lost replicas are soon rebuilt on other nodes.
pub(super) fn replace_after(seed: &Seed, classes: Classes) -> Duration {
    const SHORT: Duration = Duration::from_secs(2);
    let is_short = classes.replaced_disks || seed.child("replace after").rng().chance(0.5);
    if is_short { SHORT } else { gritmesh_sharding::Options::default().replace_after }
}

/// How long nodes wait before they accept a jump of their wall clock: as long as in production, or so short a
/// time that they accept jumps during a run.
pub(super) fn clock_believed_after(seed: &Seed) -> Duration {
    const SECONDS: [u64; 3] = [0, 3, 600];
    let drawn = seed.child("clock believed after").rng().below(SECONDS.len() as u64);
    Duration::from_secs(SECONDS[drawn as usize])
}
