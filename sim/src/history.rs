//! The history of a run: the calls as clients and actors saw them, and the contents of the disks. The
//! checkers read it to find violations.

mod build_mark;
mod call;
pub(crate) mod claims;
mod deployed_carts;
mod edn;
mod errands;
mod final_state;
mod guest_call;
mod inventories;
mod large_object;
mod leadership;
mod operation;
mod sessions;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use gritmesh_core::ObjectMark;
use gritmesh_runtime::Instant;

pub use build_mark::BuildMark;
pub use call::{End, RecordedCall};
pub use deployed_carts::{BuildAction, BuildRequest, CartOrder, DeployedCarts, OrderAnswer, RequestEnd};
pub use edn::write_edn;
pub use errands::{Errand, ErrandReports, Errands};
pub use final_state::{
    ActorFinalState, AlarmState, Deferred, FinalState, NotebookState, ReminderRecord, ReplicaRows, Rows,
    StepSeen, VaultState,
};
pub use guest_call::{GuestAnswer, GuestCallRecord, GuestMethod};
pub use inventories::Inventories;
pub use large_object::{LargeObject, ObjectAnswer, ObjectRead};
pub use leadership::{Lead, LeaseSpan};
pub use operation::{Action, Behaviour, Fate, Operation};
pub use sessions::{Deletion, DeskState, Sessions, Visit};

use crate::world::NodeIndex;

/// What the clients, the actors and the checks have observed in one run.
#[derive(Debug)]
pub struct History {
    /// All calls, indexed by number.
    pub calls: Vec<RecordedCall>,
    /// All runs of handlers of volatile actors.
    pub runs: Vec<Run>,
    /// For each node, the total time for which it was stalled so far.
    pub stopped: Vec<Duration>,
    /// Actors that were active on several nodes while all nodes agreed on the placement.
    pub double_activations: Vec<(Instant, String)>,
    /// Set if the cluster did not recover in time: the time at which the run gave up, and the reason.
    pub not_recovered: Option<(Instant, String)>,
    /// What failed although all faults had ended: calls that did not succeed, and work that did not complete.
    pub not_served: Vec<(Instant, String)>,
    /// Operations of clients on durable actors, by number. Each has one call, or several under one idempotency key.
    pub operations: Vec<Operation>,
    /// Operations that durable actors have reported to the simulator by a message.
    pub reported_operations: Vec<ReportedOperation>,
    /// Partitions, with the shards that had no quorum on a side.
    pub cuts: Vec<Cut>,
    /// Pairs of nodes that were cut off from each other while no other fault was active.
    pub pair_cuts: Vec<PairCut>,
    /// The periods in which processes believed that they held leases.
    pub leases: Vec<LeaseSpan>,
    /// The terms in which processes believed that they led shards.
    pub leads: Vec<Lead>,
    /// Planned departures of nodes while no other fault was active.
    pub departures: Vec<Departure>,
    /// Periods in which shards moved as planned, between running nodes or to a new machine, while no fault was active.
    pub moves: Vec<Range<Instant>>,
    /// Periods in which a node sent false gossip while no other fault was active.
    pub lies: Vec<Lies>,
    /// The clusters that nodes claimed to belong to, each with the first node that claimed it.
    pub clusters: Vec<(Instant, NodeIndex, String)>,
    /// Violations that actors of the load or observers of the nodes have reported.
    pub violations: Vec<(Instant, Violation, String)>,
    /// The start of the phase that kills all nodes at once, as in a power failure. Calls may fail from then on. `None`
    /// if the run has no such phase.
    pub blackout: Option<Instant>,
    /// Steps of durable actors, found on disks.
    pub steps: Vec<StepSeen>,
    /// The transfers and reminders whose handler has already panicked on purpose. Each of them causes only
    /// one panic, so that the retry succeeds.
    pub seen_before: BTreeSet<u64>,
    /// How often the receiver has refused each transfer so far. A receiver refuses some transfers twice, and
    /// then accepts them.
    pub refusals: BTreeMap<u64, u32>,
    /// Whether bits flip on disks in this run. If so, one intact copy of each chain of steps is enough.
    pub bits_flip: bool,
    /// The nodes' timeout for calls, if the network drops single messages in this run without breaking their connection.
    pub dropped_calls_end_after: Option<Duration>,
    /// The retention of answers under idempotency keys.
    pub answers_kept: Duration,
    /// Whether the limits of the nodes are smaller than in production, so that calls reach them.
    pub limits_are_small: bool,
    /// Whether wall clocks jump in this run. Then a reminder may never become due.
    pub clocks_jump: bool,
    /// Whether a wall clock has jumped by more than an hour so far. Nodes may then treat the pieces of a new upload as
    /// expired, so only the objects that were kept before must survive.
    pub has_clock_jumped_far: bool,
    /// For each node, the highest time that the clock of its current process has shown when it fired a reminder.
    pub fired_unix_ms: BTreeMap<NodeIndex, u64>,
    /// How often each reminder has fired so far, by its number. A firing counts once the next one begins.
    pub firings: BTreeMap<u64, u64>,
    /// The value of `firings` when the cluster had recovered from all faults.
    pub firings_in_faults: BTreeMap<u64, u64>,
    /// Whether actors send messages whose arguments no build can decode.
    pub has_unreadable_messages: bool,
    /// Whether the new build of the application was rolled out while no other fault was active.
    pub is_updated: bool,
    /// The operations of notebooks whose messages became dead letters that an operator has dropped.
    pub dropped: BTreeSet<u64>,
    /// How often each rare event that concerns the change of a build has happened.
    pub build_marks: BTreeMap<BuildMark, u64>,
    /// Whether clients store large objects in this run.
    pub has_large_objects: bool,
    /// The retention of a large object that no pin, ref or actor keeps.
    pub objects_kept: Duration,
    /// The maximum size of all large objects of a tenant, if the run has one.
    pub quota_bytes: Option<u64>,
    /// The large objects, by number.
    pub large_objects: Vec<LargeObject>,
    /// How often each rare event that concerns large objects has happened.
    pub object_marks: BTreeMap<ObjectMark, u64>,
    /// Whether a node has lost its disk in this run.
    pub disk_is_replaced: bool,
    /// Set if lost or damaged copies were not repaired in time: when the run gave up, and which copy was missing.
    pub not_restored: Option<(Instant, String)>,
    /// What clients saw of the *sessions*, actors that are deleted again and again. `None` if the run has none.
    pub sessions: Option<Sessions>,
    /// What clients saw of the *carts*, actors whose builds are deployed during the run. `None` if the run has none.
    pub carts: Option<DeployedCarts>,
    /// The calls to sandboxed actors. `None` if the run has no such actors.
    pub guests: Option<Vec<GuestCallRecord>>,
    /// What clients saw of the *inventories*, actors whose whole state is in collections. `None` if the run has none.
    pub inventories: Option<Inventories>,
    /// The *errands*: messages and reminders that test retries and pauses. `None` if the run has none.
    pub errands: Option<Errands>,
    /// The final state. `None` if the cluster did not recover from the faults.
    pub final_state: Option<FinalState>,
}

