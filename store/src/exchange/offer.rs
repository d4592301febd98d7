//! Offers pieces to some nodes, and collects which of these pieces each node has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gritmesh_runtime::{Instant, NodeId};

use super::context::{Context, Progress};
use super::operation::PieceOutcome;
use super::piece::Claim;
use super::question::{Answer, Holding, Question};

#[derive(Debug)]
pub(super) struct Offer {
    claims: Arc<[Claim]>,
    /// The nodes that have not answered yet.
    waits_for: BTreeSet<NodeId>,
    answers: BTreeMap<NodeId, Vec<Holding>>,
    until: Instant,
}

impl Offer {
    pub(super) fn new(claims: Arc<[Claim]>, to: Vec<NodeId>) -> Self {
        let (waits_for, answers) = (to.into_iter().collect(), BTreeMap::new());
        Self { claims, waits_for, answers, until: Instant::MAX }
    }

    pub(super) fn begin(&mut self, context: &mut Context<'_>) -> Progress {
        self.until = context.now + context.limits.offer_time;
        let question = Question::Offer { claims: Arc::clone(&self.claims) };
        self.waits_for.iter().for_each(|node| context.ask(*node, &question));
        self.check(context)
    }

    pub(super) fn handle_answer(
        &mut self,
        from: NodeId,
        answer: Answer,
        context: &mut Context<'_>,
    ) -> Progress {
        if !self.waits_for.remove(&from) {
            return Progress::Runs;
        }
        match answer {
            Answer::Offered(holdings) if holdings.len() == self.claims.len() => {
                self.answers.insert(from, holdings);
            }
            _ => {}
        }
        self.check(context)
    }

    pub(super) fn handle_tick(&mut self, context: &mut Context<'_>) -> Progress {
        if self.until <= context.now {
            self.waits_for.clear();
        }
        self.check(context)
    }

    pub(super) const fn due(&self) -> Instant {
        self.until
    }

    fn check(&mut self, context: &mut Context<'_>) -> Progress {
        if !self.waits_for.is_empty() {
            return Progress::Runs;
        }
        context.done(PieceOutcome::Offered(std::mem::take(&mut self.answers)));
        Progress::Ended
    }
}
