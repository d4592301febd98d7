//! Draws limits as the world did when its pinned seeds were found, so that these seeds still mean the same runs.

use gritmesh_runtime::{LimitSet, Rng};
use gritmesh_testkit::pick;

use crate::limits::NodeLimits;

/// The limits that existed then. Do not add new ones: each would shift all later draws.
const NAMES: &str = "
    actor.idle_after actor.inline_links actor.mailbox actor.outstanding actor.turns_at_once actor.waiting_queries
    backoff.max backoff.min backoff.route_max builds.again builds.answer builds.answered_for builds.answers
    builds.argument_bytes builds.asked builds.hand_over_every builds.kept builds.kept_heard_for builds.looking
    calls.absent_peers calls.delivery calls.hops calls.out_of_order calls.parked calls.parked_bytes calls.pending
    calls.redirects control.told_directly copies.busy_bytes copies.busy_calls cut.again cut.command_bytes
    cut.look_after_steps cut.look_every cut.looked_at cut.looked_at_once cut.planned cut.planned_short cut.purges
    cut.searched_objects cut.searched_steps cut.short_bytes cut.short_steps cut.steps cut.steps_kept
    cut.steps_meanwhile cut.unneeded delivery.bodies_per_pair delivery.bodies_per_shard
    delivery.body_bytes_per_shard delivery.early_max delivery.early_min delivery.loads_per_shard
    delivery.prune_after delivery.prune_again delivery.prune_at delivery.resend_max delivery.resend_min
    delivery.route_burst delivery.route_burst_every delivery.window deployments.activation deployments.answer
    deployments.ask_every deployments.bundle_bytes deployments.fetches deployments.stragglers driver.batch_events
    driver.deferred engine.answers_kept_min engine.backlog_timeout engine.backlog_window engine.damage_told_every
    engine.entry_bytes engine.full_heard_for engine.full_pause engine.further_looks engine.hand_over
    engine.lazy_keys engine.looks_per_second engine.overloaded_pause engine.portion engine.refused engine.retry_max
    engine.retry_min engine.rows_per_look engine.turn engine.turn_every engine.waiting exchange.again
    exchange.answer_time exchange.offer_time exchange.read_time exchange.write_time exchange.writes
    history.answers_before_look history.letters history.letters_bytes history.peers_kept history.recent_bytes
    history.steps_before_look membership.called_at_once membership.called_in_a_row membership.compare_period
    membership.listed membership.packet_bytes membership.remembered membership.serve_pause membership.small_members
    membership.told membership.types_asked membership.unmet membership.unmet_remembered membership.version_memory
    membership.young objects.cache_bytes objects.check_every objects.expected objects.expected_for
    objects.held_bytes objects.kept objects.needed objects.offered objects.others objects.round_again
    objects.round_every objects.round_pause objects.settled_after objects.transfers objects.upload_time
    objects.window objects.write_bytes objects.writes outbox.exceeded_every outbox.per_pair outbox.per_sender
    placement.asked_by_all placement.busy_copy_interval placement.greeted placement.left placement.move_patience
    placement.moves_at_once placement.needed placement.needed_for placement.repeat_after placement.table_interval
    pulls.again pulls.asks pulls.held_bytes pulls.kept pulls.load_again pulls.load_bytes pulls.parts pulls.views
    read.pairs_at_once read.portion_bytes read.rows_at_first reminders.firings_per_actor reminders.firings_per_shard
    reminders.letters_per_shard reminders.retries_per_shard reminders.silence replica.ask_after_elections
    replica.caught_up_entries replica.committed_bytes replica.cut_entries replica.hibernate_after replica.inflight
    replica.kept_bytes replica.kept_entries replica.kept_while_pulling replica.learned replica.message_bytes
    replica.offer_again_elections replica.parked replica.rounds replica.uncommitted_bytes scrub.found
    scrub.look_every scrub.page_pause scrub.pieces scrub.recent scrub.repair_time scrub.round_every
    scrub.searched_steps scrub.store_every state.heads_kept state.pairs_kept state.point_deletes
    transfer.chunk_bytes transfer.first_objects transfer.objects transfer.scan_rows transfer.scanned_steps
    transfer.window_heads";

/// Draws these limits one after the other from the world's generator. Newer limits keep their production values.
pub(super) fn shrink_in_sequence(rng: &mut Rng, limits: &mut NodeLimits, probability: f64) {
    limits.each(&mut |limit| {
        if NAMES.split_whitespace().any(|name| name == limit.name) && rng.chance(probability) {
            assert!(limit.value.read(pick(rng, limit.small)), "a small value of {} is valid", limit.name);
        }
    });
}
