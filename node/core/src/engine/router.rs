//! Routes calls: to this node, to another node, or to a queue.
//!
//! Until a call ends it is in one of three states: *parked* if it cannot be delivered or sent yet, *pending*
//! if it was sent to another node, or *delivered* to an activation here. A pending call is parked again only
//! if it certainly did not run, because it did not leave this node or was redirected. If its connection
//! breaks after it was sent, the call ends as `Unknown`. If the call still waits in the send queue at its
//! deadline, it is removed and ends as `NotDelivered`.
//!
//! If two nodes cannot reach each other but a third one can reach both, the call is sent through the third.
//! That node treats the call as its own and returns the answer. So a relayed call ends as `NotDelivered` only
//! if it certainly did not run, like any other call.
//!
//! ```text
//!              no route, shard is moving           another node serves it
//!   Submit ──────► parked ◄────────────────────────► pending ──► Reply, Lost, deadline ─► Answer
//!      │             │ routing changed    redirect,
//!      └─────────────┴──► Deliver         unsent
//! ```

mod parked;
mod pending;
mod sending;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::BTreeMap;

use gritmesh_actor::Envelope;
use gritmesh_runtime::{Failure, FailureCode, Instant, NodeId, ShardId};
use gritmesh_sharding::{Route, Version};

use super::context::Context;
use super::effect::{Effect, Effects, Metric, Outbound, Report, Run};
use super::options::{Options, engine_of_shard};
use super::routed_call::{Caller, RoutedCall};
use super::routes::Routes;
use crate::admin::is_administrative;
use crate::shard::{Admission, Shard, Shards};
use crate::wire::ShardLocation;
use parked::{Parked, Reason};
use pending::Pending;
pub(crate) use pending::Sent;

/// The calls of one engine that cannot be delivered or sent yet, or that wait for another node's answer.
#[derive(Debug)]
pub(super) struct Router {
    /// Calls that were sent to other nodes and have no answer yet.
    pending: Pending,
    /// Calls that cannot be delivered or sent yet, for example because their shard has no leader.
    parked: Parked,
    /// The number of the last call to each peer. Peers use the numbers to detect duplicates.
    numbers: BTreeMap<NodeId, u64>,
}

impl Router {
    pub(super) const fn new(engine: u8) -> Self {
        Self { pending: Pending::new(engine), parked: Parked::new(), numbers: BTreeMap::new() }
    }

    pub(super) fn route(&mut self, call: RoutedCall, shards: &mut Shards, context: &mut Context<'_>) {
        let header = &call.envelope.header;
        let out = &mut *context.out;
        if header.deadline <= context.now {
            return refuse(call, FailureCode::NotDelivered, "the deadline passed on the way", out);
        }
        let Some(routes) = context.shared.routes.clone() else {
            return self.park(call, Reason::NoCluster, context);
        };
        match routes.route(header) {
            Route::Unhosted { actor_type } => {
                out.push(Effect::Count(Metric::UnknownType { actor_type: actor_type.clone() }));
                let detail = format!("no node of the cluster hosts actor type `{actor_type}`");
                refuse(call, FailureCode::UnknownType, detail, out);
            }
            Route::Node { shard, .. } | Route::NoLeader { shard } if routes.cut_off.contains(&shard) => {
                let detail = format!("too few replicas of shard {shard} can be reached");
                refuse(call, FailureCode::NoQuorum, detail, out);
            }
            Route::NoLeader { shard } => self.park(call, Reason::NoLeader(shard), context),
            Route::Node { node, shard, version } if node == context.shared.options.me => {
                self.deliver(call, (shard, version), &routes, shards, context);
            }
            Route::Node { node, shard, version } => match call.from {
                Some(caller) if !forwards(&call, caller, node, &routes) => {
                    redirect(caller, &routes, shard, Some(node), out);
                }
                _ => self.send(call, node, shard, version, context),
            },
        }
    }

    fn deliver(
        &mut self,
        mut call: RoutedCall,
        (shard, version): (ShardId, Version),
        routes: &Routes,
        shards: &mut Shards,
        context: &mut Context<'_>,
    ) {
        let Options { me, index, engines, .. } = context.shared.options;
        if usize::from(index) != engine_of_shard(shard, engines) {
            // The shard belongs to another engine. The call came here because the shard table was not known yet.
            return context.out.push(Effect::Pass { call, shard });
        }
        let here = shards.get_mut(&shard);
        let admission = here.map_or(Admission::Elsewhere, |here| admit(here, &mut call, context));
        match admission {
            Admission::Unpersisted => self.park(call, Reason::Unpersisted(shard), context),
            Admission::Deliver if is_administrative(&call.envelope.header.method) => {
                context.out.push(Run::Administer { shard, envelope: call.envelope });
            }
            Admission::Deliver => context.out.push(Effect::Deliver(call.envelope)),
            // The leader does not host the actor's type, so routing has selected this node as a host of the type.
            Admission::Elsewhere if routes.leader(shard) != Some(me) => {
                context.out.push(Effect::DeliverAsNonLeader { shard, envelope: call.envelope });
            }
            Admission::Elsewhere | Admission::Moving => {
                self.park(call, Reason::Moving(shard, version), context);
            }
        }
    }

