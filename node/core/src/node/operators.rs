//! The methods of a node for operators: commands, and the status of nodes and of the cluster.

use std::time::Duration;

use gritmesh_actor::{DELETE, MIGRATE, codec};
use gritmesh_runtime::{ActorAddress, Failure, NodeId};
use serde::de::DeserializeOwned;

use super::cluster_view::shards;
use super::{
    DynamicCall, Node, administration, all_nodes, any_node, disk_usage, gauges, leaving, readiness, report,
    requests, search, stored, stuck,
};
use crate::admin::{self, ActorCommand, ActorQuery};
use crate::engine::ReplicaReport;
use crate::expression::Expression;
use crate::requests::{NodeAnswer, NodeRequest, NodeRequestError};
use crate::status::{
    ActorStatus, ClusterStatus, DeadLetterStatus, DiskUsage, ExcessPage, FoundPage, Location, NodeReport,
    Readiness, RedundancyStatus, ReminderPage, ReminderQuery, ShardStatus, StoredPage, StoredQuery,
    StuckPage, StuckQuery, UpgradeStatus,
};

impl Node {
    /// Whether this node can receive work. If not, the answer contains the conditions that it is waiting for.
    pub fn readiness(&self) -> Readiness {
        readiness::check(self)
    }

    /// Whether this node can receive work.
    pub fn is_ready(&self) -> bool {
        readiness::is_ready(self)
    }

    /// The cluster as this node sees it.
    pub fn cluster_status(&self) -> ClusterStatus {
        report::cluster(self)
    }

    /// Returns the cluster as this node sees it, with the progress of drains. In the view, a draining node looks like
    /// one that is configured to take no shards. So nodes of both kinds are asked for their progress.
    pub async fn cluster_status_asked(&self, timeout: Duration) -> ClusterStatus {
        all_nodes::cluster_status(self, timeout).await
    }

    /// The status of this node.
    pub fn report(&self) -> NodeReport {
        report::own(self)
    }

    /// The status of any node.
    ///
    /// # Errors
    /// If the node cannot be reached, does not answer in time, or refuses the request.
    pub async fn report_of(&self, node: NodeId, timeout: Duration) -> Result<NodeReport, NodeRequestError> {
        any_node::report_of(self, node, timeout).await
    }

    /// All shards, as this node knows them.
    pub fn shard_statuses(&self) -> Vec<ShardStatus> {
        report::all_shards(self)
    }

    /// The number of shards without a live leader, as far as this node knows.
    pub fn shards_without_leader(&self) -> usize {
        let (routes, members) = (self.cluster.routes(), self.cluster.members());
        let shards = shards(&routes);
        shards.len() - readiness::count_led(&members.members, shards)
    }

    /// The number of shards; 0 until the first shard table has arrived.
    pub fn shard_count(&self) -> usize {
        shards(&self.cluster.routes()).len()
    }

    /// The state of every replica on this node, for debugging.
    #[doc(hidden)]
    pub fn replicas(&self) -> Vec<ReplicaReport> {
        self.machines.replicas()
    }

    /// The node that hosts an actor, as far as this node knows. `None` if no node serves the actor now.
    pub fn locate(&self, address: &ActorAddress) -> Option<Location> {
        report::locate(self, address)
    }

    /// Lists the actors in memory on this node, optionally only those of one type. Also returns their total number,
    /// regardless of type. The list has at most `limit` entries, and fits into one envelope.
    pub fn actors(&self, actor_type: Option<&str>, limit: usize) -> (Vec<ActorStatus>, usize) {
        report::actors(self, actor_type, limit)
    }

    /// Like [`Self::actors`], but for the given node.
    ///
    /// # Errors
    /// If the node cannot be reached, does not answer in time, or refuses the request.
    pub async fn actors_of(
        &self,
        node: NodeId,
        actor_type: Option<&str>,
        limit: usize,
        timeout: Duration,
    ) -> Result<(Vec<ActorStatus>, u64), NodeRequestError> {
        let request =
            NodeRequest::Actors { actor_type: actor_type.map(str::to_owned), limit: bounded(limit) };
        let actors = |answer| match answer {
            NodeAnswer::Actors { actors, total } => Some((actors, total)),
            _ => None,
        };
        any_node::ask_for(self, node, request, timeout, actors).await
    }

