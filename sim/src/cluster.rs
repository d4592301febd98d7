//! Runs real nodes in a simulated world. Tests of users' actors and the simulator's own runs are built on it.

mod boot;
mod builds;
mod captures;
mod client;
pub(crate) mod describe;
mod failures;
mod gateway;
mod inspect;
mod invariants;
mod leave;
mod member;
mod nemesis;
mod panics;
mod state;
mod time;

use std::fmt;
use std::rc::Rc;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use gritmesh_actor::{Actor, HandlerWatch, Registry};
use gritmesh_core::{Client, Node, NodeOptions, Watcher};
use gritmesh_runtime::{Instant, Seed};

pub use state::ClusterState;

use self::gateway::Running;
use self::invariants::Invariants;
use self::member::{Builds, Member};
use self::nemesis::Nemesis;
use self::state::StateCaptures;
use crate::options::WorldOptions;
use crate::world::{NodeIndex, NodeSlot, TraceWriter, World};

/// Timeout of [`SimBuilder::start`], in virtual time.
const START_LIMIT: Duration = Duration::from_secs(60);

/// A cluster of real nodes in a simulated world.
///
/// ```
/// use gritmesh_actor::{actor, handlers};
/// use gritmesh_sim::Sim;
/// use serde::{Deserialize, Serialize};
/// use std::time::Duration;
///
/// #[actor(crate = gritmesh_actor)]
/// #[derive(Default, Serialize, Deserialize)]
/// struct Cart {
///     items: Vec<String>,
/// }
///
/// #[handlers(crate = gritmesh_actor)]
/// impl Cart {
///     async fn put(&mut self, item: String) -> usize {
///         self.items.push(item);
///         self.items.len()
///     }
/// }
///
/// let mut sim = Sim::new(7).nodes(3).register::<Cart>().start();
/// let cart = sim.node(0).unwrap().actor::<Cart>("ann");
/// assert_eq!(sim.block_on(async { cart.put("tea".into()).await }).unwrap().unwrap(), 1);
///
/// // Crash the node that leads the cart's shard.
/// let place = sim.node(0).unwrap().locate(&"cart/ann".parse().unwrap()).unwrap();
/// let leader: u16 = place.name[1..].parse().unwrap();
/// sim.crash(leader);
/// sim.advance(Duration::from_secs(2));
///
/// // Another node leads the shard now, and the cart still contains the tea.
/// let cart = sim.node((leader + 1) % 3).unwrap().actor::<Cart>("ann");
/// assert_eq!(sim.block_on(async { cart.put("jam".into()).await }).unwrap().unwrap(), 2);
/// ```
pub struct Sim {
    world: World,
    members: Vec<Member>,
    registry: Rc<OfNode>,
    seeds: u16,
    name: Option<String>,
    options: NodeOptions,
    watcher: Option<Arc<WatcherOf>>,
    handlers: Option<Arc<HandlersOf>>,
    builds: Builds,
    nemesis: Nemesis,
    invariants: Invariants,
    /// The number of actor references that [`Sim::actor`] has returned so far.
    references: usize,
    captures: StateCaptures,
    /// The nodes that [`Sim::client`] reaches.
    reachable: Arc<Running>,
    client: Option<Client>,
}

/// Creates the observer of one process. The process notifies it of rare events, such as elections.
type WatcherOf = dyn Fn(NodeIndex, TraceWriter, StartedNode) -> Arc<dyn Watcher>;

/// The node of a process. It is set after the start of the node, which already needs its observer.
type StartedNode = Arc<OnceLock<Weak<Node>>>;

/// Creates the observer of a node's handlers. The node notifies it when a handler runs or panics.
type HandlersOf = dyn Fn(TraceWriter) -> Arc<dyn HandlerWatch>;

/// Creates the registry of one node: its actor types and resources.
type OfNode = dyn Fn(NodeIndex, TraceWriter) -> Registry;

/// The configuration of a cluster that has not been started: number of nodes, actors, faults.
pub struct SimBuilder {
    seed: Seed,
    nodes: u16,
    seeds: u16,
    registry: Registry,
    per_node: Option<Rc<OfNode>>,
    name: Option<String>,
    options: NodeOptions,
    watcher: Option<Arc<WatcherOf>>,
    handlers: Option<Arc<HandlersOf>>,
    builds: Builds,
    world: WorldOptions,
}

