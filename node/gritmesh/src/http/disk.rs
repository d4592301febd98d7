//! Shows what takes how much space on the disks of all nodes, and how much space the deletion of old steps
//! would free.

use axum::Json;
use axum::extract::State;
use futures::future::join;
use gritmesh_core::{DiskUsage, ExcessPage, ExcessStatus, StoredQuery};
use gritmesh_runtime::ActorAddress;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::api::Refusal;
use super::authorization::Operator;
use super::cluster::{OTHERS_TIME_MAX, ask_others, leaderless};
use super::problem::{Problem, bad_request};
use super::request::{QueryParameters, check_names};
use super::state::SharedState;

/// The use of the disks of all nodes.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Disks {
    /// The nodes that answered, by name.
    nodes: Vec<DiskUsage>,
    /// The names of nodes that did not answer.
    unreachable: Vec<String>,
}

/// Shows what takes how much space on the disk of each node
///
/// Every node measures its own disk, which takes up to a second, so the request needs authorization.
#[utoipa::path(
    get,
    path = "/v1/disk",
    tag = "Cluster",
    responses((status = 200, description = "The use of each disk", body = Disks), Refusal),
    security(("token" = []))
)]
pub(super) async fn disk(State(state): State<SharedState>, _: Operator) -> Result<Json<Disks>, Problem> {
    let core = &state.core;
    let others = ask_others(core, |node| core.disk_usage_of(node, OTHERS_TIME_MAX));
    let ((mut nodes, unreachable), own) = join(others, core.disk_usage()).await;
    nodes.push(own);
    nodes.sort_by(|a, b| (&a.node, &a.node_id).cmp(&(&b.node, &b.node_id)));
    Ok(Json(Disks { nodes, unreachable }))
}

/// Default and maximum number of actors on a page.
const SHOWN: usize = 1000;
const SHOWN_MAX: usize = 10_000;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct ExcessParameters {
    /// Only actors of this tenant
    tenant: Option<String>,
    /// Only actors of this type
    #[serde(rename = "type")]
    actor_type: Option<String>,
    /// The value of `next` on the previous page
    after: Option<String>,
    /// Maximum number of actors: 1,000 by default, up to 10,000
    limit: Option<usize>,
}

/// One page of the actors with steps that would be deleted now.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ExcessList {
    /// The actors on this page, in the order of their tokens.
    actors: Vec<ExcessStatus>,
    /// The value of `after` for the next page. Null on the last page.
    next: Option<String>,
    /// The names of nodes that did not answer. Actors that these nodes lead are missing.
    unreachable: Vec<String>,
    /// The number of shards that had no leader, or changed it meanwhile. Their actors may be missing: ask again soon.
    shards_without_leader: usize,
}

/// Lists actors with steps that would be deleted now, page by page
///
/// Nothing is deleted. A page may be short or empty although there are more actors: `next` says where to continue.
#[utoipa::path(
    get,
    path = "/v1/disk/excess",
    tag = "Cluster",
    params(ExcessParameters),
    responses((status = 200, description = "A page of actors", body = ExcessList), Refusal),
    security(("token" = []))
)]
pub(super) async fn excess(
    State(state): State<SharedState>,
    _: Operator,
    QueryParameters(ExcessParameters { tenant, actor_type, after, limit }): QueryParameters<ExcessParameters>,
) -> Result<Json<ExcessList>, Problem> {
    check_names(tenant.as_deref(), actor_type.as_deref())?;
    if let Some(Err(error)) = after.as_ref().map(|after| after.parse::<ActorAddress>()) {
        return Err(bad_request(format!("`after` is not the address of an actor: {error}")));
    }
    let (core, limit) = (&state.core, limit.unwrap_or(SHOWN).clamp(1, SHOWN_MAX));
    let query = StoredQuery { tenant, actor_type, prefix: None, after };
    let ask = |node| core.excess_of(node, &query, limit, OTHERS_TIME_MAX);
    let listing = join(ask_others(core, ask), ask(core.info().node_id));
    let (((mut pages, mut unreachable), own), missed) = core.with_missed_shards(listing).await;
    match own {
        Ok(page) => pages.push(page),
        Err(_) => unreachable.push(core.info().name.clone()),
    }
    let ExcessPage { actors, scanned_to: next } = ExcessPage::joined(pages, limit);
    let shards_without_leader = leaderless(core, missed, &unreachable);
    Ok(Json(ExcessList { actors, next, unreachable, shards_without_leader }))
}
