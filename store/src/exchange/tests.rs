use std::sync::Arc;

use super::*;
use crate::blob::Blob;
use gritmesh_runtime::UnixTime;

const A: NodeId = NodeId([1; 32]);
const B: NodeId = NodeId([2; 32]);
const C: NodeId = NodeId([3; 32]);

/// An exchange with the effects that were not checked yet.
struct Scenario {
    exchange: Exchange,
    now: Instant,
    out: Vec<Effect>,
}

impl Scenario {
    fn new(limits: ExchangeLimits) -> Self {
        Self { exchange: Exchange::new(limits), now: Instant::ZERO, out: Vec::new() }
    }

    fn handle(&mut self, event: Event) {
        self.exchange.handle(self.now, event, &mut self.out);
    }

    fn write(&mut self, number: u64, to: &[NodeId], quorum: usize) {
        let (claim, bytes) = (claim(number as u8), Blob::of_data(vec![number as u8]).encode());
        self.handle(Event::Begin {
            number,
            operation: PieceOperation::Write { claim, bytes, to: to.into(), quorum },
        });
    }

    fn read(&mut self, number: u64, from: &[NodeId]) {
        let operation = PieceOperation::Read { piece: claim(1).piece, from: from.into() };
        self.handle(Event::Begin { number, operation });
    }

    fn answer(&mut self, from: NodeId, number: u64, answer: Answer) {
        self.handle(Event::Answered { from, number, answer });
    }

    /// Lets time pass until the next deadline.
    fn wait(&mut self) {
        self.now = self.exchange.next_deadline().expect("an operation runs");
        self.handle(Event::Tick);
    }

    /// The nodes that were asked since the last check, with the numbers of the operations.
    fn asked(&mut self) -> Vec<(NodeId, u64)> {
        let asked = |effect: &Effect| match effect {
            Effect::Ask { to, number, .. } => Some((*to, *number)),
            Effect::Done { .. } => None,
        };
        let found = self.out.iter().filter_map(asked).collect();
        self.out.retain(|effect| matches!(effect, Effect::Done { .. }));
        found
    }

    /// The outcomes since the last check.
    fn done(&mut self) -> Vec<(u64, PieceOutcome)> {
        let done = |effect: &Effect| match effect {
            Effect::Done { number, outcome } => Some((*number, outcome.clone())),
            Effect::Ask { .. } => None,
        };
        let found = self.out.iter().filter_map(done).collect();
        self.out.retain(|effect| matches!(effect, Effect::Ask { .. }));
        found
    }
}

fn claim(byte: u8) -> Claim {
    let piece = Piece { id: Blob::of_data(vec![byte]).id(), tenant: "default".into() };
    Claim { piece, upload: UploadId::new(UnixTime(1), 2) }
}

/// The answer of a node that has the first piece.
fn found() -> Answer {
    Answer::Found { id: claim(1).piece.id, bytes: Blob::of_data(vec![1]).encode() }
}

#[test]
fn a_write_ends_when_a_majority_has_the_piece_and_frees_its_place_after_the_last_answer() {
    let mut scenario = Scenario::new(ExchangeLimits { writes: 1, ..ExchangeLimits::PRODUCTION });
    scenario.write(1, &[A, B, C], 2);
    scenario.write(2, &[A], 1);
    assert_eq!(scenario.asked(), [(A, 1), (B, 1), (C, 1)]);
    scenario.answer(A, 1, Answer::Stored);
    scenario.answer(A, 1, Answer::Stored);
    assert_eq!(scenario.done(), [], "one holder counts once");
    scenario.answer(C, 1, Answer::Stored);
    assert_eq!(scenario.done(), [(1, PieceOutcome::Written)]);
    assert_eq!(scenario.asked(), [], "the slowest holder still takes the first piece");
    scenario.answer(B, 1, Answer::Stored);
    assert_eq!(scenario.asked(), [(A, 2)]);
    scenario.answer(A, 2, Answer::Stored);
    assert_eq!(
        (scenario.done(), scenario.exchange.next_deadline()),
        (vec![(2, PieceOutcome::Written)], None)
    );
}

#[test]
fn a_busy_or_lost_holder_gets_the_piece_again() {
    let mut scenario = Scenario::new(ExchangeLimits::PRODUCTION);
    scenario.write(1, &[A, B], 2);
    scenario.asked();
    scenario.answer(A, 1, Answer::Busy);
    scenario.handle(Event::Lost(B));
    scenario.wait();
    assert_eq!(scenario.asked(), [(A, 1), (B, 1)]);
    scenario.answer(A, 1, Answer::Stored);
    // Holder B does not answer. After the time limit, it gets the piece again.
    scenario.wait();
    scenario.wait();
    assert_eq!(scenario.asked(), [(B, 1)]);
    scenario.answer(B, 1, Answer::Stored);
    assert_eq!(scenario.done(), [(1, PieceOutcome::Written)]);
}

