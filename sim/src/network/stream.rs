//! The data stream of an open connection.

use std::time::Duration;

use super::connection::{ConnectionId, EndState, Side};
use super::occurrence::NetworkOccurrence;
use super::report::Report;
use crate::trace::{Kind, class_and_size, digest};
use crate::world::queue::Event;
use crate::world::state::State;
use gritmesh_runtime::TrafficClass;

/// Maximum number of bytes in flight for one class and direction. It models the kernel's buffers and TCP's window.
const WINDOW_BYTES: usize = 1024 * 1024;

/// Longest time that a write is in flight on a link that is not blocked. The backlog of a slow link must
/// arrive soon after the link is fast again. Otherwise calls would time out although no fault is active.
const UNDER_WAY_MAX: Duration = Duration::from_secs(2);

impl State {
    /// Sends all envelopes that nodes have queued at this instant, and opens connections where none exist.
    pub(crate) fn flush_dirty(&mut self) {
        if self.network.dirty.is_empty() {
            return;
        }
        let mut dirty = std::mem::take(&mut self.network.dirty);
        for (node, peer_id) in dirty.drain(..) {
            let Some(process) = self.current(node) else { continue };
            let is_stalled = self.host(node).stalled;
            let Some(peer) = self.endpoint(process).peers.get_mut(&peer_id) else { continue };
            peer.is_dirty = false;
            // A stalled process sends nothing. When it resumes, its peers are added to `dirty` again, and the envelopes
            // are sent.
            if is_stalled || !peer.has_waiting() {
                continue;
            }
            match (peer.connection, peer.attempt, peer.address) {
                (Some((connection, side)), _, _) => self.write_queues(connection, side),
                (None, None, Some(address)) => self.connect_for_send(process, peer_id, address),
                (None, _, _) => {}
            }
        }
        if self.network.dirty.is_empty() {
            self.network.dirty = dirty;
        }
    }

    /// Writes the queued envelopes for a peer, one write for each class, as far as the window allows.
    fn write_queues(&mut self, id: ConnectionId, side: Side) {
        for class in TrafficClass::ALL {
            let Some(connection) = self.network.connections.get(&id) else { return };
            let (process, to) = (connection.ends[side].process, connection.ends[1 - side].node_id);
            let room = WINDOW_BYTES.saturating_sub(connection.flows[side].flight_bytes[class as usize]);
            let Some(peer) = self.endpoint(process).peers.get_mut(&to) else { return };
            if room == 0 || peer.queues[class as usize].is_empty() {
                continue;
            }
            let spare = self.network.spare.pop().unwrap_or_default();
            let peer = self.endpoint(process).peers.get_mut(&to).expect("it was found above");
            let bytes = peer.queues[class as usize].take(room, spare);
            self.write(id, side, class, bytes);
        }
    }

    fn write(&mut self, id: ConnectionId, side: Side, class: TrafficClass, mut bytes: Vec<u8>) {
        let Some(connection) = self.network.connections.get(&id) else { return };
        let link = connection.link_from(side);
        let summary = [class_and_size(class, bytes.len()), digest(&bytes)];
        self.record(Kind::Sent, Some(link.0), Some(link.1), summary);
        self.network.written[class as usize] += bytes.len() as u64;
        if self.options.network.breaks_order() {
            bytes = self.disturb(id, side, class, bytes);
        }
        if bytes.is_empty() {
            return self.network.recycle(bytes);
        }
        let links = &mut self.network.links;
        let Some(connection) = self.network.connections.get_mut(&id) else { return };
        let flow = &mut connection.flows[side];
        flow.wire_free = flow.wire_free.max(self.now) + links.transmission(link, bytes.len());
        let mut due = flow.wire_free + links.draw_latency(link, &self.options.network);
        let is_lost = links.chance(self.options.network.retransmit);
        if is_lost {
            due += links.draw_retransmission();
        }
        let latest = self.now + UNDER_WAY_MAX;
        flow.wire_free = flow.wire_free.min(latest);
        due = due.max(flow.held_until).min(latest).max(flow.last_arrival[class as usize]);
        if is_lost {
            flow.held_until = due;
        }
        flow.last_arrival[class as usize] = due;
        flow.flight_bytes[class as usize] += bytes.len();
        flow.flight[class as usize].push_back(bytes);
        let process = connection.ends[1 - side].process;
        let arrive = NetworkOccurrence::Arrive { process, connection: id, side: 1 - side, class };
        self.queue.push(due, Event::Network(arrive));
        if is_lost {
            self.record(Kind::Retransmitted, Some(link.0), Some(link.1), [0, 0]);
        }
    }

    pub(super) fn handle_arrive(&mut self, id: ConnectionId, side: Side, class: TrafficClass) {
        let Some(connection) = self.network.connections.get_mut(&id) else { return };
        let from = 1 - side;
        let is_blocked = self.network.links.is_blocked(connection.link_from(from));
        let flow = &mut connection.flows[from];
        if is_blocked || connection.ends[side].state == EndState::Opening {
            flow.parked[class as usize] += 1;
            return;
        }
        let Some(bytes) = flow.flight[class as usize].pop_front() else { return };
        flow.flight_bytes[class as usize] -= bytes.len();
        let sender = &connection.ends[from];
        let (sender, sender_id, sends) = (sender.process, sender.node_id, sender.state == EndState::Open);
        let receiver = &connection.ends[side];
        let (process, receiver_id) = (receiver.process, receiver.node_id);
        if receiver.state == EndState::Open {
            let report = Report::Received { peer: sender.node, from: sender_id, class, bytes };
            self.report(process, report);
        }
        if sends && self.is_current(sender) {
            self.mark_dirty(sender, receiver_id);
        }
    }
}
