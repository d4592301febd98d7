//! Drills: short scenarios on a fresh cluster of whole nodes, each about one feature.
//!
//! **Problem.** The code between the machines runs uploads, deployments, scrubbers and the requests of operators. Its
//! rules matter only in one situation each, for example while a holder is down. Random faults seldom meet that
//! situation, and the invariants of a whole run say too little about the outcome.
//!
//! **Design.** A drill creates such situations on purpose, and demands what the documents promise for each. Its seed
//! draws the nodes, the actors, the order and the delays. A drill takes much longer than a small world, so only some
//! seeds run it. The modules `*_cluster` start and drive the clusters of related drills.

mod absent_types;
mod actor_queries;
mod bad_sectors;
mod bounds;
mod build_actors;
mod build_cluster;
mod build_following;
mod build_gaps;
mod build_loading;
mod build_lockers;
mod build_pairs;
mod build_pruning;
mod build_ramps;
mod build_rolling;
mod build_searches;
mod build_silence;
mod build_surveys;
mod call_rules;
mod cluster_commands;
mod copy_rates;
mod departures;
mod deployed_types;
mod disk_usage;
mod failing_actors;
mod full_disks;
mod kept_builds;
mod kept_letters;
mod large_catalog;
mod letter_cluster;
mod letter_times;
mod listing_gaps;
mod listings;
mod lost_calls;
mod node_metrics;
mod node_requests;
mod object_attachments;
mod object_cluster;
mod object_downloads;
mod object_lifetimes;
mod object_quotas;
mod object_uploads;
mod old_copies;
mod pausing;
mod piece_moves;
mod piece_repairs;
mod piece_rounds;
mod readiness;
mod release_upgrade;
mod removals;
mod repair_cluster;
mod replays;
mod restarts;
mod retention;
mod scrub_restarts;
mod scrubs;
mod skips;
mod stuck_work;
mod turn_rules;
mod unread_backlog;
mod waiting_messages;
mod worker;
mod worker_cluster;

use super::SmallWorld;

/// A default sweep of 200 seeds runs each drill about twenty times.
const RUNS_PER_HUNDRED: u32 = 10;

/// All drills.
pub(super) const DRILLS: &[SmallWorld] = &[
    drill("absent-types", absent_types::play),
    drill("actor-queries", actor_queries::play),
    drill("bad-sectors", bad_sectors::play),
    drill("build-following", build_following::play),
    drill("build-gaps", build_gaps::play),
    drill("build-loading", build_loading::play),
    drill("build-pairs", build_pairs::play),
    drill("build-pruning", build_pruning::play),
    drill("build-ramps", build_ramps::play),
    drill("build-rolling", build_rolling::play),
    drill("build-searches", build_searches::play),
    drill("build-silence", build_silence::play),
    drill("build-surveys", build_surveys::play),
    drill("call-rules", call_rules::play),
    drill("cluster-commands", cluster_commands::play),
    drill("copy-rates", copy_rates::play),
    drill("departures", departures::play),
    drill("deployed-types", deployed_types::play),
    drill("disk-usage", disk_usage::play),
    drill("failing-actors", failing_actors::play),
    drill("full-disks", full_disks::play),
    drill("kept-builds", kept_builds::play),
    drill("kept-letters", kept_letters::play),
    drill("large-catalog", large_catalog::play),
    drill("letter-times", letter_times::play),
    drill("listing-gaps", listing_gaps::play),
    drill("listings", listings::play),
    drill("lost-calls", lost_calls::play),
    drill("node-metrics", node_metrics::play),
    drill("node-requests", node_requests::play),
    drill("object-attachments", object_attachments::play),
    drill("object-downloads", object_downloads::play),
    drill("object-lifetimes", object_lifetimes::play),
    drill("object-quotas", object_quotas::play),
    drill("object-uploads", object_uploads::play),
    drill("old-copies", old_copies::play),
    drill("pausing", pausing::play),
    drill("piece-moves", piece_moves::play),
    drill("piece-repairs", piece_repairs::play),
    drill("piece-rounds", piece_rounds::play),
    drill("readiness", readiness::play),
    drill("release-upgrade", release_upgrade::play),
    drill("removals", removals::play),
    drill("replays", replays::play),
    drill("restarts", restarts::play),
    drill("retention", retention::play),
    drill("scrub-restarts", scrub_restarts::play),
    drill("scrubs", scrubs::play),
    drill("skips", skips::play),
    drill("stuck-work", stuck_work::play),
    drill("turn-rules", turn_rules::play),
    drill("unread-backlog", unread_backlog::play),
];

const fn drill(name: &'static str, play: fn(u64) -> Result<(), String>) -> SmallWorld {
    SmallWorld { name, runs_per_hundred: RUNS_PER_HUNDRED, play }
}
