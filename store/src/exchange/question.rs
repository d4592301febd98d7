//! The requests and answers that nodes exchange about pieces.

use std::sync::Arc;

use super::piece::{Claim, Piece};
use crate::id::ObjectId;

/// A request from one node to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// Store a piece for a claim.
    Store {
        /// The piece, and the upload that it belongs to.
        claim: Claim,
        /// The canonical encoding of the piece.
        bytes: Arc<[u8]>,
    },
    /// Store these claims for the pieces that you have, and say which pieces you lack.
    Offer {
        /// The claims, each with the piece that it concerns.
        claims: Arc<[Claim]>,
    },
    /// Send a piece.
    Read {
        /// The piece to send.
        piece: Piece,
    },
}

/// The answer to a [`Question`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The piece is on disk.
    Stored,
    /// The state of each offered piece.
    Offered(Vec<Holding>),
    /// The bytes that the node has for the requested piece.
    Found {
        /// The hash of the bytes. The node that receives the answer computes it.
        id: ObjectId,
        /// The bytes as they are on the node's disk. They may be damaged.
        bytes: Arc<[u8]>,
    },
    /// The node does not have the piece.
    Missing,
    /// The disk of the node is full.
    Full,
    /// The node cannot answer now.
    Busy,
}

/// Whether a node has an offered piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holding {
    /// The piece and the claim are on disk.
    Has,
    /// The node lacks the piece, and the asking node should send it.
    Lacks,
    /// The node lacks the piece, but the asking node should not send it. For example, another node is already
    /// sending the piece, or the disk is full.
    Expects,
}
