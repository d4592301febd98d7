//! The settings of a node.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{HandlerWatch, KeptHistory};
use gritmesh_membership as membership;
use gritmesh_shard::FORMAT_LEVEL;
use gritmesh_sharding as sharding;

use crate::deployments::BuildLoader;
use crate::limits::{ANSWERS_KEPT_MIN, NodeLimits};
use crate::watcher::Watcher;

/// The maximum number of engines of one node. More engines than cores are useless, and envelopes contain the
/// index of an engine in one byte.
pub const ENGINES_MAX: usize = 64;

/// The number of cores for each engine. An engine does only a small part of the work of a step, so one engine can serve
/// several cores. More engines would cost disk writes: two engines write two half-full batches instead of one full
/// batch.
const CORES_PER_ENGINE: usize = 4;

/// The recommended number of engines for a machine with `cores` cores.
pub fn engines_for(cores: usize) -> usize {
    cores.div_ceil(CORES_PER_ENGINE).clamp(1, ENGINES_MAX)
}

/// The settings of a node that are not part of its [`NodeInfo`](gritmesh_runtime::NodeInfo).
#[derive(Clone)]
pub struct NodeOptions {
    /// Seed addresses (`host:port`), through which the node finds its cluster.
    pub seeds: Vec<String>,
    /// Addresses that count as this node's own if they appear in `seeds`.
    pub own_addresses: Vec<String>,
    /// The number of engines that share the node's shards. [`engines_for`] recommends a number.
    pub engines: usize,
    /// The number of shards, if this node founds a cluster.
    pub shards: u32,
    /// The timeout of calls without a deadline. Default 30 s.
    pub call_timeout: Duration,
    /// The retention period of answers that are stored for idempotency keys, at least [`ANSWERS_KEPT_MIN`].
    /// Default 24 h.
    pub answers_kept: Duration,
    /// How long actors keep their dead letters. `None`, the default: forever, because a letter contains a message that
    /// has not taken effect yet.
    pub letters_kept: Option<Duration>,
    /// How much of their histories actors keep, unless their type says otherwise. Default 10,000 steps and 30
    /// days: a step that exceeds either limit is deleted.
    pub history: KeptHistory,
    /// Further limits for the histories of some tenants, by name. They can only shorten what `history` keeps, so a
    /// missing or misspelt name deletes nothing. Like `history`, they do not apply to types with limits of their own.
    pub tenant_histories: BTreeMap<String, KeptHistory>,
    /// Whether the node only logs how much it would cut from histories, and deletes nothing.
    pub history_dry_run: bool,
    /// The maximum number of bytes of stored data that the scrubber checks in a second. `None` disables it.
    /// Default 1 MiB, which is a terabyte in twelve days.
    pub scrub_bytes_per_second: Option<u64>,
    /// How fast the node sends replicas and pieces of large objects to other nodes, and how fast it fetches replicas.
    pub copy_rate: CopyRate,
    /// Returns the part of its [adaptive](CopyRate::Adaptive) rate that a busy node may use now, from 1 to 100 percent.
    /// The node asks once a second. Default 100.
    pub copy_percent: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// The maximum size of all large objects of one tenant together. `None`, the default: no limit.
    pub tenant_objects_bytes: Option<u64>,
    /// How long the table changes of applied log entries can wait in memory before they are written. Default 500 ms.
    pub tables_pause: Duration,
    /// How long the wall clock must show a different time before the node accepts the jump. Default 10 min.
    pub clock_believed_after: Duration,
    /// Turns bundles into actor types. `None`, the default: the node runs no deployed code.
    pub build_loader: Option<Arc<dyn BuildLoader>>,
    /// How often the cluster looks for deployed builds that nothing needs, and deletes them. Default 30 s. The same
    /// round pins the bundles of new builds, so it must run many times before a large object expires.
    pub prune_every: Duration,
    /// The memory limit. Above 80 % of it, idle actors are passivated early; `None` disables this.
    pub memory_limit_bytes: Option<u64>,
    /// Returns the memory that the process uses now, in bytes.
    pub memory_used: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// Timing of membership.
    pub membership: membership::Options,
    /// Timing of shard moves.
    pub sharding: sharding::Options,
    /// Timing and limits of the shards' logs.
    pub replicas: sharding::ReplicaOptions,
    /// The highest format level that the node supports. Only the simulator changes it, to run releases side by side.
    #[doc(hidden)]
    pub format_level: u8,
    /// The limits of all parts.
    #[doc(hidden)]
    pub limits: NodeLimits,
    /// Gets notified of rare events on the node. Only the simulator sets it.
    #[doc(hidden)]
    pub watcher: Option<Arc<dyn Watcher>>,
    /// Observes every poll of a handler.
    #[doc(hidden)]
    pub handler_watch: Option<Arc<dyn HandlerWatch>>,
    /// A deliberate bug that the simulator must find.
    #[doc(hidden)]
    pub sabotage: Sabotage,
}

