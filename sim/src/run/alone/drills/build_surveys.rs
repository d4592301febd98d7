//! One node tells exactly which stored work needs a build, also if a type becomes volatile, the deployment actor is
//! paused, or the node has restarted and lacks code.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use gritmesh_actor::{Caller, Principal, Registry, codec};
use gritmesh_core::admin::ActorCommand;
use gritmesh_core::worlds::{check_lease, check_lost_methods, check_older_stuck_request, disturb_volatile};
use gritmesh_core::{Build, DeploymentError, DeploymentRequest, DynamicCall, NodeOptions, ObjectId};
use gritmesh_runtime::{FailureCode, Rng};
use gritmesh_store::LEAF_BYTES;

use super::bounds::{choices, finish};
use super::build_actors::rolled;
use super::build_cluster::{BuildCluster, Defect, SOON, ask, call, call_of, decider, leader};
use super::build_lockers::{EXPIRING, FIRST, RELEASING, RENAMED, THIRD, VOLATILE};
use super::repair_cluster::running;
use crate::cluster::Sim;
use crate::options::DiskFaults;
use crate::world::NodeIndex;

/// A resource of the node's application.
const RESOURCE: u64 = 77;

struct Drill {
    cluster: BuildCluster,
    rng: Rng,
    /// By the number of the build.
    deployed: BTreeMap<u64, Build>,
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = NodeOptions {
        shards: 1 + rng.below(2) as u32,
        prune_every: Duration::from_secs(3600),
        tables_pause: Duration::from_millis(100),
        ..NodeOptions::default()
    };
    options.limits.deployments.page = 2 + rng.below(2) as usize;
    let native = Registry::new().with_resource(Arc::new(RESOURCE));
    let mut cluster = BuildCluster::with_types(seed, 1, options, native);
    let numbers = [FIRST.number, RELEASING.number, EXPIRING.number, RENAMED.number, THIRD.number, VOLATILE];
    let deployed = numbers.map(|number| (number, cluster.deploy(0, number, Some(0)))).into();
    let builds = numbers.into_iter().filter_map(super::build_lockers::lockers).chain(rolled());
    check_lost_methods(&builds.collect::<Vec<_>>());
    check_lease(&running(&cluster.sim, 0), Duration::from_micros(rng.below(5_000_000)));
    let mut drill = Drill { cluster, rng, deployed };
    let lockers = drill.keep_for_reminders();
    drill.make_volatile(lockers);
    drill.decide_during_rollback();
    drill.query_paused_actor();
    drill.fetch_bundles();
    drill.keep_for_unreadable_actors();
    drill.pause_decider();
    drill.restart();
    finish(&drill.cluster.sim)
}

impl Drill {
    fn promote(&mut self, build: u64) {
        self.cluster.promote(0, &self.deployed[&build]);
    }

    /// Calls a new locker, and returns its address.
    fn create(&mut self, method: &str) -> String {
        let locker = format!("locker/{}", self.rng.next_u64());
        self.cluster.answer::<u64>(0, &locker, method);
        locker
    }

    /// Waits until a build is needed for exactly these reasons.
    fn check_needs(&mut self, build: u64, reasons: &[&str]) {
        let deployed = &self.deployed[&build];
        self.cluster.expect_soon(&format!("build {build} is needed for {reasons:?}"), |cluster| {
            let needs = cluster.needs(0, deployed);
            needs.len() == reasons.len()
                && reasons.iter().all(|it| needs.iter().any(|need| need.contains(*it)))
        });
    }

    /// The search finds one reminder among pages of others, and knows aliases. Returns the number of lockers.
    fn keep_for_reminders(&mut self) -> u64 {
        let others = 3 + self.rng.below(6);
        self.promote(FIRST.number);
        for _ in 0..others {
            self.create("hold");
        }
        self.promote(EXPIRING.number);
        let held = self.create("hold");
        self.promote(RENAMED.number);
        self.check_needs(FIRST.number, &[]);
        let reason = format!("`hold` of {held} will call `expire`, and the current code lacks");
        self.check_needs(EXPIRING.number, &[reason.as_str()]);
        // A build is needed for any version that only it can read, not just for the one that it writes.
        self.promote(FIRST.number);
        self.check_needs(THIRD.number, &[format!("cannot read the state of {held}").as_str()]);
        self.promote(EXPIRING.number);
        self.check_needs(RENAMED.number, &["will call `release`"]);
        others + 1
    }

