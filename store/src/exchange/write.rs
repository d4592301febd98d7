//! Writes a piece to all of its holders. The write succeeds when a majority of them has the piece on disk.

use std::collections::BTreeMap;

use gritmesh_runtime::{Instant, NodeId};

use super::context::{Context, Progress};
use super::operation::{ExchangeError, PieceOutcome};
use super::question::{Answer, Question};

#[derive(Debug)]
pub(super) struct Write {
    question: Question,
    quorum: usize,
    holders: BTreeMap<NodeId, Holder>,
    /// Whether the caller has got the outcome. The write continues after that, so that slow holders get the piece.
    is_answered: bool,
    /// The time at which the write ends, even if some holders still lack the piece.
    until: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Holder {
    /// The piece was sent to the holder, which must answer by this time.
    Asked {
        until: Instant,
        /// Whether the previous answer said that the disk is full. The write fails early if too many holders are full
        /// at the same time. A holder still counts as full during a retry. Otherwise the write might never see that
        /// several holders are full.
        is_full: bool,
    },
    /// The piece is sent to the holder again at this time.
    Pauses {
        until: Instant,
        is_full: bool,
    },
    Stored,
}

impl Write {
    pub(super) fn new(question: Question, to: Vec<NodeId>, quorum: usize) -> Self {
        let holders = to
            .into_iter()
            .map(|node| (node, Holder::Asked { until: Instant::MAX, is_full: false }))
            .collect();
        Self { question, quorum, holders, is_answered: false, until: Instant::MAX }
    }

    pub(super) fn begin(&mut self, context: &mut Context<'_>) -> Progress {
        if self.holders.len() < self.quorum {
            context.done(PieceOutcome::Failed(ExchangeError::NoQuorum));
            return Progress::Ended;
        }
        self.until = context.now + context.limits.write_time;
        for (node, holder) in &mut self.holders {
            *holder = Holder::Asked { until: context.now + context.limits.answer_time, is_full: false };
            context.ask(*node, &self.question);
        }
        self.check(context)
    }

    pub(super) fn handle_answer(
        &mut self,
        from: NodeId,
        answer: &Answer,
        context: &mut Context<'_>,
    ) -> Progress {
        let until = context.now + context.limits.again;
        // A holder that has stored the piece may still answer an earlier request. This answer is ignored.
        if let Some(holder) = self.holders.get_mut(&from).filter(|holder| **holder != Holder::Stored) {
            *holder = match answer {
                Answer::Stored => Holder::Stored,
                answer => Holder::Pauses { until, is_full: *answer == Answer::Full },
            };
        }
        self.check(context)
    }

    pub(super) fn handle_lost(&mut self, peer: NodeId, context: &mut Context<'_>) -> Progress {
        if matches!(self.holders.get(&peer), Some(Holder::Asked { .. })) {
            if self.is_answered {
                // The holder may have stopped, so the write no longer waits for it. When it returns, other
                // holders offer it the piece.
                self.holders.remove(&peer);
            } else {
                let until = context.now + context.limits.again;
                self.holders.insert(peer, Holder::Pauses { until, is_full: false });
            }
        }
        self.check(context)
    }

    pub(super) fn handle_tick(&mut self, context: &mut Context<'_>) -> Progress {
        if self.until <= context.now {
            if !self.is_answered {
                context.done(PieceOutcome::Failed(ExchangeError::NoQuorum));
            }
            return Progress::Ended;
        }
        let late = self.holders.iter().filter_map(|(node, holder)| match holder {
            Holder::Asked { until, .. } if *until <= context.now => Some(*node),
            _ => None,
        });
        for node in late.collect::<Vec<_>>() {
            if self.handle_lost(node, context) == Progress::Ended {
                return Progress::Ended;
            }
        }
        for (node, holder) in &mut self.holders {
            if let Holder::Pauses { until, is_full } = *holder
                && until <= context.now
            {
                *holder = Holder::Asked { until: context.now + context.limits.answer_time, is_full };
                context.ask(*node, &self.question);
            }
        }
        Progress::Runs
    }

    pub(super) fn due(&self) -> Instant {
        let of_holder = |holder: &Holder| match holder {
            Holder::Asked { until, .. } | Holder::Pauses { until, .. } => *until,
            Holder::Stored => Instant::MAX,
        };
        self.holders.values().map(of_holder).fold(self.until, Instant::min)
    }

    /// Reports the outcome as soon as it is certain. A successful write continues until every holder has
    /// stored the piece or has a full disk.
    fn check(&mut self, context: &mut Context<'_>) -> Progress {
        let count = |matches: fn(&Holder) -> bool| self.holders.values().filter(|it| matches(it)).count();
        let stored = count(|holder| *holder == Holder::Stored);
        let full = count(|holder| {
            matches!(holder, Holder::Asked { is_full: true, .. } | Holder::Pauses { is_full: true, .. })
        });
        let all = self.holders.len();
        if !self.is_answered {
            if stored >= self.quorum {
                self.is_answered = true;
                context.done(PieceOutcome::Written);
            } else if all - full < self.quorum {
                context.done(PieceOutcome::Failed(ExchangeError::Full));
                return Progress::Ended;
            }
        }
        if self.is_answered && stored + full == all { Progress::Ended } else { Progress::Runs }
    }
}
