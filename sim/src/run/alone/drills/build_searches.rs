//! The search for work that needs a build covers every shard and every page, or says that it has not.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use gritmesh_actor::Registry;
use gritmesh_core::admin::ActorCommand;
use gritmesh_core::worlds::begin_search;
use gritmesh_core::{Build, DeploymentError, DeploymentRequest, NodeOptions, disk_tables};
use gritmesh_runtime::{Failure, FailureCode, Rng};
use gritmesh_shard::ActorKey;

use super::bounds::{choices, finish};
use super::build_cluster::{BuildCluster, Defect, SOON, ask, call_of, host};
use super::build_lockers::{EXPIRING, LockerBuild, RELEASING, THIRD, lockers};
use super::repair_cluster::running;
use crate::cluster::Sim;
use crate::options::DiskFaults;
use crate::world::NodeIndex;

/// How many times the shard of the only work that needs a build gets another leader.
const CHANGES: usize = 3;

/// A build without lockers.
const CARTS: u64 = 1;

struct Drill {
    cluster: BuildCluster,
    rng: Rng,
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = NodeOptions {
        shards: 1 + rng.below(3) as u32,
        prune_every: Duration::from_secs(3600),
        tables_pause: Duration::from_millis(100),
        ..NodeOptions::default()
    };
    options.limits.deployments.page = 1;
    let mut drill = Drill { cluster: BuildCluster::start(seed, 3, options), rng };
    let releasing = drill.deploy(RELEASING);
    drill.keep_for_later_page(&releasing);
    drill.roll_back_to_large_state();
    drill.roll_back_on_slow_disk(&releasing);
    drill.keep_while_leaders_change();
    drill.search_across_terms();
    drill.roll_back_without_leaders();
    finish(&drill.cluster.sim)?;
    roll_back_take_over(seed)?;
    roll_back_added_type(seed)?;
    roll_back_without_former_code(seed)?;
    push_type_of_other_node(seed)
}

/// A ramp has taken over a type of the nodes, which the current build of its bundle lacks.
fn roll_back_take_over(seed: u64) -> Result<(), String> {
    let options = NodeOptions { shards: 1, ..NodeOptions::default() };
    let native = lockers(RELEASING.number).expect("the build exists");
    let mut cluster = BuildCluster::with_types(seed, 1, options, native);
    cluster.deploy(0, CARTS, None);
    cluster.deploy(0, THIRD.number, Some(90));
    expect_stranded(&mut cluster, "a type of the nodes")
}

/// A ramp has added a durable type, which no code runs after a rollback.
fn roll_back_added_type(seed: u64) -> Result<(), String> {
    let mut cluster = BuildCluster::start(seed, 1, NodeOptions { shards: 1, ..NodeOptions::default() });
    cluster.deploy(0, CARTS, None);
    let added = cluster.deploy(0, THIRD.number, Some(10));
    expect_stranded(&mut cluster, "a type that the ramp has added")?;
    keep_for_removed_type(&mut cluster, &added);
    keep_for_unreadable_row(&mut cluster);
    finish(&cluster.sim)
}

/// The states and reminders of a type that no code runs any more keep the build that has stored them.
fn keep_for_removed_type(cluster: &mut BuildCluster, added: &Build) {
    cluster.answer::<u64>(0, "locker/held", "hold");
    let rollback = DeploymentRequest::Rollback { name: "cluster".to_owned(), force: true };
    cluster.decide(0, rollback).expect("a forced rollback is accepted");
    cluster.expect_soon("the state and the reminder of a removed type keep its build", |cluster| {
        let needs = cluster.needs(0, added);
        assert!(!needs.is_empty(), "the only build with the type of stored work seems unneeded");
        ["cannot read the state of locker/", "reminder `hold` of locker/held"]
            .iter()
            .all(|reason| needs.iter().any(|need| need.contains(*reason)))
    });
}

/// A row of stuck work that cannot be read may need any build.
fn keep_for_unreadable_row(cluster: &mut BuildCluster) {
    let unused = cluster.deploy(0, CARTS + 1, Some(0));
    cluster.expect_soon("a build without work is unneeded", |cluster| cluster.needs(0, &unused).is_empty());
    let key = ActorKey::of(&call_of("cart/damaged", "run").address);
    cluster.sim.world_mut().damage_record(NodeIndex(0), disk_tables::PAUSED, key.as_bytes());
    assert!(!cluster.needs(0, &unused).is_empty(), "a partial list of stuck work counts as a whole one");
}

/// Lets the ramp write one state, and expects that this prevents a rollback.
fn expect_stranded(cluster: &mut BuildCluster, what: &str) -> Result<(), String> {
    run_in_ramp(cluster);
    let rollback = DeploymentRequest::Rollback { name: "cluster".to_owned(), force: false };
    let refusal = cluster.decide(0, rollback).map_err(|failure| DeploymentError::of(&failure));
    let is_counted = matches!(refusal, Err(Some(DeploymentError::Unreadable { actors: 1, .. })));
    assert!(is_counted, "a rollback that strands an actor of {what} ends with {refusal:?}");
    finish(&cluster.sim)
}

