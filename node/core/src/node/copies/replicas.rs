//! Finds the replicas that other nodes lack, and how much of them must still be sent.

#[cfg(any(test, feature = "worlds"))]
pub(super) mod world;

use std::cmp::Ordering;
use std::collections::BTreeMap;

use gritmesh_runtime::{Disk, NodeId, ShardId, Table, Token};
use gritmesh_shard::keys::token_range;
use gritmesh_sharding::Move;

use crate::disk_tables;
use crate::engine::Engine;
use crate::node::Node;
use crate::shard::Follower;
use crate::status::ReplicaCopy;

/// The replicas that other nodes lack, for the shards that this node leads. The result includes planned transfers that
/// still wait for other transfers.
pub(in crate::node) fn missing_replicas(node: &Node) -> BTreeMap<ShardId, Vec<ReplicaCopy>> {
    let me = node.info.node_id;
    let moves: BTreeMap<ShardId, Move> = node.machines.peek_control(|control| {
        let moves = control.placement().moves().filter(|one| one.leader == Some(me));
        moves.map(|one| (one.shard, one)).collect()
    });
    let mut missing = BTreeMap::new();
    for (shard, followers) in node.machines.peek_engines(Engine::followers).flatten() {
        let Some(tokens) = node.cluster.tokens_of(shard) else { continue };
        let is_known = |to: NodeId| to == me || followers.iter().any(|follower| follower.node == to);
        let planned = moves.get(&shard).into_iter().flat_map(|one| one.to.iter().copied());
        let planned = planned.filter(|to| !is_known(*to)).map(|to| (to, Some(Follower::NOTHING_SENT)));
        let lagging = followers.iter().filter(|follower| follower.needs_snapshot);
        let lagging = lagging.map(|follower| (follower.node, follower.unsent));
        let copy = |(to, unsent)| {
            let (percent, left_bytes) = left(&*node.environment.disk, tokens, unsent);
            ReplicaCopy { node: node.cluster.name_of(to), percent, left_bytes }
        };
        let copies: Vec<ReplicaCopy> = lagging.chain(planned).map(copy).collect();
        if !copies.is_empty() {
            missing.insert(shard, copies);
        }
    }
    missing
}

/// How much of a shard was sent, in percent, and the size of the rest, which begins at `unsent`. The state is sent
/// table by table, each in the order of the tokens.
fn left(disk: &dyn Disk, (first, last): (Token, Token), unsent: Option<(Table, Token)>) -> (u8, u64) {
    let Some((next_table, next)) = unsent else { return (100, 0) };
    let bytes_from = |table: Table, token: Token| {
        let range = token_range(token.clamp(first, last), last);
        // An error is ignored here, because the other readers of the table report it.
        disk.range_bytes(table, &range.start..&range.end).unwrap_or(0)
    };
    let (mut all_bytes, mut left_bytes) = (0, 0);
    for table in disk_tables::OF_ACTORS.into_iter().filter(|table| *table != disk_tables::HEAD) {
        let bytes = bytes_from(table, first);
        all_bytes += bytes;
        left_bytes += match table.cmp(&next_table) {
            Ordering::Less => 0,
            Ordering::Equal => bytes_from(table, next).min(bytes),
            Ordering::Greater => bytes,
        };
    }
    let percent = (all_bytes - left_bytes).saturating_mul(100).checked_div(all_bytes).unwrap_or(0);
    (percent.min(99) as u8, left_bytes)
}

#[cfg(test)]
mod tests {
    use gritmesh_runtime::Change;
    use gritmesh_testkit::MemoryDisk;

    use super::*;

    #[test]
    fn the_rows_after_the_histories_count() {
        let disk = MemoryDisk::default();
        let row =
            |table, token: u64, bytes: usize| Change::put(table, token.to_be_bytes(), vec![0; bytes - 8]);
        let answers = [1, 5].map(|token| row(disk_tables::IDEMPOTENCY_RECORD, token, 400));
        disk.apply(
            &[&[row(disk_tables::OBJECT, 1, 100), row(disk_tables::OBJECT, 5, 100)][..], &answers].concat(),
        );
        let at = |table, token| left(&disk, (Token(0), Token(9)), Some((table, Token(token))));
        assert_eq!([at(disk_tables::OBJECT, 0), at(disk_tables::OBJECT, 2)], [(0, 1000), (10, 900)]);
        assert_eq!(
            [at(disk_tables::OUTBOX, 0), at(disk_tables::IDEMPOTENCY_RECORD, 2)],
            [(20, 800), (60, 400)]
        );
        assert_eq!(left(&disk, (Token(0), Token(9)), None), (100, 0));
    }
}
