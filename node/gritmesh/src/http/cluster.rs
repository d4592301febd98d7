//! Routes for the state of the cluster in this node's view, and for the actors in memory.

use std::time::Duration;

use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use futures::{StreamExt, stream};
use gritmesh_core::{
    ActorStatus, ClusterStatus, Location, NodeRequestError, RedundancyStatus, ShardStatus, UpgradeStatus,
};
use gritmesh_runtime::{Failure, FailureCode, NodeId};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::api::{ActorPath, Refusal, TenantHeader};
use super::authorization::{Operator, check_tenant};
use super::node::ANSWER_TIME_MAX;
use super::parameters::flag;
use super::problem::{HttpCode, Problem};
use super::request::{QueryParameters, address, bad_path, read_command};
use super::state::SharedState;

/// Default and maximum number of actors in a list.
const ACTORS_SHOWN: usize = 100;
const ACTORS_SHOWN_MAX: usize = 10_000;

/// Timeout for the answer of another node, and the maximum number of concurrent requests to other nodes.
pub(super) const OTHERS_TIME_MAX: Duration = Duration::from_secs(2);
const OTHERS_ASKED_MAX: usize = 8;

/// Shows the cluster as this node sees it
#[utoipa::path(
    get,
    path = "/v1/cluster",
    tag = "Cluster",
    responses((status = 200, description = "The members and the state of the shards", body = ClusterStatus), Refusal)
)]
pub(super) async fn cluster(State(state): State<SharedState>) -> Json<ClusterStatus> {
    Json(state.core.cluster_status_asked(OTHERS_TIME_MAX).await)
}

/// Shows whether every shard and every large object has all its copies
#[utoipa::path(
    get,
    path = "/v1/cluster/redundancy",
    tag = "Cluster",
    responses((status = 200, description = "What is missing", body = RedundancyStatus), Refusal),
    security(("token" = []))
)]
pub(super) async fn redundancy(State(state): State<SharedState>, _: Operator) -> Json<RedundancyStatus> {
    Json(state.core.redundancy(OTHERS_TIME_MAX).await)
}

/// The body of a command that finalizes an upgrade.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct FinalizeOrder {
    /// Whether to only count the shards that are finalized
    #[serde(default)]
    dry_run: bool,
}

/// Finalizes an upgrade of Gritmesh: all shards may use the format of the release that all nodes run now
#[utoipa::path(
    post,
    path = "/v1/cluster/finalize-upgrade",
    tag = "Cluster",
    request_body = Option<FinalizeOrder>,
    responses((status = 200, description = "How many shards are finalized", body = UpgradeStatus), Refusal),
    security(("token" = []))
)]
pub(super) async fn finalize_upgrade(
    State(state): State<SharedState>,
    Operator(peer): Operator,
    request: Request,
) -> Result<Json<UpgradeStatus>, Problem> {
    let FinalizeOrder { dry_run } = read_command(request).await?;
    tracing::info!(%peer, dry_run, "request to finalize an upgrade of Gritmesh");
    refuse_before_joining(&state.core)?;
    Ok(Json(state.core.finalize_upgrade(dry_run, ANSWER_TIME_MAX).await?))
}

/// Lists the shards with their leaders and replicas
#[utoipa::path(
    get,
    path = "/v1/shards",
    tag = "Cluster",
    responses((status = 200, description = "All shards", body = Vec<ShardStatus>), Refusal)
)]
pub(super) async fn shards(State(state): State<SharedState>) -> Json<Vec<ShardStatus>> {
    Json(state.core.shard_statuses())
}

/// Finds the node that hosts an actor
#[utoipa::path(
    get,
    path = "/v1/where/{type}/{id}",
    tag = "Actors",
    params(ActorPath, TenantHeader),
    responses((status = 200, description = "The node that hosts the actor", body = Location), Refusal)
)]
pub(super) async fn locate(
    State(state): State<SharedState>,
    parts: Parts,
    path: Result<Path<(String, String)>, PathRejection>,
) -> Result<Json<Location>, Problem> {
    let Path((actor_type, id)) = path.map_err(bad_path)?;
    check_tenant(&parts, &state)?;
    let address = address(&parts.headers, &actor_type, &id)?;
    refuse_unknown_type(&state.core, &actor_type)?;
    let mut location = state.core.locate(&address).ok_or_else(|| {
        Problem::new(HttpCode::NoLeader, format!("the shard of `{address}` has no known leader now"))
    })?;
    if location.active.is_none()
        && let Ok(node) = location.node_id.parse()
    {
        location.active = state.core.in_memory_of(node, &address, OTHERS_TIME_MAX).await.ok();
    }
    Ok(Json(location))
}

