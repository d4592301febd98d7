//! The trait for the effects that an operation must produce, and its implementations for reads and offers.

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_runtime::{Instant, NodeId};

use crate::exchange::{Answer, Claim, Effect, ExchangeError, ExchangeLimits, Piece, PieceOutcome, Question};

/// The effects that one event must have, each with the rule that demands it.
pub(super) struct Owed {
    pub(super) now: Instant,
    pub(super) limits: ExchangeLimits,
    /// The number of the operation whose promise is currently adding effects.
    pub(super) number: u64,
    pub(super) effects: Vec<(Effect, &'static str)>,
}

impl Owed {
    pub(super) fn ask(&mut self, to: NodeId, question: Question, rule: &'static str) {
        self.effects.push((Effect::Ask { to, number: self.number, question }, rule));
    }

    pub(super) fn done(&mut self, outcome: PieceOutcome, rule: &'static str) {
        self.effects.push((Effect::Done { number: self.number, outcome }, rule));
    }
}

/// A model of one operation. It gets the operation's events, and computes the effects that they must have.
pub(super) trait Promise {
    fn begin(&mut self, owed: &mut Owed);
    fn handle_answered(&mut self, from: NodeId, answer: &Answer, owed: &mut Owed);
    fn handle_lost(&mut self, node: NodeId, owed: &mut Owed);
    fn handle_tick(&mut self, owed: &mut Owed);
    /// The time at which the operation needs a tick.
    fn due(&self) -> Instant;
    fn has_ended(&self) -> bool;
}

pub(super) struct ReadPromise {
    piece: Piece,
    from: Vec<NodeId>,
    /// The answer of each node that the read no longer waits for. `None` after a lost connection or a timeout.
    turns: Vec<Option<Answer>>,
    /// The time by which the node that was asked last must answer.
    until: Instant,
    is_found: bool,
}

impl ReadPromise {
    pub(super) const fn new(piece: Piece, from: Vec<NodeId>) -> Self {
        Self { piece, from, turns: Vec::new(), until: Instant::MAX, is_found: false }
    }

    fn current(&self) -> Option<NodeId> {
        self.from.get(self.turns.len()).copied()
    }

    fn begin_turn(&mut self, owed: &mut Owed) {
        if let Some(node) = self.current() {
            self.until = owed.now + owed.limits.read_time;
            owed.ask(node, Question::Read { piece: self.piece.clone() }, "a read asks its nodes in order");
        } else if !self.turns.is_empty() && self.turns.iter().all(|turn| *turn == Some(Answer::Missing)) {
            owed.done(PieceOutcome::Failed(ExchangeError::Missing), "a piece that all nodes lack is missing");
        } else {
            owed.done(
                PieceOutcome::Failed(ExchangeError::Unavailable),
                "a piece that may exist is unavailable",
            );
        }
    }

    fn end_turn(&mut self, answer: Option<Answer>, owed: &mut Owed) {
        self.turns.push(answer);
        self.begin_turn(owed);
    }
}

impl Promise for ReadPromise {
    fn begin(&mut self, owed: &mut Owed) {
        self.begin_turn(owed);
    }

    fn handle_answered(&mut self, from: NodeId, answer: &Answer, owed: &mut Owed) {
        if let Answer::Found { id, bytes } = answer
            && *id == self.piece.id
        {
            self.is_found = true;
            owed.done(PieceOutcome::Found(Arc::clone(bytes)), "an intact copy ends a read, even a late one");
        } else if self.current() == Some(from) {
            self.end_turn(Some(answer.clone()), owed);
        }
    }

    fn handle_lost(&mut self, node: NodeId, owed: &mut Owed) {
        if self.current() == Some(node) {
            self.end_turn(None, owed);
        }
    }

    fn handle_tick(&mut self, owed: &mut Owed) {
        if self.until <= owed.now {
            self.end_turn(None, owed);
        }
    }

    fn due(&self) -> Instant {
        self.until
    }

    fn has_ended(&self) -> bool {
        self.is_found || self.current().is_none()
    }
}

pub(super) struct OfferPromise {
    claims: Arc<[Claim]>,
    to: Vec<NodeId>,
    /// The first answer of each node. `None` after a lost connection or a timeout.
    first: BTreeMap<NodeId, Option<Answer>>,
    until: Instant,
}

impl OfferPromise {
    pub(super) const fn new(claims: Arc<[Claim]>, to: Vec<NodeId>) -> Self {
        Self { claims, to, first: BTreeMap::new(), until: Instant::MAX }
    }

    fn record(&mut self, node: NodeId, answer: Option<&Answer>) {
        if self.to.contains(&node) {
            self.first.entry(node).or_insert_with(|| answer.cloned());
        }
    }

    fn judge(&self, owed: &mut Owed) {
        let valid = self.first.iter().filter_map(|(node, answer)| match answer {
            Some(Answer::Offered(all)) if all.len() == self.claims.len() => Some((*node, all.clone())),
            _ => None,
        });
        if self.has_ended() {
            owed.done(
                PieceOutcome::Offered(valid.collect()),
                "an offer ends with all first answers that fit it",
            );
        }
    }
}

impl Promise for OfferPromise {
    fn begin(&mut self, owed: &mut Owed) {
        self.until = owed.now + owed.limits.offer_time;
        for node in &self.to {
            owed.ask(*node, Question::Offer { claims: Arc::clone(&self.claims) }, "an offer asks all nodes");
        }
        self.judge(owed);
    }

    fn handle_answered(&mut self, from: NodeId, answer: &Answer, owed: &mut Owed) {
        self.record(from, Some(answer));
        self.judge(owed);
    }

    fn handle_lost(&mut self, node: NodeId, owed: &mut Owed) {
        self.record(node, None);
        self.judge(owed);
    }

    fn handle_tick(&mut self, owed: &mut Owed) {
        if self.until <= owed.now {
            self.to.clone().into_iter().for_each(|node| self.record(node, None));
            self.judge(owed);
        }
    }

    fn due(&self) -> Instant {
        self.until
    }

    fn has_ended(&self) -> bool {
        self.first.len() == self.to.len()
    }
}
