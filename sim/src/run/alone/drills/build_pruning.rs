//! Builds and their bundles stay as long as anything needs them, and no longer. A rollback never strands a state
//! unless it is forced.

use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use gritmesh_actor::codec;
use gritmesh_core::admin::ActorCommand;
use gritmesh_core::{Build, BuildState, DEPLOYMENT_TENANT, DeploymentError, DeploymentRequest, NodeOptions};
use gritmesh_runtime::{Failure, FailureCode, Rng};

use super::bounds::{choices, finish};
use super::build_actors::{HOLDING, VERSIONED};
use super::build_cluster::{BuildCluster, SOON, ask, call_of, decider, host, insist, leader};
use super::build_lockers::{EXPIRING, FIRST, RELEASING};

const BUNDLE_BYTES: u64 = 100;

struct Drill {
    cluster: BuildCluster,
    rng: Rng,
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let shards = if rng.chance(0.5) { 1 } else { 3 };
    let mut options = NodeOptions { shards, prune_every: Duration::from_secs(1), ..NodeOptions::default() };
    options.limits.deployments.bundle_bytes = BUNDLE_BYTES;
    let mut drill = Drill { cluster: BuildCluster::start(seed, 3, options), rng };
    let node = drill.node();
    let first = drill.cluster.deploy(node, 1, None);
    assert_eq!(drill.cluster.run(node, "a"), 1, "the build that runs a cart");
    if drill.rng.chance(0.6) {
        drill.refuse_bundles();
        drill.try_inactive_build(&first);
    }
    if drill.rng.chance(0.4) {
        drill.keep_for_handler(&first);
    }
    let mut needed = Vec::new();
    if drill.rng.chance(0.75) {
        needed.extend(drill.keep_for_reminder(&first));
    }
    if drill.rng.chance(0.75) {
        needed.push(drill.keep_for_state());
    }
    if drill.rng.chance(0.4) {
        drill.deploy_same_content(&first);
    }
    drill.lose_leader(&needed);
    finish(&drill.cluster.sim)?;
    need_drained_build(seed)?;
    interrupt_pruning(seed)
}

/// A request that fails after it has pruned a build does not claim that nothing has changed.
fn interrupt_pruning(seed: u64) -> Result<(), String> {
    let options = NodeOptions { shards: 1, prune_every: Duration::from_secs(15), ..NodeOptions::default() };
    let mut cluster = BuildCluster::start(seed, 1, options);
    let replaced = [1, 2, 3].map(|build| cluster.deploy(0, build, None));
    cluster.deploy(0, 4, None);
    cluster.expect_soon("builds without work are drained", |cluster| {
        replaced.iter().all(|build| cluster.state(0, build) == Some(BuildState::Drained))
    });
    let deployments = cluster.sim.node(0).expect("the node runs").deployments();
    let mut pruning = pin!(deployments.prune(None, false));
    let (until, mut is_paused) = (cluster.sim.now() + SOON, false);
    let outcome = loop {
        if let Some(outcome) = pruning.as_mut().now_or_never() {
            break outcome;
        }
        assert!(cluster.sim.now() < until, "a request to prune builds has no answer");
        if !is_paused && deployments.known().len() <= replaced.len() {
            ask(&mut cluster.sim, 0, |node| async move {
                let pause = ActorCommand::Pause { reason: "a drill".to_owned() };
                node.administer(&decider(), pause).await.expect("the deployment actor can be paused");
            });
            is_paused = true;
        }
        cluster.sim.advance(Duration::from_millis(5));
    };
    let failure = outcome.expect_err("a paused deployment actor prunes no builds");
    // The newest build is pruned first.
    let is_truthful = !failure.code.has_no_effect() && failure.detail.contains(&replaced[2].build_id);
    assert!(is_truthful, "a request that has pruned a build fails with `{failure}`");
    finish(&cluster.sim)
}

