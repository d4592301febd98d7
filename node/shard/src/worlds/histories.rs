//! A simulated world from one seed: the storage of one shard, with a few actors and two replicas.
//!
//! **Problem.** Steps, cuts, queries and transfers overlap, and the disk lags behind the log. A bug in this area needs
//! a certain order of three or four such events. A simulated cluster rarely has that order.
//!
//! **Design.** The world has no network and no timers. The seed chooses the next event, and also how frequent each
//! kind of event is. So one run has a slow disk, and another has a follower that is far behind. A plain `model` says
//! what the shard contains after each log entry. The world demands:
//!
//! * Every read of an activation or a query equals the model, and so does every verdict about a duplicate.
//! * A step or a cut takes effect exactly if the model says so, on both replicas.
//! * A query is answered only after the step that it has read is committed.
//! * A cut deletes only steps that the history need not keep. Repeated cuts delete all such steps.
//! * Every kept step has all its objects, and every history passes its verification.
//! * A disk has no other rows, apart from packs that no history names. The scrubber removes exactly these packs.
//! * Both replicas have equal rows after the same entry, whether they got there by the log or by a transfer.
//! * Damage to any row of an object is found, and the copy of a peer repairs it.
//!
//! **Deliberately absent.** Messages from outside, which have a world of their own, and actors that share a token.

mod activation;
mod cuts;
mod damage;
mod disk_checks;
mod follower;
mod leader;
mod model;
pub(crate) mod object_rows;
mod queries;
mod scrubber;
mod turn;
mod values;

use std::panic::catch_unwind;
use std::sync::atomic::Ordering;

use gritmesh_runtime::{Rng, Seed, panic_message};
use gritmesh_testkit::{pick, weighted_events};

use activation::Activation;
use cuts::Cuts;
use damage::check_repairs;
use disk_checks::{check_disk, check_equal};
use follower::Follower;
use leader::Leader;
use model::ACTORS;
use queries::Queries;
use scrubber::{Scrubber, scrub_all};

use crate::HistoryLimits;
use crate::worlds::draws::small_limits;
use crate::worlds::violation::{Checked, demand};

/// The number of events in one run.
const EVENTS: usize = 200;

#[derive(Clone, Copy, Debug)]
enum WorldEvent {
    Turn,
    Unload,
    Commit,
    Write,
    Refuse,
    Rival,
    Snapshot,
    Query,
    Cut,
    Tidy,
    Follow,
    Transfer,
    Scrub,
    Check,
    ChangeLeader,
}

/// Three possible weights for each kind of event. A run picks one of the three.
const WEIGHTS: [(WorldEvent, [usize; 3]); 15] = [
    (WorldEvent::Turn, [30, 40, 60]),
    (WorldEvent::Unload, [1, 2, 6]),
    (WorldEvent::Commit, [15, 30, 50]),
    (WorldEvent::Write, [6, 15, 40]),
    (WorldEvent::Refuse, [0, 2, 4]),
    (WorldEvent::Rival, [0, 1, 3]),
    (WorldEvent::Snapshot, [2, 5, 8]),
    (WorldEvent::Query, [2, 5, 8]),
    (WorldEvent::Cut, [10, 25, 40]),
    (WorldEvent::Tidy, [3, 6, 12]),
    (WorldEvent::Follow, [0, 2, 8]),
    (WorldEvent::Transfer, [2, 6, 12]),
    (WorldEvent::Scrub, [0, 3, 8]),
    (WorldEvent::Check, [1, 1, 2]),
    (WorldEvent::ChangeLeader, [0, 1, 1]),
];

/// Simulates the storage of a shard whose steps, cuts, queries and transfers overlap.
///
/// # Errors
/// If a read or a row differs from the model, an object is missing or left over, or the code panics.
pub fn play(seed: u64) -> Result<(), String> {
    catch_unwind(|| World::new(seed).run()).unwrap_or_else(|panic| Err(panic_message(panic.as_ref())))
}

