//! Calls that start on this node, from a client or from an actor.

use std::borrow::Cow;
use std::sync::Arc;

use futures::channel::oneshot;
use gritmesh_actor::{
    Caller, Chain, EncodedPayload, Envelope, Header, Host, InvocationSource, Payload, ReplyTo,
    take_replay_mark,
};
use gritmesh_runtime::{Failure, FailureCode};

use super::{DynamicAnswer, DynamicCall, Node, other_builds};

/// Makes a call on behalf of a caller, and waits for the answer.
pub(super) async fn call(node: &Node, call: DynamicCall, caller: Caller) -> DynamicAnswer {
    // Refuse an outside call to an internal method here, before it is sent. The actor's node may not learn that the
    // call is from outside, because a relay with an earlier release does not pass on the caller's identity.
    if caller.is_outside()
        && let Some(failure) = why_internal(node, &call)
    {
        return DynamicAnswer { result: Err(failure), is_replayed: false };
    }
    let (sender, answer) = oneshot::channel();
    let is_query = is_query(node, &call);
    submit(node, call, caller, ReplyTo::Local(sender), false);
    let stopped = || Failure::new(FailureCode::Unknown, "the node stopped during the call");
    let mut result = answer.await.unwrap_or_else(|oneshot::Canceled| Err(stopped()));
    let is_replayed = take_replay_mark(&mut result);
    let result = result.map_err(|failure| match is_query {
        true => Failure { code: failure.code.for_query(), ..failure },
        false => failure,
    });
    DynamicAnswer { result, is_replayed }
}

/// Sends a message from outside.
pub(super) fn send(node: &Node, call: DynamicCall) {
    let caller = Caller::of_client(call.principal.clone());
    submit(node, call, caller, ReplyTo::None, true);
}

/// Refuses a call from outside that would fail on every node.
pub(super) async fn check(node: &Node, call: &DynamicCall) -> Result<(), Failure> {
    if let Some(failure) = why_internal(node, call) {
        return Err(failure);
    }
    let Some(actor_type) = node.hosting.type_of(&call.address) else { return Ok(()) };
    match actor_type.check(&call.method, &call.arguments) {
        Err(failure) if !other_builds::is_run_elsewhere(node, call, &failure).await => Err(failure),
        _ => Ok(()),
    }
}

/// The failure of a call from outside to an internal method. `None` if the method is not internal, or if this
/// node does not host the type and so cannot know.
fn why_internal(node: &Node, call: &DynamicCall) -> Option<Failure> {
    node.hosting.type_of(&call.address)?.why_internal(&call.method)
}

/// Whether the call certainly changes nothing. False if this node does not host the type, because then it
/// cannot know.
pub(super) fn is_query(node: &Node, call: &DynamicCall) -> bool {
    let actor_type = node.hosting.type_of(&call.address);
    actor_type.is_some_and(|known| known.is_query(&call.method))
}

fn submit(node: &Node, call: DynamicCall, caller: Caller, reply_to: ReplyTo, one_way: bool) {
    let timeout = call.timeout.unwrap_or(node.options.call_timeout);
    let deadline = node.environment.clock.now() + timeout;
    let origin = InvocationSource::of_key(call.key.map(|key| key.into_bytes().into()));
    let header = Header::new(call.address, Cow::Owned(call.method), deadline);
    let header = header.with_chain(Chain::sent_by(caller)).one_way(one_way).with_origin(origin);
    enter(node, header, call.arguments, reply_to);
}

/// Runs a call on this node if its actor is in memory here. Otherwise passes it to an engine for routing.
pub(super) fn enter(node: &Node, header: Header, arguments: Vec<u8>, reply_to: ReplyTo) {
    let host: Arc<dyn Host> = node.machines.node();
    let payload = Box::new(EncodedPayload::new(arguments, reply_to, Arc::clone(&host)));
    match node.hosting.in_memory(&header) {
        Some(activation) => Payload::deliver(payload, header, activation),
        None => host.submit(Envelope { header, payload }),
    }
}
