//! A simulated world from one seed: the replicas of a shard stamp and apply answers, while their wall clocks jump.
//!
//! Any replica may lead next, lag behind the log, restart, or lose its stored time. The world demands:
//!
//! * A clock follows the monotonic clock, but stands still while the wall clock is behind.
//! * A replica continues from the time of each answer of another leader, whether that time is ahead or behind.
//! * A restart continues from the stored time as soon as the shard has a leader.
//! * A replica with answers has a stored time. It is recent, and not later than an answer that it has just applied.
//! * A deleted replica leaves no time from which a later one would continue.
//! * A leader stamps answers with the time of its clock. If that is unknown, it uses the time of a recent answer.
//! * Only a clock that has started from the wall clock is doubted, and only for a while.

use std::time::Duration;

use bytes::Bytes;
use gritmesh_runtime::{ActorAddress, Change, Instant, Rng, Seed, ShardId, Token};
use gritmesh_shard::{ActorKey, Command, IdempotencyRow, StepCommand};
use gritmesh_store::ObjectId;
use gritmesh_testkit::{Checked, MemoryDisk, pick, require};

use super::{DOUBTED_MS, NEAR_MS, STORES, ShardTime, UNSTORED_FULL_MS, UNSTORED_MS};
use crate::shard::key_ranges::key_ranges;

/// The number of events in one run.
const EVENTS: usize = 400;
const SHARD: ShardId = ShardId(3);
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
/// The true time at the start of a run.
const START_UNIX_MS: u64 = 20_000 * DAY_MS;

/// Simulates the clocks of the replicas of one shard.
///
/// # Errors
/// If a clock shows a wrong time, so that answers would expire too early or too late.
pub fn play(seed: u64) -> Result<(), String> {
    let mut rng = Seed::from_number(seed).rng();
    let kept = Duration::from_secs(pick(&mut rng, &[24, 600, 86_400]));
    let mut world = World { rng, now_ms: 0, kept, replicas: Default::default(), log: Vec::new() };
    (0..EVENTS).try_for_each(|number| world.step().map_err(|wrong| format!("event {number}: {wrong}")))?;
    world.replicas.into_iter().try_for_each(|Replica { disk, .. }| {
        disk.apply(&key_ranges(SHARD, (Token(0), Token(u64::MAX))));
        require(disk.rows().is_empty(), || "a deleted replica leaves its time".into())
    })
}

struct World {
    rng: Rng,
    now_ms: u64,
    /// How long answers and steps are kept.
    kept: Duration,
    replicas: [Replica; 3],
    /// The committed steps, each with the time of its answer.
    log: Vec<(StepCommand, u64)>,
}

impl World {
    fn step(&mut self) -> Checked {
        self.now_ms += pick(&mut self.rng, &[0, 1, 20, 1_000, 1_000, 7_000, 1_000_000]);
        let Self { rng, now_ms, kept, replicas, log } = self;
        let (now_ms, replica) = (*now_ms, &mut replicas[rng.below(3) as usize]);
        match rng.below(16) {
            0 | 1 => {
                replica.wall_error_ms = pick(rng, &[0, 0, 300, -300, 5_000, -5_000, 1 << 28, -(1 << 28)])
            }
            2..=4 => {
                // A leader has applied the entries of all other leaders.
                while replica.applied < log.len() && !replica.own.contains(&replica.applied) {
                    replica.apply(now_ms, log)?;
                }
                replica.own.push(log.len());
                let recent = log[..replica.applied].last().map(|(_, time)| *time);
                log.push(replica.stamp(now_ms, recent)?);
            }
            5..=8 => replica.apply(now_ms, log)?,
            9 | 10 => replica.tick(now_ms, *kept, rng.chance(0.8))?,
            11 => replica.restart(rng.chance(0.3)),
            13 => replica.resume(now_ms, rng.chance(0.5)),
            12 => replica.install(now_ms, log)?,
            _ => replica.check_reading(now_ms, *kept)?,
        }
        Ok(())
    }
}

