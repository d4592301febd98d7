//! Lists everything in the cluster that makes no progress: actors that are paused or cannot be loaded, dead
//! letters, and messages and reminders that are retried.

use axum::Json;
use axum::extract::State;
use futures::future::join;
use gritmesh_core::{StuckKind, StuckPage, StuckPosition, StuckQuery, StuckStatus};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::api::Refusal;
use super::authorization::Operator;
use super::cluster::{OTHERS_TIME_MAX, ask_others, leaderless};
use super::problem::{Problem, bad_request};
use super::request::QueryParameters;
use super::state::SharedState;
use crate::config::parse_duration;

/// Default and maximum number of entries.
const SHOWN: usize = 100;
const SHOWN_MAX: usize = 10_000;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct StuckParameters {
    /// Only stuck work of this kind
    kind: Option<StuckKind>,
    /// Only actors of this type
    #[serde(rename = "type")]
    actor_type: Option<String>,
    /// Only messages and reminders for this method
    method: Option<String>,
    /// Only work whose last failure has this code, such as `unknown_method`
    code: Option<String>,
    /// Only work that has been stuck for this time, such as `10m`
    older_than: Option<String>,
    /// The value of `next` on the previous page
    after: Option<String>,
    /// Maximum number of entries: 100 by default, up to 10,000
    limit: Option<usize>,
}

/// The list of stuck items.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Stuck {
    /// The oldest items.
    stuck: Vec<StuckStatus>,
    /// The number of all items that match, on this page and after it. Messages and reminders that are retried
    /// are counted up to 10,000 of each in every shard, and unreadable actors up to 1,000 on every node.
    total: usize,
    /// The value of `after` for the next page. Null on the last page, and unless `kind` is `paused` or `letter`.
    next: Option<String>,
    /// Whether some node could not read all of its stuck work, or not in time. Then items may be missing.
    partial: bool,
    /// The names of nodes that did not answer.
    unreachable: Vec<String>,
    /// The number of shards that had no leader, or changed it meanwhile. Their actors may be missing: ask again soon.
    shards_without_leader: usize,
}

/// Lists stuck work in the whole cluster
///
/// Asks all nodes. The reasons may quote error texts of any tenant's actors, so the request needs authorization.
#[utoipa::path(
    get,
    path = "/v1/stuck",
    tag = "Actors",
    params(StuckParameters),
    responses((status = 200, description = "The oldest first", body = Stuck), Refusal),
    security(("token" = []))
)]
pub(super) async fn stuck(
    State(state): State<SharedState>,
    _: Operator,
    QueryParameters(parameters): QueryParameters<StuckParameters>,
) -> Result<Json<Stuck>, Problem> {
    let (core, limit) = (&state.core, parameters.limit.unwrap_or(SHOWN).min(SHOWN_MAX));
    let query = query(core, parameters)?;
    let ask = |node| core.stuck_of(node, &query, limit, OTHERS_TIME_MAX);
    let listing = join(ask(core.info().node_id), ask_others(core, ask));
    let ((own, (mut pages, unreachable)), missed) = core.with_missed_shards(listing).await;
    let shards_without_leader = leaderless(core, missed, &unreachable);
    pages.push(own?);
    let page = StuckPage::joined(pages, limit);
    // `next` is returned only for paused actors and dead letters, which keep their positions in the list. Other stuck
    // work may move between two requests, for example when a message is retried.
    let keeps_place = matches!(query.kind, Some(StuckKind::Paused | StuckKind::Letter));
    Ok(Json(Stuck {
        next: page.next().filter(|_| keeps_place).map(|next| next.to_string()),
        stuck: page.stuck,
        total: usize::try_from(page.total).unwrap_or(usize::MAX),
        partial: page.is_partial,
        unreachable,
        shards_without_leader,
    }))
}

/// The filter that the parameters describe.
fn query(core: &gritmesh_core::Node, parameters: StuckParameters) -> Result<StuckQuery, Problem> {
    let StuckParameters { kind, actor_type, method, code, older_than, after, limit: _ } = parameters;
    let age = older_than.map(|text| parse_duration(&text)).transpose();
    let age = age.map_err(|error| bad_request(format!("`older_than`: {error}")))?;
    let until_unix_ms =
        age.map(|age| core.unix_time().0.saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)));
    let after = after.map(|text| text.parse::<StuckPosition>()).transpose();
    let after = after.map_err(|error| bad_request(format!("`after`: {error}")))?;
    Ok(StuckQuery { kind, actor_type, method, code, until_unix_ms, after })
}
