use futures::FutureExt;
use gritmesh_runtime::UnixTime;
use gritmesh_store::exchange::{Holding, Piece, UploadId};
use gritmesh_store::{ObjectId, ObjectKind};
use gritmesh_testkit::MemoryDisk;

use super::*;
use crate::disk_tables;
use crate::limits::ObjectLimits;

const ME: NodeId = NodeId([1; 32]);
const PEER: NodeId = NodeId([2; 32]);
const OTHER: NodeId = NodeId([3; 32]);

struct Scenario {
    disk: MemoryDisk,
    objects: Objects,
    now: Instant,
    out: Effects,
    writes: Vec<Persist>,
    /// The answers to other nodes.
    answers: Vec<(NodeId, u64, Answer)>,
}

impl Scenario {
    fn new(limits: ObjectLimits) -> Self {
        let disk = MemoryDisk::read_only();
        let limits = NodeLimits { objects: limits, ..NodeLimits::default() };
        let objects = Objects::new(Incarnation(1), Arc::new(disk.clone()), &limits);
        let (out, writes, answers) = (Effects::new(), Vec::new(), Vec::new());
        Self { disk, objects, now: Instant::ZERO, out, writes, answers }
    }

    /// Handles an event, and all requests and answers that this node sends to itself.
    fn handle(&mut self, event: Event) {
        let mut events = vec![event];
        while !events.is_empty() {
            for event in std::mem::take(&mut events) {
                self.objects.handle(self.now, event, &mut self.out);
            }
            self.objects.flush(self.now, &mut self.out);
            self.writes.extend(self.out.take_for_disk());
            for effect in self.out.take_others() {
                match effect {
                    Effect::Ask { to: ME, number, question } => events.push(asked(ME, number, question)),
                    Effect::Answer { to: ME, number, answer } => {
                        events.push(Event::Answered { from: ME, number, answer });
                    }
                    Effect::Answer { to, number, answer } => self.answers.push((to, number, answer)),
                    Effect::Ask { .. } => {}
                    Effect::Finish { caller, outcome } => drop(caller.send(outcome)),
                    Effect::Released { done, pieces } => drop(done.send(pieces)),
                }
            }
        }
    }

    /// Completes the oldest write.
    fn persist(&mut self) {
        let Persist { number, batch } = self.writes.remove(0);
        self.disk.apply(&batch.changes);
        self.handle(Event::Persisted { number, result: Ok(()) });
    }

    fn store(&mut self, from: NodeId, number: u64, claim: &Claim) {
        let bytes = [number as u8].into();
        self.handle(Event::Store { from, number, claim: claim.clone(), bytes });
    }

    fn offer(&mut self, from: NodeId, claims: &[&Claim]) -> Vec<Holding> {
        let claims = claims.iter().map(|claim| (*claim).clone()).collect();
        self.handle(Event::Offer { from, number: 99, claims, unreadable: BTreeSet::new() });
        while !self.writes.is_empty() {
            self.persist();
        }
        match self.answers.pop() {
            Some((_, 99, Answer::Offered(holdings))) => holdings,
            other => panic!("{other:?}"),
        }
    }

    /// Deletes claims. Returns the number of deleted pieces.
    fn release(&mut self, claims: &[&Claim]) -> Option<usize> {
        let (done, deleted) = oneshot::channel();
        let claims = claims.iter().map(|claim| (*claim).clone()).collect();
        self.handle(Event::Release { claims, done });
        while !self.writes.is_empty() {
            self.persist();
        }
        deleted.now_or_never()?.ok()
    }

    fn has(&self, claim: &Claim) -> bool {
        self.disk.rows().contains_key(&(disk_tables::PIECE, piece_key(&claim.piece)))
    }
}

fn asked(from: NodeId, number: u64, question: Question) -> Event {
    match question {
        Question::Store { claim, bytes } => Event::Store { from, number, claim, bytes },
        Question::Offer { claims } => Event::Offer { from, number, claims, unreadable: BTreeSet::new() },
        Question::Read { .. } => panic!("the node answers this itself"),
    }
}

