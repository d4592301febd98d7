//! Reads a piece from the first node that has it.

use std::collections::VecDeque;

use gritmesh_runtime::{Instant, NodeId};

use super::context::{Context, Progress};
use super::operation::{ExchangeError, PieceOutcome};
use super::piece::Piece;
use super::question::{Answer, Question};

#[derive(Debug)]
pub(super) struct Read {
    piece: Piece,
    /// The nodes that were not asked yet.
    next: VecDeque<NodeId>,
    /// The node that was asked last, and the time by which it must answer.
    asked: Option<(NodeId, Instant)>,
    /// Whether every node that was asked before the current one has answered that it lacks the piece.
    is_missing: bool,
}

impl Read {
    pub(super) fn new(piece: Piece, from: Vec<NodeId>) -> Self {
        let is_missing = !from.is_empty();
        Self { piece, next: from.into(), asked: None, is_missing }
    }

    pub(super) fn ask_next(&mut self, context: &mut Context<'_>) -> Progress {
        let Some(node) = self.next.pop_front() else {
            let error = if self.is_missing { ExchangeError::Missing } else { ExchangeError::Unavailable };
            context.done(PieceOutcome::Failed(error));
            return Progress::Ended;
        };
        self.asked = Some((node, context.now + context.limits.read_time));
        context.ask(node, &Question::Read { piece: self.piece.clone() });
        Progress::Runs
    }

    pub(super) fn handle_answer(
        &mut self,
        from: NodeId,
        answer: Answer,
        context: &mut Context<'_>,
    ) -> Progress {
        match answer {
            // A late answer is accepted, too, because the content of a piece never changes.
            Answer::Found { id, bytes } if id == self.piece.id => {
                context.done(PieceOutcome::Found(bytes));
                Progress::Ended
            }
            answer if self.asked.is_some_and(|(asked, _)| asked == from) => {
                self.is_missing &= answer == Answer::Missing;
                self.ask_next(context)
            }
            _ => Progress::Runs,
        }
    }

    pub(super) fn handle_lost(&mut self, peer: NodeId, context: &mut Context<'_>) -> Progress {
        self.handle_answer(peer, Answer::Busy, context)
    }

    pub(super) fn handle_tick(&mut self, context: &mut Context<'_>) -> Progress {
        match self.asked {
            Some((asked, until)) if until <= context.now => self.handle_lost(asked, context),
            _ => Progress::Runs,
        }
    }

    pub(super) fn due(&self) -> Instant {
        self.asked.map_or(Instant::MAX, |(_, until)| until)
    }
}