impl SimBuilder {
    /// Sets the number of nodes. The default is 3.
    #[must_use]
    pub const fn nodes(mut self, nodes: u16) -> Self {
        self.nodes = nodes;
        self
    }

    /// Sets the number of seed nodes, counted from node 0. Every node gets their addresses. The default is
    /// all nodes.
    #[must_use]
    pub const fn seeds(mut self, seeds: u16) -> Self {
        self.seeds = seeds;
        self
    }

    /// Makes this host name, if given, the only seed address of every node. The name resolves to no address
    /// until [`World::set_name`] is called.
    #[must_use]
    pub fn named(mut self, name: Option<&str>) -> Self {
        self.name = name.map(str::to_owned);
        self
    }

    /// Registers an actor type on every node.
    ///
    /// # Panics
    /// If the type cannot be registered, for example because its name is taken.
    #[must_use]
    pub fn register<A: Actor>(mut self) -> Self {
        self.registry.register::<A>().expect("the actor type can be registered");
        self
    }

    /// Provides a resource to the actors of every node.
    #[must_use]
    pub fn provide<T: std::any::Any + Send + Sync>(mut self, resource: Arc<T>) -> Self {
        self.registry.provide(resource);
        self
    }

    /// Gives each node its own types and resources, in addition to those of all nodes. `of_node` gets a writer for the
    /// trace, which it may provide as a resource.
    #[must_use]
    pub fn registry(mut self, of_node: impl Fn(NodeIndex, TraceWriter) -> Registry + 'static) -> Self {
        self.per_node = Some(Rc::new(of_node));
        self
    }

    /// Changes the options of all nodes. The seed addresses and the nodes' own addresses are filled in
    /// automatically.
    #[must_use]
    pub fn node_options(mut self, options: NodeOptions) -> Self {
        self.options = options;
        self
    }

    /// Gives each process of a node an observer, which the process notifies of rare events.
    #[must_use]
    pub(crate) fn watched(
        mut self,
        of_node: impl Fn(NodeIndex, TraceWriter, StartedNode) -> Arc<dyn Watcher> + 'static,
    ) -> Self {
        self.watcher = Some(Arc::new(of_node));
        self
    }

    /// Chooses the observer of each node's handlers. By default, it reports their panics as findings.
    #[must_use]
    pub(crate) fn handlers_watched(mut self, of_node: Option<Arc<HandlersOf>>) -> Self {
        self.handlers = of_node;
        self
    }

    /// Changes the options of the simulated computers and network: latencies, losses, drift, trace.
    #[must_use]
    pub fn world(mut self, world: WorldOptions) -> Self {
        self.world = world;
        self
    }

    /// Starts all nodes at the same time, and returns before they are ready.
    pub fn launch(self) -> Sim {
        let shared = self.registry;
        let registry = Rc::new(move |node, notes| {
            let mut registry = shared.clone();
            let own = self.per_node.as_ref().map(|of_node| of_node(node, notes)).unwrap_or_default();
            registry.extend(own).expect("a build has no actor type that is also registered for all nodes");
            registry
        });
        let mut sim = Sim {
            world: World::new(self.seed, self.world),
            members: Vec::new(),
            registry,
            seeds: self.seeds,
            name: self.name,
            options: self.options,
            watcher: self.watcher,
            handlers: self.handlers,
            builds: self.builds,
            nemesis: Nemesis::default(),
            invariants: Invariants::default(),
            references: 0,
            reachable: Arc::default(),
            client: None,
            captures: StateCaptures::default(),
        };
        for number in 0..self.nodes {
            sim.world.add_node(NodeSlot::numbered(u64::from(number)));
            let format_level = sim.options.format_level;
            sim.members.push(Member { node: None, boot: None, leaving: None, format_level });
        }
        for number in 0..self.nodes {
            sim.boot(NodeIndex(number));
        }
        sim
    }

    /// Starts all nodes and waits until all are ready.
    ///
    /// # Panics
    /// If the nodes are not ready within a minute of virtual time.
    pub fn start(self) -> Sim {
        let mut sim = self.launch();
        assert!(
            sim.run_until(START_LIMIT, |sim| sim.is_ready()),
            "the cluster is ready within {START_LIMIT:?}"
        );
        sim
    }
}

