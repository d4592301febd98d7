//! The final state of a run, recorded after all faults have ended and no work is in flight any longer.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gritmesh_actor::MisfirePolicy;
use gritmesh_runtime::{Instant, Table};
use gritmesh_store::ObjectId;

use crate::world::NodeIndex;

/// The final state of a run.
#[derive(Clone, Debug, Default)]
pub struct FinalState {
    /// The time of the inspection.
    pub at: Instant,
    /// How long the cluster had been free of faults when the recurring reminders were cancelled.
    pub fault_free_for: Duration,
    /// The durable actors' reports on themselves, by id. Actors that did not answer are missing.
    pub actors: BTreeMap<String, ActorFinalState>,
    /// The rows of all replicas.
    pub replicas: Vec<ReplicaRows>,
    /// The greatest step number of each actor on any disk, by the actor's id.
    pub heads: BTreeMap<String, u64>,
    /// A description of each actor's chain of steps that could not be verified.
    pub broken_chains: Vec<String>,
}

/// The report of one durable actor on itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ActorFinalState {
    /// How often the actor ran each operation.
    pub ran: BTreeMap<u64, u32>,
    /// The state of the actor, if it is a vault, which holds money.
    pub vault: Option<VaultState>,
    /// The state of the actor, if it is an alarm, which sets reminders.
    pub alarm: Option<AlarmState>,
    /// The state of the actor, if it is a notebook.
    pub notebook: Option<NotebookState>,
}

/// The state of a vault, an actor that holds money.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VaultState {
    /// The money that the vault has at the end of the run.
    pub balance: u64,
    /// How often the vault received the money of each transfer.
    pub credited: BTreeMap<u64, u32>,
    /// For each pull from this vault, how often the vault paid the first half of the amount.
    pub drawn: BTreeMap<u64, u32>,
    /// For each pull from this vault, how often the vault paid the rest of the amount.
    pub drawn_rest: BTreeMap<u64, u32>,
}

/// A message or a reminder that a notebook has created, and that only the new build can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub enum Deferred {
    /// A message to a notebook.
    Message,
    /// A reminder of the notebook itself.
    Reminder,
    /// A message that its receiver refuses at first. It becomes a dead letter, and runs after an operator has
    /// replayed it.
    Protest,
}

/// The state of a notebook, an actor whose code differs between the old and the new build of the application.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct NotebookState {
    /// The operations that the new build has run, as recorded in a field that both builds know.
    pub by_new: BTreeSet<u64>,
    /// The operations of `by_new` again, but recorded in a field that only the new build knows. `None` if the old build
    /// reports the state.
    pub notes: Option<BTreeSet<u64>>,
    /// For each entry of the notebook's map `pages`, the number of the last operation that the new build ran on it. The
    /// entry stores this number twice: in a field that both builds know, and in a field that only the new build knows.
    /// The two must be equal.
    pub pages: BTreeMap<u64, (u64, u64)>,
    /// The messages and reminders that the notebook has left for the new build, each with the operation that
    /// caused it.
    pub sent: BTreeSet<(Deferred, u64)>,
    /// How often this notebook has run each message or reminder that only the new build can run.
    pub arrived: BTreeMap<(Deferred, u64), u32>,
}

/// The state of an alarm, an actor that sets reminders.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlarmState {
    /// The wall-clock time of the node on which the alarm reports its state, in milliseconds since 1970.
    pub now_unix_ms: u64,
    /// All reminders ever set, by the operation that set them.
    pub rings: BTreeMap<u64, ReminderRecord>,
    /// The pending reminders and their due times.
    pub pending: BTreeMap<u64, u64>,
}

/// What an actor records about one of its reminders.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ReminderRecord {
    /// The time at which the reminder was due first, in milliseconds since 1970.
    pub due_unix_ms: u64,
    /// The interval of a repeated reminder.
    pub every_ms: Option<u64>,
    /// How missed due times are handled.
    #[serde(with = "late")]
    pub late: MisfirePolicy,
    /// When the alarm cancelled the reminder, in milliseconds since 1970. `None` if it did not.
    pub cancelled_unix_ms: Option<u64>,
    /// How often the reminder fired.
    pub count: u64,
    /// The time at which the reminder last fired.
    pub last_unix_ms: u64,
    /// How often the reminder fired before it was due.
    pub early: u32,
    /// How often the reminder fired after its cancellation.
    pub after_cancel: u32,
}

impl ReminderRecord {
    /// Creates the record of a reminder that has not fired yet.
    pub const fn new(due_unix_ms: u64, every_ms: Option<u64>, late: MisfirePolicy) -> Self {
        let (cancelled_unix_ms, count, last_unix_ms, early, after_cancel) = (None, 0, 0, 0, 0);
        Self { due_unix_ms, every_ms, late, cancelled_unix_ms, count, last_unix_ms, early, after_cancel }
    }

    /// Whether the given time is one of the reminder's due times.
    pub fn is_on_grid(&self, due_unix_ms: u64) -> bool {
        match (due_unix_ms.checked_sub(self.due_unix_ms), self.every_ms) {
            (None, _) => false,
            (Some(past), None) => past == 0,
            (Some(past), Some(every)) => past.is_multiple_of(every.max(1)),
        }
    }

    /// The number of due times up to and including a moment.
    pub fn times_due(&self, until_unix_ms: u64) -> u64 {
        match (until_unix_ms.checked_sub(self.due_unix_ms), self.every_ms) {
            (None, _) => 0,
            (Some(_), None) => 1,
            (Some(past), Some(every)) => past / every.max(1) + 1,
        }
    }
}

/// All rows of one table that belong to one shard.
pub type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// The rows of one replica.
#[derive(Clone, Debug)]
pub struct ReplicaRows {
    /// The shard whose rows these are.
    pub shard: u32,
    /// The node on whose disk the rows are.
    pub node: NodeIndex,
    /// The rows of the shard, by table.
    pub tables: BTreeMap<Table, Rows>,
}

/// A step found on a disk: the head of an actor, or one of the steps before the head.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepSeen {
    /// The time at which the step was found.
    pub at: Instant,
    /// The node whose disk has the step.
    pub node: NodeIndex,
    /// The actor whose history contains the step.
    pub actor: String,
    /// The number of the step.
    pub number: u64,
    /// The hash of the step.
    pub id: ObjectId,
}

/// Serialisation for [`MisfirePolicy`], which has none of its own.
mod late {
    use gritmesh_actor::MisfirePolicy;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(late: &MisfirePolicy, serializer: S) -> Result<S::Ok, S::Error> {
        (*late as u8).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<MisfirePolicy, D::Error> {
        Ok(match u8::deserialize(deserializer)? {
            0 => MisfirePolicy::Skip,
            1 => MisfirePolicy::Once,
            _ => MisfirePolicy::CatchUp,
        })
    }
}
