//! Rollbacks between drawn pairs of builds. The stored states and reminders decide whether a rollback is refused, and
//! why the replaced build must stay.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_core::{Build, DeploymentError, DeploymentRequest, NodeOptions};
use gritmesh_runtime::{Failure, Rng};

use super::bounds::{choices, finish};
use super::build_cluster::{BuildCluster, ask, call_of, decider, host, tolerate_stalls};
use super::build_lockers::{EXPIRING, FIRST, LockerBuild, RELEASING, RENAMED, TEXTUAL, THIRD, lockers};
use crate::world::NodeIndex;

const ROUNDS: usize = 5;

struct Drill {
    cluster: BuildCluster,
    rng: Rng,
    /// By the number of the build.
    deployed: BTreeMap<u64, Build>,
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = NodeOptions {
        shards: 2 + rng.below(2) as u32,
        prune_every: Duration::from_secs(3600),
        tables_pause: Duration::from_millis(100),
        ..NodeOptions::default()
    };
    tolerate_stalls(&mut options);
    let native = lockers(FIRST.number).filter(|_| rng.chance(0.5));
    let takes_over = native.is_some();
    let mut cluster = BuildCluster::with_types(seed, 3, options, native.unwrap_or_default());
    // The shards stop moving.
    cluster.sim.advance(Duration::from_secs(3));
    let mut builds = [FIRST, RELEASING, EXPIRING, RENAMED, THIRD, TEXTUAL];
    if takes_over {
        refuse_without_consent(&mut cluster);
    }
    let deployed = builds.map(|build| (build.number, cluster.deploy(0, build.number, Some(0)))).into();
    let mut drill = Drill { cluster, rng, deployed };
    if takes_over {
        let newer = builds[1 + drill.rng.below(5) as usize];
        drill.try_out(FIRST, newer, true);
    }
    for _ in 0..ROUNDS {
        drill.rng.shuffle(&mut builds);
        drill.promote(builds[0]);
        let ramps = drill.rng.chance(0.3);
        drill.try_out(builds[0], builds[1], ramps);
    }
    drill.roll_back_in_silence();
    finish(&drill.cluster.sim)
}

/// A build replaces a type of the nodes only if the operator says so.
fn refuse_without_consent(cluster: &mut BuildCluster) {
    let mut request = cluster.activation(0, THIRD.number, None);
    if let DeploymentRequest::Activate { take_over, .. } = &mut request {
        *take_over = false;
    }
    let refusal = cluster.decide(1, request).map_err(|failure| DeploymentError::of(&failure));
    let is_refused = matches!(refusal, Err(Some(DeploymentError::TypeTaken { .. })));
    assert!(is_refused, "the activation of a build with a type of the nodes ends with {refusal:?}");
}

impl Drill {
    fn node(&mut self) -> u16 {
        self.rng.below(3) as u16
    }

    fn promote(&mut self, build: LockerBuild) {
        let node = self.node();
        self.cluster.promote(node, &self.deployed[&build.number]);
    }

    fn roll_back(&mut self, node: u16, force: bool) -> Result<Build, Failure> {
        self.cluster.decide(node, DeploymentRequest::Rollback { name: "cluster".to_owned(), force })
    }

