//! The metrics of a node, in the text format of Prometheus.
//!
//! A registry belongs to a node, not to the process. No label contains an actor's id, because there may be
//! millions.

mod storage;
mod timing;

use std::sync::atomic::{AtomicU64, Ordering};

use gritmesh_runtime::FailureCode;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use storage::StorageMetrics;
use timing::Timing;

type Level = Gauge<i64, std::sync::atomic::AtomicI64>;
type Count = Counter<u64, AtomicU64>;

/// Updates a counter from a count that is kept elsewhere and never decreases.
pub(crate) fn raise_to(counter: &Count, count: u64) {
    counter.inner().fetch_max(count, Ordering::Relaxed);
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct OutcomeLabel {
    pub(crate) outcome: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct StateLabel {
    pub(crate) state: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct CodeLabel {
    pub(crate) code: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct MethodLabel {
    pub(crate) actor_type: String,
    pub(crate) method: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct LetterLabel {
    pub(crate) code: &'static str,
    pub(crate) actor_type: String,
    pub(crate) method: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct ReasonLabel {
    pub(crate) reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct KindLabel {
    pub(crate) kind: &'static str,
}

/// Every metric of a node.
#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    /// Counters of calls by outcome: success first, then every failure code. Their labels are resolved only once.
    outcomes: Vec<Count>,
    pub(crate) received: Count,
    pub(crate) redirects: Count,
    pub(crate) detoured: Count,
    pub(crate) relayed: Count,
    pub(crate) detours: Level,
    pub(crate) repeated: Count,
    pub(crate) answers_lost: Count,
    pub(crate) activations: Count,
    pub(crate) deactivations: Count,
    pub(crate) panics: Count,
    pub(crate) dead_letters: Family<LetterLabel, Count>,
    pub(crate) not_runnable: Family<CodeLabel, Count>,
    pub(crate) refused_messages: Family<MethodLabel, Count>,
    pub(crate) pauses: Family<MethodLabel, Count>,
    pub(crate) malformed: Count,
    pub(crate) refused: Family<ReasonLabel, Count>,
    pub(crate) events: Count,
    pub(crate) members: Family<StateLabel, Level>,
    pub(crate) actors: Level,
    pub(crate) shards_serving: Level,
    pub(crate) replicas: Level,
    pub(crate) damaged_replicas: Level,
    pub(crate) replicas_standing_aside: Level,
    pub(crate) moves: Level,
    pub(crate) committed: Count,
    pub(crate) refused_steps: Count,
    pub(crate) forgotten_answers: Count,
    pub(crate) cut_steps: Count,
    pub(crate) cut_bytes: Count,
    pub(crate) damaged: Count,
    pub(crate) repaired: Count,
    pub(crate) scrubbed_bytes: Count,
    pub(crate) last_scrub: Level,
    pub(crate) unrepaired: Level,
    pub(crate) bad_transfers: Count,
    pub(crate) transferred_bytes: Count,
    pub(crate) copied_pieces: Count,
    pub(crate) deleted_pieces: Count,
    pub(crate) messages_pending: Level,
    pub(crate) calls_pending: Level,
    pub(crate) calls_parked: Level,
    pub(crate) disk_full: Level,
    pub(crate) disk_data: Family<KindLabel, Level>,
    pub(crate) malformed_gossip: Count,
    pub(crate) stalls: Count,
    pub(crate) rejoins: Count,
    pub(crate) direct_calls: Count,
    pub(crate) remote_calls: Timing,
    pub(crate) steps: Timing,
    pub(crate) syncs: Timing,
    pub(crate) elections: Timing,
    pub(crate) leaderships_won: Count,
    pub(crate) leaderships_lost: Count,
    pub(crate) replica_lag: Level,
    pub(crate) paused_actors: Level,
    pub(crate) letters: Level,
    pub(crate) storage: StorageMetrics,
    pub(crate) ready: Level,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let mut registry = Registry::with_prefix("gritmesh");
        macro_rules! metric {
            ($name:literal, $help:literal) => {
                registered(&mut registry, $name, $help)
            };
        }
        Self {
            outcomes: outcome_counters(&mut registry),
            received: metric!("received_calls", "Calls received from peers"),
            redirects: metric!("redirected_calls", "Received calls whose shard another node serves"),
            detoured: metric!("detoured_calls", "Calls sent through a node other than their target"),
            relayed: metric!("relayed_calls", "Calls forwarded for nodes that cannot reach the target"),
            detours: metric!("detours", "Nodes that do not answer this node and are reached through others"),
            repeated: metric!("repeated_calls", "Duplicate calls that were dropped"),
            answers_lost: metric!("answers_lost", "Answers that could not be queued for the caller's node"),
            activations: metric!("activations", "Actors activated"),
            deactivations: metric!("deactivations", "Actors deactivated"),
            panics: metric!("handler_panics", "Handlers that panicked"),
            dead_letters: metric!("dead_letters", "Messages that failed for good and have no waiting caller"),
            not_runnable: not_runnable(&mut registry),
            refused_messages: metric!("refused_messages", "Refused messages and reminders that are retried"),
            pauses: metric!("pauses", "Actors paused because their handlers kept panicking"),
            malformed: metric!("malformed_envelopes", "Envelopes that could not be decoded"),
            refused: metric!("refused_connections", "Connections refused at admission, by reason"),
            events: metric!("cluster_events", "Changes of members"),
            members: metric!("members", "Members by state, as seen by this node"),
            actors: metric!("actors", "Actors in memory"),
            shards_serving: metric!("shards_serving", "Shards whose actors run on this node"),
            replicas: metric!("replicas", "Shard replicas on this node"),
            damaged_replicas: metric!("damaged_replicas", "Damaged replicas here that wait for replacement"),
            replicas_standing_aside: metric!("replicas_standing_aside", "Replicas that need a newer release"),
            moves: metric!("shard_moves", "Shards led by this node that are not at their target placement"),
            committed: metric!("committed_commands", "Log commands applied by the replicas on this node"),
            refused_steps: metric!("refused_steps", "Steps refused because another step was committed first"),
            forgotten_answers: metric!("forgotten_answers", "Idempotent answers that have expired"),
            cut_steps: metric!("cut_steps", "Old steps that were deleted from the histories of actors"),
            cut_bytes: metric!("cut_bytes", "Approximate size of the deleted steps"),
            damaged: metric!("damaged_records", "Records, objects and logs that were damaged"),
            repaired: metric!("repaired_objects", "Damaged objects restored from a peer"),
            scrubbed_bytes: metric!("scrubbed_bytes", "Stored bytes that were checked for damage"),
            last_scrub: metric!("last_scrub_time_seconds", "When all data was last checked, in Unix time"),
            unrepaired: metric!("unrepaired_objects", "Damaged objects for which no peer had an intact copy"),
            bad_transfers: metric!("bad_transfers", "Snapshot chunks and requests that could not be used"),
            transferred_bytes: metric!("transferred_bytes", "Snapshot bytes received from peers"),
            copied_pieces: metric!("copied_pieces", "Pieces of large objects copied to other nodes"),
            deleted_pieces: metric!("deleted_pieces", "Pieces of large objects deleted on this node"),
            messages_pending: metric!("messages_pending", "Messages of durable actors not acknowledged yet"),
            calls_pending: metric!("calls_pending", "Calls to other nodes that await an answer"),
            calls_parked: metric!("calls_parked", "Calls that wait for a node to serve their shard"),
            disk_full: metric!("disk_full", "1 if changes are refused because the disk is full"),
            disk_data: metric!("disk_data_bytes", "Space that data takes on the disk, by kind of data"),
            malformed_gossip: metric!("malformed_gossip", "Gossip messages that could not be decoded"),
            stalls: metric!("stalls", "Detected pauses of this process"),
            rejoins: metric!("rejoins", "Times that this node was declared down and returned"),
            direct_calls: metric!("direct_calls", "Calls that ran at once because their actor was idle"),
            remote_calls: metric!("remote_call_seconds", "Time from a call to another node to its answer"),
            steps: metric!("step_seconds", "Time from proposing a step to its commit"),
            syncs: metric!("sync_seconds", "Time from submitting a batch to the disk until it is durable"),
            elections: metric!("election_seconds", "Time for which replicas on this node knew no leader"),
            leaderships_won: metric!("leaderships_won", "Times that this node won leadership of a shard"),
            leaderships_lost: metric!("leaderships_lost", "Times that this node lost leadership of a shard"),
            replica_lag: metric!("replica_lag_entries", "Log entries that the replica furthest behind lacks"),
            paused_actors: metric!("paused_actors", "Paused actors of shards led by this node, up to 1000"),
            letters: metric!("letters", "Dead letters of shards led by this node, up to 1000"),
            storage: StorageMetrics::new(&mut registry),
            ready: metric!("ready", "1 if the node can receive work"),
            registry,
        }
    }

    /// Creates the counters for failures of messages to this method, so that they are visible before any failure.
    pub(crate) fn prepare_failures(&self, of: &MethodLabel) {
        let MethodLabel { actor_type, method } = of.clone();
        let letter = LetterLabel { code: FailureCode::ActorError.as_str(), actor_type, method };
        drop(self.dead_letters.get_or_create(&letter));
        drop(self.refused_messages.get_or_create(of));
        drop(self.pauses.get_or_create(of));
    }

    pub(crate) fn outcome(&self, failure: Option<FailureCode>) {
        let index = failure.map_or(0, |code| code as usize + 1);
        self.outcomes[index].inc();
    }

    pub(crate) fn to_text(&self) -> String {
        let mut text = String::new();
        encode(&mut text, &self.registry).expect("writing to a string does not fail");
        text
    }
}

fn outcome_counters(registry: &mut Registry) -> Vec<Count> {
    let family = Family::<OutcomeLabel, Count>::default();
    register(registry, "routed_calls", "Calls routed by an engine, by outcome", &family);
    let codes = FailureCode::ALL.into_iter().map(FailureCode::as_str);
    let outcomes = std::iter::once("ok").chain(codes);
    outcomes.map(|outcome| family.get_or_create_owned(&OutcomeLabel { outcome })).collect()
}

/// Registers the `not_runnable` counters, one for each failure code. One counter exists from the start, so that the
/// metric is visible before any failure.
fn not_runnable(registry: &mut Registry) -> Family<CodeLabel, Count> {
    let counters = Family::default();
    let help = "Attempts to run messages, reminders and actors that this build cannot run or read";
    register(registry, "not_runnable", help, &counters);
    drop(counters.get_or_create(&CodeLabel { code: FailureCode::UnknownMethod.as_str() }));
    counters
}

/// Creates and registers a metric.
fn registered<M>(registry: &mut Registry, name: &str, help: &str) -> M
where
    M: prometheus_client::registry::Metric + Clone + Default,
{
    let metric = M::default();
    register(registry, name, help, &metric);
    metric
}

fn register<M>(registry: &mut Registry, name: &str, help: &str, metric: &M)
where
    M: prometheus_client::registry::Metric + Clone,
{
    registry.register(name, help, metric.clone());
}
