//! Nodes cut all histories to their limits, and no further. A cut never deletes what a step still needs.

use std::time::Duration;

use futures::future::join;
use gritmesh_actor::KeptHistory;
use gritmesh_core::admin::ActorQuery;
use gritmesh_core::worlds::{check_pages_of_round, check_refused_cut};
use gritmesh_core::{HistoryStatus, NodeOptions};
use gritmesh_runtime::ActorAddress;
use gritmesh_shard::DiskObjects;
use gritmesh_store::ObjectId;

use super::bounds::{choices, finish};
use super::worker::Worker;
use super::worker_cluster::{SECOND, WorkerCluster, address, ids};
use crate::cluster::Sim;
use crate::options::DiskFaults;
use crate::world::NodeIndex;

/// The number of steps that actors keep, unless their tenant keeps less.
const KEPT: u64 = 8;

/// The tenant that keeps two steps.
const SHORT: &str = "short";

/// The tenant that keeps its steps for [`AGE`].
const BRIEF: &str = "brief";

const AGE: Duration = Duration::from_secs(5);

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let tenant_histories = [
        (SHORT.to_owned(), KeptHistory { steps: Some(2), age: None }),
        (BRIEF.to_owned(), KeptHistory { steps: None, age: Some(AGE) }),
    ];
    let mut options = NodeOptions {
        shards: 1 + rng.below(2) as u32,
        history: KeptHistory { steps: Some(KEPT), age: None },
        tenant_histories: tenant_histories.into(),
        tables_pause: Duration::from_millis(5),
        ..NodeOptions::default()
    };
    // Without rounds, only the check of busy actors cuts.
    let has_rounds = rng.chance(0.65);
    let cut = &mut options.limits.cut;
    cut.look_every = if has_rounds { SECOND / 40 } else { 3_600 * SECOND };
    cut.look_after_steps = if has_rounds { 1_000 } else { 3 };
    (cut.looked_at, cut.looked_at_once) = (2 + rng.below(3) as usize, 1 + rng.below(3) as usize);
    (cut.planned, cut.planned_short) = (1, 1);
    cut.steps = [2, 100][rng.below(2) as usize];
    cut.short_bytes = [0, 8_000][rng.below(2) as usize];
    let mut cluster = WorkerCluster::start(seed, rng, 3, options);
    repeat_old_states(&mut cluster);
    if has_rounds {
        cut_by_rounds(&mut cluster);
    } else {
        make_steps(&mut cluster, ("default", "busy"), 10 * KEPT);
        let is_short =
            |sim: &Sim| steps(sim, &address("busy")).all(|steps| (KEPT..4 * KEPT).contains(&steps));
        cluster.until("the history of a busy actor is cut without a round", is_short);
    }
    let node = cluster.any_node();
    for refusals in [0, 1 + cluster.rng.below(2), 3 + cluster.rng.below(4)] {
        check_refused_cut(&node, &address("refused"), refusals, |time| cluster.sim.advance(time));
    }
    finish(&cluster.sim)
}

/// The length of an actor's history on each disk.
fn steps(sim: &Sim, actor: &ActorAddress) -> std::vec::IntoIter<u64> {
    let on = |node| {
        let head = gritmesh_shard::head(&*sim.world().disk_contents(NodeIndex(node)), actor);
        head.expect("a disk is readable").map_or(0, |head| head.steps())
    };
    Vec::from_iter((0..sim.len()).map(on)).into_iter()
}

/// Makes steps of an actor of a tenant, and returns its address.
fn make_steps(cluster: &mut WorkerCluster, (tenant, id): (&str, &str), steps: u64) -> ActorAddress {
    let worker = cluster.any_node().tenant(tenant).actor::<Worker>(id);
    for _ in 0..steps {
        cluster.succeed("a call of `add`", async { worker.add(0).await });
    }
    worker.address().clone()
}

/// Rounds reach every actor, although they need several pages. Each history keeps what its tenant says.
fn cut_by_rounds(cluster: &mut WorkerCluster) {
    let begun = cluster.sim.now();
    let aging = make_steps(cluster, (BRIEF, "aging"), 4);
    let mut expected = vec![(make_steps(cluster, ("default", "young"), KEPT), KEPT..=KEPT)];
    expected.push((make_steps(cluster, ("default", "long"), 3 * KEPT), KEPT..=KEPT + KEPT / 4));
    for id in ids("short", 10 + cluster.rng.below(4)) {
        expected.push((make_steps(cluster, (SHORT, &id), 4), 2..=2));
    }
    cluster.sim.advance(SECOND);
    if cluster.sim.now() - begun < AGE - SECOND {
        assert!(steps(&cluster.sim, &aging).all(|steps| steps == 4), "steps are cut before their age");
    }
    for number in cluster.running() {
        check_pages_of_round(&cluster.node(number), 1 + cluster.rng.below(4) as usize);
    }
    expected.push((aging, 1..=1));
    cluster.eventually("all histories are cut to their limits", |cluster| {
        let wrong =
            expected.iter().find(|(actor, kept)| !steps(&cluster.sim, actor).all(|it| kept.contains(&it)));
        wrong.map_or(Ok(()), |(actor, kept)| {
            Err(format!("{actor}: {:?}, not {kept:?}", steps(&cluster.sim, actor)))
        })
    });
    cluster.expect_total("an actor keeps its state in a cut", "long", 3 * KEPT);
}

