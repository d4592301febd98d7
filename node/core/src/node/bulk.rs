//! The traffic class of bulk data: snapshots for lagging replicas, copies of damaged objects, and pieces of large
//! objects.
//!
//! Reading and hashing a chunk takes a millisecond or more. It therefore runs in a separate task, never while an
//! engine is locked.

#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::sync::Arc;

use gritmesh_runtime::{NodeId, Reads, ShardId, Token, TrafficClass};
use gritmesh_shard::{
    Cursor, Proposer, ShardStateError, TransferRequest, intact_pack, next_chunk, repair, stored_level,
};
use gritmesh_store::ObjectId;

use super::copies::Urgency;
use super::{Node, copies, history_cuts, objects};
use crate::engine::chunk_check::check;
use crate::engine::{BulkTask, Event, StreamId};
use crate::shard::ShardEvent;
use crate::wire::Bulk;

pub(super) fn received(node: &Node, from: NodeId, body: &[u8]) {
    let bulk = match Bulk::from_bytes(body) {
        Ok(bulk) => bulk,
        Err(error) => {
            node.metrics.malformed.inc();
            tracing::warn!(peer = %from.short(), %error, "an envelope cannot be decoded");
            return;
        }
    };
    match bulk {
        Bulk::Pull { shard, index, stream, up_to, request } => {
            let stream_id = StreamId { shard: ShardId(shard), index, stream };
            match TransferRequest::decode(request.into()) {
                Ok(request) => {
                    node.machines.tell_shard(
                        stream_id.shard,
                        ShardEvent::SnapshotRequested { from, stream_id, up_to, request },
                    );
                }
                Err(error) => {
                    node.metrics.bad_transfers.inc();
                    tracing::warn!(peer = %from.short(), %error, "a request for a snapshot cannot be decoded");
                }
            }
        }
        Bulk::More { shard, index, stream, up_to } => {
            let stream_id = StreamId { shard: ShardId(shard), index, stream };
            node.machines.tell_shard(stream_id.shard, ShardEvent::ChunksRequested { from, stream_id, up_to });
        }
        Bulk::Chunk { shard, index, stream, number, chunk } => {
            let stream_id = StreamId { shard: ShardId(shard), index, stream };
            node.metrics.transferred_bytes.inc_by(chunk.len() as u64);
            node.machines.tell_engine(stream_id.shard, Event::Chunk { from, stream_id, number, chunk });
        }
        Bulk::Gone { shard, index } => {
            let shard = ShardId(shard);
            node.machines.tell_engine(shard, Event::SnapshotGone { from, shard, index });
        }
        Bulk::Fetch { shard, token, id } => fetch(node, from, shard, token, id),
        Bulk::Found { shard, token, id, pack } => found_object(node, from, shard, token, id, &pack),
        Bulk::Ask { number, question } => objects::asked(node, from, number, (*question).into()),
        Bulk::Tell { number, answer } => {
            let answer = (*answer).into();
            node.machines.tell_objects(crate::objects::Event::Answered { from, number, answer });
        }
    }
}

/// Runs the work in a separate task: it takes a millisecond or more, and would otherwise delay the actor calls on the
/// engine's thread. Sending and receiving snapshot chunks is throttled by the [rate limit of copies](copies).
pub(super) fn run(node: &Arc<Node>, task: BulkTask) {
    let weak = Arc::downgrade(node);
    node.environment.spawn.spawn(Box::pin(async move {
        let Some(node) = weak.upgrade() else { return };
        match task {
            BulkTask::SendChunk { to, stream_id, sender, number, request, cursor, snapshot, verify } => {
                let (body, next) =
                    read_chunk(&node, to, stream_id, number, (&*snapshot, verify), (&request, &cursor));
                // Drop the snapshot before the wait: a stopping node cannot release its data directory
                // while a snapshot exists.
                drop(snapshot);
                // A chunk with `verify` is urgent, so this node sends it without the default rate limit. `verify` is
                // set after a failed attempt, or if this replica has found damage. The receiver treats only a restarted
                // transfer as urgent, so in the second case it still throttles while it is busy.
                let urgency = Urgency::of_chunk(verify);
                copies::wait_to_send(&node, body.len(), urgency).await;
                node.peers.send(TrafficClass::Bulk, to, &body);
                node.machines.tell_shard(stream_id.shard, ShardEvent::ChunkSent { to, sender, next });
            }
            BulkTask::Check { shard, pull, assembly, chunk } => {
                let (bytes, urgency) =
                    (chunk.as_ref().map(Vec::len), Urgency::of_chunk(assembly.is_restarted()));
                let result = Box::new(check(*assembly, chunk, &*node.environment.disk));
                if let Some(bytes) = bytes {
                    copies::wait_to_receive(&node, bytes, urgency).await;
                }
                node.machines.tell_engine(shard, Event::Checked { shard, pull, result });
            }
            BulkTask::CheckHistory { actor, newest } => {
                drop(node);
                history_cuts::check_busy(&weak, &actor, newest).await;
            }
            BulkTask::PlanCut { shard, actor, plan, steps, kept, now_unix_ms } => {
                drop(node);
                history_cuts::cut(weak, (shard, plan), (actor, steps), kept, now_unix_ms).await;
            }
        }
    }));
}