fn run_in_ramp(cluster: &mut BuildCluster) {
    let has_run = (0..20).any(|it| cluster.answer::<u64>(0, &format!("locker/{it}"), "put") == THIRD.number);
    assert!(has_run, "a ramp runs no locker");
}

/// A ramp has taken over the type of another bundle, which the asked node cannot load.
fn roll_back_without_former_code(seed: u64) -> Result<(), String> {
    let mut cluster = BuildCluster::start(seed, 3, NodeOptions { shards: 1, ..NodeOptions::default() });
    cluster.loads.lock().defects.insert((2, RELEASING.number), Defect::Fails(FailureCode::BadArguments));
    cluster.deploy(0, RELEASING.number, None);
    let mut request = cluster.activation(0, THIRD.number, Some(90));
    if let DeploymentRequest::Activate { name, take_over, .. } = &mut request {
        (*name, *take_over) = ("other".to_owned(), true);
    }
    cluster.decide(0, request).expect("a bundle may take over a type");
    cluster.agree();
    run_in_ramp(&mut cluster);
    let rolled_back =
        cluster.decide(2, DeploymentRequest::Rollback { name: "other".to_owned(), force: false });
    assert!(rolled_back.is_err(), "a node without the former code accepts a rollback that strands an actor");
    finish(&cluster.sim)
}

/// The asked node lacks a type that the other nodes have themselves.
fn push_type_of_other_node(seed: u64) -> Result<(), String> {
    let builds = [lockers(RELEASING.number).expect("the build exists"), Registry::new()];
    let sim = Sim::new(seed).nodes(3).node_options(NodeOptions { shards: 1, ..NodeOptions::default() });
    let mut cluster = BuildCluster::of(sim.builds(builds), false);
    cluster.sim.roll(2, 1);
    cluster.agree();
    let request = cluster.activation(2, THIRD.number, None);
    let refusal = cluster.decide(2, request).map_err(|failure| DeploymentError::of(&failure));
    let is_taken = matches!(refusal, Err(Some(DeploymentError::TypeTaken { .. })));
    assert!(is_taken, "the push of a type that other nodes have themselves ends with {refusal:?}");
    finish(&cluster.sim)
}

impl Drill {
    fn node(&mut self) -> u16 {
        self.rng.below(3) as u16
    }

    fn deploy(&mut self, build: LockerBuild) -> Build {
        let node = self.node();
        self.cluster.deploy(node, build.number, None)
    }

    fn roll_back(&mut self, node: u16) -> Result<Build, Failure> {
        self.cluster.decide(node, DeploymentRequest::Rollback { name: "cluster".to_owned(), force: false })
    }

    fn command(&mut self, locker: &str, command: ActorCommand) {
        let (node, locker) = (self.node(), call_of(locker, "put").address);
        let done =
            ask(&mut self.cluster.sim, node, |node| async move { node.administer(&locker, command).await });
        done.expect("an actor can be paused and resumed");
    }

    /// Older stuck work, which needs no build, fills the first page.
    fn keep_for_later_page(&mut self, releasing: &Build) {
        let node = self.node();
        for locker in ["locker/one", "locker/two", "locker/three", "locker/receiver"] {
            self.cluster.answer::<u64>(node, locker, "put");
            self.command(locker, ActorCommand::Pause { reason: "a drill".to_owned() });
        }
        self.cluster.sim.advance(Duration::from_millis(100));
        self.cluster.answer::<()>(node, "locker/sender", "notify_receiver");
        self.deploy(EXPIRING);
        self.command("locker/receiver", ActorCommand::Resume);
        self.cluster.expect_soon(
            "a message behind other stuck work keeps the build of its method",
            |cluster| {
                cluster
                    .needs(node, releasing)
                    .iter()
                    .any(|need| need.contains("`release` of locker/receiver"))
            },
        );
        self.cluster.promote(node, releasing);
        self.cluster.expect_soon("a message arrives when its build runs again", |cluster| {
            cluster.answer::<u64>(node, "locker/receiver", "releases") == 1
        });
    }

    /// The version of a state is known, even if the state is too large for an operator's expression.
    fn roll_back_to_large_state(&mut self) {
        let node = self.node();
        self.cluster.answer::<()>(node, "locker/large", "fill");
        self.deploy(THIRD);
        self.roll_back(node).expect("a rollback is accepted if only the earlier build has written states");
        self.cluster.agree();
    }

