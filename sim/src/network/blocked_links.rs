//! Connections over blocked links: their data waits. If a link stays blocked for too long, both ends close.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{Instant, LossReason, TrafficClass};

use super::connection::{ConnectionId, EndState, Side};
use super::link::Link;
use super::occurrence::NetworkOccurrence;
use crate::trace::Kind;
use crate::world::queue::Event;
use crate::world::state::State;

/// If a link between two nodes is blocked for this long, each end closes their connection.
pub const UNREACHABLE_AFTER: Duration = Duration::from_secs(10);

/// Greatest random delay in addition to [`UNREACHABLE_AFTER`]. It makes the two ends of a connection close at
/// different times.
const UNREACHABLE_JITTER: Duration = Duration::from_secs(2);

impl State {
    /// If a link of the connection is blocked, starts a *silence timeout* on each end. An end closes when its timeout
    /// expires.
    pub(super) fn watch_if_blocked(&mut self, id: ConnectionId) {
        let Some(connection) = self.network.connections.get_mut(&id) else { return };
        let links = &mut self.network.links;
        let is_blocked = (0..2).any(|side| links.is_blocked(connection.link_from(side)));
        if !is_blocked || connection.is_watched {
            return;
        }
        connection.is_watched = true;
        connection.watch += 1;
        for side in 0..2 {
            let process = connection.ends[side].process;
            let jitter = Duration::from_nanos(links.below(UNREACHABLE_JITTER.as_nanos() as u64));
            let silence =
                NetworkOccurrence::Silence { process, connection: id, side, watch: connection.watch };
            self.queue.push(self.now + UNREACHABLE_AFTER + jitter, Event::Network(silence));
        }
    }

    pub(super) fn handle_silence(&mut self, id: ConnectionId, side: Side, watch: u32) {
        let Some(connection) = self.network.connections.get(&id) else { return };
        let is_over = !connection.is_watched || connection.watch != watch;
        if is_over || connection.ends[side].state == EndState::Closed {
            return;
        }
        self.close_end(id, side, LossReason::Unreachable);
        self.hang_up(id, side, LossReason::Reset);
    }

    /// Starts silence timeouts for the connections over blocked links.
    pub(crate) fn watch_connections(&mut self) {
        let ids: Vec<ConnectionId> = self.network.connections.keys().copied().collect();
        ids.into_iter().for_each(|id| self.watch_if_blocked(id));
    }

    /// Handles links that work again. Retransmits the data that has waited. If one end of a connection closed while the
    /// link was blocked, the other end now gets the reset.
    pub(crate) fn unblock_links(&mut self, unblocked: &BTreeMap<Link, Instant>) {
        let mut parked = Vec::new();
        let links = &self.network.links;
        for (id, connection) in &mut self.network.connections {
            // The timeouts keep running while one of the links is still blocked.
            connection.is_watched &= (0..2).any(|side| links.is_blocked(connection.link_from(side)));
            for side in 0..2 {
                if let Some(since) = unblocked.get(&connection.link_from(side)) {
                    parked.push((*id, side, self.now.saturating_since(*since)));
                }
            }
        }
        for (id, side, blocked) in parked {
            let recovery = self.network.links.draw_recovery(blocked);
            self.release_parked(id, side, self.now + recovery);
            let Some(connection) = self.network.connections.get_mut(&id) else { continue };
            if let Some(reason) = connection.flows[side].parked_hangup.take() {
                self.hang_up(id, side, reason);
            }
        }
    }

    /// Schedules the arrival of the data that waited.
    pub(super) fn release_parked(&mut self, id: ConnectionId, side: Side, at: Instant) {
        let Some(connection) = self.network.connections.get_mut(&id) else { return };
        let link = connection.link_from(side);
        let process = connection.ends[1 - side].process;
        let flow = &mut connection.flows[side];
        let parked = std::mem::take(&mut flow.parked);
        if parked.iter().all(|count| *count == 0) {
            return;
        }
        flow.held_until = flow.held_until.max(at);
        for (class, count) in TrafficClass::ALL.into_iter().zip(parked) {
            for _ in 0..count {
                let arrive = NetworkOccurrence::Arrive { process, connection: id, side: 1 - side, class };
                self.queue.push(at, Event::Network(arrive));
            }
        }
        self.record(Kind::Retransmitted, Some(link.0), Some(link.1), [0, 0]);
    }
}
