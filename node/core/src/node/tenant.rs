//! The actors of one tenant.

use std::fmt;
use std::sync::Arc;

use gritmesh_actor::{Actor, ActorRef, Chain};
use gritmesh_runtime::{ActorAddress, AddressError};

use super::Node;

/// The actors of one tenant, for callers that are not actors.
#[derive(Clone, Copy, Debug)]
pub struct Tenant<'a> {
    source: &'a dyn NodeSource,
    name: &'a str,
}

impl<'a> Tenant<'a> {
    pub(crate) const fn new(source: &'a dyn NodeSource, name: &'a str) -> Self {
        Self { source, name }
    }

    /// A reference to an actor. The actor can be on any node.
    ///
    /// # Panics
    /// If the tenant or `id` is not a valid name; use [`Self::try_actor`] for names that come from outside.
    pub fn actor<A: Actor>(&self, id: &str) -> A::Ref {
        self.try_actor::<A>(id).expect("an actor id written in code is valid")
    }

    /// A reference to an actor. The actor can be on any node.
    ///
    /// # Errors
    /// If the tenant or `id` is not a valid name.
    pub fn try_actor<A: Actor>(&self, id: &str) -> Result<A::Ref, AddressError> {
        let address = ActorAddress::in_tenant(self.name, A::TYPE, id)?;
        Ok(ActorRef::new(self.source.node(), address, Chain::EMPTY).into())
    }
}

/// Chooses the node through which a new reference sends its calls.
pub(crate) trait NodeSource: fmt::Debug + Sync {
    fn node(&self) -> Arc<Node>;
}

impl NodeSource for Node {
    fn node(&self) -> Arc<Node> {
        self.machines.node()
    }
}
