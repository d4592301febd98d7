//! A simulated world that contains only a [`Holder`], a slow disk, and peers that store, offer and release a few pieces.
//!
//! In a cluster, a request rarely arrives during a pending write of the same piece. In this world, nearly every request
//! does. A write reaches the disk some time before the holder learns of it, and may fail.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use gritmesh_runtime::{Disk, DiskError, Instant, NodeId, Reads, Rng, Seed, UnixTime};
use gritmesh_store::ObjectId;
use gritmesh_store::exchange::{Answer, Claim, Holding, Piece, UploadId};
use gritmesh_testkit::{Audit, Checked, MemoryDisk, require};

use super::holder::{Done, Holder};
use super::{Persist, claim_key, piece_key};
use crate::disk_tables;
use crate::limits::ObjectLimits;

/// The number of random events in a run.
const EVENTS: usize = 200;
const PIECE_BYTES: usize = 100;
const PEERS: u64 = 3;

/// Runs the world of one seed.
///
/// # Errors
/// If the holder breaks a promise. The text says which.
pub fn play(seed: u64) -> Checked {
    let mut world = World::new(seed);
    for _ in 0..EVENTS {
        world.step()?;
        world.holder.audit()?;
        world.check_disk()?;
    }
    world.settle()?;
    world.check_end()
}

/// Two uploads for each of two pieces in each of two tenants.
fn claims() -> Vec<Claim> {
    let claim = |number: u8| {
        let tenant = if number & 1 == 0 { "a" } else { "ab" };
        let piece = Piece { id: ObjectId::from_bytes([number & 2; 32]), tenant: tenant.into() };
        Claim { piece, upload: UploadId::new(UnixTime(1), u64::from(number & 4)) }
    };
    (0..8).map(claim).collect()
}

/// A request that has no answer yet.
struct Question {
    from: NodeId,
    claims: Vec<Claim>,
    /// The claims that were released since the request. The answer promises nothing about them.
    released: BTreeSet<Claim>,
    /// Whether the holder has an intact copy of a piece, as far as that is certain at the time of the request.
    intact: BTreeMap<Piece, bool>,
}

struct World {
    rng: Rng,
    now: Instant,
    limits: ObjectLimits,
    disk: SlowDisk,
    holder: Holder,
    claims: Vec<Claim>,
    last_question: u64,
    questions: BTreeMap<u64, Question>,
    /// The claims that the holder has confirmed, and that nobody has released since.
    promised: BTreeSet<Claim>,
    /// Receives the result of the last release of claims. A node starts no other release until this one has ended.
    release: Option<oneshot::Receiver<usize>>,
}

struct SlowDisk {
    tables: MemoryDisk,
    /// The rows that survive a power failure. Reads may show a write before it has ended.
    synced: MemoryDisk,
    /// Whether writes and reads of pieces fail in this run.
    fails: bool,
    waiting: VecDeque<Persist>,
    /// The results of writes that the holder does not know yet.
    ended: VecDeque<(Persist, Result<(), DiskError>)>,
}

impl SlowDisk {
    fn has(&self, key: &[u8]) -> bool {
        matches!(self.tables.get(disk_tables::PIECE, key), Ok(Some(_)))
    }

    fn write(&mut self, rng: &mut Rng) {
        let Some(write) = self.waiting.pop_front() else { return };
        if self.fails && rng.chance(0.2) {
            return self.ended.push_back((write, Err(DiskError::Overloaded)));
        }
        self.tables.apply(&write.batch.changes);
        self.ended.push_back((write, Ok(())));
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Seed::from_number(seed).rng();
        let mut limits = ObjectLimits::PRODUCTION;
        limits.writes = 1 + rng.below(2) as usize;
        limits.write_bytes = if rng.chance(0.5) { 1 } else { limits.write_bytes };
        limits.held_bytes = if rng.chance(0.3) { 3 * PIECE_BYTES } else { limits.held_bytes };
        let (tables, fails) = (MemoryDisk::read_only(), rng.chance(0.3));
        Self {
            rng,
            now: Instant::ZERO,
            limits,
            holder: Holder::new(Arc::new(tables.clone()), limits),
            disk: SlowDisk {
                tables,
                synced: MemoryDisk::read_only(),
                fails,
                waiting: VecDeque::new(),
                ended: VecDeque::new(),
            },
            claims: claims(),
            last_question: 0,
            questions: BTreeMap::new(),
            promised: BTreeSet::new(),
            release: None,
        }
    }

