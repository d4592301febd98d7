//! Routes for one durable actor: its history, its state, the verification of its history, and commands for
//! operators.
//!
//! The leader of the actor's shard answers every request, so this node need not host the type. If a request
//! names a step of another actor or tenant, the answer is the same as for a step that does not exist.

use std::time::Duration;

use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{FromRequestParts, Path, Request, State};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use gritmesh_actor::codec;
use gritmesh_core::admin::{ActorCommand, ActorQuery};
use gritmesh_core::{
    HistoryStatus, LetterStatus, MessageStatus, ObjectId, PausedStatus, StateStatus, StepStatus,
};
use gritmesh_runtime::ActorAddress;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

use super::api::{ActorPath, Refusal, TenantHeader};
use super::authorization::{Operator, check_tenant};
use super::cluster::refuse_unknown_type;
use super::problem::{HttpCode, Problem, bad_request};
use super::request::{QueryParameters, address, bad_path, read_command, refuse_key};
use super::state::SharedState;

/// Default number of steps in the answer of the route `log`. The leader returns at most a thousand.
const STEPS_SHOWN: usize = 20;

/// Timeout for the verification of a history. One step takes a tenth of a millisecond, and a history may have
/// millions of steps.
const VERIFY_TIME_MAX: Duration = Duration::from_secs(10 * 60);

/// Maximum length of the reason for a pause. Every caller of the actor gets the reason.
const REASON_BYTES_MAX: usize = 1024;

/// The default reason for a pause.
const NO_REASON: &str = "paused by an operator";

/// The durable actor that a request names in its path and in the header `X-Tenant`. The request is refused unless some
/// node hosts the actor's type.
#[derive(Clone, Debug)]
pub(super) struct Subject(pub(super) ActorAddress);

/// Like [`Subject`], but for requests about messages. It also accepts a type that no node hosts, or a volatile one,
/// because messages can wait until some node hosts it as a durable type.
#[derive(Clone, Debug)]
pub(super) struct Receiver(pub(super) ActorAddress);

impl FromRequestParts<SharedState> for Subject {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &SharedState) -> Result<Self, Problem> {
        let Receiver(address) = Receiver::from_request_parts(parts, state).await?;
        refuse_volatile(state, address.actor_type())?;
        refuse_unknown_type(&state.core, address.actor_type())?;
        Ok(Self(address))
    }
}

impl FromRequestParts<SharedState> for Receiver {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &SharedState) -> Result<Self, Problem> {
        let path: Result<Path<(String, String)>, PathRejection> =
            Path::from_request_parts(parts, state).await;
        let Path((actor_type, id)) = path.map_err(bad_path)?;
        check_tenant(parts, state)?;
        Ok(Self(address(&parts.headers, &actor_type, &id)?))
    }
}