/// The maximum number of bytes per second that a node copies to restore or move replicas and pieces of large objects.
/// The rate applies separately to sending and to receiving.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CopyRate {
    /// At most 8 MiB in a second while the node serves calls, or [a part](NodeOptions::copy_percent) of that. There is
    /// no limit while it is idle.
    #[default]
    Adaptive,
    /// At most this number of bytes in a second.
    Limited(u64),
    /// There is no limit.
    Unlimited,
}

/// Deliberate bugs, to show that the simulator's checkers find them. The value is always [`Sabotage::None`]
/// outside of such tests.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sabotage {
    /// No bug.
    #[default]
    None,
    /// Bug: duplicate calls run twice.
    RunRepeated,
    /// Bug: calls in flight on a broken connection end as `NotDelivered`.
    DenySent,
    /// Bug: engines report no deadlines.
    ForgetDeadlines,
    /// Bug: a shard is handed over while its actors are still in memory.
    KeepActors,
    /// Bug: a restarted node sends nothing to the other members.
    MuteAfterRestart,
    /// Bug: a restarted node does not serve the shards that it leads.
    ServeNothingAfterRestart,
    /// Bug: answers to calls from an earlier incarnation count as answers to current calls.
    BelieveOldAnswers,
    /// Bug: writes count as durable before they are on the disk.
    AcknowledgeBeforeSync,
    /// Bug: a step takes effect even if it does not follow the head, and actors are loaded before their last
    /// step is on the disk.
    SkipCompareAndSet,
    /// Bug: answers and messages of a step are sent before it is committed.
    ReleaseBeforeCommit,
    /// Bug: an actor does not remember which messages from other actors it has processed.
    ForgetCursor,
    /// Bug: a leader does not remove a replica that reports damaged records.
    KeepLostReplicas,
    /// Bug: calls to an unreachable node are not sent through other nodes.
    NeverRelay,
    /// Bug: a leader does not contradict false reports about its shard.
    NeverContradict,
    /// Bug: a host name that resolves to this node and others counts as this node's own.
    TakeNameForOwn,
    /// Bug: a lease counts as valid for twice as long as the followers have promised.
    LeaseTooLong,
    /// Bug: a node leaves the cluster without handing over its shards.
    LeaveAtOnce,
    /// Bug: a follower reports that it leads its shard when the members of the shard change.
    ClaimLeadership,
    /// Bug: the timeout of a peer's call counts from the start of the clock, not from the arrival of the call.
    /// An idle actor runs such a call although it is late.
    MisreadTimeouts,
    /// Bug: dead letters are not stored.
    LoseLetters,
    /// Bug: reminders are not stored.
    LoseReminders,
    /// Bug: the deletion of an actor is confirmed, but not committed.
    KeepDeleted,
    /// Bug: only the leader of a shard deletes the steps that are cut from a history.
    CutAlone,
    /// Bug: a restarted node treats every stored state as written by a newer build.
    RefuseStates,
    /// Bug: large objects expire although a pin or a ref keeps them.
    CollectPinned,
    /// Bug: no node sends pieces of large objects to the nodes that lack them.
    OfferNothing,
    /// Bug: calls that wait for their shard are retried without a backoff.
    RetryAtOnce,
    /// Bug: no node checks its stored data.
    ScrubNothing,
    /// Bug: a deployed build runs actors as soon as one node has loaded it.
    RunBuildsEarly,
}