    fn park(&mut self, call: RoutedCall, reason: Reason, context: &mut Context<'_>) {
        let limits = &context.shared.options.limits;
        if context.shared.is_draining && matches!(reason, Reason::NoLeader(_) | Reason::NoCluster) {
            return refuse(call, FailureCode::NotDelivered, "the node is shutting down", context.out);
        }
        if let Some(detail) = self.parked.why_full(&call, &limits.calls) {
            return refuse(call, FailureCode::Overloaded, detail, context.out);
        }
        let doubled = limits.engine.retry_min.saturating_mul(1 << call.attempts.min(5));
        let pause = doubled.min(limits.engine.retry_max);
        let pause = context.shared.options.sabotage.retry_pause(pause);
        self.parked.insert(call, reason, context.now + pause);
    }

    /// Reroutes all parked calls.
    pub(super) fn unpark(&mut self, shards: &mut Shards, context: &mut Context<'_>) {
        for call in self.parked.take_all() {
            self.route(call, shards, context);
        }
    }

    /// Reroutes the calls that were waiting for steps to reach the disk.
    pub(super) fn unpark_unpersisted(&mut self, shards: &mut Shards, context: &mut Context<'_>) {
        for call in self.parked.take_unpersisted() {
            self.route(call, shards, context);
        }
    }

    /// Parks a call that certainly did not reach the peer, so that it is rerouted.
    fn park_unsent(&mut self, sent: Sent, context: &mut Context<'_>) {
        self.park(count_attempt(sent.call), Reason::Unreachable(sent.to), context);
    }

    /// Handles a peer's answer to a call.
    pub(super) fn handle_answer(
        &mut self,
        slot: u64,
        result: Result<Vec<u8>, Failure>,
        context: &mut Context<'_>,
    ) {
        if let Some(sent) = self.pending.remove(slot) {
            let took = context.now.saturating_since(sent.since);
            context.out.push(Effect::Count(Metric::Called(took)));
            context.out.push(Effect::Answer(sent.call.envelope, result));
        }
    }

    /// Handles a redirect. The peer does not serve the shard, so the call did not run.
    pub(super) fn handle_redirect(&mut self, slot: u64, location: &ShardLocation, context: &mut Context<'_>) {
        let shard = ShardId(location.shard);
        let version = location.version();
        context.out.push(Effect::Report(Report::Learn { shard, version, leader: location.leader }));
        context.out.push(Effect::Count(Metric::Redirected));
        let Some(sent) = self.pending.remove(slot) else { return };
        let call = count_attempt(sent.call);
        if call.envelope.header.deadline <= context.now {
            // No node would run the call now, and sending it again would make its outcome unknown.
            let detail = "the call was redirected after its deadline";
            return refuse(call, FailureCode::NotDelivered, detail, context.out);
        }
        let (options, routes) = (&context.shared.options, context.shared.routes.as_ref());
        let known = routes.map_or(Version::ZERO, |routes| routes.version(shard));
        // Whether this node cannot reach the given node directly.
        let is_cut_off = |node| routes.is_some_and(|routes| routes.detours.contains_key(&node));
        match location.target_node() {
            Some(node)
                if node != options.me
                    && node != sent.to
                    && call.attempts <= options.limits.calls.redirects
                    && version >= known
                    && !(call.relayed && is_cut_off(node)) =>
            {
                self.send(call, node, shard, version, context);
            }
            _ => self.park(call, Reason::Moving(shard, known), context),
        }
    }

    /// Handles a call from a peer. If the peer knows a newer version of the shard, this node's routes are outdated, and
    /// this node may be the new leader. So unless it already serves the shard, it parks the call until the routes
    /// change.
    pub(super) fn handle_received(
        &mut self,
        call: RoutedCall,
        (shard, version): (ShardId, Version),
        shards: &mut Shards,
        context: &mut Context<'_>,
    ) {
        let routes = context.shared.routes.as_ref();
        let behind = routes.is_some_and(|routes| routes.version(shard) < version);
        if behind && !shards.get(&shard).is_some_and(|here| here.serves()) {
            return self.park(call, Reason::Moving(shard, version), context);
        }
        self.route(call, shards, context);
    }

