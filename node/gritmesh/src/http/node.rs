//! The report of one node, and commands for it.
//!
//! A request names the node by its id. An HTTP address cannot identify a node, because a proxy may answer there. The
//! contacted node forwards the request to the named node over the peer transport. Without an id, the request is for the
//! contacted node. The request to forget a node is an exception: it goes to all nodes but the named one.

use std::time::Duration;

use axum::Json;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use gritmesh_core::{NodeRefusal, NodeReport, NodeRequestError};
use gritmesh_runtime::{Failure, FailureCode, NodeId};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::api::Refusal;
use super::authorization::Operator;
use super::problem::{HttpCode, Problem, bad_request};
use super::request::{QueryParameters, read_command};
use super::state::{AppState, SharedState};

/// Timeout for the answer of another node. Must be shorter than the timeout of the command line, so that the
/// user gets this node's error.
pub(super) const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);

/// The node that a request is about.
#[derive(Debug, Default, Deserialize, IntoParams, ToSchema)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct Target {
    /// The whole id of a node; by default, the node that answers
    node: Option<String>,
}

impl Target {
    fn node(&self, state: &AppState) -> Result<NodeId, Problem> {
        let Some(text) = &self.node else { return Ok(state.core.info().node_id) };
        text.parse().map_err(|error| bad_request(format!("`node` must be the whole id of a node: {error}")))
    }
}

/// The node's report about itself.
#[utoipa::path(
    get,
    path = "/v1/node",
    tag = "Cluster",
    params(Target),
    responses((status = 200, description = "The report", body = NodeReport), Refusal)
)]
pub(super) async fn report(
    State(state): State<SharedState>,
    QueryParameters(target): QueryParameters<Target>,
) -> Result<Json<NodeReport>, Problem> {
    let node = target.node(&state)?;
    Ok(Json(state.core.report_of(node, ANSWER_TIME_MAX).await?))
}

/// Starts a drain: the node moves all its shards to other nodes. Its report shows the progress.
#[utoipa::path(
    post,
    path = "/v1/node/drain",
    tag = "Cluster",
    request_body = Option<DrainOrder>,
    responses((status = 202, description = "The drain has begun", body = Draining), Refusal),
    security(("token" = []))
)]
pub(super) async fn drain(
    State(state): State<SharedState>,
    Operator(peer): Operator,
    request: Request,
) -> Result<Response, Problem> {
    let order: DrainOrder = read_command(request).await?;
    let node = Target { node: order.node }.node(&state)?;
    tracing::info!(%peer, node = %node.short(), "request to drain a node");
    let name = name_of(&state, node);
    state.core.drain_node(node, order.force, ANSWER_TIME_MAX).await?;
    let answer = Draining { draining: true, name, node_id: node.to_string() };
    Ok((StatusCode::ACCEPTED, Json(answer)).into_response())
}

/// The body of a drain command.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DrainOrder {
    /// The whole id of a node; by default, the node that answers
    node: Option<String>,
    /// Whether to start even if no other node can take the shards
    #[serde(default)]
    force: bool,
}

/// The answer to a command that starts or ends a drain.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Draining {
    /// Whether the node drains now
    draining: bool,
    /// The node's name
    name: Option<String>,
    /// The node's id
    node_id: String,
}

/// The answer after a member was removed from the view.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Forgotten {
    /// Always true
    forgotten: bool,
    /// The member's name
    name: Option<String>,
    /// The member's id
    node_id: String,
    /// The names of nodes that did not confirm. They still list the member for some time
    unreached: Vec<String>,
}

/// Ends the drain of a node.
#[utoipa::path(
    post,
    path = "/v1/node/undrain",
    tag = "Cluster",
    request_body = Option<Target>,
    responses((status = 200, description = "The node takes shards again", body = Draining), Refusal),
    security(("token" = []))
)]
pub(super) async fn undrain(
    State(state): State<SharedState>,
    Operator(peer): Operator,
    request: Request,
) -> Result<Json<Draining>, Problem> {
    let node = read_command::<Target>(request).await?.node(&state)?;
    tracing::info!(%peer, node = %node.short(), "request to end the drain of a node");
    state.core.undrain_node(node, ANSWER_TIME_MAX).await?;
    Ok(Json(Draining { draining: false, name: name_of(&state, node), node_id: node.to_string() }))
}

/// Removes a member that is gone for good from the view of every node.
#[utoipa::path(
    post,
    path = "/v1/node/forget",
    tag = "Cluster",
    request_body = ForgetOrder,
    responses((status = 200, description = "The member is forgotten", body = Forgotten), Refusal),
    security(("token" = []))
)]
pub(super) async fn forget(
    State(state): State<SharedState>,
    Operator(peer): Operator,
    request: Request,
) -> Result<Json<Forgotten>, Problem> {
    let ForgetOrder { node } = read_command(request).await?;
    let node = Target { node: Some(node) }.node(&state)?;
    tracing::info!(%peer, node = %node.short(), "request to forget a member");
    let name = name_of(&state, node);
    let unreached = state.core.forget_member(node, ANSWER_TIME_MAX).await?;
    Ok(Json(Forgotten { forgotten: true, name, node_id: node.to_string(), unreached }))
}

/// The member to forget.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ForgetOrder {
    /// The whole id of the member
    node: String,
}

fn name_of(state: &AppState, node: NodeId) -> Option<String> {
    state.core.view().members.get(&node).map(|member| member.info.name.clone())
}

impl From<NodeRequestError> for Problem {
    fn from(error: NodeRequestError) -> Self {
        let detail = error.to_string();
        match error {
            NodeRequestError::Unknown { .. } => Self::new(HttpCode::UnknownNode, detail),
            NodeRequestError::Down { .. } => Self::new(HttpCode::NodeDown, detail),
            NodeRequestError::NotDelivered { .. } => Failure::new(FailureCode::NotDelivered, detail).into(),
            NodeRequestError::NoAnswer { .. } | NodeRequestError::PartlyDone { .. } => {
                Failure::new(FailureCode::Unknown, detail).into()
            }
            NodeRequestError::Refused { refusal, .. } => Self::new(refusal_code(&refusal), detail),
        }
    }
}

const fn refusal_code(refusal: &NodeRefusal) -> HttpCode {
    match refusal {
        NodeRefusal::OtherNode { .. } => HttpCode::OtherNode,
        NodeRefusal::Stopping => HttpCode::NodeDown,
        NodeRefusal::LastNode => HttpCode::LastNode,
        NodeRefusal::Alive { .. } => HttpCode::NodeAlive,
        NodeRefusal::OlderRelease { .. } => HttpCode::OlderRelease,
        NodeRefusal::Busy => HttpCode::Busy,
        NodeRefusal::Malformed { .. } => HttpCode::BadRequest,
    }
}
