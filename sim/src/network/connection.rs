//! Connections: two ends that open and close at different times.

use std::collections::VecDeque;

use gritmesh_runtime::{Instant, LossReason, NodeId};

use crate::world::node::{NodeIndex, Process};

/// Identifies a connection. Numbers are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnectionId(pub(super) u64);

/// One of the two ends: 0 is the dialler, 1 the listener.
pub(crate) type Side = usize;

/// The state of one end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EndState {
    /// The other end is already open. This end opens when the confirmation arrives.
    Opening,
    /// This end was reported to its process as connected, and not yet as lost.
    Open,
    /// This end was reported as lost, or was closed with its process.
    Closed,
}

#[derive(Debug)]
pub(super) struct End {
    pub(super) process: Process,
    pub(super) node_id: NodeId,
    pub(super) state: EndState,
}

/// The data that one end sends.
#[derive(Debug, Default)]
pub(super) struct Flow {
    /// Writes in flight, by class.
    pub(super) flight: [VecDeque<Vec<u8>>; 4],
    pub(super) flight_bytes: [usize; 4],
    /// Arrival time of the last write of each class. Later writes never arrive earlier.
    pub(super) last_arrival: [Instant; 4],
    /// While a retransmission is pending, no write of any class arrives before this instant.
    pub(super) held_until: Instant,
    /// The instant at which the transmission of the last write ends.
    pub(super) wire_free: Instant,
    /// Number of arrivals that wait because the link was blocked or the other end was not yet open.
    pub(super) parked: [u32; 4],
    pub(super) parked_hangup: Option<LossReason>,
}

/// A connection between two processes.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(super) ends: [End; 2],
    /// The flows, indexed by the sending side.
    pub(super) flows: [Flow; 2],
    /// The number of silence timeouts started so far for blocked links. The event of an earlier timeout is ignored.
    pub(super) watch: u32,
    pub(super) is_watched: bool,
}

impl Connection {
    pub(super) fn new(dialler: (Process, NodeId), listener: (Process, NodeId), opens_at: Instant) -> Self {
        let end = |(process, node_id), state| End { process, node_id, state };
        let flow = || Flow { last_arrival: [opens_at; 4], ..Flow::default() };
        Self {
            ends: [end(dialler, EndState::Open), end(listener, EndState::Opening)],
            flows: [flow(), flow()],
            watch: 0,
            is_watched: false,
        }
    }

    /// The link on which the given side sends.
    pub(super) const fn link_from(&self, side: Side) -> (NodeIndex, NodeIndex) {
        (self.ends[side].process.node, self.ends[1 - side].process.node)
    }
}

/// The key of a connection: its two processes in sorted order, so that both ends find the same entry.
pub(super) fn pair(a: Process, b: Process) -> (Process, Process) {
    (a.min(b), a.max(b))
}