fn claim(content: u8, upload: u64) -> Claim {
    let id = ObjectId::of(ObjectKind::Blob, &[content]);
    Claim { piece: Piece { id, tenant: "default".into() }, upload: UploadId::new(UnixTime(1), upload) }
}

#[test]
fn a_piece_counts_as_stored_when_it_is_on_disk() {
    let mut scenario = Scenario::new(ObjectLimits { writes: 1, ..ObjectLimits::PRODUCTION });
    scenario.store(PEER, 1, &claim(1, 1));
    scenario.store(PEER, 2, &claim(2, 1));
    scenario.store(OTHER, 3, &claim(3, 1));
    assert_eq!((scenario.writes.len(), scenario.answers.len()), (1, 0));
    scenario.persist();
    assert_eq!(scenario.answers, [(PEER, 1, Answer::Stored)]);
    assert_eq!(scenario.writes[0].batch.changes.len(), 4, "what has arrived meanwhile is one write");
    scenario.persist();
    assert_eq!(scenario.answers[1..], [(PEER, 2, Answer::Stored), (OTHER, 3, Answer::Stored)]);
}

#[test]
fn an_operation_that_this_node_takes_part_in_ends_with_its_own_write() {
    let mut scenario = Scenario::new(ObjectLimits::PRODUCTION);
    let (caller, mut outcome) = oneshot::channel();
    let operation = PieceOperation::Write { claim: claim(1, 1), bytes: [1].into(), to: vec![ME], quorum: 1 };
    scenario.handle(Event::Begin { operation, caller });
    assert_eq!(outcome.try_recv(), Ok(None));
    scenario.persist();
    assert_eq!(outcome.try_recv(), Ok(Some(PieceOutcome::Written)));
    assert!(scenario.has(&claim(1, 1)));
}

#[test]
fn a_full_disk_and_a_full_queue_refuse_pieces() {
    let mut scenario = Scenario::new(ObjectLimits { held_bytes: 10, ..ObjectLimits::PRODUCTION });
    scenario.store(PEER, 1, &claim(1, 1));
    scenario.store(PEER, 2, &claim(2, 1));
    assert_eq!(scenario.answers, [(PEER, 2, Answer::Busy)]);
    scenario.disk.set_full(true);
    scenario.store(PEER, 3, &claim(3, 1));
    assert_eq!(scenario.answers[1], (PEER, 3, Answer::Full));
    let Persist { number, .. } = scenario.writes.remove(0);
    scenario.handle(Event::Persisted { number, result: Err(DiskError::Full) });
    assert_eq!(scenario.answers[2], (PEER, 1, Answer::Full));
    assert_eq!(scenario.offer(OTHER, &[&claim(4, 1)]), [Holding::Expects], "nobody sends the piece");
}

#[test]
fn offers_that_never_send_their_pieces_do_not_stop_other_copies() {
    let mut scenario = Scenario::new(ObjectLimits { expected: 1, ..ObjectLimits::PRODUCTION });
    assert_eq!(scenario.offer(PEER, &[&claim(1, 1)]), [Holding::Lacks]);
    assert_eq!(scenario.offer(OTHER, &[&claim(1, 1), &claim(2, 1)]), [Holding::Expects, Holding::Lacks]);
}

#[test]
fn an_offered_piece_comes_from_one_node() {
    let mut scenario = Scenario::new(ObjectLimits::PRODUCTION);
    let (first, second) = (claim(1, 1), claim(2, 1));
    assert_eq!(scenario.offer(PEER, &[&first]), [Holding::Lacks]);
    assert_eq!(scenario.offer(OTHER, &[&first, &second]), [Holding::Expects, Holding::Lacks]);
    assert_eq!(scenario.offer(PEER, &[&first]), [Holding::Lacks], "the same node may offer it again");
    scenario.now += ObjectLimits::PRODUCTION.expected_for;
    assert_eq!(scenario.offer(OTHER, &[&first]), [Holding::Lacks], "the first node has not sent it");
    scenario.store(OTHER, 1, &first);
    scenario.persist();
    scenario.answers.clear();
    assert_eq!(scenario.offer(PEER, &[&first]), [Holding::Has]);
}

