//! Configuration of a node before its start.

use std::any::Any;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::schema::Schema;
use gritmesh_actor::{Actor, FailedMessage, Registry, RegistryError};

use crate::address::NO_HTTP;
use crate::config::{MemoryLimit, Settings, Size, secret_lines};
use crate::node::Node;
use crate::start;
use crate::start_error::StartError;

/// The configuration of a node: settings, and the actor types that it hosts.
///
/// A setting that is not set has the default value, which `gritmesh up --dump-config` prints.
#[derive(Clone, Debug, Default)]
#[must_use = "a builder does nothing until it is started"]
pub struct NodeBuilder {
    settings: Settings,
    registry: Registry,
    registry_error: Option<RegistryError>,
    open_files: Option<u64>,
}

impl Node {
    /// A builder for a node: settings and actor types.
    pub fn builder() -> NodeBuilder {
        NodeBuilder::new()
    }
}

impl NodeBuilder {
    /// Creates a builder with the default settings and without actor types.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an actor type. The node then hosts actors of this type.
    pub fn register<A: Actor>(mut self) -> Self {
        if let Err(error) = self.registry.register::<A>() {
            self.registry_error.get_or_insert(error);
        }
        self
    }

    /// Adds all actor types and resources of a registry. An application's tests can use the same registry for
    /// their clusters, so that they test the same types and resources.
    ///
    /// ```
    /// use gritmesh::{Node, Registry, actor, handlers};
    ///
    /// #[actor(volatile)]
    /// #[derive(Default)]
    /// struct Till;
    ///
    /// #[handlers]
    /// impl Till {}
    ///
    /// fn types() -> Registry {
    ///     Registry::new().with::<Till>()
    /// }
    ///
    /// let builder = Node::builder().types(types());
    /// # drop(builder);
    /// ```
    pub fn types(mut self, types: Registry) -> Self {
        if let Err(error) = self.registry.extend(types) {
            self.registry_error.get_or_insert(error);
        }
        self
    }

    /// The version of the application, at most 64 ASCII characters without spaces. `gritmesh node ls` shows it for each
    /// node, so an operator can follow a rolling update. During an update, some calls and messages may run only in the
    /// old build, and others only in the new one. If a shard gets work for both builds, the version decides: a node
    /// with the higher version leads the shard.
    ///
    /// Default: the version of the crate that declares the first registered actor type. If the actors are in a
    /// library whose version does not change with the application, set `env!("CARGO_PKG_VERSION")` here.
    ///
    /// ```
    /// let builder = gritmesh::Node::builder().version("1.4.2");
    /// # drop(builder);
    /// ```
    pub fn version(mut self, version: impl Into<String>) -> Self {
        if let Err(error) = self.registry.set_version(version) {
            self.registry_error.get_or_insert(error);
        }
        self
    }

    /// The schema of the registered types: which stored states and messages they can read.
    pub fn schema(&self) -> Schema {
        self.registry.schema()
    }

    /// Provides a resource that all handlers of this node share, such as a connection pool. Handlers get it by its
    /// type: [`Context::resource`](crate::Context::resource). A second resource of the same type replaces the
    /// first.
    ///
    /// ```
    /// use std::sync::Arc;
    /// use gritmesh::{Context, Node, actor, handlers};
    ///
    /// struct Rates { euro: f64 }
    ///
    /// #[actor(volatile)]
    /// #[derive(Default)]
    /// struct Till;
    ///
    /// #[handlers]
    /// impl Till {
    ///     async fn in_euro(&mut self, amount: f64, ctx: &mut Context<'_>) -> f64 {
    ///         let rates = ctx.resource::<Rates>().expect("main provides it");
    ///         amount * rates.euro
    ///     }
    /// }
    ///
    /// let builder = Node::builder().register::<Till>().provide(Arc::new(Rates { euro: 0.9 }));
    /// # drop(builder);
    /// ```
    pub fn provide<T: Any + Send + Sync>(mut self, resource: Arc<T>) -> Self {
        self.registry.provide(resource);
        self
    }

    /// Reports failed messages and reminders to the application, see [`Registry::on_failed_message`]. The node does
    /// not wait for the application.
    ///
    /// ```
    /// let builder = gritmesh::Node::builder().on_failed_message(|message| async move {
    ///     eprintln!("{} {} has failed: {}", message.actor, message.method, message.detail);
    /// });
    /// # drop(builder);
    /// ```
    pub fn on_failed_message<T>(mut self, hook: impl Fn(FailedMessage) -> T + Send + Sync + 'static) -> Self
    where
        T: Future<Output = ()> + Send + 'static,
    {
        self.registry.on_failed_message(hook);
        self
    }

    /// Replaces all settings, for example with the settings from a file.
    pub fn settings(mut self, settings: Settings) -> Self {
        self.settings = settings;
        self
    }

    /// The data directory. The node creates it if it is missing. Each node needs its own.
    pub fn data(mut self, directory: impl Into<PathBuf>) -> Self {
        self.settings.data = directory.into();
        self
    }

    /// Where to listen for peers, `HOST:PORT`. Port 0 picks a free port.
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.settings.listen = address.into();
        self
    }

