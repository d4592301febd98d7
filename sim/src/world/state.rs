//! The state of the world, behind one lock that is never held while code of a node runs.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use gritmesh_runtime::{Instant, NetworkHandler, OnPersisted, Rng, Seed};
use parking_lot::{Mutex, MutexGuard};

use super::clock::HostClock;
use super::disk::state::HostDisk;
use super::executor::{ExecutorState, HostTasks, TaskKey, Woken};
use super::finding::RunFinding;
use super::node::{NodeIndex, Process};
use super::queue::{Event, Queue};
use super::resources::HostResources;
use crate::network::endpoint::Endpoint;
use crate::network::report::Report;
use crate::network::state::NetworkState;
use crate::options::WorldOptions;
use crate::trace::{Kind, Record, Trace, class_and_size, digest};

/// Maximum number of findings kept. One is enough to fail a run; the others help to understand it.
const FINDINGS_MAX: usize = 1000;

/// The state of the world that its processes share.
pub(crate) struct Shared {
    state: Mutex<State>,
    /// The tasks that were woken. They have their own lock, because wakers are also called while the state is
    /// locked.
    pub(crate) woken: Arc<Woken>,
}

impl Shared {
    pub(crate) fn new(seed: Seed, options: WorldOptions) -> Self {
        Self { state: Mutex::new(State::new(seed, options)), woken: Arc::default() }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// A process's access to the world. This one value serves as its clock, network, disk and executor.
#[derive(Clone)]
pub(crate) struct Handle {
    pub(crate) shared: Arc<Shared>,
    pub(crate) process: Process,
    /// Counts the handles of the process.
    pub(super) _count: Arc<()>,
}

impl Handle {
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.shared.lock()
    }
}

/// A call to the network handler of a node. It must be made without the lock.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) process: Process,
    pub(crate) report: Report,
}

/// A call, a task or an event of a stalled process. It waits until the process resumes.
#[derive(Debug)]
pub(crate) enum Held {
    Call(Call),
    Ready(TaskKey),
    Event(Event),
}

/// One simulated computer and the process on it.
pub(crate) struct Host {
    pub(crate) life: u32,
    pub(crate) running: bool,
    pub(crate) stalled: bool,
    pub(crate) held: Vec<Held>,
    pub(crate) clock: HostClock,
    pub(crate) tasks: HostTasks,
    pub(crate) disk: HostDisk,
    pub(crate) endpoint: Endpoint,
    pub(crate) handler: Option<Arc<dyn NetworkHandler>>,
    pub(crate) resources: HostResources,
    pub(crate) seed: Seed,
    /// How many of a million gossip frames from this node are false.
    pub(crate) lies_per_million: u32,
}

pub(crate) struct State {
    pub(crate) now: Instant,
    pub(crate) queue: Queue,
    pub(crate) hosts: Vec<Host>,
    /// Calls that are due now, in order. They never belong to a stalled process.
    pub(crate) calls: VecDeque<Call>,
    pub(crate) executor: ExecutorState,
    pub(crate) network: NetworkState,
    pub(crate) disk_rng: Rng,
    pub(crate) clock_rng: Rng,
    pub(crate) lies_rng: Rng,
    pub(crate) trace: Trace,
    pub(crate) findings: Vec<RunFinding>,
    pub(crate) findings_left_out: u64,
    pub(crate) options: WorldOptions,
    /// The time of the next aimed fault. Virtual time stops at this instant, so that the fault can be injected, even if
    /// a caller asks the world to run longer.
    pub(crate) interrupt: Option<Instant>,
}

/// The next action of the world, performed outside of the lock.
pub(crate) enum Action {
    Call {
        handler: Arc<dyn NetworkHandler>,
        call: Call,
    },
    Poll(TaskKey),
    Wake {
        node: NodeIndex,
        waker: std::task::Waker,
    },
    Persisted {
        node: NodeIndex,
        done: OnPersisted,
        result: Result<(), gritmesh_runtime::DiskError>,
    },
    /// Values that are no longer needed, to be dropped outside of the lock.
    Discard {
        _event: Option<Event>,
        _call: Option<Call>,
    },
    /// The action is already complete, because no code of a node has to run.
    Internal,
}

impl State {
    fn new(seed: Seed, mut options: WorldOptions) -> Self {
        let trace = Trace::new(std::mem::take(&mut options.trace));
        Self {
            now: Instant::ZERO,
            queue: Queue::default(),
            hosts: Vec::new(),
            calls: VecDeque::new(),
            executor: ExecutorState::new(seed.child("executor").rng()),
            network: NetworkState::new(&seed.child("network")),
            disk_rng: seed.child("disk").rng(),
            clock_rng: seed.child("clock").rng(),
            lies_rng: seed.child("lies").rng(),
            trace,
            findings: Vec::new(),
            findings_left_out: 0,
            options,
            interrupt: None,
        }
    }

    pub(crate) fn host(&self, node: NodeIndex) -> &Host {
        &self.hosts[usize::from(node.0)]
    }

