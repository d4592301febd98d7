//! Closes connections. One end closes first, and the other end closes when it is notified of that.

use gritmesh_runtime::LossReason;

use super::connection::{ConnectionId, EndState, Side, pair};
use super::occurrence::NetworkOccurrence;
use super::report::Report;
use crate::world::node::Process;
use crate::world::queue::Event;
use crate::world::state::State;

impl State {
    /// Closes one end. If the end was open, its process is notified that the connection is lost.
    pub(super) fn close_end(&mut self, id: ConnectionId, side: Side, reason: LossReason) {
        let Some(connection) = self.network.connections.get_mut(&id) else { return };
        let end = &mut connection.ends[side];
        let before = std::mem::replace(&mut end.state, EndState::Closed);
        let (process, other) = (connection.ends[side].process, &connection.ends[1 - side]);
        let (other_id, other_is_closed) = (other.node_id, other.state == EndState::Closed);
        if other_is_closed {
            self.remove_connection(id);
        }
        if !self.is_current(process) {
            return;
        }
        if before == EndState::Opening {
            // Envelopes that waited for this connection can no longer be sent.
            self.fail_waiting(process, other_id);
        }
        if before == EndState::Open {
            let Some(peer) = self.endpoint(process).peers.get_mut(&other_id) else { return };
            peer.connection = None;
            let unsent = peer.take_unsent();
            self.report(process, Report::Lost { peer: other_id, reason, unsent });
        }
    }

    fn remove_connection(&mut self, id: ConnectionId) {
        let Some(connection) = self.network.connections.remove(&id) else { return };
        let key = pair(connection.ends[0].process, connection.ends[1].process);
        if self.network.pairs.get(&key) == Some(&id) {
            self.network.pairs.remove(&key);
        }
    }

    /// Notifies the other side that `side` has closed, after all data in flight has arrived.
    pub(super) fn hang_up(&mut self, id: ConnectionId, side: Side, reason: LossReason) {
        let Some(connection) = self.network.connections.get(&id) else { return };
        let link = connection.link_from(side);
        let (process, flow) = (connection.ends[1 - side].process, &connection.flows[side]);
        let last = flow.last_arrival.into_iter().max().unwrap_or_default();
        let latency = self.network.links.draw_latency(link, &self.options.network);
        let due = (self.now + latency).max(last).max(flow.held_until);
        let hangup = NetworkOccurrence::Hangup { process, connection: id, side: 1 - side, reason };
        self.queue.push(due, Event::Network(hangup));
    }

    pub(super) fn handle_hangup(&mut self, id: ConnectionId, side: Side, reason: LossReason) {
        let Some(connection) = self.network.connections.get_mut(&id) else { return };
        if self.network.links.is_blocked(connection.link_from(1 - side)) {
            connection.flows[1 - side].parked_hangup = Some(reason);
        } else {
            self.close_end(id, side, reason);
        }
    }

    /// Closes all connections of a dying process. Its peers learn of it if the links work.
    pub(crate) fn hang_up_all(&mut self, process: Process, reason: LossReason) {
        self.close_all(process, reason);
        let abandoned = self.network.attempts.extract_if(.., |_, attempt| attempt.dialler == process);
        abandoned.for_each(drop);
    }

    /// Resets all connections of a process that continues to run.
    pub(crate) fn reset_all(&mut self, process: Process) {
        self.close_all(process, LossReason::Reset);
    }

    fn close_all(&mut self, process: Process, reason: LossReason) {
        let mut ended = Vec::new();
        for (id, connection) in &self.network.connections {
            let side = connection.ends.iter().position(|end| end.process == process);
            ended.extend(side.map(|side| (*id, side)));
        }
        for (id, side) in ended {
            // Data that the kernel has not yet put on the wire may be lost with the process.
            if reason == LossReason::Reset && self.network.links.chance(0.5) {
                let Some(connection) = self.network.connections.get_mut(&id) else { continue };
                connection.flows[side].flight = Default::default();
            }
            self.close_end(id, side, reason);
            self.hang_up(id, side, reason);
        }
    }
}