/// Fails if the type is volatile on this node.
pub(super) fn refuse_volatile(state: &SharedState, actor_type: &str) -> Result<(), Problem> {
    if state.core.is_volatile(actor_type) {
        let detail =
            format!("`{actor_type}` is volatile: it has no history, and cannot be paused or deleted");
        return Err(Problem::new(HttpCode::NotSupported, detail));
    }
    Ok(())
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct LogQuery {
    /// The id of the step to begin with; the newest by default
    from: Option<String>,
    /// Maximum number of steps: 20 by default, up to 1,000
    limit: Option<usize>,
}

/// Lists the steps of an actor's history
#[utoipa::path(
    get,
    path = "/v1/actors/{type}/{id}/log",
    tag = "Actors",
    params(ActorPath, TenantHeader, LogQuery),
    responses((status = 200, description = "The newest step first", body = Vec<StepStatus>), Refusal)
)]
pub(super) async fn log(
    State(state): State<SharedState>,
    Subject(actor): Subject,
    QueryParameters(query): QueryParameters<LogQuery>,
) -> Result<Json<Vec<StepStatus>>, Problem> {
    let from = query.from.as_deref().map(step_id).transpose()?;
    let limit = query.limit.unwrap_or(STEPS_SHOWN);
    Ok(Json(state.core.ask_about(&actor, ActorQuery::Log { from, limit }, None).await?))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct ShowQuery {
    /// The id of a step; the newest by default
    step: Option<String>,
}

/// Shows the state of an actor, now or after an earlier step
#[utoipa::path(
    get,
    path = "/v1/actors/{type}/{id}/show",
    tag = "Actors",
    params(ActorPath, TenantHeader, ShowQuery),
    responses((status = 200, description = "The state", body = StateStatus), Refusal)
)]
pub(super) async fn show(
    State(state): State<SharedState>,
    Subject(actor): Subject,
    QueryParameters(query): QueryParameters<ShowQuery>,
) -> Result<Json<StateStatus>, Problem> {
    let step = query.step.as_deref().map(step_id).transpose()?;
    Ok(Json(state.core.ask_about(&actor, ActorQuery::Show { step }, None).await?))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct VerifyQuery {
    /// Maximum number of steps to verify; all by default
    limit: Option<u64>,
}

/// Verifies an actor's history: every hash from the newest step to the oldest
#[utoipa::path(
    get,
    path = "/v1/actors/{type}/{id}/verify",
    tag = "Actors",
    params(ActorPath, TenantHeader, VerifyQuery),
    responses((status = 200, description = "What was verified", body = HistoryStatus), Refusal)
)]
pub(super) async fn verify(
    State(state): State<SharedState>,
    Subject(actor): Subject,
    QueryParameters(VerifyQuery { limit }): QueryParameters<VerifyQuery>,
) -> Result<Json<HistoryStatus>, Problem> {
    let query = ActorQuery::Verify { limit };
    Ok(Json(state.core.ask_about(&actor, query, Some(VERIFY_TIME_MAX)).await?))
}

/// Lists the dead letters of an actor
#[utoipa::path(
    get,
    path = "/v1/actors/{type}/{id}/letters",
    tag = "Actors",
    params(ActorPath, TenantHeader),
    responses((status = 200, description = "The dead letters", body = Vec<LetterStatus>), Refusal)
)]
pub(super) async fn letters(
    State(state): State<SharedState>,
    Receiver(actor): Receiver,
) -> Result<Json<Vec<LetterStatus>>, Problem> {
    let letters: Vec<LetterStatus> = state.core.ask_about(&actor, ActorQuery::Letters, None).await?;
    if letters.is_empty() {
        refuse_unknown_type(&state.core, actor.actor_type())?;
    }
    Ok(Json(letters))
}

/// Lists messages that an actor has sent and that their receivers have not acknowledged
#[utoipa::path(
    get,
    path = "/v1/actors/{type}/{id}/outbox",
    tag = "Actors",
    params(ActorPath, TenantHeader),
    responses((status = 200, description = "The messages", body = Vec<WaitingMessage>), Refusal)
)]
pub(super) async fn outbox(
    State(state): State<SharedState>,
    Subject(actor): Subject,
) -> Result<Json<Vec<WaitingMessage>>, Problem> {
    let messages: Vec<MessageStatus> = state.core.ask_about(&actor, ActorQuery::Outbox, None).await?;
    Ok(Json(messages.into_iter().map(WaitingMessage::from).collect()))
}

/// A message that its receiver has not acknowledged.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct WaitingMessage {
    /// The receiver's address
    receiver: String,
    /// The number of the message among those to this receiver
    sequence: u64,
    /// The id of the message
    id: String,
    /// The method to run
    method: String,
    /// The arguments; null if they have no JSON form, or if the list has no room for them
    arguments: Value,
}

impl From<MessageStatus> for WaitingMessage {
    fn from(message: MessageStatus) -> Self {
        let MessageStatus { receiver, sequence, id, method, arguments, .. } = message;
        Self { receiver, sequence, id, method, arguments: codec::to_json(&arguments).unwrap_or_default() }
    }
}

