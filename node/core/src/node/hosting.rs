//! The actors that a node hosts: their types, the activations in memory, and the leases of their shards.

use std::any::{Any, TypeId};
use std::sync::Arc;

use gritmesh_actor::schema::Schema;
use gritmesh_actor::{
    ActivationPhase, ActorType, AnyActivation, Directory, Header, Host, Registry, ReleaseGuard,
};
use gritmesh_runtime::{ActorAddress, Epoch, Failure, FailureCode, Instant, NodeId, Rng, ShardId, Token};
use gritmesh_shard::ReleasedPeers;
use gritmesh_sharding::Route;
use parking_lot::Mutex;

use super::deployments::builds_here::BuildsHere;
use super::hosted_types::HostedTypes;
use super::paused_types::PausedTypes;
use crate::admin::is_administrative;
use crate::deployments::BuildMark;
use crate::engine::Routes;
use crate::leases::Leases;
use crate::metrics::Metrics;
use crate::requests::{LISTED_BYTES_MAX, Work};
use crate::status::ActorStatus;

pub(super) struct Hosting {
    types: HostedTypes,
    /// The deployed builds that this node has loaded.
    pub(super) builds: BuildsHere,
    directory: Directory,
    leases: Leases,
    /// Randomness for handlers.
    rng: Mutex<Rng>,
    metrics: Arc<Metrics>,
    pub(super) paused_types: PausedTypes,
    /// The actor that this node is asking to forget peers, with these peers.
    pub(super) released: Mutex<Option<(ActorAddress, ReleasedPeers)>>,
}

impl Hosting {
    pub(super) fn new(registry: Registry, builds: BuildsHere, rng: Rng, metrics: Arc<Metrics>) -> Self {
        Self {
            types: HostedTypes::new(registry),
            builds,
            directory: Directory::new(),
            leases: Leases::new(),
            rng: Mutex::new(rng),
            metrics,
            paused_types: PausedTypes::default(),
            released: Mutex::new(None),
        }
    }

    /// All types that this node hosts.
    pub(super) const fn types(&self) -> &HostedTypes {
        &self.types
    }

    /// A type that this node hosts. During the ramp of a newer build, returns the type of the old build.
    pub(super) fn actor_type(&self, name: &str) -> Option<Arc<dyn ActorType>> {
        self.types.current().registry.get(name).cloned()
    }

    /// The schema of the types that this node hosts.
    pub(super) fn schema(&self) -> Schema {
        self.types.current().registry.schema()
    }

    pub(super) fn resource(&self, of_type: TypeId) -> Option<Arc<dyn Any + Send + Sync>> {
        self.types.native().resource(of_type)
    }

    /// The type of an actor, if this node hosts it. Its code is that of the build that runs the actor.
    pub(super) fn type_of(&self, actor: &ActorAddress) -> Option<Arc<dyn ActorType>> {
        self.types.current().choose(actor).ok().cloned()
    }

    /// Identifies the deployed build whose code the actor runs now. `None` if the actor runs no deployed code.
    pub(super) fn mark_of(&self, actor: &ActorAddress) -> Option<BuildMark> {
        let types = self.types.current();
        if types.marks.is_empty() {
            return None;
        }
        let activation = self.directory.get(actor)?;
        types.mark(actor.actor_type(), activation.info())
    }

    /// Whether this node hosts the actor's type and the type is durable.
    pub(super) fn is_durable(&self, actor: &ActorAddress) -> bool {
        self.type_of(actor).is_some_and(|of_type| of_type.info().durable)
    }

    /// Whether this node hosts the actor's type and the method is internal.
    pub(super) fn is_internal(&self, actor: &ActorAddress, method: &str) -> bool {
        self.type_of(actor).is_some_and(|of_type| of_type.why_internal(method).is_some())
    }

    /// Whether this node's build can run the work. During a ramp, one of the two builds suffices, because the work names
    /// no actor.
    pub(super) fn can_run(&self, work: &Work) -> bool {
        let types = self.types.current();
        let ramping = types.ramps.get(&work.actor_type).and_then(|ramp| ramp.of_type.as_ref());
        // A node that lacks the current build gets no calls for the type, even if it has loaded the ramping one.
        let Some(current) = types.registry.get(&work.actor_type) else { return false };
        ramping.into_iter().chain([current]).any(|of_type| Self::runs(&**of_type, work))
    }

    /// Whether two builds share the actors of a type.
    pub(super) fn is_ramping(&self, actor_type: &str) -> bool {
        self.types.current().ramps.contains_key(actor_type)
    }

    fn runs(of_type: &dyn ActorType, work: &Work) -> bool {
        match &work.arguments {
            _ if work.newer_than.is_some_and(|old| of_type.schema().version <= old) => false,
            Some(arguments) => of_type.check(&work.method, arguments).is_ok(),
            // Without arguments, only the method is checked.
            None => !of_type
                .check(&work.method, &[])
                .is_err_and(|failure| failure.code == FailureCode::UnknownMethod),
        }
    }

    pub(super) const fn directory(&self) -> &Directory {
        &self.directory
    }

    /// The actor's activation, if it is in memory and the call may bypass the engine. Administrative calls may not.
    pub(super) fn in_memory(&self, header: &Header) -> Option<Arc<dyn AnyActivation>> {
        let asks_engine = is_administrative(&header.method);
        if asks_engine { None } else { self.directory.get(&header.address) }
    }

