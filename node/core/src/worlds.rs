//! Simulated worlds that contain one kind of machine each. A run of one seed takes milliseconds.

mod engines;
mod envelopes;
mod expressions;
mod parts;
mod reports;

pub use crate::control::world::play as play_control;
pub use crate::driver::world::play as play_drivers;
pub use crate::duplicate_filter::world::play as play_duplicates;
pub use crate::engine::recovery::world::play as play_backlog_reads;
pub use crate::engine::router::world::play as play_router;
pub use crate::engine::write_behind::world::play as play_write_behind;
pub use crate::node::builds::world::play as play_other_builds;
pub use crate::node::bulk::world::check_snapshot_traffic;
pub use crate::node::copies::world::play as play_copies;
pub use crate::node::deployments::world::play as play_deployed_builds;
pub use crate::node::deployments::world::probes::{
    begin_search, check_members_ahead, check_offers, check_refusals, with_first_level, with_unknown_leaders,
};
pub use crate::node::deployments::world::promises::{
    check_lease, check_lost_bundle, check_lost_methods, check_older_stuck_request, check_waits_for_build,
    disturb_volatile, evict_all_as_foreign, has_decider_in_memory, has_in_memory, needed_voters,
};
pub use crate::node::history_cuts::world::{check_pages_of_round, check_refused_cut};
pub use crate::node::operator_world::{
    check_answers, paces_copies, play as play_operator_parts, timer_overdue_by, with_member_down,
    with_older_member,
};
pub use crate::node::outside::world::check_refused_letters;
pub use crate::node::paused_types::world::play as play_type_pauses;
pub use crate::node::purges::world::{confirmed_at, try_purge};
pub use crate::node::scrubber::world::{
    check_successors, play as play_scrub_progress, scrub_piece, scrub_with_errors,
};
pub use crate::objects::catalog::world::play as play_catalog;
pub use crate::objects::client_world::play as play_piece_client;
pub use crate::objects::request_world::play as play_piece_requests;
pub use crate::objects::world::play as play_holder;
pub use crate::passivation::world::play as play_passivation;
pub use crate::requests::world::play as play_requests;
pub use crate::shard::audit::commits_world::play as play_commits;
pub use crate::shard::outputs::cuts::world::play as play_cuts;
pub use crate::shard::time::world::play as play_shard_time;
pub use engines::episodes::play as play_episodes;
pub use engines::play as play_engines;
pub use envelopes::{forged_answers, forged_message, play as play_envelopes};
pub use expressions::play as play_expressions;
pub use parts::play as play_node_parts;
