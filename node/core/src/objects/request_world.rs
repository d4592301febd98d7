//! A simulated world in which [`Objects`] gets one request of a peer after the other.
//!
//! No two requests overlap, so a model knows each answer and all rows. The disk fills up, fails writes, and has
//! unreadable claims. The names of the tenants have all kinds of characters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::channel::oneshot;
use gritmesh_runtime::{Disk, DiskError, Incarnation, Instant, NodeId, Reads, Rng, Seed, UnixTime};
use gritmesh_store::ObjectId;
use gritmesh_store::exchange::{Answer, Claim, Holding, Piece, PieceOperation, UploadId};
use gritmesh_testkit::{Checked, MemoryDisk, pick, require};

use super::{Effect, Effects, Event, Objects, Persist, claim_page, piece_key, read_claim};
use crate::disk_tables;
use crate::limits::NodeLimits;
use crate::machine::Machine;

/// The number of random events in a run.
const EVENTS: u64 = 60;
const TENANTS: [&str; 6] = ["a", "ab", "A", "a.b", "Zoo_9-x", "default"];
/// The size of the pieces that fill the holder's memory. It is far above that of their keys.
const LARGE_BYTES: usize = 10_000;

/// Runs the world of one seed.
///
/// # Errors
/// If an answer or a row differs from the model. The text says how.
pub fn play(seed: u64) -> Checked {
    let mut world = World::new(Seed::from_number(seed).rng());
    for number in 0..EVENTS {
        world.step(number)?;
        world.check_rows()?;
    }
    world.check_lost_peer()?;
    world.check_burst()?;
    world.check_unreadable_disk()
}

/// The machine, and the model of its disk.
struct World {
    rng: Rng,
    now: Instant,
    limits: NodeLimits,
    disk: MemoryDisk,
    objects: Objects,
    /// The claims that requests can name.
    known: Vec<Claim>,
    stored: BTreeSet<Claim>,
    /// The id of the pieces whose claims are unreadable.
    damaged: Option<ObjectId>,
    /// The pieces that a peer was asked to send, with the end of the wait for them.
    expected: BTreeMap<Piece, (NodeId, Instant)>,
    /// The result of the next write.
    result: Result<(), DiskError>,
}

impl World {
    fn new(mut rng: Rng) -> Self {
        let (mut limits, disk) = (NodeLimits::default(), MemoryDisk::read_only());
        limits.objects.expected = pick(&mut rng, &[1, 2, 99]);
        limits.objects.held_bytes = pick(&mut rng, &[0, 2, 5]) * LARGE_BYTES + LARGE_BYTES / 2;
        limits.objects.write_bytes = LARGE_BYTES + LARGE_BYTES / 2;
        let (first, mut known) = (rng.below(1 << 31) as u32, Vec::new());
        for distance in [0, 1, 6, 1 << 30] {
            let mut id = [0; 32];
            rng.fill(&mut id);
            id[..4].copy_from_slice(&(first + distance).to_be_bytes());
            for _ in 0..4 {
                let piece = Piece { id: ObjectId::from_bytes(id), tenant: pick(&mut rng, &TENANTS).into() };
                for _ in 0..=rng.below(3) {
                    let upload = UploadId::new(UnixTime(rng.below(1 << 42)), rng.next_u64());
                    known.push(Claim { piece: piece.clone(), upload });
                }
            }
        }
        known.truncate(pick(&mut rng, &[4, 12, 99]));
        Self {
            rng,
            now: Instant::ZERO,
            objects: Objects::new(Incarnation(1), Arc::new(disk.clone()), &limits),
            limits,
            disk,
            known,
            stored: BTreeSet::new(),
            damaged: None,
            expected: BTreeMap::new(),
            result: Ok(()),
        }
    }

    fn step(&mut self, number: u64) -> Checked {
        let (from, mut claims) = (NodeId([self.rng.below(3) as u8; 32]), self.known.clone());
        self.rng.shuffle(&mut claims);
        claims.truncate(1 + self.rng.below(5) as usize);
        self.result = match self.rng.below(12) {
            0 => Err(DiskError::Full),
            1 => Err(DiskError::Overloaded),
            2 => Err(DiskError::Closed),
            _ => Ok(()),
        };
        self.disk.set_full(self.rng.chance(0.1));
        match self.rng.below(16) {
            0..=4 if self.damaged != Some(claims[0].piece.id) => {
                self.store(from, number, claims.remove(0))?
            }
            5..=10 => self.offer(from, number, claims)?,
            11..=13 => self.release(claims)?,
            14 if self.damaged.is_none() && number > EVENTS / 2 => {
                let id = claims[0].piece.id;
                self.disk.damage(|_, key| read_claim(key).is_some_and(|claim| claim.piece.id == id));
                self.damaged = Some(id);
            }
            _ => self.now += self.limits.objects.expected_for * pick(&mut self.rng, &[2, 7]) / 5,
        }
        Ok(())
    }

