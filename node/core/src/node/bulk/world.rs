//! Checks what the traffic of snapshots makes a running node tell its engines.
//!
//! The worlds of the engines replace this layer. In a cluster, timeouts and retries hide most of its mistakes.

use gritmesh_runtime::{Change, NodeId, Rng, ShardId};
use gritmesh_shard::keys::token_range;
use gritmesh_shard::{Cursor, TransferRequest};
use gritmesh_testkit::MemoryDisk;

use super::{read_chunk, received};
use crate::disk_tables;
use crate::engine::{Event, StreamId};
use crate::node::Node;
use crate::shard::ShardEvent;
use crate::wire::Bulk;

/// Checks each replica of a node, without changing it.
///
/// # Panics
/// If a message does not reach its engine unchanged, or a missing pack is handled wrongly.
pub fn check_snapshot_traffic(node: &Node, rng: &mut Rng) {
    for (shard, role) in node.machines.shards_here() {
        check_messages(node, shard, rng);
        check_missing_pack(node, shard, role.leads);
    }
}

fn check_messages(node: &Node, ShardId(shard): ShardId, rng: &mut Rng) {
    let (peer, index, stream) = (NodeId([7; 32]), rng.next_u64(), rng.next_u64());
    let count = 1 + rng.below(100) as u32;
    for sent in [
        Bulk::More { shard, index, stream, up_to: count },
        Bulk::Chunk { shard, index, stream, number: count, chunk: vec![1, 2, 3] },
        Bulk::Gone { shard, index },
    ] {
        let events = node.machines.intercept(ShardId(shard), || received(node, peer, &sent.to_bytes()));
        let told: Vec<_> = events.into_iter().map(message_of).collect();
        assert_eq!(told, [Some((peer, sent))], "what an engine learns of a message about a snapshot");
    }
}

/// The message that an event reports, with its sender.
fn message_of(event: Event) -> Option<(NodeId, Bulk)> {
    Some(match event {
        Event::Shard(shard, ShardEvent::ChunksRequested { from, stream_id, up_to }) => {
            (from, Bulk::More { shard: shard.0, index: stream_id.index, stream: stream_id.stream, up_to })
        }
        Event::Chunk { from, stream_id: StreamId { shard, index, stream }, number, chunk } => {
            (from, Bulk::Chunk { shard: shard.0, index, stream, number, chunk })
        }
        Event::SnapshotGone { from, shard, index } => (from, Bulk::Gone { shard: shard.0, index }),
        _ => return None,
    })
}

/// A snapshot that lacks a pack is gone. Only an established leader knows that the pack was not cut, and has it
/// repaired.
fn check_missing_pack(node: &Node, shard: ShardId, leads: bool) {
    let Some(tokens) = node.cluster.tokens_of(shard) else { return };
    let range = token_range(tokens.0, tokens.1);
    let heads = node.environment.disk.scan(disk_tables::HEAD, &range.start..&range.end, 1);
    let Some((key, head)) = heads.expect("the disk is healthy").pop() else { return };
    let snapshot = MemoryDisk::read_only();
    snapshot.apply(&[Change::put(disk_tables::HEAD, key, head)]);
    let request = TransferRequest { tokens, cursor: Cursor::first(tokens), heads: Vec::new(), end: None };
    let (to, stream_id) = (NodeId([7; 32]), StreamId { shard, index: 1, stream: 1 });
    let events = node.machines.intercept(shard, || {
        let (body, _) = read_chunk(node, to, stream_id, 0, (&snapshot, true), (&request, &request.cursor));
        let gone = Bulk::Gone { shard: shard.0, index: 1 };
        assert_eq!(Bulk::from_bytes(&body).ok(), Some(gone), "the chunk of a snapshot that lacks a pack");
    });
    let is_repaired = matches!(events[..], [Event::Shard(_, ShardEvent::ObjectDamaged(_))]);
    assert_eq!(is_repaired, leads, "whether a replica has a pack repaired that its snapshot lacks");
}
