//! The model of a write: which requests it must send to the holders, and which outcome it must report.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::{Instant, NodeId};

use super::promise::{Owed, Promise};
use crate::exchange::{Answer, ExchangeError, PieceOutcome, Question};

pub(super) struct WritePromise {
    question: Question,
    to: Vec<NodeId>,
    quorum: usize,
    /// The holders that lack the piece and that the write still tries, each with its next action and due time.
    open: BTreeMap<NodeId, (Next, Instant)>,
    /// The holders that have confirmed the piece. No later event takes a confirmation back.
    stored: BTreeSet<NodeId>,
    /// The holders whose latest answer was that the disk is full. A holder leaves this set if it then fails to answer.
    full: BTreeSet<NodeId>,
    until: Instant,
    has_ended: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    /// The holder must answer.
    Answer,
    /// The holder must get the piece again.
    Question,
}

impl WritePromise {
    pub(super) fn new(question: Question, to: Vec<NodeId>, quorum: usize) -> Self {
        let (open, stored, full) = Default::default();
        Self { question, to, quorum, open, stored, full, until: Instant::MAX, has_ended: false }
    }

    fn is_written(&self) -> bool {
        self.stored.len() >= self.quorum
    }

    fn ask(&mut self, node: NodeId, owed: &mut Owed, rule: &'static str) {
        self.open.insert(node, (Next::Answer, owed.now + owed.limits.answer_time));
        owed.ask(node, self.question.clone(), rule);
    }

    fn fail(&mut self, error: ExchangeError, owed: &mut Owed, rule: &'static str) {
        self.has_ended = true;
        owed.done(PieceOutcome::Failed(error), rule);
    }

    /// Records that an answer will not come. The write may give up on a holder only when a quorum has the piece.
    fn miss_answer(&mut self, node: NodeId, owed: &Owed) {
        self.full.remove(&node);
        if self.is_written() {
            self.open.remove(&node);
        } else {
            self.open.insert(node, (Next::Question, owed.now + owed.limits.again));
        }
    }

    fn judge(&mut self, owed: &mut Owed) {
        if self.is_written() {
            // The write keeps running while a holder with free disk space lacks the piece.
            self.has_ended = self.open.keys().all(|node| self.full.contains(node));
        } else if self.to.len() - self.full.len() < self.quorum {
            self.fail(ExchangeError::Full, owed, "a write fails as soon as too many disks are full");
        }
    }

    /// The holders for which the action `step` is due.
    fn due_for(&self, step: Next, now: Instant) -> Vec<NodeId> {
        self.open
            .iter()
            .filter(|(_, (next, at))| *next == step && *at <= now)
            .map(|(node, _)| *node)
            .collect()
    }
}

impl Promise for WritePromise {
    fn begin(&mut self, owed: &mut Owed) {
        if self.to.len() < self.quorum {
            return self.fail(ExchangeError::NoQuorum, owed, "a write with too few holders fails at once");
        }
        self.until = owed.now + owed.limits.write_time;
        for node in self.to.clone() {
            self.ask(node, owed, "the oldest waiting write asks all holders as soon as a place is free");
        }
    }

    fn handle_answered(&mut self, from: NodeId, answer: &Answer, owed: &mut Owed) {
        if self.open.remove(&from).is_none() {
            return;
        }
        self.full.remove(&from);
        if *answer == Answer::Stored {
            self.stored.insert(from);
            if self.stored.len() == self.quorum {
                owed.done(PieceOutcome::Written, "a write succeeds as soon as a quorum has the piece");
            }
        } else {
            self.open.insert(from, (Next::Question, owed.now + owed.limits.again));
            self.full.extend((*answer == Answer::Full).then_some(from));
        }
        self.judge(owed);
    }

    fn handle_lost(&mut self, node: NodeId, owed: &mut Owed) {
        if matches!(self.open.get(&node), Some((Next::Answer, _))) {
            self.miss_answer(node, owed);
            self.judge(owed);
        }
    }

    fn handle_tick(&mut self, owed: &mut Owed) {
        if self.until <= owed.now {
            if !self.is_written() {
                self.fail(ExchangeError::NoQuorum, owed, "a write without a quorum fails at its time limit");
            }
            self.has_ended = true;
            return;
        }
        for node in self.due_for(Next::Answer, owed.now) {
            self.miss_answer(node, owed);
        }
        self.judge(owed);
        if !self.has_ended {
            for node in self.due_for(Next::Question, owed.now) {
                self.ask(node, owed, "a holder that has failed gets the piece again after a pause");
            }
        }
    }

    fn due(&self) -> Instant {
        self.open.values().map(|(_, at)| *at).fold(self.until, Instant::min)
    }

    fn has_ended(&self) -> bool {
        self.has_ended
    }
}