    /// Lets `newer` run some lockers instead of `earlier`, and rolls it back. Deletes the lockers at the end.
    fn try_out(&mut self, earlier: LockerBuild, newer: LockerBuild, ramps: bool) {
        let node = self.node();
        if ramps {
            let build = self.deployed[&newer.number].build_id.clone();
            let ramp = DeploymentRequest::Ramp { build, percent: 70 };
            let ramped = self.cluster.decide(node, ramp).expect("a loaded build can be ramped up");
            let is_known =
                self.cluster.sim.running().all(|(_, it)| it.deployments().known().contains(&ramped));
            assert!(is_known, "a decision is acknowledged before all nodes know it");
            self.cluster.agree();
        } else {
            self.promote(newer);
        }
        let (mut of_earlier, mut of_newer, mut is_held) = (Vec::new(), Vec::new(), false);
        for _ in 0..self.rng.below(5) {
            let (locker, holds) = (format!("locker/{}", self.rng.next_u64()), self.rng.chance(0.6));
            let build: u64 = self.cluster.answer(node, &locker, if holds { "hold" } else { "put" });
            if build == newer.number {
                is_held |= holds;
                of_newer.push(locker);
            } else {
                assert!(ramps && build == earlier.number, "build {build} runs a locker of {newer:?}");
                of_earlier.push(locker);
            }
        }
        let case = format!("a rollback from {newer:?} to {earlier:?} with {of_newer:?}");
        let is_too_new = newer.readable_from > earlier.version;
        let stranded = if is_too_new { of_newer.len() as u64 } else { 0 };
        let counted = match self.roll_back(node, false).map_err(|failure| DeploymentError::of(&failure)) {
            Ok(_) => 0,
            Err(Some(DeploymentError::Unreadable { actors, .. })) => {
                self.roll_back(node, true).expect("a forced rollback is accepted");
                actors
            }
            Err(other) => panic!("{case} ends with {other:?}"),
        };
        assert_eq!(counted, stranded, "the unreadable states in {case}");
        self.cluster.agree();
        let for_state = !of_newer.is_empty() && (is_too_new || earlier.has_text != newer.has_text);
        let for_reminder = is_held && !earlier.names.contains(&newer.names[0]);
        self.check_needs(newer, [("cannot read the state", for_state), ("reminder", for_reminder)], &case);
        self.delete(&of_earlier);
        self.promote(newer);
        self.delete(&of_newer);
    }

    /// Checks that a replaced build is needed for exactly the reasons that apply. For a moment, there may be others.
    fn check_needs(&mut self, build: LockerBuild, reasons: [(&str, bool); 2], case: &str) {
        let (node, build) = (self.node(), self.deployed[&build.number].clone());
        let expected: Vec<&str> = reasons.iter().filter(|reason| reason.1).map(|reason| reason.0).collect();
        self.cluster.expect_soon(&format!("after {case}, the build is needed for {expected:?}"), |cluster| {
            let needs = cluster.needs(node, &build);
            assert!(expected.is_empty() || !needs.is_empty(), "after {case}, the build seems unneeded");
            needs.len() == expected.len()
                && expected.iter().all(|reason| needs.iter().any(|need| need.contains(*reason)))
        });
    }

    fn delete(&mut self, lockers: &[String]) {
        for locker in lockers {
            let (node, address) = (self.node(), call_of(locker, "put").address);
            let deleted = ask(&mut self.cluster.sim, node, |node| async move { node.delete(&address).await });
            deleted.expect("a locker can be deleted");
        }
    }

    /// The only state that a rollback would strand is on a node that does not answer, or in a shard that has just lost
    /// its leader.
    fn roll_back_in_silence(&mut self) {
        self.promote(RELEASING);
        self.promote(THIRD);
        let deciding = host(&self.cluster.sim, &decider());
        let mut lockers = (0..20).map(|number| call_of(&format!("locker/silent{number}"), "put").address);
        let Some(locker) = lockers.find(|locker| host(&self.cluster.sim, locker) != deciding) else { return };
        self.cluster.answer::<u64>(deciding, &locker.to_string(), "put");
        let silent = host(&self.cluster.sim, &locker);
        if self.rng.chance(0.5) {
            self.cluster.sim.world_mut().stall(NodeIndex(silent));
        } else {
            self.cluster.sim.crash(silent);
            self.cluster.sim.restart(silent);
            self.cluster.sim.advance(Duration::from_millis(self.rng.below(400)));
        }
        let outcome = self.roll_back((silent + 1) % 3, false);
        assert!(outcome.is_err(), "a rollback is accepted although node {silent} has a newer state");
    }
}
