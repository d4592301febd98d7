//! The interface of a process to the network: it sends envelopes, dials addresses, and adds and removes peers.

use std::net::SocketAddr;
use std::time::Duration;

use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::frame::FRAME_BYTES_MAX;
use gritmesh_runtime::{DialError, LossReason, Network, NodeId, NodeInfo, SendError, Tag, TrafficClass};

use super::endpoint::Endpoint;
use super::occurrence::NetworkOccurrence;
use super::report::Report;
use crate::trace::{Kind, class_and_size};
use crate::world::node::{NodeIndex, Process};
use crate::world::queue::Event;
use crate::world::state::{Handle, State};

/// Maximum number of peers that a node knows. It exceeds the size of the largest simulated cluster. The
/// node ignores further peers.
const PEERS_MAX: usize = 16 * 1024;

/// Duration of a dial that fails before anything is sent.
const LOCAL_FAILURE: Duration = Duration::from_micros(10);

impl State {
    pub(crate) fn endpoint(&mut self, process: Process) -> &mut Endpoint {
        &mut self.host_mut(process.node).endpoint
    }

    /// Marks a peer with queued envelopes, so that they are written at the end of this instant.
    pub(crate) fn mark_dirty(&mut self, process: Process, peer: NodeId) {
        let Some(entry) = self.endpoint(process).peers.get_mut(&peer) else { return };
        if !entry.is_dirty && entry.has_waiting() {
            entry.is_dirty = true;
            self.network.dirty.push((process.node, peer));
        }
    }

    fn queue_envelope(
        &mut self,
        process: Process,
        to: NodeId,
        class: TrafficClass,
        tag: Tag,
        body: &[u8],
    ) -> Result<(), SendError> {
        if !self.is_current(process) {
            return Err(SendError::Closed);
        }
        let lie = self.lie_of(process.node, class, body);
        let body = lie.as_deref().unwrap_or(body);
        if body.len() > FRAME_BYTES_MAX {
            return Err(SendError::TooLarge { bytes: body.len(), limit: FRAME_BYTES_MAX });
        }
        let peer = self.endpoint(process).peers.get_mut(&to).ok_or(SendError::UnknownPeer)?;
        if peer.address.is_none() && peer.connection.is_none() {
            return Err(SendError::UnknownPeer);
        }
        let queue = &mut peer.queues[class as usize];
        if !queue.has_room(body.len()) {
            let peer = self.network.node_by_id(to);
            self.record(Kind::NotSent, Some(process.node), peer, [class_and_size(class, body.len()), 0]);
            return Err(SendError::QueueFull);
        }
        queue.push(tag, body);
        if !peer.is_dirty {
            peer.is_dirty = true;
            self.network.dirty.push((process.node, to));
        }
        Ok(())
    }

    /// Returns false gossip to send instead of this frame, or `None` to send the frame unchanged. While a
    /// node lies, it replaces each gossip frame with a certain probability.
    fn lie_of(&mut self, node: NodeIndex, class: TrafficClass, body: &[u8]) -> Option<Vec<u8>> {
        let per_million = self.host(node).lies_per_million;
        if class != TrafficClass::Gossip || per_million == 0 {
            return None;
        }
        if !self.lies_rng.chance(f64::from(per_million) / 1e6) {
            return None;
        }
        let about: Vec<NodeInfo> = self.hosts.iter().map(|host| host.endpoint.hello.info.clone()).collect();
        Some(gritmesh_core::falsify_gossip(body, &mut self.lies_rng, &about))
    }

    /// Removes all information about a peer and closes its connection.
    fn forget_peer(&mut self, process: Process, peer: NodeId) {
        let Some(entry) = self.endpoint(process).peers.get_mut(&peer) else { return };
        match entry.connection {
            Some((connection, side)) => {
                self.close_end(connection, side, LossReason::Local);
                self.hang_up(connection, side, LossReason::Closed);
            }
            None if entry.has_waiting() => {
                let unsent = entry.take_unsent();
                self.report(process, Report::Lost { peer, reason: LossReason::Local, unsent });
            }
            None => {}
        }
        self.endpoint(process).peers.remove(&peer);
    }

