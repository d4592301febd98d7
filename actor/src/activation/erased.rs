//! The type-erased interface of activations, which the node uses.

use std::sync::Arc;

use gritmesh_runtime::{ActorAddress, Token};

use crate::activation::pending_commits::ReleaseGuard;
use crate::activation::type_info::TypeInfo;
use crate::call::envelope::Recipient;

/// An activation without the Rust type of its actor's state, so that a directory can have activations of all
/// types.
pub trait AnyActivation: Recipient {
    /// The actor's address.
    fn address(&self) -> &ActorAddress;
    /// The token of the address.
    fn token(&self) -> Token;
    /// The type's name, options and durability.
    fn info(&self) -> &TypeInfo;
    /// Starts to load a new activation. The caller has already queued the first call or message. If nothing is queued,
    /// the activation leaves memory immediately.
    ///
    /// Loading normally begins on this thread, and moves to a task if it has to wait. It begins in a task in three
    /// cases: `here` is false, the first queued job is a message, or the first queued job has a long call chain.
    fn start(self: Arc<Self>, here: bool);
    /// Closes the activation after the current turn. Then drops `guard`, and passes queued calls back to the host. A
    /// durable actor holds `guard` until each of its steps is committed or refused.
    fn close(self: Arc<Self>, guard: Option<Arc<ReleaseGuard>>);
    /// Closes the activation if it is idle and has run no turn after the time `since_s`, in seconds since the
    /// node started. Returns whether the activation closes.
    fn close_if_unused(self: Arc<Self>, since_s: u32) -> bool;
    /// Drops the state after the current turn without calling `deactivate`, because a step was refused or
    /// this node no longer leads the actor's shard. Queued calls are rerouted.
    fn roll_back(self: Arc<Self>);
    /// Closes the activation at once and without calling `deactivate`, because its node stops. A waiting handler
    /// does not continue, and queued calls are refused.
    fn abort(&self);
    /// Returns and resets the number of calls that found the actor idle. Each activation has its own counter:
    /// with a single counter for the node, all threads would write to the same cache line for every call.
    fn take_direct_calls(&self) -> u64;
    /// What the activation is doing now, and when it last finished a turn.
    fn status(&self) -> ActivationStatus;
}

/// The status of an activation at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActivationStatus {
    /// What the activation is doing.
    pub phase: ActivationPhase,
    /// The number of queued calls and messages.
    pub queued: usize,
    /// The number of answers that wait for a commit. Only durable actors have such answers.
    pub outstanding: usize,
    /// When the actor last finished a turn, in seconds since the node started.
    pub last_used_s: u32,
}

/// What an activation is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActivationPhase {
    /// The activation does nothing, so the actor can be passivated.
    Idle,
    /// The activation runs a turn or is being loaded.
    Busy,
    /// The activation closes after the current turn, or is closed.
    Closing,
}
