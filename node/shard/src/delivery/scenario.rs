//! A simulated world from one seed: the leaders of one shard, its outbox, a lossy link, and receivers with cursors.
//!
//! The seed chooses the limits, and how bad the link and the disk are. A run has several rounds with faults. After each
//! round, all messages must be processed once and in order, and nothing may be left on the disk or in memory. In
//! between, `leader` compares every reaction of the machine with what it has been given.

mod leader;
mod pair_model;
mod receivers;
pub(super) mod room_model;

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{ActorAddress, Failure, Instant, Rng, Seed};
use gritmesh_testkit::{SimulatedWorld, Timeline, pick};

use super::{DeliveryEffect, PairName, PendingMessage};
use crate::limits::ShardLimits;
use crate::worlds::draws::small_limits;
use crate::worlds::violation::{Checked, demand, same};
use leader::{Input, Leader};
use receivers::Receivers;

const ROUNDS: usize = 4;
/// The longest duration of the faults in one round.
const CHAOS: Duration = Duration::from_secs(8);
/// Time limit for recovery: the longest backoff, the longest timeout, and time for the work itself.
const HEALING: Duration = Duration::from_secs(300);

/// A deliberate bug in one part of the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Defect {
    None,
    /// Bug: the receiver sometimes loses its cursor.
    ForgetsCursor,
    /// Bug: the receiver processes any message after its cursor, even if earlier messages are missing.
    ReadsEarly,
    /// Bug: the sender's step numbers a message but does not put it into the outbox.
    SkipsOne,
    /// Bug: the sender removes a row before it is acknowledged.
    PrunesTooMuch,
}

/// An event. `term` names the leader that has caused it.
pub(super) enum WorldEvent {
    Commit,
    ChangeLeader,
    ChangeRoutes,
    Arrive { term: u64, message: PendingMessage },
    Answer { term: u64, pair: PairName, sequence: u64, answer: Result<(), Failure> },
    Find { term: u64, pair: PairName },
    Read { term: u64, pair: PairName, from: u64, limit: usize },
    Loaded { term: u64, pair: PairName, rows: Vec<PendingMessage> },
    Prune { pair: PairName, up_to: u64 },
}

/// Simulates the delivery of one shard's messages over a lossy link.
///
/// # Errors
/// If a message is processed twice, out of order or never, a limit or a backoff is ignored, or anything is left over.
pub fn play(seed: u64) -> Result<(), String> {
    World::new(seed, Defect::None).run()
}

pub(super) struct World {
    rng: Rng,
    defect: Defect,
    limits: ShardLimits,
    /// The probability of each kind of fault. It is zero while the world heals.
    faults: f64,
    /// By how many microseconds the delays of the link and of the disk differ.
    jitter_us: u64,
    timeline: Timeline<WorldEvent>,
    /// The leaders by their term. A former leader may not know its successor yet.
    leaders: BTreeMap<u64, Leader>,
    term: u64,
    /// The index of the last log entry.
    log_index: u64,
    outbox: BTreeMap<(PairName, u64), PendingMessage>,
    sent: BTreeMap<PairName, u64>,
    receivers: Receivers,
    pub(super) trace: Vec<(Instant, DeliveryEffect)>,
}

impl World {
    pub(super) fn new(seed: u64, defect: Defect) -> Self {
        let mut rng = Seed::from_number(seed).rng();
        let mut limits: ShardLimits = small_limits(&mut rng);
        limits.delivery.window = pick(&mut rng, &[limits.delivery.window, 8]);
        limits.delivery.bodies_per_pair = pick(&mut rng, &[limits.delivery.bodies_per_pair, 16]);
        limits.delivery.body_bytes_per_shard = pick(&mut rng, &[limits.delivery.body_bytes_per_shard, 60]);
        Self {
            rng,
            defect,
            limits,
            faults: 0.0,
            jitter_us: 0,
            timeline: Timeline::default(),
            leaders: BTreeMap::new(),
            term: 0,
            log_index: 0,
            outbox: BTreeMap::new(),
            sent: BTreeMap::new(),
            receivers: Receivers::new(defect == Defect::ForgetsCursor, defect == Defect::ReadsEarly),
            trace: Vec::new(),
        }
    }

    /// Runs all rounds, and reports the first violation.
    pub(super) fn run(&mut self) -> Result<(), String> {
        self.change_leader()
            .and_then(|()| (0..ROUNDS).try_for_each(|_| self.round()))
            .map_err(|it| it.to_string())
    }

