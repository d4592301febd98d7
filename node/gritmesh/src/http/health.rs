//! Liveness, readiness and metrics.

use axum::Json;
use axum::extract::{Query, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use gritmesh_core::Readiness;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::api::Refusal;
use super::parameters::flag;
use super::state::SharedState;

pub(super) const LIVE: &str = "/livez";
pub(super) const READY: &str = "/readyz";
pub(super) const METRICS: &str = "/metrics";

const METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Routes that answer even on an overloaded node.
pub(super) fn is_vital(route: &str) -> bool {
    [LIVE, READY, METRICS].contains(&route)
}

/// Reports whether the node can keep running
///
/// The node's view of other nodes does not matter: an orchestrator must not restart a node because others are down.
#[utoipa::path(
    get,
    path = LIVE,
    tag = "Health",
    responses((status = 200, description = "The process runs", body = Alive), (status = 503, description = "The node must stop because of an unrecoverable error", body = Alive), Refusal)
)]
pub(super) async fn live(State(state): State<SharedState>) -> Response {
    let alive = !state.core.must_stop();
    let status = if alive { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(Alive { alive })).into_response()
}

/// The answer of a process that runs.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Alive {
    /// False if the node must stop
    alive: bool,
}

/// Reports whether the node can serve calls
#[utoipa::path(
    get,
    path = READY,
    tag = "Health",
    params(("verbose" = Option<bool>, Query, description = "Adds notes that do not concern readiness")),
    responses((status = 200, description = "The node is ready", body = Readiness), (status = 503, description = "The node is not ready", body = Readiness), Refusal)
)]
pub(super) async fn ready(State(state): State<SharedState>, uri: Uri) -> Response {
    let mut readiness = state.core.readiness();
    // An orchestrator treats every error as "not ready". So an unknown parameter is ignored.
    let is_verbose = Query::<ReadyQuery>::try_from_uri(&uri).is_ok_and(|Query(query)| query.verbose);
    if !is_verbose {
        readiness.notes.clear();
    }
    let status = if readiness.ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(readiness)).into_response()
}

#[derive(Deserialize)]
struct ReadyQuery {
    #[serde(default, deserialize_with = "flag")]
    verbose: bool,
}

/// Shows the metrics of this node
#[utoipa::path(
    get,
    path = METRICS,
    tag = "Health",
    responses((status = 200, description = "OpenMetrics text", body = String, content_type = "application/openmetrics-text"), Refusal)
)]
pub(super) async fn metrics(State(state): State<SharedState>) -> Response {
    let text = state.metrics.append_to(state.core.metrics_text());
    ([(CONTENT_TYPE, METRICS_TYPE)], text).into_response()
}
