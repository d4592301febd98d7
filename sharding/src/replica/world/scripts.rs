//! One replica among scripted peers.
//!
//! Some rules matter only if a message is very late, a disk stalls while its node still answers, or several events
//! share one batch. A whole shard under random faults almost never gets there. Here a script plays all other replicas,
//! so it can create each such situation directly, with random numbers, and demand the exact outcome.

mod electing;
mod following;
mod leading;
mod leaving;
mod moving;
mod old_copies;
mod peers;
mod records;
mod refusing;
mod subject;
mod throttling;

use gritmesh_runtime::{Rng, Seed};

const SCRIPTS: [fn(Rng); 45] = [
    following::promises,
    following::transfer_to_slow_disk,
    following::short_log,
    following::snapshot,
    following::hibernation,
    leaving::removal_reports,
    leaving::removal_queries,
    leaving::quarantine,
    leading::lease,
    leading::failed_transfer,
    leading::change_with_sick_voters,
    leading::deposed_with_proposals,
    leading::full_log,
    leading::slow_snapshot,
    leading::hibernation,
    moving::slow_learner,
    moving::quorum,
    moving::lease_requests,
    records::restart,
    records::lost_id,
    records::damaged_sole_voter,
    refusing::follower,
    refusing::leader,
    leaving::end_of_move,
    electing::tie,
    electing::outdated_rival,
    electing::death_during_hibernation,
    moving::stalled_learner,
    throttling::outrun_learners,
    following::large_entries,
    leading::slow_installation,
    records::large_numbers,
    throttling::full_follower,
    electing::future_voters,
    electing::transfer_with_commit,
    records::encodings,
    moving::inherited_move,
    moving::most_voters,
    leaving::removal_notices,
    electing::commit_in_refusal,
    electing::grants_of_each_round,
    old_copies::follower,
    old_copies::leader,
    old_copies::target_of_transfer,
    records::previous_tombstone,
];

/// Plays each script once.
///
/// # Panics
/// If the replica breaks a rule.
pub fn play(seed: u64) {
    let mut seeds = Seed::from_number(seed).child("scripts").rng();
    for script in SCRIPTS {
        script(Seed::from_number(seeds.next_u64()).rng());
    }
}
