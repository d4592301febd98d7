//! The clock of a shard, which decides when answers that are stored for idempotency keys expire.
//!
//! **Problem.** An answer is kept for a day, for example. A caller that repeats a call within this period
//! gets the same answer, and the call runs once. The leader's wall clock must not measure this day. If that
//! clock jumped ahead by two days, even for a minute, every answer would be removed and repeated calls would
//! run twice. No node can distinguish a wrong clock from a pause of the cluster.
//!
//! **Design.** Each shard has its own clock, in milliseconds since 1970, that never runs faster than real time:
//!
//! * **The log contains its time.** The leader stamps every answer with the time of the shard's clock. A
//!   follower adopts the time of each answer that it applies, and continues from there with its monotonic
//!   clock. So all replicas follow the leader's clock, and the next leader continues it.
//! * **It follows the monotonic clock, capped by the wall clock.** If the wall clock is behind, the shard's
//!   clock stands still but never goes back, so answers are kept longer. If the wall clock is ahead, by any
//!   amount, it has no effect.
//! * **A restart continues from the last stored time.** Each node stores the time on its disk at intervals. The
//!   period between the last store and the restart is not counted, nor is an outage of days: answers age only
//!   while the shard can be called.
//! * **A replica with answers has a stored time.** The batch that writes the first answer also stores the time. The
//!   batch that installs a snapshot stores the time of the snapshot's newest answer. So a shard without a stored
//!   time has no answers, and can start from the wall clock even if that clock is wrong.
//! * **If the stored time is unreadable**, the time is unknown until the log contains a new answer. Until
//!   then no answer expires. A leader stamps its first answer with the time of a recent answer on its disk, because
//!   the wall clock may be days ahead of the shard's. It uses the wall clock only if it can read no answer.
//! * **If the wall clocks of all nodes jump while all are down**, no answer expires early, as after any restart.
//!   Reminders use the node's own clock ([`steady`](crate::steady)), which trusts the wall clock at startup:
//!   reminders that were due during the outage fire late, right after it.
//!
//! A follower also adopts a time that is *behind* its own. The leader's time may have stood still, and the
//! leader stamps new answers with that time. If the next leader continued with a later time, these answers
//! would expire too early.
//!
//! **Deliberately absent.** The shards have no common clock, and no log entry contains only the time.

#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::time::Duration;

use bytes::Bytes;
use gritmesh_runtime::{Change, DiskError, Instant, Reads, ShardId, Table};
use gritmesh_shard::{Command, IdempotencyRow, StepCommand, date_letter};

/// The tolerance for the time that an actor stamps on an answer, in milliseconds. The leader replaces the stamp only if
/// it differs from the shard's clock by more than this, because replacing it copies the row.
const NEAR_MS: u64 = 1_000;

/// How many times the shard's clock is written to the disk in one retention period of answers. A restart sets the clock
/// back to the last written time, so answers are kept longer by at most the interval between two writes.
const STORES: u32 = 24;

/// The longest interval between two writes of the time, in milliseconds. A restart sets the clock back to the last
/// written time, and the clock never catches up. This lag must stay small, because the clock also decides when steps
/// expire, and steps may have a much shorter retention period than answers.
const UNSTORED_MS: u64 = 10_000;

/// The interval between two writes of the time while the disk is full, in milliseconds. These writes use the disk's
/// reserve, and at the usual interval they would use it up within days.
const UNSTORED_FULL_MS: u64 = 60 * 60 * 1_000;

/// A shard's clock that starts from the wall clock may be wrong. So for up to this many milliseconds after such a
/// start, no step is deleted because of its age.
const DOUBTED_MS: u128 = 60 * 60 * 1_000;

/// The key prefix of the stored time, followed by the shard's number.
const KEY: &[u8] = b"time/";

/// The clock of one shard.
#[derive(Debug, Default)]
pub(super) struct ShardTime {
    /// The last known time, and when it was set. `None` until it is first needed.
    known: Option<(Instant, u64)>,
    /// The time on the disk; 0 if there is none, or if it is unreadable.
    stored_ms: u64,
    /// When the shard's clock started from the wall clock, because no time was stored.
    begun: Option<Instant>,
}

impl ShardTime {
    /// The clock after a restart, which stands still. If the stored time is unreadable, [`Self::at`] reads it again.
    pub(super) fn restored(shard: ShardId, disk: &dyn Reads) -> Self {
        Self { stored_ms: read(shard, disk).ok().flatten().unwrap_or(0), ..Self::default() }
    }