/// Reads a chunk. Returns the message with the chunk, and the position of the next chunk, if there is one.
fn read_chunk(
    node: &Node,
    to: NodeId,
    StreamId { shard, index, stream }: StreamId,
    number: u32,
    (snapshot, verify): (&dyn Reads, bool),
    (request, cursor): (&TransferRequest, &Cursor),
) -> (Vec<u8>, Option<Cursor>) {
    let limits = &node.options.limits.shard.transfer;
    let chunk = stored_level(snapshot, shard).and_then(|level| {
        let chunk = next_chunk(snapshot, request, cursor, verify, limits)?;
        Ok(chunk.with_level(level))
    });
    let (bulk, next) = match chunk {
        Ok(chunk) => {
            let bytes = chunk.encode();
            (Bulk::Chunk { shard: shard.0, index, stream, number, chunk: bytes }, chunk.next)
        }
        Err(error) => {
            node.metrics.bad_transfers.inc();
            tracing::warn!(peer = %to.short(), %shard, %error, "a chunk of a snapshot cannot be sent");
            // Before its first commit, a leader may list steps whose packs were cut. That commit replaces its snapshots.
            let is_early = || node.machines.shards_here().get(&shard).is_none_or(|here| !here.leads);
            match error.damage() {
                Some(_) if matches!(error, ShardStateError::Damaged { missing: true, .. }) && is_early() => {}
                Some(damage) => node.damaged(damage),
                None if error.is_damage() => {
                    node.machines.tell_shard(shard, ShardEvent::RecordsDamaged(error.to_string()));
                }
                None => node.machines.tell_shard(shard, ShardEvent::ChunkUnreadable { to }),
            }
            (Bulk::Gone { shard: shard.0, index }, None)
        }
    };
    (bulk.to_bytes(), next)
}

/// Handles the request of a peer that has lost an object. Sends this node's copy if the copy is intact.
fn fetch(node: &Node, to: NodeId, shard: u32, token: u64, id: [u8; 32]) {
    let object = ObjectId::from_bytes(id);
    match intact_pack(&*node.environment.disk, Token(token), &object) {
        Ok(pack) => {
            let found = Bulk::Found { shard, token, id, pack: pack.to_vec() };
            node.peers.send(TrafficClass::Bulk, to, &found.to_bytes());
        }
        Err(error) => {
            tracing::debug!(%object, %error, "this node cannot read an object that a peer requests");
        }
    }
}

fn found_object(node: &Node, from: NodeId, shard: u32, token: u64, id: [u8; 32], pack: &[u8]) {
    let object = ObjectId::from_bytes(id);
    match repair(&*node.environment.disk, Token(token), &object, pack) {
        Ok(rows) => {
            tracing::info!(%object, peer = %from.short(), "an object was repaired");
            node.machines.tell_shard(ShardId(shard), ShardEvent::ObjectRepaired(rows));
        }
        Err(error) => {
            node.metrics.bad_transfers.inc();
            tracing::warn!(peer = %from.short(), %object, %error, "a peer sent a damaged object");
        }
    }
}
