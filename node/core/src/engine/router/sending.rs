//! Sends calls to other nodes.

use std::time::Duration;

use gritmesh_actor::InvocationSource;
use gritmesh_runtime::{ActorAddress, FailureCode, NodeId, ShardId, frame};
use gritmesh_sharding::Version;

use super::pending::Sent;
use super::{Router, refuse};
use crate::engine::context::{Context, Shared};
use crate::engine::effect::{Effect, Metric, Outbound};
use crate::engine::routed_call::RoutedCall;
use crate::wire::{Call, Origin, WireMessage, held_from, refused_for, sender};

impl Router {
    pub(super) fn send(
        &mut self,
        call: RoutedCall,
        to: NodeId,
        shard: ShardId,
        version: Version,
        context: &mut Context<'_>,
    ) {
        if matches!(call.envelope.header.origin, InvocationSource::Reminder { .. }) {
            // A reminder is never sent to another node, because that node could not distinguish it from an ordinary
            // call. Refusing it loses nothing: the shard's current leader has the reminder too, and fires it. If this
            // node is the leader but does not host the actor's type, `other_builds` moves the shard.
            let detail = "a reminder is only delivered by the node that leads its actor's shard";
            return refuse(call, FailureCode::NotDelivered, detail, context.out);
        }
        let limits = context.shared.options.limits.calls;
        let arguments = match call.envelope.payload.encode() {
            Ok(arguments) => arguments,
            Err(failure) => return context.out.push(Effect::Answer(call.envelope, Err(failure))),
        };
        let one_way = call.envelope.header.one_way;
        if !one_way && self.pending.len() >= limits.pending {
            let detail = format!("{} calls to other nodes are already in flight", self.pending.len());
            return refuse(call, FailureCode::Overloaded, detail, context.out);
        }
        let hops = call.hops.saturating_add(1);
        if one_way && hops > limits.hops {
            let detail = "the nodes disagree about which of them serves the shard";
            return refuse(call, FailureCode::NotDelivered, detail, context.out);
        }
        let relay = relay(&call, to, context.shared);
        context.out.extend(relay.map(|_| Effect::Count(Metric::Detoured)));
        context.out.extend((call.relayed && !one_way).then_some(Effect::Count(Metric::Relayed)));
        let relayed = relay.is_some();
        let to = relay.unwrap_or(to);
        // A one-way message has no answer, so it needs no slot.
        let slot = if one_way { 0 } else { self.pending.reserve() };
        let body = self.envelope(&call, (to, relayed), (slot, hops), (shard, version), &arguments, context);
        if body.len() > frame::FRAME_BYTES_MAX {
            self.pending.cancel(slot);
            let detail = format!(
                "the call has {} bytes; at most {} fit into a frame",
                body.len(),
                frame::FRAME_BYTES_MAX
            );
            return refuse(call, FailureCode::TooLarge, detail, context.out);
        }
        if !one_way {
            self.pending.put(slot, Sent { call, to, since: context.now });
        }
        context.out.push(Outbound::Call { to, slot, body });
    }

    fn envelope(
        &mut self,
        call: &RoutedCall,
        (to, relayed): (NodeId, bool),
        (slot, hops): (u64, u8),
        (shard, version): (ShardId, Version),
        arguments: &[u8],
        context: &Context<'_>,
    ) -> Vec<u8> {
        let (header, options) = (&call.envelope.header, &context.shared.options);
        let number = self.numbers.entry(to).or_insert(options.call_numbers_after);
        *number += 1;
        let chain = header.chain.to_vec();
        let wire = Call {
            slot,
            incarnation: options.incarnation.0,
            number: *number,
            engine: options.index,
            token: header.address.token().0,
            shard: shard.0,
            term: version.term,
            epoch: version.epoch.0,
            key: header.address.as_key(),
            method: &header.method,
            arguments,
            chain: chain.iter().map(ActorAddress::as_key).collect(),
            timeout_us: u64::try_from((header.deadline - context.now).as_micros()).unwrap_or(u64::MAX),
            one_way: header.one_way,
            hops,
            relayed,
            origin: (&header.origin).into(),
        };
        let size_hint = size_hint(&wire);
        let first = match header.refused_for {
            Duration::ZERO => sender::prefix(header),
            refused_for => refused_for::prefix(refused_for),
        };
        let prefix = [first, held_from::prefix(&header.origin)].concat();
        WireMessage::Call(wire).to_bytes_behind(&prefix, size_hint)
    }
}

/// Estimates the encoded size of a call by its texts and its arguments.
fn size_hint(call: &Call<'_>) -> usize {
    /// The size of one actor in the call chain, without its address.
    const LINK_BYTES: usize = 8;
    let links: usize = call.chain.iter().map(|link| LINK_BYTES + link.len()).sum();
    let origin = match &call.origin {
        Origin::Call => 0,
        Origin::Keyed { key } => key.len(),
        Origin::Outside { name, .. } => name.len(),
        Origin::Message { from, .. } => from.len(),
    };
    call.key.len() + call.method.len() + call.arguments.len() + links + origin
}

/// Returns the node through which to relay a call, if this node cannot reach `to`. A call that expects an answer is
/// relayed at most once. A one-way message may be relayed again: `limits.hops` already keeps it from circling forever.
fn relay(call: &RoutedCall, to: NodeId, shared: &Shared) -> Option<NodeId> {
    let second = call.relayed && !call.envelope.header.one_way;
    if second || shared.options.sabotage.never_relays() {
        return None;
    }
    shared.routes.as_ref()?.relay(to, call.attempts)
}
