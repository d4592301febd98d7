//! Finds stored work that only a replaced build can do: states of idle actors, and reminders that are not due yet.
//!
//! No node has attempted this work, so it is not listed as stuck. The schemas of the two builds show what to look for.
//! If the schemas are compatible, no actor is read.
//!
//! **Deliberately absent.** A search for states that the newer code cannot read although their version matches. Such a
//! state looks like any other until the newer code loads it. A search for messages from outside that are not due yet:
//! the pages of reminders omit them.

use std::ops::RangeInclusive;

use gritmesh_actor::ActorType;
use gritmesh_actor::schema::{Impact, Schema, TypeSchema};
use gritmesh_runtime::FailureCode;

use super::search::{Search, SearchError};
use crate::deployments::LoadedBuild;
use crate::node::Node;

/// For each type of a replaced build, describes the first stored state and the first reminder that need this build.
pub(super) async fn find(
    node: &Node,
    search: &Search<'_>,
    old: &LoadedBuild,
) -> Result<Vec<String>, SearchError> {
    let mut reasons = Vec::new();
    for old in old.types.iter().filter(|old| old.info().durable) {
        let (name, newer) = (old.info().name, node.hosting.actor_type(old.info().name));
        if let Some(versions) = lost_versions(old.schema(), newer.as_ref().map(|newer| newer.schema())) {
            let (_, first) = search.states(name, versions, 1).await?;
            reasons.extend(first.map(|actor| format!("the current code cannot read the state of {actor}")));
        }
        if has_more_methods(&**old, newer.as_deref()) {
            let found = search.reminder(name, |it| is_only_in(&**old, newer.as_deref(), &it.method)).await?;
            reasons.extend(found.map(|found| {
                let (name, actor, method) = (found.name, found.actor, found.method);
                let lack = describe_lack(&**old, newer.as_deref());
                format!("reminder `{name}` of {actor} will call `{method}`, and {lack}")
            }));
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

/// Whether the old code has this method, and the newer code cannot run stored calls of it.
pub(super) fn is_only_in(old: &dyn ActorType, newer: Option<&dyn ActorType>, method: &str) -> bool {
    let has_it = |of_type: &dyn ActorType| {
        !of_type.check(method, &[]).is_err_and(|failure| failure.code == FailureCode::UnknownMethod)
    };
    has_it(old) && (is_made_volatile(old, newer) || !newer.is_some_and(has_it))
}

/// Says why the newer code cannot run a method for which [`is_only_in`] holds.
pub(super) fn describe_lack(old: &dyn ActorType, newer: Option<&dyn ActorType>) -> &'static str {
    match is_made_volatile(old, newer) {
        true => "its type is volatile in the current code",
        false => "the current code lacks this method",
    }
}

fn is_made_volatile(old: &dyn ActorType, newer: Option<&dyn ActorType>) -> bool {
    old.info().durable && newer.is_some_and(|newer| !newer.info().durable)
}

/// The state versions that the old code can read but the newer code cannot.
pub(super) fn lost_versions(old: &TypeSchema, newer: Option<&TypeSchema>) -> Option<RangeInclusive<u32>> {
    let Some(newer) = newer.filter(|newer| newer.durable) else { return Some(0..=old.version) };
    if newer.version == old.version {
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