/// The clock of one replica, and what the world expects of it.
#[derive(Default)]
struct Replica {
    clock: ShardTime,
    disk: MemoryDisk,
    wall_error_ms: i64,
    /// The number of applied steps.
    applied: usize,
    /// The positions in the log of the steps that this process has stamped.
    own: Vec<usize>,
    /// When the time was last known, and its value then.
    expected: Option<(u64, u64)>,
    stored_ms: Option<u64>,
    is_damaged: bool,
    /// When the clock started from the wall clock.
    begun_ms: Option<u64>,
}

impl Replica {
    const fn wall_ms(&self, now_ms: u64) -> u64 {
        (START_UNIX_MS + now_ms).saturating_add_signed(self.wall_error_ms)
    }

    /// The time that the clock must show if it is read now.
    fn expected_reading(&mut self, now_ms: u64) -> Option<u64> {
        let wall_ms = self.wall_ms(now_ms);
        let time = match (self.expected, self.stored_ms) {
            (Some((then_ms, time)), _) => wall_ms.clamp(time, time + (now_ms - then_ms)),
            (None, Some(_)) if self.is_damaged => return None,
            (None, Some(stored_ms)) => stored_ms,
            (None, None) => {
                self.begun_ms = Some(now_ms);
                wall_ms
            }
        };
        self.expected = Some((now_ms, time));
        Some(time)
    }

    fn check_reading(&mut self, now_ms: u64, kept: Duration) -> Checked {
        let wall_ms = self.wall_ms(now_ms);
        let shown = self.clock.at(instant(now_ms), SHARD, wall_ms, &self.disk);
        let expected = self.expected_reading(now_ms);
        require(shown == expected, || format!("a clock shows {shown:?} instead of {expected:?}"))?;
        let doubted_ms = DOUBTED_MS.min(kept.as_millis());
        let is_doubted = self.begun_ms.is_some_and(|begun_ms| u128::from(now_ms - begun_ms) < doubted_ms);
        require(self.clock.is_doubted(instant(now_ms), kept) == is_doubted, || {
            format!("whether the clock is doubted must be {is_doubted}")
        })
    }

    /// Makes a step with an answer. Returns it with the time of that answer.
    fn stamp(&mut self, now_ms: u64, recent: Option<u64>) -> Checked<(StepCommand, u64)> {
        let wall_ms = self.wall_ms(now_ms);
        let mut command = Command::Step(Box::new(step_with_answer(wall_ms)));
        self.clock.stamp_answer(instant(now_ms), SHARD, &mut command, &self.disk, || recent);
        let Command::Step(step) = command else { return Err("a stamp replaces the command".into()) };
        let stamped = step.answer.as_ref().and_then(|(_, row)| IdempotencyRow::time_of(row));
        let stamped = stamped.ok_or("a stamp removes the answer")?;
        let expected = self.expected_reading(now_ms).or(recent).unwrap_or(wall_ms);
        require(stamped.abs_diff(expected) <= NEAR_MS, || {
            format!("an answer is stamped with {stamped} at the time {expected}")
        })?;
        Ok((*step, stamped))
    }

    /// Applies the next step of the log, if there is one.
    fn apply(&mut self, now_ms: u64, log: &[(StepCommand, u64)]) -> Checked {
        let Some((step, time)) = log.get(self.applied) else { return Ok(()) };
        let is_own = self.own.contains(&self.applied);
        self.applied += 1;
        if !is_own || self.expected.is_none() {
            self.expected = Some((now_ms, *time));
        }
        let change = self.clock.adopt_committed(instant(now_ms), SHARD, step, is_own);
        self.write(change, *time);
        let stored_ms = self.stored_ms;
        let allowed = time.saturating_sub(UNSTORED_FULL_MS)..=time + NEAR_MS;
        require(stored_ms.is_some_and(|stored_ms| allowed.contains(&stored_ms)), || {
            format!("a replica has an answer of the time {time}, but the stored time {stored_ms:?}")
        })
    }