/// Refuses a type that no node hosts. Accepts every type while the types of some member are unknown.
pub(super) fn refuse_unknown_type(core: &gritmesh_core::Node, actor_type: &str) -> Result<(), Problem> {
    let view = core.view();
    let hosts = |types: &[String]| types.iter().any(|name| name == actor_type);
    let may = view.active().any(|(_, member)| member.types.as_deref().is_none_or(hosts));
    match may {
        true => Ok(()),
        false => {
            refuse_before_joining(core)?;
            let detail = format!("no node of the cluster hosts the type `{actor_type}`");
            Err(Failure::new(FailureCode::UnknownType, detail).into())
        }
    }
}

/// A node without a shard table knows only itself, so it cannot speak for the cluster.
fn refuse_before_joining(core: &gritmesh_core::Node) -> Result<(), Problem> {
    match core.shard_count() {
        0 => Err(Failure::new(FailureCode::NotDelivered, "this node has not joined a cluster yet").into()),
        _ => Ok(()),
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct ActorsQuery {
    /// Only actors of this type
    #[serde(rename = "type")]
    actor_type: Option<String>,
    /// Maximum number of actors: 100 by default, up to 10,000
    limit: Option<usize>,
    /// Whether to ask all nodes, not only this one
    #[serde(default, deserialize_with = "flag")]
    all: bool,
}

/// A list of actors in memory.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Actors {
    /// At most as many actors as requested.
    actors: Vec<ActorStatus>,
    /// The number of actors of all types.
    total: usize,
    /// The names of nodes that did not answer.
    unreachable: Vec<String>,
}

/// Lists actors in memory
#[utoipa::path(
    get,
    path = "/v1/actors",
    tag = "Actors",
    params(ActorsQuery),
    responses((status = 200, description = "Some of the actors, and how many there are", body = Actors), Refusal),
    security(("token" = []))
)]
pub(super) async fn actors(
    State(state): State<SharedState>,
    _: Operator,
    QueryParameters(query): QueryParameters<ActorsQuery>,
) -> Result<Response, Problem> {
    let limit = query.limit.unwrap_or(ACTORS_SHOWN).min(ACTORS_SHOWN_MAX);
    let (actors, total) = state.core.actors(query.actor_type.as_deref(), limit);
    let mut found = Actors { actors, total, unreachable: Vec::new() };
    if query.all {
        add_others(&state.core, query.actor_type.as_deref(), limit, &mut found).await;
    }
    Ok(Json(found).into_response())
}

/// Adds the actors of all other nodes.
async fn add_others(core: &gritmesh_core::Node, actor_type: Option<&str>, limit: usize, found: &mut Actors) {
    let (lists, unreachable) =
        ask_others(core, |node| core.actors_of(node, actor_type, limit, OTHERS_TIME_MAX)).await;
    for (actors, total) in lists {
        found.actors.extend(actors);
        found.total += usize::try_from(total).unwrap_or(usize::MAX);
    }
    found.actors.sort_by(|a, b| a.address.cmp(&b.address));
    found.actors.truncate(limit);
    found.unreachable = unreachable;
}

/// The `shards_without_leader` of a list that may have missed `missed` shards. The shards of a node that did not answer
/// are among them, but the list names that node instead.
pub(super) fn leaderless(core: &gritmesh_core::Node, missed: usize, unreachable: &[String]) -> usize {
    if unreachable.is_empty() { missed } else { core.shards_without_leader() }
}

/// Sends a request to every other node. Returns the answers, and the names of the nodes that did not answer.
pub(super) async fn ask_others<T, A>(
    core: &gritmesh_core::Node,
    ask: impl Fn(NodeId) -> A,
) -> (Vec<T>, Vec<String>)
where
    A: Future<Output = Result<T, NodeRequestError>>,
{
    let own = core.info().node_id;
    let view = core.view();
    let others = view.active().filter(|(node, _)| **node != own);
    let asked: Vec<_> = others
        .map(|(node, member)| {
            let (answer, name) = (ask(*node), member.info.name.clone());
            async move { answer.await.map_err(|_| name) }
        })
        .collect();
    let mut answers = stream::iter(asked).buffer_unordered(OTHERS_ASKED_MAX);
    let (mut found, mut unreachable) = (Vec::new(), Vec::new());
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(answer) => found.push(answer),
            Err(name) => unreachable.push(name),
        }
    }
    unreachable.sort();
    (found, unreachable)
}
