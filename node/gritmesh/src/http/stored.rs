//! Lists all durable actors of the cluster that have a state, page by page, and migrates them one by one.

use axum::Json;
use axum::extract::State;
use futures::future::join;
use gritmesh_core::{Expression, FoundPage, FoundStatus, Node, StoredPage, StoredQuery};
use gritmesh_runtime::ActorAddress;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::actor::Subject;
use super::api::{ActorPath, Refusal, TenantHeader};
use super::authorization::Operator;
use super::cluster::{OTHERS_TIME_MAX, ask_others, leaderless};
use super::problem::{Problem, bad_request};
use super::request::{QueryParameters, check_names};
use super::state::SharedState;

/// Default and maximum number of actors on a page.
const SHOWN: usize = 100;
const SHOWN_MAX: usize = 10_000;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct StoredParameters {
    /// Only actors of this tenant
    tenant: Option<String>,
    /// Only actors of this type
    #[serde(rename = "type")]
    actor_type: Option<String>,
    /// Only actors whose id begins with this text
    prefix: Option<String>,
    /// Only actors for which this CEL expression is true, such as `state.total > 100`
    #[serde(rename = "where")]
    expression: Option<String>,
    /// The value of `next` on the previous page
    after: Option<String>,
    /// Maximum number of actors: 100 by default, up to 10,000
    limit: Option<usize>,
}

/// One page of the list.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Stored {
    /// The actors on this page, in the order of their tokens.
    actors: Vec<FoundStatus>,
    /// The value of `after` for the next page. Null on the last page.
    next: Option<String>,
    /// The number of actors for which the expression was evaluated. The next page may evaluate some of them
    /// again. Only with `where`.
    #[serde(skip_serializing_if = "Option::is_none")]
    evaluated: Option<u64>,
    /// The newest version of the actor type among the builds of the nodes. Only with `where` and `type`.
    #[serde(skip_serializing_if = "Option::is_none")]
    type_version: Option<u32>,
    /// The names of nodes that did not answer. Actors that these nodes lead are missing.
    unreachable: Vec<String>,
    /// The number of shards that had no leader, changed it meanwhile, or cannot be read. Actors may be missing: ask again soon.
    shards_without_leader: usize,
}

/// Lists durable actors that have a state, in memory or not, page by page
///
/// A page may be short or empty although there are more actors: `next` says where to continue.
#[utoipa::path(
    get,
    path = "/v1/stored",
    tag = "Actors",
    params(StoredParameters),
    responses((status = 200, description = "A page of actors", body = Stored), Refusal),
    security(("token" = []))
)]
pub(super) async fn stored(
    State(state): State<SharedState>,
    _: Operator,
    QueryParameters(parameters): QueryParameters<StoredParameters>,
) -> Result<Json<Stored>, Problem> {
    let StoredParameters { tenant, actor_type, prefix, expression, after, limit } = parameters;
    let expression = expression.map(|text| Expression::parse(&text)).transpose();
    let expression = expression.map_err(|error| bad_request(format!("`where`: {error}")))?;
    check_names(tenant.as_deref(), actor_type.as_deref())?;
    if let Some(Err(error)) = after.as_ref().map(|after| after.parse::<ActorAddress>()) {
        return Err(bad_request(format!("`after` is not the address of an actor: {error}")));
    }
    let (core, limit) = (&state.core, limit.unwrap_or(SHOWN).clamp(1, SHOWN_MAX));
    let query = StoredQuery { tenant, actor_type, prefix, after };
    let listing = async {
        match &expression {
            None => list(core, &query, limit).await,
            Some(expression) => find(core, &query, expression, limit).await,
        }
    };
    let ((page, unreachable), missed) = core.with_missed_shards(listing).await;
    let FoundPage { actors, scanned_to: next, evaluated, type_version, shards } = page;
    let missed = missed_shards(core.shard_count(), shards, missed);
    let evaluated = expression.map(|_| evaluated);
    let shards_without_leader = leaderless(core, missed, &unreachable);
    Ok(Json(Stored { actors, next, evaluated, type_version, unreachable, shards_without_leader }))
}

/// How many of `all` shards a page may lack. The nodes have `listed` some, and `unsteady` ones did not keep one leader
/// meanwhile. Only the first number shows a shard that its leader cannot read. It does not suffice, because a shard that
/// two nodes have listed hides one that none has listed.
fn missed_shards(all: usize, listed: u32, unsteady: usize) -> usize {
    all.saturating_sub(listed as usize).max(unsteady)
}

/// Returns a page of all stored actors, and the names of the nodes that did not answer.
async fn list(core: &Node, query: &StoredQuery, limit: usize) -> (FoundPage, Vec<String>) {
    let (mut pages, unreachable) =
        ask_others(core, |node| core.stored_of(node, query, limit, OTHERS_TIME_MAX)).await;
    pages.push(core.stored(query, limit));
    let StoredPage { actors, scanned_to, shards } = StoredPage::joined(pages, limit);
    let actors = actors.into_iter().map(FoundStatus::from).collect();
    (FoundPage { actors, scanned_to, evaluated: 0, type_version: None, shards }, unreachable)
}

/// Returns a page of the stored actors that match an expression, and the names of the nodes that did not
/// answer.
async fn find(
    core: &Node,
    query: &StoredQuery,
    expression: &Expression,
    limit: usize,
) -> (FoundPage, Vec<String>) {
    let others = ask_others(core, |node| core.find_of(node, query, expression, limit, OTHERS_TIME_MAX));
    let ((mut pages, unreachable), own) = join(others, core.find(query, expression, limit)).await;
    pages.push(own);
    (FoundPage::joined(pages, limit), unreachable)
}

/// The result of a migration.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Migrated {
    /// Whether anything was migrated
    migrated: bool,
    /// The version of the stored state, or of the oldest value in its collections
    version: u32,
}

/// Stores the state of an actor in the form of its type's newest version
///
/// The build of the node that leads the actor migrates the state. If the state is current, nothing changes. One
/// request migrates at most 100 values in collections. If `version` is still an older one, repeat the request until
/// `migrated` is false.
#[utoipa::path(
    post,
    path = "/v1/actors/{type}/{id}/migrate",
    tag = "Actors",
    params(ActorPath, TenantHeader),
    responses((status = 200, description = "The stored state is current", body = Migrated), Refusal),
    security(("token" = []))
)]
pub(super) async fn migrate(
    State(state): State<SharedState>,
    Subject(actor): Subject,
    _: Operator,
) -> Result<Json<Migrated>, Problem> {
    let (migrated, version) = state.core.migrate(&actor).await?;
    Ok(Json(Migrated { migrated, version }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missed_shard_is_reported_even_if_another_is_listed_twice() {
        assert_eq!(missed_shards(8, 8, 0), 0);
        assert_eq!(missed_shards(8, 8, 2), 2, "two shards have moved in opposite directions");
        assert_eq!(missed_shards(8, 9, 1), 1, "a shard has moved, and both of its leaders have listed it");
        assert_eq!(missed_shards(8, 7, 0), 1, "a leader cannot read its shard");
        assert_eq!(missed_shards(8, 7, 1), 1, "a shard without a leader counts once");
    }
}