#[test]
fn a_write_without_a_majority_fails() {
    let mut scenario = Scenario::new(ExchangeLimits::PRODUCTION);
    scenario.write(1, &[A], 2);
    assert_eq!(scenario.done(), [(1, PieceOutcome::Failed(ExchangeError::NoQuorum))]);
    scenario.write(2, &[A, B, C], 2);
    scenario.answer(A, 2, Answer::Full);
    assert_eq!(scenario.done(), [], "two disks may have room");
    scenario.answer(B, 2, Answer::Full);
    assert_eq!(scenario.done(), [(2, PieceOutcome::Failed(ExchangeError::Full))]);
    scenario.write(3, &[A, B], 2);
    scenario.answer(A, 3, Answer::Stored);
    let begun = scenario.now;
    let outcome = loop {
        scenario.wait();
        if let Some(done) = scenario.done().pop() {
            break done;
        }
    };
    assert_eq!(outcome, (3, PieceOutcome::Failed(ExchangeError::NoQuorum)));
    assert_eq!(scenario.now - begun, ExchangeLimits::PRODUCTION.write_time);
    assert_eq!(scenario.exchange.next_deadline(), None);
}

#[test]
fn a_full_holder_counts_as_full_while_it_is_asked_again() {
    let mut scenario = Scenario::new(ExchangeLimits::PRODUCTION);
    scenario.write(1, &[A, B, C], 2);
    scenario.answer(A, 1, Answer::Full);
    scenario.asked();
    scenario.wait();
    assert_eq!(scenario.asked(), [(A, 1)]);
    scenario.answer(B, 1, Answer::Full);
    assert_eq!(scenario.done(), [(1, PieceOutcome::Failed(ExchangeError::Full))]);
}

#[test]
fn a_write_that_fails_at_once_frees_its_place() {
    let mut scenario = Scenario::new(ExchangeLimits { writes: 1, ..ExchangeLimits::PRODUCTION });
    scenario.write(1, &[A], 2);
    scenario.write(2, &[A], 1);
    assert_eq!(scenario.asked(), [(A, 2)]);
}

#[test]
fn a_read_asks_one_node_after_the_other() {
    let mut scenario = Scenario::new(ExchangeLimits::PRODUCTION);
    scenario.read(1, &[A, B, C]);
    assert_eq!(scenario.asked(), [(A, 1)]);
    scenario.answer(A, 1, Answer::Missing);
    assert_eq!(scenario.asked(), [(B, 1)]);
    scenario.wait();
    assert_eq!(scenario.asked(), [(C, 1)]);
    scenario.answer(B, 1, Answer::Missing);
    assert_eq!(scenario.asked(), [], "only the last node that was asked leads to the next one");
    scenario.answer(B, 1, found());
    let bytes = Blob::of_data(vec![1]).encode();
    assert_eq!(scenario.done(), [(1, PieceOutcome::Found(bytes))], "a late answer counts");
    scenario.answer(C, 1, found());
    assert_eq!(scenario.done(), []);
}

#[test]
fn a_missing_piece_differs_from_one_whose_holders_do_not_answer() {
    let mut scenario = Scenario::new(ExchangeLimits::PRODUCTION);
    scenario.read(1, &[A, B]);
    scenario.answer(A, 1, Answer::Missing);
    scenario.answer(B, 1, Answer::Missing);
    assert_eq!(scenario.done(), [(1, PieceOutcome::Failed(ExchangeError::Missing))]);
    scenario.read(2, &[A, B]);
    scenario.handle(Event::Lost(A));
    scenario.answer(B, 2, Answer::Missing);
    assert_eq!(scenario.done(), [(2, PieceOutcome::Failed(ExchangeError::Unavailable))]);
    scenario.read(3, &[A]);
    let (id, bytes) = (claim(2).piece.id, Blob::of_data(vec![2]).encode());
    scenario.answer(A, 3, Answer::Found { id, bytes });
    assert_eq!(scenario.done(), [(3, PieceOutcome::Failed(ExchangeError::Unavailable))], "other bytes");
    scenario.read(4, &[]);
    assert_eq!(scenario.done(), [(4, PieceOutcome::Failed(ExchangeError::Unavailable))]);
}

#[test]
fn an_offer_collects_the_answers_of_those_that_answer() {
    let mut scenario = Scenario::new(ExchangeLimits::PRODUCTION);
    let claims: Arc<[Claim]> = [claim(1), claim(2)].into();
    let operation = PieceOperation::Offer { claims, to: vec![A, B, C] };
    scenario.handle(Event::Begin { number: 1, operation });
    assert_eq!(scenario.asked(), [(A, 1), (B, 1), (C, 1)]);
    let holdings = vec![Holding::Has, Holding::Lacks];
    scenario.answer(A, 1, Answer::Offered(holdings.clone()));
    scenario.answer(B, 1, Answer::Offered(vec![Holding::Has]));
    assert_eq!(scenario.done(), []);
    scenario.wait();
    let answers = BTreeMap::from([(A, holdings)]);
    assert_eq!(
        scenario.done(),
        [(1, PieceOutcome::Offered(answers))],
        "an answer of another length is ignored"
    );
}
