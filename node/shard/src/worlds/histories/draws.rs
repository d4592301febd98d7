//! The random choices of a run. Most draw from a small set, so that values repeat often.

use gritmesh_runtime::{LimitSet, Rng};
use gritmesh_store::{INLINE_VALUE_BYTES_MAX, LEAF_BYTES};

use super::model::Fill;

pub(super) fn pick<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    values[rng.below(values.len() as u64) as usize]
}

/// Random limits: most of them get one of their small test values.
pub(super) fn small_limits<T: LimitSet + Default>(rng: &mut Rng) -> T {
    let mut limits = T::default();
    limits.each(&mut |limit| {
        if rng.chance(0.7) {
            assert!(limit.value.read(pick(rng, limit.small)), "a small value of {} is valid", limit.name);
        }
    });
    limits
}

/// A value that fits into a tree node, or is just long enough to need an object of its own.
pub(super) fn value(rng: &mut Rng) -> Fill {
    let length =
        pick(rng, &[5, INLINE_VALUE_BYTES_MAX, INLINE_VALUE_BYTES_MAX + 1, INLINE_VALUE_BYTES_MAX + 1]);
    Fill { byte: rng.below(4) as u8, length }
}

/// Like [`value`], but sometimes the value needs several chunks. Two of its chunks can be equal.
pub(super) fn any_value(rng: &mut Rng) -> Fill {
    match rng.chance(0.01) {
        true => Fill { byte: rng.below(2) as u8, length: pick(rng, &[LEAF_BYTES + 1, 2 * LEAF_BYTES + 1]) },
        false => value(rng),
    }
}
