//! Pauses types and methods in the whole cluster, and applies these pauses to the actors of this node.
//! [`paused_types`](super::paused_types) explains how they are stored.

use std::sync::Arc;

use futures::channel::oneshot;
use futures::future::join_all;
use gritmesh_actor::{ActorType, Persistence};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode};
use gritmesh_shard::{ShardStateError, paused};

use super::cluster_view::shards;
use super::newest_rows::NewestRows;
use super::paused_types::{MethodNames, TypePauses, is_marker, markers};
use super::{Node, administration};
use crate::admin::{ActorCommand, ActorQuery};
use crate::disk_tables;
use crate::status::PausedStatus;

/// The prefix of the names of Gritmesh's own actor types.
const BUILT_IN: &str = "gritmesh.";

/// Opens the stored data of an actor, unless its type is paused.
pub(super) fn open(
    node: &Node,
    actor: &ActorAddress,
    open: impl FnOnce() -> Result<Box<dyn Persistence>, Failure>,
) -> Result<Box<dyn Persistence>, Failure> {
    if is_marker(actor) {
        let detail = format!("Gritmesh itself uses the tenant `{}`", actor.tenant());
        return Err(Failure::new(FailureCode::BadAddress, detail));
    }
    let Some(pauses) = pauses_of(node, actor)? else { return open() };
    let hosted = node.hosting.type_of(actor);
    pauses.restrict(actor.actor_type(), methods_of(hosted.as_deref()), open)
}

/// The pauses of an actor's type, as its shard stores them. `None` if there are none.
pub(super) fn pauses_of(node: &Node, actor: &ActorAddress) -> Result<Option<TypePauses>, Failure> {
    let (actor_type, types) = (actor.actor_type(), &node.hosting.paused_types);
    let Some(marker) = types.marker_for(actor, shards(&node.cluster.routes())) else { return Ok(None) };
    let row = match types.has_changed(actor_type) {
        true => paused(&NewestRows::of(node, disk_tables::PAUSED), &marker),
        false => paused(&*node.environment.disk, &marker),
    };
    Ok(row.map_err(ShardStateError::into_failure)?.map(|row| TypePauses::read(&row.reason)))
}

fn methods_of(hosted: Option<&dyn ActorType>) -> impl Iterator<Item = MethodNames<'_>> {
    hosted.into_iter().flat_map(|hosted| MethodNames::of(&hosted.schema().methods))
}

/// Removes a paused actor from memory. If it is the marker of a type, removes all actors of this type in its shard.
pub(super) fn evict(node: &Node, paused: &ActorAddress) {
    if !is_marker(paused) {
        return node.hosting.evict_actor(paused);
    }
    if !node.hosting.types().current().has(paused.actor_type()) {
        return;
    }
    // Actors that are loaded from now on see the change.
    node.hosting.paused_types.note_change(paused.actor_type());
    let shard = node.cluster.shard_of(paused.token());
    if let Some(tokens) = shard.and_then(|shard| node.cluster.tokens_of(shard)) {
        node.hosting.evict_type(tokens, paused.actor_type());
    }
}

/// Whether the list of stuck work shows the pauses of this marker. All shards store the same pauses, so only the first
/// shard's marker is listed.
pub(super) fn is_listed(node: &Node, marker: &ActorAddress) -> bool {
    shards(&node.cluster.routes()).first().is_some_and(|first| marker.token() <= first.end)
}

/// Pauses a type or one of its methods in all shards, or resumes it if `reason` is `None`. Returns whether the type
/// or method was paused before.
pub(super) async fn change(
    node: &Node,
    actor_type: &str,
    method: Option<&str>,
    reason: Option<&str>,
) -> Result<bool, Failure> {
    if reason.is_some() {
        check_exists(node, actor_type, method)?;
    }
    // The caller waits for the lock itself, so a command that is given up before its turn never runs.
    let lock = Arc::clone(&node.hosting.paused_types.command).lock_owned().await;
    let (changing, actor_type) = (node.machines.node(), actor_type.to_owned());
    let (method, reason) = (method.map(str::to_owned), reason.map(str::to_owned));
    let (done, outcome) = oneshot::channel();
    // Calls go on if their caller stops waiting, and a later call can overtake one that is redirected. So a task holds
    // the lock until all calls have ended. Otherwise one of them could undo the next command in its shard.
    let task = Box::pin(async move {
        let result = change_in_all_shards(&changing, &actor_type, method.as_deref(), reason.as_deref()).await;
        drop(lock);
        drop(done.send(result));
    });
    node.environment.spawn.spawn(task);
    let stopped = || Failure::new(FailureCode::Unknown, "the node stopped during the command");
    outcome.await.unwrap_or_else(|oneshot::Canceled| Err(stopped()))
}

