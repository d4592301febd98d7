//! Finds stored work that only a replaced build can do: states of idle actors, and reminders that are not due yet.
//!
//! No node has attempted this work, so it is not listed as stuck. The schemas of the two builds show what to look for.
//! If the schemas are compatible, no actor is read.
//!
//! **Deliberately absent.** A search for states that the newer code cannot read although their version matches. Such a
//! state looks like any other until the newer code loads it.

use std::ops::RangeInclusive;
use std::time::Duration;

use gritmesh_actor::ActorType;
use gritmesh_actor::schema::{Impact, Schema, TypeSchema};
use gritmesh_runtime::{FailureCode, NodeId};

use super::report::members;
use crate::deployments::LoadedBuild;
use crate::expression::Expression;
use crate::node::Node;
use crate::requests::NodeRequestError;
use crate::status::{FoundStatus, ReminderQuery, StoredQuery};

/// Timeout for a node's answer about its work.
pub(super) const ANSWER_TIME: Duration = Duration::from_secs(5);

/// The size of the pages in which work and actors are read.
pub(super) const PAGE: usize = 1000;

/// For each type of a replaced build, describes the first stored state and the first reminder that need this build.
pub(super) async fn find(node: &Node, old: &LoadedBuild) -> Result<Vec<String>, NodeRequestError> {
    let members: Vec<NodeId> = members(&node.view()).map(|(member, _)| *member).collect();
    let mut reasons = Vec::new();
    for old in old.types.iter().filter(|old| old.info().durable) {
        let newer = node.hosting.actor_type(old.info().name);
        if let Some(versions) = lost_versions(old.schema(), newer.as_ref().map(|newer| newer.schema())) {
            reasons.extend(find_state(node, &members, old.info().name, versions).await?);
        }
        if has_more_methods(&**old, newer.as_deref()) {
            reasons.extend(find_reminder(node, &members, &**old, newer.as_deref()).await?);
        }
    }
    Ok(reasons)
}

/// Whether the old code has any method that the newer code lacks.
fn has_more_methods(old: &dyn ActorType, newer: Option<&dyn ActorType>) -> bool {
    let mut names =
        old.schema().methods.iter().flat_map(|(name, method)| method.aliases.iter().chain([name]));
    names.any(|method| is_only_in(old, newer, method))
}

/// Whether the old code has this method, and the newer code lacks it.
pub(super) fn is_only_in(old: &dyn ActorType, newer: Option<&dyn ActorType>, method: &str) -> bool {
    let has_it = |of_type: &dyn ActorType| {
        !of_type.check(method, &[]).is_err_and(|failure| failure.code == FailureCode::UnknownMethod)
    };
    has_it(old) && !newer.is_some_and(has_it)
}

/// The state versions that the old code can read but the newer code cannot.
fn lost_versions(old: &TypeSchema, newer: Option<&TypeSchema>) -> Option<RangeInclusive<u32>> {
    let Some(newer) = newer else { return Some(0..=old.version) };
    if !newer.durable || newer.version == old.version {
        return None;
    }
    if newer.version < old.version {
        return (!(1..=newer.version).contains(&old.readable_from))
            .then_some(newer.version + 1..=old.version);
    }
    // Compare only the forms of the state. It does not matter whether the old code can read the newer code's states.
    let of_state = |schema: &TypeSchema| {
        let state =
            TypeSchema { methods: Default::default(), readable_from: 0, older_form: None, ..schema.clone() };
        Schema { types: [(String::new(), state)].into() }
    };
    let findings = of_state(old).compare(&of_state(newer));
    findings.iter().any(|finding| finding.impact == Impact::Breaks).then_some(0..=old.version)
}

async fn find_state(
    node: &Node,
    members: &[NodeId],
    actor_type: &str,
    versions: RangeInclusive<u32>,
) -> Result<Option<String>, NodeRequestError> {
    wait_for_tables(node).await;
    let expression = format!("version >= {} && version <= {}", versions.start(), versions.end());
    let expression = Expression::parse(&expression).expect("the expression is valid");
    // A page also lists actors for which the node could not evaluate the expression, so versions are checked again.
    let matches = |found: &&FoundStatus| found.version.is_none_or(|version| versions.contains(&version));
    for member in members {
        let mut query = StoredQuery { actor_type: Some(actor_type.to_owned()), ..StoredQuery::default() };
        loop {
            let page = node.find_of(*member, &query, &expression, PAGE, ANSWER_TIME).await?;
            if let Some(found) = page.actors.iter().find(matches) {
                return Ok(Some(format!("the current code cannot read the state of {}", found.actor)));
            }
            query.after = page.scanned_to;
            if query.after.is_none() {
                break;
            }
        }
    }
    why_incomplete(node, members).await
}

/// Waits until the tables, which lag behind the log, contain the steps that are committed now. A search of the stored
/// states would miss these steps before.
pub(super) async fn wait_for_tables(node: &Node) {
    let written_by = node.environment.clock.now() + node.options.tables_lag();
    node.environment.spawn.sleep_until(written_by).await;
}

/// Returns a reason to keep the build if some shard has no leader, because the search has then missed the shard's
/// actors.
async fn why_incomplete(node: &Node, members: &[NodeId]) -> Result<Option<String>, NodeRequestError> {
    let mut shards = 0;
    for member in members {
        shards += node.stored_of(*member, &StoredQuery::default(), 1, ANSWER_TIME).await?.shards as usize;
    }
    Ok((shards < node.shard_count()).then(|| "the work in shards without a leader is not known".to_owned()))
}

async fn find_reminder(
    node: &Node,
    members: &[NodeId],
    old: &dyn ActorType,
    newer: Option<&dyn ActorType>,
) -> Result<Option<String>, NodeRequestError> {
    for member in members {
        let mut query =
            ReminderQuery { actor_type: Some(old.info().name.to_owned()), ..ReminderQuery::default() };
        loop {
            let page = node.reminders_of(*member, &query, PAGE, ANSWER_TIME).await?;
            if let Some(found) = page.reminders.iter().find(|found| is_only_in(old, newer, &found.method)) {
                let (name, actor, method) = (&found.name, &found.actor, &found.method);
                return Ok(Some(format!(
                    "reminder `{name}` of {actor} will call `{method}`, and the current code lacks this method"
                )));
            }
            query.after = page.scanned_to;
            if query.after.is_none() {
                break;
            }
        }
    }
    why_incomplete(node, members).await
}

#[cfg(test)]
mod tests {
    use gritmesh_actor::schema::Shape;

    use super::*;

    fn schema(version: u32, total: Shape) -> TypeSchema {
        TypeSchema {
            durable: true,
            version,
            state: [("total".to_owned(), total)].into(),
            ..TypeSchema::default()
        }
    }

    #[test]
    fn the_schemas_tell_which_states_need_the_old_code() {
        let (one, three) = (schema(1, Shape::U32), schema(3, Shape::Text));
        assert_eq!(lost_versions(&one, Some(&schema(2, Shape::U32))), None);
        assert_eq!(lost_versions(&one, Some(&three)), Some(0..=1), "nothing converts the number");
        assert_eq!(lost_versions(&one, Some(&TypeSchema { migrates: true, ..three.clone() })), None);
        assert_eq!(lost_versions(&three, Some(&one)), Some(2..=3), "after a rollback");
        assert_eq!(lost_versions(&TypeSchema { readable_from: 1, ..three }, Some(&one)), None);
        assert_eq!(lost_versions(&one, None), Some(0..=1));
    }
}
