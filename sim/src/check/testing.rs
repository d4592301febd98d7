//! Builds correct and broken histories by hand, for the tests of the checkers.

use std::time::Duration;

use gritmesh_runtime::{FailureCode, Instant};

use super::found::Found;
use crate::history::{Action, ActorFinalState, End, FinalState, History, Operation, RecordedCall};
use crate::world::NodeIndex;

/// A history under construction.
pub(crate) struct Story {
    pub(crate) history: History,
}

/// Converts milliseconds since the start of the history to an instant.
pub(crate) fn at(millis: u64) -> Instant {
    Instant::ZERO + Duration::from_millis(millis)
}

impl Story {
    pub(crate) fn new() -> Self {
        Self { history: History::new(5) }
    }

    /// Adds an operation without calls. Returns its number.
    pub(crate) fn operation(&mut self, actor: &str, action: Action, keyed: bool) -> u64 {
        self.history.operations.push(Operation { actor: actor.to_owned(), shard: 0, action, keyed });
        self.history.operations.len() as u64 - 1
    }

    /// Adds a call through the node n0.
    pub(crate) fn call(&mut self, operation: u64, begin: u64, end: u64, outcome: Result<u64, FailureCode>) {
        self.call_through(0, operation, begin, end, outcome);
    }

    pub(crate) fn call_through(
        &mut self,
        through: u16,
        operation: u64,
        begin: u64,
        end: u64,
        outcome: Result<u64, FailureCode>,
    ) {
        let ended = End {
            at: at(end),
            after: Duration::from_millis(end - begin),
            stopped: Duration::ZERO,
            outcome: outcome.map(|_| operation),
            value: outcome.unwrap_or(0),
        };
        let actor = self.history.operations[operation as usize].actor.clone();
        self.history.calls.push(RecordedCall {
            at: at(begin),
            through: NodeIndex(through),
            actor,
            operation: Some(operation),
            timeout: Duration::from_secs(4),
            one_way: false,
            kept: false,
            abandoned: false,
            stopped_before: Duration::ZERO,
            ends: vec![ended],
        });
    }

    /// Adds an operation with a successful call.
    pub(crate) fn done(&mut self, actor: &str, action: Action, begin: u64, end: u64, value: u64) -> u64 {
        let number = self.operation(actor, action, false);
        self.call(number, begin, end, Ok(value));
        number
    }

    /// Adds an operation with a failed call.
    pub(crate) fn failed(
        &mut self,
        actor: &str,
        action: Action,
        begin: u64,
        end: u64,
        code: FailureCode,
    ) -> u64 {
        let number = self.operation(actor, action, false);
        self.call(number, begin, end, Err(code));
        number
    }

    /// The state that an actor reports at the end of the run, to be filled in by a test.
    pub(crate) fn final_state_of(&mut self, actor: &str) -> &mut ActorFinalState {
        let final_state = self.history.final_state.get_or_insert_with(FinalState::default);
        final_state.actors.entry(actor.to_owned()).or_default()
    }

    /// Makes an actor report that it ran an operation `times` times.
    pub(crate) fn ran(&mut self, actor: &str, operation: u64, times: u32) {
        self.final_state_of(actor).ran.insert(operation, times);
    }

    /// Runs a checker on this history, and returns the texts of the violations that it reports.
    pub(crate) fn found(&self, check: fn(&History, Found<'_>)) -> Vec<String> {
        let mut details = Vec::new();
        check(&self.history, &mut |_, _, detail| details.push(detail));
        details
    }

    /// Asserts that a checker reports nothing.
    pub(crate) fn is_clean(&self, check: fn(&History, Found<'_>)) {
        assert_eq!(self.found(check), Vec::<String>::new());
    }

    /// Asserts that a checker reports a violation whose text contains `words`.
    pub(crate) fn is_broken(&self, check: fn(&History, Found<'_>), words: &str) {
        let found = self.found(check);
        assert!(found.iter().any(|detail| detail.contains(words)), "not found: {words}, but {found:?}");
    }
}
