//! The simulated nodes that an exchange asks, with their disks and their faults.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::{NodeId, Rng, UnixTime};

use crate::blob::Blob;
use crate::exchange::{
    Answer, Claim, ExchangeError, ExchangeLimits, Holding, Piece, PieceOperation, PieceOutcome, Question,
    UploadId,
};
use crate::id::ObjectId;

const NODES: u8 = 6;
const PIECES: u8 = 12;

pub(super) const fn milliseconds(count: u64) -> Duration {
    Duration::from_millis(count)
}

pub(super) struct Holders {
    rng: Rng,
    limits: ExchangeLimits,
    pieces: Vec<(Claim, Arc<[u8]>)>,
    /// The content of all disks.
    copies: BTreeSet<(NodeId, ObjectId)>,
    /// The nodes that refuse every piece.
    full: BTreeSet<NodeId>,
    /// The nodes that never answer in the rough phase.
    down: BTreeSet<NodeId>,
    /// The probability that a node that is not down answers with a fault in the rough phase.
    fault_rate: f64,
}

impl Holders {
    pub(super) fn new(mut rng: Rng, limits: ExchangeLimits) -> Self {
        let piece = |byte: u8| {
            let blob = Blob::of_data(vec![byte]);
            let piece = Piece { id: blob.id(), tenant: "default".into() };
            (Claim { piece, upload: UploadId::new(UnixTime(1), byte.into()) }, blob.encode())
        };
        let (pieces, fault_rate) = ((0..PIECES).map(piece).collect(), [0.1, 0.4, 0.8][rng.below(3) as usize]);
        let (copies, full, down) = Default::default();
        Self { rng, limits, pieces, copies, full, down, fault_rate }
    }

    pub(super) fn any_node(&mut self) -> NodeId {
        NodeId([self.rng.below(NODES.into()) as u8; 32])
    }

    fn any_piece(&mut self) -> (Claim, Arc<[u8]>) {
        self.pieces[self.rng.below(PIECES.into()) as usize].clone()
    }

    /// A random operation. It may name no nodes, or too few for its quorum.
    pub(super) fn any_operation(&mut self) -> PieceOperation {
        let mut to: Vec<NodeId> = (0..NODES).map(|byte| NodeId([byte; 32])).collect();
        self.rng.shuffle(&mut to);
        to.truncate(self.rng.below(NODES.into()) as usize);
        let (claim, bytes) = self.any_piece();
        match self.rng.below(8) {
            0..=2 => PieceOperation::Write { claim, bytes, quorum: to.len() / 2 + 1, to },
            3 => PieceOperation::Write { claim, bytes, quorum: 1 + self.rng.below(4) as usize, to },
            4..=6 => PieceOperation::Read { piece: claim.piece, from: to },
            _ => PieceOperation::Offer {
                claims: (0..self.rng.below(4)).map(|_| self.any_piece().0).collect(),
                to,
            },
        }
    }

    /// A random answer, which may not match the request.
    pub(super) fn any_answer(&mut self) -> Answer {
        match self.rng.below(6) {
            0 => Answer::Stored,
            1 => Answer::Missing,
            2 => Answer::Full,
            3 => Answer::Busy,
            4 => Answer::Offered(vec![Holding::Expects; self.rng.below(5) as usize]),
            _ => {
                let (claim, bytes) = self.any_piece();
                Answer::Found { id: claim.piece.id, bytes }
            }
        }
    }

    /// Changes one node: it stops or returns, its disk fills up or gets room, and it may lose its pieces.
    pub(super) fn change(&mut self) {
        let node = self.any_node();
        for (nodes, share) in [(&mut self.full, 0.35), (&mut self.down, 0.2)] {
            nodes.remove(&node);
            nodes.extend(self.rng.chance(share).then_some(node));
        }
        if self.rng.chance(0.5) {
            self.copies.retain(|(holder, _)| *holder != node);
        }
    }