#[test]
fn a_claim_does_not_replace_its_piece() {
    let mut scenario = Scenario::new(ObjectLimits::PRODUCTION);
    let (first, second) = (claim(1, 1), claim(1, 2));
    scenario.store(PEER, 1, &first);
    scenario.persist();
    for claim in [&first, &second] {
        scenario.answers.clear();
        let unreadable = [claim.piece.clone()].into();
        scenario.handle(Event::Offer { from: PEER, number: 2, claims: [claim.clone()].into(), unreadable });
        assert_eq!(scenario.answers, [(PEER, 2, Answer::Offered(vec![Holding::Lacks]))]);
    }
    scenario.store(PEER, 3, &second);
    scenario.persist();
    scenario.answers.clear();
    assert_eq!(scenario.offer(OTHER, &[&first, &second]), [Holding::Has; 2]);
}

#[test]
fn a_damaged_or_deleted_copy_does_not_count_while_the_piece_is_written_again() {
    let (old, new) = (claim(1, 1), claim(1, 2));
    for is_damaged in [true, false] {
        let mut scenario = Scenario::new(ObjectLimits::PRODUCTION);
        scenario.store(PEER, 1, &old);
        scenario.persist();
        let mut unreadable = BTreeSet::new();
        if is_damaged {
            unreadable.insert(old.piece.clone());
        } else {
            scenario.handle(Event::Release { claims: vec![old.clone()], done: oneshot::channel().0 });
        }
        scenario.store(PEER, 2, &old);
        scenario.handle(Event::Offer { from: OTHER, number: 3, claims: [new.clone()].into(), unreadable });
        assert_eq!(scenario.answers[1..], [(OTHER, 3, Answer::Offered(vec![Holding::Expects]))]);
    }
}

#[test]
fn a_piece_is_deleted_with_its_last_claim() {
    let mut scenario = Scenario::new(ObjectLimits::PRODUCTION);
    let (first, second) = (claim(1, 1), claim(1, 2));
    scenario.store(PEER, 1, &first);
    scenario.persist();
    scenario.answers.clear();
    assert_eq!(scenario.offer(PEER, &[&second]), [Holding::Has]);
    assert_eq!((scenario.release(&[&first]), scenario.has(&first)), (Some(0), true));
    assert_eq!((scenario.release(&[&second]), scenario.has(&first)), (Some(1), false));
    assert!(scenario.disk.rows().is_empty());
}

#[test]
fn a_piece_that_an_upload_claims_meanwhile_is_not_deleted() {
    let mut scenario = Scenario::new(ObjectLimits::PRODUCTION);
    let (old, new) = (claim(1, 1), claim(1, 2));
    scenario.store(PEER, 1, &old);
    scenario.persist();
    // The disk has not written the new claim when the old one is deleted.
    scenario.store(PEER, 1, &new);
    assert_eq!((scenario.release(&[&old]), scenario.has(&new)), (Some(0), true));
    assert_eq!(scenario.release(&[&new]), Some(0), "the old claim has stayed");
    assert_eq!(scenario.release(&[&old]), Some(1));
    // A deleted piece is not promised to an upload, even if the disk still shows it.
    scenario.store(PEER, 1, &old);
    scenario.persist();
    let (done, _deleted) = oneshot::channel();
    scenario.handle(Event::Release { claims: vec![old.clone()], done });
    scenario.answers.clear();
    assert_eq!(scenario.offer(PEER, &[&new]), [Holding::Lacks]);
}

#[test]
fn a_damaged_claim_does_not_affect_other_pieces() {
    let mut scenario = Scenario::new(ObjectLimits::PRODUCTION);
    let (damaged, beside, other) = (claim(1, 1), claim(1, 2), claim(2, 1));
    for claim in [&damaged, &beside, &other] {
        scenario.store(PEER, 1, claim);
        scenario.persist();
    }
    scenario.disk.damage(|_, key| key == claim_key(&damaged));
    assert_eq!(scenario.offer(PEER, &[&damaged, &other]), [Holding::Expects, Holding::Has]);
    assert_eq!(scenario.release(&[&beside, &other]), Some(1));
    assert!(scenario.has(&damaged) && !scenario.has(&other));
}
