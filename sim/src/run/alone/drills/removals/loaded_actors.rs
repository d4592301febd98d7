//! A deleted actor that a query has loaded again keeps its tombstone until it leaves memory.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{Context, actor, handlers};
use gritmesh_core::NodeOptions;
use gritmesh_core::worlds::try_purge;
use gritmesh_runtime::ActorAddress;
use gritmesh_shard::head;
use serde::{Deserialize, Serialize};

use super::super::bounds::{choices, finish};
use super::super::worker_cluster::{SECOND, WorkerCluster};
use crate::cluster::Sim;
use crate::world::NodeIndex;

/// A durable counter. Unlike a worker, it stays in memory for much longer than a purge takes.
#[actor(idle_after = "15s", crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Dozer {
    count: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Dozer {
    async fn add(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    #[query]
    fn total(&self) -> u64 {
        self.count
    }

    #[query]
    async fn total_after(&self, millis: u64, ctx: &mut Context<'_>) -> u64 {
        ctx.sleep(Duration::from_millis(millis)).await;
        self.count
    }
}

/// One actor is idle and one is busy while the node looks for tombstones. Both can make their next step. A third one
/// makes no step, and is purged after its idle time.
pub(super) fn keep_tombstones(seed: u64) -> Result<(), String> {
    let mut options =
        NodeOptions { shards: 1, tables_pause: Duration::from_millis(5), ..NodeOptions::default() };
    options.limits.cut.look_every = SECOND / 2;
    let sim = Sim::new(seed).nodes(1).node_options(options).register::<Dozer>().start();
    let mut cluster = WorkerCluster { sim, rng: choices(seed), journal: Arc::default() };
    let (node, ids) = (cluster.node(0), ["idle", "busy", "unused"]);
    for id in ids {
        let dozer = node.actor::<Dozer>(id);
        for _ in 0..=cluster.rng.below(3) {
            cluster.succeed("a call of `add`", async { dozer.add().await });
        }
        cluster.succeed("a deletion", node.delete(&dozer_address(id)));
        let total = cluster.succeed("a query", async { dozer.total().await });
        assert_eq!(total, 0, "the count of a deleted actor");
    }
    let busy = node.actor::<Dozer>("busy");
    let _asking = cluster.spawn(0, async move { busy.total_after(6_000).await });
    cluster.sim.advance(5 * SECOND);
    for id in ids {
        assert!(has_head(&cluster.sim, id), "the {id} actor is purged while it is in memory");
        // An actor may also be loaded after its purge has begun.
        let is_purged = cluster.wait("a purge", try_purge(&node, &dozer_address(id)));
        assert!(!is_purged, "a purge that has begun ignores that the {id} actor is in memory");
    }
    for id in ["idle", "busy"] {
        let dozer = node.actor::<Dozer>(id);
        let count = cluster.succeed("a step after a deletion", async { dozer.add().await });
        assert_eq!(count, 1, "the count of the {id} actor after its deletion");
    }
    cluster.until("a deleted actor is purged after it has left memory", |sim| !has_head(sim, "unused"));
    finish(&cluster.sim)
}

fn dozer_address(id: &str) -> ActorAddress {
    ActorAddress::new("dozer", id).expect("the id is valid")
}

fn has_head(sim: &Sim, id: &str) -> bool {
    let disk = sim.world().disk_contents(NodeIndex(0));
    head(&*disk, &dozer_address(id)).expect("a disk is readable").is_some()
}