    /// Lets the clock run from the stored time, once the shard has a leader and can be called. A follower may get no
    /// answer for weeks, and would otherwise lead with a clock that is weeks behind.
    pub(super) fn resume(&mut self, now: Instant, has_leader: impl FnOnce() -> bool) {
        if self.known.is_none() && self.stored_ms != 0 && has_leader() {
            self.known = Some((now, self.stored_ms));
        }
    }

    /// Advances the time to `now`. `wall_ms` is the wall clock.
    fn advance(&mut self, now: Instant, wall_ms: u64) -> Option<u64> {
        let (since, last) = self.known?;
        let passed = u64::try_from((now - since).as_millis()).unwrap_or(u64::MAX);
        if passed > 0 {
            // The remaining fraction of a millisecond is counted next time.
            let since = since + Duration::from_millis(passed);
            self.known = Some((since, last.max(last.saturating_add(passed).min(wall_ms))));
        }
        self.known.map(|(_, time)| time)
    }

    /// Adopts the time of the answer in a committed step, unless this leader stamped the answer (`own`). If no
    /// time is stored yet, or a later one, or a much earlier one, returns a change that stores the time. The caller must
    /// write it with the step.
    #[must_use]
    pub(super) fn adopt_committed(
        &mut self,
        now: Instant,
        shard: ShardId,
        step: &StepCommand,
        own: bool,
    ) -> Option<Change> {
        let time = IdempotencyRow::time_of(&step.answer.as_ref()?.1)?;
        if !own || self.known.is_none() {
            self.known = Some((now, time));
        }
        // After a restart from a later time, the answer would expire too early.
        let is_set_back = time.saturating_add(NEAR_MS) < self.stored_ms;
        // After a restart from a much earlier time, new answers would be older than this one. A snapshot would then
        // set the clock to this one's time, and they would expire too early.
        let is_far_ahead = time > self.stored_ms.saturating_add(UNSTORED_FULL_MS);
        (self.stored_ms == 0 || is_far_ahead || is_set_back).then(|| self.store(shard, time))
    }

    /// Adopts the time of a snapshot from the leader, which has replaced the shard's state.
    /// `newest_answer_ms` is the time of its newest answer. Returns a change that stores the time and must be
    /// written together with the snapshot.
    #[must_use]
    pub(super) fn handle_replaced(
        &mut self,
        now: Instant,
        shard: ShardId,
        newest_answer_ms: Option<u64>,
    ) -> Option<Change> {
        if let Some(time) = newest_answer_ms {
            self.known = Some((now, time));
        }
        let (_, time) = self.known?;
        Some(self.store(shard, time))
    }

    fn store(&mut self, shard: ShardId, time: u64) -> Change {
        self.stored_ms = time;
        Change::put(Table::NODE, key(shard), time.to_le_bytes())
    }

    /// Stamps the answer in a step with the time of the shard's clock, or with that of a `recent` answer if the clock's
    /// time is unknown.
    pub(super) fn stamp_answer(
        &mut self,
        now: Instant,
        shard: ShardId,
        command: &mut Command,
        disk: &dyn Reads,
        recent: impl FnOnce() -> Option<u64>,
    ) {
        let Command::Step(step) = command else { return };
        let Some((_, row)) = &mut step.answer else { return };
        let Some(given) = IdempotencyRow::time_of(row) else { return };
        if let Some(time) = self.at(now, shard, given, disk).or_else(recent)
            && time.abs_diff(given) > NEAR_MS
        {
            *row = Bytes::from(IdempotencyRow::with_time(row, time));
        }
    }

    /// Moves the time of a new dead letter forward to the shard's clock, if the letter's time is earlier. The node that
    /// created the letter may have a clock that is behind, and the letter would then expire at once.
    pub(super) fn date_letter(
        &mut self,
        now: Instant,
        shard: ShardId,
        command: &mut Command,
        disk: &dyn Reads,
    ) {
        date_letter(command, |given| self.at(now, shard, given, disk).filter(|time| *time > given));
    }

    /// The time of a shard's clock, if this node leads the shard. `wall_ms` is the wall clock. None if the
    /// stored time is unreadable.
    pub(super) fn at(&mut self, now: Instant, shard: ShardId, wall_ms: u64, disk: &dyn Reads) -> Option<u64> {
        if self.known.is_none() {
            let stored = read(shard, disk).inspect_err(|error| {
                tracing::warn!(%shard, %error, "the stored time of a shard cannot be read: its answers do not expire");
            });
            let stored = stored.ok()?;
            self.known = Some((now, stored.unwrap_or(wall_ms)));
            self.stored_ms = stored.unwrap_or(0);
            self.begun = stored.is_none().then_some(now);
        }
        self.advance(now, wall_ms)
    }

