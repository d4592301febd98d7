//! The traits through which an activation loads and deactivates its state, and runs its calls and messages.
//! The layers above implement them.
//!
//! An activation treats the state `S` as an opaque value. Only the layers above know the content of the
//! state, and whether the state is durable.

use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};

use gritmesh_runtime::{BoxFuture, Failure, Instant};

use crate::activation::Activation;
use crate::activation::mailbox::Queued;
use crate::activation::panics::catch_panic;
use crate::activation::type_info::TypeInfo;
use crate::call::chain::Chain;
use crate::call::envelope::{EncodedCall, Envelope};
use crate::call::error::ActivationError;

/// The behaviour of an actor type. All activations of the type share it.
pub(crate) trait Behaviour<S>: Send + Sync {
    /// The type's name, options and durability.
    fn info(&self) -> &TypeInfo;
    /// The first alias of the method whose own name is `method`.
    fn first_alias(&self, method: &str) -> Option<&str>;
    /// Loads the state. `chain` is the chain of the call that waits for the load.
    fn load(&self, activation: &Arc<Activation<S>>, chain: Chain) -> BoxFuture<TurnEnd<S>>;
    /// Calls the actor's `deactivate` and drops the state.
    fn deactivate(&self, activation: &Arc<Activation<S>>, state: Box<S>) -> BoxFuture<TurnEnd<S>>;
    /// Delivers an encoded call to the activation.
    fn receive(&self, activation: &Arc<Activation<S>>, call: Envelope<EncodedCall<'_>>);
}

/// A call or message in a mailbox.
pub(crate) trait Job<S>: Queued + Send {
    /// Starts the turn of the call or message.
    fn begin(self, state: Box<S>, activation: &Arc<Activation<S>>) -> Box<dyn Turn<S>>
    where
        Self: Sized;
    /// Like [`Self::begin`], for a job that was queued and is therefore boxed.
    fn begin_boxed(self: Box<Self>, state: Box<S>, activation: &Arc<Activation<S>>) -> Box<dyn Turn<S>>;
    /// Converts the job back into an envelope, so that it can be rerouted or refused.
    fn into_envelope(self: Box<Self>) -> Envelope;
}

/// The running turn of a call or message.
pub(crate) trait Turn<S>: Send {
    /// Continues the turn, and answers the caller at the end.
    fn poll_turn(&mut self, cx: &mut TaskContext<'_>) -> Poll<TurnEnd<S>>;
    /// The caller's deadline, if a caller still waits.
    fn deadline(&self) -> Option<Instant>;
    /// Reports to the caller that its deadline has passed. The handler continues.
    fn expire(&mut self);
    /// A copy of the state from before this turn, on which queries can run while the turn waits. `None` if the
    /// turn cannot provide a copy.
    fn state_before(&self) -> Option<Box<S>> {
        None
    }
}

/// Continues a turn, and catches panics in application code outside of handlers, such as the `Drop` of a
/// message. Panics of handlers are caught where the handler runs.
pub(crate) fn poll_turn<S>(
    turn: &mut dyn Turn<S>,
    activation: &Activation<S>,
    cx: &mut TaskContext<'_>,
) -> Poll<TurnEnd<S>> {
    catch_panic(|| turn.poll_turn(cx)).unwrap_or_else(|message| {
        activation.info.panicked(&message);
        Poll::Ready(TurnEnd::Panicked)
    })
}

/// How a turn ended.
pub(crate) enum TurnEnd<S> {
    /// The state is intact, and the next turn can use it.
    State(Box<S>),
    /// The state was lost in a panic.
    Panicked,
    /// A volatile actor failed to activate, so there is no state.
    ActivationFailed(ActivationError),
    /// A durable actor's state could not be opened.
    OpenFailed(Failure),
    /// The handler `deactivate` has run, and the state was dropped.
    Deactivated,
}
