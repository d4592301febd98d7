//! A cluster to which drills deploy builds of carts or lockers, and calls to actors whose type only some builds have.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use gritmesh_actor::{Actor, Registry, codec};
use gritmesh_core::{
    Build, BuildLoader, BuildState, BuildTable, DEPLOYMENT_TENANT, DeployedBuild, DeploymentActor,
    DeploymentEvent, DeploymentRequest, DeploymentSurvey, DynamicCall, LoadedBuild, Node, NodeOptions,
};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use super::build_actors::{HOLDING, carts};
use super::build_lockers::lockers;
use crate::cluster::{Sim, SimBuilder};
use crate::world::{NodeIndex, TraceWriter};

/// The time that a drill gives to anything that needs a few seconds.
pub(super) const SOON: Duration = Duration::from_secs(40);

/// A call without arguments.
pub(super) fn call_of(address: &str, method: &str) -> DynamicCall {
    let (address, method) = (address.parse().expect("the address is valid"), method.to_owned());
    let arguments = codec::encode_no_arguments();
    DynamicCall { address, method, arguments, timeout: None, key: None, principal: None }
}

/// Waits for the outcome of a request to a running node.
pub(super) fn ask<F: Future>(sim: &mut Sim, node: u16, request: impl FnOnce(Arc<Node>) -> F) -> F::Output {
    let node = Arc::clone(sim.node(node).expect("the asked node runs"));
    sim.block_on(request(node)).expect("a request has an outcome within a minute")
}

pub(super) fn call(sim: &mut Sim, node: u16, call: DynamicCall) -> Result<Vec<u8>, Failure> {
    ask(sim, node, |node| async move { node.call_dynamic(call).await })
}

/// Repeats a call until it succeeds.
pub(super) fn insist(sim: &mut Sim, node: u16, repeated: &DynamicCall) -> Vec<u8> {
    let until = sim.now() + SOON;
    loop {
        match call(sim, node, repeated.clone()) {
            Ok(answer) => return answer,
            Err(failure) => assert!(sim.now() < until, "{} is not served: {failure}", repeated.address),
        }
        sim.advance(Duration::from_millis(100));
    }
}

/// The leader of the first shard, as this node sees it.
pub(super) fn leader(sim: &Sim, node: u16) -> Option<u16> {
    let name = sim.node(node)?.shard_statuses().first()?.leader.clone()?;
    name.get(1..)?.parse().ok()
}

/// The node that hosts an actor, as the first node sees it.
pub(super) fn host(sim: &Sim, actor: &ActorAddress) -> u16 {
    let place = sim.node(0).and_then(|node| node.locate(actor));
    place.and_then(|place| place.name[1..].parse().ok()).expect("the actor has a host")
}

/// The address of the deployment actor.
pub(super) fn decider() -> ActorAddress {
    ActorAddress::in_tenant(DEPLOYMENT_TENANT, DeploymentActor::TYPE, "builds").expect("the address is valid")
}

/// A ramping build, which tells which actors belong to a ramp of this size.
pub(super) fn share_of(percent: u8) -> DeployedBuild {
    let mut table = BuildTable::default();
    let request = DeploymentRequest::Activate {
        name: "cluster".to_owned(),
        version: "4".to_owned(),
        object: String::new(),
        types: vec!["cart".to_owned()],
        schema: String::new(),
        ramp: Some(percent),
        if_current: None,
        take_over: false,
    };
    let event = DeploymentEvent::Requested(request, DeploymentSurvey::default());
    table.handle(0, event).expect("the request is valid");
    table.builds().next().expect("the table has the build").clone()
}

/// Stops a node, which must end well before the simulator would force it.
pub(super) fn stop(sim: &mut Sim, node: u16) {
    sim.leave(node);
    let has_left = sim.run_until(Duration::from_secs(9), |sim| sim.node(node).is_none());
    assert!(has_left, "node {node} cannot stop in an orderly way");
}

/// Starts a node that has stopped, with the build that was chosen for it.
pub(super) fn start_again(sim: &mut Sim, node: u16) {
    sim.come_back(node);
    assert!(sim.run_until(SOON, Sim::is_ready), "the cluster is not ready after an update");
    // The nodes learn each other's builds.
    sim.advance(Duration::from_secs(1));
}

