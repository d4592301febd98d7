//! A catalog so large that a step which changes a few hundred of its entries does not fit into a pack.

use std::time::Duration;

use gritmesh_actor::{AttachmentError, Context, actor, handlers};
use gritmesh_core::{CATALOG_ID, Catalog, NodeOptions, ObjectId};
use gritmesh_sim::Sim;
use serde::{Deserialize, Serialize};

/// How long the nodes keep an object that nobody needs.
const KEPT: Duration = Duration::from_secs(60);

/// The number of real objects.
const OBJECTS: u64 = 300;

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Archive {}

#[handlers(crate = gritmesh_actor)]
impl Archive {
    async fn file(&mut self, id: String, ctx: &mut Context<'_>) -> Result<(), AttachmentError> {
        ctx.objects().attach(&id, &id).await.map(drop)
    }
}

#[test]
fn the_many_objects_of_a_deleted_actor_expire_from_a_large_catalog() {
    let mut options = NodeOptions { shards: 1, ..NodeOptions::default() };
    let limits = &mut options.limits.objects;
    (limits.kept, limits.round_every, limits.settled_after) = (KEPT, KEPT, KEPT);
    let mut sim = Sim::new(1).nodes(1).large_objects().register::<Archive>().node_options(options).start();
    let node = sim.node(0).unwrap().clone();
    let (catalog, archive) = (node.actor::<Catalog>(CATALOG_ID), node.actor::<Archive>("a"));
    // Each of these long entries, which have no pieces, takes as much room as a dozen real ones.
    for number in 0..1_500_u64 {
        let id = format!("{:016x}{}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15), "0".repeat(200));
        let upload = format!("{number:0900}");
        sim.block_on(async { catalog.add(id, 0, upload, 0, None).await }).unwrap().unwrap();
    }
    let objects = node.objects("default").unwrap();
    for number in 0..OBJECTS {
        let stored = sim.block_on(async {
            let mut upload = objects.upload().unwrap();
            upload.push(&number.to_le_bytes()).await.unwrap();
            upload.finish(None::<ObjectId>).await.unwrap()
        });
        let id = stored.unwrap().id.to_string();
        sim.block_on(async { archive.file(id).await }).unwrap().unwrap();
    }
    let used_bytes = |sim: &mut Sim| sim.block_on(async { catalog.used_bytes().await }).unwrap().unwrap();
    assert_eq!(used_bytes(&mut sim), 8 * OBJECTS);

    sim.block_on(node.delete(&"archive/a".parse().unwrap())).unwrap().unwrap();
    sim.advance(KEPT / 10);
    let listed = sim.block_on(async { catalog.list(String::new(), None, 1_000).await }).unwrap().unwrap();
    assert!(listed.iter().all(|(_, entry)| !entry.is_kept()), "the catalog has not removed the attachments");
    sim.advance(4 * KEPT);
    assert_eq!(used_bytes(&mut sim), 0);
}