/// Work comes to need a drained build between two rounds of pruning. An operator then prunes all unneeded builds.
fn need_drained_build(seed: u64) -> Result<(), String> {
    let options = NodeOptions {
        shards: 1,
        prune_every: Duration::from_secs(15),
        tables_pause: Duration::from_millis(100),
        ..NodeOptions::default()
    };
    let mut cluster = BuildCluster::start(seed, 1, options);
    let drained = cluster.deploy(0, FIRST.number, None);
    cluster.deploy(0, RELEASING.number, None);
    cluster.answer::<u64>(0, "locker/held", "hold");
    let expiring = cluster.deploy(0, EXPIRING.number, Some(0));
    assert!(is_pinned(&mut cluster, &expiring), "the bundle of an acknowledged deployment may expire");
    cluster.expect_soon("a build is drained if its successor can do all its work", |cluster| {
        cluster.state(0, &drained) == Some(BuildState::Drained)
    });
    // This build lacks the method of the reminder.
    cluster.promote(0, &expiring);
    for dry_run in [true, false] {
        let pruned =
            ask(&mut cluster.sim, 0, |node| async move { node.deployments().prune(None, dry_run).await });
        assert_eq!(
            pruned,
            Ok(Vec::new()),
            "the pruned builds while a reminder needs them; dry run: {dry_run}"
        );
    }
    assert!(cluster.state(0, &drained).is_some(), "a drained build is pruned although a reminder needs it");
    cluster.expect_soon("the next round finds that a drained build is needed again", |cluster| {
        cluster.state(0, &drained) == Some(BuildState::Draining)
    });
    finish(&cluster.sim)
}

fn is_pinned(cluster: &mut BuildCluster, build: &Build) -> bool {
    let listed = ask(&mut cluster.sim, 0, |node| async move {
        let objects = node.objects(DEPLOYMENT_TENANT).expect("the tenant is valid");
        objects.list(String::new(), None, 100).await
    });
    listed.expect("the bundles are listed").iter().any(|(id, entry)| *id == build.object && entry.pinned)
}

impl Drill {
    fn node(&mut self) -> u16 {
        self.rng.below(3) as u16
    }

    fn prune(&mut self, build: &Build, dry_run: bool) -> Result<Build, Failure> {
        let node = self.node();
        self.cluster.decide(node, DeploymentRequest::Prune { build: Some(build.build_id.clone()), dry_run })
    }

    fn roll_back(&mut self, force: bool) -> Result<Build, Failure> {
        let node = self.node();
        self.cluster.decide(node, DeploymentRequest::Rollback { name: "cluster".to_owned(), force })
    }

    fn refuse_bundles(&mut self) {
        let (node, bundle) = (self.node(), vec![0; BUNDLE_BYTES as usize + 1]);
        let stored =
            ask(&mut self.cluster.sim, node, |node| async move { node.deployments().store(bundle).await });
        assert_eq!(stored.map_err(|failure| failure.code), Err(FailureCode::TooLarge), "a large bundle");
        let request = self.cluster.activation(node, 0, None);
        let code = self.cluster.decide(node, request).err().map(|failure| failure.code);
        assert_eq!(code, Some(FailureCode::BadArguments), "the activation of an invalid bundle");
        let (largest, too_large) = ask(&mut self.cluster.sim, node, |node| async move {
            // Leading zeros make the bundle of the second build longer.
            let padded = |width: usize| format!("{:0width$}", 2).into_bytes();
            let largest = node.deployments().store(padded(BUNDLE_BYTES as usize)).await;
            let objects = node.objects(DEPLOYMENT_TENANT).expect("the tenant is valid");
            let mut upload = objects.upload().expect("an idle node begins an upload");
            upload.push(&padded(BUNDLE_BYTES as usize + 1)).await.expect("a healthy cluster stores pieces");
            let too_large = upload.finish(None).await.expect("a healthy cluster stores an object");
            (largest.expect("a bundle of the maximum size is stored"), too_large.id.to_string())
        });
        for (id, expected) in [
            (too_large, Err(FailureCode::BadArguments)),
            ("no id".to_owned(), Err(FailureCode::BadArguments)),
            (largest, Ok(BuildState::Inactive)),
        ] {
            let mut request = self.cluster.activation(node, 0, Some(0));
            if let DeploymentRequest::Activate { object, .. } = &mut request {
                object.clone_from(&id);
            }
            let state = self.cluster.decide(node, request).map(|build| build.state);
            assert_eq!(state.map_err(|failure| failure.code), expected, "the activation of `{id}`");
        }
    }