    /// The answers of a node to a request, each with its delay.
    pub(super) fn ask(
        &mut self,
        node: NodeId,
        question: &Question,
        is_rough: bool,
    ) -> Vec<(Duration, Answer)> {
        if is_rough && self.down.contains(&node) {
            return Vec::new();
        }
        let limit = match question {
            Question::Store { .. } => self.limits.answer_time,
            Question::Read { .. } => self.limits.read_time,
            Question::Offer { .. } => self.limits.offer_time,
        };
        let limit = limit.as_millis() as u64;
        let timely = milliseconds(self.rng.below(limit));
        if !is_rough || !self.rng.chance(self.fault_rate) {
            return vec![(timely, self.answer(node, question))];
        }
        let (late, any_time) = (limit + self.rng.below(2 * limit), self.rng.below(2 * limit));
        let (late, any_time) = (milliseconds(late), milliseconds(any_time));
        match self.rng.below(7) {
            0 => Vec::new(),
            1 => vec![(timely, Answer::Busy)],
            2 => vec![(timely, self.any_answer())],
            3 => vec![(milliseconds(limit), self.answer(node, question))],
            4 => vec![(late, self.answer(node, question))],
            5 => vec![(timely, self.answer(node, question)), (any_time, self.answer(node, question))],
            _ => vec![(timely, self.answer(node, question)), (any_time, self.any_answer())],
        }
    }

    /// The answer that a node gives if no fault occurs.
    fn answer(&mut self, node: NodeId, question: &Question) -> Answer {
        match question {
            Question::Store { .. } if self.full.contains(&node) => Answer::Full,
            Question::Store { claim, .. } => {
                self.copies.insert((node, claim.piece.id));
                Answer::Stored
            }
            Question::Read { piece } => match self.bytes_of(piece).filter(|_| self.has(node, piece)) {
                Some(bytes) => Answer::Found { id: piece.id, bytes: Arc::clone(bytes) },
                None => Answer::Missing,
            },
            Question::Offer { claims } => {
                let holding =
                    |it: &Claim| if self.has(node, &it.piece) { Holding::Has } else { Holding::Lacks };
                Answer::Offered(claims.iter().map(holding).collect())
            }
        }
    }

    fn has(&self, node: NodeId, piece: &Piece) -> bool {
        self.copies.contains(&(node, piece.id))
    }

    fn bytes_of(&self, piece: &Piece) -> Option<&Arc<[u8]>> {
        self.pieces.iter().find(|(claim, _)| claim.piece == *piece).map(|(_, bytes)| bytes)
    }

    /// Whether the outcome of an operation without faults is consistent with the content of the disks.
    pub(super) fn agree_with(&self, operation: &PieceOperation, outcome: &PieceOutcome) -> bool {
        match (operation, outcome) {
            (PieceOperation::Write { claim, to, quorum, .. }, PieceOutcome::Written) => {
                to.iter().filter(|node| self.has(**node, &claim.piece)).count() >= *quorum
            }
            (PieceOperation::Write { to, quorum, .. }, PieceOutcome::Failed(ExchangeError::Full)) => {
                to.iter().filter(|node| !self.full.contains(node)).count() < *quorum
            }
            (PieceOperation::Write { to, quorum, .. }, PieceOutcome::Failed(ExchangeError::NoQuorum)) => {
                to.len() < *quorum
            }
            (PieceOperation::Read { piece, from }, PieceOutcome::Found(bytes)) => {
                self.bytes_of(piece) == Some(bytes) && from.iter().any(|node| self.has(*node, piece))
            }
            // A concurrent write may store the piece after a node has answered, so the disks prove nothing here.
            (PieceOperation::Read { from, .. }, PieceOutcome::Failed(ExchangeError::Missing)) => {
                !from.is_empty()
            }
            (PieceOperation::Read { from, .. }, PieceOutcome::Failed(ExchangeError::Unavailable)) => {
                from.is_empty()
            }
            (PieceOperation::Offer { to, .. }, PieceOutcome::Offered(answers)) => answers.len() == to.len(),
            _ => false,
        }
    }
}
