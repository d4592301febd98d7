//! A running node and its public API.

mod stop_plan;

use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use gritmesh_actor::Actor;
use gritmesh_core::{Client, ClusterEvents, ClusterStatus, LargeObjects, Location, Readiness, Tenant, View};
use gritmesh_runtime::{ActorAddress, AddressError, NodeInfo};
use gritmesh_store_rocksdb::RocksDisk;
use gritmesh_transport::Peers;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, interval, timeout, timeout_at};

use crate::config::{Settings, Timeouts};
use crate::http::{self, Token};
use crate::secrets::{derive_keys, read_secrets, read_token, require_secret};
use crate::start_error::StartError;
use stop_plan::{StopPlan, TRANSFER_TIME_MAX};

/// How often a waiting caller checks whether the node is ready. No event reports readiness, because it depends
/// on several conditions.
const READY_CHECK_PERIOD: Duration = Duration::from_millis(20);

/// How long a shutdown waits for the disk to close, even if its time is used up. A healthy disk needs less.
const DISK_CLOSE_MIN: Duration = Duration::from_secs(5);

/// A node of a cluster. Cloning it is cheap, and all clones are the same node.
///
/// Stop it with [`Node::shutdown`], which moves its shards to other nodes so that no call fails. If the last
/// clone is dropped without a shutdown, this looks like a crash to the other nodes.
#[derive(Clone)]
pub struct Node {
    inner: Arc<Inner>,
}

struct Inner {
    core: Arc<gritmesh_core::Node>,
    /// The client for application code in the same process.
    client: Client,
    peers: Arc<Peers>,
    web: Option<http::Server>,
    bound: SocketAddr,
    timeouts: Timeouts,
    /// A future that completes when the shutdown task ends. All callers of `shutdown` wait for it.
    stopped: OnceLock<Shared<BoxFuture<'static, ()>>>,
    /// The runtime on which the node has started. The caller of `shutdown` may have another one, or none.
    runtime: Handle,
    disk: Arc<RocksDisk>,
    /// Whether a thread of a shutdown closes the disk. If the disk hangs, no other thread must wait for it.
    is_disk_closing: AtomicBool,
    token: Token,
}

/// The node did not become ready in time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node is not ready after {limit:?}: {}", waits_for.join("; "))]
#[non_exhaustive]
pub struct NotReady {
    /// The time limit of the wait.
    pub limit: Duration,
    /// The reasons why the node is not ready, one sentence each.
    pub waits_for: Vec<String>,
}

/// A drain has ended before the node was empty.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the node is not drained, so its disk is still needed")]
#[non_exhaustive]
pub struct NotDrained;

impl Inner {
    /// Stops the node immediately. References to actors may keep parts of the node in memory, but its port becomes
    /// free for another node.
    fn abort(&self) {
        self.client.end();
        self.peers.abort();
        self.core.stop();
    }

    /// Closes the disk, which frees the data directory for another node. Stops waiting at `end`.
    async fn close_disk(&self, end: Instant) {
        let (disk, (done, closed)) = (Arc::clone(&self.disk), oneshot::channel::<()>());
        // The end of a runtime waits for its blocking tasks, so a disk that hangs needs a thread of its own.
        let closer = std::thread::Builder::new().name("disk-close".into()).spawn(move || {
            disk.close();
            drop(done);
        });
        if closer.is_err() {
            return self.disk.close();
        }
        self.is_disk_closing.store(true, Ordering::Relaxed);
        if timeout_at(end, closed).await.is_err() {
            tracing::warn!("the disk was not closed in time; the data directory stays locked until it is");
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.abort();
        if !*self.is_disk_closing.get_mut() {
            self.disk.close();
        }
    }
}

/// The parts that [`crate::start`] has created.
pub(crate) struct Parts {
    pub(crate) core: Arc<gritmesh_core::Node>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) web: Option<http::Server>,
    pub(crate) bound: SocketAddr,
    pub(crate) timeouts: Timeouts,
    pub(crate) disk: Arc<RocksDisk>,
    pub(crate) token: Token,
}

impl Node {
    pub(crate) fn new(parts: Parts) -> Self {
        let Parts { core, peers, web, bound, timeouts, disk, token } = parts;
        let inner = Inner {
            client: Client::new(Arc::new(Arc::clone(&core))),
            stopped: OnceLock::new(),
            runtime: Handle::current(),
            is_disk_closing: AtomicBool::new(false),
            core,
            peers,
            web,
            bound,
            timeouts,
            disk,
            token,
        };
        Self { inner: Arc::new(inner) }
    }

