//! Calls to sandboxed actors, as seen by clients. `wasm/fixtures/probe.wat` describes their methods.

use gritmesh_runtime::{FailureCode, Instant};

/// A call to a guest.
#[derive(Clone, Debug)]
pub struct GuestCallRecord {
    /// The number of the actor.
    pub actor: u64,
    /// The method that the client has called.
    pub method: GuestMethod,
    /// When the client made the call.
    pub from: Instant,
    /// When and how the call ended. `None` if the call never ended, because the client's node was killed.
    pub end: Option<(Instant, Result<GuestAnswer, FailureCode>)>,
}

/// A method of a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuestMethod {
    /// Adds an entry.
    Add,
    /// Counts the entries, and *stains* the WebAssembly instance: it sets a flag that no later call may see.
    Look,
    /// Adds an entry, sets the same flag as `Look`, and then runs out of points.
    Spin,
}

/// The answer of a guest.
#[derive(Clone, Copy, Debug)]
pub struct GuestAnswer {
    /// Whether a query or a stopped handler had run in the instance before.
    pub was_stained: bool,
    /// The number of the actor's entries after the call.
    pub entries: u64,
}

impl GuestMethod {
    /// The name of the method in the module.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Add => "add",
            Self::Look => "look",
            Self::Spin => "spin",
        }
    }
}