/// One run of a handler.
#[derive(Clone, Debug)]
pub struct Run {
    /// The time at which the handler ran.
    pub at: Instant,
    /// The number of the call that the handler answers.
    pub call: u64,
    /// The node on which the handler runs.
    pub node: NodeIndex,
}

/// A kind of violation that an actor of the load or an observer of the nodes reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    /// The content of a collection is wrong.
    Collection,
    /// A message arrived out of order or twice.
    Order,
    /// Effects of a rolled-back step remain.
    RolledBack,
    /// A handler started after its deadline.
    Deadline,
    /// A reminder fired before it was due, or for another time than its next due time.
    Early,
    /// The calls of a reminder did not run exactly once for each due time.
    ReminderCalls,
    /// A node is considered dead although all processes run and reach each other.
    FalseDeath,
    /// A node still has unfinished tasks or calls, or unreachable packs, long after the last call.
    Leak,
    /// The nodes exchange messages endlessly.
    Storm,
    /// Records are damaged although no bit has flipped.
    Damage,
    /// A shard refused a step, because its actor was loaded too early or was active on two nodes.
    Refused,
    /// A node removed the stored answer of an idempotency key before its retention ended.
    Forgotten,
    /// A node accepted a jump of its wall clock too early.
    Clock,
    /// Data of a deleted actor remains, such as a reminder.
    Deletion,
    /// An actor answers although its type is paused.
    Paused,
    /// After the planned stop of a node, a shard has lost its majority, or has needlessly removed the node's replica.
    Restart,
    /// A large object is at risk of being lost or was read wrongly, or a catalog has miscounted its objects.
    Object,
    /// A call was refused although the build of some node can run it.
    Build,
    /// The handler of an errand ran when it was not allowed to, or with a wrong caller.
    Errand,
}

/// A durable actor's report to the simulator that it has executed an operation. The actor sends the report as
/// a message, so it must not leave before the commit of the step.
#[derive(Clone, Debug)]
pub struct ReportedOperation {
    /// The time of the report.
    pub at: Instant,
    /// The id of the actor that has executed the operation.
    pub actor: String,
    /// The number of the operation.
    pub operation: u64,
}