    fn round(&mut self) -> Checked {
        self.faults = pick(&mut self.rng, &[0.01, 0.05, 0.2]);
        self.jitter_us = pick(&mut self.rng, &[0, 3_000, 30_000]);
        self.timeline.after(Duration::ZERO, WorldEvent::Commit);
        self.again(WorldEvent::ChangeLeader, 8_000);
        self.again(WorldEvent::ChangeRoutes, 3_000);
        let chaos = CHAOS / pick(&mut self.rng, &[1, 2, 8]);
        self.advance(chaos);
        (self.faults, self.jitter_us) = (0.0, 0);
        self.leaders.retain(|term, _| *term == self.term);
        self.advance(HEALING);
        self.timeline.result()?;
        for (pair, sent) in &self.sent {
            same("the number of processed messages", (pair, self.receivers.processed(pair)), (pair, *sent))?;
        }
        same("a row that stays in the outbox", self.outbox.keys().next(), None)?;
        self.leaders[&self.term].check_idle()
    }

    fn handle(&mut self, event: WorldEvent) -> Checked {
        match event {
            WorldEvent::Commit | WorldEvent::ChangeLeader | WorldEvent::ChangeRoutes
                if self.faults == 0.0 => {}
            WorldEvent::Commit => {
                self.again(WorldEvent::Commit, 400);
                self.commit()?;
            }
            WorldEvent::ChangeLeader => {
                self.again(WorldEvent::ChangeLeader, 8_000);
                self.change_leader()?;
            }
            WorldEvent::ChangeRoutes => {
                self.again(WorldEvent::ChangeRoutes, 3_000);
                self.on_leader(self.term, Leader::handle_routes)?;
            }
            WorldEvent::Arrive { term, message } => {
                let (pair, sequence) = (message.pair(), message.sequence);
                let answer = self.receivers.receive(&mut self.rng, self.faults, &pair, sequence)?;
                self.transmit(|| WorldEvent::Answer {
                    term,
                    pair: pair.clone(),
                    sequence,
                    answer: answer.clone(),
                });
            }
            WorldEvent::Answer { term, pair, sequence, answer } => {
                // A node may lead again when the answer for its earlier term arrives.
                let term = if self.leaders.contains_key(&term) { term } else { self.term };
                self.tell(term, &pair, Input::Answer(sequence, answer))?;
            }
            WorldEvent::Find { term, pair } => self.find(term, &pair)?,
            WorldEvent::Read { term, pair, from, limit } => {
                // A read may fail, or end early because its rows are large or not written yet.
                let limit =
                    if self.rng.chance(2.0 * self.faults) { self.rng.below(2) as usize } else { limit };
                let rows = self.rows(&pair, from).take(limit).cloned().collect();
                let delay = self.delay();
                self.timeline.after(delay, WorldEvent::Loaded { term, pair, rows });
            }
            WorldEvent::Loaded { term, pair, rows } => self.tell(term, &pair, Input::Loaded(rows))?,
            WorldEvent::Prune { pair, up_to } => {
                let more = u64::from(self.defect == Defect::PrunesTooMuch);
                self.outbox.retain(|(of, sequence), _| *sequence > up_to + more || *of != pair);
                self.tell(self.term, &pair, Input::Pruned(up_to))?;
                self.apply_entry();
            }
        }
        Ok(())
    }

    /// Commits a step that sends some messages to one receiver.
    fn commit(&mut self) -> Checked {
        let (sender, receiver) =
            (address("sender", self.rng.below(2)), address("receiver", self.rng.below(3)));
        let (pair, count) =
            (PairName { sender, receiver }, pick(&mut self.rng, &[1, 1, 1, 1, 2, 2, 3, 5, 20]));
        self.find(self.term, &pair)?;
        let last = self.sent.insert(pair.clone(), self.sent.get(&pair).unwrap_or(&0) + count).unwrap_or(0);
        let sequences = last + 1..=last + count;
        let leader = self.leaders.get_mut(&self.term).expect("the shard always has a leader");
        leader.check_room(&mut self.rng, self.timeline.now, &pair, sequences.clone())?;
        for sequence in sequences {
            if self.defect == Defect::SkipsOne && sequence == 7 {
                continue;
            }
            self.outbox.insert((pair.clone(), sequence), message(&pair, sequence));
            // The machine must read a message from the disk if it is left out here.
            if sequence == last + 1 || sequence == last + count || !self.rng.chance(self.faults) {
                self.tell(self.term, &pair, Input::Committed(message(&pair, sequence)))?;
            }
        }
        self.apply_entry();
        Ok(())
    }

    fn apply_entry(&mut self) {
        self.log_index += 1;
        self.leaders.entry(self.term).and_modify(|leader| leader.handle_applied(self.log_index));
    }