    /// Whether a node has an actor in memory.
    ///
    /// # Errors
    /// If the node cannot be reached, does not answer in time, or refuses the request.
    pub async fn in_memory_of(
        &self,
        node: NodeId,
        actor: &ActorAddress,
        timeout: Duration,
    ) -> Result<bool, NodeRequestError> {
        let request = NodeRequest::InMemory { actor: actor.as_key().to_owned() };
        let is_here = |answer| if let NodeAnswer::InMemory(is_here) = answer { Some(is_here) } else { None };
        any_node::ask_for(self, node, request, timeout, is_here).await
    }

    /// The stored actors of the shards that this node leads. The page has at most `limit` entries, and fewer
    /// if they would be too large for one envelope.
    pub fn stored(&self, query: &StoredQuery, limit: usize) -> StoredPage {
        stored::page(self, query, limit)
    }

    /// Like [`Self::stored`], but for the shards that the given node leads.
    ///
    /// # Errors
    /// If the node cannot be reached, does not answer in time, or refuses the request.
    pub async fn stored_of(
        &self,
        node: NodeId,
        query: &StoredQuery,
        limit: usize,
        timeout: Duration,
    ) -> Result<StoredPage, NodeRequestError> {
        let request = NodeRequest::Stored { query: query.clone(), limit: bounded(limit) };
        let page = |answer| if let NodeAnswer::Stored(page) = answer { Some(page) } else { None };
        any_node::ask_for(self, node, request, timeout, page).await
    }

    /// The stored actors that match an expression, in the shards that this node leads. The page has at most
    /// `limit` entries, and fits into one answer.
    pub async fn find(&self, query: &StoredQuery, expression: &Expression, limit: usize) -> FoundPage {
        search::page(self, query, expression, limit).await
    }

    /// Like [`Self::find`], but for the shards that the given node leads.
    ///
    /// # Errors
    /// If the node cannot be reached, does not answer in time, or refuses the request.
    pub async fn find_of(
        &self,
        node: NodeId,
        query: &StoredQuery,
        expression: &Expression,
        limit: usize,
        timeout: Duration,
    ) -> Result<FoundPage, NodeRequestError> {
        requests::refuse_older(self, node, "expressions")?;
        let (query, expression) = (query.clone(), expression.text().to_owned());
        let request = NodeRequest::Find { query, expression, limit: bounded(limit) };
        let page = |answer| if let NodeAnswer::Found(page) = answer { Some(page) } else { None };
        any_node::ask_for(self, node, request, timeout, page).await
    }

    /// The reminders of durable actors in the shards that `node` leads. `node` may be this node. The page has at most
    /// `limit` entries, and fewer if they would be too large for one answer.
    ///
    /// # Errors
    /// If the node cannot be reached, does not answer in time, refuses the request, or cannot read a reminder.
    pub async fn reminders_of(
        &self,
        node: NodeId,
        query: &ReminderQuery,
        limit: usize,
        timeout: Duration,
    ) -> Result<ReminderPage, NodeRequestError> {
        requests::refuse_older(self, node, "this request")?;
        let request = NodeRequest::Reminders { query: query.clone(), limit: bounded(limit) };
        let page = |answer| if let NodeAnswer::Reminders(page) = answer { Some(page) } else { None };
        any_node::ask_for(self, node, request, timeout, page).await.map_err(requests::translated)
    }

    /// Stuck work in the shards that `node` leads, oldest first. `node` may be this node. The page has at most `limit`
    /// entries, and fewer if they would be too large for one answer.
    ///
    /// # Errors
    /// If the node cannot be reached, does not answer in time, or refuses the request.
    pub async fn stuck_of(
        &self,
        node: NodeId,
        query: &StuckQuery,
        limit: usize,
        timeout: Duration,
    ) -> Result<StuckPage, NodeRequestError> {
        let request = stuck::request(self, node, query, bounded(limit))?;
        any_node::ask_for(self, node, request, timeout, stuck::read_answer).await
    }

