//! The random choices of a run. Most draw from a small set, so that values repeat often.

use gritmesh_runtime::{LimitSet, Rng};

pub(crate) fn pick<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    values[rng.below(values.len() as u64) as usize]
}

/// Random limits: most of them get one of their small test values.
pub(crate) fn small_limits<T: LimitSet + Default>(rng: &mut Rng) -> T {
    let mut limits = T::default();
    limits.each(&mut |limit| {
        if rng.chance(0.7) {
            assert!(limit.value.read(pick(rng, limit.small)), "a small value of {} is valid", limit.name);
        }
    });
    limits
}