    /// Handles an event, and the writes that follow from it. Returns the answers to peers.
    fn tell(&mut self, event: Event) -> Vec<(NodeId, u64, Answer)> {
        let (mut out, mut answers) = (Effects::new(), Vec::new());
        self.objects.handle(self.now, event, &mut out);
        self.objects.flush(self.now, &mut out);
        let writes: Vec<Persist> = out.take_for_disk().collect();
        for Persist { number, batch } in writes {
            if self.result.is_ok() {
                self.disk.apply(&batch.changes);
            }
            self.objects.handle(self.now, Event::Persisted { number, result: self.result.clone() }, &mut out);
        }
        for effect in out.take_others() {
            match effect {
                Effect::Answer { to, number, answer } => answers.push((to, number, answer)),
                Effect::Released { done, pieces } => drop(done.send(pieces)),
                Effect::Finish { caller, outcome } => drop(caller.send(outcome)),
                Effect::Ask { .. } => {}
            }
        }
        answers
    }

    fn demand(&mut self, request: Event, wanted: &(NodeId, u64, Answer)) -> Checked {
        let answers = self.tell(request);
        require(answers == std::slice::from_ref(wanted), || {
            format!("a peer gets {answers:?} instead of {wanted:?}; writes end with {:?}", self.result)
        })
    }

    /// The answer to a request that writes these claims.
    fn write(&mut self, claims: Vec<Claim>, success: Answer) -> Answer {
        match self.result {
            Err(DiskError::Full) if !claims.is_empty() => Answer::Full,
            Err(_) if !claims.is_empty() => Answer::Busy,
            _ => {
                self.stored.extend(claims);
                success
            }
        }
    }

    fn has(&self, piece: &Piece) -> bool {
        self.stored.iter().any(|claim| claim.piece == *piece)
    }

    fn store(&mut self, from: NodeId, number: u64, claim: Claim) -> Checked {
        self.expected.remove(&claim.piece);
        let has_room = self.disk.has_room();
        let wanted = if has_room { self.write(vec![claim.clone()], Answer::Stored) } else { Answer::Full };
        let bytes = content(&claim.piece).into();
        self.demand(Event::Store { from, number, claim, bytes }, &(from, number, wanted))
    }

    fn offer(&mut self, from: NodeId, number: u64, claims: Vec<Claim>) -> Checked {
        let unreadable: BTreeSet<Piece> =
            claims.iter().filter(|_| self.rng.chance(0.2)).map(|claim| claim.piece.clone()).collect();
        let (mut holdings, mut new) = (Vec::new(), Vec::new());
        for claim in &claims {
            let holding = match self.has(&claim.piece) {
                true if self.damaged == Some(claim.piece.id) => Holding::Expects,
                true if !unreadable.contains(&claim.piece) => Holding::Has,
                _ => self.ask_for(from, &claim.piece),
            };
            if holding == Holding::Has && !self.stored.contains(claim) {
                new.push(claim.clone());
            }
            holdings.push(holding);
        }
        let wanted = self.write(new, Answer::Offered(holdings));
        self.demand(Event::Offer { from, number, claims: claims.into(), unreadable }, &(from, number, wanted))
    }

    /// A holder with room asks one peer at a time for a piece, but remembers only a limited number of pieces.
    fn ask_for(&mut self, from: NodeId, piece: &Piece) -> Holding {
        self.expected.retain(|_, (_, until)| *until > self.now);
        if !self.disk.has_room() || self.expected.get(piece).is_some_and(|(asked, _)| *asked != from) {
            return Holding::Expects;
        }
        if self.expected.len() < self.limits.objects.expected || self.expected.contains_key(piece) {
            self.expected.insert(piece.clone(), (from, self.now + self.limits.objects.expected_for));
        }
        Holding::Lacks
    }

    fn release(&mut self, mut claims: Vec<Claim>) -> Checked {
        claims.retain(|claim| self.stored.contains(claim));
        let before = self.pieces();
        if self.result.is_ok() {
            self.stored.retain(|claim| !claims.contains(claim) || self.damaged == Some(claim.piece.id));
        }
        let wanted = self.result.is_ok().then(|| before.len() - self.pieces().len());
        let (done, mut deleted) = oneshot::channel();
        self.tell(Event::Release { claims, done });
        let deleted = deleted.try_recv().ok();
        require(deleted == wanted.map(Some), || {
            format!("a release deletes {deleted:?} pieces, not {wanted:?}")
        })
    }

    fn pieces(&self) -> BTreeSet<Piece> {
        self.stored.iter().map(|claim| claim.piece.clone()).collect()
    }