    /// A build without actors answers direct queries. When it is pruned, its bundle may expire.
    fn try_inactive_build(&mut self, current: &Build) {
        let node = self.node();
        let inactive = self.cluster.deploy(node, 2, Some(0));
        let leads = host(&self.cluster.sim, &call_of("cart/a", "look").address);
        let mut call =
            |node: u16, method: &str| {
                let (id, call) = (inactive.build_id.clone(), call_of("cart/a", method));
                let answer = ask(&mut self.cluster.sim, node, |node| async move {
                    node.deployments().call(&id, call).await
                });
                answer.map(|answer| codec::decode::<(u64, u64)>(&answer).ok()).map_err(|failure| failure.code)
            };
        assert_eq!(call(leads, "look"), Ok(Some((1, 2))), "a direct query of an inactive build");
        assert_eq!(call(leads, "run"), Err(FailureCode::BadArguments), "a direct call that writes");
        assert_eq!(call(leads, "other"), Err(FailureCode::UnknownMethod), "a direct call of no method");
        assert_eq!(call((leads + 1) % 3, "look"), Err(FailureCode::NotDelivered), "a query of a follower");
        assert_eq!(self.cluster.run(node, "a"), 1, "an inactive build runs no actors");
        self.cluster.expect_soon("the bundle of a build is pinned", |cluster| is_pinned(cluster, &inactive));
        assert!(self.prune(current, false).is_err(), "the current build is pruned");
        self.prune(&inactive, true).expect("a build without actors can be pruned");
        assert_eq!(self.cluster.state(node, &inactive), Some(BuildState::Inactive), "after a dry run");
        self.prune(&inactive, false).expect("a build without actors can be pruned");
        self.cluster
            .expect_soon("a forgotten build's bundle is unpinned", |cluster| !is_pinned(cluster, &inactive));
        assert!(is_pinned(&mut self.cluster, current), "the bundle of the current build is not pinned");
    }

    /// Checks that a replaced build survives the rounds of pruning and a request to prune it, for this reason.
    fn check_kept(&mut self, build: &Build, reason: &str) {
        self.cluster.agree();
        self.cluster.sim.advance(Duration::from_secs(4));
        let node = self.node();
        assert_eq!(self.cluster.state(node, build), Some(BuildState::Draining), "a build for {reason}");
        let needs = self.cluster.needs(node, build);
        assert!(needs.iter().any(|need| need.contains(reason)), "{reason} is not among {needs:?}");
        assert!(self.prune(build, false).is_err(), "a build is pruned in spite of {reason}");
        let pruned =
            ask(
                &mut self.cluster.sim,
                node,
                |node| async move { node.deployments().prune(None, false).await },
            );
        let pruned = pruned.expect("all unneeded builds can be pruned");
        assert!(
            pruned.iter().all(|it| it.build_id != build.build_id),
            "a build is pruned with the unneeded ones"
        );
    }

    /// A replaced build is needed while one of its handlers runs, and no longer.
    fn keep_for_handler(&mut self, first: &Build) {
        let node = self.node();
        let next = self.cluster.deploy(node, 3, Some(0));
        self.cluster.sim.node(node).expect("all nodes run").send_dynamic(call_of("cart/slow", "linger"));
        self.cluster.sim.advance(Duration::from_millis(100));
        let promote = DeploymentRequest::Promote { build: next.build_id };
        self.cluster.decide(node, promote).expect("an inactive build can be promoted");
        let asked = self.node();
        let needs = self.cluster.needs(asked, first);
        assert!(needs.iter().any(|need| need.contains("in the memory")), "a handler runs, but: {needs:?}");
        assert_eq!(self.cluster.run(asked, "a"), 3, "the build that runs a cart");
        self.cluster
            .expect_soon("a replaced build is pruned", |cluster| cluster.state(node, first).is_none());
        let returned = self.roll_back(false).expect("a rollback to a pruned build is accepted");
        assert_eq!((&*returned.version, returned.state), ("1", BuildState::Current), "after a rollback");
        self.cluster.agree();
    }