    fn step(&mut self) -> Checked {
        let from = NodeId([self.rng.below(PEERS) as u8; 32]);
        let mut claims = self.claims.clone();
        self.rng.shuffle(&mut claims);
        claims.truncate(1 + self.rng.below(4) as usize);
        match self.rng.below(20) {
            0..=1 => self.store(from, claims.remove(0)).map(drop)?,
            2..=4 => self.offer(from, claims).map(drop)?,
            5..=8 => self.release(claims),
            9..=11 => self.begin_writes()?,
            12..=14 => self.disk.write(&mut self.rng),
            15..=17 => self.end_write()?,
            18 => self.disk.tables.set_full(self.rng.chance(0.2)),
            _ => self.now += Duration::from_secs(self.rng.below(20)),
        }
        Ok(())
    }

    fn ask(&mut self, from: NodeId, claims: Vec<Claim>, unreadable: &BTreeSet<Piece>) -> u64 {
        let mut intact: BTreeMap<_, _> = self.promised.iter().map(|it| (it.piece.clone(), true)).collect();
        intact.extend(unreadable.iter().map(|piece| (piece.clone(), false)));
        self.last_question += 1;
        self.questions
            .insert(self.last_question, Question { from, claims, released: BTreeSet::new(), intact });
        self.last_question
    }

    /// Returns the answer if the holder gives it at once.
    fn store(&mut self, from: NodeId, claim: Claim) -> Result<Option<Answer>, String> {
        let number = self.ask(from, vec![claim.clone()], &BTreeSet::new());
        let piece = claim.piece.clone();
        let answer = self.holder.store(from, number, claim, vec![7; PIECE_BYTES].into());
        // Otherwise no other node would be asked for a piece that is refused, or whose write fails.
        require(!self.holder.expects(&piece), || format!("a piece is still expected after {answer:?}"))?;
        let is_right = self.disk.tables.has_room() != (answer == Some(Answer::Full));
        require(is_right, || format!("only a full disk refuses a piece as full, and always: {answer:?}"))?;
        answer.iter().try_for_each(|answer| self.check_answer(from, number, answer)).map(|()| answer)
    }

    /// Returns the answer if the holder gives it at once.
    fn offer(&mut self, from: NodeId, claims: Vec<Claim>) -> Result<Option<Answer>, String> {
        let damaged = claims.iter().filter(|_| self.disk.fails && self.rng.chance(0.2));
        let unreadable: BTreeSet<Piece> = damaged.map(|claim| claim.piece.clone()).collect();
        let number = self.ask(from, claims.clone(), &unreadable);
        let answer = self.holder.offer(self.now, from, number, (&claims, &unreadable));
        answer.iter().try_for_each(|answer| self.check_answer(from, number, answer)).map(|()| answer)
    }

    fn release(&mut self, claims: Vec<Claim>) {
        if self.release.as_mut().is_some_and(|release| release.try_recv() == Ok(None)) {
            return;
        }
        self.promised.retain(|claim| !claims.contains(claim));
        self.questions.values_mut().for_each(|question| question.released.extend(claims.iter().cloned()));
        let (done, release) = oneshot::channel();
        self.release = Some(release);
        self.holder.release(claims, done);
    }

    fn begin_writes(&mut self) -> Checked {
        while let Some(write) = self.holder.next_write() {
            require(write.batch.sync, || "a write of pieces is not synced".to_owned())?;
            self.disk.waiting.push_back(write);
        }
        let writes = self.disk.waiting.len() + self.disk.ended.len();
        require(writes <= self.limits.writes, || format!("{writes} writes are more than their limit"))
    }