    /// Handles a call that the network rejected. Ends the call with `failure`, or reroutes the call if
    /// `failure` is `None`.
    pub(super) fn handle_not_sent(&mut self, slot: u64, failure: Option<Failure>, context: &mut Context<'_>) {
        let Some(sent) = self.pending.remove(slot) else { return };
        match failure {
            Some(failure) => context.out.push(Effect::Answer(sent.call.envelope, Err(failure))),
            None => self.park_unsent(sent, context),
        }
    }

    /// Handles the loss of the connection to a peer, or the report that the peer is dead. Calls in `unsent`
    /// did not reach the peer and are rerouted. The other calls to the peer end as `Unknown`.
    pub(super) fn handle_lost(&mut self, peer: NodeId, unsent: &[u64], context: &mut Context<'_>) {
        context.shared.handle_lost(peer);
        for slot in unsent {
            if let Some(sent) = self.pending.remove(*slot) {
                self.park_unsent(sent, context);
            }
        }
        for sent in self.pending.remove_peer(peer) {
            let detail = format!("the connection to node {} broke before the answer came", peer.short());
            let code = context.shared.options.sabotage.code_of_lost_call(FailureCode::Unknown);
            refuse(sent.call, code, detail, context.out);
        }
    }

    /// Ends calls whose deadline has passed, and retries parked calls whose backoff is over.
    pub(super) fn handle_tick(&mut self, shards: &mut Shards, context: &mut Context<'_>) {
        let mut expired: BTreeMap<NodeId, Vec<(u64, Envelope)>> = BTreeMap::new();
        for (slot, sent) in self.pending.expire(context.now) {
            expired.entry(sent.to).or_default().push((slot, sent.call.envelope));
        }
        context.out.extend(expired.into_iter().map(|(to, calls)| Effect::Expire { to, calls }));
        let (expired, again) = self.parked.take_due(context.now);
        for (call, reason) in expired {
            refuse(call, FailureCode::NotDelivered, reason.to_string(), context.out);
        }
        for call in again {
            self.route(count_attempt(call), shards, context);
        }
    }

    /// Ends all calls.
    pub(super) fn stop(&mut self, why: &str, out: &mut Effects) {
        for sent in self.pending.remove_all() {
            refuse(sent.call, FailureCode::Unknown, "the node stopped before the answer came", out);
        }
        for call in self.parked.take_all() {
            refuse(call, FailureCode::NotDelivered, why, out);
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.pending.next_deadline().into_iter().chain(self.parked.next_deadline()).min()
    }

    /// Calls to other nodes that have no answer yet.
    pub(super) const fn pending(&self) -> &Pending {
        &self.pending
    }

    /// The number of calls that cannot be delivered or sent yet.
    pub(super) const fn parked(&self) -> usize {
        self.parked.len()
    }
}

/// Asks a shard whether it takes a call now. An actor that keeps writing always has steps that are not on the disk. So an
/// administrative call waits only for the steps that were in the log when it arrived.
fn admit(shard: &mut Shard, call: &mut RoutedCall, context: &mut Context<'_>) -> Admission {
    let admission = shard.admit(&call.envelope.header, context);
    if admission != Admission::Unpersisted || !is_administrative(&call.envelope.header.method) {
        return admission;
    }
    let report = shard.report(None);
    let has_waited = call.awaited.is_some_and(|awaited| awaited <= report.persisted);
    call.awaited.get_or_insert(report.status.last);
    if has_waited { Admission::Deliver } else { admission }
}

fn count_attempt(call: RoutedCall) -> RoutedCall {
    RoutedCall { attempts: call.attempts + 1, ..call }
}

/// Whether this node forwards a peer's call instead of redirecting the peer. A one-way message is always
/// forwarded, because no caller waits to follow a redirect. A relayed call is forwarded only if this node
/// reaches the destination directly, so at most one relay is between caller and destination.
fn forwards(call: &RoutedCall, caller: Caller, node: NodeId, routes: &Routes) -> bool {
    let reaches = node != caller.peer && !routes.detours.contains_key(&node);
    call.envelope.header.one_way || call.relayed && reaches
}

fn refuse(call: RoutedCall, code: FailureCode, detail: impl Into<String>, out: &mut Effects) {
    out.push(Effect::Answer(call.envelope, Err(Failure::new(code, detail))));
}

fn redirect(caller: Caller, routes: &Routes, shard: ShardId, node: Option<NodeId>, out: &mut Effects) {
    let Version { term, epoch } = routes.version(shard);
    let location = ShardLocation { shard: shard.0, term, epoch: epoch.0, leader: routes.leader(shard), node };
    out.push(Outbound::Redirect { to: caller, location });
}
