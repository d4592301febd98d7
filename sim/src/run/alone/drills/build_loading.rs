//! Activations of builds that some nodes load late or never, and while a node is silent.

use std::time::Duration;

use gritmesh_core::{Build, BuildState, DeploymentRequest, NodeOptions};
use gritmesh_runtime::{FailureCode, Rng};

use super::bounds::{choices, finish};
use super::build_cluster::{BuildCluster, Defect, SOON, ask, leader, share_of, tolerate_stalls};
use crate::cluster::Sim;
use crate::world::NodeIndex;

const DEFECTS: [Defect; 3] = [
    Defect::Fails(FailureCode::BadArguments),
    Defect::Fails(FailureCode::Overloaded),
    Defect::GivesOtherTypes,
];

struct Drill {
    cluster: BuildCluster,
    rng: Rng,
    /// Whether the cluster waits for slow nodes longer than any load takes.
    is_patient: bool,
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let (nodes, is_patient) = (3 + u16::from(rng.chance(0.3)), rng.chance(0.35));
    let mut options = NodeOptions { shards: 1, ..NodeOptions::default() };
    tolerate_stalls(&mut options);
    options.limits.builds.hand_over_every = Duration::from_millis(200);
    options.limits.deployments.answer = Duration::from_millis(200);
    options.limits.deployments.activation = Duration::from_secs(3);
    if !is_patient {
        options.limits.deployments.stragglers = Duration::from_millis(100);
    }
    let mut drill = Drill { cluster: BuildCluster::start(seed, nodes, options), rng, is_patient };
    drill.activate(1, None, 0);
    drill.check_carts(|_| 1);
    let mut current = if drill.rng.chance(0.6) { drill.activate_in_silence(2) } else { 1 };
    let refusing = drill.rng.below(3) as usize;
    if drill.activate(3, None, refusing) {
        current = 3;
    }
    drill.check_carts(|_| current);
    drill.ramp(current);
    drill.prune_without_code();
    finish(&drill.cluster.sim)?;
    fetch_without_holders(seed)
}

/// A bundle whose holders are unreachable is not invalid. The node loads it when they are back.
fn fetch_without_holders(seed: u64) -> Result<(), String> {
    let mut options = NodeOptions { shards: 1, ..NodeOptions::default() };
    options.limits.deployments.fetches = 1;
    let mut cluster = BuildCluster::start(seed, 4, options);
    // The founder gives up a replica that it must not keep. Then one of the four nodes gets no copy of the bundle.
    cluster.sim.advance(Duration::from_secs(5));
    cluster.deploy(0, 1, None);
    // The record of the builds reaches the disks.
    cluster.sim.advance(Duration::from_millis(100));
    cluster.sim.partition(&[&[0], &[1], &[2], &[3]]);
    cluster.loads.lock().attempts.clear();
    (0..4).for_each(|node| cluster.sim.restart(node));
    let has_failed = |sim: &Sim| {
        let mut notes = sim.running().flat_map(|(_, node)| node.readiness().notes);
        notes.any(|note| note.contains("its bundle cannot be fetched"))
    };
    assert!(cluster.sim.run_until(SOON, has_failed), "no node says that it cannot fetch a bundle for now");
    assert!(cluster.attempts(1).len() < 4, "the drill needs a node without the bundle");
    cluster.sim.heal();
    cluster.expect_soon("all nodes load a bundle whose holders are back", |cluster| {
        (0..4).all(|node| cluster.attempts(1).contains(&node))
    });
    finish(&cluster.sim)
}

impl Drill {
    /// All nodes in any order, except that the leader comes first.
    fn nodes(&mut self) -> Vec<u16> {
        self.cluster.expect_soon("the shard has a leader", |cluster| leader(&cluster.sim, 0).is_some());
        let (mut nodes, first) =
            ((0..self.cluster.sim.len()).collect::<Vec<_>>(), leader(&self.cluster.sim, 0));
        self.rng.shuffle(&mut nodes);
        nodes.sort_by_key(|node| Some(*node) != first);
        nodes
    }

    fn damage(&mut self, node: u16, build: u64) {
        let defect = DEFECTS[self.rng.below(3) as usize];
        self.cluster.loads.lock().defects.insert((node, build), defect);
    }