    /// Volatile code reads no state of any version, and runs no reminder even if it has the method.
    fn make_volatile(&mut self, lockers: u64) {
        self.promote(VOLATILE);
        for build in [FIRST, RELEASING, RENAMED, THIRD] {
            self.check_needs(build.number, &["cannot read the state", "`release`, and its type is volatile"]);
        }
        self.count_actors();
        self.call_directly();
        self.promote(RELEASING.number);
        self.check_needs(VOLATILE, &[]);
        let rollback = DeploymentRequest::Rollback { name: "cluster".to_owned(), force: false };
        let refusal = self.cluster.decide(0, rollback.clone()).map_err(|it| DeploymentError::of(&it));
        let build_id = Some(self.deployed[&VOLATILE].build_id.clone());
        let stranded = DeploymentError::Unreadable { build_id, actors: lockers };
        assert_eq!(refusal, Err(Some(stranded)), "a rollback to volatile code");
        self.promote(VOLATILE);
        self.cluster.decide(0, rollback).expect("a rollback of volatile code strands no state");
    }

    /// The actors in memory are counted exactly, also at both ends of the tokens.
    fn count_actors(&mut self) {
        let (first, between) = (self.rng.below(1_000_000), 1 + self.rng.below(254));
        for first_byte in [0, between, 255] {
            let mut lockers = (first..u64::MAX).map(|id| format!("locker/{id}"));
            let locker = lockers.find(|it| call_of(it, "release").address.token().0 >> 56 == first_byte);
            let locker = locker.expect("tokens are spread evenly");
            self.cluster.answer::<u64>(0, &locker, "release");
            disturb_volatile(&running(&self.cluster.sim, 0), &call_of(&locker, "release").address);
            let releases: u64 = self.cluster.answer(0, &locker, "release");
            assert_eq!(releases, 2, "the state of a volatile actor after the pause of its type");
        }
        let needs = self.cluster.needs(0, &self.deployed[&VOLATILE]);
        let is_exact = needs.iter().any(|need| need.starts_with("3 actors in the memory"));
        assert!(is_exact, "three actors run a build, but: {needs:?}");
    }

    /// The count of unreadable states holds only for the builds that a rollback has examined.
    fn decide_during_rollback(&mut self) {
        self.promote(THIRD.number);
        let deployments = self.cluster.sim.node(0).expect("the node runs").deployments();
        let rollback = DeploymentRequest::Rollback { name: "cluster".to_owned(), force: false };
        let mut rolling_back = pin!(deployments.decide(rollback));
        // The request reads the table of builds, and then waits longer than this before it counts.
        for _ in 0..10 {
            assert!(
                rolling_back.as_mut().now_or_never().is_none(),
                "a rollback does not wait for the tables"
            );
            self.cluster.sim.advance(Duration::from_millis(10));
        }
        self.promote(RELEASING.number);
        let outcome = self.cluster.sim.block_on(rolling_back).expect("a rollback has an outcome");
        let refusal = outcome.map_err(|failure| DeploymentError::of(&failure));
        let is_outdated = matches!(refusal, Err(Some(DeploymentError::NotCurrent { .. })));
        assert!(is_outdated, "a rollback that has counted for other builds ends with {refusal:?}");
    }

