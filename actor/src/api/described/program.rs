//! The interface of a program that runs the handlers of described types.

use gritmesh_runtime::{BoxFuture, Failure};

use crate::api::described::access::GuestAccess;
use crate::api::described::request::EndedOperation;

/// Runs the handlers of described types.
///
/// A program computes either inside [`Self::start`] or on a thread of its own. In the second case, the future that
/// `start` returns resolves when the thread has finished. The future must not wait for anything else.
pub trait GuestProgram: Send + Sync + 'static {
    /// Starts a handler, and computes until it ends or waits.
    fn start(&self, call: GuestCall, access: GuestAccess) -> BoxFuture<GuestProgress>;
}

/// A handler that waits for an operation. If this value is dropped, for example because the node stops, the
/// handler ends.
pub trait WaitingGuest: Send {
    /// Continues the handler with the result of an operation, and computes until it ends or waits again.
    fn resume(self: Box<Self>, ended: EndedOperation, access: GuestAccess) -> BoxFuture<GuestProgress>;
}

/// The call for which a handler runs.
#[derive(Clone, Debug)]
pub struct GuestCall {
    /// The name of the actor type.
    pub actor_type: &'static str,
    /// The name of the method. [`MIGRATE`](crate::MIGRATE) if the program must only migrate the state.
    pub method: &'static str,
    /// Whether the method only reads.
    pub is_query: bool,
    /// The arguments as a MessagePack array.
    pub arguments: Vec<u8>,
}

/// The status of a handler when the program returns control to the node.
pub enum GuestProgress {
    /// The handler waits for one of the operations that it has started.
    Waiting(Box<dyn WaitingGuest>, GuestAccess),
    /// The handler has ended, or the program has stopped it.
    Ended(Result<GuestReply, Failure>, GuestAccess),
    /// The program itself has panicked. The state in memory is lost, and the actor is loaded again.
    Panicked(String),
}

/// The result of a handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestReply {
    /// The answer as MessagePack, or the error of the handler.
    pub answer: Result<Vec<u8>, GuestRefusal>,
    /// The new plain fields as a MessagePack map. `None` if they are unchanged.
    pub fields: Option<Vec<u8>>,
    /// Whether a retry of the message is useless.
    pub no_retry: bool,
    /// Whether the handler asks to delete its actor.
    pub deletes: bool,
}

/// The error that a handler returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestRefusal {
    /// The text of the error.
    pub message: String,
    /// The handler's error as MessagePack, which the caller decodes.
    pub data: Vec<u8>,
    /// Whether a retry is useless after this error.
    pub is_terminal: bool,
}

impl std::fmt::Debug for GuestProgress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Waiting(..) => f.write_str("Waiting"),
            Self::Ended(result, _) => f.debug_tuple("Ended").field(result).finish(),
            Self::Panicked(message) => f.debug_tuple("Panicked").field(message).finish(),
        }
    }
}