    /// A reference to an actor in the default tenant, on any node.
    ///
    /// # Panics
    /// If `id` is not a valid id. Use [`Self::try_actor`] for untrusted ids.
    pub fn actor<A: Actor>(&self, id: &str) -> A::Ref {
        self.inner.core.actor::<A>(id)
    }

    /// A reference to an actor in the default tenant.
    ///
    /// # Errors
    /// If the id is not a valid name.
    pub fn try_actor<A: Actor>(&self, id: &str) -> Result<A::Ref, AddressError> {
        self.inner.core.try_actor::<A>(id)
    }

    /// The actors of a tenant. Actors of different tenants share nothing, even with the same id.
    pub fn tenant<'a>(&'a self, name: &'a str) -> Tenant<'a> {
        self.inner.core.tenant(name)
    }

    /// The large objects of a tenant: files of any size, spread over the nodes. `docs/objects.md` describes them.
    ///
    /// ```no_run
    /// # async fn example(node: gritmesh::Node) -> Result<(), Box<dyn std::error::Error>> {
    /// let objects = node.objects("default")?;
    /// let mut upload = objects.upload()?;
    /// upload.push(b"hello").await?;
    /// let stored = upload.finish(None).await?;
    /// let mut download = objects.open(stored.id).await?;
    /// assert_eq!(download.read().await?, Some(b"hello".to_vec()));
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// If the tenant is not a valid name.
    pub fn objects(&self, tenant: &str) -> Result<LargeObjects, AddressError> {
        self.inner.core.objects(tenant)
    }

    /// A client for application code in the same process. The same code can run in the simulator. The client's
    /// tasks end when the node shuts down.
    pub fn client(&self) -> Client {
        self.inner.client.clone()
    }

