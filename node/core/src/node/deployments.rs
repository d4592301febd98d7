//! Deployments on this node: requests of operators, and answers to other nodes. [`crate::deployments`] explains the
//! design.
//!
//! [`follow`] learns decisions and loads bundles, and [`rounds`] completes activations and prunes builds. [`report`]
//! asks other nodes, and [`survey`] and [`stored_work`] find the work that needs a build by a [`search`] of all shards.
//! [`direct_call`] calls a given build. [`awaited`] names the decisions and builds that a starting node still lacks.

pub(super) mod awaited;
pub(super) mod builds_here;
mod bundles;
mod direct_call;
mod follow;
mod report;
mod rounds;
mod search;
mod stored_work;
mod survey;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::fmt;
use std::sync::Arc;

use gritmesh_actor::{Actor, codec};
use gritmesh_deployment::{
    Build, BuildState, BuildTable, DeploymentError, DeploymentEvent, DeploymentRequest, DeploymentSurvey,
};
use gritmesh_runtime::{Failure, FailureCode, NodeId};

use super::{DynamicCall, Node};
use crate::deployments::{DeploymentActor, decider_of};
use crate::requests::NodeAnswer;
pub(super) use report::served_terms;
pub(super) use rounds::look;
use survey::Unloaded;

/// Deploys builds to the cluster of a node. Cheap to clone.
#[derive(Clone)]
pub struct Deployments {
    node: Arc<Node>,
}

impl Deployments {
    pub(super) const fn new(node: Arc<Node>) -> Self {
        Self { node }
    }

    /// Stores a bundle in the cluster. Returns its hash, for [`DeploymentRequest::Activate`]. A bundle that is not
    /// activated expires after a day.
    ///
    /// # Errors
    /// If the bundle is too large, or cannot be stored now.
    pub async fn store(&self, bundle: Vec<u8>) -> Result<String, Failure> {
        bundles::store(&self.node, &bundle).await
    }

    /// Requests a change, and waits until all responsive nodes know the decision. A request to activate a build
    /// also waits until the nodes have loaded the build, but at most for a minute. After that, the cluster
    /// continues by itself, and the returned build has the state `Fetching` or `Verifying`. If the nodes cannot
    /// load the build, its state is `Failed`.
    ///
    /// Activating a build that already loads or runs changes nothing, and neither does promoting the current build.
    /// So use `Ramp` to raise a share, and `Rollback` to end a ramp.
    ///
    /// # Errors
    /// If the request is refused: [`DeploymentError::of`](gritmesh_deployment::DeploymentError::of) returns
    /// the reason. If the bundle is invalid, or if the deployment actor does not answer. With the code `Unknown` if a build
    /// is activated, but its bundle may still expire.
    pub async fn decide(&self, request: DeploymentRequest) -> Result<Build, Failure> {
        self.decide_with(request, Unloaded::MayGo).await
    }

    async fn decide_with(&self, request: DeploymentRequest, unloaded: Unloaded) -> Result<Build, Failure> {
        let (request, survey) = self.prepare(request, unloaded).await?;
        let is_activation = matches!(request, DeploymentRequest::Activate { .. });
        let build = rounds::decide(&self.node, DeploymentEvent::Requested(request, survey)).await?;
        rounds::begin(&self.node);
        if is_activation {
            bundles::pin(&self.node, &build.object).await?;
        }
        Ok(self.end_of_load(build).await)
    }

