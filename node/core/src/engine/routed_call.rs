//! A call on its way to its actor.

use gritmesh_actor::Envelope;
use gritmesh_runtime::{Incarnation, NodeId};

/// A call that is being routed.
#[derive(Debug)]
pub(crate) struct RoutedCall {
    pub(crate) envelope: Envelope,
    pub(crate) attempts: u32,
    /// The number of times that the call was sent from one node to another.
    pub(crate) hops: u8,
    /// Whether the call came from a node that cannot reach the call's destination.
    pub(crate) relayed: bool,
    /// The peer that sent the call, if it is not from this node.
    pub(crate) from: Option<Caller>,
    /// If an administrative call waits for the disk: the last entry that its shard's log had when the wait began.
    pub(crate) awaited: Option<u64>,
}

/// Identifies a call that a peer sent to this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    pub(crate) peer: NodeId,
    pub(crate) slot: u64,
    pub(crate) incarnation: Incarnation,
}

impl From<Envelope> for RoutedCall {
    /// Converts a call from this node.
    fn from(envelope: Envelope) -> Self {
        Self { envelope, attempts: 0, hops: 0, relayed: false, from: None, awaited: None }
    }
}
