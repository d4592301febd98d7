//! Messages to durable actors from outside of the cluster, for example over HTTP. The sender gets a
//! confirmation once a majority of replicas has the message on disk.
//!
//! A message travels as an [administrative call](crate::admin) to the leader of the actor's shard, which
//! stores it as an [`OutsideMessage`].

#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use gritmesh_actor::{DeadLetter, take_replay_mark};
use gritmesh_runtime::{ActorAddress, Clock, Failure, FailureCode, ShardId};
use gritmesh_shard::{
    ActorKey, COMMANDS_BYTES_MAX, Command, FailureStreak, OUTSIDE_MAX, OutsideMessage, PendingReminder,
    key_with_principal, letters_full,
};

use super::{DynamicCall, Node, administration};
use crate::admin::{self, ActorCommand};
use crate::shard::ShardEvent;

/// The prefix of generated idempotency keys. Keys of callers contain only printable characters, so they
/// cannot collide with generated ones.
const OWN_KEY: &str = "\0send\0";

/// The space in bytes that a message must leave free in its log entry. The message may become a dead letter, whose
/// entry is larger: it adds the failure and a second copy of the method's name.
const LETTER_BYTES: usize = 128 * 1024;

/// Sends a message, and waits until a majority of replicas has it on disk. Returns whether the caller has already sent
/// this message with the same idempotency key.
pub(super) async fn keep(node: &Node, call: DynamicCall, delay: Duration) -> Result<bool, Failure> {
    let DynamicCall { address, method, arguments, timeout, key, principal } = call;
    // Report a duplicate only if the caller has supplied the key. A generated key is new for each request, so a
    // duplicate of it only means that this node has retried.
    let has_key = key.is_some();
    let key = key
        .unwrap_or_else(|| format!("{OWN_KEY}{:016x}{:016x}", node.hosting.random(), node.hosting.random()));
    let key = key_with_principal(principal.as_ref(), key);
    let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
    let message = ActorCommand::Send { key, delay_ms, method, arguments: arguments.into() };
    let timeout = timeout.unwrap_or(node.options.call_timeout);
    // The answer arrives after the commit, which has no time limit of its own. So the wait is limited here.
    let deadline = node.environment.spawn.sleep_until(node.environment.clock.now() + timeout);
    let kept = administration::send(node, &address, message.to_call(), Some(timeout));
    match select(pin!(kept), deadline).await {
        Either::Left((kept, _)) => kept.map(|answer| has_key && answer == admin::done_before()),
        Either::Right(_) => {
            let detail = "the deadline passed before the message was confirmed; it may still run";
            Err(Failure::new(FailureCode::Unknown, detail))
        }
    }
}

/// Returns the command that stores a message from outside. Fails if there is no room for the message. Returns `None` if
/// the same message already waits or has run, because a majority of replicas then has it on disk.
pub(super) fn keep_command(
    node: &Node,
    shard: ShardId,
    actor: &ActorAddress,
    message: OutsideMessage,
) -> Result<Option<Command>, Failure> {
    message.check_lengths()?;
    let (is_waiting, waiting, is_refused, has_room) = node.machines.peek_engine(shard, |engine| {
        let waiting = || engine.waiting_from_outside(shard, actor);
        let (is_refused, has_room) =
            (engine.refuses_outside(shard, actor), engine.has_room_for_outside(shard, actor));
        (message.is_waiting(waiting()), waiting().take(OUTSIDE_MAX).count(), is_refused, has_room)
    });
    let actor_key = ActorKey::of(actor);
    if is_waiting? || message.is_answered(&actor_key, &*node.environment.disk)? {
        return Ok(None);
    }
    if is_refused {
        return Err(letters_full(actor));
    }
    if waiting >= OUTSIDE_MAX {
        let detail = format!("{OUTSIDE_MAX} messages from outside are already queued for {actor}");
        return Err(Failure::new(FailureCode::Overloaded, detail));
    }
    if !has_room {
        let detail = format!(
            "the messages from outside that are queued for {actor} or its shard are too large for another one"
        );
        return Err(Failure::new(FailureCode::Overloaded, detail));
    }
    let command = message.keep(actor_key);
    let (bytes, most) = (command.size_hint(), COMMANDS_BYTES_MAX - LETTER_BYTES);
    if bytes > most {
        let detail = format!("the message has {bytes} bytes; at most {most} can be stored");
        return Err(Failure::new(FailureCode::TooLarge, detail));
    }
    Ok(Some(command))
}

