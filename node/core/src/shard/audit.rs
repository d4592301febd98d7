//! Checks after a batch that the parts of a shard agree, and that no work waits for a wake-up that will not come.

pub(crate) mod commits_world;
pub(crate) mod leader_world;
pub(crate) mod phases_world;

use gritmesh_runtime::Instant;
use gritmesh_testkit::{Audit, Checked, require_all};

use super::Shard;
use super::serving::{ActivationCheck, Phase};
use crate::engine::context::Shared;

/// `wakes_at` is the time at which the engine next ticks its shards.
pub(crate) fn check(shard: &Shard, shared: &Shared, wakes_at: Option<Instant>) -> Checked {
    let Shard { id, replica, tables, commits, serving, outputs, snapshots, .. } = shard;
    let (leads, is_evicting) = (serving.leads(), serving.is_evicting());
    let deadlines = [replica.next_deadline(), serving.transfer_deadline(), snapshots.next_deadline()];
    let due = deadlines.into_iter().flatten().min();
    let is_phase_right = match serving.phase() {
        Phase::Inactive => !leads,
        Phase::Activating => leads,
        Phase::Active => leads && !is_evicting && outputs.is_some(),
        Phase::Draining => is_evicting || serving.is_handing_over(),
    };
    let may_serve = serving.can_activate(tables.persisted_to()) == ActivationCheck::Yes
        && !serving.is_handing_over()
        && shared.tokens(*id).is_some();
    let rules = [
        ("its deadlines are on the agenda", due.is_none_or(|due| wakes_at.is_some_and(|at| at <= due))),
        ("its phase fits its role", is_phase_right),
        ("it is served as soon as it may be", !may_serve),
        ("it knows of its evictions", is_evicting == (shared.evictions.running(*id) > 0)),
        ("only a leader has messages and reminders", leads || outputs.is_none()),
        ("only a leader has waiting commits", leads || commits.is_empty()),
        ("only a leader has a lease", leads || serving.lease() == Instant::ZERO),
        ("queued commands wait only for the disk", !commits.has_queued() || shared.writer.is_writing()),
    ];
    require_all("the shard", &rules)?;
    commits.audit()
}

/// The first kind of unfinished work, if there is any.
pub(crate) fn leftover(shard: &Shard) -> Option<&'static str> {
    let parts = [
        ("an eviction", !shard.serving.is_evicting()),
        ("a transfer of the leadership", !shard.serving.is_handing_over()),
        ("the installation of a snapshot", !shard.tables.is_installing()),
    ];
    parts.into_iter().find(|(_, is_done)| !is_done).map(|(what, _)| what).or_else(|| shard.commits.leftover())
}
