//! Handles network events, on the thread that received them.

use gritmesh_runtime::admission::Refusal;
use gritmesh_runtime::frame::Frames;
use gritmesh_runtime::{DialError, NetworkEvent, NetworkHandler, NodeId, TrafficClass};
use gritmesh_sharding::MessageHeader;

use super::{Node, bulk, received};
use crate::control;
use crate::metrics::ReasonLabel;
use crate::wire::LogMessages;

impl NetworkHandler for Node {
    fn handle(&self, event: NetworkEvent<'_>) {
        match event {
            NetworkEvent::Received { from, class: TrafficClass::Calls, frames } => {
                received::calls(self, from, frames);
            }
            NetworkEvent::Received { from, class: TrafficClass::Consensus, frames } => {
                log_messages(self, from, frames);
            }
            NetworkEvent::Received { from, class: TrafficClass::Bulk, frames } => {
                frames.for_each(|body| bulk::received(self, from, body));
            }
            NetworkEvent::Received { from, class: TrafficClass::Gossip, frames } => {
                let events = frames.map(|body| control::Event::Received { from, body: body.to_vec() });
                self.machines.tell_control_all(events);
            }
            NetworkEvent::Connected { hello } => {
                self.peers.connected(hello.info.node_id, hello.info.incarnation);
                self.machines.tell_control(control::Event::Connected(hello));
            }
            NetworkEvent::Lost { peer, reason, unsent } => {
                let unsent: Vec<u64> = unsent.iter().map(|tag| tag.0).collect();
                self.peers.lost(peer, &unsent);
                self.machines.tell_lost(peer, &unsent);
                self.machines.tell_control(control::Event::Lost { peer, reason });
            }
            NetworkEvent::Resolved { name, addresses } => {
                let addresses = self.options.sabotage.resolved(addresses, self.info.peer_address);
                self.machines.tell_control(control::Event::Resolved { name, addresses });
            }
            NetworkEvent::DialFailed { address, error } => dial_failed(self, address, &error),
            // The transport has already logged refused connections and invalid messages, at a limited rate.
            NetworkEvent::Refused { address, by_us, refusal, .. } => {
                self.metrics.refused.get_or_create(&ReasonLabel { reason: refusal.as_str().into() }).inc();
                refused(self, address, by_us, refusal);
            }
            NetworkEvent::Malformed { .. } => {
                self.metrics.malformed.inc();
            }
        }
    }
}

fn dial_failed(node: &Node, address: String, error: &DialError) {
    let destination = match error {
        DialError::Own { .. } => control::Destination::ThisNode,
        DialError::Itself { .. } => control::Destination::LoadBalancer,
        DialError::DuplicateIdentity { .. } => control::Destination::Copy,
        DialError::Local { .. } => control::Destination::Untried,
        _ => control::Destination::Unknown,
    };
    if let DialError::Connect { detail, .. } | DialError::Local { detail, .. } = error {
        node.log.silent(&address, detail);
    }
    match error {
        DialError::DuplicateIdentity { .. } => {
            tracing::error!(address, %error, "another node has the same identity");
            node.log.refused(&address, &Refusal::DuplicateIdentity);
        }
        DialError::Resolve { .. } if node.log.warns_once(&format!("unknown {address}")) => {
            tracing::warn!(address, %error, "a seed cannot be resolved");
        }
        DialError::Itself { .. } if node.log.warns_once(&format!("itself at {address}")) => {
            tracing::warn!(address, %error, "a seed leads back to this node");
        }
        _ => tracing::debug!(address, %error, "dial failed"),
    }
    node.machines.tell_control(control::Event::DialFailed { address, destination });
}

fn refused(node: &Node, address: Option<String>, by_us: bool, refusal: Refusal) {
    if let Some(address) = &address {
        node.log.refused(address, &refusal);
    }
    node.machines.tell_control(control::Event::Refused { address, by_us, refusal });
}

/// Groups Raft messages by the engines of their shards.
fn log_messages(node: &Node, from: NodeId, frames: Frames<'_>) {
    let (mut messages, mut is_full) = (node.machines.per_engine(), false);
    for message in frames.flat_map(LogMessages::read) {
        match MessageHeader::read(message) {
            _ if message.is_empty() => is_full = true,
            Ok(header) => messages.add(header.shard, message.to_vec()),
            Err(error) => {
                node.metrics.malformed.inc();
                tracing::warn!(peer = %from.short(), %error, "a Raft message cannot be decoded");
            }
        }
    }
    node.machines.tell_consensus(from, messages, is_full);
}
