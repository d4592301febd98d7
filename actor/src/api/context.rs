//! The context of a running handler: its access to time, randomness and other actors.

use std::any::{Any, TypeId};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::{ActorAddress, BoxFuture, Instant, UnixTime};

use crate::activation::host::Host;
use crate::activation::info::ActivationInfo;
use crate::api::attachments::Attachments;
use crate::api::environment::ActorEnvironment;
use crate::api::reference::ActorRef;
use crate::call::caller::Caller;
use crate::call::chain::Chain;
use crate::durable::turn_context::TurnContext;

/// Gives a running handler access to time, randomness and other actors.
///
/// In the simulator, time is virtual and randomness is seeded. If a handler takes both from its context, a
/// simulated run gives the same result on every machine.
pub struct Context<'a> {
    host: &'a Arc<dyn Host>,
    address: &'a ActorAddress,
    chain: &'a Chain,
    deadline: Option<Instant>,
    /// The current turn of a durable actor, which records the handler's messages and reminders. `None` for a
    /// volatile actor.
    turn: Option<&'a Arc<TurnContext>>,
}

impl<'a> Context<'a> {
    /// Creates the context of a handler. The actors in `chain` wait for the handler until `deadline`.
    pub(crate) const fn new(
        actor: &'a ActivationInfo,
        chain: &'a Chain,
        deadline: Option<Instant>,
        turn: Option<&'a Arc<TurnContext>>,
    ) -> Self {
        Self { host: &actor.host, address: &actor.address, chain, deadline, turn }
    }

    /// The current turn of a durable actor. `None` for a volatile actor.
    pub(crate) const fn turn(&self) -> Option<&'a Arc<TurnContext>> {
        self.turn
    }
}

impl Context<'_> {
    /// The address of this actor.
    pub const fn address(&self) -> &ActorAddress {
        self.address
    }

    /// Who made the call or sent the message. In `activate`, this is the caller for whom the actor is loaded.
    /// In `deactivate`, it is the node.
    ///
    /// ```
    /// # use gritmesh_actor::{Caller, Context, actor, handlers};
    /// # use serde::{Deserialize, Serialize};
    /// #[actor(crate = gritmesh_actor)]
    /// #[derive(Default, Serialize, Deserialize)]
    /// struct Till { cents: u64 }
    ///
    /// #[derive(Debug, Serialize, Deserialize, thiserror::Error)]
    /// #[error("only a shop may do this")]
    /// struct NoShop;
    ///
    /// #[handlers(crate = gritmesh_actor)]
    /// impl Till {
    ///     async fn pay_in(&mut self, cents: u64, ctx: &mut Context<'_>) -> Result<(), NoShop> {
    ///         match ctx.caller() {
    ///             Caller::Actor(from) if from.actor_type() == "shop" => self.cents += cents,
    ///             _ => return Err(NoShop),
    ///         }
    ///         Ok(())
    ///     }
    /// }
    /// ```
    pub fn caller(&self) -> Caller {
        self.chain.caller()
    }

    /// Monotonic time of this node.
    pub fn now(&self) -> Instant {
        self.host.clock().now()
    }

    /// Wall-clock time of this node; may jump.
    pub fn unix_time(&self) -> UnixTime {
        self.host.clock().unix_time()
    }

    /// The caller's deadline; `None` if no caller waits.
    pub const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Returns 32 bytes that identify this invocation of the handler in the whole cluster. A retry of a
    /// message, a reminder or a call with an idempotency key has the same identifier. All other invocations
    /// have different identifiers. So the identifier can serve as an idempotency key in other systems. `None`
    /// in a volatile actor, which has no retries.
    ///
    /// A call that has returned an `Err` gets a new key when its caller is retried, and so a new identifier.
    pub fn invocation(&self) -> Option<&[u8]> {
        self.turn.map(|turn| &turn.invocation(self.host.as_ref())[..])
    }

    /// Declares that a retry of the current message or reminder is useless. If the handler then returns
    /// `Err`, the message or reminder becomes a dead letter at once. This has no effect in a volatile actor,
    /// or if the policy of the method is [`OnError::Accept`](crate::OnError::Accept). An error type can also
    /// declare that a retry is useless, see [`TerminalError`](crate::TerminalError).
    pub fn do_not_retry(&self) {
        if let Some(turn) = self.turn {
            turn.disable_retry();
        }
    }

    /// Deletes this actor when the handler returns `Ok`: its state, its reminders and its history. Messages
    /// that it has sent are still delivered. The next call, message or reminder reaches a new actor with the
    /// same address, whose state begins with its `Default`. This has no effect in a query or in a volatile
    /// actor.
    pub fn delete_self(&self) {
        if let Some(turn) = self.turn {
            turn.delete();
        }
    }

    /// The large objects that belong to this actor. Each can have any size, and is written and read in parts.
    pub fn objects(&self) -> Attachments {
        let chain = self.chain.then(self.address.clone());
        Attachments::new(self.host, self.address, chain, self.turn)
    }

    /// 64 random bits.
    pub fn random(&self) -> u64 {
        self.host.random()
    }

    /// The resource of type `T` that the application provided when it built the node. `None` if there is
    /// none.
    pub fn resource<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        self.host.resource(TypeId::of::<T>())?.downcast().ok()
    }

    /// A variable of the application. A deployed bundle sets it in its `gritmesh.toml`. Other applications provide
    /// an [`ActorEnvironment`]. The environment variables of the process are not visible.
    pub fn env(&self, name: &str) -> Option<String> {
        self.resource::<ActorEnvironment>()?.variable(name).map(str::to_owned)
    }

    /// Returns the application's file at `path`. Files come from the same source as [variables](Self::env).
    pub fn asset(&self, path: &str) -> Option<Arc<[u8]>> {
        self.resource::<ActorEnvironment>()?.asset(path).cloned()
    }

    /// Waits for this duration. During this time, the actor runs no other handler, except queries of a durable
    /// actor.
    pub fn sleep(&self, duration: Duration) -> BoxFuture<()> {
        self.host.spawn().sleep_until(self.now() + duration)
    }

    /// Creates a reference for calls by this handler. The chain of each such call includes this actor.
    pub(crate) fn reference<A: Send + 'static>(&self, address: ActorAddress) -> ActorRef<A> {
        let chain = self.chain.then(self.address.clone());
        let reference = ActorRef::new(Arc::clone(self.host), address, chain);
        reference.in_handler(self.deadline, self.turn.cloned())
    }
}

impl fmt::Debug for Context<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").field("address", &self.address).finish_non_exhaustive()
    }
}
