//! The many objects of a deleted actor expire, although no single step of their large catalog can change them all.

use std::time::Duration;

use gritmesh_actor::{AttachmentError, Context, actor, handlers};
use gritmesh_core::{CATALOG_ID, Catalog, CatalogRef, NodeOptions, ObjectId};
use serde::{Deserialize, Serialize};

use super::bounds::{choices, finish};
use super::object_cluster::ObjectCluster;
use crate::cluster::Sim;

/// How long an object stays that nobody needs.
const KEPT: Duration = Duration::from_secs(20);
/// How long the catalog may take to remove all attachments of a deleted actor.
const DETACHED_WITHIN: Duration = Duration::from_secs(6);
/// The number of real objects. Their claims fit on one page of a round, so they expire together.
const OBJECTS: usize = 250;
/// The number of entries without pieces. Each has almost 2 KiB, so together they exceed the pack of a step.
const FILLERS: usize = 600;

/// Keeps files.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Archive {}

#[handlers(crate = gritmesh_actor)]
impl Archive {
    async fn file(&mut self, id: String, ctx: &mut Context<'_>) -> Result<(), AttachmentError> {
        ctx.objects().attach(&id, &id).await.map(drop)
    }

    async fn burn(&mut self, ctx: &mut Context<'_>) {
        ctx.delete_self();
    }
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut options = NodeOptions { shards: 1, ..NodeOptions::default() };
    let limits = &mut options.limits.objects;
    (limits.kept, limits.round_every, limits.settled_after) = (KEPT, KEPT / 2, KEPT / 2);
    let sim = Sim::new(seed).nodes(1).large_objects().register::<Archive>().node_options(options.clone());
    let mut bench = ObjectCluster::new(sim.start(), choices(seed), options);
    bench.calm_down();
    let archive = bench.sim.node(0).expect("the node runs").tenant(&bench.tenant).actor::<Archive>("a");
    let (objects, mut ids) = (bench.objects(0), Vec::new());
    for _ in 0..OBJECTS {
        let content = bench.leaves(0);
        assert_eq!(bench.stream(&objects, &content), Ok(content.stored()));
        assert_eq!(bench.wait(async { archive.file(content.id.to_string()).await }), Ok(()));
        ids.push(content.id);
    }
    fill(&mut bench, &ids);
    // The deletion falls anywhere between two rounds.
    let pause = Duration::from_millis(bench.rng.below(10_000));
    bench.sim.advance(pause);

    assert_eq!(bench.wait(async { archive.burn().await }), Ok(()));
    await_all(&mut bench, &ids, "lost its attachment", DETACHED_WITHIN, |bench, id| {
        // The query fails if it follows a step that is too large, and then the next one decides.
        let listed = bench.wait(objects.list(id.to_string(), None, 1));
        listed.is_ok_and(|entries| entries.iter().all(|(_, entry)| !entry.is_kept()))
    });
    expire_together(&mut bench);
    await_all(&mut bench, &ids, "expired", 4 * KEPT, |bench, id| bench.holders(id).is_empty());
    assert_eq!(used_bytes(&mut bench), 0, "the size of the objects after all have expired");
    finish(&bench.sim)
}

fn catalog(bench: &ObjectCluster) -> CatalogRef {
    bench.sim.node(0).expect("the node runs").tenant(&bench.tenant).actor::<Catalog>(CATALOG_ID)
}

/// The size of all objects. A query that follows a step that is too large is refused with it, and is repeated.
fn used_bytes(bench: &mut ObjectCluster) -> u64 {
    let (catalog, until) = (catalog(bench), bench.sim.now() + Duration::from_secs(1));
    loop {
        match bench.wait(async { catalog.used_bytes().await }) {
            Err(error) if error.is_retryable() && bench.sim.now() < until => {
                bench.sim.advance(Duration::from_millis(10));
            }
            answer => return answer.expect("the catalog answers"),
        }
    }
}

/// A round that finds all objects due removes them all, although it must split its request to the catalog.
fn expire_together(bench: &mut ObjectCluster) {
    let all_due = bench.sim.now() + KEPT;
    let before = used_bytes(bench);
    while used_bytes(bench) == before {
        assert!(bench.sim.now() < all_due + 3 * KEPT, "no object of a deleted actor expires");
        bench.sim.advance(Duration::from_secs(1));
    }
    // An earlier round may have begun before the last object was due.
    if bench.sim.now() > all_due + Duration::from_secs(2) {
        bench.sim.advance(KEPT / 4);
        assert_eq!(used_bytes(bench), 0, "the size of the due objects that a round has left");
    }
}

/// Adds long entries next to each object. A change of all objects then rewrites almost the whole catalog.
fn fill(bench: &mut ObjectCluster, ids: &[ObjectId]) {
    let catalog = catalog(bench);
    for number in 0..FILLERS {
        let id = format!("{}{number:0930}", ids[number * ids.len() / FILLERS]);
        let added = bench.wait(async { catalog.add(id, 0, format!("{number:0900}"), 0, None).await });
        assert_eq!(added, Ok(()), "a long entry of the catalog");
    }
}

/// Waits until a condition holds for each object, but at most `limit`.
fn await_all(
    bench: &mut ObjectCluster,
    ids: &[ObjectId],
    what: &str,
    limit: Duration,
    holds: impl Fn(&mut ObjectCluster, ObjectId) -> bool,
) {
    let until = bench.sim.now() + limit;
    for id in ids {
        while !holds(bench, *id) {
            assert!(bench.sim.now() < until, "an object of a deleted actor has not {what} within {limit:?}");
            bench.sim.advance(Duration::from_secs(1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_many_objects_of_a_deleted_actor_expire_from_a_large_catalog() {
        assert_eq!(play(1), Ok(()));
    }
}
