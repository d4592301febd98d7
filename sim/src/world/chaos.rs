//! The faults that can be injected into nodes and the links between them.

use gritmesh_runtime::{Environment, LossReason};

use super::disk::state::HostDisk;
use super::queue::Event;
use super::state::{Held, State};
use super::{NodeIndex, NodeSlot, Partition, World, default_hello};
use crate::network::endpoint::Endpoint;
use crate::network::occurrence::NetworkOccurrence;
use crate::options::{DiskFaults, NetworkFaults, SchedulingFaults};
use crate::trace::{Kind, digest};

/// Greatest one-way latency of a link after all faults have ended, in microseconds. During the faults, the latency can
/// be so great that a round trip takes as long as the election timeout. Then no leader can hold a lease, and calls may
/// fail.
const CALM_LATENCY_MICROS_MAX: u32 = 80_000;

impl World {
    /// Kills a process without warning, as a power failure would: its tasks and timers are gone at once,
    /// writes that are not synced may be lost, and its peers see a connection reset. Does nothing if no
    /// process runs.
    pub fn kill(&mut self, node: NodeIndex) {
        self.end_process(node, LossReason::Reset);
    }

    /// Shuts a process down in an orderly way. The process sends as much queued data as the windows of its connected
    /// peers allow, and then closes the connections. Does nothing if no process runs.
    pub fn shut_down(&mut self, node: NodeIndex) {
        self.shared.lock().flush_dirty();
        self.end_process(node, LossReason::Closed);
    }

    /// Starts a new process on the same disk, after killing the old one. The new process listens after the
    /// next call to [`attach`](Self::attach).
    pub fn restart(&mut self, node: NodeIndex) -> Environment {
        self.kill(node);
        self.shared.lock().start_process(node);
        self.environment(node)
    }

    /// Stops a process as SIGSTOP does: its code does not run, and its events wait. Its connections stay
    /// open, so peers notice only that no answers come.
    pub fn stall(&mut self, node: NodeIndex) {
        let mut state = self.shared.lock();
        if state.current(node).is_none() || state.host(node).stalled {
            return;
        }
        state.record(Kind::Stalled, Some(node), None, [0, 0]);
        let (calls, others) = std::mem::take(&mut state.calls)
            .into_iter()
            .partition::<Vec<_>, _>(|call| call.process.node == node);
        state.calls = others.into();
        let ready = state.executor.remove_ready(node);
        let host = state.host_mut(node);
        host.stalled = true;
        host.held.extend(calls.into_iter().map(Held::Call));
        host.held.extend(ready.into_iter().map(Held::Ready));
    }

    /// Resumes a stalled process. The events that waited for it happen now, in order.
    pub fn resume(&mut self, node: NodeIndex) {
        let mut state = self.shared.lock();
        if !std::mem::take(&mut state.host_mut(node).stalled) {
            return;
        }
        state.record(Kind::Resumed, Some(node), None, [0, 0]);
        let now = state.now;
        for held in std::mem::take(&mut state.host_mut(node).held) {
            match held {
                Held::Call(call) => state.calls.push_back(call),
                Held::Ready(task) => state.make_ready(task),
                Held::Event(event) => drop(state.queue.push(now, event)),
            }
        }
        state.mark_all_dirty(node);
    }

    /// Blocks links, in addition to those already blocked. Data in flight on them waits.
    pub fn partition(&mut self, partition: &Partition) {
        let mut state = self.shared.lock();
        let now = state.now;
        for link in partition.links() {
            state.network.links.block(link, now);
            state.record(Kind::LinkBlocked, Some(link.0), Some(link.1), [0, 0]);
        }
        state.watch_connections();
    }

    /// Multiplies the latency of a link in one direction; a factor of 1 restores it.
    pub fn slow_link(&mut self, from: NodeIndex, to: NodeIndex, factor: u32) {
        let mut state = self.shared.lock();
        state.network.links.slow((from, to), factor);
        state.record(Kind::LinkSlowed, Some(from), Some(to), [u64::from(factor), 0]);
    }

    /// Unblocks all links and restores their speed. Returns at once; connections recover by themselves.
    pub fn heal(&mut self) {
        let mut state = self.shared.lock();
        state.record(Kind::Healed, None, None, [0, 0]);
        state.network.links.restore_all();
        let unblocked = state.network.links.unblock_all();
        state.unblock_links(&unblocked);
    }

