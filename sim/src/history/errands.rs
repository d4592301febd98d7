//! The errands of couriers, as an observer outside the nodes sees them. A courier is an actor of the load, and
//! an errand is a message or a reminder that a courier begins.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// What a courier is asked to do. Each kind tests one promise about retries, reminders or pauses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Errand {
    /// A message whose handler calls another actor, and then refuses its first attempt.
    Relay,
    /// A message whose handler returns an error. The method accepts errors, so the message is not retried.
    Decline,
    /// A message that is refused until it becomes a dead letter.
    Fail,
    /// A reminder whose handler sets the reminder again, with the same due time.
    Chime,
    /// A recurring reminder that keeps firing while its first firing is retried, and is then cancelled or replaced.
    Beat,
    /// A message to an actor that an operator has paused.
    Wait,
}

/// The errands of a run. Attempts that were rolled back count, too.
#[derive(Clone, Debug, Default)]
pub struct Errands {
    /// The number of errands so far. Each has its own number.
    pub count: u64,
    /// The errands that a courier has begun and acknowledged.
    pub acknowledged: BTreeSet<u64>,
    /// For each errand, the values of `Context::invocation` that its handler saw, oldest first. All attempts of one
    /// message or firing see the same value. Each value comes with its number of attempts.
    pub invocations: BTreeMap<u64, Vec<(Vec<u8>, u32)>>,
    /// The messages and firings whose handler refuses every attempt, each as errand number and index in `invocations`.
    pub refused: BTreeSet<(u64, usize)>,
    /// The errands for which an operator has asked to pause an actor.
    pub pauses: BTreeSet<u64>,
    /// The errands whose actor is confirmed as paused, and for which no operator has requested a resume yet.
    pub paused: BTreeSet<u64>,
    /// What the couriers report in the end. `None` if some did not report.
    pub reports: Option<ErrandReports>,
}

/// The state that one courier reports, or the combined state of all couriers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ErrandReports {
    /// The errands that have begun.
    pub begun: BTreeMap<u64, Errand>,
    /// How often the handler of each errand has succeeded.
    pub handled: BTreeMap<u64, u32>,
    /// How often each call that a handler makes has run, by the number of its errand and its number within the errand.
    pub counted: BTreeMap<(u64, u32), u32>,
}

impl Errand {
    /// All kinds.
    pub const ALL: [Self; 6] = [Self::Relay, Self::Decline, Self::Fail, Self::Chime, Self::Beat, Self::Wait];
}

impl Errands {
    /// Counts an attempt of an invocation. Returns the index of the invocation among those of its errand, and the
    /// invocation's number of attempts.
    pub(crate) fn attempt(&mut self, number: u64, invocation: &[u8]) -> (usize, u32) {
        let known = self.invocations.entry(number).or_default();
        let place = known.iter().position(|(id, _)| id == invocation).unwrap_or_else(|| {
            known.push((invocation.to_vec(), 0));
            known.len() - 1
        });
        known[place].1 += 1;
        (place, known[place].1)
    }
}

impl ErrandReports {
    /// Adds the report of another courier.
    pub(crate) fn add(&mut self, other: Self) {
        self.begun.extend(other.begun);
        self.handled.extend(other.handled);
        self.counted.extend(other.counted);
    }
}