    /// Deletes a build that nothing needs. Without `build`, deletes all drained and failed builds. With
    /// `dry_run`, only returns them.
    ///
    /// # Errors
    /// If the given build does not exist or is needed, or if the deployment actor does not answer. If some builds are
    /// already deleted by then, the code is [`Unknown`](gritmesh_runtime::FailureCode::Unknown), and the detail names them.
    pub async fn prune(&self, build: Option<String>, dry_run: bool) -> Result<Vec<Build>, Failure> {
        if build.is_some() {
            return Ok(vec![self.decide(DeploymentRequest::Prune { build, dry_run }).await?]);
        }
        let (mut over, mut pruned) = (self.list().await?, Vec::new());
        over.retain(|build| matches!(build.state, BuildState::Drained | BuildState::Failed));
        for build in over {
            let request = DeploymentRequest::Prune { build: Some(build.build_id), dry_run };
            match self.decide_with(request, Unloaded::Stays).await {
                Ok(build) => pruned.push(build),
                Err(failure) if is_needed_or_gone(&failure) => {}
                Err(failure) if dry_run || pruned.is_empty() => return Err(failure),
                Err(failure) => return Err(pruned_in_part(&pruned, &failure)),
            }
        }
        Ok(pruned)
    }

    /// Lists all builds, the newest first. The list shows every decision that was made before the call.
    ///
    /// # Errors
    /// If the deployment actor does not answer.
    pub async fn list(&self) -> Result<Vec<Build>, Failure> {
        self.refresh().await?;
        Ok(self.known())
    }

    /// Lists the builds in this node's copy of the build table, the newest first. The copy may be outdated.
    pub fn known(&self) -> Vec<Build> {
        let table = self.node.hosting.builds.table();
        table.builds().rev().map(|build| build.build.clone()).collect()
    }

    /// The build with this id or hash.
    ///
    /// # Errors
    /// [`NotFound`](gritmesh_runtime::FailureCode::NotFound) if there is no such build. Another code if the
    /// deployment actor does not answer.
    pub async fn describe(&self, build: &str) -> Result<Build, Failure> {
        self.refresh().await?;
        let table = self.node.hosting.builds.table();
        Ok(table.find(build)?.build.clone())
    }

    /// The reasons why a build cannot be pruned. Empty if nothing needs the build.
    ///
    /// # Errors
    /// [`NotFound`](gritmesh_runtime::FailureCode::NotFound) if there is no such build.
    pub async fn why_not_pruned(&self, build: &str) -> Result<Vec<String>, Failure> {
        let table = self.table().await;
        Ok(survey::why_needed(&self.node, table.find(build)?, Unloaded::Stays).await)
    }

    /// Calls an actor with the code of a given build, even if another build normally runs the actor. Returns the answer
    /// in MessagePack.
    ///
    /// A volatile actor begins with a new state, which is dropped after the call. A durable actor runs only queries.
    /// They see its stored state, and only the node that leads the actor answers them.
    ///
    /// # Errors
    /// [`NotFound`](gritmesh_runtime::FailureCode::NotFound) if this node does not know the build, `NotDelivered` if it
    /// has not loaded the build or does not lead the actor, and all failures of other calls.
    pub async fn call(&self, build: &str, call: DynamicCall) -> Result<Vec<u8>, Failure> {
        let table = self.node.hosting.builds.table();
        direct_call::run(&self.node, table.find(build)?, call).await
    }

    /// Brings this node's copy of the build table up to date.
    async fn refresh(&self) -> Result<(), Failure> {
        let decider = decider_of(Arc::<Node>::clone(&self.node));
        let table = decider.table().await.map_err(|error| {
            Failure::new(error.code(), format!("the table of builds cannot be read: {error}"))
        })?;
        follow::learn(&self.node, table);
        Ok(())
    }

    /// Fetches the build table from the deployment actor. If that actor does not answer, returns this node's copy.
    async fn table(&self) -> Arc<BuildTable> {
        if let Err(error) = self.refresh().await {
            tracing::debug!(%error, "the deployment actor did not answer");
        }
        self.node.hosting.builds.table()
    }

