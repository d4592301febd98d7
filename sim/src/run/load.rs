//! The clients of a run: calls of all kinds, through all nodes, to a few actors.

mod caller;
mod carts;
mod durable;
mod guests;
mod large_objects;
mod quotas;
mod sessions;
mod tenants;
mod volatile;

use std::time::Duration;

use gritmesh_runtime::Rng;

pub(super) use caller::{CallerNode, NewCall};
pub(super) use carts::{CARTS, LAST_BUILDS, activate, orders_of, prune, take_order, use_cart};
pub(super) use durable::{
    BurstTarget, Kind, answer_now, ask_in_bytes, call_in_burst, call_notebook, drop_letters, members,
    repeat_answered, twin,
};
pub(super) use guests::call_guest;
pub(super) use large_objects::{
    GALLERY, bytes_of, has_large_objects, id_of, piece_key, pieces_of, read_large_object, read_range,
    release_object, store_object, tenants_of, upload, upload_with_gap, use_large_object,
};
pub(super) use quotas::{is_justified_refusal, quota_bytes};
pub(super) use sessions::{sessions, use_session};
pub(super) use tenants::tenant_histories;
pub(super) use volatile::{PROBES, probe_now};

use self::caller::TIMEOUT_MS;

/// Share of the calls that go to durable actors.
const DURABLE_SHARE: f64 = 0.6;

/// Makes one call of a random kind, and records how it ends.
pub(super) fn call(caller: &CallerNode<'_>, rng: &mut Rng) {
    let timeout = Duration::from_millis(TIMEOUT_MS.0 + rng.below(TIMEOUT_MS.1 - TIMEOUT_MS.0));
    match rng.chance(DURABLE_SHARE) {
        true => durable::call(caller, timeout, rng),
        false => volatile::call(caller, timeout, rng),
    }
}
