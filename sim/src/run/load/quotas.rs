//! Small quotas for the large objects of tenants, and which refusals they justify.

use gritmesh_core::LargeObjectError;
use gritmesh_runtime::Seed;
use gritmesh_store::LEAF_BYTES;

use crate::faults::Classes;

/// Share of the runs with a quota.
const SHARE: f64 = 0.25;

/// The room that a quota leaves for small objects, so that clients still store some when no long object fits.
const SPARE_BYTES: u64 = 1_000;

/// The maximum size of all large objects of a tenant in a run: room for one to three objects with several pieces. Runs
/// that deploy builds have no quota, because it would also refuse their bundles.
pub(crate) fn quota_bytes(seed: &Seed, classes: Classes) -> Option<u64> {
    let mut rng = seed.child("quota").rng();
    let bytes = (1 + rng.below(3)) * LEAF_BYTES as u64 + SPARE_BYTES;
    (rng.chance(SHARE) && !classes.deployments).then_some(bytes)
}

/// Whether the quota justifies that an object of this size is refused. `None` if the error has another cause.
pub(crate) fn is_justified_refusal(
    error: &LargeObjectError,
    bytes: u64,
    quota_bytes: Option<u64>,
) -> Option<bool> {
    match *error {
        LargeObjectError::QuotaExceeded { used_bytes, limit_bytes } => {
            // The quota never changes in a run, so the objects that were accepted must fit into it.
            Some(
                quota_bytes == Some(limit_bytes)
                    && used_bytes <= limit_bytes
                    && used_bytes + bytes > limit_bytes,
            )
        }
        LargeObjectError::TooManyUnfinished { unfinished_bytes, limit_bytes } => {
            Some(quota_bytes == Some(limit_bytes) && unfinished_bytes > 2 * limit_bytes)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_object_that_does_not_fit_may_be_refused() {
        let judge = |used_bytes, bytes, quota_bytes| {
            let error = LargeObjectError::QuotaExceeded { used_bytes, limit_bytes: 100 };
            is_justified_refusal(&error, bytes, quota_bytes)
        };
        assert_eq!(judge(70, 31, Some(100)), Some(true));
        assert_eq!(
            [judge(70, 30, Some(100)), judge(101, 1, Some(100)), judge(70, 31, None)],
            [Some(false); 3]
        );
        assert_eq!(is_justified_refusal(&LargeObjectError::Full, 1, Some(100)), None);
    }

    #[test]
    fn a_node_accepts_twice_the_quota_in_unfinished_uploads() {
        let judge = |unfinished_bytes| {
            let error = LargeObjectError::TooManyUnfinished { unfinished_bytes, limit_bytes: 100 };
            is_justified_refusal(&error, 1, Some(100))
        };
        assert_eq!([judge(200), judge(201)], [Some(false), Some(true)]);
    }
}
