//! The interface between an operation and the exchange that runs it.

use gritmesh_runtime::{Instant, NodeId};

use super::event::Effect;
use super::limits::ExchangeLimits;
use super::operation::PieceOutcome;
use super::question::Question;

/// The time, the limits and the list of effects that an operation needs to handle an event.
pub(super) struct Context<'a> {
    pub(super) now: Instant,
    pub(super) number: u64,
    pub(super) limits: &'a ExchangeLimits,
    pub(super) out: &'a mut Vec<Effect>,
}

impl Context<'_> {
    pub(super) fn ask(&mut self, to: NodeId, question: &Question) {
        self.out.push(Effect::Ask { to, number: self.number, question: question.clone() });
    }

    pub(super) fn done(&mut self, outcome: PieceOutcome) {
        self.out.push(Effect::Done { number: self.number, outcome });
    }
}

/// Whether an operation still runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Runs,
    Ended,
}
