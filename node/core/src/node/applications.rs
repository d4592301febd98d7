//! The methods of a node for applications: they start the node and call actors.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::Guard;
use gritmesh_actor::{Actor, Caller, Registry};
use gritmesh_membership as membership;
use gritmesh_membership::View;
use gritmesh_runtime::{
    ActorAddress, AddressError, ClusterId, DEFAULT_TENANT, Environment, Failure, NodeInfo, UnixTime,
};
use gritmesh_sharding as sharding;

use super::builds::Builds;
use super::cluster_view::ClusterView;
use super::dead_letters::DeadLetters;
use super::deployments::Deployments;
use super::deployments::builds_here::BuildsHere;
use super::failed_messages::FailedMessages;
use super::hosting::Hosting;
use super::lifecycle::Lifecycle;
use super::machines::Machines;
use super::objects::LargeObjects;
use super::objects::transfers::Transfers;
use super::operator_log::OperatorLog;
use super::peers::Peers;
use super::tenant::Tenant;
use super::ticker::Ticker;
use super::{
    DynamicAnswer, DynamicCall, Node, calls, coverage, deployments, history_cuts, housekeeping, letters,
    objects, outside, parameters, pausing, scrubber,
};
use crate::control::{self, Control};
use crate::duplicate_filter;
use crate::engine::{self, Engine};
use crate::events::ClusterEvents;
use crate::metrics::Metrics;
use crate::objects::Objects;
use crate::options::{ENGINES_MAX, NodeOptions, NodeOptionsError};
use crate::records::StoredRecords;
use crate::requests::ParameterName;
use crate::status::{LetterStatus, MessageStatus};
use crate::steady::SteadyClock;

impl Node {
    /// Starts a node. Immediately afterwards, the caller must register the node as the handler of its network.
    ///
    /// `info` contains the bound address and the node's new incarnation, which must already be durable.
    /// `stored_records` contains the records that an earlier process of this node left on the disk.
    ///
    /// # Errors
    /// If a setting is out of range.
    pub fn start(
        environment: Environment,
        info: NodeInfo,
        stored_records: StoredRecords,
        registry: Registry,
        options: NodeOptions,
    ) -> Result<Arc<Self>, NodeOptionsError> {
        check_options(&options)?;
        let start = control::Start {
            membership: membership::Start {
                info: info.clone(),
                types: registry.names().map(str::to_owned).collect(),
                cluster: stored_records.cluster,
                seeds: options.seeds.clone(),
                own_addresses: options.own_addresses.clone(),
            },
            membership_options: options.membership_options(registry.build()),
            sharding_options: options.sharding_options(),
            shards: options.shards,
            engines: options.engines,
            table: stored_records.table,
            founding: stored_records.founding,
            limits: options.limits.control,
        };
        let (environment, steady) = with_steady_clock(environment, &options);
        let control = Control::new(environment.clock.now(), environment.seed.child("control").rng(), start)?;
        let metrics = Arc::new(Metrics::new());
        let watch = options.handler_watch.clone();
        let failed = FailedMessages::new(&registry, &environment, Arc::clone(&metrics), watch);
        let node = Arc::new_cyclic(|node| Self {
            machines: Machines::new(
                node,
                control,
                engines(&environment, &info, &options),
                Objects::new(info.incarnation, Arc::clone(&environment.disk), &options.limits),
                options.limits.driver,
            ),
            cluster: ClusterView::new(info.node_id),
            hosting: Hosting::new(
                registry,
                BuildsHere::new(options.build_loader.clone()),
                environment.seed.child("handlers").rng(),
                Arc::clone(&metrics),
            ),
            builds: Builds::new(options.limits.builds),
            peers: Peers::new(&info, environment.clone(), Arc::clone(&metrics), options.limits.calls),
            lifecycle: Lifecycle::new(),
            log: OperatorLog::new(Arc::clone(&environment.clock)),
            dead_letters: DeadLetters::new(Arc::clone(&environment.clock), Arc::clone(&metrics), failed),
            transfers: Transfers::new(&options.limits.objects, environment.seed.child("uploads").rng()),
            ticker: Ticker::new(steady),
            environment,
            info,
            options,
            metrics,
        });
        node.machines.start();
        deployments::start(&node);
        housekeeping::start(&node);
        history_cuts::start(&node);
        objects::start(&node);
        scrubber::start(&node);
        Ok(node)
    }

    /// A reference to an actor in the default tenant. The actor can be on any node.
    ///
    /// # Panics
    /// If `id` is not a valid id; use [`Self::try_actor`] for ids that come from outside.
    pub fn actor<A: Actor>(&self, id: &str) -> A::Ref {
        self.tenant(DEFAULT_TENANT).actor::<A>(id)
    }

