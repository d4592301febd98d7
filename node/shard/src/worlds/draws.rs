//! The random limits of a run.

use gritmesh_runtime::{LimitSet, Rng};
use gritmesh_testkit::shrink_limits;

/// Random limits: most of them get one of their small test values.
pub(crate) fn small_limits<T: LimitSet + Default>(rng: &mut Rng) -> T {
    let mut limits = T::default();
    shrink_limits(rng, &mut limits, 0.7);
    limits
}