    fn dial_text(&mut self, process: Process, text: &str) {
        let own = self.host(process.node).endpoint.address;
        if let Some(addresses) = self.resolve_name(process.node, text) {
            let report = Report::Resolved { name: text.to_owned(), addresses };
            let occurrence = NetworkOccurrence::Report { process, report };
            self.queue.push(self.now + LOCAL_FAILURE, Event::Network(occurrence));
            return;
        }
        let error = match self.resolve(text) {
            Ok(address) if address == own => DialError::Own { address },
            Ok(address) => match self.start_attempt(process, address, Some(text.to_owned()), None) {
                Ok(_) => return,
                Err(error) => error,
            },
            Err(detail) => DialError::Resolve { address: text.to_owned(), detail },
        };
        let report = Report::DialFailed { address: text.to_owned(), error };
        let occurrence = NetworkOccurrence::Report { process, report };
        self.queue.push(self.now + LOCAL_FAILURE, Event::Network(occurrence));
    }

    /// Resolves a host name that was registered in the world. As with real resolvers, a node's own address comes first.
    fn resolve_name(&self, node: NodeIndex, text: &str) -> Option<Vec<SocketAddr>> {
        let (name, port) = text.rsplit_once(':')?;
        let (nodes, port) = (self.network.names.get(name)?, port.parse().ok()?);
        let mut nodes: Vec<NodeIndex> = nodes.clone();
        nodes.sort_by_key(|shown| *shown != node);
        let address = |node: NodeIndex| SocketAddr::new(self.host(node).endpoint.address.ip(), port);
        Some(nodes.into_iter().map(address).collect()).filter(|found: &Vec<_>| !found.is_empty())
    }

    /// Resolves a socket address, or `nK:port` for the node with index K.
    fn resolve(&self, text: &str) -> Result<SocketAddr, String> {
        if let Ok(address) = text.parse() {
            return Ok(address);
        }
        let (name, port) = text.rsplit_once(':').ok_or("it is not of the form `host:port`")?;
        let port: u16 = port.parse().map_err(|_| "the port is not a number below 65536".to_owned())?;
        let host = name.strip_prefix('n').and_then(|number| number.parse::<usize>().ok());
        let host = host.and_then(|index| self.hosts.get(index)).ok_or("no such host")?;
        Ok(SocketAddr::new(host.endpoint.address.ip(), port))
    }
}

impl Network for Handle {
    fn send(&self, to: NodeId, class: TrafficClass, tag: Tag, body: &[u8]) -> Result<(), SendError> {
        self.lock().queue_envelope(self.process, to, class, tag, body)
    }

    fn withdraw(&self, to: NodeId, class: TrafficClass, chosen: &dyn Fn(Tag) -> bool) -> Vec<Tag> {
        let mut state = self.lock();
        if !state.is_current(self.process) {
            return Vec::new();
        }
        let peer = state.endpoint(self.process).peers.get_mut(&to);
        peer.map(|peer| peer.queues[class as usize].withdraw(chosen)).unwrap_or_default()
    }

    fn dial(&self, address: &str) {
        let mut state = self.lock();
        if state.is_current(self.process) {
            state.dial_text(self.process, address);
        }
    }

    fn add_peer(&self, info: &NodeInfo) {
        let mut state = self.lock();
        if !state.is_current(self.process) {
            return;
        }
        let endpoint = state.endpoint(self.process);
        let is_room = endpoint.peers.len() < PEERS_MAX || endpoint.peers.contains_key(&info.node_id);
        if info.node_id != endpoint.node_id && is_room {
            endpoint.peers.entry(info.node_id).or_default().address = Some(info.peer_address);
        }
    }

    fn remove_peer(&self, peer: NodeId) {
        let mut state = self.lock();
        if state.is_current(self.process) {
            state.forget_peer(self.process, peer);
        }
    }

    fn set_hello(&self, hello: Hello) {
        let mut state = self.lock();
        if state.is_current(self.process) {
            state.endpoint(self.process).hello = hello;
        }
    }
}
