//! A list that is joined from the pages of all nodes covers every shard, or says that it may not.

use std::pin::pin;
use std::sync::Arc;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{Either, select};
use gritmesh_actor::Actor;
use gritmesh_core::{DeploymentActor, Node, NodeOptions, ReminderQuery};
use gritmesh_runtime::NodeId;

use super::bounds::{choices, finish};
use super::worker::{Journal, Porter, Worker};
use super::worker_cluster::{SECOND, WorkerCluster, address};
use crate::cluster::Sim;
use crate::world::NodeIndex;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut cluster = start(seed);
    let worker = cluster.worker("held");
    cluster.succeed("a new reminder", async { worker.add_later("later".to_owned(), 3_600_000).await });
    expect_complete(&mut cluster);
    list_during_change(&mut cluster);
    expect_complete(&mut cluster);
    list_without_majority(&mut cluster);
    finish(&cluster.sim)?;
    let mut cluster = start(seed);
    list_with_silent_leader(&mut cluster);
    finish(&cluster.sim)
}

fn start(seed: u64) -> WorkerCluster {
    let (mut rng, journal) = (choices(seed), Arc::new(Journal::default()));
    let options = NodeOptions { shards: 1 + rng.below(3) as u32, ..NodeOptions::default() };
    let builder = Sim::new(seed).nodes(3).node_options(options).provide(Arc::clone(&journal));
    let mut builder = builder.register::<Worker>().register::<Porter>();
    // Without this type, the nodes are not asked for their shards, like those of an earlier release.
    if rng.chance(0.7) {
        builder = builder.large_objects().register::<DeploymentActor>();
    }
    let mut sim = builder.start();
    sim.advance(5 * SECOND);
    WorkerCluster { sim, rng, journal }
}

fn node_ids(cluster: &WorkerCluster) -> Vec<NodeId> {
    cluster.running().into_iter().map(|number| cluster.node(number).info().node_id).collect()
}

/// Counts the reminders that these nodes list. A node that does not answer lists none.
async fn count_reminders(asker: &Node, asked: &[NodeId]) -> usize {
    let (query, mut count) = (ReminderQuery::default(), 0);
    for node in asked {
        let page = asker.reminders_of(*node, &query, 100, SECOND).await;
        count += page.map_or(0, |page| page.reminders.iter().filter(|it| it.name == "later").count());
    }
    count
}

/// A quiet cluster lists the reminder, and reports no gap.
fn expect_complete(cluster: &mut WorkerCluster) {
    cluster.eventually("a list is complete", |cluster| {
        let (asker, asked) = (cluster.any_node(), node_ids(cluster));
        let listed = cluster.wait("a list", asker.with_missed_shards(count_reminders(&asker, &asked)));
        assert_ne!(listed, (0, 0), "a list lacks a reminder, but seems complete");
        if listed == (1, 0) { Ok(()) } else { Err(listed) }
    });
}

/// The reminder's leader is asked last, and restarts before that. Every shard has a leader when the list begins and
/// when it ends.
fn list_during_change(cluster: &mut WorkerCluster) {
    let leader = cluster.host(&address("held"));
    let asker = (leader + 1 + cluster.rng.below(2) as u16) % 3;
    let (asker, last) = (cluster.node(asker), [cluster.node(leader).info().node_id]);
    let first: Vec<NodeId> = node_ids(cluster).into_iter().filter(|node| *node != last[0]).collect();
    let ((reach, reached), (resume, resumed)) = (oneshot::channel::<()>(), oneshot::channel::<()>());
    let pages = async {
        let found = count_reminders(&asker, &first).await;
        reach.send(()).expect("the drill waits for the first pages");
        resumed.await.expect("the drill resumes the list");
        found + count_reminders(&asker, &last).await
    };
    let mut listing = pin!(asker.with_missed_shards(pages));
    let waits =
        matches!(cluster.wait("the first pages", select(listing.as_mut(), reached)), Either::Right(_));
    assert!(waits, "a list ends before its last page");
    cluster.restart(leader);
    resume.send(()).expect("the list waits");
    let (found, missed) = cluster.wait("the last page", listing);
    assert!(missed > 0, "a list of {found} reminders seems complete, although node {leader} lost a shard");
}

fn list_without_majority(cluster: &mut WorkerCluster) {
    let last = cluster.any_number();
    (0..3).filter(|node| *node != last).for_each(|node| cluster.sim.crash(node));
    let (asker, asked) = (cluster.node(last), node_ids(cluster));
    cluster.eventually("a list counts the shards without a leader", |cluster| {
        let (_, missed) = cluster.wait("a list", asker.with_missed_shards(count_reminders(&asker, &asked)));
        if missed == asker.shard_count() { Ok(()) } else { Err(missed) }
    });
}

/// A leader that can name its shards, but does not answer, confirms none. The routes still show it as their leader.
fn list_with_silent_leader(cluster: &mut WorkerCluster) {
    let leader = cluster.host(&address("held"));
    let (asker, id) = (cluster.node((leader + 1) % 3), cluster.node(leader).info().node_id);
    let types = asker.view().members.get(&id).and_then(|member| member.types.clone());
    if !types.is_some_and(|types| types.iter().any(|name| name == DeploymentActor::TYPE)) {
        return;
    }
    let (resume, resumed) = oneshot::channel::<()>();
    let mut listing = pin!(asker.with_missed_shards(resumed));
    assert!(listing.as_mut().now_or_never().is_none(), "a list ends before its pages");
    cluster.sim.advance(SECOND / 5);
    cluster.sim.world_mut().stall(NodeIndex(leader));
    resume.send(()).expect("the list waits");
    let ended = listing.as_mut().now_or_never();
    // The last question fails at once, so the routes have no time to change.
    cluster.sim.world_mut().reset_connections(NodeIndex((leader + 1) % 3));
    let (_, missed) = ended.unwrap_or_else(|| cluster.wait("a list", listing));
    assert!(missed > 0, "a list seems complete, although the leader {leader} is silent");
}