    /// The only state of a newer version is acknowledged, but its leader's disk writes the tables late.
    fn roll_back_on_slow_disk(&mut self, releasing: &Build) {
        let (node, locker) = (self.node(), call_of("locker/late", "put").address);
        self.deploy(THIRD);
        self.cluster.answer::<u64>(node, "locker/late", "put");
        let leader = NodeIndex(host(&self.cluster.sim, &locker));
        let slow =
            DiskFaults { latency_micros_min: 3_000_000, latency_micros_max: 3_000_001, ..Default::default() };
        self.cluster.sim.world_mut().set_disk_faults(leader, slow);
        assert!(self.roll_back(node).is_err(), "a rollback misses a step that a slow disk still writes");
        self.cluster.sim.world_mut().set_disk_faults(leader, DiskFaults::default());
        self.cluster.expect_soon("a locker can be deleted", |cluster| {
            let locker = locker.clone();
            ask(&mut cluster.sim, node, |node| async move { node.delete(&locker).await }).is_ok()
        });
        self.cluster.sim.advance(Duration::from_secs(4));
        self.cluster.promote(node, releasing);
    }

    /// One reminder needs a replaced build. The build never seems unneeded, wherever the reminder's shard moves.
    fn keep_while_leaders_change(&mut self) {
        let (node, expiring) = (self.node(), self.deploy(EXPIRING));
        self.cluster.answer::<u64>(node, "locker/held", "hold");
        self.roll_back(node).expect("a rollback between builds of one version is accepted");
        for _ in 0..CHANGES {
            self.cluster.expect_soon(
                "a reminder is the only reason to keep a build",
                |cluster| matches!(&cluster.needs(node, &expiring)[..], [need] if need.contains("reminder")),
            );
            let held = call_of("locker/held", "hold").address;
            self.cluster.expect_soon("the reminder has a leader", |cluster| {
                cluster.sim.node(0).is_some_and(|node| node.locate(&held).is_some())
            });
            let leader = host(&self.cluster.sim, &held);
            let asked = (leader + 1 + self.rng.below(2) as u16) % 3;
            self.search_during_change(asked, &expiring, leader);
            let until = self.cluster.sim.now() + Duration::from_secs(1);
            while self.cluster.sim.now() < until {
                let needs = self.cluster.needs(asked, &expiring);
                assert!(!needs.is_empty(), "a build seems unneeded after node {leader} lost a shard");
                self.cluster.sim.advance(Duration::from_millis(self.rng.below(200)));
            }
            assert!(self.cluster.sim.run_until(SOON, Sim::is_ready), "the cluster is not ready again");
        }
    }

    /// A search is incomplete if a node has lost its shards meanwhile, even if it leads them again at the end.
    fn search_across_terms(&mut self) {
        let sim = &mut self.cluster.sim;
        sim.advance(Duration::from_secs(2));
        let Some(leader) = (0..3).find(|node| running(sim, *node).report().shards_led > 0) else { return };
        let asked = running(sim, (leader + 1) % 3);
        let Some(ending) = sim.block_on(begin_search(&asked)).expect("a search begins") else { return };
        let led = running(sim, leader).report().shards_led;
        sim.restart(leader);
        sim.run_until(Duration::from_secs(8), |sim| {
            sim.node(leader).is_some_and(|it| it.report().shards_led == led)
        });
        assert!(sim.run_until(SOON, Sim::is_ready), "the cluster is not ready again");
        sim.advance(Duration::from_secs(1));
        let is_complete = sim.block_on(ending).expect("a search ends");
        assert!(led == 0 || !is_complete, "a search is complete although node {leader} has restarted");
    }

    /// Restarts `leader` while node `asked` searches.
    fn search_during_change(&mut self, asked: u16, build: &Build, leader: u16) {
        let sim = &mut self.cluster.sim;
        let deployments = sim.node(asked).expect("all nodes run").deployments();
        let mut searching = pin!(deployments.why_not_pruned(&build.build_id));
        for _ in 0..self.rng.below(40) {
            if searching.as_mut().now_or_never().is_some() {
                return;
            }
            sim.advance(Duration::from_micros(500));
        }
        sim.restart(leader);
        // The search continues when the node answers again, although it has lost its shards.
        sim.advance(Duration::from_millis(self.rng.below(1000)));
        let needs = sim.block_on(searching).expect("a search ends").expect("a build that is needed exists");
        assert!(
            !needs.is_empty(),
            "a build seems unneeded, because node {leader} restarted during the search"
        );
    }

    /// The last node repeats its search for a while, and then says why it refuses the rollback.
    fn roll_back_without_leaders(&mut self) {
        self.cluster.expect_soon("all shards are served", |cluster| {
            cluster.sim.running().all(|(_, node)| node.shard_statuses().iter().all(|it| it.leader.is_some()))
        });
        self.deploy(THIRD);
        let last = self.node();
        (0..3).filter(|node| *node != last).for_each(|node| self.cluster.sim.crash(node));
        let is_alone = |sim: &Sim| sim.node(last).is_some_and(|node| node.view().active().count() == 1);
        assert!(self.cluster.sim.run_until(SOON, is_alone), "a node notices that the others have crashed");
        let refusal = self.roll_back(last).expect_err("a rollback is accepted without a search");
        let is_explained =
            refusal.code == FailureCode::NotDelivered && refusal.to_string().contains("not counted");
        assert!(is_explained, "a rollback without leaders ends with {refusal:?}");
    }
}