/// Shows whether an actor is paused, and why
#[utoipa::path(
    get,
    path = "/v1/actors/{type}/{id}/paused",
    tag = "Actors",
    params(ActorPath, TenantHeader),
    responses((status = 200, description = "The reason, or null if the actor is not paused", body = Option<PausedStatus>), Refusal)
)]
pub(super) async fn paused(
    State(state): State<SharedState>,
    Subject(actor): Subject,
) -> Result<Json<Option<PausedStatus>>, Problem> {
    Ok(Json(state.core.ask_about(&actor, ActorQuery::Paused, None).await?))
}

#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct PauseOrder {
    /// The reason that callers get; up to 1,024 bytes
    reason: Option<String>,
}

/// Whether an actor is paused.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Paused {
    /// Whether the actor refuses calls
    paused: bool,
    /// The reason that callers get
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

/// Pauses an actor: it refuses calls, and messages wait
#[utoipa::path(
    post,
    path = "/v1/actors/{type}/{id}/pause",
    tag = "Actors",
    params(ActorPath, TenantHeader),
    request_body = Option<PauseOrder>,
    responses((status = 200, description = "The actor is paused", body = Paused), Refusal),
    security(("token" = []))
)]
pub(super) async fn pause(
    State(state): State<SharedState>,
    Subject(actor): Subject,
    Operator(peer): Operator,
    request: Request,
) -> Result<Json<Paused>, Problem> {
    let order: PauseOrder = read_command(request).await?;
    let reason = reason_of_pause(order.reason)?;
    tracing::info!(%actor, reason, %peer, "request to pause an actor");
    state.core.administer(&actor, ActorCommand::Pause { reason: reason.clone() }).await?;
    Ok(Json(Paused { paused: true, reason: Some(reason) }))
}

/// The reason for a pause, which callers get.
pub(super) fn reason_of_pause(given: Option<String>) -> Result<String, Problem> {
    let reason = given.unwrap_or_else(|| NO_REASON.to_owned());
    if reason.len() > REASON_BYTES_MAX {
        return Err(bad_request(format!("the reason may have at most {REASON_BYTES_MAX} bytes")));
    }
    Ok(reason)
}

/// Resumes a paused actor
#[utoipa::path(
    post,
    path = "/v1/actors/{type}/{id}/resume",
    tag = "Actors",
    params(ActorPath, TenantHeader),
    responses((status = 200, description = "The actor runs again", body = Paused), Refusal),
    security(("token" = []))
)]
pub(super) async fn resume(
    State(state): State<SharedState>,
    Subject(actor): Subject,
    Operator(peer): Operator,
) -> Result<Json<Paused>, Problem> {
    tracing::info!(%actor, %peer, "request to resume an actor");
    state.core.administer(&actor, ActorCommand::Resume).await?;
    Ok(Json(Paused { paused: false, reason: None }))
}

/// The result of a deletion.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Deleted {
    /// Always true
    deleted: bool,
}

/// Deletes an actor: its state, its reminders and its history
///
/// Messages that the actor has sent are still delivered. The next call reaches a new actor with the same address.
#[utoipa::path(
    post,
    path = "/v1/actors/{type}/{id}/delete",
    tag = "Actors",
    params(ActorPath, TenantHeader),
    responses((status = 200, description = "The actor is deleted", body = Deleted), Refusal),
    security(("token" = []))
)]
pub(super) async fn delete(
    State(state): State<SharedState>,
    Subject(actor): Subject,
    Operator(peer): Operator,
    headers: HeaderMap,
) -> Result<Json<Deleted>, Problem> {
    refuse_key(&headers)?;
    tracing::info!(%actor, %peer, "request to delete an actor");
    state.core.delete(&actor).await?;
    Ok(Json(Deleted { deleted: true }))
}

fn step_id(text: &str) -> Result<ObjectId, Problem> {
    text.parse::<ObjectId>().map_err(|_| bad_request("a step's id has 64 hexadecimal digits"))
}
