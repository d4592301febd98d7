//! Stray envelopes: single envelopes that are lost, duplicated or overtaken by later ones.
//!
//! The trait [`gritmesh_runtime::Network`] promises that a connection has none of these faults. Protocols must survive
//! them nevertheless. A duplicate may arrive so late that a new connection exists by then.

use std::time::Duration;

use gritmesh_runtime::TrafficClass;
use gritmesh_runtime::frame::{self, Frames};

use super::connection::{ConnectionId, EndState, Side, pair};
use super::occurrence::{NetworkOccurrence, Stray};
use super::report::Report;
use crate::trace::{Kind, class_and_size};
use crate::world::node::Process;
use crate::world::queue::Event;
use crate::world::state::State;

/// Longest delay of a duplicated or overtaken envelope.
const STRAY_DELAY_MAX: Duration = Duration::from_millis(200);

/// Share of duplicated calls that arrive much later. Their delay is at most `LATE_DELAY_MAX`, which is
/// longer than a connection survives over a cut link.
const LATE_SHARE: f64 = 0.3;
const LATE_DELAY_MAX: Duration = Duration::from_secs(15);

/// Interval between retries of a stray envelope that met a blocked link or found no connection.
const STRAY_RETRY: Duration = Duration::from_millis(100);

/// How long a stray envelope is retried.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(10);

impl State {
    /// Drops, duplicates or delays single envelopes of a write. Returns the envelopes that stay in order.
    pub(super) fn disturb(
        &mut self,
        id: ConnectionId,
        side: Side,
        class: TrafficClass,
        bytes: Vec<u8>,
    ) -> Vec<u8> {
        let Some(connection) = self.network.connections.get(&id) else { return bytes };
        let (link, process) = (connection.link_from(side), connection.ends[1 - side].process);
        let sender = connection.ends[side].process;
        let faults = self.options.network;
        let mut kept = self.network.spare.pop().unwrap_or_default();
        let (bodies, _) = Frames::split(&bytes).expect("the sender checked every envelope's size");
        for body in bodies {
            let links = &mut self.network.links;
            let stray = if links.chance(faults.vanish) {
                self.record(
                    Kind::Vanished,
                    Some(link.0),
                    Some(link.1),
                    [class_and_size(class, body.len()), 0],
                );
                continue;
            } else if links.chance(faults.overtake) {
                Some(Kind::Overtaken)
            } else {
                frame::append(&mut kept, body);
                links.chance(faults.duplicate).then_some(Kind::Duplicated)
            };
            let Some(kind) = stray else { continue };
            let may_be_late = matches!((kind, class), (Kind::Duplicated, TrafficClass::Calls));
            let is_late = may_be_late && links.chance(LATE_SHARE);
            let delay_max = if is_late { LATE_DELAY_MAX } else { STRAY_DELAY_MAX };
            let delay = Duration::from_nanos(links.below(delay_max.as_nanos() as u64));
            let due = self.now + links.draw_latency(link, &faults) + delay;
            let mut copy = self.network.spare.pop().unwrap_or_default();
            frame::append(&mut copy, body);
            let stray = Stray { sender, class, bytes: copy, until: due + GIVEN_UP_AFTER };
            self.queue.push(due, Event::Network(NetworkOccurrence::Stray { process, stray }));
            self.record(kind, Some(link.0), Some(link.1), [class_and_size(class, body.len()), 0]);
        }
        self.network.recycle(bytes);
        kept
    }

    pub(super) fn handle_stray(&mut self, process: Process, stray: Stray) {
        let connection = self.network.pairs.get(&pair(stray.sender, process));
        let connection = connection.and_then(|id| self.network.connections.get(id));
        let ends = connection.map(|connection| {
            let side = usize::from(connection.ends[1].process == process);
            let is_blocked = self.network.links.is_blocked(connection.link_from(1 - side));
            (&connection.ends[1 - side], &connection.ends[side], is_blocked)
        });
        match ends {
            Some((sender, receiver, false)) if receiver.state == EndState::Open => {
                let (peer, from) = (sender.process.node, sender.node_id);
                let Stray { class, bytes, .. } = stray;
                self.report(process, Report::Received { peer, from, class, bytes });
            }
            _ if self.now < stray.until && self.is_current(stray.sender) => {
                let again = NetworkOccurrence::Stray { process, stray };
                self.queue.push(self.now + STRAY_RETRY, Event::Network(again));
            }
            _ => {}
        }
    }
}