    /// Where to serve HTTP, `HOST:PORT`. Port 0 picks a free port.
    pub fn http(mut self, address: impl Into<String>) -> Self {
        self.settings.http = address.into();
        self
    }

    /// Disables HTTP.
    pub fn without_http(self) -> Self {
        self.http(NO_HTTP)
    }

    /// Addresses of nodes through which this node joins a cluster, `HOST:PORT` each. Without any address, the
    /// node founds a new cluster.
    pub fn seeds(mut self, seeds: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.settings.seeds = seeds.into_iter().map(Into::into).collect();
        self
    }

    /// Delays the founding of the cluster until the DNS name in the first seed address resolves to at least this many
    /// addresses. Needed only if that DNS name is shared by all nodes.
    pub const fn expect(mut self, nodes: usize) -> Self {
        self.settings.expect = nodes;
        self
    }

    /// The name that commands show for the node. Default: derived from its key.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.settings.name = name.into();
        self
    }

    /// The failure zone of the node.
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.settings.zone = zone.into();
        self
    }

    /// How many shards the node gets, relative to the weights of other nodes. Default 1. A node with weight 0
    /// gets no shards.
    pub fn weight(mut self, weight: u16) -> Self {
        self.settings.weight = weight;
        self
    }

    /// The name of the cluster. Nodes with different names refuse each other. A node without a cluster name
    /// refuses nodes that have one.
    pub fn cluster(mut self, name: impl Into<String>) -> Self {
        self.settings.cluster = name.into();
        self
    }

    /// The secret that all nodes of the cluster share, at least 16 characters. If the text has several lines,
    /// each line is a secret: the node proves to other nodes that it knows the first one, and accepts nodes
    /// that know any of them. Without a secret, a node listens on loopback only.
    pub fn secret(mut self, secret: impl AsRef<str>) -> Self {
        self.settings.secret = secret_lines(secret.as_ref());
        self
    }

    /// The number of engines that share the node's shards. Default: one for every four cores.
    pub fn engines(mut self, engines: usize) -> Self {
        self.settings.engines = engines;
        self
    }

    /// Timeout of calls whose caller sets no deadline. Default 30 s.
    pub fn call_timeout(mut self, timeout: Duration) -> Self {
        self.settings.timeouts.call = timeout;
        self
    }

    /// The memory limit of the node. Above 80 % of it, idle actors are passivated early. Default: the limit of the
    /// control group, or the memory of the machine.
    pub fn memory_limit(mut self, bytes: u64) -> Self {
        self.settings.limits.memory = MemoryLimit::Bytes(Size(bytes));
        self
    }

    /// Limits the computation and the memory of one run of a handler of a deployed module. A point is about
    /// one instruction. Default 10 million points and 64 MiB. All nodes need the same limits: otherwise, the
    /// same call may fail on one node and succeed on another.
    pub const fn guest_limits(mut self, points: u64, memory_bytes: u64) -> Self {
        self.settings.limits.guest_points = points;
        self.settings.limits.guest_memory = Size(memory_bytes);
        self
    }

    /// The maximum number of open files of this node, connections included. By default, the node uses the
    /// whole limit of the process. Set this if one process runs several nodes.
    pub const fn open_files(mut self, max: u64) -> Self {
        self.open_files = Some(max);
        self
    }

    /// Starts the node. When this returns, the node runs but may not have joined the cluster yet.
    /// [`Node::ready`] waits until it has joined.
    ///
    /// Must be called on a multi-threaded tokio runtime. The node's timers and connections run on that runtime, so
    /// it must outlive the node: tests with a runtime each cannot share a node.
    ///
    /// # Errors
    /// The first problem that prevents the start. Its text is one line that says how to fix it.
    pub async fn start(mut self) -> Result<Node, StartError> {
        self.registry.set_default_version();
        match self.registry_error {
            Some(error) => Err(error.into()),
            None => start::start(self.settings, self.registry, start::shares(self.open_files)?, |_| {}).await,
        }
    }

    /// The settings with which the node would start.
    pub(crate) const fn current(&self) -> &Settings {
        &self.settings
    }
}
