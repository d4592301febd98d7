//! Answers requests about pieces, from peers and from this node itself.

use std::collections::BTreeSet;
use std::sync::Arc;

use gritmesh_runtime::{DiskError, NodeId, Reads, TrafficClass};
use gritmesh_store::exchange::{Answer, Claim, Piece, PieceOperation, PieceOutcome, Question};
use gritmesh_store::{ObjectId, ObjectKind};

use super::places::{other_nodes, places};
use crate::disk_tables;
use crate::node::{Node, counts};
use crate::objects::{Event, claim_key, claims_of, piece_key, read_claim};
use crate::watcher::ObjectMark;
use crate::wire::Bulk;

/// Handles a request about pieces. Pieces are read on the calling thread, so a peer's requests are answered
/// one after the other.
pub(in crate::node) fn asked(node: &Node, from: NodeId, number: u64, question: Question) {
    match question {
        Question::Store { claim, bytes } => {
            if from != node.info.node_id && ObjectId::of(ObjectKind::Blob, &bytes) != claim.piece.id {
                node.metrics.malformed.inc();
                tracing::warn!(peer = %from.short(), "a node sent a piece whose hash is wrong");
                return reply(node, from, number, Answer::Busy);
            }
            node.machines.tell_objects(Event::Store { from, number, claim, bytes });
        }
        Question::Offer { claims } => {
            let unreadable = unreadable(node, from, &claims);
            node.machines.tell_objects(Event::Offer { from, number, claims, unreadable });
        }
        Question::Read { piece } => reply(node, from, number, read(node, &piece)),
    }
}

/// Reads offered pieces, and returns those of which this node has no intact copy.
///
/// The offering node relies on the answer: an upload does not send a confirmed piece, and a node that is not a holder
/// deletes its own copy. So this node reads each piece before it confirms it. The exception is an offer from a holder
/// whose claim is already stored here. Holders offer their pieces to each other every hour and keep their copies, so
/// that read is skipped. If such a piece is lost here, the scrubber detects that.
fn unreadable(node: &Node, from: NodeId, claims: &[Claim]) -> BTreeSet<Piece> {
    let is_known = |claim: &Claim| {
        places(node, &claim.piece).holders.contains(&from)
            && matches!(node.environment.disk.get(disk_tables::PIECE, &claim_key(claim)), Ok(Some(_)))
    };
    let pieces: BTreeSet<&Piece> =
        claims.iter().filter(|claim| !is_known(claim)).map(|claim| &claim.piece).collect();
    pieces.into_iter().filter(|piece| !matches!(read(node, piece), Answer::Found { .. })).cloned().collect()
}

/// Sends an answer to the node that has asked.
pub(in crate::node) fn reply(node: &Node, to: NodeId, number: u64, answer: Answer) {
    if to == node.info.node_id {
        return node.machines.tell_objects(Event::Answered { from: to, number, answer });
    }
    let body = Bulk::Tell { number, answer: Box::new((&answer).into()) }.to_bytes();
    node.peers.send(TrafficClass::Bulk, to, &body);
}

/// Reads a piece from the disk of this node. A piece that is damaged, or of which only the claims are left, counts as
/// missing and is replaced.
pub(super) fn read(node: &Node, piece: &Piece) -> Answer {
    match node.environment.disk.get(disk_tables::PIECE, &piece_key(piece)) {
        Ok(None) => {
            if is_lost(&*node.environment.disk, piece) {
                restore(node, piece);
            }
            Answer::Missing
        }
        Ok(Some(bytes)) => {
            let id = ObjectId::of(ObjectKind::Blob, &bytes);
            if id != piece.id {
                restore(node, piece);
                return Answer::Missing;
            }
            Answer::Found { id, bytes: bytes.into() }
        }
        Err(error) => {
            if error.is_damage() {
                restore(node, piece);
                return Answer::Missing;
            }
            tracing::warn!(object = %piece.id, %error, "a piece of a large object cannot be read");
            Answer::Busy
        }
    }
}

/// Checks a piece on the disk of this node, and returns the number of bytes that were read. If the piece is damaged or
/// lost, this begins its repair and returns `None`. It also returns `None` if the disk fails to read it.
pub(in crate::node) fn check(node: &Node, piece: &Piece) -> Option<usize> {
    match read(node, piece) {
        Answer::Found { bytes, .. } => Some(bytes.len()),
        Answer::Missing if !matches!(claim_of(&*node.environment.disk, piece), Ok(None)) => None,
        Answer::Busy => None,
        _ => Some(0),
    }
}

/// Replaces a damaged or lost piece with the copy of another node. That node may find that its copy is damaged, too,
/// and then asks this node in turn. To break this loop, a piece is not repaired again for some time.
fn restore(node: &Node, piece: &Piece) {
    if !node.transfers.repairs.lock().insert(piece.clone()) {
        return;
    }
    node.metrics.damaged.inc();
    tracing::warn!(object = %piece.id, "a piece of a large object is damaged or lost");
    let (weak, piece) = (node.machines.weak_node(), piece.clone());
    let (clock, spawn) = (Arc::clone(&node.environment.clock), Arc::clone(&node.environment.spawn));
    let pause = node.options.limits.objects.round_again;
    node.environment.spawn.spawn(Box::pin(async move {
        if let Some(node) = weak.upgrade() {
            repair(&node, &piece).await;
        }
        spawn.sleep_until(clock.now() + pause).await;
        if let Some(node) = weak.upgrade() {
            node.transfers.repairs.lock().remove(&piece);
        }
    }));
}

async fn repair(node: &Node, piece: &Piece) {
    let claim = match claim_of(&*node.environment.disk, piece) {
        Ok(Some(claim)) => claim,
        Ok(None) => return,
        Err(error) => {
            return tracing::warn!(object = %piece.id, %error, "the claims on a piece cannot be read");
        }
    };
    let me = node.info.node_id;
    let mut from = places(node, piece).holders;
    from.extend(other_nodes(node, piece));
    from.retain(|holder| *holder != me);
    let read = node.machines.begin_operation(PieceOperation::Read { piece: piece.clone(), from }).await;
    let Ok(PieceOutcome::Found(bytes)) = read else {
        let Piece { id, tenant } = piece;
        return tracing::warn!(object = %id, %tenant, "no node has sent an intact copy of a piece");
    };
    let write = PieceOperation::Write { claim, bytes, to: vec![me], quorum: 1 };
    if node.machines.begin_operation(write).await == Ok(PieceOutcome::Written) {
        node.metrics.repaired.inc();
        counts::reach_object(node, ObjectMark::RepairsPiece);
        tracing::info!(object = %piece.id, "a piece of a large object was repaired");
    }
}

/// Whether a piece is lost: it has a claim, but is not on the disk. The caller did not find the piece, but the piece
/// and its first claim may have arrived together since then. So this function reads the piece again.
fn is_lost(disk: &dyn Reads, piece: &Piece) -> bool {
    matches!(claim_of(disk, piece), Ok(Some(_)))
        && matches!(disk.get(disk_tables::PIECE, &piece_key(piece)), Ok(None))
}

fn claim_of(disk: &dyn Reads, piece: &Piece) -> Result<Option<Claim>, DiskError> {
    let range = claims_of(piece);
    let rows = disk.scan(disk_tables::PIECE, &range.start..&range.end, 1)?;
    Ok(rows.first().and_then(|(key, _)| read_claim(key)))
}