    fn change_leader(&mut self) -> Checked {
        // Half of the time, the old leader does not learn of its successor and continues to send.
        let stays = self.rng.chance(0.5);
        self.leaders.retain(|term, _| stays && *term == self.term);
        self.term += 1;
        self.leaders.insert(self.term, Leader::new(self.limits));
        self.apply_entry();
        for pair in self.sent.keys().cloned().collect::<Vec<_>>() {
            match self.rng.chance(0.5) {
                true => self.find(self.term, &pair)?,
                false => self.again(WorldEvent::Find { term: self.term, pair }, 500),
            }
        }
        Ok(())
    }

    /// Reports the backlog of a pair to a leader.
    fn find(&mut self, term: u64, pair: &PairName) -> Checked {
        let sequences: Vec<u64> = self.rows(pair, 0).map(|row| row.sequence).collect();
        let (Some(first), Some(last)) = (sequences.first(), sequences.last()) else { return Ok(()) };
        self.tell(term, pair, Input::Backlog(*first..=*last))
    }

    fn rows(&self, pair: &PairName, from: u64) -> impl Iterator<Item = &PendingMessage> {
        self.outbox.range((pair.clone(), from)..=(pair.clone(), u64::MAX)).map(|(_, row)| row)
    }

    fn tell(&mut self, term: u64, pair: &PairName, input: Input) -> Checked {
        self.on_leader(term, |leader, now| leader.handle(now, pair, input))
    }

    /// Passes an event to the leader of a term, if it still runs, and performs its effects.
    fn on_leader(
        &mut self,
        term: u64,
        event: impl FnOnce(&mut Leader, Instant) -> Checked<Vec<DeliveryEffect>>,
    ) -> Checked {
        let Some(leader) = self.leaders.get_mut(&term) else { return Ok(()) };
        for effect in event(leader, self.timeline.now)? {
            self.trace.push((self.timeline.now, effect.clone()));
            match effect {
                DeliveryEffect::Send { message: sent, .. } => {
                    demand(*sent == message(&sent.pair(), sent.sequence), || format!("{sent:?} is no row"))?;
                    self.transmit(|| WorldEvent::Arrive { term, message: (*sent).clone() });
                }
                DeliveryEffect::Prune { pair, up_to, .. } => {
                    self.transmit(|| WorldEvent::Prune { pair: pair.clone(), up_to });
                }
                DeliveryEffect::Load { pair, from_sequence, limit, .. } => {
                    let delay = self.delay();
                    self.timeline.after(delay, WorldEvent::Read { term, pair, from: from_sequence, limit });
                }
                DeliveryEffect::Failing { .. } => {}
            }
        }
        Ok(())
    }

    /// Schedules an event that may be lost or duplicated.
    fn transmit(&mut self, event: impl Fn() -> WorldEvent) {
        let copies = if self.rng.chance(self.faults) { pick(&mut self.rng, &[0, 0, 2]) } else { 1 };
        for _ in 0..copies {
            let delay = self.delay();
            self.timeline.after(delay, event());
        }
    }

    fn delay(&mut self) -> Duration {
        let jitter_us = if self.rng.chance(self.faults / 5.0) { 3_000_000 } else { self.jitter_us };
        Duration::from_micros(2_000 + self.rng.below(jitter_us + 1))
    }

    fn again(&mut self, event: WorldEvent, within_ms: u64) {
        self.timeline.after(Duration::from_micros(self.rng.below(within_ms * 1_000)), event);
    }

    fn record(&mut self, result: Checked) {
        let now = self.timeline.now;
        self.timeline.violations.extend(result.err().map(|wrong| format!("at {now}: {wrong}")));
    }
}

impl SimulatedWorld for World {
    type Event = WorldEvent;

    fn timeline(&mut self) -> &mut Timeline<WorldEvent> {
        &mut self.timeline
    }

    fn handle_event(&mut self, event: WorldEvent) {
        let result = self.handle(event);
        self.record(result);
    }

    fn next_deadline(&self) -> Option<Instant> {
        self.leaders.values().filter_map(Leader::next_deadline).min()
    }

    fn finish_step(&mut self) {
        for term in self.term - 1..=self.term {
            let result = self.on_leader(term, Leader::handle_time);
            self.record(result);
        }
    }
}

pub(super) fn address(kind: &str, number: u64) -> ActorAddress {
    ActorAddress::new(kind, &number.to_string()).expect("a word and a number are valid names")
}

pub(crate) fn message(pair: &PairName, sequence: u64) -> PendingMessage {
    PendingMessage {
        sender: pair.sender.clone(),
        receiver: pair.receiver.clone(),
        sequence,
        id: [sequence as u8; 32],
        method: "take".into(),
        arguments: vec![7; (sequence % 40) as usize].into(),
    }
}