/// Reads the pauses of a type from the first shard, changes them, and stores them in all shards.
async fn change_in_all_shards(
    node: &Node,
    actor_type: &str,
    method: Option<&str>,
    reason: Option<&str>,
) -> Result<bool, Failure> {
    let markers = markers(actor_type, shards(&node.cluster.routes()));
    let Some(first) = markers.first() else {
        return Err(Failure::new(FailureCode::NotDelivered, "this node has no shard table yet"));
    };
    let stored: Option<PausedStatus> = node.ask_about(first, ActorQuery::Paused, None).await?;
    let mut pauses = stored.map(|status| TypePauses::read(&status.reason)).unwrap_or_default();
    if reason.is_none() && method.is_some() && pauses.has_whole_type() {
        let detail = format!("the whole type `{actor_type}` is paused: resume it without naming a method");
        return Err(Failure::new(FailureCode::BadArguments, detail));
    }
    let hosted = node.hosting.actor_type(actor_type);
    let method = method.map(|name| {
        let known = methods_of(hosted.as_deref()).find(|method| method.contains(name));
        known.unwrap_or(MethodNames { name, aliases: &[] })
    });
    let was_paused = pauses.has(method);
    pauses.set(method, reason);
    let command = ActorCommand::Pause { reason: pauses.to_text()? };
    let mut failures = Vec::new();
    // The calls are made in chunks, because an engine keeps only a limited number of calls that it cannot send yet.
    for markers in markers.chunks(node.options.limits.calls.parked) {
        let changes = markers.iter().map(|marker| store(node, marker, &command, pauses.is_empty()));
        failures.extend(join_all(changes).await.into_iter().filter_map(Result::err));
    }
    let count = failures.len();
    // The code may only say that nothing has changed if no shard has stored anything.
    let is_unchanged =
        count == markers.len() && !pauses.is_empty() && failures.iter().all(|it| it.code.is_not_executed());
    match failures.into_iter().next() {
        None => Ok(was_paused),
        Some(first) => {
            let detail = format!(
                "{count} of {} shards have not confirmed the change, so repeat the command: {}",
                markers.len(),
                first.detail
            );
            Err(Failure::new(if is_unchanged { first.code } else { FailureCode::Unknown }, detail))
        }
    }
}

/// Stores the pauses of a type in one shard, in the row of the dummy actor `marker`. That evicts the type's actors in
/// the shard. If no pause is left (`is_empty`), a second command deletes the row.
async fn store(
    node: &Node,
    marker: &ActorAddress,
    command: &ActorCommand,
    is_empty: bool,
) -> Result<(), Failure> {
    administration::command(node, marker, command, None).await?;
    if is_empty {
        administration::command(node, marker, &ActorCommand::Resume, None).await?;
    }
    Ok(())
}

/// Refuses a type that no node hosts, a type of Gritmesh itself, and a method that the type does not have. Only a
/// node that hosts the type knows its methods and their aliases, so other nodes refuse every method.
fn check_exists(node: &Node, actor_type: &str, method: Option<&str>) -> Result<(), Failure> {
    if actor_type.starts_with(BUILT_IN) {
        let detail = format!("`{actor_type}` is a type of Gritmesh itself, and cannot be paused");
        return Err(Failure::new(FailureCode::BadArguments, detail));
    }
    let hosts = node.cluster.hosts_of(actor_type);
    if hosts.is_empty() {
        let detail = format!("no node of the cluster hosts actor type `{actor_type}`");
        return Err(Failure::new(FailureCode::UnknownType, detail));
    }
    let Some(method) = method else { return Ok(()) };
    let Some(known) = node.hosting.actor_type(actor_type) else {
        if node.hosting.types().current().has(actor_type) {
            let detail = format!("this node is still loading the build of actor type `{actor_type}`");
            return Err(Failure::new(FailureCode::NotDelivered, detail));
        }
        let detail = format!(
            "this node does not host actor type `{actor_type}`, so it cannot check the method; send the command to \
             one of: {hosts}"
        );
        return Err(Failure::new(FailureCode::UnknownType, detail));
    };
    let methods = &known.schema().methods;
    if MethodNames::of(methods).any(|names| names.contains(method)) {
        return Ok(());
    }
    let names: Vec<&str> = methods.keys().map(String::as_str).collect();
    let detail = format!("type `{actor_type}` has no method `{method}`; it has: {}", names.join(", "));
    Err(Failure::new(FailureCode::UnknownMethod, detail))
}