    /// The disk has exactly the claimed pieces, and its pages list each readable claim once.
    fn check_rows(&mut self) -> Checked {
        let (pieces, limit) = (self.pieces(), pick(&mut self.rng, &[1, 3, 99]));
        for piece in &pieces {
            let found = self.disk.get(disk_tables::PIECE, &piece_key(piece));
            require(found == Ok(Some(content(piece))), || format!("the row of {piece:?} is {found:?}"))?;
        }
        let (rows, wanted) = (self.disk.rows_of(disk_tables::PIECE), pieces.len() + self.stored.len());
        require(rows == wanted, || format!("the disk has {rows} pieces and claims instead of {wanted}"))?;
        let (mut keys, mut has_skipped) = (Vec::<Vec<u8>>::new(), false);
        while keys.len() <= self.stored.len() {
            let page = claim_page(&self.disk, keys.last().map(Vec::as_slice), limit);
            let page = page.map_err(|error| format!("the claims cannot be listed: {error}"))?;
            require(page.keys.len() <= limit, || format!("a page has more than {limit} claims"))?;
            has_skipped |= page.has_skipped;
            if page.keys.is_empty() {
                break;
            }
            keys.extend(page.keys);
        }
        let mut listed: Vec<Claim> = keys.iter().filter_map(|key| read_claim(key)).collect();
        listed.sort();
        let readable = self.stored.iter().filter(|claim| self.damaged != Some(claim.piece.id));
        require(listed.iter().eq(readable) && has_skipped == (listed.len() < self.stored.len()), || {
            format!("the pages list {listed:?} of {:?}, and have skipped some: {has_skipped}", self.stored)
        })
    }

    /// A read does not wait for a peer whose connection is lost.
    fn check_lost_peer(&mut self) -> Checked {
        let (peer, (caller, mut outcome)) = (NodeId([1; 32]), oneshot::channel());
        let operation = PieceOperation::Read { piece: self.known[0].piece.clone(), from: vec![peer] };
        self.tell(Event::Begin { operation, caller });
        self.tell(Event::Lost(peer));
        require(matches!(outcome.try_recv(), Ok(Some(_))), || "a read waits for a lost peer".to_owned())
    }

    /// Many pieces arrive at once. The holder accepts those that fit into its memory, but at least one, and writes them
    /// in groups of limited size.
    fn check_burst(&mut self) -> Checked {
        let (mut out, limits) = (Effects::new(), self.limits.objects);
        self.disk.set_full(false);
        for byte in 0..8 {
            let piece = Piece { id: ObjectId::from_bytes([byte; 32]), tenant: "burst".into() };
            let (claim, bytes) = (Claim { piece, upload: self.known[0].upload }, vec![0; LARGE_BYTES].into());
            let request = Event::Store { from: NodeId([1; 32]), number: byte.into(), claim, bytes };
            self.objects.handle(self.now, request, &mut out);
        }
        let is_refusal = |effect: &Effect| matches!(effect, Effect::Answer { answer: Answer::Busy, .. });
        let accepted = 8 - out.take_others().filter(is_refusal).count();
        require(accepted == (limits.held_bytes / LARGE_BYTES).max(1), || {
            format!("{accepted} pieces of {LARGE_BYTES} bytes wait in {} bytes", limits.held_bytes)
        })?;
        self.objects.flush(self.now, &mut out);
        let written: Vec<usize> = out.take_for_disk().map(|write| write.batch.changes.len() / 2).collect();
        let wanted: Vec<usize> = vec![(); accepted].chunks(2).map(<[()]>::len).take(limits.writes).collect();
        require(written == wanted, || format!("the writes have {written:?} pieces instead of {wanted:?}"))
    }

    /// A holder that cannot read its disk confirms nothing and deletes nothing.
    fn check_unreadable_disk(&mut self) -> Checked {
        self.objects = Objects::new(Incarnation(2), Arc::new(self.disk.clone()), &self.limits);
        self.disk.break_reading();
        self.result = Ok(());
        let (from, rows, claims) = (NodeId([1; 32]), self.disk.rows(), self.known.clone());
        let offer =
            Event::Offer { from, number: 1, claims: claims.clone().into(), unreadable: BTreeSet::new() };
        self.demand(offer, &(from, 1, Answer::Busy))?;
        self.tell(Event::Release { claims, done: oneshot::channel().0 });
        require(self.disk.rows() == rows, || "a release changes a disk that cannot be read".to_owned())?;
        require(claim_page(&self.disk, None, 9).is_err(), || "an unreadable disk lists claims".to_owned())
    }
}

fn content(piece: &Piece) -> Vec<u8> {
    [&piece.id.as_bytes()[..], piece.tenant.as_bytes()].concat()
}
