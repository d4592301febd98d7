//! The node's metrics that are computed when they are read.

use gritmesh_runtime::{Reads, Token};
use gritmesh_shard::{ShardStateError, all_dead_letters, paused_actors};

use super::disk_usage::tenants::measure_tenants;
use super::paused_types::is_marker;
use super::{Node, copies, disk_usage, readiness, scrubber};
use crate::engine::Engine;
use crate::metrics::{KindLabel, raise_to};

/// The maximum number of rows that are counted for a metric, such as dead letters. A thousand already indicate
/// a problem, so the exact number does not matter.
const ROWS_COUNTED_MAX: usize = 1000;

/// All metrics in the text format of Prometheus. Some of them are computed now.
pub(super) fn text(node: &Node) -> String {
    let (metrics, machines) = (&node.metrics, &node.machines);
    metrics.actors.set(node.hosting.directory().len() as i64);
    metrics.ready.set(i64::from(readiness::check(node).ready));
    let (pending, parked) = machines.waiting_calls();
    metrics.calls_pending.set(pending as i64);
    metrics.calls_parked.set(parked as i64);
    let here = machines.shards_here();
    metrics.shards_serving.set(here.values().filter(|own| own.serves).count() as i64);
    metrics.replicas.set(here.len() as i64);
    metrics.damaged_replicas.set(machines.damaged_replicas().len() as i64);
    metrics.replicas_standing_aside.set(machines.peek_engines(Engine::standing_aside).sum::<usize>() as i64);
    metrics.messages_pending.set(machines.peek_engines(Engine::messages_pending).sum::<u64>() as i64);
    metrics.replica_lag.set(machines.peek_engines(Engine::replica_lag).max().unwrap_or(0) as i64);
    let tokens = node.cluster.tokens_led(&here);
    let paused = rows_of(node, &tokens, |reads, tokens, limit| {
        let mut paused = paused_actors(reads, tokens, limit)?;
        paused.retain(|(actor, _)| !is_marker(actor));
        Ok(paused)
    });
    metrics.paused_actors.set(paused);
    let from_outside = machines.peek_engines(Engine::letters_from_outside).sum::<usize>();
    let letters = rows_of(node, &tokens, |reads, tokens, limit| all_dead_letters(reads, tokens, limit));
    metrics.letters.set((letters + from_outside as i64).min(ROWS_COUNTED_MAX as i64));
    let (moves, counters, malformed) = machines.peek_control(|control| {
        let moves = control.placement().moves().filter(|one| one.leader == Some(node.info.node_id));
        (moves.count(), control.membership_counters(), control.malformed())
    });
    metrics.moves.set(moves as i64);
    let disk_full = node.environment.disk.space().is_some_and(|space| space.is_full());
    metrics.disk_full.set(i64::from(disk_full));
    for (kind, bytes) in disk_usage::by_kind(&*node.environment.disk) {
        metrics.disk_data.get_or_create(&KindLabel { kind }).set(bytes as i64);
    }
    measure_tenants(node);
    let copies = copies::status(node);
    metrics.storage.copy_limit.set(copies.limit_per_second.unwrap_or(0) as i64);
    metrics.storage.bytes_to_copy.set(copies.replica_bytes.saturating_add(copies.piece_bytes) as i64);
    if let Some(progress) = scrubber::stored_progress(node) {
        metrics.last_scrub.set((progress.completed_ms / 1000) as i64);
        metrics.unrepaired.set(progress.unrepaired as i64);
    }
    raise_to(&metrics.malformed_gossip, malformed + counters.malformed);
    raise_to(&metrics.stalls, counters.stalls);
    raise_to(&metrics.rejoins, counters.rejoins);
    metrics.to_text()
}

/// Counts the actors' rows in `tokens`. These are the token ranges of the shards that this node leads, so the
/// sum over all nodes counts each row once.
fn rows_of<T>(
    node: &Node,
    tokens: &[(Token, Token)],
    read: impl Fn(&dyn Reads, (Token, Token), usize) -> Result<Vec<T>, ShardStateError>,
) -> i64 {
    let mut counted = 0;
    for tokens in tokens {
        // An error is ignored here, because the other readers of these rows report it.
        let rows = read(&*node.environment.disk, *tokens, ROWS_COUNTED_MAX - counted);
        counted += rows.map_or(0, |rows| rows.len());
    }
    counted as i64
}