    /// The node's records of an actor do not apply to a direct call, so an operator can try a build on a paused actor.
    fn query_paused_actor(&mut self) {
        self.cluster.answer::<()>(0, "locker/paused", "release");
        let (query, id) = (call_of("locker/paused", "releases"), &self.deployed[&EXPIRING.number].build_id);
        ask(&mut self.cluster.sim, 0, |node| async move {
            let (locker, pause) =
                (query.address.clone(), ActorCommand::Pause { reason: "a drill".to_owned() });
            node.administer(&locker, pause).await.expect("a locker can be paused");
            let direct = node.deployments().call(id, query.clone()).await;
            let releases = direct.map(|answer| codec::decode::<u64>(&answer).ok());
            assert_eq!(releases, Ok(Some(1)), "a direct query of a paused actor");
            let regular = node.call_dynamic(query).await.map_err(|failure| failure.code);
            assert_eq!(regular, Err(FailureCode::Paused), "a regular query after a direct one");
            node.administer(&locker, ActorCommand::Resume).await.expect("a locker can be resumed");
        });
    }

    /// The handler of a direct call sees its caller, its deadline and the node. Its messages reach the regular actor.
    fn call_directly(&mut self) {
        let timeout = self.rng.chance(0.5).then(|| Duration::from_secs(1 + self.rng.below(90)));
        let principal = "ann".parse::<Principal>().ok().filter(|_| self.rng.chance(0.5));
        let client = format!("{:?}", principal.clone().map_or(Caller::Outside, Caller::Principal));
        let direct = DynamicCall { timeout, principal, ..call_of("locker/direct", "survey") };
        let id = self.deployed[&VOLATILE].build_id.clone();
        let answer =
            ask(&mut self.cluster.sim, 0, |node| async move { node.deployments().call(&id, direct).await });
        let answer = answer.expect("a loaded build answers a direct call");
        let (caller, left_ms, resource, is_random) =
            codec::decode::<(String, u64, Option<u64>, bool)>(&answer).expect("a locker has answered");
        assert_eq!((caller, resource, is_random), (client, Some(RESOURCE), true), "in a direct call");
        let timeout_ms = timeout.unwrap_or_else(|| NodeOptions::default().call_timeout).as_millis() as u64;
        assert!(left_ms.abs_diff(timeout_ms) < 500, "a direct call has {left_ms} ms instead of {timeout_ms}");
        self.cluster.sim.advance(Duration::from_millis(500));
        let releases: u64 = self.cluster.answer(0, "locker/direct", "release");
        assert_eq!(releases, 2, "the releases after one message of a direct call and one call");
    }

    /// Each actor that the current code has failed to load is a reason.
    fn keep_for_unreadable_actors(&mut self) {
        self.promote(THIRD.number);
        let lockers = [self.roll_back_on_slow_disk(), self.create("put")];
        self.promote(RELEASING.number);
        for locker in &lockers {
            let answer = call(&mut self.cluster.sim, 0, call_of(locker, "put"));
            assert!(answer.is_err(), "old code runs a locker with a newer state");
        }
        self.check_needs(THIRD.number, &[lockers[0].as_str(), lockers[1].as_str()]);
        ask(&mut self.cluster.sim, 0, |node| async move { check_older_stuck_request(&node, 2).await });
    }

    /// A rollback waits for the only shard with a newer state, even if the tables of the node's other shards are
    /// complete. Returns the locker with that state.
    fn roll_back_on_slow_disk(&mut self) -> String {
        let locker = self.create("put");
        let slow =
            DiskFaults { latency_micros_min: 1_000_000, latency_micros_max: 1_000_001, ..Default::default() };
        self.cluster.sim.world_mut().set_disk_faults(NodeIndex(0), slow);
        let rollback = DeploymentRequest::Rollback { name: "cluster".to_owned(), force: false };
        assert!(self.cluster.decide(0, rollback).is_err(), "a rollback misses a step of a lagging shard");
        self.cluster.sim.world_mut().set_disk_faults(NodeIndex(0), DiskFaults::default());
        self.cluster.sim.advance(Duration::from_secs(2));
        locker
    }

