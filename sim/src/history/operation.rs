//! The operations of clients on durable actors, and their results.

use gritmesh_actor::MisfirePolicy;
use gritmesh_runtime::{FailureCode, Instant};

use super::call::RecordedCall;

/// Something that a client wants an actor to do once, even if the client retries the call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The id of the actor that executes the operation, such as `v0` for a vault.
    pub actor: String,
    /// The actor's shard.
    pub shard: u32,
    /// What the actor does, with its arguments.
    pub action: Action,
    /// Whether the client uses an idempotency key, so that it may retry.
    pub keyed: bool,
}

/// The operations of the load's durable actors. A *vault* holds money. A *register* holds one value. A
/// *tally* has a counter and a set of numbers. An *alarm* sets reminders. A *shelf* has collections. A
/// notebook is an actor whose code differs between two builds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// A vault receives money.
    Deposit {
        /// The amount.
        amount: u64,
    },
    /// A vault pays money out, or refuses.
    Withdraw {
        /// The amount.
        amount: u64,
    },
    /// A vault sends money to another vault by a message, or refuses.
    Transfer {
        /// The id of the vault that gets the money.
        to: String,
        /// The amount.
        amount: u64,
    },
    /// A vault withdraws money from another vault by a call, and adds it to its own balance. It may also refuse.
    Pull {
        /// The id of the vault that pays the money.
        from: String,
        /// The amount.
        amount: u64,
    },
    /// A register returns its value, in a query.
    Read,
    /// A register returns its value, in a handler that could change it.
    Fetch,
    /// A register stores [`Operation::written`].
    Write,
    /// A register stores [`Operation::written`] and returns its previous value.
    Swap,
    /// A register stores [`Operation::written`] if it has the expected value, and returns its previous value.
    CompareAndSet {
        /// The value that the register must have, or else it stays unchanged.
        expected: u64,
    },
    /// A tally increments its counter and returns the previous value.
    Increment,
    /// A tally returns its counter.
    Total,
    /// A tally adds an element to its set and returns whether the set contained it before, as 0 or 1.
    Insert {
        /// The element.
        element: u64,
    },
    /// A tally removes an element from its set and returns whether the set contained it before, as 0 or 1.
    Remove {
        /// The element.
        element: u64,
    },
    /// A tally returns whether its set contains an element, as 0 or 1.
    Contains {
        /// The element.
        element: u64,
    },
    /// An alarm sets a reminder with the number of the operation.
    Remind {
        /// The delay in milliseconds.
        after_ms: u64,
        /// The interval of a repeated reminder, in milliseconds.
        every_ms: Option<u64>,
        /// How missed due times are handled.
        late: MisfirePolicy,
    },
    /// An alarm cancels a reminder.
    Cancel {
        /// The operation that set the reminder.
        reminder: u64,
    },
    /// A shelf changes its collections, in a way that follows from the operation's number, or refuses.
    Arrange {
        /// Whether the shelf refuses after it has made the changes.
        refuses: bool,
    },
    /// A notebook sends messages and sets a reminder that only the new build can run.
    Forward {
        /// The id of the notebook that gets the messages.
        to: String,
    },
    /// An actor succeeds, refuses or panics halfway through its handler.
    Try {
        /// What happens halfway through the handler.
        behaviour: Behaviour,
    },
}

/// What happens in the middle of an actor's handler.
///
/// The variants are serialised under their former names. Other names would change the sizes of messages, and
/// thereby the runs of all seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Behaviour {
    /// The handler continues and succeeds.
    #[serde(rename = "Good")]
    Succeed,
    /// The handler returns an error, so its changes must be undone.
    #[serde(rename = "Bad")]
    Refuse,
    /// The handler panics, so its changes must be undone.
    #[serde(rename = "Furious")]
    Panic,
}

/// The result of an operation, as far as its client knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// The client received an answer.
    Done {
        /// The time of the first attempt.
        from: Instant,
        /// The time of the first answer.
        by: Instant,
        /// The value that the actor returned.
        value: u64,
    },
    /// The handler refused. The state has not changed.
    Refused,
    /// The handler did not run, or panicked. The state has not changed.
    NoEffect,
    /// The operation may have run, may still run, or may never run.
    Unknown {
        /// The time of the first attempt.
        from: Instant,
    },
}

impl Fate {
    /// Derives the result of an operation from the calls that attempted it.
    pub(super) fn of(attempts: &[&RecordedCall]) -> Self {
        let ends = || attempts.iter().filter(|call| !call.one_way).flat_map(|call| &call.ends);
        let from = attempts.iter().map(|call| call.at).min();
        let done = ends().filter(|end| end.outcome.is_ok()).min_by_key(|end| end.at);
        if let (Some(from), Some(end)) = (from, done) {
            return Self::Done { from, by: end.at, value: end.value };
        }
        if ends().any(|end| end.outcome == Err(FailureCode::ActorError)) {
            return Self::Refused;
        }
        let no_effect = |call: &&RecordedCall| {
            let ended = call.ends.first().and_then(|end| end.outcome.err());
            !call.one_way && ended.is_some_and(|code| code.is_not_executed() || code == FailureCode::Panicked)
        };
        match from {
            Some(from) if !attempts.iter().all(no_effect) => Self::Unknown { from },
            _ => Self::NoEffect,
        }
    }

    /// Whether the operation may have taken effect, or may still do so.
    pub const fn may_have_run(&self) -> bool {
        matches!(self, Self::Done { .. } | Self::Unknown { .. })
    }
}

impl Operation {
    /// The value that an operation writes into a register. It is unique to the operation, and never zero, the
    /// initial value of registers.
    pub const fn written(number: u64) -> u64 {
        number + 1
    }

    /// Whether the actor's state shows that this operation ran. `value` is the operation's answer. A compare-and-set
    /// answers with the value that it found, and changes the state only if that is the expected value.
    pub fn leaves_a_trace(&self, value: u64) -> bool {
        match self.action {
            Action::Read | Action::Fetch | Action::Total | Action::Contains { .. } => false,
            Action::CompareAndSet { expected } => value == expected,
            _ => true,
        }
    }
}
