//! Reads a piece from its holders, or from the nodes that may have held it before.

use std::sync::Arc;

use futures::channel::oneshot;
use futures::future::join_all;
use gritmesh_store::exchange::{ExchangeError, Piece, PieceOperation, PieceOutcome};

use super::places::{can_ask_all, other_nodes, places};
use crate::node::{Node, counts};
use crate::objects::LargeObjectError;
use crate::watcher::ObjectMark;

/// A piece that is being read.
pub(super) struct PieceRead {
    node: Arc<Node>,
    piece: Piece,
    outcome: Reading,
}

enum Reading {
    Cached(Arc<[u8]>),
    Asked(oneshot::Receiver<PieceOutcome>),
}

/// A piece that none of its holders has sent.
pub(super) struct NotHeld {
    node: Arc<Node>,
    piece: Piece,
    /// Whether all holders lack the piece, and all other nodes that may have it can be asked.
    is_missing: bool,
}

impl PieceRead {
    /// Begins to read a piece.
    pub(super) fn begin(node: Arc<Node>, piece: Piece) -> Self {
        let cached = node.transfers.cache.lock().get(&piece);
        let outcome = match cached {
            Some(bytes) => Reading::Cached(bytes),
            None => {
                let from = places(&node, &piece).nearest_first(&node, &piece);
                Reading::Asked(
                    node.machines.begin_operation(PieceOperation::Read { piece: piece.clone(), from }),
                )
            }
        };
        Self { node, piece, outcome }
    }

    /// Waits for the piece. Its hash has been checked.
    pub(super) async fn finish(self) -> Result<Arc<[u8]>, LargeObjectError> {
        match self.ask_holders().await {
            Ok(bytes) => Ok(bytes),
            Err(not_held) => not_held.ask_others().await,
        }
    }

    /// Like [`Self::finish`], but asks only the holders of the piece.
    pub(super) async fn ask_holders(self) -> Result<Arc<[u8]>, NotHeld> {
        let Self { node, piece, outcome } = self;
        let outcome = match outcome {
            Reading::Cached(bytes) => return Ok(bytes),
            Reading::Asked(outcome) => outcome.await,
        };
        if let Ok(PieceOutcome::Found(bytes)) = outcome {
            keep(&node, piece, &bytes);
            return Ok(bytes);
        }
        // `Missing` means only that the reachable holders lack the piece. Even a majority of the holders proves
        // nothing, because they may have got the shard after the piece was written.
        let is_missing =
            outcome == Ok(PieceOutcome::Failed(ExchangeError::Missing)) && can_ask_all(&node, &piece);
        Err(NotHeld { node, piece, is_missing })
    }
}

impl NotHeld {
    /// Reads the piece from the nodes that are not its holders. After a shard has moved, its pieces are on the previous
    /// nodes for some time.
    pub(super) async fn ask_others(self) -> Result<Arc<[u8]>, LargeObjectError> {
        let Self { node, piece, is_missing } = self;
        let others = other_nodes(&node, &piece);
        let reads = others.chunks(node.options.limits.objects.others.max(1)).map(|from| {
            node.machines.begin_operation(PieceOperation::Read { piece: piece.clone(), from: from.to_vec() })
        });
        let mut lack_it = true;
        for outcome in join_all(reads).await {
            if let Ok(PieceOutcome::Found(bytes)) = outcome {
                counts::reach_object(&node, ObjectMark::FetchesMovedPiece);
                keep(&node, piece, &bytes);
                return Ok(bytes);
            }
            lack_it &= outcome == Ok(PieceOutcome::Failed(ExchangeError::Missing));
        }
        let id = piece.id;
        if !is_missing || !lack_it {
            return Err(LargeObjectError::Unavailable { piece: id });
        }
        // The piece may have moved since the holders were asked: a former holder deletes its copy once they have it.
        match PieceRead::begin(node, piece).ask_holders().await {
            Ok(bytes) => Ok(bytes),
            Err(Self { is_missing: true, .. }) => Err(LargeObjectError::Missing { id: id.to_string() }),
            Err(_) => Err(LargeObjectError::Unavailable { piece: id }),
        }
    }
}

/// Keeps a piece in memory, unless this node has it on disk.
fn keep(node: &Node, piece: Piece, bytes: &Arc<[u8]>) {
    if !places(node, &piece).holders.contains(&node.info.node_id) {
        node.transfers.cache.lock().insert(piece, Arc::clone(bytes));
    }
}
