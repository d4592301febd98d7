//! The receivers: they process each message that follows their cursor, or fail.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::{Failure, FailureCode, Rng};
use gritmesh_testkit::pick;

use crate::delivery::PairName;
use crate::worlds::violation::{Checked, same};

/// The failures that another route or another build of the receiver may end.
pub(super) const ROUTE_FAILURES: [FailureCode; 7] = [
    FailureCode::NotDelivered,
    FailureCode::NoQuorum,
    FailureCode::UnknownType,
    FailureCode::UnknownMethod,
    FailureCode::BadArguments,
    FailureCode::NewerState,
    FailureCode::UnfitState,
];
/// The failures that the message itself causes. They lead to a pause of the receiver.
pub(super) const HANDLER_FAILURES: [FailureCode; 6] = [
    FailureCode::Panicked,
    FailureCode::Trapped,
    FailureCode::TooLarge,
    FailureCode::FuelExhausted,
    FailureCode::MemoryExceeded,
    FailureCode::Aborted,
];
const OTHER_FAILURES: [FailureCode; 3] =
    [FailureCode::Overloaded, FailureCode::Paused, FailureCode::ActorError];

pub(super) struct Receivers {
    /// The cursor of each pair, and the number of its processed messages.
    pairs: BTreeMap<PairName, (u64, u64)>,
    /// The pairs whose messages all fail for a while.
    failing: BTreeSet<PairName>,
    forgets_cursors: bool,
    reads_early: bool,
}

impl Receivers {
    pub(super) const fn new(forgets_cursors: bool, reads_early: bool) -> Self {
        Self { pairs: BTreeMap::new(), failing: BTreeSet::new(), forgets_cursors, reads_early }
    }

    pub(super) fn processed(&self, pair: &PairName) -> u64 {
        self.pairs.get(pair).map_or(0, |(_, processed)| *processed)
    }

    /// Processes or refuses a message, and returns the answer. `faults` is the probability of each kind of fault.
    pub(super) fn receive(
        &mut self,
        rng: &mut Rng,
        faults: f64,
        pair: &PairName,
        sequence: u64,
    ) -> Checked<Result<(), Failure>> {
        if rng.chance(faults / 2.0) {
            self.failing.insert(pair.clone());
        } else if faults == 0.0 || rng.chance(0.2) {
            self.failing.remove(pair);
        }
        if self.failing.contains(pair) {
            let retry_after_ms = pick(rng, &[0, 0, 0, 20, 2_000, 90_000]);
            let codes: &[FailureCode] = match rng.below(7) {
                0..2 => &ROUTE_FAILURES,
                2..4 => &HANDLER_FAILURES,
                _ => &OTHER_FAILURES,
            };
            return Ok(Err(Failure { retry_after_ms, ..Failure::new(pick(rng, codes), "chaos") }));
        }
        let (cursor, processed) = self.pairs.entry(pair.clone()).or_default();
        if self.forgets_cursors && rng.chance(faults) {
            *cursor = 0;
        }
        if sequence > *cursor + 1 && !self.reads_early {
            return Ok(Err(Failure::new(FailureCode::OutOfOrder, "")));
        }
        if sequence > *cursor {
            (*cursor, *processed) = (sequence, *processed + 1);
            same("the next processed message", (pair, sequence), (pair, *processed))?;
        }
        let is_lost = rng.chance(faults / 4.0);
        Ok(if is_lost { Err(Failure::new(FailureCode::Unknown, "the connection broke")) } else { Ok(()) })
    }
}