/// Keeps a stalled node from being declared down.
pub(super) fn tolerate_stalls(options: &mut NodeOptions) {
    (options.membership.suspicion, options.membership.detection) = (SOON, SOON);
}

/// How a node fails to load a build.
#[derive(Clone, Copy, Debug)]
pub(super) enum Defect {
    Fails(FailureCode),
    GivesOtherTypes,
}

/// What the loaders of all nodes share.
#[derive(Default)]
pub(super) struct Loads {
    /// By node and build.
    pub(super) defects: BTreeMap<(u16, u64), Defect>,
    /// For each build, the nodes that have tried to load it, in order.
    pub(super) attempts: BTreeMap<u64, Vec<u16>>,
}

/// Loads bundles that contain the number of a build.
struct Loader {
    node: u16,
    loads: Arc<Mutex<Loads>>,
}

impl BuildLoader for Loader {
    fn load(&self, bundle: &[u8]) -> Result<LoadedBuild, Failure> {
        let (build, mut loads) = (String::from_utf8_lossy(bundle).parse().unwrap_or(0), self.loads.lock());
        loads.attempts.entry(build).or_default().push(self.node);
        let types = match loads.defects.get(&(self.node, build)) {
            Some(Defect::Fails(code)) => return Err(Failure::new(*code, "the node cannot load the build")),
            Some(Defect::GivesOtherTypes) => carts(HOLDING),
            None => carts(build).or_else(|| lockers(build)),
        };
        let types = types.ok_or_else(|| Failure::new(FailureCode::BadArguments, "there is no such build"))?;
        Ok(LoadedBuild { types: types.types().cloned().collect() })
    }
}

pub(super) struct BuildCluster {
    pub(super) sim: Sim,
    pub(super) loads: Arc<Mutex<Loads>>,
    /// Whether the builds replace types of the nodes themselves.
    takes_over: bool,
}

impl BuildCluster {
    pub(super) fn start(seed: u64, nodes: u16, options: NodeOptions) -> Self {
        Self::with_types(seed, nodes, options, Registry::new())
    }

    /// Starts nodes that have types of their own. The deployed builds take them over.
    pub(super) fn with_types(seed: u64, nodes: u16, options: NodeOptions, types: Registry) -> Self {
        let takes_over = types.names().next().is_some();
        Self::of(Sim::new(seed).nodes(nodes).node_options(options).types(types), takes_over)
    }

    pub(super) fn of(builder: SimBuilder, takes_over: bool) -> Self {
        let loads = Arc::new(Mutex::new(Loads::default()));
        let shared = Arc::clone(&loads);
        let loader = move |node: NodeIndex, _: TraceWriter| {
            Arc::new(Loader { node: node.0, loads: Arc::clone(&shared) }) as Arc<dyn BuildLoader>
        };
        let sim = builder.deployable(Vec::<(&str, Registry)>::new()).loaded_by(Some(loader)).start();
        Self { sim, loads, takes_over }
    }

    /// Stores the bundle of a build, and returns the request that activates it.
    pub(super) fn activation(&mut self, node: u16, build: u64, ramp: Option<u8>) -> DeploymentRequest {
        let bundle = build.to_string().into_bytes();
        let stored = ask(&mut self.sim, node, |node| async move { node.deployments().store(bundle).await });
        DeploymentRequest::Activate {
            name: "cluster".to_owned(),
            version: build.to_string(),
            object: stored.expect("a healthy cluster stores a bundle"),
            types: Vec::new(),
            schema: String::new(),
            ramp,
            if_current: None,
            take_over: self.takes_over,
        }
    }

    pub(super) fn decide(&mut self, node: u16, request: DeploymentRequest) -> Result<Build, Failure> {
        ask(&mut self.sim, node, |node| async move { node.deployments().decide(request).await })
    }

