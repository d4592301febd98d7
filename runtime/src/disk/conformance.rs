//! Conformance tests for every [`Disk`](crate::Disk): the real and the simulated disk run the same tests.
//!
//! **Problem.** The whole node is tested on a simulated disk. Those tests prove something about real nodes
//! only if both disks behave alike.
//!
//! **Design.** A [`Subject`] is a disk that can finish all pending writes, and can crash. Each test function
//! takes a fresh subject and panics if the disk breaks a promise. [`CASES`] lists all functions.

mod crashes;
mod reading;
mod subject;
pub mod tables;
mod writing;

pub use subject::Subject;

/// A test with its name.
pub type Case = (&'static str, fn(&mut dyn Subject));

/// All tests. Each needs a fresh disk with [these tables](tables::ALL).
pub const CASES: &[Case] = &[
    ("a_fresh_disk_is_empty", reading::a_fresh_disk_is_empty),
    ("completed_writes_are_readable", reading::completed_writes_are_readable),
    ("tables_are_independent", reading::tables_are_independent),
    ("scans_respect_their_range_and_limit", reading::scans_respect_their_range_and_limit),
    ("scans_end_at_their_bytes", reading::scans_end_at_their_bytes),
    ("values_may_be_empty_or_big", reading::values_may_be_empty_or_big),
    ("snapshots_do_not_change", reading::snapshots_do_not_change),
    ("completions_come_in_order", writing::completions_come_in_order),
    ("changes_happen_in_order", writing::changes_happen_in_order),
    ("ranges_are_deleted", writing::ranges_are_deleted),
    ("empty_batches_complete", writing::empty_batches_complete),
    ("random_changes_match_a_sorted_map", writing::random_changes_match_a_sorted_map),
    ("synced_batches_survive_a_crash", crashes::synced_batches_survive_a_crash),
    ("a_crash_leaves_a_prefix", crashes::a_crash_leaves_a_prefix),
    ("deletes_survive_a_crash", crashes::deletes_survive_a_crash),
];