    /// Collects the facts that the deployment actor needs to decide a request, and adds them to the request.
    async fn prepare(
        &self,
        mut request: DeploymentRequest,
        unloaded: Unloaded,
    ) -> Result<(DeploymentRequest, DeploymentSurvey), Failure> {
        let (node, mut survey) = (&self.node, DeploymentSurvey::default());
        match &mut request {
            DeploymentRequest::Activate { object, types, schema, .. } => {
                let loaded = follow::loaded(node, object).await?;
                (*types, *schema) = (loaded.names(), loaded.schema_hash());
                survey.native = types.iter().filter(|name| survey::is_native(node, name)).cloned().collect();
                let table = node.hosting.builds.table();
                survey.own_types = table.count_own_types(node.hosting.types().native().names(), types);
            }
            DeploymentRequest::Rollback { name, force: false } => {
                let table = self.table().await;
                survey.counted_for = Some(table.rolled_back_ids(name)?);
                if let Some((earlier, newer)) = table.rolled_back(name)? {
                    survey.unreadable = survey::unreadable(node, earlier, newer).await?;
                }
            }
            DeploymentRequest::Prune { build: Some(build), .. } => {
                let table = self.table().await;
                let build = table.find(build)?;
                let needs = survey::why_needed(node, build, unloaded).await;
                survey.needs.insert(build.build.build_id.clone(), needs);
            }
            DeploymentRequest::Rollback { .. }
            | DeploymentRequest::Ramp { .. }
            | DeploymentRequest::Promote { .. }
            | DeploymentRequest::Prune { .. } => {}
        }
        Ok((request, survey))
    }

    /// Waits until the nodes have loaded a build, or cannot load it. Returns its last known state.
    async fn end_of_load(&self, build: Build) -> Build {
        let (environment, limits) = (&self.node.environment, self.node.options.limits.deployments);
        let until = environment.clock.now() + limits.activation;
        loop {
            let table = self.node.hosting.builds.table();
            let Ok(found) = table.find(&build.build_id) else { return build };
            if !builds_here::is_loading(found) || environment.clock.now() >= until {
                return found.build.clone();
            }
            environment.spawn.sleep_until(environment.clock.now() + limits.ask_every).await;
        }
    }
}

impl fmt::Debug for Deployments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Deployments").finish_non_exhaustive()
    }
}

/// Whether a request to prune has failed only because work needs the build, or because the build is already pruned.
fn is_needed_or_gone(failure: &Failure) -> bool {
    failure.code == FailureCode::NotFound
        || matches!(DeploymentError::of(failure), Some(DeploymentError::Needed { .. }))
}

/// The failure of a request that has already pruned builds. The code of `cause` might say that nothing has changed.
fn pruned_in_part(pruned: &[Build], cause: &Failure) -> Failure {
    let ids: Vec<&str> = pruned.iter().map(|build| build.build_id.as_str()).collect();
    let detail = format!(
        "pruning has stopped, and can be repeated: {}. These builds are already removed: {}",
        cause.detail,
        ids.join(", ")
    );
    Failure::new(FailureCode::Unknown, detail)
}

/// Restores the deployed builds that this node knew before it stopped.
pub(super) fn start(node: &Node) {
    if node.hosting.actor_type(DeploymentActor::TYPE).is_some() {
        follow::restore(node);
    }
}

/// Reports on the deployed builds on this node. The asking node knows the decisions up to `decision`. If
/// this node is behind, it first learns the missing decisions.
pub(super) async fn answer(node: &Node, from: Option<NodeId>, decision: u64) -> NodeAnswer {
    if let Some(from) = from.filter(|_| decision > node.hosting.builds.decision()) {
        follow::follow(node, from).await;
        rounds::begin(node);
    }
    let report = codec::encode(&report::own(node, decision));
    NodeAnswer::Deployments(report.expect("texts and numbers can be encoded"))
}

/// Starts to fetch the newest build table, because an actor's step names a deployment decision that is unknown here.
pub(super) fn catch_up(node: &Node) {
    if node.hosting.builds.begin_to_ask() {
        let asking = node.machines.node();
        node.environment.spawn.spawn(Box::pin(async move {
            follow::catch_up(&asking).await;
            asking.hosting.builds.end_asking();
        }));
    }
}
