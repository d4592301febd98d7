//! Delivers reminders and the messages of committed steps, and reports each outcome to its shard.

use std::borrow::Cow;
use std::sync::Arc;

use gritmesh_actor::{
    Caller, Chain, EncodedPayload, Envelope, Header, Host, InvocationSource, Outgoing, ReplyTo,
};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, ShardId};
use gritmesh_shard::{FailureStreak, PendingMessage, PendingReminder, Refusals};

use super::{Node, calls, other_builds, outside};
use crate::admin::ActorCommand;
use crate::engine::Event;
use crate::shard::ShardEvent;

/// Delivers a message of a committed step to its receiver on any node. Then reports the outcome to the shard.
pub(super) fn deliver(
    node: &Arc<Node>,
    shard: ShardId,
    message: Arc<PendingMessage>,
    refusals: Refusals,
    (held_from, log_index): (u64, u64),
) {
    let origin = message.origin(refusals.count, (held_from, log_index));
    let header = header(node, message.receiver.clone(), &message.method, origin);
    let header = header.with_refused_for(refusals.age(node.environment.clock.now()));
    let (weak, arguments) = (Arc::downgrade(node), message.arguments.to_vec());
    submit(node, header, arguments, move |result| {
        if let Some(node) = weak.upgrade() {
            let (refusals, result) = (refusals.count, result.map(drop));
            node.machines.tell_shard(shard, ShardEvent::Delivered { message, refusals, result });
        }
    });
}

/// Delivers a reminder to an actor of this node.
pub(super) fn fire(
    node: &Arc<Node>,
    shard: ShardId,
    reminder: Arc<PendingReminder>,
    (skip, refusals): (bool, Refusals),
    streak: Option<FailureStreak>,
) {
    // The engine estimates the time from a reading of the clock that is up to a second old. A handler that
    // reads the clock must not find that its reminder is early. So the clock is read again here.
    let unix = node.environment.clock.unix_time();
    if unix.0 < reminder.earliest_unix_ms() {
        return node.machines.tell_engine(shard, Event::ReminderNotDue { shard, reminder, unix });
    }
    let origin = reminder.origin(skip, refusals.count);
    let header = header(node, reminder.actor.clone(), &reminder.row.method, origin);
    let header = header.with_refused_for(refusals.age(node.environment.clock.now()));
    if node.hosting.type_of(&reminder.actor).is_some_and(|of_type| !of_type.info().durable) {
        return wait_for_durable_build(node, shard, reminder, &header, streak);
    }
    let (weak, arguments) = (Arc::downgrade(node), reminder.row.arguments.to_vec());
    submit(node, header, arguments, move |result| {
        if let Some(node) = weak.upgrade() {
            if result.is_err() {
                other_builds::find_for_reminder(&node, shard, &reminder);
            }
            let event = outside::fired(&node, shard, reminder, streak, result);
            node.machines.tell_shard(shard, event);
        }
    });
}

/// Lets a reminder or a message from outside wait like one for an unknown method, because its actor is volatile in this
/// build. A volatile actor stores no step, so a reminder would repeat forever, and a message would be lost.
fn wait_for_durable_build(
    node: &Arc<Node>,
    shard: ShardId,
    reminder: Arc<PendingReminder>,
    header: &Header,
    streak: Option<FailureStreak>,
) {
    let actor_type = header.address.actor_type();
    let detail = format!("type `{actor_type}` is volatile in this build: stored work needs a durable one");
    let failure = Failure::new(FailureCode::UnknownMethod, detail);
    node.dead_letters.note_waiting(header, &failure);
    other_builds::find_durable(node, shard, actor_type);
    node.machines.tell_shard(shard, outside::fired(node, shard, reminder, streak, Err(failure)));
}

/// Sends a message of a committed step to a volatile actor, at most once.
pub(super) fn forward(node: &Arc<Node>, outgoing: Outgoing) {
    let Outgoing { from, to, method, arguments, .. } = outgoing;
    let payload = EncodedPayload::new(arguments, ReplyTo::None, Arc::<Node>::clone(node));
    let deadline = node.environment.clock.now() + node.options.call_timeout;
    let header = Header::new(to, method, deadline).one_way(true);
    let header = header.with_chain(Chain::sent_by(Caller::Actor(from)));
    Arc::clone(node).submit(Envelope { header, payload: Box::new(payload) });
}

/// Pauses an actor that keeps failing in the method `failing`.
pub(super) fn pause(node: &Arc<Node>, actor: ActorAddress, failing: String, reason: String) {
    let (method, arguments) = ActorCommand::Pause { reason: reason.clone() }.to_call();
    let header = header(node, actor.clone(), method, InvocationSource::Call);
    let weak = Arc::downgrade(node);
    submit(node, header, arguments, move |result| {
        // A failed attempt to pause the actor is not reported. The next failure of the handler starts another
        // attempt.
        if let Some(node) = weak.upgrade().filter(|_| result.is_ok()) {
            node.dead_letters.failed().paused(&actor, &failing, &reason);
        }
    });
}

/// The header of a call that the node makes for an actor.
fn header(node: &Node, to: ActorAddress, method: &str, origin: InvocationSource) -> Header {
    let deadline = node.environment.clock.now() + node.options.limits.calls.delivery;
    let method = Cow::Owned(method.to_owned());
    Header::new(to, method, deadline).with_origin(origin)
}

fn submit(
    node: &Node,
    header: Header,
    arguments: Vec<u8>,
    reply: impl FnOnce(Result<Vec<u8>, Failure>) + Send + 'static,
) {
    calls::enter(node, header, arguments, ReplyTo::Callback(Box::new(reply)));
}