    /// The activation that can run a peer's call without an engine, if the actor is in memory. `key` is the
    /// encoded address from the call, so the address need not be decoded.
    pub(super) fn in_memory_by_key(
        &self,
        token: Token,
        key: &str,
        method: &str,
    ) -> Option<Arc<dyn AnyActivation>> {
        let asks_engine = is_administrative(method);
        if asks_engine { None } else { self.directory.get_by_key(token, key) }
    }

    /// Finds or creates the activation of an actor. Returns whether it is new. The caller must start a new
    /// activation.
    pub(super) fn find_or_create(
        &self,
        header: &Header,
        host: impl FnOnce() -> Arc<dyn Host>,
    ) -> Result<(Arc<dyn AnyActivation>, bool), Failure> {
        let types = self.types.current();
        let actor_type = types.choose(&header.address)?;
        let (activation, is_new) = self.directory.get_or_create(&header.address, || {
            // The types may have changed since the first read, so they are read again under the directory's lock. If
            // they change after this read, `evict_replaced` finds the new activation.
            let newest = self.types.current();
            let actor_type = newest.choose(&header.address).unwrap_or(actor_type);
            actor_type.create(header.address.clone(), host())
        });
        if is_new {
            self.metrics.activations.inc();
        }
        Ok((activation, is_new))
    }

    /// Removes the actors of a shard from memory. If this node no longer leads the shard, durable actors are
    /// removed without running their code, because their state in memory may differ from the committed state.
    /// Volatile actors always shut down gracefully, because their state exists nowhere else.
    pub(super) fn evict(&self, (first, last): (Token, Token), leads: bool, guard: &Arc<ReleaseGuard>) {
        for activation in self.directory.range(first, last) {
            self.metrics.direct_calls.inc_by(activation.take_direct_calls());
            if activation.info().durable && !leads {
                Arc::clone(&activation).roll_back();
            }
            activation.close(Some(Arc::clone(guard)));
        }
    }

    /// Removes one actor from memory without running its code.
    pub(super) fn evict_actor(&self, address: &ActorAddress) {
        if let Some(activation) = self.directory.get(address) {
            activation.roll_back();
        }
    }

    /// Removes the actors of one durable type from memory without running their code. If the type is volatile in this
    /// build, the actors stay, because their state exists nowhere else.
    pub(super) fn evict_type(&self, (first, last): (Token, Token), actor_type: &str) {
        for activation in self.directory.range(first, last) {
            if activation.info().durable && activation.info().name == actor_type {
                activation.roll_back();
            }
        }
    }

    /// Removes the volatile actors that now belong to another node from memory.
    ///
    /// Durable actors are left to [`Self::evict`], which follows every end of a leadership. The routes may name the
    /// next leader before that eviction runs, and closing an actor here would call `deactivate` on an outdated state.
    pub(super) fn evict_foreign(&self, me: NodeId, routes: &Routes) {
        self.close_all(|activation| {
            let route = routes.routing.route(activation.token(), activation.info().name);
            !activation.info().durable && !matches!(route, Route::Node { node, .. } if node == me)
        });
    }

    /// Closes the actors that another build runs from now on. Each finishes its current invocation, and its queued calls
    /// run on the new build.
    pub(super) fn evict_replaced(&self) {
        let types = self.types.current();
        self.close_all(|activation| {
            let chosen = types.choose(activation.address());
            !chosen.is_ok_and(|chosen| std::ptr::eq(chosen.info(), activation.info()))
        });
    }

    /// Closes the activations that meet a condition.
    fn close_all(&self, must_close: impl Fn(&dyn AnyActivation) -> bool) {
        for partition in 0..self.directory.partitions() {
            for activation in self.directory.select(partition, &must_close) {
                activation.close(None);
            }
        }
    }

    /// Lists actors in memory. `node` is the name of this node.
    pub(super) fn statuses(
        &self,
        node: &str,
        now_s: u32,
        actor_type: Option<&str>,
        limit: usize,
    ) -> Vec<ActorStatus> {
        /// The size of one list entry without its texts.
        const FIXED_BYTES: usize = 64;
        let (mut found, mut bytes) = (Vec::new(), 0);
        for part in 0..self.directory.partitions() {
            if found.len() >= limit || bytes >= LISTED_BYTES_MAX {
                break;
            }
            for activation in self.directory.visit(part) {
                if actor_type.is_some_and(|wanted| wanted != activation.info().name) {
                    continue;
                }
                let status = activation.status();
                let address = activation.address().to_string();
                bytes += address.len() + node.len() + FIXED_BYTES;
                if bytes > LISTED_BYTES_MAX {
                    break;
                }
                found.push(ActorStatus {
                    address,
                    phase: phase_text(status.phase).to_owned(),
                    queued: status.queued,
                    idle_s: now_s.saturating_sub(status.last_used_s),
                    node: node.to_owned(),
                });
            }
        }
        found.truncate(limit);
        found
    }

    /// Stores the shard's epoch, and the time until which this node is its only leader.
    pub(super) fn hold_lease(&self, shard: ShardId, until: Instant, epoch: Epoch) {
        self.leases.set(shard, until, epoch);
    }

    pub(super) fn holds_lease(&self, shard: ShardId, now: Instant) -> bool {
        self.leases.holds(shard, now)
    }

    /// The epoch in which this node leads the shard, or last led it.
    pub(super) fn epoch(&self, shard: ShardId) -> Epoch {
        self.leases.epoch(shard)
    }

    pub(super) fn random(&self) -> u64 {
        self.rng.lock().next_u64()
    }
}

const fn phase_text(phase: ActivationPhase) -> &'static str {
    match phase {
        ActivationPhase::Idle => "idle",
        ActivationPhase::Busy => "busy",
        ActivationPhase::Closing => "closing",
    }
}