    fn end_write(&mut self) -> Checked {
        let Some((Persist { number, batch }, result)) = self.disk.ended.pop_front() else { return Ok(()) };
        if result.is_ok() {
            self.disk.synced.apply(&batch.changes);
        }
        for done in self.holder.handle_persisted(number, &result) {
            match done {
                Done::Answered { to, number, answer } => self.check_answer(to, number, &answer)?,
                Done::Released { done, pieces } => drop(done.send(pieces)),
            }
        }
        Ok(())
    }

    fn check_answer(&mut self, to: NodeId, number: u64, answer: &Answer) -> Checked {
        let question = self.questions.remove(&number).filter(|question| question.from == to);
        let Question { claims, released, intact, .. } = question.ok_or("an answer has no question")?;
        let confirmed = |at: usize| match answer {
            Answer::Stored => true,
            Answer::Offered(holdings) => holdings.get(at) == Some(&Holding::Has),
            _ => false,
        };
        for (at, claim) in claims.iter().enumerate() {
            let has = intact.get(&claim.piece).filter(|_| matches!(answer, Answer::Offered(_)));
            require(has.is_none_or(|has| *has == confirmed(at)), || {
                format!("piece {at} of an offer is intact: {has:?}, but the answer is {answer:?}")
            })?;
            let is_synced =
                matches!(self.disk.synced.get(disk_tables::PIECE, &claim_key(claim)), Ok(Some(_)));
            require(is_synced || !confirmed(at) || released.contains(claim), || {
                format!("{claim:?} is confirmed before its write has ended")
            })?;
        }
        let promised =
            claims.into_iter().enumerate().filter(|(at, it)| confirmed(*at) && !released.contains(it));
        self.promised.extend(promised.map(|(_, claim)| claim));
        self.check_disk()
    }

    fn check_disk(&self) -> Checked {
        self.claims.iter().try_for_each(|claim| {
            let is_claimed = self.disk.has(&claim_key(claim));
            require(is_claimed || !self.promised.contains(claim), || {
                format!("the confirmed {claim:?} is not on disk")
            })?;
            require(!is_claimed || self.disk.has(&piece_key(&claim.piece)), || {
                format!("{claim:?} has no piece")
            })
        })
    }

    fn settle(&mut self) -> Checked {
        self.disk.tables.set_full(false);
        self.begin_writes()?;
        while !self.disk.waiting.is_empty() || !self.disk.ended.is_empty() {
            self.disk.write(&mut self.rng);
            self.end_write()?;
            self.begin_writes()?;
            self.check_disk()?;
        }
        require(self.questions.is_empty(), || "a question has no answer".to_owned())
    }

    /// Checks that the holder keeps no state of finished work, and asks only one node at a time for a missing piece.
    fn check_end(&mut self) -> Checked {
        self.disk.fails = false;
        let [first, second] = [PEERS, PEERS + 1].map(|node| NodeId([node as u8; 32]));
        let offered = |holding| Some(Answer::Offered(vec![holding]));
        self.now += self.limits.expected_for;
        for claim in self.claims.clone() {
            let is_claim = |other: &Claim| other.piece == claim.piece && self.disk.has(&claim_key(other));
            if !self.claims.iter().any(is_claim) {
                let is_left = self.disk.has(&piece_key(&claim.piece));
                require(!is_left, || format!("{:?} stays without a claim", claim.piece))?;
                let answers =
                    [self.offer(first, vec![claim.clone()])?, self.offer(second, vec![claim.clone()])?];
                let is_right = answers == [Holding::Lacks, Holding::Expects].map(offered);
                require(is_right, || format!("two offers of a missing piece get {answers:?}"))?;
                let refusal = self.store(first, claim.clone())?;
                require(refusal.is_none(), || format!("an idle holder refuses a piece: {refusal:?}"))?;
                self.settle()?;
            }
            self.offer(second, vec![claim.clone()])?;
            self.settle()?;
            let answer = self.offer(first, vec![claim])?;
            require(answer == offered(Holding::Has), || {
                format!("an offer of a stored claim gets {answer:?}")
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_holder_keeps_its_promises() {
        for seed in 0..500 {
            assert_eq!(super::play(seed), Ok(()), "seed {seed}");
        }
    }
}
