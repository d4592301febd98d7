//! A simulated world from one seed: the rules for the steps of an actor that the other worlds do not reach.
//!
//! **Problem.** The worlds of `histories` and `purges` vary the order of ordinary steps. They never reach the limits of
//! a step, and they ignore most of what operators read.
//!
//! **Design.** Each episode has a fresh shard that commits at once, and one topic: the room for dead letters, steps
//! that are refused, purges, the forgetting of peers, the queries of operators, the outbox, encodings, transfers of
//! small or damaged shards, reads that fail, the times of retries, the order of firings, stray packs, or caches.

mod backlog;
mod caches;
mod copies;
mod copy_edges;
mod cut_sizes;
mod encodings;
mod failed_reads;
mod firing_order;
mod index_damage;
mod inspection;
mod lists;
mod moved_objects;
mod outside_room;
mod peers;
mod purging;
mod refused;
mod repeated_keys;
mod retries;
mod room;
mod similar_names;
mod stock;
mod stored_objects;
mod stray_packs;

use gritmesh_runtime::{Rng, Seed};

use super::violation::Checked;

type Episode = fn(&mut Rng) -> Checked;

const EPISODES: [(&str, Episode); 50] = [
    ("room for letters", room::play),
    ("limits of a step", refused::play_limits),
    ("unreadable rows", refused::play_unreadable),
    ("refused firings", room::play_firings),
    ("room for letters from outside", outside_room::play),
    ("purges", purging::play),
    ("forgetting", peers::play),
    ("queries of operators", inspection::play),
    ("room in the outbox", backlog::play_room),
    ("unread messages", backlog::play_unread),
    ("encodings", encodings::play),
    ("copies", copies::play),
    ("failed reads", failed_reads::play),
    ("damaged long messages", failed_reads::play_long_message),
    ("copy after a crash and a purge", copy_edges::play_purge),
    ("copy of many actors", copy_edges::play_many_actors),
    ("copy of a large state", copy_edges::play_large_state),
    ("objects in memory", stored_objects::play_memory),
    ("a damaged state", stored_objects::play_damaged_state),
    ("lost location rows", stored_objects::play_lost_locations),
    ("retries of a message", retries::play),
    ("removals from the outbox", retries::play_prunes),
    ("order of firings", firing_order::play),
    ("stray packs", stray_packs::play),
    ("caches", caches::play),
    ("lists", lists::play),
    ("work behind a step", refused::play_dependent),
    ("refusals of a deleted actor", purging::play_refusals),
    ("lost packs of the log", purging::play_lost_packs),
    ("copy to a replica with steps", copy_edges::play_known_steps),
    ("late firings", room::play_late),
    ("a damaged head", stored_objects::play_damaged_head),
    ("repair of a large pack", stored_objects::play_large_pack),
    ("room for pages of letters", room::play_pages),
    ("copy from an older snapshot", copy_edges::play_older_snapshot),
    ("copy without outdated packs", copy_edges::play_outdated_packs),
    ("size of a cut", cut_sizes::play),
    ("reads of a page", failed_reads::play_page),
    ("a damaged index", index_damage::play),
    ("collections with similar names", similar_names::play),
    ("firings at the limit of reminders", refused::play_full_firing),
    ("timeout of a steady sender", retries::play_steady_sender),
    ("jitter of retries", retries::play_jitter),
    ("failed reads of changes", failed_reads::play_changes),
    ("pages of paused actors", lists::play_pages),
    ("unread messages from outside", backlog::play_outside),
    ("lost objects", stored_objects::play_lost_objects),
    ("reads during a cut", moved_objects::play),
    ("places of the objects of a stray pack", stray_packs::play_places),
    ("repeated keys", repeated_keys::play),
];

/// Simulates steps at their limits, and the queries of operators.
///
/// # Errors
/// If a limit is ignored, a refused step has an effect, or a query differs from the model.
pub fn play(seed: u64) -> Result<(), String> {
    let mut rng = Seed::from_number(seed).rng();
    EPISODES.iter().try_for_each(|(name, play)| play(&mut rng).map_err(|wrong| format!("{name}: {wrong}")))
}
