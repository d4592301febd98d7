//! Dead letters: messages that are no longer retried.
//!
//! If a handler refuses a message, the message is retried a few times and then becomes a dead letter. A
//! message that cannot run, or that panics, blocks the messages behind it until an operator skips it. Then it
//! becomes a dead letter, too.
//!
//! A replay fetches the message from the dead letter and calls the receiver. The receiver's step deletes the letter. So
//! if a replay is interrupted and repeated, the message still runs only once. If a client sent the message with an
//! idempotency key, the replay uses the same key, so that the message does not run twice if the client sends it again.
//! The receiver sees the message's sender as the caller, so a replay can run internal methods.

use axum::Json;
use axum::extract::{Request, State};
use gritmesh_actor::codec;
use gritmesh_core::admin::{ActorCommand, ActorQuery, read_sender};
use gritmesh_core::{DeadLetterStatus, LetterStatus};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

use super::actor::{Receiver, refuse_volatile};
use super::api::{ActorPath, Refusal, TenantHeader};
use super::authorization::Operator;
use super::problem::{Problem, bad_request};
use super::request::{QueryParameters, parse_command, read_body, read_command};
use super::state::{AppState, SharedState};

/// Default number of dead letters in a list.
const DEAD_SHOWN: usize = 100;

/// The dead letter to run again.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ReplayOrder {
    /// The address of the sender; `outside` for a message from `/v1/send`
    sender: String,
    /// The number of the message among those from this sender
    sequence: u64,
    /// The number of the replay, from 1. The message runs once for each number, however often the request is
    /// repeated.
    #[serde(default)]
    attempt: u32,
    /// Other arguments, instead of those of the message: a list, or the only argument
    #[serde(default)]
    with: Option<Value>,
}

/// The dead letter that a command is about.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LetterOrder {
    /// The address of the sender; `outside` for a message from `/v1/send`
    sender: String,
    /// The number of the message among those from this sender
    sequence: u64,
}

/// Runs the message of a dead letter, and deletes the dead letter if that succeeds. Returns the handler's
/// answer. If the handler refuses, or the message still cannot be read, the dead letter stays.
#[utoipa::path(
    post,
    path = "/v1/actors/{type}/{id}/letters/replay",
    tag = "Actors",
    params(ActorPath, TenantHeader),
    request_body = ReplayOrder,
    responses((status = 200, description = "The answer of the handler", body = Value), Refusal),
    security(("token" = []))
)]
pub(super) async fn replay(
    State(state): State<SharedState>,
    Receiver(actor): Receiver,
    Operator(peer): Operator,
    request: Request,
) -> Result<Json<Value>, Problem> {
    refuse_volatile(&state, actor.actor_type())?;
    let body = read_body(request.into_body()).await?;
    let ReplayOrder { sender, sequence, attempt, with } = parse_command(&body)?;
    // In `with`, an integer of more than 64 bits is a float by now. So check the text.
    codec::read_json(&body).map_err(|error| Failure::new(FailureCode::BadArguments, error.to_string()))?;
    let attempt = attempt.max(1);
    let letter = find(&state, &actor, LetterOrder { sender, sequence }).await?;
    let mut sent = state.core.message_of_letter(&actor, &letter).await?;
    if let Some(arguments) = with {
        let arguments = codec::arguments_from_json(arguments.to_string().as_bytes());
        sent.arguments = arguments.map_err(|error| bad_request(error.to_string()))?;
        // The client's idempotency key stands for the original arguments. So a replay with other arguments must not use
        // that key.
        sent.key = None;
    }
    tracing::info!(%actor, sender = letter.sender, sequence = letter.sequence, %peer, "request to replay a dead letter");
    let answer = state.core.replay_letter(&actor, &letter, sent, attempt).await;
    let answer = answer.map_err(|failure| match failure.code {
        FailureCode::ActorError => {
            let next = attempt.saturating_add(1);
            let detail =
                format!("{}; the dead letter stays, and can be replayed as attempt {next}", failure.detail);
            Failure { detail, ..failure }
        }
        _ => failure,
    })?;
    let answer = codec::to_json(&answer);
    let answer = answer.map_err(|error| Failure::new(FailureCode::BadAnswer, error.to_string()))?;
    Ok(Json(answer))
}

/// Deletes a dead letter. Its message never runs.
#[utoipa::path(
    post,
    path = "/v1/actors/{type}/{id}/letters/drop",
    tag = "Actors",
    params(ActorPath, TenantHeader),
    request_body = LetterOrder,
    responses((status = 200, description = "The dead letter is gone", body = Dropped), Refusal),
    security(("token" = []))
)]
pub(super) async fn give_up(
    State(state): State<SharedState>,
    Receiver(actor): Receiver,
    Operator(peer): Operator,
    request: Request,
) -> Result<Json<Dropped>, Problem> {
    let letter = find(&state, &actor, read_command(request).await?).await?;
    tracing::info!(%actor, sender = letter.sender, sequence = letter.sequence, %peer, "request to drop a dead letter");
    drop_letter(&state, &actor, &letter).await?;
    Ok(Json(Dropped { dropped: true }))
}

