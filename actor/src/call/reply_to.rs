//! Where the answer to an encoded call goes.

use std::fmt;

use futures::channel::oneshot;
use gritmesh_runtime::{Failure, Incarnation, NodeId};

/// Where the answer to an encoded call goes.
pub enum ReplyTo {
    /// No caller waits.
    None,
    /// The answer goes to another node.
    Peer {
        /// The node on which the caller waits.
        peer: NodeId,
        /// The number that the node gave to the call.
        slot: u64,
        /// The incarnation of `peer` when it assigned `slot`. A restarted node reuses slot numbers, so the incarnation
        /// distinguishes its calls from those before the restart.
        incarnation: Incarnation,
    },
    /// The answer goes to a caller in this process.
    Local(oneshot::Sender<Result<Vec<u8>, Failure>>),
    /// The answer goes to the part of the node that delivers messages and reminders. `Ok` means that the step
    /// that processed the message is committed, regardless of the handler's answer. After a failure the
    /// message must be retried, because it may not have been processed.
    Callback(Box<dyn FnOnce(Result<Vec<u8>, Failure>) + Send>),
}

impl fmt::Debug for ReplyTo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("None"),
            Self::Peer { peer, slot, incarnation } => write!(f, "Peer({peer}, {slot}, {incarnation:?})"),
            Self::Local(_) => f.write_str("Local"),
            Self::Callback(_) => f.write_str("Callback"),
        }
    }
}