    /// Actors that run the same bundle under another version do not keep the replaced build.
    fn deploy_same_content(&mut self, first: &Build) {
        let node = self.node();
        let mut request = self.cluster.activation(node, 1, None);
        if let DeploymentRequest::Activate { version, .. } = &mut request {
            "again".clone_into(version);
        }
        self.cluster.decide(node, request).expect("a bundle can have two versions");
        self.cluster.expect_soon("a build whose bundle runs under another version is pruned", |cluster| {
            cluster.run(node, "a");
            cluster.state(node, first).is_none()
        });
    }

    /// Returns the build if a reminder still needs it at the end.
    fn keep_for_reminder(&mut self, first: &Build) -> Option<Build> {
        let node = self.node();
        let holding = self.cluster.deploy(node, HOLDING, None);
        insist(&mut self.cluster.sim, node, &call_of("cart/held", "hold"));
        if self.rng.chance(0.5) {
            self.cluster
                .expect_soon("a replaced build is pruned", |cluster| cluster.state(node, first).is_none());
            self.cluster.sim.advance(Duration::from_secs(1));
            assert!(is_pinned(&mut self.cluster, first), "a rollback needs a bundle that is not pinned");
        }
        let returned = self.roll_back(false).expect("a rollback without newer states is accepted");
        assert_eq!((&*returned.version, returned.state), ("1", BuildState::Current), "after a rollback");
        self.check_kept(&holding, "reminder `hold` of cart/held");
        if self.rng.chance(0.75) {
            return Some(holding);
        }
        let held = call_of("cart/held", "hold").address;
        let deleted = ask(&mut self.cluster.sim, node, |node| async move { node.delete(&held).await });
        deleted.expect("an actor can be deleted");
        self.cluster
            .expect_soon("a build without work is pruned", |cluster| cluster.state(node, &holding).is_none());
        None
    }

    /// A cart writes a state that the earlier build cannot read, just before a rollback is requested.
    fn keep_for_state(&mut self) -> Build {
        let (node, ramp) = (self.node(), self.rng.chance(0.7).then_some(90));
        let versioned = self.cluster.deploy(node, VERSIONED, ramp);
        let has_run = (0..20).any(|cart| self.cluster.run(node, &format!("new{cart}")) == VERSIONED);
        assert!(has_run, "a new build runs no cart");
        let refusal = self.roll_back(false).map_err(|failure| DeploymentError::of(&failure));
        assert!(
            matches!(refusal, Err(Some(DeploymentError::Unreadable { actors: 1, .. }))),
            "a rollback that strands one state ends with {refusal:?}"
        );
        let returned = self.roll_back(true).expect("a forced rollback is accepted");
        assert_eq!((&*returned.version, returned.state), ("1", BuildState::Current), "after a rollback");
        self.check_kept(&versioned, "cannot read the state of cart/new");
        if self.rng.chance(0.5) {
            let ramp = DeploymentRequest::Ramp { build: versioned.build_id.clone(), percent: 0 };
            let state = self.cluster.decide(node, ramp).map(|build| build.state);
            assert_eq!(state, Ok(BuildState::Inactive), "a replaced build with a share of zero");
            assert!(
                self.prune(&versioned, false).is_err(),
                "an inactive build is pruned in spite of its states"
            );
        }
        versioned
    }

    /// The work in a shard without a leader may need a build.
    fn lose_leader(&mut self, needed: &[Build]) {
        let leads = leader(&self.cluster.sim, 0).expect("a healthy cluster has leaders");
        let last = (leads + 1 + self.rng.below(2) as u16) % 3;
        (0..3).filter(|node| *node != last).for_each(|node| self.cluster.sim.crash(node));
        let is_alone = self
            .cluster
            .sim
            .run_until(SOON, |sim| sim.node(last).is_some_and(|node| node.view().active().count() == 1));
        assert!(is_alone, "a node notices that the others have crashed");
        for build in needed {
            let (needs, version) = (self.cluster.needs(last, build), &build.version);
            assert!(!needs.is_empty(), "build {version} seems unneeded while its work has no leader");
        }
    }
}
