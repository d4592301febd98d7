//! Follows deployment decisions: learns the newest build table, loads its bundles, and lets their code run.

use std::sync::Arc;

use arc_swap::Guard;
use futures::channel::oneshot;
use futures::future::join;
use gritmesh_actor::codec;
use gritmesh_deployment::BuildTable;
use gritmesh_runtime::{Batch, Change, Failure, FailureCode, NodeId, Table};
use gritmesh_store::ObjectId;

use super::builds_here::Bundle;
use super::bundles;
use super::report::{ask, ask_all};
use crate::control;
use crate::deployments::{LoadedBuild, decider_of};
use crate::node::Node;

/// The key of the table in the node's own records. A node without this record learns the table from other nodes.
const RECORD: &[u8] = b"deployments";

/// Restores the table that this node knew before it stopped, so that calls to deployed types wait for their code
/// instead of failing.
pub(super) fn restore(node: &Node) {
    let record = node.environment.disk.get(Table::NODE, RECORD).ok().flatten();
    if let Some(table) = record.and_then(|record| codec::decode(&record).ok()) {
        learn(node, table);
    }
}

/// Applies a table if it is newer than the known one.
pub(super) fn learn(node: &Node, table: BuildTable) {
    let (builds, decision) = (&node.hosting.builds, table.decision());
    // Another thread may still be applying the same table, and callers rely on its effect.
    if builds.replace(table) || builds.decision() < decision {
        save(node);
        load_missing(node);
        apply(node);
    }
}

/// Writes the table to the disk if it is new, or if a write has failed.
pub(super) fn save(node: &Node) {
    node.hosting.builds.save(|table, done| {
        let record = codec::encode(table).expect("texts and numbers can be encoded");
        let batch = Batch::synced(vec![Change::put(Table::NODE, RECORD, record)]);
        node.environment.disk.write(batch.into(), done);
    });
}

/// Starts to load the bundles that this node lacks. Those that could not be fetched before are tried again.
pub(super) fn load_missing(node: &Node) {
    for build in node.hosting.builds.begin_to_load() {
        let loading = node.machines.node();
        node.environment.spawn.spawn(Box::pin(async move {
            let object = &build.build.object;
            let bundle = match load(&loading, object).await {
                Ok(loaded) if loaded.schema_hash() == build.schema => Some(Bundle::Loaded(Arc::new(loaded))),
                Ok(_) => Some(Bundle::Failed("its actor types differ from those on other nodes".to_owned())),
                Err(failure) if failure.code == FailureCode::BadArguments => {
                    Some(Bundle::Failed(failure.detail))
                }
                Err(failure) => {
                    tracing::debug!(object, %failure, "a bundle cannot be fetched yet");
                    None
                }
            };
            if let Some(Bundle::Failed(reason)) = &bundle {
                let build = &build.build.build_id;
                tracing::warn!(build, reason, "a deployed build cannot run on this node");
            }
            loading.hosting.builds.end_load(object, bundle);
            apply(&loading);
        }));
    }
}

/// The actor types of a bundle. If the bundle is not loaded, loads a temporary copy for the caller.
pub(super) async fn loaded(node: &Arc<Node>, object: &str) -> Result<Arc<LoadedBuild>, Failure> {
    match node.hosting.builds.bundle(object) {
        Some(Bundle::Loaded(loaded)) => Ok(loaded),
        _ => load(node, object).await.map(Arc::new),
    }
}

/// Fetches a bundle and turns it into actor types.
///
/// # Errors
/// `BadArguments` if the bundle is invalid. Another failure if it cannot be fetched now.
async fn load(node: &Arc<Node>, object: &str) -> Result<LoadedBuild, Failure> {
    let Some(loader) = node.hosting.builds.loader.clone() else {
        let detail = "this node cannot run deployed code: start it with a loader for bundles";
        return Err(Failure::new(FailureCode::UnknownType, detail));
    };
    let bundle = fetch(node, object).await?;
    let (done, loaded) = oneshot::channel();
    node.environment.spawn.spawn_blocking(Box::new(move || drop(done.send(loader.load(&bundle)))));
    let loaded = loaded.await.unwrap_or_else(|oneshot::Canceled| {
        Err(Failure::new(FailureCode::BadArguments, "the loader of bundles has panicked"))
    });
    // Another attempt to load these bytes would fail, too. So the failure gets a code that forbids a retry,
    // whatever code the loader reports.
    loaded.map_err(|failure| Failure { code: FailureCode::BadArguments, ..failure })
}

async fn fetch(node: &Arc<Node>, object: &str) -> Result<Vec<u8>, Failure> {
    let invalid = |detail: String| Failure::new(FailureCode::BadArguments, detail);
    let id: ObjectId = object.parse().map_err(|_| invalid(format!("`{object}` is no id of an object")))?;
    // Calls and the node's readiness wait for a deployed bundle. So its download skips the catalog, whose shard may be
    // unavailable.
    let is_deployed = node.hosting.builds.table().objects().any(|deployed| deployed == object);
    let objects = bundles::objects(node);
    let mut download = if is_deployed { objects.open_existing(id).await? } else { objects.open(id).await? };
    let (bytes, limit) = (download.length(), node.options.limits.deployments.bundle_bytes);
    if bytes > limit {
        return Err(invalid(format!("the bundle has {bytes} bytes; at most {limit} are allowed")));
    }
    let mut bundle = Vec::with_capacity(bytes as usize);
    while let Some(part) = download.read().await? {
        bundle.extend(part);
    }
    Ok(bundle)
}

/// Chooses the build for each actor type. New invocations use that build, and this node announces its types.
fn apply(node: &Node) {
    let (builds, types) = (&node.hosting.builds, node.hosting.types());
    builds.select(types, node.options.limits.deployments.fetches, || node.hosting.evict_replaced());
    loop {
        let decision = builds.decision();
        let selection = Guard::into_inner(types.current());
        let ramping = selection.ramps.values().filter_map(|ramp| ramp.of_type.as_ref());
        node.dead_letters.failed().add_labels(selection.registry.types().chain(ramping));
        node.machines.tell_control(control::Event::SetTypes {
            types: selection.names(),
            build: selection.registry.build(),
            decision,
        });
        // After a change meanwhile, this announcement may have overwritten a newer one. So repeat it.
        if Arc::ptr_eq(&selection, &types.current()) && decision == builds.decision() {
            return;
        }
    }
}

/// Learns the newest table. Asks the deployment actor and all other nodes, because some of them may not
/// answer.
pub(super) async fn catch_up(node: &Arc<Node>) {
    node.hosting.builds.ignore_met_after(learn_from_all(node)).await;
}

/// Learns the tables of the deployment actor and of all other nodes. Returns whether the deployment actor has answered.
async fn learn_from_all(node: &Arc<Node>) -> bool {
    let decider = decider_of(Arc::<Node>::clone(node));
    let (decided, (reports, _)) = join(async { decider.table().await }, ask_all(node)).await;
    for table in reports.into_iter().filter_map(|report| report.table) {
        learn(node, table);
    }
    let Ok(table) = decided else { return false };
    learn(node, table);
    true
}

/// Learns the table of another node.
pub(super) async fn follow(node: &Node, other: NodeId) {
    match ask(node, other).await {
        Ok(report) => report.table.into_iter().for_each(|table| learn(node, table)),
        Err(error) => tracing::debug!(%error, "a newer decision about deployments is not known yet"),
    }
}