struct World {
    rng: Rng,
    limits: HistoryLimits,
    leader: Leader,
    follower: Follower,
    /// The activation of each actor that this run uses, if it is loaded.
    activations: Vec<Option<Activation>>,
    queries: Queries,
    cuts: Cuts,
    /// The leader's scrubber.
    scrubber: Scrubber,
    /// Whether most turns make or replay dead letters.
    is_failing: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Seed::from_number(seed).rng();
        let letters = pick(&mut rng, &[3, 1_000]);
        Self {
            limits: HistoryLimits { letters, letters_bytes: usize::MAX, ..small_limits(&mut rng) },
            leader: Leader::new(small_limits(&mut rng)),
            follower: Follower::new(small_limits(&mut rng)),
            activations: (0..=rng.below(ACTORS as u64)).map(|_| None).collect(),
            queries: Queries::default(),
            cuts: Cuts::new(&mut rng),
            scrubber: Scrubber::default(),
            is_failing: rng.chance(0.25),
            rng,
        }
    }

    fn run(&mut self) -> Result<(), String> {
        let events = weighted_events(&mut self.rng, &WEIGHTS);
        for number in 0..EVENTS {
            let event = pick(&mut self.rng, &events);
            self.handle_event(event).map_err(|wrong| format!("event {number}, {event:?}: {wrong}"))?;
        }
        self.finish().map_err(|wrong| format!("at the end: {wrong}"))
    }

    fn handle_event(&mut self, event: WorldEvent) -> Checked {
        let Self { rng, leader, follower, .. } = self;
        leader.node.now.fetch_add(pick(rng, &[1, 10, 200, 1_000]), Ordering::Relaxed);
        leader.node.has_lease.store(rng.chance(0.7), Ordering::Relaxed);
        let actor = rng.below(self.activations.len() as u64) as usize;
        match event {
            WorldEvent::Turn => self.turn(actor)?,
            WorldEvent::Unload => self.activations[actor] = None,
            WorldEvent::Commit => leader.commit(pick(rng, &[1, 2, 5]))?,
            WorldEvent::Write => leader.write(pick(rng, &[1, 2, 9])),
            WorldEvent::Refuse => leader.refuse_next(),
            WorldEvent::Rival => self.rival(actor)?,
            WorldEvent::Snapshot => {
                if let Some(activation) = &self.activations[actor] {
                    self.queries.begin(activation)?;
                }
            }
            WorldEvent::Query => self.queries.read(rng, leader)?,
            WorldEvent::Cut => self.cuts.advance(rng, actor, leader)?,
            WorldEvent::Tidy => cuts::tidy(rng, actor, leader)?,
            WorldEvent::Follow => follower.follow(pick(rng, &[1, 4, 30]), leader)?,
            WorldEvent::Transfer => follower.transfer(rng, leader)?,
            WorldEvent::Scrub if rng.chance(0.5) => follower.scrub(rng, leader)?,
            WorldEvent::Scrub => {
                // The leader keeps the entries that the follower has not applied.
                let indexes = (follower.applied(), leader.written_index());
                self.scrubber.advance(rng, &leader.store, &leader.log, indexes)?;
            }
            WorldEvent::Check => leader.check(actor)?,
            WorldEvent::ChangeLeader => self.change_leader()?,
        }
        demand(self.leader.node.damages.lock().is_empty(), || "an object is reported as damaged".into())?;
        self.queries.check_answers(&self.leader)
    }

    /// Runs one turn of an actor. The actor is loaded first, as soon as its earlier steps are on disk.
    fn turn(&mut self, actor: usize) -> Checked {
        let Self { rng, leader, .. } = self;
        let slot = &mut self.activations[actor];
        if let Some(broken) = slot.take_if(|activation| activation.is_broken.get()) {
            broken.check_stopped(leader)?;
        }
        if slot.is_none() {
            if rng.chance(0.3) {
                leader.settle()?;
            }
            if !leader.is_settled(actor) {
                return Ok(());
            }
            *slot = Some(Activation::open(actor, leader, self.limits)?);
        }
        let Some(activation) = slot else { return Ok(()) };
        if let Some(step) = turn::run(rng, activation, leader, self.is_failing)? {
            self.cuts.proposed(actor, &step);
        }
        Ok(())
    }

    /// Makes a second activation compete. Half of the time, its step replaces a refused step of the first activation.
    /// The next step of the first activation then has the right number, but the wrong predecessor.
    fn rival(&mut self, actor: usize) -> Checked {
        if self.rng.chance(0.5) {
            return Activation::rival(actor, &mut self.leader);
        }
        self.leader.settle()?;
        self.turn(actor)?;
        Activation::rival(actor, &mut self.leader)?;
        self.turn(actor)?;
        self.leader.refuse_next();
        Ok(())
    }

    /// Crashes the leader. The follower takes over, and the old leader becomes the follower, with only its disk.
    fn change_leader(&mut self) -> Checked {
        self.follower.catch_up(&mut self.rng, &self.leader)?;
        self.leader.hand_over(&mut self.follower.store);
        self.activations.fill_with(|| None);
        self.queries.drop_snapshots();
        self.cuts.drop_plans();
        (self.scrubber, self.follower.scrubber) = (Scrubber::default(), Scrubber::default());
        Ok(())
    }

    /// Cuts all histories down to one step, and checks both replicas before and after that. Then scrubs them.
    fn finish(&mut self) -> Checked {
        self.leader.settle()?;
        self.queries.check_answers(&self.leader)?;
        demand(self.queries.are_answered(), || "a query is never answered".into())?;
        check_disk(&self.leader.store, self.leader.written())?;
        self.follower.catch_up(&mut self.rng, &self.leader)?;
        check_equal(&self.leader.store, &self.follower.store)?;
        check_repairs(&mut self.rng, &self.leader.store.replica.tables)?;
        // The follower may stop between two commands of a cut, and catch up with the rest by a transfer.
        (0..ACTORS).try_for_each(|actor| self.cuts.cut_once(actor, &mut self.leader).map(drop))?;
        self.follower.follow(pick(&mut self.rng, &[0, ACTORS, ACTORS]), &self.leader)?;
        (0..ACTORS).try_for_each(|actor| self.cuts.cut_all(actor, &mut self.leader))?;
        check_disk(&self.leader.store, self.leader.written())?;
        self.follower.catch_up(&mut self.rng, &self.leader)?;
        check_equal(&self.leader.store, &self.follower.store)?;
        check_repairs(&mut self.rng, &self.leader.store.replica.tables)?;
        scrub_all(&mut self.rng, &mut self.leader.store)?;
        scrub_all(&mut self.rng, &mut self.follower.store)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_storage_of_a_shard_equals_its_model() {
        for seed in 0..25 {
            assert_eq!(super::play(seed), Ok(()), "seed {seed}");
        }
    }
}