    /// A reference to an actor in the default tenant.
    ///
    /// # Errors
    /// If the id is not a valid name.
    pub fn try_actor<A: Actor>(&self, id: &str) -> Result<A::Ref, AddressError> {
        self.tenant(DEFAULT_TENANT).try_actor::<A>(id)
    }

    /// The actors of a tenant. Actors of different tenants share nothing, even if their ids are equal.
    pub const fn tenant<'a>(&'a self, name: &'a str) -> Tenant<'a> {
        Tenant::new(self, name)
    }

    /// The large objects of a tenant. Every node of the cluster can store and read them.
    ///
    /// # Errors
    /// If the tenant is not a valid name.
    pub fn objects(&self, tenant: &str) -> Result<LargeObjects, AddressError> {
        LargeObjects::new(self.machines.node(), tenant)
    }

    /// Deploys builds to the cluster while it runs.
    pub fn deployments(&self) -> Deployments {
        Deployments::new(self.machines.node())
    }

    /// Calls a method by name from outside, without Rust types. Returns the answer in MessagePack.
    ///
    /// # Errors
    /// If the call fails, or if the method is internal.
    pub async fn call_dynamic(&self, call: DynamicCall) -> Result<Vec<u8>, Failure> {
        self.call_keyed(call).await.result
    }

    /// Like [`Self::call_dynamic`], but also says whether the answer was recorded earlier under the call's
    /// idempotency key.
    pub async fn call_keyed(&self, call: DynamicCall) -> DynamicAnswer {
        let caller = Caller::of_client(call.principal.clone());
        calls::call(self, call, caller).await
    }

    /// The message of a dead letter, for [`Self::replay_letter`].
    ///
    /// # Errors
    /// [`NotFound`](gritmesh_runtime::FailureCode::NotFound) if the letter does not exist any more, or if only
    /// the sender's history had the arguments, and that history was cut.
    pub async fn message_of_letter(
        &self,
        receiver: &ActorAddress,
        letter: &LetterStatus,
    ) -> Result<MessageStatus, Failure> {
        letters::message(self, receiver, letter).await
    }

    /// Runs the message of a dead letter again. If the handler succeeds, its step also deletes the letter. The
    /// handler sees the message's sender as the caller. So a message of an actor can call an internal method,
    /// and a message from outside cannot. The message runs at most once for each value of `attempt`. Returns the
    /// answer in MessagePack.
    ///
    /// # Errors
    /// [`NotFound`](gritmesh_runtime::FailureCode::NotFound) if the letter does not exist any more. If the call
    /// fails in another way, the letter stays.
    pub async fn replay_letter(
        &self,
        receiver: &ActorAddress,
        letter: &LetterStatus,
        sent: MessageStatus,
        attempt: u32,
    ) -> Result<Vec<u8>, Failure> {
        letters::replay(self, receiver, letter, sent, attempt).await
    }

    /// Sends a message to a method by name, without Rust types. The message runs at most once. If it fails, the
    /// node that detects the failure keeps it as a dead letter.
    pub fn send_dynamic(&self, call: DynamicCall) {
        calls::send(self, call);
    }

    /// Stores a message that a durable actor runs once, after a delay. When this function returns, a majority
    /// of replicas has the message on disk, so it survives crashes. If the same message is stored again under
    /// the same idempotency key, it still runs only once. If the handler refuses the message, it is retried
    /// or becomes a dead letter of the actor, as for a message of another actor. Returns true if the same
    /// message with the same key already waits or has run.
    ///
    /// # Errors
    /// [`UnknownMethod`](gritmesh_runtime::FailureCode::UnknownMethod) if the actor is volatile, or if the
    /// leader of its shard runs a release of Gritmesh that cannot store messages.
    /// [`KeyReused`](gritmesh_runtime::FailureCode::KeyReused) if the key is known to belong to another
    /// method or other arguments. Another failure if the message is too large or too many messages wait for
    /// the actor. If the outcome is unknown, the message may still run.
    pub async fn send_durably(&self, call: DynamicCall, delay: Duration) -> Result<bool, Failure> {
        outside::keep(self, call, delay).await
    }

    /// Checks a call before it is made. Refuses an internal method. Refuses an unknown method or wrong arguments unless
    /// another build can run the call. Accepts every call if this node does not host the type.
    pub async fn check_dynamic(&self, call: &DynamicCall) -> Result<(), Failure> {
        calls::check(self, call).await
    }

    /// Whether this node hosts the type, and the type is volatile. The type may belong to a deployed build.
    pub fn is_volatile(&self, actor_type: &str) -> bool {
        self.hosting.actor_type(actor_type).is_some_and(|hosted| !hosted.info().durable)
    }

    /// Whether this node does not host the type, and knows that it is volatile on another node. This node learns that
    /// about a second after gossip announces the other node's build.
    pub fn is_volatile_elsewhere(&self, actor_type: &str) -> bool {
        self.hosting.actor_type(actor_type).is_none() && self.builds.is_volatile(actor_type)
    }