impl NodeOptions {
    /// How much of its history an actor of a tenant keeps. `of_type` is what the actor's type says.
    pub(crate) fn kept_history(&self, tenant: &str, of_type: Option<KeptHistory>) -> KeptHistory {
        let of_tenant = self.tenant_histories.get(tenant).unwrap_or(&KeptHistory::FOREVER);
        of_type.unwrap_or_else(|| KeptHistory {
            steps: self.history.steps.into_iter().chain(of_tenant.steps).min(),
            age: self.history.age.into_iter().chain(of_tenant.age).min(),
        })
    }

    /// The time after which a committed step can be expected in the tables on the disk.
    pub(crate) fn tables_lag(&self) -> Duration {
        self.tables_pause * 3 / 2
    }

    /// The options of sharding, including the limits of placement and any deliberate bug for placement.
    pub(crate) fn sharding_options(&self) -> sharding::Options {
        let sabotage = self.sabotage.of_sharding();
        sharding::Options { sabotage, limits: self.limits.placement, ..self.sharding.clone() }
    }

    /// The options of membership. `build` is the name of the application's build.
    pub(crate) fn membership_options(&self, build: String) -> membership::Options {
        let (format_level, limits) = (self.format_level, self.limits.membership);
        membership::Options { build, format_level, limits, ..self.membership.clone() }
    }
}

impl Default for NodeOptions {
    fn default() -> Self {
        Self {
            seeds: Vec::new(),
            own_addresses: Vec::new(),
            engines: 1,
            shards: sharding::SHARDS_DEFAULT,
            call_timeout: Duration::from_secs(30),
            answers_kept: Duration::from_secs(24 * 60 * 60),
            letters_kept: None,
            history: KeptHistory { steps: Some(10_000), age: Some(Duration::from_secs(30 * 24 * 60 * 60)) },
            tenant_histories: BTreeMap::new(),
            history_dry_run: false,
            scrub_bytes_per_second: Some(1 << 20),
            copy_rate: CopyRate::default(),
            copy_percent: Arc::new(|| 100),
            tenant_objects_bytes: None,
            tables_pause: Duration::from_millis(500),
            clock_believed_after: Duration::from_secs(10 * 60),
            build_loader: None,
            prune_every: Duration::from_secs(30),
            memory_limit_bytes: None,
            memory_used: Arc::new(|| 0),
            membership: membership::Options::default(),
            sharding: sharding::Options::default(),
            replicas: sharding::ReplicaOptions::default(),
            format_level: FORMAT_LEVEL,
            limits: NodeLimits::default(),
            watcher: None,
            handler_watch: None,
            sabotage: Sabotage::None,
        }
    }
}

impl fmt::Debug for NodeOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeOptions")
            .field("seeds", &self.seeds)
            .field("engines", &self.engines)
            .finish_non_exhaustive()
    }
}

/// The error for settings with which a node cannot start.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NodeOptionsError {
    /// The number of engines is 0 or more than [`ENGINES_MAX`].
    #[error("a node has 1 to {ENGINES_MAX} engines, not {engines}")]
    Engines {
        /// The number of engines in the options.
        engines: usize,
    },
    /// The number of shards is out of range.
    #[error("a cluster has 1 to {} shards, not {shards}", sharding::SHARDS_MAX)]
    Shards {
        /// The number of shards in the options.
        shards: u32,
    },
    /// The retention period of answers is too short.
    #[error("answers under an idempotency key are kept for {ANSWERS_KEPT_MIN:?} at least, not {kept:?}")]
    AnswersKept {
        /// The retention period in the options.
        kept: Duration,
    },
    /// A setting of membership is out of range.
    #[error(transparent)]
    Membership(#[from] membership::OptionsError),
}
