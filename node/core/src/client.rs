//! A client for application code that runs next to a node and calls actors.
//!
//! **Problem.** An importer, a load test or a loop that reads a queue is part of an application. It should
//! run in production and in the simulator without a change.
//!
//! **Design.** A [`Client`] gives such code references to actors, a clock and tasks. A [`Gateway`] behind it
//! chooses the node for each reference. In production, that is the node of this process. In the simulator, it
//! is any running node. So code should take a new reference for each attempt; then it also works after a node
//! has crashed.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::select;
use gritmesh_actor::{Actor, Host};
use gritmesh_runtime::{AddressError, Clock, DEFAULT_TENANT, Failure, Instant, Spawn, UnixTime};

use crate::latch::Latch;
use crate::node::deployments::Deployments;
use crate::node::objects::LargeObjects;
use crate::node::tenant::{NodeSource, Tenant};
use crate::node::{DynamicCall, Node};

/// Calls actors from code that runs next to a node. Cheap to clone.
///
/// `gritmesh::Node::client` returns a client in production, and `gritmesh_sim::Sim::client` returns one in a
/// test.
#[derive(Clone)]
pub struct Client {
    gateway: Arc<dyn Gateway>,
    ended: Arc<Latch<()>>,
}

/// Provides a [`Client`] with nodes, a clock and tasks.
pub trait Gateway: Send + Sync {
    /// Chooses the node for a new actor reference. The reference sends its calls through that node.
    fn node(&self) -> Arc<Node>;

    /// The clock for the client's timeouts and pauses.
    fn clock(&self) -> &dyn Clock;

    /// Runs the client's tasks and timers.
    fn spawn(&self) -> &dyn Spawn;
}

impl Gateway for Arc<Node> {
    fn node(&self) -> Arc<Node> {
        Self::clone(self)
    }

    fn clock(&self) -> &dyn Clock {
        Host::clock(&**self)
    }

    fn spawn(&self) -> &dyn Spawn {
        Host::spawn(&**self)
    }
}

impl Client {
    /// Creates a client that uses a gateway. [`end`](Self::end) ends the client's tasks.
    pub fn new(gateway: Arc<dyn Gateway>) -> Self {
        Self { gateway, ended: Arc::new(Latch::new()) }
    }

    /// A reference to an actor in the default tenant. The actor can be on any node.
    ///
    /// # Panics
    /// If `id` is not a valid id; use [`Self::try_actor`] for ids that come from outside.
    pub fn actor<A: Actor>(&self, id: &str) -> A::Ref {
        self.gateway.node().actor::<A>(id)
    }

    /// A reference to an actor in the default tenant.
    ///
    /// # Errors
    /// If the id is not a valid name.
    pub fn try_actor<A: Actor>(&self, id: &str) -> Result<A::Ref, AddressError> {
        self.tenant(DEFAULT_TENANT).try_actor::<A>(id)
    }

    /// The actors of a tenant. Actors of different tenants share nothing, even if their ids are equal.
    pub const fn tenant<'a>(&'a self, name: &'a str) -> Tenant<'a> {
        Tenant::new(self, name)
    }

    /// The large objects of a tenant. The returned handle always uses the same node, so get a new handle for each
    /// attempt.
    ///
    /// # Errors
    /// If the tenant is not a valid name.
    pub fn objects(&self, tenant: &str) -> Result<LargeObjects, AddressError> {
        self.gateway.node().objects(tenant)
    }

    /// Calls a method by name from outside, without Rust types. So it also reaches the actors of deployed builds. Returns
    /// the answer in MessagePack.
    ///
    /// # Errors
    /// If the call fails, or if the method is internal.
    pub async fn call_dynamic(&self, call: DynamicCall) -> Result<Vec<u8>, Failure> {
        let node = self.gateway.node();
        node.call_dynamic(call).await
    }

    /// Deploys builds to the cluster while it runs.
    pub fn deployments(&self) -> Deployments {
        self.gateway.node().deployments()
    }

    /// Monotonic time.
    pub fn now(&self) -> Instant {
        self.gateway.clock().now()
    }

    /// Wall-clock time; may jump.
    pub fn unix_time(&self) -> UnixTime {
        self.gateway.clock().unix_time()
    }

    /// Waits for a duration.
    pub async fn sleep(&self, duration: Duration) {
        let due = self.now() + duration;
        self.gateway.spawn().sleep_until(due).await;
    }

    /// Runs a task next to the node. When the node shuts down, the task is dropped at its next `await`.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let ended = self.ended.wait();
        self.gateway.spawn().spawn(Box::pin(async move {
            // If the node has already shut down, the task does not begin.
            select(pin!(ended), pin!(task)).await;
        }));
    }

    /// Ends all tasks of this client and its clones. Tasks that are spawned later end at once.
    #[doc(hidden)]
    pub fn end(&self) {
        self.ended.set(());
    }
}

impl NodeSource for Client {
    fn node(&self) -> Arc<Node> {
        self.gateway.node()
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}
