//! Episodes: a few engines are led into one rare situation, and must then do what is promised for it.
//!
//! **Problem.** Under random faults, only those rules can be checked that hold at all times. Many rules of an engine
//! say that something happens at once, or not before something else, and only in one situation: while two disks are
//! full, or before the first routes arrive.
//!
//! **Design.** In an episode no work takes time, but any kind of work can be held back on any node. So the outcome of
//! each situation is certain. The seed draws the episode, its nodes and sizes, and the order of all work. In the end,
//! the shard must reach its target with equal replicas, and leave nothing behind.
//!
//! **Deliberately absent.** Lost and repeated packets, and batches that are lost after their result was reported. The
//! [world of engines](super) has them.

mod bench;
mod cuts;
mod damage;
mod disks;
mod durability;
mod ending;
mod expiry;
mod failed_transfers;
mod hand_overs;
mod leaders;
mod reads;
mod removals;
mod site;
mod steps;
mod successors;
mod transfers;
mod unreadable;

use gritmesh_runtime::Seed;
use gritmesh_testkit::pick;

use bench::Bench;

type Episode = fn(&mut Bench);

/// Each seed runs one of these episodes.
const EPISODES: &[Episode] = &[
    disks::full_replicas,
    disks::one_full_node,
    disks::refused_batch,
    disks::failed_batch,
    transfers::disturbed,
    transfers::disturbed,
    transfers::disturbed,
    transfers::scrubbed,
    transfers::onto_full_disk,
    transfers::abandoned,
    transfers::over_slow_link,
    transfers::onto_slow_disk,
    failed_transfers::with_bad_chunk,
    failed_transfers::with_stray_chunks,
    failed_transfers::without_answers,
    failed_transfers::from_lost_replica,
    failed_transfers::with_failed_write,
    failed_transfers::with_damaged_object,
    reads::at_start,
    reads::of_entry,
    reads::of_new_leader,
    reads::of_snapshot,
    removals::before_late_messages,
    removals::unnoticed,
    removals::before_routes,
    removals::during_load,
    removals::of_forgotten_learner,
    removals::older_release,
    damage::at_start,
    damage::at_start,
    damage::while_running,
    damage::beside_other_shard,
    damage::of_tombstone,
    damage::of_all_replicas,
    hand_overs::with_running_handlers,
    hand_overs::failing,
    hand_overs::to_unable_node,
    hand_overs::to_lagging_node,
    leaders::run_outside_message,
    leaders::pause_actor,
    leaders::expire_answers,
    leaders::stop,
    expiry::of_many_answers,
    expiry::of_letters,
    cuts::by_age,
    cuts::with_late_plan,
    cuts::across_purge,
];

/// Episodes that one seed in twenty runs in addition, each with the label of its own draw. They are not in
/// [`EPISODES`], because a longer list would give each seed another episode.
const EXTRA_EPISODES: &[(&str, Episode)] = &[
    ("hibernation", hand_overs::after_hibernation),
    ("no reserve", disks::leader_without_reserve),
    ("cut on full disks", cuts::on_full_disks),
    ("deposed", leaders::deposed_while_committing),
    ("overtaken", transfers::overtaken),
    ("short streams", transfers::in_short_streams),
    ("slow batch", disks::slow_batch),
    ("stalled majority", durability::of_steps),
    ("unwritten letters", durability::of_letters),
    ("newer entry", unreadable::newer_entry),
    ("damaged message", unreadable::damaged_message),
    ("backlog", successors::with_backlog),
    ("unwritten tables", successors::with_unwritten_tables),
    ("successor without type", successors::without_type),
    ("restarted clock", successors::after_restart),
    ("damage before change", damage::before_change),
    ("damage on full disk", damage::on_full_disk),
    ("burst of messages", leaders::send_burst),
    ("given up twice", leaders::give_up_twice),
];

/// Runs the episodes of one seed.
///
/// # Panics
/// If an engine breaks a promise. The text says which.
pub fn play(seed: u64) {
    let mut rng = Seed::from_number(seed).rng();
    let episode = pick(&mut rng, EPISODES);
    episode(&mut Bench::new(rng));
    for &(label, episode) in EXTRA_EPISODES {
        let mut rng = Seed::from_number(seed).child(label).rng();
        if rng.chance(0.05) {
            episode(&mut Bench::new(rng));
        }
    }
}
