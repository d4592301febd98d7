//! Creates references to other actors, and to the actor itself, within a handler.

use gritmesh_runtime::{ActorAddress, AddressError};

use crate::api::actor::Actor;
use crate::api::context::Context;

impl Context<'_> {
    /// A reference to another actor of the same tenant. Calls through it end by the deadline of the call that
    /// this handler answers, because no caller waits after that. In a durable actor, the reference ends with the
    /// handler, so a spawned task cannot use it.
    ///
    /// # Panics
    /// If `id` is not a valid id; use [`Self::try_actor`] for ids that come from outside.
    pub fn actor<A: Actor>(&self, id: &str) -> A::Ref {
        self.try_actor::<A>(id).expect("an actor id written in code is valid")
    }

    /// A reference to this actor itself, for messages and reminders. An awaited call is refused, because it
    /// would wait for itself.
    ///
    /// # Panics
    /// If the running handler does not belong to `A`.
    pub fn this<A: Actor>(&self) -> A::Ref {
        assert_eq!(A::TYPE, self.address().actor_type(), "an actor refers to itself by its own type");
        self.reference::<A>(self.address().clone()).into()
    }

    /// A reference to another actor of the same tenant.
    ///
    /// # Errors
    /// If `id` is empty, too long, or holds control characters.
    pub fn try_actor<A: Actor>(&self, id: &str) -> Result<A::Ref, AddressError> {
        let address = ActorAddress::in_tenant(self.address().tenant(), A::TYPE, id)?;
        Ok(self.reference::<A>(address).into())
    }
}
