//! The beginning and the end of every drill.

use gritmesh_runtime::{Rng, Seed};

use crate::cluster::Sim;

/// The randomness for the choices of a drill. It is independent of that inside the cluster.
pub(super) fn choices(seed: u64) -> Rng {
    Seed::from_number(seed).child("drill").rng()
}

/// Ends a drill.
///
/// # Errors
/// The first finding of the simulated world, for example a panic of a node.
pub(super) fn finish(sim: &Sim) -> Result<(), String> {
    sim.world().findings().first().map_or(Ok(()), |finding| Err(finding.to_string()))
}
