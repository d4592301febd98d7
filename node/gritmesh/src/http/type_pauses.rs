//! Commands that pause a whole type, or one of its methods, in the whole cluster.

use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::actor::reason_of_pause;
use super::api::Refusal;
use super::authorization::Operator;
use super::problem::{HttpCode, Problem};
use super::request::{bad_path, check_names, read_command};
use super::state::{AppState, SharedState};

/// What to pause.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TypePauseOrder {
    /// Only this method; all methods by default
    method: Option<String>,
    /// The reason that callers get; up to 1,024 bytes
    reason: Option<String>,
}

/// What to resume.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TypeResumeOrder {
    /// Only this method; all methods by default
    method: Option<String>,
}

/// Whether a type or a method is paused.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct PausedType {
    /// Whether its calls are refused
    paused: bool,
    /// After a resume: whether anything was paused before
    #[serde(skip_serializing_if = "Option::is_none")]
    was_paused: Option<bool>,
}

/// Pauses a type or a method in the whole cluster: calls are refused, and messages wait
#[utoipa::path(
    post,
    path = "/v1/types/{type}/pause",
    tag = "Actors",
    params(("type" = String, Path, description = "The type of the actors")),
    request_body = TypePauseOrder,
    responses((status = 200, description = "The type or the method is paused", body = PausedType), Refusal),
    security(("token" = []))
)]
pub(super) async fn pause_type(
    State(state): State<SharedState>,
    Operator(peer): Operator,
    path: Result<Path<String>, PathRejection>,
    request: Request,
) -> Result<Json<PausedType>, Problem> {
    let Path(actor_type) = path.map_err(bad_path)?;
    check_type(&state, &actor_type)?;
    let TypePauseOrder { method, reason } = read_command(request).await?;
    let reason = reason_of_pause(reason)?;
    tracing::info!(actor_type, method, reason, %peer, "request to pause a type");
    state.core.pause_type(&actor_type, method.as_deref(), &reason).await?;
    Ok(Json(PausedType { paused: true, was_paused: None }))
}

/// Resumes a type with all its methods, or one method
#[utoipa::path(
    post,
    path = "/v1/types/{type}/resume",
    tag = "Actors",
    params(("type" = String, Path, description = "The type of the actors")),
    request_body = TypeResumeOrder,
    responses((status = 200, description = "The type or the method runs again", body = PausedType), Refusal),
    security(("token" = []))
)]
pub(super) async fn resume_type(
    State(state): State<SharedState>,
    Operator(peer): Operator,
    path: Result<Path<String>, PathRejection>,
    request: Request,
) -> Result<Json<PausedType>, Problem> {
    let Path(actor_type) = path.map_err(bad_path)?;
    check_type(&state, &actor_type)?;
    let TypeResumeOrder { method } = read_command(request).await?;
    tracing::info!(actor_type, method, %peer, "request to resume a type");
    let was_paused = state.core.resume_type(&actor_type, method.as_deref()).await?;
    Ok(Json(PausedType { paused: false, was_paused: Some(was_paused) }))
}

/// Refuses an invalid name and a volatile type.
fn check_type(state: &AppState, actor_type: &str) -> Result<(), Problem> {
    check_names(None, Some(actor_type))?;
    if !state.core.is_volatile(actor_type) {
        return Ok(());
    }
    let detail = format!("`{actor_type}` is volatile: its messages cannot wait, so it cannot be paused");
    Err(Problem::new(HttpCode::NotSupported, detail))
}