    /// A request that promises the newest decisions fails without the deployment actor, and says why.
    fn pause_decider(&mut self) {
        let build = self.deployed[&THIRD.number].build_id.clone();
        ask(&mut self.cluster.sim, 0, |node| async move {
            let pause = ActorCommand::Pause { reason: "a drill".to_owned() };
            node.administer(&decider(), pause).await.expect("the deployment actor can be paused");
        });
        self.cluster.sim.advance(Duration::from_secs(1));
        ask(&mut self.cluster.sim, 0, |node| async move {
            let deployments = node.deployments();
            let failures = [
                deployments.list().await.err(),
                deployments.describe(&build).await.err(),
                deployments.prune(None, true).await.err(),
                deployments.decide(DeploymentRequest::Promote { build }).await.err(),
            ];
            assert_eq!(failures.map(|failure| failure.map(|it| it.code)), [Some(FailureCode::Paused); 4]);
            node.administer(&decider(), ActorCommand::Resume)
                .await
                .expect("the deployment actor can be resumed");
        });
    }

    /// A bundle may have several pieces. An id without a bundle is no reason to retry.
    fn fetch_bundles(&mut self) {
        // The last digit is alone in its piece.
        let bundle = format!("{}{}", "0".repeat(LEAF_BYTES - 1), FIRST.number).into_bytes();
        let stored =
            ask(&mut self.cluster.sim, 0, |node| async move { node.deployments().store(bundle).await });
        let stored = stored.expect("a healthy node stores a bundle");
        for (id, expected) in [
            (ObjectId::from_bytes([7; 32]).to_string(), Err(FailureCode::NotFound)),
            (stored.clone(), Ok("kiosk locker".to_owned())),
        ] {
            let mut request = self.cluster.activation(0, 0, Some(0));
            if let DeploymentRequest::Activate { object, .. } = &mut request {
                *object = id;
            }
            let types = self.cluster.decide(0, request).map(|build| build.types.join(" "));
            assert_eq!(types.map_err(|failure| failure.code), expected, "the types of a bundle");
        }
        ask(&mut self.cluster.sim, 0, |node| async move {
            let deployments = node.deployments();
            for dry_run in [true, false] {
                let pruned = deployments.prune(Some(stored.clone()), dry_run).await;
                assert!(matches!(pruned.as_deref(), Ok([build]) if build.object == stored), "{pruned:?}");
                assert_eq!(
                    deployments.describe(&stored).await.is_ok(),
                    dry_run,
                    "whether a pruned build exists"
                );
            }
        });
    }

    /// A node keeps the builds that it still loads. Without the code of a build, it is ready, but warns if the build runs.
    fn restart(&mut self) {
        let is_current_lost = self.rng.chance(0.5);
        let lost = if is_current_lost { RELEASING.number } else { THIRD.number };
        self.cluster.sim.advance(Duration::from_millis(500));
        self.cluster.loads.lock().defects.insert((0, lost), Defect::Fails(FailureCode::BadArguments));
        self.cluster.loads.lock().attempts.clear();
        self.cluster.sim.restart(0);
        assert!(
            self.cluster.sim.run_until(SOON, |sim| leader(sim, 0).is_some()),
            "the node does not restart"
        );
        let needs = self.cluster.needs(0, &self.deployed[&EXPIRING.number]);
        assert!(!needs.is_empty(), "a build seems unneeded just after a restart");
        assert!(
            self.cluster.sim.run_until(SOON, Sim::is_ready),
            "a node without build {lost} is never ready"
        );
        assert!(
            !self.cluster.attempts(RELEASING.number).is_empty(),
            "a node is ready before it loads its code"
        );
        // A build that no node can load stays, unless an operator names it.
        let reason = if is_current_lost { "it is the current build" } else { "no node has loaded the build" };
        self.check_needs(lost, &[reason]);
        let build = Some(self.deployed[&lost].build_id.clone());
        let pruned = self.cluster.decide(0, DeploymentRequest::Prune { build, dry_run: true });
        assert_eq!(pruned.is_err(), is_current_lost, "an operator prunes build {lost}: {pruned:?}");
        let notes = self.cluster.sim.node(0).expect("the node runs").readiness().notes;
        let warning = format!("`{}`: the node cannot load the build", self.deployed[&lost].build_id);
        assert_eq!(
            notes.iter().any(|note| note.contains(&warning)),
            is_current_lost,
            "a warning in {notes:?}"
        );
    }
}
