//! The content of a step of a durable actor, before the store writes it.

use std::borrow::Cow;

use gritmesh_runtime::{ActorAddress, Failure};

use crate::activation::host::collection::Flushed;
use crate::activation::reminder_info::ReminderInfo;
use crate::call::invocation_source::InvocationSource;

/// Maximum number of messages that one step sends. The number is limited, because all messages of a step are
/// in one log entry.
pub const SENDS_PER_STEP_MAX: usize = 1_000;

/// Maximum number of reminders of one actor. The number is limited, because each step of the actor lists all
/// reminders.
pub const REMINDERS_MAX: usize = 1_000;

/// Maximum size of the encoded arguments of a reminder that is set. The step of a refused firing may contain them
/// twice, and the leader of the shard keeps them in memory.
pub const REMINDER_ARGUMENTS_BYTES_MAX: usize = 256 * 1024;

/// Maximum size of an actor's plain fields, which are all fields that are not collections. Each step that
/// changes one of them writes all of them.
pub const STATE_BYTES_MAX: usize = 1 << 20;

/// The content of a step that an activation passes to the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Draft {
    /// The method whose handler has made the step.
    pub method: Cow<'static, str>,
    /// The call, message or reminder for which the method ran.
    pub origin: InvocationSource,
    /// The plain fields; `None` if they are unchanged.
    pub state: Option<Vec<u8>>,
    /// The changed collections, each under the name of its field.
    pub collections: Vec<(&'static str, Flushed)>,
    /// Messages to send, in order.
    pub sends: Vec<Outgoing>,
    /// Changes of reminders, in order.
    pub reminders: Vec<ReminderChange>,
    /// The answer to record; present when the origin is [`InvocationSource::Keyed`] or
    /// [`InvocationSource::Outside`].
    pub answer: Option<Result<Vec<u8>, Failure>>,
    /// The reason why the processed message becomes a dead letter; `None` if it does not.
    pub dead_letter: Option<Failure>,
    /// Whether the step deletes the actor. After this step, the actor has no state and no history. The next
    /// step is the first step of a new actor with the same address.
    pub deletes: bool,
    /// The points (units of work) that a guest's handler has used. 0 for actor types that are compiled into the node.
    pub cost: u64,
}

impl Draft {
    /// A step that changes nothing. It only records that its call or message was processed.
    pub const fn new(method: Cow<'static, str>, origin: InvocationSource) -> Self {
        Self {
            method,
            origin,
            state: None,
            collections: Vec::new(),
            sends: Vec::new(),
            reminders: Vec::new(),
            answer: None,
            dead_letter: None,
            deletes: false,
            cost: 0,
        }
    }

    /// Whether the step changes nothing, and only records that its call or message was processed.
    pub const fn is_empty(&self) -> bool {
        self.state.is_none()
            && self.collections.is_empty()
            && self.sends.is_empty()
            && self.reminders.is_empty()
            && self.dead_letter.is_none()
            && !self.deletes
    }
}

/// A message that a step sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// The actor whose handler sends the message.
    pub from: ActorAddress,
    /// The actor that will run the message.
    pub to: ActorAddress,
    /// The method that the message calls.
    pub method: Cow<'static, str>,
    /// The arguments as a MessagePack array.
    pub arguments: Vec<u8>,
    /// Whether the receiver is durable. Delivery to a durable receiver is retried until the message is
    /// processed. A volatile receiver gets the message at most once.
    pub durable: bool,
}

/// A change of one of the actor's reminders in a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReminderChange {
    /// Sets or replaces the reminder.
    Set {
        /// The new reminder, which replaces one with the same name.
        reminder: ReminderInfo,
        /// The arguments of the method as a MessagePack array.
        arguments: Vec<u8>,
    },
    /// Removes the reminder.
    Cancel {
        /// The name under which the actor has set the reminder.
        name: String,
    },
    /// Sets an additional reminder to retry the refused firing that caused this step. The recurring reminder itself
    /// moves to its next due time.
    RetryFiring {
        /// The name of the new reminder, see [`RetriedFiring`](crate::RetriedFiring).
        name: String,
    },
}

/// The changes that remove all reminders.
pub(crate) fn cancel_all(reminders: Vec<ReminderInfo>) -> Vec<ReminderChange> {
    reminders.into_iter().map(|reminder| ReminderChange::Cancel { name: reminder.name }).collect()
}