    /// Activates a build that `refusing` nodes cannot load, among them the leader. Returns whether the build runs.
    fn activate(&mut self, build: u64, ramp: Option<u8>, refusing: usize) -> bool {
        let nodes = self.nodes();
        let (refusing, able) = nodes.split_at(refusing);
        refusing.iter().for_each(|node| self.damage(*node, build));
        let (asked, mut most_since) = (able[self.rng.below(able.len() as u64) as usize], None);
        let deployed = self.cluster.watch(asked, (build, ramp), |sim, attempts| {
            let loaded = attempts.iter().skip(1).filter(|node| able.contains(node)).count();
            if 2 * loaded > nodes.len() && most_since.is_none() {
                most_since = Some(sim.now());
            }
        });
        let case = format!("build {build}, which {refusing:?} of {} nodes cannot load", nodes.len());
        let runs = 2 * able.len() > nodes.len();
        let running = if ramp.is_some() { BuildState::Ramping } else { BuildState::Current };
        assert_eq!(deployed.state, if runs { running } else { BuildState::Failed }, "{case}");
        if runs {
            let waited = self.cluster.sim.now() - most_since.expect("most nodes load a build before it runs");
            let have_tried = |cluster: &mut BuildCluster| cluster.attempts(build).len() > nodes.len();
            if self.is_patient {
                assert!(have_tried(&mut self.cluster), "{case} runs without a wait for the last node");
            } else {
                assert!(waited < Duration::from_millis(500), "{case} waited {waited:?} for slow nodes");
            }
            self.cluster.expect_soon("all nodes try to load a build", have_tried);
        }
        self.cluster.agree();
        if !runs {
            let names_node = refusing.iter().any(|node| deployed.detail.contains(&format!("node n{node}")));
            assert!(names_node, "{case} has failed with the reason `{}`", deployed.detail);
            self.prune_failed(asked, &deployed);
        }
        runs
    }

    /// A failed build is among the unneeded ones. A dry run only lists it.
    fn prune_failed(&mut self, node: u16, failed: &Build) {
        for dry_run in [true, false] {
            let pruned = ask(&mut self.cluster.sim, node, |node| async move {
                node.deployments().prune(None, dry_run).await
            });
            let pruned = pruned.expect("all unneeded builds can be pruned");
            assert!(pruned.iter().any(|it| it.build_id == failed.build_id), "a failed build is not pruned");
            let expected = dry_run.then_some(BuildState::Failed);
            assert_eq!(self.cluster.state(node, failed), expected, "after pruning; dry run: {dry_run}");
        }
    }

    /// One node cannot load the build and one is silent, so only the silent node can decide the outcome.
    fn activate_in_silence(&mut self, build: u64) -> u64 {
        let mut nodes = self.nodes();
        let silent = nodes.pop().expect("there are three nodes at least");
        self.rng.shuffle(&mut nodes);
        self.damage(nodes[0], build);
        let deployed = self.cluster.watch(nodes[1], (build, None), |sim, attempts| {
            if !attempts.is_empty() {
                sim.world_mut().stall(NodeIndex(silent));
            }
        });
        assert!(
            matches!(deployed.state, BuildState::Fetching | BuildState::Verifying),
            "a build is {:?} although the live node that decides its majority is silent",
            deployed.state
        );
        self.cluster.sim.world_mut().resume(NodeIndex(silent));
        self.cluster.expect_soon("an activation continues after its request has returned", |cluster| {
            cluster.state(nodes[1], &deployed) == Some(BuildState::Current)
        });
        self.cluster.agree();
        self.check_carts(|_| build);
        build
    }

    /// Ramps a build up that the leader may be unable to load, and then promotes it or rolls it back.
    fn ramp(&mut self, current: u64) {
        let (percent, refusing) = (30 + self.rng.below(60) as u8, usize::from(self.rng.chance(0.8)));
        self.activate(4, Some(percent), refusing);
        let share = share_of(percent);
        self.check_carts(|cart| if share.is_in_ramp(cart) { 4 } else { current });
        let asked = self.nodes()[0];
        let (request, expected) = if self.rng.chance(0.5) {
            (DeploymentRequest::Rollback { name: "cluster".to_owned(), force: true }, current)
        } else {
            let newest = self.cluster.builds(asked).remove(0);
            (DeploymentRequest::Promote { build: newest.build_id }, 4)
        };
        let decided = self.cluster.decide(asked, request).expect("a ramp can be ended");
        assert_eq!(decided.version, expected.to_string(), "the current build after the ramp");
        self.cluster.agree();
        self.check_carts(|_| expected);
    }

    /// A node that cannot load a build cannot tell which work needs it. It leaves the pruning to the nodes
    /// that can, whether or not they run actors of the build.
    fn prune_without_code(&mut self) {
        let lacking: Vec<(u16, u64)> = self.cluster.loads.lock().defects.keys().copied().collect();
        for (node, number) in lacking {
            let builds = self.cluster.builds(node);
            let Some(found) = builds.into_iter().find(|it| it.version == number.to_string()) else {
                continue;
            };
            let request = DeploymentRequest::Prune { build: Some(found.build_id), dry_run: true };
            let pruned = self.cluster.decide(node, request);
            assert!(pruned.is_err(), "node {node} prunes build {number}, which only other nodes have loaded");
        }
    }

    fn check_carts(&mut self, expected: impl Fn(&str) -> u64) {
        for cart in ["a", "b", "c", "d", "e", "f"] {
            let through = self.rng.below(u64::from(self.cluster.sim.len())) as u16;
            assert_eq!(self.cluster.run(through, cart), expected(cart), "the build that runs cart {cart}");
        }
    }
}
