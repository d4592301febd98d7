//! The operations on pieces, and how they end.

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_runtime::NodeId;

use super::piece::{Claim, Piece};
use super::question::Holding;

/// An operation on pieces, with the nodes that it asks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PieceOperation {
    /// Store a piece on several nodes.
    Write {
        /// The piece, and the upload that it belongs to.
        claim: Claim,
        /// The canonical encoding of the piece.
        bytes: Arc<[u8]>,
        /// The holders that can be reached.
        to: Vec<NodeId>,
        /// How many holders must have the piece on disk.
        quorum: usize,
    },
    /// Read a piece from the first node that has it.
    Read {
        /// The piece to read.
        piece: Piece,
        /// The nodes to ask, in this order.
        from: Vec<NodeId>,
    },
    /// Ask which pieces some nodes have.
    Offer {
        /// The offered pieces, each with an upload that it belongs to.
        claims: Arc<[Claim]>,
        /// The nodes to ask.
        to: Vec<NodeId>,
    },
}

/// The result of a [`PieceOperation`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PieceOutcome {
    /// Enough nodes have the piece on disk.
    Written,
    /// The canonical encoding of the piece.
    Found(Arc<[u8]>),
    /// The state of each offered piece on the nodes that have answered.
    Offered(BTreeMap<NodeId, Vec<Holding>>),
    /// The operation has failed for this reason.
    Failed(ExchangeError),
}

/// Why a [`PieceOperation`] failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExchangeError {
    /// Too few holders can be reached.
    #[error("too few of the nodes that hold the piece can be reached")]
    NoQuorum,
    /// The disks of too many holders are full.
    #[error("the disks of the nodes that hold the piece are full")]
    Full,
    /// All asked nodes have answered that they lack the piece.
    #[error("no node has the piece")]
    Missing,
    /// Some nodes did not answer, and no other node has the piece.
    #[error("the nodes that hold the piece do not answer")]
    Unavailable,
}
