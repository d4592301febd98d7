//! Handles calls from peers, and answers to calls that this node has sent. A call runs immediately if its actor is in
//! memory. All other calls and all answers go to the engines, in one batch of events for each engine.

use std::borrow::Cow;
use std::time::Duration;

use gritmesh_actor::{Chain, EncodedCall, EncodedPayload, Envelope, Header, Host, InvocationSource, ReplyTo};
use gritmesh_runtime::frame::Frames;
use gritmesh_runtime::{
    ActorAddress, Epoch, Failure, FailureCode, Incarnation, Instant, NodeId, ShardId, Token,
};
use gritmesh_sharding::Version;
use rkyv::rancor;

use super::machines::PerEngine;
use super::{Node, answers, counts};
use crate::engine::{Caller, Event, RoutedCall};
use crate::watcher::Mark;
use crate::wire::{ArchivedWireMessage, Call, Reply, WireMessage, held_from, refused_for, sender};

type ArchivedCall = rkyv::Archived<Call<'static>>;

/// The maximum timeout of a peer's call. Longer timeouts are reduced to this value, which bounds how long this
/// node keeps the call.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

pub(super) fn calls(node: &Node, from: NodeId, frames: Frames<'_>) {
    let now = node.environment.clock.now();
    let mut events = node.machines.per_engine();
    for body in frames {
        let Ok(envelope) = WireMessage::access(body) else {
            node.metrics.malformed.inc();
            tracing::warn!(peer = %from.short(), "an envelope cannot be decoded");
            continue;
        };
        match envelope {
            ArchivedWireMessage::Call(call) => {
                if let Err((reply_to, failure)) = receive(node, now, from, (call, body), &mut events) {
                    node.answer(reply_to, Err(failure));
                }
            }
            ArchivedWireMessage::Reply(reply) => {
                let Ok(reply) = rkyv::deserialize::<Reply, rancor::Error>(reply) else { continue };
                let event = Event::Reply { slot: reply.slot, result: reply.result };
                collect(node, &mut events, (reply.slot, reply.incarnation), event);
            }
            ArchivedWireMessage::Redirect { slot, incarnation, location } => {
                let Ok(location) = rkyv::deserialize::<_, rancor::Error>(location) else { continue };
                let slot = slot.to_native();
                let event = Event::Redirect { slot, location };
                collect(node, &mut events, (slot, incarnation.to_native()), event);
            }
            ArchivedWireMessage::Request(request) => {
                if let Ok(request) = rkyv::deserialize::<_, rancor::Error>(request) {
                    answers::received(node, from, body.len(), request);
                }
            }
            ArchivedWireMessage::Answer(answer) => {
                if let Ok(answer) = rkyv::deserialize::<_, rancor::Error>(answer) {
                    node.peers.answered(from, answer);
                }
            }
        }
    }
    node.machines.tell_sorted(events);
}

/// Adds an answer to the events of its engine. Drops answers to calls of an earlier incarnation, because each
/// incarnation numbers its calls from the beginning.
fn collect(node: &Node, events: &mut PerEngine<Event>, (slot, incarnation): (u64, u64), event: Event) {
    if incarnation != node.info.incarnation.0 && !node.options.sabotage.believes_old_answers() {
        return;
    }
    if !events.add_to_sender(slot, event) {
        node.metrics.malformed.inc();
    }
}

/// Runs a call, or adds it to the events of an engine. `body` contains the bytes of the call. If the call
/// fails at once, returns the failure, and where to send it.
fn receive(
    node: &Node,
    now: Instant,
    from: NodeId,
    (call, body): (&ArchivedCall, &[u8]),
    events: &mut PerEngine<Event>,
) -> Result<(), (ReplyTo, Failure)> {
    node.metrics.received.inc();
    let incarnation = Incarnation(call.incarnation.to_native());
    let is_new = node.peers.is_new(from, incarnation, call.engine, call.number.to_native());
    if !is_new && !node.options.sabotage.runs_repeated_calls() {
        node.metrics.repeated.inc();
        counts::reach(node, None, Mark::SuppressesDuplicate);
        return Ok(());
    }
    let caller = Caller { peer: from, slot: call.slot.to_native(), incarnation };
    let reply_to = match call.one_way {
        true => ReplyTo::None,
        false => ReplyTo::Peer { peer: from, slot: caller.slot, incarnation: caller.incarnation },
    };
    let (chain, origin) = match read_cause(call, body) {
        Ok(cause) => cause,
        Err(failure) => return Err((reply_to, failure)),
    };
    let arrived = node.options.sabotage.arrival(now);
    let deadline = arrived + Duration::from_micros(call.timeout_us.to_native()).min(TIMEOUT_MAX);
    let header = |address| {
        let header = Header::new(address, Cow::Owned((*call.method).to_owned()), deadline);
        let header = header.with_chain(chain).one_way(call.one_way).with_origin(origin);
        header.with_refused_for(refused_for::read(body))
    };
    let in_memory = node.hosting.in_memory_by_key(Token(call.token.to_native()), &call.key, &call.method);
    if let Some(activation) = in_memory {
        let header = header(activation.address().clone());
        let payload = EncodedCall { arguments: &call.arguments, reply_to };
        activation.receive(Envelope { header, payload });
        return Ok(());
    }
    let address = match ActorAddress::from_key(&call.key) {
        Ok(address) => address,
        Err(error) => return Err((reply_to, Failure::new(FailureCode::BadAddress, error.to_string()))),
    };
    // The token in the envelope only serves to find an existing activation. From here on, the token is computed from
    // the address.
    let header = header(address);
    events.add(node.cluster.shard_of(header.address.token()), route(node, call, header, (caller, reply_to)));
    Ok(())
}

/// Creates the event that makes an engine route the call.
fn route(node: &Node, call: &ArchivedCall, header: Header, (caller, reply_to): (Caller, ReplyTo)) -> Event {
    let payload = Box::new(EncodedPayload::new(call.arguments.to_vec(), reply_to, node.machines.node()));
    let routed = RoutedCall {
        envelope: Envelope { header, payload },
        attempts: 0,
        hops: call.hops,
        relayed: call.relayed,
        from: Some(caller),
        awaited: None,
    };
    let version = Version { term: call.term.to_native(), epoch: Epoch(call.epoch.to_native()) };
    Event::Received { call: routed, shard: ShardId(call.shard.to_native()), version }
}

/// Decodes the chain of callers and the origin of a call. `body` contains the bytes of the call.
pub(crate) fn read_cause(call: &ArchivedCall, body: &[u8]) -> Result<(Chain, InvocationSource), Failure> {
    let bad = |what: &str, error: &dyn std::fmt::Display| {
        Failure::new(FailureCode::BadAddress, format!("{what}: {error}"))
    };
    let links = call.chain.iter().map(|link| ActorAddress::from_key(link));
    let links: Result<Vec<ActorAddress>, _> = links.collect();
    let links = links.map_err(|error| bad("in the chain of callers", &error))?;
    let chain = match links.is_empty() {
        true => Chain::sent_by(sender::read(body).map_err(|error| bad("of the caller", &error))?),
        false => links.into_iter().collect(),
    };
    let mut origin = call.origin.read().map_err(|error| bad("of the sender", &error))?;
    match &mut origin {
        InvocationSource::Message { held_from, log_index, .. } => {
            (*held_from, *log_index) = (held_from::read(body), held_from::read_log_index(body));
        }
        InvocationSource::Keyed { request, .. } => *request = sender::read_request(body),
        _ => {}
    }
    Ok((chain, origin))
}