/// Skips a message that waits, for example because its handler refuses it, or because the receiver is paused.
/// At the next attempt, usually within a minute, the message becomes a dead letter and does not run.
#[utoipa::path(
    post,
    path = "/v1/actors/{type}/{id}/letters/skip",
    tag = "Actors",
    params(ActorPath, TenantHeader),
    request_body = LetterOrder,
    responses((status = 200, description = "The message becomes a dead letter", body = Skipped), Refusal),
    security(("token" = []))
)]
pub(super) async fn skip(
    State(state): State<SharedState>,
    Receiver(actor): Receiver,
    Operator(peer): Operator,
    request: Request,
) -> Result<Json<Skipped>, Problem> {
    let LetterOrder { sender, sequence } = read_command(request).await?;
    let sending_actor = read_sender(&sender)?;
    // A message from outside is in no actor's outbox, so it is not checked here. The receiver's leader knows these
    // messages, and refuses an unknown sequence number.
    if let Some(sender) = &sending_actor {
        check_outbox(&state, sender, &actor, sequence).await?;
    }
    tracing::info!(%actor, sender, sequence, %peer, "request to skip a message");
    let command = ActorCommand::Skip { sender: sending_actor, sequence };
    state.core.administer(&actor, command).await?;
    Ok(Json(Skipped { skipped: true }))
}

/// Returns an error if a message is not in its sender's outbox.
async fn check_outbox(
    state: &AppState,
    sender: &ActorAddress,
    receiver: &ActorAddress,
    sequence: u64,
) -> Result<(), Problem> {
    let query = ActorQuery::Waits { receiver: receiver.clone(), sequence };
    match state.core.ask_about::<bool>(sender, query, None).await? {
        true => Ok(()),
        false => {
            let detail = format!("no message {sequence} from {sender} to {receiver} is queued");
            Err(Problem::not_found(detail))
        }
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct DeadQuery {
    /// Maximum number of dead letters; 100 by default
    limit: Option<usize>,
}

/// The dead letters of this node, newest first. They contain the data of all tenants, so the request needs
/// authorization.
#[utoipa::path(
    get,
    path = "/v1/node/dead-letters",
    tag = "Actors",
    params(DeadQuery),
    responses((status = 200, description = "The newest first", body = Vec<NodeDeadLetter>), Refusal),
    security(("token" = []))
)]
pub(super) async fn dead(
    State(state): State<SharedState>,
    _: Operator,
    QueryParameters(query): QueryParameters<DeadQuery>,
) -> Result<Json<Vec<NodeDeadLetter>>, Problem> {
    let letters = state.core.dead_letters(query.limit.unwrap_or(DEAD_SHOWN));
    Ok(Json(letters.into_iter().map(NodeDeadLetter::from).collect()))
}

/// A dead letter that a node keeps in memory.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct NodeDeadLetter {
    /// When the message became a dead letter
    time_unix_ms: u64,
    /// The receiver's address
    actor: String,
    /// The method that should have run
    method: String,
    /// Why the method did not run: a code of docs/errors.md
    code: String,
    /// The reason as text
    detail: String,
    /// The arguments; null if they are too long, have no JSON form, or were already passed to the handler
    arguments: Option<Value>,
}

impl From<DeadLetterStatus> for NodeDeadLetter {
    fn from(letter: DeadLetterStatus) -> Self {
        let DeadLetterStatus { time_unix_ms, actor, method, code, detail, arguments } = letter;
        let arguments = arguments.and_then(|arguments| codec::to_json(&arguments).ok());
        Self { time_unix_ms, actor, method, code, detail, arguments }
    }
}

/// The answer after a dead letter was deleted.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Dropped {
    /// Always true
    dropped: bool,
}

/// The answer after a message was marked to be skipped.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Skipped {
    /// Always true
    skipped: bool,
}

async fn find(state: &AppState, actor: &ActorAddress, order: LetterOrder) -> Result<LetterStatus, Problem> {
    let letters: Vec<LetterStatus> = state.core.ask_about(actor, ActorQuery::Letters, None).await?;
    let LetterOrder { sender, sequence } = order;
    let is_it = |letter: &LetterStatus| (&letter.sender, letter.sequence) == (&sender, sequence);
    letters
        .into_iter()
        .find(is_it)
        .ok_or_else(|| Problem::not_found(format!("{actor} has no dead letter {sequence} from {sender}")))
}

async fn drop_letter(state: &AppState, actor: &ActorAddress, letter: &LetterStatus) -> Result<(), Problem> {
    let (sender, sequence) = (read_sender(&letter.sender)?, letter.sequence);
    Ok(state.core.administer(actor, ActorCommand::DropLetter { sender, sequence }).await?)
}
