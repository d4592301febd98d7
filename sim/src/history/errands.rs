//! The errands of couriers, as an observer outside the nodes sees them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// What a courier is asked to do. Each kind tests one promise about retries, reminders or pauses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Errand {
    /// A message whose handler calls another actor, and then refuses its first attempt.
    Relay,
    /// A message whose handler refuses, and whose error counts as an answer.
    Decline,
    /// A message that is refused until it becomes a dead letter.
    Fail,
    /// A reminder whose handler sets it again for the same time.
    Chime,
    /// A recurring reminder that is cancelled or replaced while its first firing is retried beside it.
    Beat,
    /// A message to an actor that an operator has paused.
    Wait,
}

/// The errands of a run. Attempts that were rolled back count, too.
#[derive(Clone, Debug, Default)]
pub struct Errands {
    /// The number of errands so far. Each has its own number.
    pub count: u64,
    /// The errands whose beginning a courier has acknowledged.
    pub acknowledged: BTreeSet<u64>,
    /// For each errand, the identifiers of its handler's invocations, in the order of their first attempts. Each
    /// comes with its number of attempts.
    pub invocations: BTreeMap<u64, Vec<(Vec<u8>, u32)>>,
    /// The invocations that are always refused, each by its errand and its place in `invocations`.
    pub refused: BTreeSet<(u64, usize)>,
    /// The errands for which an operator has asked for a pause.
    pub pauses: BTreeSet<u64>,
    /// The errands whose pause is confirmed, and whose end nobody has asked for yet.
    pub paused: BTreeSet<u64>,
    /// What the couriers report in the end. `None` if some did not report.
    pub reports: Option<ErrandReports>,
}

/// The state of one courier, or of all together.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ErrandReports {
    /// The errands that have begun.
    pub begun: BTreeMap<u64, Errand>,
    /// How often the handler of each errand has succeeded.
    pub handled: BTreeMap<u64, u32>,
    /// How often each call of a handler has run, by the number of its errand and a number within the errand.
    pub counted: BTreeMap<(u64, u32), u32>,
}

impl Errand {
    /// All kinds.
    pub const ALL: [Self; 6] = [Self::Relay, Self::Decline, Self::Fail, Self::Chime, Self::Beat, Self::Wait];
}

impl Errands {
    /// Counts an attempt of an invocation. Returns the place of the invocation among those of its errand, from zero,
    /// and its number of attempts.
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
