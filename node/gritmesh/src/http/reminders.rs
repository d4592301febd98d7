//! Lists the reminders that durable actors of the whole cluster have set, page by page.

use axum::Json;
use axum::extract::State;
use futures::future::join;
use gritmesh_core::{ReminderPage, ReminderPosition, ReminderQuery, ReminderStatus};
use gritmesh_runtime::ActorAddress;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::api::Refusal;
use super::authorization::Operator;
use super::cluster::{OTHERS_TIME_MAX, ask_others, leaderless};
use super::problem::{Problem, bad_request};
use super::request::{QueryParameters, check_names};
use super::state::SharedState;

/// Default and maximum number of reminders on a page.
const SHOWN: usize = 100;
const SHOWN_MAX: usize = 10_000;

#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(super) struct ReminderParameters {
    /// Only reminders of actors of this tenant
    tenant: Option<String>,
    /// Only reminders of actors of this type
    #[serde(rename = "type")]
    actor_type: Option<String>,
    /// Only reminders of this actor: `type/id`, or `tenant:type/id`
    actor: Option<String>,
    /// The value of `next` on the previous page
    after: Option<String>,
    /// Maximum number of reminders: 100 by default, up to 10,000
    limit: Option<usize>,
}

/// One page of the list.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Reminders {
    /// The reminders on this page. Those of one actor are ordered by name.
    reminders: Vec<ReminderStatus>,
    /// The value of `after` for the next page. Null on the last page.
    next: Option<String>,
    /// The names of nodes that did not answer. Reminders of the actors that these nodes lead are missing.
    unreachable: Vec<String>,
    /// The number of shards that had no leader, or changed it meanwhile. Reminders may be missing: ask again soon.
    shards_without_leader: usize,
}

/// Lists reminders that durable actors have set, page by page
///
/// A page may be short or empty although there are more reminders: `next` says where to continue.
#[utoipa::path(
    get,
    path = "/v1/reminders",
    tag = "Actors",
    params(ReminderParameters),
    responses((status = 200, description = "A page of reminders", body = Reminders), Refusal),
    security(("token" = []))
)]
pub(super) async fn reminders(
    State(state): State<SharedState>,
    _: Operator,
    QueryParameters(parameters): QueryParameters<ReminderParameters>,
) -> Result<Json<Reminders>, Problem> {
    let ReminderParameters { tenant, actor_type, actor, after, limit } = parameters;
    check_names(tenant.as_deref(), actor_type.as_deref())?;
    if let Some(Err(error)) = actor.as_ref().map(|actor| actor.parse::<ActorAddress>()) {
        return Err(bad_request(format!("`actor`: {error}")));
    }
    let after = after.map(|text| text.parse::<ReminderPosition>()).transpose();
    let after = after.map_err(|error| bad_request(format!("`after`: {error}")))?;
    let (core, limit) = (&state.core, limit.unwrap_or(SHOWN).clamp(1, SHOWN_MAX));
    let query = ReminderQuery { tenant, actor_type, actor, after };
    let ask = |node| core.reminders_of(node, &query, limit, OTHERS_TIME_MAX);
    let listing = join(ask_others(core, ask), ask(core.info().node_id));
    let (((mut pages, unreachable), own), missed) = core.with_missed_shards(listing).await;
    pages.push(own?);
    let ReminderPage { reminders, scanned_to } = ReminderPage::joined(pages, limit);
    let next = scanned_to.map(|position| position.to_string());
    let shards_without_leader = leaderless(core, missed, &unreachable);
    Ok(Json(Reminders { reminders, next, unreachable, shards_without_leader }))
}