    /// Cuts the link between two nodes, in both directions or only from the first to the second. Other links are
    /// not affected.
    pub fn cut_pair(&mut self, one: NodeIndex, other: NodeIndex, one_way: bool) {
        let mut state = self.shared.lock();
        let now = state.now;
        for link in [(one, other), (other, one)].into_iter().take(if one_way { 1 } else { 2 }) {
            state.network.links.cut(link, now);
            state.record(Kind::LinkBlocked, Some(link.0), Some(link.1), [1, 0]);
        }
        state.watch_connections();
    }

    /// Restores the link between two nodes after [`cut_pair`](Self::cut_pair), unless a partition also blocks it.
    pub fn mend_pair(&mut self, one: NodeIndex, other: NodeIndex) {
        let mut state = self.shared.lock();
        state.record(Kind::Healed, Some(one), Some(other), [0, 0]);
        let links = &mut state.network.links;
        let unblocked =
            [(one, other), (other, one)].into_iter().filter_map(|link| links.mend(link)).collect();
        state.unblock_links(&unblocked);
    }

    /// Resets all connections of a node. Its process and its links continue to work, so new connections can open at
    /// once.
    pub fn reset_connections(&mut self, node: NodeIndex) {
        let mut state = self.shared.lock();
        if let Some(process) = state.current(node) {
            state.reset_all(process);
        }
    }

    /// Makes a node send false gossip from now on, also after a restart: `per_million` of a million frames
    /// are false.
    pub fn set_lies(&mut self, node: NodeIndex, per_million: u32) {
        self.shared.lock().host_mut(node).lies_per_million = per_million;
        self.note(Some(node), &format!("lies in {per_million} of a million frames of gossip"));
    }

    /// Makes a host name resolve to these nodes from now on. With no nodes, the name cannot be resolved.
    pub fn set_name(&mut self, name: &str, nodes: &[NodeIndex]) {
        let mut state = self.shared.lock();
        state.network.set_name(name, nodes.to_vec());
        drop(state);
        self.note(None, &format!("{name} resolves to {nodes:?}"));
    }

    /// Moves the wall clock of a node. Its monotonic clock is not affected.
    pub fn jump_wall_clock(&mut self, node: NodeIndex, millis: i64) {
        let mut state = self.shared.lock();
        state.host_mut(node).clock.jump_wall(millis);
        state.record(Kind::WallClockMoved, Some(node), None, [millis as u64, 0]);
    }

    /// Changes the faults of a node's disk from now on.
    pub fn set_disk_faults(&mut self, node: NodeIndex, faults: DiskFaults) {
        let mut state = self.shared.lock();
        state.host_mut(node).disk.faults = faults;
        let summary = digest(format!("{faults:?}").as_bytes());
        state.record(Kind::DiskChanged, Some(node), None, [summary, 0]);
    }

    /// The current faults of a node's disk.
    pub fn disk_faults(&self, node: NodeIndex) -> DiskFaults {
        self.shared.lock().host(node).disk.faults
    }

    /// Changes the latency and faults of all links from now on.
    pub fn set_network_faults(&mut self, faults: NetworkFaults) {
        self.shared.lock().options.network = faults;
        self.note(None, &format!("{faults:?}"));
    }

    /// Changes the faults of tasks and timers from now on.
    pub fn set_scheduling_faults(&mut self, faults: SchedulingFaults) {
        self.shared.lock().options.scheduling = faults;
        self.note(None, &format!("{faults:?}"));
    }

    /// Kills the process of a node and replaces its disk with an empty one. The key was on the old disk, so the
    /// node has a new identity from now on, at the same address.
    pub fn replace_disk(&mut self, node: NodeIndex) {
        self.kill(node);
        let mut state = self.shared.lock();
        let host = state.host_mut(node);
        let slot = NodeSlot::numbered(u64::from(host.life) << 32 | u64::from(node.0));
        host.disk = HostDisk::with_faults(host.disk.faults);
        let address = host.endpoint.address;
        host.endpoint = Endpoint::new(host.endpoint.secret.clone(), default_hello(slot.node_id, address));
        state.network.rename(node, slot.node_id);
    }

