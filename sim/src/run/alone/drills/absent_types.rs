//! A dry run of cuts removes only what was deleted. A build that lacks a durable type leaves its data and work alone.
//! An actor of a volatile type that only some nodes host runs on one of them.

mod new_hosts;

use std::sync::Arc;

use gritmesh_actor::{KeptHistory, Registry, actor, handlers};
use gritmesh_core::admin::{ActorCommand, ActorQuery};
use gritmesh_core::{LetterStatus, NodeOptions, StoredQuery, StuckQuery};
use gritmesh_shard::HeadRow;

use super::bounds::{choices, finish};
use super::letter_cluster::{call_of, encoded};
use super::repair_cluster::metric;
use super::worker::{Journal, Porter, Worker};
use super::worker_cluster::{SECOND, WorkerCluster, address};
use crate::cluster::Sim;
use crate::world::NodeIndex;

/// A worker of a build in which its type is volatile.
#[actor(name = "worker", volatile, crate = gritmesh_actor)]
#[derive(Default)]
struct VolatileWorker {
    count: u64,
}

#[handlers(crate = gritmesh_actor)]
impl VolatileWorker {
    async fn add(&mut self, number: u64) -> u64 {
        self.count += number;
        self.count
    }
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let (history, journal) = (KeptHistory { steps: Some(2), age: None }, Arc::new(Journal::default()));
    let options = NodeOptions { shards: 1, history, history_dry_run: true, ..NodeOptions::default() };
    let builds =
        [Registry::new().with::<Worker>(), Registry::new().with::<VolatileWorker>(), Registry::new()];
    let builder = Sim::new(seed).nodes(1).node_options(options).provide(Arc::clone(&journal));
    let sim = builder.register::<Porter>().builds(builds).start();
    let mut cluster = WorkerCluster { sim, rng: choices(seed), journal };
    delete_in_dry_run(&mut cluster);
    run_other_build(&mut cluster);
    finish(&cluster.sim)?;
    new_hosts::add_host(seed)
}

fn head(sim: &Sim, id: &str) -> Option<HeadRow> {
    gritmesh_shard::head(&*sim.world().disk_contents(NodeIndex(0)), &address(id))
        .expect("the disk is readable")
}

/// The steps before a deletion are cut, and those after it stay.
fn delete_in_dry_run(cluster: &mut WorkerCluster) {
    let (node, later) = (cluster.node(0), 4 + cluster.rng.below(4));
    for id in ["gone", "renewed"] {
        cluster.add(id);
        cluster.succeed("a deletion", node.delete(&address(id)));
    }
    for _ in 0..later {
        cluster.add("renewed");
    }
    cluster.sim.advance(3 * SECOND);
    cluster.until("deleted steps are cut and counted", |sim| {
        head(sim, "gone").is_none_or(|head| head.is_tombstone())
            && head(sim, "renewed").is_some_and(|head| !head.has_deleted_steps())
            && metric(sim, 0, "gritmesh_cut_steps_total") > 0
    });
    let steps = head(&cluster.sim, "renewed").map_or(0, |head| head.steps());
    assert!(steps >= later, "a dry run keeps {steps} of {later} steps");
}

/// Restarts the node with a build, and returns whether that build would cut a history.
fn would_cut(cluster: &mut WorkerCluster, build: usize) -> bool {
    cluster.sim.choose_build(0, build);
    cluster.sim.restart(0);
    cluster.until("the node runs its new build", Sim::is_ready);
    cluster.sim.advance(4 * SECOND);
    let (node, query) = (cluster.node(0), StoredQuery::default());
    !cluster.succeed("a page", node.excess_of(node.info().node_id, &query, 9, SECOND)).actors.is_empty()
}

/// An operator skips a message that waits for the durable type, and drops its letter.
fn skip_for_volatile(cluster: &mut WorkerCluster) {
    let (node, actor, query) = (cluster.node(0), address("skipped"), StuckQuery::default());
    let mut sequence = 0;
    cluster.eventually("a waiting message is listed", |cluster| {
        let page = cluster.succeed("a page", node.stuck_of(node.info().node_id, &query, 9, SECOND));
        let found = page.stuck.iter().find(|it| it.actor == "worker/skipped");
        sequence = found.and_then(|it| it.sequence).ok_or("it is missing")?;
        Ok::<(), &str>(())
    });
    cluster.succeed("a skip", node.administer(&actor, ActorCommand::Skip { sender: None, sequence }));
    cluster.eventually("a skipped message becomes a letter", |cluster| {
        let asked = node.ask_about::<Vec<LetterStatus>>(&actor, ActorQuery::Letters, None);
        let letters = cluster.succeed("a list of letters", asked);
        if letters.len() == 1 { Ok(()) } else { Err(letters) }
    });
    cluster.succeed("a drop", node.administer(&actor, ActorCommand::DropLetter { sender: None, sequence }));
}

/// A reminder and a message from outside wait for the durable type, and then run once.
fn run_other_build(cluster: &mut WorkerCluster) {
    cluster.forward("sender", "receiver");
    cluster.sim.advance(5 * SECOND);
    let (node, worker) = (cluster.node(0), cluster.worker("waiting"));
    cluster.succeed("a new reminder", async { worker.add_later("later".to_owned(), 1_000).await });
    for id in ["waiting", "skipped"] {
        let message = call_of(&address(id), "add", encoded(&(0,)));
        cluster.succeed("a message from outside", node.send_durably(message, SECOND));
    }
    cluster.succeed("a deletion", node.delete(&address("receiver")));
    let build = 1 + cluster.rng.below(2) as usize;
    assert!(
        !would_cut(cluster, build),
        "build {build} would cut the history of a type that it does not know"
    );
    assert_eq!(cluster.node(0).report().actors, 0, "stored work has activated a volatile actor");
    if build == 1 {
        let name = "gritmesh_not_runnable_total{code=\"unknown_method\"}";
        cluster.until("work that waits for a build is counted", |sim| metric(sim, 0, name) > 0);
        skip_for_volatile(cluster);
        cluster.until("the receiver of a formerly durable sender is purged", |sim| {
            head(sim, "receiver").is_none()
        });
    }
    assert!(would_cut(cluster, 0), "a long history has no excess steps");
    cluster.expect_total("stored work after the return of its type", "waiting", 2);
}
