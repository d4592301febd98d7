//! The calls of clients, and how they ended.

use std::time::Duration;

use gritmesh_runtime::{FailureCode, Instant};

use crate::world::NodeIndex;

/// One call or message from a client.
#[derive(Clone, Debug)]
pub struct RecordedCall {
    /// When the client made the call. Like all instants here, this is the time of the simulator, not of a
    /// node's clock.
    pub at: Instant,
    /// The node through which the client made the call.
    pub through: NodeIndex,
    /// The id of the called actor.
    pub actor: String,
    /// The operation that the call attempts, if the actor is durable.
    pub operation: Option<u64>,
    /// How long the client waits for the answer.
    pub timeout: Duration,
    /// Whether the client does not wait for the answer.
    pub one_way: bool,
    /// Whether the call is a message that is guaranteed to run after it was accepted.
    pub kept: bool,
    /// Whether the client's node died before the call ended.
    pub abandoned: bool,
    /// For how long the node had been stalled in total before the call.
    pub stopped_before: Duration,
    /// The results that the client got for the call. More than one is a bug.
    pub ends: Vec<End>,
}

/// How and when a call ended. A correct call ends exactly once.
#[derive(Clone, Debug)]
pub struct End {
    /// The time at which the call ended.
    pub at: Instant,
    /// Time since the call was made, by the clock of the client's node.
    pub after: Duration,
    /// For how long the node was stalled during the call.
    pub stopped: Duration,
    /// The failure code, or the number that the answer contains. A durable actor returns the number of the operation
    /// that it has executed. A volatile actor returns the number of the call.
    pub outcome: Result<u64, FailureCode>,
    /// The value that a durable actor returned in addition to the number in `outcome`.
    pub value: u64,
}
