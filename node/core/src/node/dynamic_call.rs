//! Calls that name their method with a string.

use std::time::Duration;

use gritmesh_actor::Principal;
use gritmesh_runtime::{ActorAddress, Failure};

/// A call without Rust types, from HTTP or the command line.
#[derive(Clone, Debug)]
pub struct DynamicCall {
    /// The actor to call.
    pub address: ActorAddress,
    /// The method to run. An alias from an earlier build is accepted, too.
    pub method: String,
    /// The arguments, a MessagePack array.
    pub arguments: Vec<u8>,
    /// How long the caller waits; `None` for the node's default.
    pub timeout: Option<Duration>,
    /// An idempotency key. A durable actor runs a call once per key, and repeats the first answer.
    pub key: Option<String>,
    /// The client that makes the call, if a trusted proxy has authenticated it.
    pub principal: Option<Principal>,
}

/// The answer to a [`DynamicCall`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DynamicAnswer {
    /// The answer in MessagePack, or why there is none.
    pub result: Result<Vec<u8>, Failure>,
    /// Whether this is the recorded answer of an earlier call with the same idempotency key.
    pub is_replayed: bool,
}
