//! The events and effects of an [`Exchange`](super::Exchange).

use gritmesh_runtime::NodeId;

use super::operation::{PieceOperation, PieceOutcome};
use super::question::{Answer, Question};

/// Events of an [`Exchange`](super::Exchange).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Begin an operation. The caller numbers its operations, and uses no number twice.
    Begin {
        /// The number by which later events and effects name the operation.
        number: u64,
        /// The operation, with the nodes that it may ask.
        operation: PieceOperation,
    },
    /// A node has answered a request of an operation.
    Answered {
        /// The node that has answered.
        from: NodeId,
        /// The number of the operation that sent the request.
        number: u64,
        /// The node's answer to the request.
        answer: Answer,
    },
    /// The connection to a node is lost. Its answers will not arrive.
    Lost(NodeId),
    /// Time has passed.
    Tick,
}

/// Effects of an [`Exchange`](super::Exchange).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send a request to a node, which may be the local node.
    Ask {
        /// The node to ask.
        to: NodeId,
        /// The number of the operation that needs the answer.
        number: u64,
        /// The request to send.
        question: Question,
    },
    /// The operation with this number has ended.
    Done {
        /// The number of the operation.
        number: u64,
        /// How the operation has ended. The caller that began it needs this outcome.
        outcome: PieceOutcome,
    },
}
