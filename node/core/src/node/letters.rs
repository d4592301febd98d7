//! Runs the message of a dead letter again, for an operator.
//!
//! The step that runs the message also deletes its letter, so an interrupted replay can be repeated at any time. Unless
//! the message has its own idempotency key, the replay's key contains the letter's id, the number of the attempt, and a
//! hash of the client, the method and the arguments. So a repeated attempt gets the recorded answer, unless the operator
//! has corrected the arguments.

use gritmesh_actor::{Caller, Principal, request_hash};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode};
use gritmesh_shard::replay_key;
use gritmesh_store::ObjectId;

use super::{DynamicCall, Node, administration, calls};
use crate::admin::{ActorCommand, ActorQuery, read_sender};
use crate::status::{LetterStatus, MessageStatus};

/// The prefix of the idempotency key of a replay. Keys of clients are printable, so they cannot collide with it.
const ANSWER_KEY: &str = "\0letter\0";

/// Fetches the message of a dead letter. Nearly all letters contain their message. A letter of an earlier release may
/// contain only the message's id. The message is then in the sender's history, until that history is cut.
pub(super) async fn message(
    node: &Node,
    receiver: &ActorAddress,
    letter: &LetterStatus,
) -> Result<MessageStatus, Failure> {
    let (sender, number) = (sender_of(letter)?, letter.sequence);
    let query = ActorQuery::Letter { sender: sender.clone(), number };
    let Some(sender) = sender else { return node.ask_about(receiver, query, None).await };
    let kept: Result<Option<MessageStatus>, Failure> = node.ask_about(receiver, query, None).await;
    match kept {
        Ok(Some(message)) => Ok(message),
        // A leader with an earlier release answers `UnknownMethod`. It stores no arguments in dead letters, so the next
        // arm reads them from the sender's history.
        Err(failure) if failure.code != FailureCode::UnknownMethod => Err(failure),
        Ok(None) | Err(_) => {
            let id = letter.id.parse::<ObjectId>();
            let id = id.map_err(|error| Failure::new(FailureCode::BadAnswer, error.to_string()))?;
            node.ask_about(&sender, ActorQuery::Sent { id }, None).await
        }
    }
}

/// Runs the message of a letter, and returns the handler's answer.
pub(super) async fn replay(
    node: &Node,
    receiver: &ActorAddress,
    letter: &LetterStatus,
    sent: MessageStatus,
    attempt: u32,
) -> Result<Vec<u8>, Failure> {
    let principal = sent.principal.as_deref().and_then(|name| name.parse::<Principal>().ok());
    let request = u128::from_be_bytes(request_hash(principal.as_ref(), &sent.method, &sent.arguments));
    let has_own_key = sent.key.is_some();
    let key = sent.key.unwrap_or_else(|| format!("{ANSWER_KEY}{}\0{attempt}\0{request:x}", letter.id));
    let sender = sender_of(letter)?;
    let may_have_copies = sender.is_none() && !has_own_key;
    let call = DynamicCall {
        address: receiver.clone(),
        method: sent.method,
        arguments: sent.arguments,
        timeout: None,
        key: Some(replay_key(sender.as_ref(), letter.sequence, &key)),
        principal,
    };
    let makes_no_step = calls::is_query(node, &call);
    let caller = match &sender {
        Some(sender) => Caller::Actor(sender.clone()),
        None => Caller::of_client(call.principal.clone()),
    };
    let answer = calls::call(node, call.clone(), caller.clone()).await;
    let took_effect = shows_effect(&answer.result);
    // A query makes no step, so the letter must be deleted separately. The same holds for a call that gets a recorded
    // answer. That happens if the client has sent the message twice, and both copies have become dead letters.
    if took_effect && (makes_no_step || answer.is_replayed) {
        drop_letter(node, receiver, sender, letter.sequence).await?;
    }
    // This failure does not say whether the handler's answer or its error cannot be encoded. The recorded answer does,
    // and the same call gets it without running again. Only a step of a durable actor records one.
    let is_unclear = answer.result.as_ref().is_err_and(|failure| failure.code == FailureCode::BadAnswer);
    let may_ask = !answer.is_replayed && !makes_no_step && node.hosting.is_durable(receiver);
    if may_have_copies {
        let recorded = if is_unclear && may_ask { Some(calls::call(node, call, caller).await) } else { None };
        let recorded = recorded.filter(|again| again.is_replayed);
        let may_be_left = if took_effect || recorded.as_ref().is_some_and(|it| shows_effect(&it.result)) {
            drop_copies(node, receiver, letter, sent.principal.as_deref()).await.err()
        } else {
            answer.result.as_ref().err().filter(|_| is_unclear && recorded.is_none()).cloned()
        };
        if let Some(error) = may_be_left {
            tracing::warn!(%error, %receiver, "a replayed message from outside may still have another dead letter");
        }
    }
    answer.result
}

/// Whether the result says that the message has taken effect. Then its letters must go, even if the answer is lost.
fn shows_effect(result: &Result<Vec<u8>, Failure>) -> bool {
    result.as_ref().err().is_none_or(|failure| *failure == gritmesh_actor::answer_not_kept())
}

/// Deletes the other letters of a message that a client has sent twice. The client's key cannot keep their replays from
/// running the message again, because a refusal is recorded under it.
async fn drop_copies(
    node: &Node,
    receiver: &ActorAddress,
    letter: &LetterStatus,
    client: Option<&str>,
) -> Result<(), Failure> {
    let letters: Vec<LetterStatus> = node.ask_about(receiver, ActorQuery::Letters, None).await?;
    for copy in letters.iter().filter(|it| it.sender == letter.sender && it.id == letter.id) {
        // The id does not depend on the client. An equal message of another client is no copy, and has not run yet.
        let is_copy = match message(node, receiver, copy).await {
            Ok(sent) => sent.principal.as_deref() == client,
            Err(failure) if failure.code == FailureCode::NotFound => false,
            Err(failure) => return Err(failure),
        };
        if is_copy {
            drop_letter(node, receiver, None, copy.sequence).await?;
        }
    }
    Ok(())
}

/// Deletes a letter, unless it is gone already.
async fn drop_letter(
    node: &Node,
    receiver: &ActorAddress,
    sender: Option<ActorAddress>,
    sequence: u64,
) -> Result<(), Failure> {
    match administration::command(node, receiver, &ActorCommand::DropLetter { sender, sequence }, None).await
    {
        Err(failure) if failure.code != FailureCode::NotFound => Err(failure),
        _ => Ok(()),
    }
}

fn sender_of(letter: &LetterStatus) -> Result<Option<ActorAddress>, Failure> {
    read_sender(&letter.sender).map_err(|error| Failure::new(FailureCode::BadArguments, error.to_string()))
}