/// One side of a partition, with the shards that have no majority of replicas on that side.
#[derive(Clone, Debug)]
pub struct Cut {
    /// When the partition began.
    pub from: Instant,
    /// The end; `None` while the partition lasts.
    pub until: Option<Instant>,
    /// The nodes of this side.
    pub side: Vec<NodeIndex>,
    /// The shards without a majority on this side.
    pub shards: Vec<u32>,
}

/// Two nodes that cannot reach each other, while every other node reaches both.
#[derive(Clone, Debug)]
pub struct PairCut {
    /// When the link was cut.
    pub from: Instant,
    /// The end; `None` while the cut lasts.
    pub until: Option<Instant>,
    /// The nodes at both ends of the cut link.
    pub nodes: [NodeIndex; 2],
}

/// A planned departure and return of one node while no other fault was active.
#[derive(Clone, Debug)]
pub struct Departure {
    /// The node that left and returned.
    pub node: NodeIndex,
    /// When the node began to leave.
    pub from: Instant,
    /// When the node was back.
    pub until: Instant,
    /// Whether the node could hand over all shards within its time limit.
    pub in_time: bool,
}

/// A period in which one node sent false gossip while no other fault was active.
#[derive(Clone, Debug)]
pub struct Lies {
    /// The node that sent the false gossip.
    pub liar: NodeIndex,
    /// The time at which the node stopped lying.
    pub ended: Instant,
    /// The time from which all calls must succeed again.
    pub served_from: Instant,
    /// Why the cluster had not recovered at `served_from`; `None` if it had.
    pub wrong: Option<String>,
}

impl History {
    /// Creates an empty history for a cluster.
    pub fn new(nodes: u16) -> Self {
        Self {
            calls: Vec::new(),
            runs: Vec::new(),
            stopped: vec![Duration::ZERO; usize::from(nodes)],
            double_activations: Vec::new(),
            not_recovered: None,
            not_served: Vec::new(),
            operations: Vec::new(),
            reported_operations: Vec::new(),
            cuts: Vec::new(),
            pair_cuts: Vec::new(),
            leases: Vec::new(),
            leads: Vec::new(),
            departures: Vec::new(),
            moves: Vec::new(),
            lies: Vec::new(),
            clusters: Vec::new(),
            violations: Vec::new(),
            blackout: None,
            steps: Vec::new(),
            seen_before: BTreeSet::new(),
            refusals: BTreeMap::new(),
            bits_flip: false,
            dropped_calls_end_after: None,
            answers_kept: Duration::ZERO,
            limits_are_small: false,
            clocks_jump: false,
            has_clock_jumped_far: false,
            fired_unix_ms: BTreeMap::new(),
            firings: BTreeMap::new(),
            firings_in_faults: BTreeMap::new(),
            has_unreadable_messages: false,
            is_updated: false,
            dropped: BTreeSet::new(),
            build_marks: BTreeMap::new(),
            has_large_objects: false,
            objects_kept: Duration::ZERO,
            quota_bytes: None,
            large_objects: Vec::new(),
            object_marks: BTreeMap::new(),
            disk_is_replaced: false,
            not_restored: None,
            sessions: None,
            carts: None,
            guests: None,
            inventories: None,
            errands: None,
            final_state: None,
        }
    }

    /// Counts a rare event that concerns the change of a build.
    pub(crate) fn reach(&mut self, mark: BuildMark) {
        *self.build_marks.entry(mark).or_default() += 1;
    }

    /// Whether the run has large objects, and the clocks still let new uploads succeed.
    pub const fn can_store_objects(&self) -> bool {
        self.has_large_objects && !self.has_clock_jumped_far
    }

    /// Whether a disk loses or damages data in this run.
    pub const fn has_bad_disk(&self) -> bool {
        self.bits_flip || self.disk_is_replaced
    }

    /// The result of each operation as far as its client knows, indexed by the operation's number.
    pub fn fates(&self) -> Vec<Fate> {
        let mut attempts: Vec<Vec<&RecordedCall>> = vec![Vec::new(); self.operations.len()];
        for call in &self.calls {
            if let Some(number) = call.operation {
                attempts[number as usize].push(call);
            }
        }
        attempts.iter().map(|calls| Fate::of(calls)).collect()
    }

    /// All operations with their numbers and fates.
    pub fn operations_with_fates(&self) -> impl Iterator<Item = (u64, &Operation, Fate)> {
        let fates = self.fates();
        self.operations
            .iter()
            .zip(fates)
            .enumerate()
            .map(|(number, (operation, fate))| (number as u64, operation, fate))
    }
}