/// Fails if no message from outside with this number waits for the actor.
pub(super) fn check_waiting(
    node: &Node,
    shard: ShardId,
    actor: &ActorAddress,
    number: u64,
) -> Result<(), Failure> {
    let is_waiting = node.machines.peek_engine(shard, |engine| {
        engine.waiting_from_outside(shard, actor).any(|message| message.outside_number() == Some(number))
    });
    if is_waiting {
        return Ok(());
    }
    let detail = format!("no message {number} from {} to {actor} is queued", admin::sender_text(None));
    Err(Failure::new(FailureCode::BadArguments, detail))
}

/// The current time in nanoseconds since 1970. It goes back if the wall clock is corrected.
pub(super) fn unix_ns(clock: &dyn Clock) -> u64 {
    const NS_PER_MS: u64 = 1_000_000;
    loop {
        let (unix, now) = (clock.unix_time(), clock.now());
        // The milliseconds come from the wall clock, and the fraction of a millisecond from the monotonic clock. The
        // two fit together only if the wall clock stayed in the same millisecond, so it is read again.
        if clock.unix_time() == unix {
            return unix.0.saturating_mul(NS_PER_MS) + now.as_nanos() % NS_PER_MS;
        }
    }
}

/// Returns the event that reports the outcome of a reminder to its shard.
///
/// A message from outside is stored and delivered like a reminder. After a failure, the message is usually retried. It
/// becomes a dead letter if the actor has stored the failure under the message's idempotency key, an operator has
/// skipped the message, its method is internal, or its key belongs to another message. It also becomes a dead letter
/// once it is too old and keeps failing (see `is_given_up_after`).
pub(super) fn fired(
    node: &Arc<Node>,
    shard: ShardId,
    reminder: Arc<PendingReminder>,
    streak: Option<FailureStreak>,
    mut result: Result<Vec<u8>, Failure>,
) -> ShardEvent {
    let is_recorded = take_replay_mark(&mut result);
    let Err(failure) = result else { return ShardEvent::Fired { reminder, result: Ok(()) } };
    let clock = &node.environment.clock;
    let now = clock.unix_time().0;
    let failed_for = streak.map_or(Duration::ZERO, |streak| streak.duration_with(failure.code, clock.now()));
    let (address, method) = (&reminder.actor, &*reminder.row.method);
    let is_internal = failure.code == FailureCode::UnknownMethod && node.hosting.is_internal(address, method);
    let is_skipped = |number| node.dead_letters.skips.contains(address, None, number);
    let is_over = is_recorded
        || reminder.is_given_up_after(failure.code, failed_for, now)
        || is_internal
        || reminder.outside_number().is_some_and(is_skipped);
    if !reminder.is_from_outside() || !is_over {
        return ShardEvent::Fired { reminder, result: Err(failure) };
    }
    let report = DeadLetter { address, method, arguments: Some(&reminder.row.arguments), failure: &failure };
    let (weak, message) = (Arc::downgrade(node), Arc::clone(&reminder));
    let retry = move |committed: Result<(), Failure>| {
        let (Some(node), Err(refusal)) = (weak.upgrade(), committed) else { return };
        // The actor leaves the report of its last refusal to the letter. Without room, that may not come for days.
        if is_recorded && refusal.code == FailureCode::Overloaded {
            node.dead_letters.note_refusal(&message.actor, &message.row.method, &refusal);
        }
        node.machines.tell_shard(shard, ShardEvent::LetterRefused(message));
    };
    let on_commit = report.report_after_commit(node, Box::new(retry));
    let letter = reminder.to_dead_letter(&failure, now);
    ShardEvent::GivenUp { message: reminder, letter, on_commit }
}