    /// Runs a task in the same process. When the node shuts down, the task ends at its next `await`.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn read_queue(client: &gritmesh::Client) {}
    /// # async fn example(node: gritmesh::Node) {
    /// let client = node.client();
    /// node.spawn(async move {
    ///     loop {
    ///         read_queue(&client).await;
    ///         client.sleep(Duration::from_secs(1)).await;
    ///     }
    /// });
    /// # }
    /// ```
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.inner.client.spawn(task);
    }

    /// Waits without a time limit until this node has joined or founded a cluster and every shard has a leader.
    pub async fn ready(&self) {
        let mut check = interval(READY_CHECK_PERIOD);
        while !self.inner.core.is_ready() {
            check.tick().await;
        }
    }

    /// Waits until this node is ready, but at most for `limit`.
    ///
    /// # Errors
    /// If the node is not ready in time. The error has the reasons. The node continues to run, and may become
    /// ready later.
    pub async fn ready_within(&self, limit: Duration) -> Result<(), NotReady> {
        let waited = timeout(limit, self.ready()).await;
        waited.map_err(|_| NotReady { limit, waits_for: self.readiness().waits_for })
    }

    /// Whether this node is ready for requests, and the reasons if it is not.
    pub fn readiness(&self) -> Readiness {
        self.inner.core.readiness()
    }

    /// The node that runs an actor or would run it, as far as this node knows. `None` if its shard has no leader
    /// now.
    pub fn locate(&self, address: &ActorAddress) -> Option<Location> {
        self.inner.core.locate(address)
    }

    /// The state of the cluster in this node's view.
    pub fn status(&self) -> ClusterStatus {
        self.inner.core.cluster_status()
    }

    /// The current members in this node's view.
    pub fn view(&self) -> Arc<View> {
        self.inner.core.view()
    }

    /// Subscribes to changes of the cluster's members.
    pub fn events(&self) -> ClusterEvents {
        self.inner.core.subscribe()
    }

    /// What this node reports about itself.
    pub fn info(&self) -> &NodeInfo {
        self.inner.core.info()
    }

    /// The address where this node listens for peers, with the actual port.
    pub fn peer_address(&self) -> SocketAddr {
        self.inner.bound
    }

    /// The address where this node serves HTTP, with the actual port. `None` if HTTP is off.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.inner.web.as_ref().map(http::Server::address)
    }

    /// Waits until this node must stop because of an unrecoverable error, and returns the reason. For
    /// example, the disk has failed, or another process runs with the same data. From then on, the node is not ready
    /// and `/livez` answers 503. The node does not end the process: the application must do that.
    pub async fn fatal(&self) -> String {
        self.inner.core.fatal().await
    }

    /// Applies the settings that can change in a running node: the token and the secrets, which are read from
    /// their files again. They apply to new requests and connections. Existing connections stay open. Returns
    /// the number of secrets.
    ///
    /// # Errors
    /// If a file cannot be read, if the token or a secret is invalid, or if the node would have no secret
    /// although other machines can reach it. Then nothing has changed.
    pub async fn reload(&self, settings: &Settings) -> Result<usize, StartError> {
        let token = read_token(settings)?;
        let secrets = read_secrets(settings)?;
        require_secret(self.inner.bound, !secrets.is_empty())?;
        let count = secrets.len();
        self.inner.peers.set_secrets(derive_keys(secrets).await);
        self.inner.token.replace(token);
        Ok(count)
    }

    /// Moves all shards and pieces of large objects to other nodes, and waits until that is done. The node continues
    /// to route calls. A transfer may hang, so set a timeout.
    ///
    /// # Errors
    /// If no other node can take over, if an operator cancels the drain, or if the node shuts down. Then its disk is
    /// still needed. You can call this method again, for example after another node has joined.
    pub async fn drain(&self) -> Result<(), NotDrained> {
        self.inner.core.drain().await.then_some(()).ok_or(NotDrained)
    }

    /// Stops the node gracefully. It reports that it is not ready and still serves requests for a while
    /// (`timeouts.lame_duck`). Then it finishes its HTTP requests, hands over the shards it leads, announces that
    /// it leaves, and closes its connections. The whole shutdown takes at most `timeouts.shutdown` (60 s). The
    /// earlier phases end early if the later ones need the time. After that limit, the node aborts the remaining work,
    /// and waits at most 5 s more for its disk. An operator's `verify` that still runs keeps the data directory locked.
    ///
    /// The node keeps its replicas, so a restart copies only what it has missed. Call [`Self::drain`] first if the
    /// node will not return.
    ///
    /// Once begun, the shutdown continues even if this future is dropped. So a task of [`Self::spawn`] can begin it.
    pub async fn shutdown(&self) {
        // The shutdown task's error is ignored. It means a panic, which is already reported, or that the runtime ends.
        let begin = || self.inner.runtime.spawn(self.clone().stop_gracefully()).map(drop).boxed().shared();
        self.inner.stopped.get_or_init(begin).clone().await;
    }

    async fn stop_gracefully(self) {
        let started = Instant::now();
        let timeouts = &self.inner.timeouts;
        let plan = StopPlan::new(timeouts, self.hands_over());
        let end = started + timeouts.shutdown;
        self.inner.core.announce_stop();
        self.inner.client.end();
        // The HTTP server closes first, because its running requests still need the local shards and the
        // other nodes.
        if let Some(web) = &self.inner.web {
            // If this times out, the server closes although some connections are still in use.
            let is_used = timeout_at(started + plan.lame_duck_end, web.wait_until_unused()).await.is_err();
            if is_used && plan.lame_duck_end < timeouts.lame_duck {
                tracing::warn!("`timeouts.lame_duck` is cut short: raise `timeouts.shutdown`, too");
            }
            web.close(TRANSFER_TIME_MAX, timeouts.call, started + plan.requests_end).await;
        }
        let drained = (Instant::now() + timeouts.drain).min(started + plan.handover_end);
        // Members may have joined or left since the plan was made.
        if self.hands_over() && timeout_at(drained, self.inner.core.prepare_stop()).await.is_err() {
            tracing::warn!(
                "not all shards were handed over in time; other nodes will take them over as if this node had died"
            );
        }
        if timeout_at(end, self.inner.core.leave()).await.is_err() {
            tracing::warn!("the other nodes were not notified that this node leaves");
        }
        if timeout_at(end, self.inner.peers.shutdown()).await.is_err() {
            tracing::warn!("the connections to peers were not closed in time and are aborted");
        }
        self.inner.abort();
        self.inner.close_disk(end.max(Instant::now() + DISK_CLOSE_MIN)).await;
    }

    /// The metrics of the node, without those of its HTTP server and its connections.
    #[cfg(test)]
    pub(crate) fn inner_metrics(&self) -> String {
        self.inner.core.metrics_text()
    }

    /// Makes all later reads and writes of the disk fail.
    #[cfg(test)]
    pub(crate) fn close_disk(&self) {
        self.inner.disk.close();
    }

    /// Whether a stop includes a handover. That needs other members, which could take the shards.
    fn hands_over(&self) -> bool {
        !self.inner.timeouts.drain.is_zero() && self.view().active().count() > 1
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut node = f.debug_struct("Node");
        node.field("name", &self.info().name).field("peer_address", &self.peer_address());
        node.field("http_address", &self.http_address()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