    pub(crate) fn host_mut(&mut self, node: NodeIndex) -> &mut Host {
        &mut self.hosts[usize::from(node.0)]
    }

    /// Whether the process is the one that runs on its host now.
    pub(crate) fn is_current(&self, process: Process) -> bool {
        let host = self.host(process.node);
        host.running && host.life == process.life
    }

    /// The process that currently runs on a host, if any.
    pub(crate) fn current(&self, node: NodeIndex) -> Option<Process> {
        let host = self.host(node);
        host.running.then_some(Process { node, life: host.life })
    }

    pub(crate) fn record(
        &mut self,
        kind: Kind,
        node: Option<NodeIndex>,
        peer: Option<NodeIndex>,
        numbers: [u64; 2],
    ) {
        self.trace.record(Record { at: self.now, kind, node, peer, numbers });
    }

    pub(crate) fn find(&mut self, node: Option<NodeIndex>, code: &'static str, detail: String) {
        self.find_at(self.now, node, code, detail);
    }

    pub(crate) fn find_at(
        &mut self,
        at: Instant,
        node: Option<NodeIndex>,
        code: &'static str,
        detail: String,
    ) {
        self.trace.note(self.now, node, &format!("finding {code}: {detail}"));
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(RunFinding { at, node, code, detail });
        } else {
            self.findings_left_out += 1;
        }
    }

    /// Chooses the next action: calls that are due, then woken tasks, then the next event at or before `limit`.
    pub(crate) fn next_action(&mut self, limit: Instant) -> Option<Action> {
        let limit = match self.interrupt {
            Some(at) if at <= self.now => return None,
            at => at.map_or(limit, |at| at.min(limit)),
        };
        if let Some(call) = self.calls.pop_front() {
            return Some(self.prepare_call(call));
        }
        if let Some(task) = self.pick_ready() {
            return Some(Action::Poll(task));
        }
        self.flush_dirty();
        match self.queue.next_due() {
            Some(due) if due <= limit && self.may_jump_to(due) => {
                self.advance_to(due);
                let event = self.queue.pop_due(self.now)?;
                Some(self.take_event(event))
            }
            _ => self.advance_spinning_tasks(limit).then_some(Action::Internal),
        }
    }

    pub(crate) fn advance_to(&mut self, at: Instant) {
        self.now = self.now.max(at);
        self.executor.polls_here = 0;
    }

    /// Schedules a call to the network handler of a process. The call is made right after the current action, when the
    /// lock is free.
    pub(crate) fn report(&mut self, process: Process, report: Report) {
        self.calls.push_back(Call { process, report });
    }

    fn prepare_call(&mut self, call: Call) -> Action {
        let host = self.host(call.process.node);
        match &host.handler {
            Some(handler) if self.is_current(call.process) => {
                let handler = Arc::clone(handler);
                self.record_call(&call);
                Action::Call { handler, call }
            }
            _ => Action::Discard { _event: None, _call: Some(call) },
        }
    }

    fn record_call(&mut self, call: &Call) {
        let (kind, peer, numbers) = match &call.report {
            Report::Connected { peer, .. } => (Kind::Connected, Some(*peer), [0, 0]),
            Report::Received { peer, class, bytes, .. } => {
                (Kind::Arrived, Some(*peer), [class_and_size(*class, bytes.len()), digest(bytes)])
            }
            Report::Lost { peer, reason, unsent } => {
                (Kind::Lost, self.network.node_by_id(*peer), [*reason as u64, unsent.len() as u64])
            }
            Report::Resolved { addresses, .. } => (Kind::Resolved, None, [addresses.len() as u64, 0]),
            Report::DialFailed { .. } => (Kind::DialFailed, None, [0, 0]),
            Report::Refused { peer, by_us, .. } => {
                (Kind::Refused, peer.and_then(|id| self.network.node_by_id(id)), [u64::from(*by_us), 0])
            }
        };
        self.record(kind, Some(call.process.node), peer, numbers);
    }

    fn take_event(&mut self, event: Event) -> Action {
        if let Some(owner) = event.owner() {
            if !self.is_current(owner) {
                return Action::Discard { _event: Some(event), _call: None };
            }
            if self.host(owner.node).stalled {
                self.host_mut(owner.node).held.push(Held::Event(event));
                return Action::Internal;
            }
        }
        match event {
            Event::Wake { process, waker } => {
                self.record(Kind::Woken, Some(process.node), None, [0, 0]);
                Action::Wake { node: process.node, waker }
            }
            Event::TaskReady { process, task } => {
                self.make_ready(TaskKey { node: process.node, number: task });
                Action::Internal
            }
            Event::DiskDone { process } => self.finish_write(process.node),
            Event::Network(occurrence) => {
                self.handle_network(occurrence);
                Action::Internal
            }
        }
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("State")
            .field("now", &self.now)
            .field("nodes", &self.hosts.len())
            .finish_non_exhaustive()
    }
}
