//! The limits that some runs set for tenants.

use std::collections::BTreeMap;

use gritmesh_actor::KeptHistory;
use gritmesh_runtime::Seed;

/// The second tenant of a run. Its registers have the same ids as those of the default tenant.
pub(super) const TWIN_TENANT: &str = "twin";

/// Share of the runs in which the actors of [`TWIN_TENANT`] keep only a few steps.
const SHORT_HISTORIES_SHARE: f64 = 0.25;

/// The limits for the histories of tenants in a run.
pub(crate) fn tenant_histories(seed: &Seed) -> BTreeMap<String, KeptHistory> {
    let mut rng = seed.child("tenant histories").rng();
    let kept = KeptHistory { steps: Some(2 + rng.below(4)), age: None };
    rng.chance(SHORT_HISTORIES_SHARE).then(|| (TWIN_TENANT.to_owned(), kept)).into_iter().collect()
}
