//! The simulated world: the computers, disks, clocks and network that the nodes use, and the methods that let time
//! pass.

mod chaos;
mod clock;
mod disk;
mod executor;
mod finding;
pub(crate) mod node;
mod partition;
pub(crate) mod queue;
mod resources;
mod spawn;
pub(crate) mod state;
mod step;
mod trace_writer;

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::{
    Environment, Incarnation, Instant, NetworkHandler, NodeId, NodeInfo, Seed, TrafficClass,
};

pub use finding::{PANIC, RunFinding, SPIN};
pub use node::{NodeIndex, NodeSlot};
pub use partition::Partition;
pub use step::BlockError;
pub use trace_writer::TraceWriter;

use self::clock::HostClock;
use self::disk::state::HostDisk;
use self::executor::HostTasks;
use self::resources::HostResources;
use self::state::{Handle, Host, Shared};
use crate::network::endpoint::Endpoint;
use crate::options::WorldOptions;
use crate::trace::Line;

/// The port that simulated nodes listen on.
const PEER_PORT: u16 = 7946;

/// A simulated world: the computers, disks, clocks and network of all nodes.
///
/// Time advances only in the methods that take virtual time ([`step`](Self::step), [`run_until`](Self::run_until),
/// [`block_on`](Self::block_on), ...). The seed, the options and the order of the calls determine everything that
/// happens.
pub struct World {
    shared: Arc<Shared>,
    seed: Seed,
}

impl World {
    /// Creates an empty world.
    pub fn new(seed: Seed, options: WorldOptions) -> Self {
        Self { shared: Arc::new(Shared::new(seed, options)), seed }
    }

    /// Adds a computer with an empty disk and starts a process on it.
    ///
    /// # Panics
    /// If the address is taken or the world already has 65,535 nodes.
    pub fn add_node(&mut self, slot: NodeSlot) -> NodeIndex {
        let mut state = self.shared.lock();
        let number = u16::try_from(state.hosts.len()).ok().filter(|number| *number < u16::MAX);
        let node = NodeIndex(number.expect("a world has at most 65,535 nodes"));
        let address = slot.address.unwrap_or_else(|| default_address(node));
        let is_free = state.network.register(node, slot.node_id, address);
        assert!(is_free, "the address {address} of {node} is taken");
        let clock = HostClock::new(state.options.drift_ppm_max, &mut state.clock_rng);
        let host = Host {
            life: 0,
            running: false,
            stalled: false,
            held: Vec::new(),
            clock,
            tasks: HostTasks::default(),
            disk: HostDisk::with_faults(state.options.disk),
            endpoint: Endpoint::new(slot.secret, default_hello(slot.node_id, address)),
            handler: None,
            resources: HostResources::default(),
            seed: self.seed.child(&format!("node {}", node.0)),
            lies_per_million: 0,
        };
        state.hosts.push(host);
        state.start_process(node);
        node
    }

    /// Returns the environment of the process that currently runs on a node.
    ///
    /// # Panics
    /// If no process runs on the node. [`restart`](Self::restart) starts one.
    pub fn environment(&self, node: NodeIndex) -> Environment {
        let state = self.shared.lock();
        let process = state.current(node).expect("the node was killed and not restarted");
        let seed = state.host(node).seed.child(&format!("life {}", process.life));
        let count = Arc::clone(&state.host(node).resources.handles);
        drop(state);
        let handle = Arc::new(Handle { shared: Arc::clone(&self.shared), process, _count: count });
        Environment {
            clock: Arc::clone(&handle) as _,
            spawn: Arc::clone(&handle) as _,
            network: Arc::clone(&handle) as _,
            disk: handle,
            seed,
        }
    }

    /// Makes the process listen: other nodes can connect to it from now on, and `handler` receives its network events.
    pub fn attach(&mut self, node: NodeIndex, handler: Arc<dyn NetworkHandler>) {
        let before = self.shared.lock().host_mut(node).handler.replace(handler);
        drop(before);
    }

    /// The current virtual time. Nodes cannot read it: their own clocks drift.
    pub fn now(&self) -> Instant {
        self.shared.lock().now
    }

    /// The current reading of a node's monotonic clock.
    pub fn local_now(&self, node: NodeIndex) -> Instant {
        let state = self.shared.lock();
        state.host(node).clock.local(state.now)
    }

    /// The number of nodes added so far.
    pub fn nodes(&self) -> usize {
        self.shared.lock().hosts.len()
    }

    /// The id of a node, which is its public key.
    pub fn node_id(&self, node: NodeIndex) -> NodeId {
        self.shared.lock().host(node).endpoint.node_id
    }

    /// The address that a node listens on.
    pub fn address(&self, node: NodeIndex) -> SocketAddr {
        self.shared.lock().host(node).endpoint.address
    }

    /// Whether a process runs on the node, stalled or not.
    pub fn is_running(&self, node: NodeIndex) -> bool {
        self.shared.lock().current(node).is_some()
    }