    /// How the space on this node's disk is used. The measurement takes up to a second.
    pub async fn disk_usage(&self) -> DiskUsage {
        disk_usage::measure(self).await
    }

    /// Like [`Self::disk_usage`], but for another node.
    ///
    /// # Errors
    /// If the node cannot be reached, does not answer in time, or has an earlier release.
    pub async fn disk_usage_of(
        &self,
        node: NodeId,
        timeout: Duration,
    ) -> Result<DiskUsage, NodeRequestError> {
        requests::refuse_older(self, node, "this request")?;
        let usage = |answer| if let NodeAnswer::Disk(usage) = answer { Some(usage) } else { None };
        any_node::ask_for(self, node, NodeRequest::Disk, timeout, usage).await
    }

    /// The actors whose histories a cut would shorten now, in the shards that `node` leads. `node` may be this node.
    ///
    /// # Errors
    /// If the node cannot be reached, does not answer in time, has an earlier release, or cannot read a history.
    pub async fn excess_of(
        &self,
        node: NodeId,
        query: &StoredQuery,
        limit: usize,
        timeout: Duration,
    ) -> Result<ExcessPage, NodeRequestError> {
        requests::refuse_older(self, node, "this request")?;
        let request = NodeRequest::Excess { query: query.clone(), limit: bounded(limit) };
        let page = |answer| if let NodeAnswer::Excess(page) = answer { Some(page) } else { None };
        any_node::ask_for(self, node, request, timeout, page).await.map_err(requests::translated)
    }

    /// Asks the leader of a durable actor's shard about the actor. Each [`ActorQuery`] names the type of its
    /// answer.
    ///
    /// # Errors
    /// [`NotFound`](gritmesh_runtime::FailureCode::NotFound) if the actor has no such step or message. Another failure if the
    /// leader cannot answer in time.
    pub async fn ask_about<T: DeserializeOwned>(
        &self,
        actor: &ActorAddress,
        query: ActorQuery,
        timeout: Option<Duration>,
    ) -> Result<T, Failure> {
        admin::read(&administration::ask(self, actor, &query, timeout).await?)
    }

    /// Executes a command for a durable actor on the leader of its shard.
    ///
    /// # Errors
    /// [`NotFound`](gritmesh_runtime::FailureCode::NotFound) if the actor has no such message. Another failure if the command
    /// is not committed in time.
    pub async fn administer(&self, actor: &ActorAddress, command: ActorCommand) -> Result<(), Failure> {
        administration::command(self, actor, &command, None).await
    }

    /// Migrates the stored state of a durable actor to the newest version of its type. Returns whether the
    /// stored state has changed, and its version.
    ///
    /// # Errors
    /// If the state cannot be migrated.
    pub async fn migrate(&self, actor: &ActorAddress) -> Result<(bool, u32), Failure> {
        let (address, method) = (actor.clone(), MIGRATE.to_owned());
        let arguments = codec::encode_no_arguments();
        let call = DynamicCall { address, method, arguments, timeout: None, key: None, principal: None };
        admin::read(&self.call_dynamic(call).await?)
    }

    /// Deletes a durable actor: its state, its reminders and its history. Messages that it has sent are still
    /// delivered. The next call reaches a new actor with the same address.
    ///
    /// # Errors
    /// If the actor cannot be loaded, or the deletion is not committed in time.
    pub async fn delete(&self, actor: &ActorAddress) -> Result<(), Failure> {
        let (address, method) = (actor.clone(), DELETE.to_owned());
        let arguments = codec::encode_no_arguments();
        let call = DynamicCall { address, method, arguments, timeout: None, key: None, principal: None };
        self.call_dynamic(call).await.map(drop)
    }

