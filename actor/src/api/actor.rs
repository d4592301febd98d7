//! The traits that an application implements for its actors and their handlers.
//!
//! The attribute macros `#[actor]` and `#[handlers]` generate the implementations. They can also be written
//! by hand.

use std::future::Future;

use crate::activation::options::ActorOptions;
use crate::api::context::Context;
use crate::api::method::Method;
use crate::api::reference::ActorRef;
use crate::call::error::ActivationError;
use crate::call::message::Message;
use crate::durable::state_codec::StateCodec;

/// A virtual actor: an address that always exists, and a state that is in memory while it is used.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an actor",
    label = "this has no handlers yet",
    note = "put `#[actor]` on the definition of `{Self}` and `#[handlers]` on an `impl {Self}` block, \
            which may be empty"
)]
pub trait Actor: Sized + Send + 'static {
    /// The type's name in addresses, unique within a cluster.
    const TYPE: &'static str;

    /// The typed reference that callers hold: [`ActorRef`] itself, or a wrapper with a method for each
    /// handler.
    type Ref: From<ActorRef<Self>>;

    /// How the actor's state is stored. `None` for a volatile actor.
    const STATE_CODEC: Option<StateCodec<Self>> = None;

    /// The version of the crate that declares the type. By default, nodes announce it as the version of the
    /// application.
    const CRATE_VERSION: Option<&'static str> = None;

    /// Whether the actor is durable. Follows from [`Self::STATE_CODEC`].
    const DURABLE: bool = Self::STATE_CODEC.is_some();

    /// Activates a volatile actor. Called before its first turn, and again after the actor was passivated,
    /// was moved or has panicked. Not called for a durable actor: its first activation starts with `Default`,
    /// and later activations load the state after the newest step.
    ///
    /// # Errors
    /// If the actor cannot be activated. All waiting callers receive the error, and the next call tries
    /// again.
    fn activate(ctx: &mut Context<'_>) -> impl Future<Output = Result<Self, ActivationError>> + Send;

    /// Called before the state leaves memory. Not called after a crash or a panic. Also not called if a
    /// durable actor is deleted, if its step is refused, or if its node has lost the leadership of its shard. A node
    /// that has not noticed this loss yet may still call it, with an outdated state. Never called in a WebAssembly
    /// module, because a node may drop a module between any two calls. Changes that this function makes to a durable
    /// state are not stored.
    ///
    /// If the actor must leave its node, this function does not wait for pending commits. So the state may contain
    /// steps that are refused later. Do not pass it on as if it were committed.
    fn deactivate(&mut self, _ctx: &mut Context<'_>) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Mailbox capacity, idle time and kept history of this type.
    fn options() -> ActorOptions {
        ActorOptions::default()
    }

    /// The methods that can be called by name.
    fn methods() -> Vec<Method<Self>>;
}

/// Marks durable actors. Only durable actors support idempotency keys and reminders. `#[actor]` implements
/// this trait.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not durable",
    label = "this needs a durable actor",
    note = "a volatile actor stores neither idempotency keys nor reminders: write `#[actor]` without \
            `volatile`"
)]
pub trait Durable: Actor {}

/// Handles the calls and messages of one method. `M` holds the method's arguments. A handler runs to its end
/// before the actor's next handler starts. But while a handler of a durable actor waits, queries run on the
/// state from before this handler.
pub trait Handler<M: Message>: Actor {
    /// Handles one call or message.
    ///
    /// # Errors
    /// The application's own error, which reaches the caller as `CallError::Failed`.
    fn handle(
        &mut self,
        message: M,
        ctx: &mut Context<'_>,
    ) -> impl Future<Output = Result<M::Reply, M::Error>> + Send;
}