    /// Whether the process on the node is stalled.
    pub fn is_stalled(&self, node: NodeIndex) -> bool {
        self.shared.lock().host(node).stalled
    }

    /// The number of unfinished tasks of the node.
    pub fn tasks(&self, node: NodeIndex) -> usize {
        self.shared.lock().host(node).tasks.len()
    }

    /// The number of sleeps whose end the node's process waits for.
    pub(crate) fn timers(&self, node: NodeIndex) -> usize {
        self.shared.lock().queue.timers(node)
    }

    /// The number of snapshots of its disk that the node's process keeps open.
    pub(crate) fn open_snapshots(&self, node: NodeIndex) -> usize {
        Arc::strong_count(&self.shared.lock().host(node).resources.snapshots) - 1
    }

    /// The number of the node's ended processes that are still in memory: some value still has their clock, disk,
    /// network or executor. A node has all four, so a node that a cycle of references keeps alive counts.
    pub(crate) fn unfreed_processes(&self, node: NodeIndex) -> usize {
        self.shared.lock().host(node).resources.unfreed_processes()
    }

    /// The number of pending writes of the node.
    pub fn writes_waiting(&self, node: NodeIndex) -> usize {
        self.shared.lock().host(node).disk.writes_waiting()
    }

    /// The bytes of one traffic class that all nodes together have written to connections, including frame headers.
    pub fn bytes_written(&self, class: TrafficClass) -> u64 {
        self.shared.lock().network.written[class as usize]
    }

    /// Randomness for the code that drives the world, such as a test. It is independent of the randomness
    /// inside the world.
    pub fn seed(&self, label: &str) -> Seed {
        self.seed.child("driver").child(label)
    }

    /// All findings so far. A finding is a violation that the run has detected.
    pub fn findings(&self) -> Vec<RunFinding> {
        self.shared.lock().findings.clone()
    }

    /// The number of findings that were only counted, because the list of findings was full.
    pub fn findings_left_out(&self) -> u64 {
        self.shared.lock().findings_left_out
    }

    /// Adds a finding of a checker. `code` is the name of the broken invariant.
    pub fn report_finding(&mut self, node: Option<NodeIndex>, code: &'static str, detail: String) {
        self.shared.lock().find(node, code, detail);
    }

    /// Adds a finding of a checker about a violation at an earlier instant.
    pub fn report_past_finding(&mut self, at: Instant, code: &'static str, detail: String) {
        self.shared.lock().find_at(at, None, code, detail);
    }

    /// Sets an instant at which virtual time stops, even if a caller asks the world to run longer.
    pub(crate) fn interrupt(&mut self, at: Option<Instant>) {
        self.shared.lock().interrupt = at;
    }

    /// Whether the world has reached the instant set by [`interrupt`](Self::interrupt).
    pub(crate) fn is_interrupted(&self) -> bool {
        let state = self.shared.lock();
        state.interrupt.is_some_and(|at| at <= state.now)
    }

    /// Returns a handle that writes notes about one node.
    pub fn notes(&self, node: NodeIndex) -> TraceWriter {
        TraceWriter::new(&self.shared, node)
    }

    /// Adds a line to the trace.
    pub fn note(&mut self, node: Option<NodeIndex>, text: &str) {
        let mut state = self.shared.lock();
        let now = state.now;
        state.trace.note(now, node, text);
    }

    /// The hash over all events so far.
    pub fn trace_hash(&self) -> blake3::Hash {
        self.shared.lock().trace.hash()
    }

    /// The number of events so far.
    pub fn trace_length(&self) -> u64 {
        self.shared.lock().trace.counted()
    }

    /// The last lines of the trace.
    pub fn recent_lines(&self) -> Vec<Line> {
        self.shared.lock().trace.recent()
    }

    /// Ends the text trace, if there is one. Later events are not in it.
    ///
    /// # Errors
    /// If a line of the trace could not be written.
    pub fn finish_trace(&mut self) -> std::io::Result<()> {
        self.shared.lock().trace.finish()
    }
}

fn default_address(node: NodeIndex) -> SocketAddr {
    // 10.0.0.1 is the first node. Each /24 subnet has 254 hosts, because no host address ends in 0 or 255.
    let (network, host) = (node.0 / 254, node.0 % 254 + 1);
    let [high, low] = network.to_be_bytes();
    SocketAddr::new(Ipv4Addr::new(10, high, low, host as u8).into(), PEER_PORT)
}

/// The handshake message that a process sends to its peers until the node sets its own message.
pub(crate) fn default_hello(node_id: NodeId, address: SocketAddr) -> Hello {
    Hello::new(NodeInfo { incarnation: Incarnation(0), ..NodeInfo::new(node_id, address) })
}

impl Drop for World {
    /// Removes tasks and handlers. They hold references to the world, which would otherwise stay in memory.
    fn drop(&mut self) {
        for node in 0..self.nodes() {
            self.end_process(NodeIndex(node as u16), gritmesh_runtime::LossReason::Reset);
        }
    }
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("World").field("state", &*self.shared.lock()).finish_non_exhaustive()
    }
}