    /// The parameters of a method, in order. This node need not host the type. If the parameters differ between builds,
    /// returns a list that `fits` accepts, if there is one.
    ///
    /// # Errors
    /// If no node has the method, or if no parameters fit and a node has not answered.
    pub async fn parameters(
        &self,
        actor_type: &str,
        method: &str,
        fits: impl Fn(&[ParameterName]) -> bool,
    ) -> Result<Vec<ParameterName>, Failure> {
        parameters::find(self, actor_type, method, fits).await
    }

    /// Pauses all actors of a durable type, or one of its methods, in the whole cluster. Calls end with
    /// [`Paused`](gritmesh_runtime::FailureCode::Paused), and messages and reminders wait. Callers get the reason.
    ///
    /// # Errors
    /// If the type is volatile or unknown, or if a shard has not confirmed the change. Then repeat the call.
    /// Also if `method` is given, and this node does not host the type.
    pub async fn pause_type(
        &self,
        actor_type: &str,
        method: Option<&str>,
        reason: &str,
    ) -> Result<(), Failure> {
        pausing::change(self, actor_type, method, Some(reason)).await.map(drop)
    }

    /// Resumes a type that was paused, with all its methods, or only one method. Returns whether anything was
    /// paused.
    ///
    /// # Errors
    /// If a shard has not confirmed the change. Then repeat the call. Also if `method` is given while the whole type
    /// is paused.
    pub async fn resume_type(&self, actor_type: &str, method: Option<&str>) -> Result<bool, Failure> {
        pausing::change(self, actor_type, method, None).await
    }

    /// Subscribes to changes of the cluster's members.
    pub fn subscribe(&self) -> ClusterEvents {
        self.cluster.subscribe()
    }

    /// The members, as this node sees them now.
    pub fn view(&self) -> Arc<View> {
        Guard::into_inner(self.cluster.members())
    }

    /// The information that this node announces about itself.
    pub const fn info(&self) -> &NodeInfo {
        &self.info
    }

    /// The cluster that this node belongs to.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster.id()
    }

    /// Waits until this node must stop because of an unrecoverable error. Returns the reason.
    pub async fn fatal(&self) -> String {
        self.lifecycle.fatal().await
    }

    /// Whether this node must stop because of an unrecoverable error.
    pub fn must_stop(&self) -> bool {
        self.lifecycle.must_stop()
    }

    /// The node's wall-clock time. It ignores a jump of the system's clock until the node has accepted the jump.
    #[doc(hidden)]
    pub fn unix_time(&self) -> UnixTime {
        self.environment.clock.unix_time()
    }

    /// Runs `listing`, which asks all nodes about the shards that they lead. Also returns the number of shards that it
    /// may have missed, because they had no leader or changed it, or because their leader did not answer.
    pub async fn with_missed_shards<T>(&self, listing: impl Future<Output = T>) -> (T, usize) {
        coverage::with_missed_shards(self, listing).await
    }
}

fn check_options(options: &NodeOptions) -> Result<(), NodeOptionsError> {
    if !(1..=ENGINES_MAX).contains(&options.engines) {
        return Err(NodeOptionsError::Engines { engines: options.engines });
    }
    if !(1..=sharding::SHARDS_MAX as u32).contains(&options.shards) {
        return Err(NodeOptionsError::Shards { shards: options.shards });
    }
    if options.answers_kept < options.limits.engine.answers_kept_min {
        return Err(NodeOptionsError::AnswersKept { kept: options.answers_kept });
    }
    Ok(())
}

/// Replaces the environment's clock with one that does not jump. All parts of the node use it.
fn with_steady_clock(environment: Environment, options: &NodeOptions) -> (Environment, Arc<SteadyClock>) {
    let steady = Arc::new(SteadyClock::new(environment.clock, options.clock_believed_after));
    (Environment { clock: Arc::clone(&steady) as _, ..environment }, steady)
}

fn engines(
    environment: &Environment,
    info: &NodeInfo,
    options: &NodeOptions,
) -> impl Iterator<Item = Engine> {
    (0..options.engines).map(|index| {
        Engine::new(engine::Options {
            me: info.node_id,
            incarnation: info.incarnation,
            call_numbers_after: duplicate_filter::numbers_after(environment.clock.unix_time()),
            index: index as u8,
            engines: options.engines,
            disk: Arc::clone(&environment.disk),
            seed: environment.seed.child("replicas"),
            replicas: options.replicas.clone(),
            answers_kept: options.answers_kept,
            letters_kept: options.letters_kept,
            tables_pause: options.tables_pause,
            limits: options.limits,
            format_level: options.format_level,
            sabotage: options.sabotage,
        })
    })
}