    /// Requests the activation of a new build. Every few milliseconds until the answer, `watch` gets the nodes that have
    /// tried to load the build. The first of them is `node`, which reads the bundle before it asks for a decision.
    pub(super) fn watch(
        &mut self,
        node: u16,
        (build, ramp): (u64, Option<u8>),
        mut watch: impl FnMut(&mut Sim, &[u16]),
    ) -> Build {
        let (request, until) = (self.activation(node, build, ramp), self.sim.now() + SOON);
        let deployments = self.sim.node(node).expect("the asked node runs").deployments();
        let begun_ms = self.sim.node(node).expect("the asked node runs").unix_time().0;
        let mut deciding = pin!(deployments.decide(request));
        loop {
            if let Some(decided) = deciding.as_mut().now_or_never() {
                let decided = decided.expect("the activation of a valid build is accepted");
                // Another node may have read its own clock.
                let is_recent = decided.activated_ms.abs_diff(begun_ms) < 3_600_000;
                assert!(is_recent, "a request at {begun_ms} ms has activated {decided:?}");
                return decided;
            }
            assert!(self.sim.now() < until, "the request to activate build {build} has no answer");
            self.sim.advance(Duration::from_millis(5));
            let attempts = self.attempts(build);
            watch(&mut self.sim, &attempts);
        }
    }

    /// Deploys a build that all nodes can load, and waits until they know the outcome.
    pub(super) fn deploy(&mut self, node: u16, build: u64, ramp: Option<u8>) -> Build {
        let request = self.activation(node, build, ramp);
        let deployed = self.decide(node, request).expect("the activation of a valid build is accepted");
        let expected = match ramp {
            None => BuildState::Current,
            Some(0) => BuildState::Inactive,
            Some(_) => BuildState::Ramping,
        };
        assert_eq!(deployed.state, expected, "build {build} after its activation");
        self.agree();
        deployed
    }

    /// Makes a loaded build the current one, and waits until all nodes know it.
    pub(super) fn promote(&mut self, node: u16, build: &Build) {
        self.expect_soon("a loaded build can be promoted", |cluster| {
            cluster.decide(node, DeploymentRequest::Promote { build: build.build_id.clone() }).is_ok()
        });
        self.agree();
    }

    /// The reasons why a build cannot be pruned.
    pub(super) fn needs(&mut self, node: u16, build: &Build) -> Vec<String> {
        let id = build.build_id.clone();
        let needs =
            ask(&mut self.sim, node, |node| async move { node.deployments().why_not_pruned(&id).await });
        needs.expect("a build that is needed exists")
    }

    /// Repeats a call without arguments until it succeeds.
    pub(super) fn answer<T: DeserializeOwned>(&mut self, node: u16, address: &str, method: &str) -> T {
        let answer = insist(&mut self.sim, node, &call_of(address, method));
        codec::decode::<T>(&answer).expect("the answer has the expected form")
    }

    pub(super) fn attempts(&self, build: u64) -> Vec<u16> {
        self.loads.lock().attempts.get(&build).cloned().unwrap_or_default()
    }

    /// Waits until the running nodes know the same decision, and know that of each other.
    pub(super) fn agree(&mut self) {
        let agree = |sim: &Sim| {
            let mut decisions = Vec::new();
            for (_, node) in sim.running() {
                decisions.extend(node.view().active().map(|(_, member)| member.decision));
            }
            decisions.windows(2).all(|pair| pair[0] == pair[1])
        };
        // A node announces a decision a moment after it has learned it.
        self.sim.advance(Duration::from_millis(10));
        assert!(self.sim.run_until(SOON, agree), "the nodes do not learn the last decision");
    }

    /// The builds, the newest first. If the deployment actor does not answer, those that the node knows.
    pub(super) fn builds(&mut self, node: u16) -> Vec<Build> {
        ask(&mut self.sim, node, |node| async move {
            let deployments = node.deployments();
            deployments.list().await.unwrap_or_else(|_| deployments.known())
        })
    }

    /// The state of a build, or `None` if it is pruned.
    pub(super) fn state(&mut self, node: u16, build: &Build) -> Option<BuildState> {
        let listed = self.builds(node);
        listed.iter().find(|listed| listed.build_id == build.build_id).map(|listed| listed.state)
    }

    /// Runs a cart. Returns the build that has run it.
    pub(super) fn run(&mut self, node: u16, cart: &str) -> u64 {
        self.answer::<(u64, u64)>(node, &format!("cart/{cart}"), "run").1
    }

    /// Lets time pass until a condition holds.
    pub(super) fn expect_soon(&mut self, promise: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        let until = self.sim.now() + SOON;
        while !holds(self) {
            assert!(self.sim.now() < until, "not within {SOON:?}: {promise}");
            self.sim.advance(Duration::from_millis(250));
        }
    }
}