impl Sim {
    /// Configures a cluster of 3 nodes without faults. All randomness follows from the seed.
    #[expect(clippy::new_ret_no_self, reason = "a cluster is configured before it starts")]
    pub fn new(seed: u64) -> SimBuilder {
        Self::from_seed(Seed::from_number(seed))
    }

    /// Configures a cluster of 3 nodes without faults, from a [`Seed`] instead of a number.
    pub fn from_seed(seed: Seed) -> SimBuilder {
        SimBuilder {
            seed,
            nodes: 3,
            seeds: u16::MAX,
            registry: Registry::new(),
            per_node: None,
            name: None,
            options: NodeOptions::default(),
            watcher: None,
            handlers: Some(Arc::new(panics::report_panics)),
            builds: Builds::default(),
            world: WorldOptions::default(),
        }
    }

    /// Returns a node, unless it is down or still starting.
    pub fn node(&self, node: u16) -> Option<&Arc<Node>> {
        self.members[usize::from(node)].node.as_ref()
    }

    /// The running nodes, with their numbers.
    pub fn running(&self) -> impl Iterator<Item = (NodeIndex, &Arc<Node>)> {
        let numbered = self.members.iter().enumerate();
        numbered.filter_map(|(at, member)| Some((NodeIndex(at as u16), member.node.as_ref()?)))
    }

    /// Returns a reference to an actor, as a client outside of the cluster would get it from a running node.
    /// Successive calls use different nodes. If no node runs, time passes until one does.
    ///
    /// # Panics
    /// If no node runs within a minute, or if `id` is not a valid actor id.
    pub fn actor<A: Actor>(&mut self, id: &str) -> A::Ref {
        let has_node = self.run_until(START_LIMIT, |sim| sim.running().next().is_some());
        assert!(has_node, "a node runs within {START_LIMIT:?}");
        self.references += 1;
        let running = self.running().count();
        let (_, node) = self
            .running()
            .nth(self.references % running)
            .expect("the index is less than the number of running nodes");
        node.actor::<A>(id)
    }

    /// The number of nodes, running or not.
    pub fn len(&self) -> u16 {
        self.members.len() as u16
    }

    /// Whether the cluster has no nodes.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Whether every node runs, is ready and sees all others.
    pub fn is_ready(&self) -> bool {
        let size = self.members.len();
        let sees_all = |node: &Node| node.view().active().count() == size;
        self.members
            .iter()
            .all(|member| member.node.as_ref().is_some_and(|node| node.is_ready() && sees_all(node)))
    }

    /// Virtual time since the start.
    pub fn now(&self) -> Instant {
        self.world.now()
    }

    /// The simulated computers and network on which the nodes run.
    pub const fn world(&self) -> &World {
        &self.world
    }

    /// Mutable access to the simulated computers and network on which the nodes run.
    pub const fn world_mut(&mut self) -> &mut World {
        &mut self.world
    }

    /// Simulates a power failure of a node: it stops at once, and writes that are not synced may be lost.
    pub fn crash(&mut self, node: u16) {
        self.world.kill(NodeIndex(node));
        let member = &mut self.members[usize::from(node)];
        (member.boot, member.leaving) = (None, None);
        self.stop_node(node);
    }

    /// Stops a node, if it runs, because its process ends. From then on, clients use other nodes.
    fn stop_node(&mut self, node: u16) {
        if let Some(node) = self.members[usize::from(node)].node.take() {
            node.stop();
            self.update_clients();
        }
    }

    /// Restarts a node on its old disk.
    pub fn restart(&mut self, node: u16) {
        self.crash(node);
        self.boot(NodeIndex(node));
    }
}

impl Drop for Sim {
    /// Stops the nodes. Otherwise they would stay in memory, because each node and its actors reference each
    /// other.
    fn drop(&mut self) {
        self.running().for_each(|(_, node)| node.stop());
    }
}

impl fmt::Debug for Sim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sim")
            .field("nodes", &self.members.len())
            .field("now", &self.now())
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for SimBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimBuilder").field("nodes", &self.nodes).finish_non_exhaustive()
    }
}
