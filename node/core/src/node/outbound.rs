//! Puts calls to other nodes into the network's queues, and removes those that can no longer be sent.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_actor::Envelope;
use gritmesh_runtime::{Failure, FailureCode, NodeId, SendError, Tag};

use super::Node;
use crate::engine::{Event, Routes};

/// Sends a call. If that fails, the engine reroutes the call or ends it with a failure. `slot` identifies the call in
/// its engine. A message awaits no answer and has slot 0. It becomes a dead letter if it cannot be sent.
pub(super) fn send_call(node: &Node, to: NodeId, slot: u64, body: &[u8]) {
    let Err(error) = node.peers.send_call(to, Tag(slot), body) else { return };
    if slot == 0 {
        return node.dead_letters.refuse_unsent(body, &error);
    }
    let failure = match error {
        SendError::UnknownPeer => None,
        SendError::QueueFull => {
            let detail = format!("the queue to node {} is full", node.cluster.name_of(to));
            Some(Failure { retry_after_ms: 50, ..Failure::new(FailureCode::Overloaded, detail) })
        }
        SendError::TooLarge { .. } => Some(Failure::new(FailureCode::TooLarge, error.to_string())),
        SendError::Closed => Some(Failure::new(FailureCode::NotDelivered, error.to_string())),
    };
    node.machines.tell_sender(slot, Event::NotSent { slot, failure });
}

/// Ends calls whose deadline has passed. A call that is still queued was certainly not sent.
pub(super) fn expire_calls(node: &Node, to: NodeId, calls: Vec<(u64, Envelope)>) {
    let slots: BTreeSet<u64> = calls.iter().map(|(slot, _)| *slot).collect();
    let unsent = node.peers.withdraw_calls(to, &|tag| slots.contains(&tag.0));
    let unsent: BTreeSet<Tag> = unsent.into_iter().collect();
    let name = node.cluster.name_of(to);
    for (slot, envelope) in calls {
        let failure = match unsent.contains(&Tag(slot)) {
            true => Failure::new(
                FailureCode::NotDelivered,
                format!("the call was not sent to node {name} by the deadline: there is no connection"),
            ),
            false => {
                Failure::new(FailureCode::Unknown, format!("node {name} did not answer by the deadline"))
            }
        };
        node.dead_letters.end(envelope, Err(failure));
    }
}

/// Logs which nodes have become unreachable from here or reachable again. Reroutes the calls that are queued for
/// unreachable nodes.
pub(super) fn detours_changed(node: &Node, before: Option<&Routes>, routes: &Routes) {
    let none = BTreeMap::new();
    let before = before.map_or(&none, |routes| &routes.detours);
    node.metrics.detours.set(routes.detours.len() as i64);
    for (peer, relays) in routes.detours.iter().filter(|(peer, _)| !before.contains_key(peer)) {
        if node.log.warns_of_detour(*peer) {
            tracing::warn!(
                peer = node.cluster.name_of(*peer),
                over = node.cluster.names_of(relays),
                "a node answers others, but not this node: calls to it go through the others; check the network between the two"
            );
        }
        for tag in node.peers.withdraw_calls(*peer, &|tag| node.machines.is_call(tag)) {
            node.machines.tell_sender(tag.0, Event::NotSent { slot: tag.0, failure: None });
        }
    }
    for peer in before.keys().filter(|peer| !routes.detours.contains_key(peer)) {
        tracing::info!(peer = node.cluster.name_of(*peer), "calls to a node are sent directly again");
    }
}
