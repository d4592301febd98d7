//! The checkers of invariants. Each one reads the history and reports violations.
//!
//! Most invariants have their own file. Those that are checked during the run share [`violations`].

mod acknowledged_kept;
mod answered_once;
pub(crate) mod dead_letters_kept;
mod deleted_stay_deleted;
mod deployments_kept;
mod ends_by_deadline;
pub(crate) mod errands_done;
pub(crate) mod everything_accounted;
mod fields_survive;
mod found;
mod guests_contained;
mod leaves_quietly;
mod lies_forgotten;
mod linearizable;
mod minority_refuses;
mod money_kept;
mod not_delivered_not_run;
mod nothing_early;
mod objects_kept;
mod one_cluster;
mod one_history;
mod one_leader;
mod one_lease;
pub(crate) mod outside_messages_kept;
mod reached_is_served;
mod reads_leased;
mod reminders_kept;
mod replicas_equal;
mod replication_restored;
mod serves_again;
mod single_activation;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod updates_refuse_nothing;
mod views_converge;
mod violations;

use self::found::Found;
use crate::history::History;

/// Maximum number of violations that one checker reports.
const FINDINGS_MAX: usize = 20;

/// Runs every checker.
pub(crate) fn all(history: &History, found: Found<'_>) {
    for check in [
        acknowledged_kept::check,
        answered_once::check,
        dead_letters_kept::check,
        deleted_stay_deleted::check,
        deployments_kept::check,
        violations::check,
        ends_by_deadline::check,
        errands_done::check,
        everything_accounted::check,
        fields_survive::check,
        guests_contained::check,
        leaves_quietly::check,
        lies_forgotten::check,
        linearizable::check,
        minority_refuses::check,
        money_kept::check,
        not_delivered_not_run::check,
        nothing_early::check,
        objects_kept::check,
        one_cluster::check,
        one_history::check,
        one_leader::check,
        one_lease::check,
        outside_messages_kept::check,
        reached_is_served::check,
        reads_leased::check,
        reminders_kept::check,
        replicas_equal::check,
        replication_restored::check,
        serves_again::check,
        single_activation::check,
        updates_refuse_nothing::check,
        views_converge::check,
    ] {
        let mut count = 0;
        check(history, &mut |code, at, detail| {
            count += 1;
            if count <= FINDINGS_MAX {
                found(code, at, detail);
            }
        });
    }
}

/// Whether an invariant is a liveness property: it requires that something happens eventually. All others are
/// safety properties, which forbid that something ever happens.
pub(crate) const fn is_liveness(code: &str) -> bool {
    matches!(
        code.as_bytes(),
        b"views_converge"
            | b"serves_again"
            | b"reached_is_served"
            | b"lies_forgotten"
            | b"leaves_quietly"
            | b"replication_restored"
    )
}