    /// Kills the processes of two nodes and swaps their disks. The keys are on the disks, so each identity has the
    /// address of the other one from now on.
    pub fn swap_disks(&mut self, one: NodeIndex, other: NodeIndex) {
        self.kill(one);
        self.kill(other);
        let identities = [(one, self.node_id(other)), (other, self.node_id(one))];
        let mut state = self.shared.lock();
        let Ok([first, second]) = state.hosts.get_disjoint_mut([one.0, other.0].map(usize::from)) else {
            return;
        };
        std::mem::swap(&mut first.disk, &mut second.disk);
        for (node, id) in identities {
            let endpoint = &mut state.host_mut(node).endpoint;
            *endpoint = Endpoint::new(endpoint.secret.clone(), default_hello(id, endpoint.address));
            state.network.rename(node, id);
        }
    }

    /// Ends all faults, for the phase in which the nodes must recover: links work and lose nothing, disks
    /// work, and stalled processes resume. Killed nodes stay down; the caller must restart them.
    pub fn end_faults(&mut self) {
        self.heal();
        let network = self.shared.lock().options.network;
        let kept = NetworkFaults {
            latency_micros_min: network.latency_micros_min.min(CALM_LATENCY_MICROS_MAX),
            latency_micros_max: network.latency_micros_max.min(CALM_LATENCY_MICROS_MAX),
            retransmit: 0.0,
            vanish: 0.0,
            duplicate: 0.0,
            overtake: 0.0,
            ..network
        };
        self.set_network_faults(kept);
        self.set_scheduling_faults(SchedulingFaults::default());
        for node in (0..self.nodes()).map(|node| NodeIndex(node as u16)) {
            self.set_disk_faults(node, DiskFaults::default());
            self.shared.lock().host_mut(node).lies_per_million = 0;
            self.resume(node);
        }
    }

    pub(super) fn end_process(&mut self, node: NodeIndex, reason: LossReason) {
        let mut state = self.shared.lock();
        let Some(process) = state.current(node) else { return };
        state.record(Kind::Killed, Some(node), None, [u64::from(reason == LossReason::Closed), 0]);
        let host = state.host_mut(node);
        (host.running, host.stalled) = (false, false);
        host.resources.end_process();
        let handler = host.handler.take();
        let futures = host.tasks.take_futures();
        let mut held = std::mem::take(&mut host.held);
        let ready = state.executor.remove_ready(node);
        let events = state.queue.remove_owned_by(process);
        state.hang_up_all(process, reason);
        let writes = state.crash_disk(node);
        let now = state.now;
        // If the process was stalled, connection requests may have waited for it. They arrive now, so that
        // the peers learn that the port is closed.
        let is_syn =
            |held: &mut Held| matches!(held, Held::Event(Event::Network(NetworkOccurrence::Syn { .. })));
        for held in held.extract_if(.., is_syn) {
            if let Held::Event(event) = held {
                state.queue.push(now, event);
            }
        }
        drop(state);
        drop(ready);
        // Dropping values of a node may call back into the world and may panic, like any other code of the node.
        futures.into_iter().for_each(|future| self.shared.guarded(node, || drop(future)));
        writes.into_iter().for_each(|done| self.shared.guarded(node, || drop(done)));
        self.shared.guarded(node, || drop((held, events)));
        self.shared.guarded(node, || drop(handler));
    }
}

impl State {
    pub(super) fn start_process(&mut self, node: NodeIndex) {
        let now = self.now;
        let host = &mut self.hosts[usize::from(node.0)];
        // `life` numbers the processes of a node from 1, so no process has the number 0.
        host.life += 1;
        host.running = true;
        host.clock.start_process(now, &mut self.clock_rng);
        let (id, address) = (host.endpoint.node_id, host.endpoint.address);
        host.endpoint = Endpoint::new(host.endpoint.secret.clone(), default_hello(id, address));
        let life = u64::from(host.life);
        self.record(Kind::Started, Some(node), None, [life, 0]);
    }

    fn mark_all_dirty(&mut self, node: NodeIndex) {
        let Some(process) = self.current(node) else { return };
        let peers: Vec<_> = self.host(node).endpoint.peers.keys().copied().collect();
        peers.into_iter().for_each(|peer| self.mark_dirty(process, peer));
    }
}