/// An actor returns to the state of the step that is cut next. Commits are slow, so a cut is planned while such a step
/// is proposed.
fn repeat_old_states(cluster: &mut WorkerCluster) {
    let worker = cluster.any_node().tenant(SHORT).actor::<Worker>("repeating");
    let actor = worker.address().clone();
    let (leader, micros) = (cluster.host(&actor), 30_000 + cluster.rng.below(30_000) as u32);
    let slow = DiskFaults { latency_micros_min: micros, latency_micros_max: micros, ..DiskFaults::default() };
    let followers = [(leader + 1) % 3, (leader + 2) % 3].map(NodeIndex);
    followers.iter().for_each(|node| cluster.sim.world_mut().set_disk_faults(*node, slow));
    let mut text = || (0..300).map(|_| cluster.rng.next_u64().to_string()).collect::<String>();
    let texts = [text(), text(), text()];
    let (mut next, mut last) = (texts.iter().cycle(), String::new());
    for _ in 0..4 {
        for _ in 0..3 + cluster.rng.below(3) {
            last.clone_from(next.next().expect("a cycle has no end"));
            cluster.succeed("a call of `store`", async { worker.store(last.clone()).await });
        }
        cluster.sim.advance(SECOND / 4);
        let (node, query) = (cluster.any_node(), ActorQuery::Verify { limit: None });
        let verified = node.ask_about::<HistoryStatus>(&actor, query, None);
        assert!(
            cluster.succeed("the check of a history after cuts", verified).whole,
            "a history is not whole"
        );
    }
    cut_while_busy(cluster, leader);
    followers.iter().for_each(|node| cluster.sim.world_mut().set_disk_faults(*node, DiskFaults::default()));
    // The actor leaves memory.
    cluster.sim.advance(3 * SECOND);
    let stored = cluster.succeed("a query after cuts", async { worker.stored().await });
    assert!(stored == (last.clone(), Some(last)), "an actor has another state after cuts");
    verify_parts(cluster, &actor);
}

/// A verification is whole exactly if it has checked all steps that were not cut.
fn verify_parts(cluster: &mut WorkerCluster, actor: &ActorAddress) {
    for limit in [1, 2 + cluster.rng.below(3), 100] {
        let (node, query) = (cluster.any_node(), ActorQuery::Verify { limit: Some(limit) });
        let proof = cluster.succeed("a verification", node.ask_about::<HistoryStatus>(actor, query, None));
        let kept = proof.number - proof.cut.as_ref().map_or(0, |cut| cut.steps);
        assert_eq!((proof.steps, proof.whole), (limit.min(kept), limit >= kept), "{limit} steps: {proof:?}");
        if proof.whole {
            check_link(&cluster.sim, actor, &proof);
        }
    }
}

/// The oldest step of a whole history names the step that is shown as the last cut one.
fn check_link(sim: &Sim, actor: &ActorAddress, proof: &HistoryStatus) {
    let oldest: ObjectId = proof.oldest.parse().expect("a node shows valid ids");
    for node in 0..sim.len() {
        let disk = sim.world().disk_contents(NodeIndex(node));
        let Ok(pack) = DiskObjects::new(&*disk, actor.token()).pack(&oldest) else { continue };
        let named = pack.step().expect("a pack has a step").previous().map(|id| id.to_string());
        assert_eq!(proof.cut.as_ref().map(|cut| &cut.previous), named.as_ref(), "the last cut step");
    }
}

/// A history is cut although a step of its actor is proposed at every moment. Commits on `leader` must be slow.
fn cut_while_busy(cluster: &mut WorkerCluster, leader: u16) {
    let node = cluster.node(leader);
    let mut workers = ids("restless", 20).into_iter().map(|id| node.tenant(SHORT).actor::<Worker>(&id));
    let Some(worker) = workers.find(|worker| cluster.host(worker.address()) == leader) else { return };
    let worker = &worker;
    let keep_adding = || async move {
        for _ in 0..25 {
            worker.add(0).await.expect("a call without faults succeeds");
        }
    };
    cluster.wait("calls of `add`", join(keep_adding(), keep_adding()));
    let head = gritmesh_shard::head(&*cluster.sim.world().disk_contents(NodeIndex(leader)), worker.address());
    let is_cut = head.expect("a disk is readable").is_some_and(|head| head.horizon.is_some());
    assert!(is_cut, "an actor has made 50 steps without a break, and none was cut");
}