    /// Installs a snapshot of the whole log.
    fn install(&mut self, now_ms: u64, log: &[(StepCommand, u64)]) -> Checked {
        let newest = log.iter().map(|(_, time)| *time).max();
        self.applied = log.len();
        let change = self.clock.handle_replaced(instant(now_ms), SHARD, newest);
        if let Some(time) = newest {
            self.expected = Some((now_ms, time));
        }
        let Some((_, time)) = self.expected else { return Ok(()) };
        require(change.is_some(), || "a snapshot is installed without the time".into())?;
        self.write(change, time);
        Ok(())
    }

    fn tick(&mut self, now_ms: u64, kept: Duration, has_room: bool) -> Checked {
        let wall_ms = self.wall_ms(now_ms);
        let change = self.clock.store_if_due(instant(now_ms), SHARD, wall_ms, kept, || has_room);
        // A tick does not start the clock.
        let Some(time) = self.expected.and_then(|_| self.expected_reading(now_ms)) else {
            return require(change.is_none(), || "an unknown time is stored".into());
        };
        let allowed_ms = match has_room {
            true => UNSTORED_MS.min((kept / STORES).as_millis() as u64),
            false => UNSTORED_FULL_MS,
        };
        let stored_ms = self.stored_ms;
        let is_due = stored_ms.is_none_or(|stored_ms| time.abs_diff(stored_ms) >= allowed_ms);
        require(change.is_some() == is_due, || {
            format!("whether {time} replaces the stored time {stored_ms:?} must be {is_due}")
        })?;
        self.write(change, time);
        Ok(())
    }

    fn restart(&mut self, damages: bool) {
        self.own.clear();
        if damages && self.stored_ms.is_some() {
            self.disk.damage(|_, _| true);
            self.is_damaged = true;
        }
        (self.clock, self.expected, self.begun_ms) = (ShardTime::restored(SHARD, &self.disk), None, None);
    }

    fn resume(&mut self, now_ms: u64, has_leader: bool) {
        self.clock.resume(instant(now_ms), || has_leader);
        let stored_ms = self.stored_ms.filter(|_| has_leader && !self.is_damaged);
        self.expected = self.expected.or_else(|| stored_ms.map(|time| (now_ms, time)));
    }

    /// Writes a change, which must contain `time`. A later restart shows whether it does.
    fn write(&mut self, change: Option<Change>, time: u64) {
        if let Some(change) = change {
            self.disk.apply(&[change]);
            (self.stored_ms, self.is_damaged) = (Some(time), false);
        }
    }
}

fn instant(now_ms: u64) -> Instant {
    Instant::from_nanos(now_ms * 1_000_000)
}

/// The time of a shard's clock on an intact disk.
pub(crate) fn stored_time(shard: ShardId, disk: &MemoryDisk) -> Option<u64> {
    super::read(shard, disk).expect("the stored time is intact")
}

pub(crate) fn step_with_answer(time_unix_ms: u64) -> StepCommand {
    let row = IdempotencyRow { time_unix_ms, request: None, answer: Ok(Vec::new()) };
    StepCommand {
        actor: ActorKey::of(&ActorAddress::new("counter", "1").expect("the name is valid")),
        expected: None,
        number: 1,
        head: ObjectId::from_bytes([1; 32]),
        time_unix_ms,
        epoch: 1,
        located: Vec::new(),
        outbox: Vec::new(),
        reminders: Vec::new(),
        answer: Some((Bytes::from_static(b"key"), Bytes::from(row.encode()))),
        dead_letter: None,
        deletes: false,
        pack: Bytes::new(),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_clocks_of_all_replicas_follow_the_log() {
        for seed in 0..25 {
            assert_eq!(super::play(seed), Ok(()), "seed {seed}");
        }
    }
}
