//! The random values that actors store.

use gritmesh_runtime::Rng;
use gritmesh_store::{INLINE_VALUE_BYTES_MAX, LEAF_BYTES};
use gritmesh_testkit::pick;

use super::model::Fill;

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