    /// Whether the shard's clock recently started from the wall clock, which may be wrong soon after a node's
    /// start. The shard may already have steps, and a wrong time could make them expire too early. Answers are
    /// not at risk: a shard with answers has a stored time, and does not start from the wall clock.
    ///
    /// `age` is how long steps are kept. Once the clock has run for `age`, the result is always false: all steps from
    /// before its start have then expired, even if it started with a wrong time.
    pub(super) fn is_doubted(&self, now: Instant, age: Duration) -> bool {
        self.begun.is_some_and(|begun| (now - begun).as_millis() < DOUBTED_MS.min(age.as_millis()))
    }

    /// Advances the time. Returns a change that stores it, if that is due. Must be called every second.
    #[must_use]
    pub(super) fn store_if_due(
        &mut self,
        now: Instant,
        shard: ShardId,
        wall_ms: u64,
        answers_kept: Duration,
        has_room: impl FnOnce() -> bool,
    ) -> Option<Change> {
        let time = self.advance(now, wall_ms)?;
        let unstored_ms = time.abs_diff(self.stored_ms);
        let is_due = unstored_ms >= pause_ms(answers_kept) && (unstored_ms >= UNSTORED_FULL_MS || has_room());
        is_due.then(|| self.store(shard, time))
    }
}

fn pause_ms(answers_kept: Duration) -> u64 {
    u64::try_from((answers_kept / STORES).as_millis()).map_or(UNSTORED_MS, |pause| pause.min(UNSTORED_MS))
}

/// The shard's stored time, if there is one.
fn read(shard: ShardId, disk: &dyn Reads) -> Result<Option<u64>, DiskError> {
    let stored = disk.get(Table::NODE, &key(shard))?;
    Ok(stored.and_then(|bytes| bytes.try_into().ok()).map(u64::from_le_bytes))
}

/// The key of the shard's stored time.
fn key(shard: ShardId) -> Vec<u8> {
    [KEY, &shard.0.to_be_bytes()].concat()
}

/// The change that deletes the stored time.
pub(super) fn key_range(shard: ShardId) -> Change {
    let from = key(shard);
    let to = [&*from, &[0]].concat();
    Change::DeleteRange { table: Table::NODE, from, to }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    fn time(ms: u64) -> ShardTime {
        ShardTime { known: Some((at(0), ms)), ..ShardTime::default() }
    }

    #[test]
    fn time_follows_the_monotonic_clock_if_the_wall_clock_is_ahead() {
        let mut time = time(5_000);
        assert_eq!(time.advance(at(10), 5_010), Some(5_010));
        assert_eq!(time.advance(at(20), 900_000_000), Some(5_020));
        assert_eq!(time.advance(at(30), u64::MAX), Some(5_030));
        assert_eq!(ShardTime::default().advance(at(30), 7), None);
    }

    #[test]
    fn time_stands_still_while_the_wall_clock_is_behind() {
        let mut time = time(5_000);
        assert_eq!(time.advance(at(100), 4_000), Some(5_000));
        assert_eq!(time.advance(at(200), 0), Some(5_000));
        // The time continues from where it stood still, so an answer that was given then has the correct age.
        assert_eq!(time.advance(at(300), 900_000), Some(5_100));
    }

    #[test]
    fn a_new_clock_is_doubted_for_the_kept_age_and_at_most_an_hour() {
        let time = ShardTime { begun: Some(at(0)), ..time(5_000) };
        let is_doubted = |now_s: u64, age_s| time.is_doubted(at(now_s * 1_000), Duration::from_secs(age_s));
        assert_eq!([is_doubted(59, 60), is_doubted(60, 60)], [true, false]);
        assert_eq!([is_doubted(3_599, 86_400), is_doubted(3_600, 86_400)], [true, false]);
    }

    #[test]
    fn a_full_disk_stores_the_time_once_an_hour() {
        let writes_in_a_day = |has_room| {
            let mut time = ShardTime { stored_ms: 5_000, ..time(5_000) };
            let is_stored = |second: &u64| {
                let (now, kept) = (at(second * 1_000), Duration::from_secs(86_400));
                time.store_if_due(now, ShardId(0), u64::MAX, kept, || has_room).is_some()
            };
            (1..=86_400).filter(is_stored).count()
        };
        assert_eq!([writes_in_a_day(true), writes_in_a_day(false)], [8_640, 24]);
    }

    #[test]
    fn frequent_reads_lose_no_fraction_of_a_millisecond() {
        let mut time = time(5_000);
        for nanos in (0..=70_000_000).step_by(700_000) {
            time.advance(Instant::from_nanos(nanos), u64::MAX);
        }
        assert_eq!(time.advance(at(70), u64::MAX), Some(5_070));
    }
}
