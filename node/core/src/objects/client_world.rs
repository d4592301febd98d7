//! A simulated world that contains the client side of [`Objects`], and a [`PieceCache`].
//!
//! The node restarts often, and its peers answer late and in any order, also to questions from before a restart.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use gritmesh_runtime::{Incarnation, Instant, NodeId, Rng, Seed, UnixTime};
use gritmesh_store::ObjectId;
use gritmesh_store::exchange::{Answer, Claim, Piece, PieceOperation, PieceOutcome, Question, UploadId};
use gritmesh_testkit::{Checked, MemoryDisk, require};

use super::{Effect, Effects, Event, Objects, PieceCache};
use crate::limits::NodeLimits;
use crate::machine::Machine;

/// The number of random events in a run.
const EVENTS: u8 = 100;
const CACHE_BYTES: usize = 30;

/// Runs the world of one seed.
///
/// # Errors
/// If a write is acknowledged wrongly or never ends, or the cache differs from its model.
pub fn play(seed: u64) -> Checked {
    let mut rng = Seed::from_number(seed).rng();
    check_cache(&mut rng)?;
    let mut world = World {
        objects: start(1),
        incarnation: 1,
        now: Instant::ZERO,
        owed: Vec::new(),
        stored: BTreeSet::new(),
        callers: Vec::new(),
    };
    for number in 0..EVENTS {
        world.step(number, &mut rng)?;
    }
    // The peers answer no more, so only the deadlines of the machine end the writes.
    for _ in 0..10_000 {
        let Some(deadline) = world.objects.next_deadline() else { break };
        world.now = world.now.max(deadline);
        world.tell(Objects::tick())?;
    }
    require(world.callers.is_empty(), || "a write never ends".to_owned())
}

fn start(incarnation: u64) -> Objects {
    Objects::new(Incarnation(incarnation), Arc::new(MemoryDisk::read_only()), &NodeLimits::default())
}

fn piece(byte: u8, tenant: &str) -> Piece {
    Piece { id: ObjectId::from_bytes([byte; 32]), tenant: tenant.into() }
}

struct World {
    objects: Objects,
    incarnation: u64,
    now: Instant,
    /// The questions that peers have not answered yet, with their numbers.
    owed: Vec<(NodeId, u64, Piece)>,
    /// The copies that peers have stored.
    stored: BTreeSet<(Piece, NodeId)>,
    /// The running writes. Each needs two of three peers.
    callers: Vec<(Piece, oneshot::Receiver<PieceOutcome>)>,
}

impl World {
    fn step(&mut self, number: u8, rng: &mut Rng) -> Checked {
        match rng.below(12) {
            0..=1 => {
                let claim = Claim { piece: piece(number, "a"), upload: UploadId::new(UnixTime(1), 1) };
                let (caller, outcome) = oneshot::channel();
                self.callers.push((claim.piece.clone(), outcome));
                let to = (0..3).map(|peer| NodeId([peer; 32])).collect();
                let operation = PieceOperation::Write { claim, bytes: vec![number].into(), to, quorum: 2 };
                self.tell(Event::Begin { operation, caller })
            }
            2 => {
                self.incarnation += 1;
                self.objects = start(self.incarnation);
                self.callers.clear();
                Ok(())
            }
            3 => {
                self.now += Duration::from_millis(rng.below(2_000));
                self.tell(Objects::tick())
            }
            _ if self.owed.is_empty() => Ok(()),
            _ => {
                let (from, number, piece) = self.owed.swap_remove(rng.below(self.owed.len() as u64) as usize);
                self.stored.insert((piece, from));
                self.tell(Event::Answered { from, number, answer: Answer::Stored })
            }
        }
    }

    fn tell(&mut self, event: Event) -> Checked {
        let mut out = Effects::new();
        self.objects.handle(self.now, event, &mut out);
        for effect in out.take_others() {
            match effect {
                Effect::Ask { to, number, question: Question::Store { claim, .. } } => {
                    self.owed.push((to, number, claim.piece));
                }
                Effect::Finish { caller, outcome } => drop(caller.send(outcome)),
                _ => return Err("a write has an effect that does not belong to it".to_owned()),
            }
        }
        for (piece, mut receiver) in std::mem::take(&mut self.callers) {
            let copies = self.stored.iter().filter(|(stored, _)| *stored == piece).count();
            match receiver.try_recv().map_err(|_| "a write has lost its caller")? {
                None => self.callers.push((piece, receiver)),
                Some(outcome) => require((outcome == PieceOutcome::Written) == (copies >= 2), || {
                    format!("a write ends with {outcome:?} while {copies} of three holders have the piece")
                })?,
            }
        }
        Ok(())
    }
}

/// The cache has exactly the most recently used pieces that fit into it.
fn check_cache(rng: &mut Rng) -> Checked {
    let mut cache = PieceCache::new(CACHE_BYTES);
    // The pieces with their bytes, the least recently used one first.
    let mut model: Vec<(Piece, Vec<u8>)> = Vec::new();
    for _ in 0..EVENTS {
        let (byte, tenant) = (rng.below(4) as u8, if rng.chance(0.5) { "a" } else { "ab" });
        let (piece, bytes) = (piece(byte, tenant), vec![byte; 5 * (usize::from(byte) + tenant.len())]);
        let mut used = model.iter().position(|(known, _)| *known == piece).map(|at| model.remove(at));
        if rng.chance(0.5) {
            cache.insert(piece.clone(), bytes.clone().into());
            used = Some((piece, bytes));
        } else {
            let found = cache.get(&piece).map(|bytes| bytes.to_vec());
            require(found.as_ref() == used.as_ref().map(|(_, bytes)| bytes), || {
                format!("the cache has {found:?} for {piece:?}, unlike its model")
            })?;
        }
        model.extend(used);
        while model.iter().map(|(_, bytes)| bytes.len()).sum::<usize>() > CACHE_BYTES {
            model.remove(0);
        }
    }
    Ok(())
}