    /// Messages that failed permanently on this node, newest first.
    pub fn dead_letters(&self, limit: usize) -> Vec<DeadLetterStatus> {
        self.dead_letters.newest(limit)
    }

    /// The number of calls that this node has sent to others, or that wait here for a node to serve their shard.
    pub fn calls_under_way(&self) -> usize {
        let (pending, parked) = self.machines.waiting_calls();
        pending + parked
    }

    /// The metrics of this node in the text format of Prometheus.
    pub fn metrics_text(&self) -> String {
        gauges::text(self)
    }

    /// Tells a node to hand over all of its shards. Returns when the drain has started.
    ///
    /// # Errors
    /// If the node does not answer in time. Unless the drain is `forced`, also if no other node could take over.
    pub async fn drain_node(
        &self,
        node: NodeId,
        forced: bool,
        timeout: Duration,
    ) -> Result<(), NodeRequestError> {
        any_node::command(self, node, NodeRequest::Drain { forced }, timeout).await
    }

    /// Cancels the drain of a node. The node accepts shards again.
    ///
    /// # Errors
    /// If the node does not answer in time, or is about to stop.
    pub async fn undrain_node(&self, node: NodeId, timeout: Duration) -> Result<(), NodeRequestError> {
        any_node::command(self, node, NodeRequest::Undrain, timeout).await
    }

    /// Removes a member from the view of every node. The member must be down or have left. Returns the names of the
    /// nodes that did not confirm the removal. These nodes still show the member for some time.
    ///
    /// # Errors
    /// If this node does not know such a member, or if any node considers the member alive. If only another node does,
    /// some nodes have forgotten the member, and the error is [`NodeRequestError::PartlyDone`].
    pub async fn forget_member(
        &self,
        node: NodeId,
        timeout: Duration,
    ) -> Result<Vec<String>, NodeRequestError> {
        all_nodes::forget(self, node, timeout).await
    }

    /// Whether every shard and every large object has all its copies. `timeout` limits the wait for each node's answer.
    pub async fn redundancy(&self, timeout: Duration) -> RedundancyStatus {
        all_nodes::redundancy(self, timeout).await
    }

    /// Finalizes an upgrade of Gritmesh: lets all shards use the format of the release that all nodes run now. Nodes
    /// with an older release can no longer hold these shards. With `dry_run`, only counts the shards.
    ///
    /// # Errors
    /// If a member runs an older release.
    pub async fn finalize_upgrade(
        &self,
        dry_run: bool,
        timeout: Duration,
    ) -> Result<UpgradeStatus, NodeRequestError> {
        all_nodes::finalize_upgrade(self, dry_run, timeout).await
    }

    /// Moves all shards and pieces of large objects to other nodes. Calls are still routed. Returns true when none is
    /// left, and false if no other node can take one or the drain ends early. A transfer may hang, so set a timeout.
    pub async fn drain(&self) -> bool {
        leaving::drain(self).await
    }

    /// Like [`Self::drain`], but the node keeps its pieces, and its replica of a shard if the others form a majority.
    pub async fn prepare_stop(&self) {
        leaving::prepare_stop(self).await;
    }

    /// Whether callers should prefer another node, because this one drains or is about to stop.
    pub fn is_winding_down(&self) -> bool {
        self.lifecycle.is_draining() || self.lifecycle.is_stop_announced()
    }

    /// Reports this node as not ready from now on. It still handles the calls that it receives.
    pub fn announce_stop(&self) {
        self.lifecycle.announce_stop();
    }

    /// Announces that this node leaves the cluster, and waits until the announcement is sent.
    pub async fn leave(&self) {
        leaving::leave(self).await;
    }

    /// Stops the node: removes all actors from memory without running their code, as a crash does. All pending calls
    /// fail. This also breaks the reference cycles between the node and its actors and callers. Without it, the node is
    /// never dropped.
    pub fn stop(&self) {
        leaving::stop(self);
    }
}

/// Converts a limit to the type that requests use.
fn bounded(limit: usize) -> u32 {
    u32::try_from(limit).unwrap_or(u32::MAX)
}
