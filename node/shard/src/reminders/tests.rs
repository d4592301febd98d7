use std::time::Duration;

use gritmesh_actor::{InvocationSource, MisfirePolicy, RetriedFiring};
use gritmesh_runtime::{Failure, FailureCode, Instant, ShardId};
use gritmesh_store::ObjectId;

use super::scenario::{Defect, World, reminder};
use super::*;
use crate::Command;

const LIMITS: ReminderLimits = ReminderLimits::PRODUCTION;

const SHARD: ShardId = ShardId(1);
const WALL: u64 = 1_000_000;

#[test]
fn reminders_fire_once_for_each_time_despite_faults() {
    let (mut runs, mut skips) = (0, 0);
    for seed in 0..300 {
        let mut world = World::new(seed, Defect::None);
        if let Err(violation) = world.run() {
            panic!("seed {seed}: {violation}");
        }
        runs += world.runs;
        skips += world.skips;
    }
    assert!(runs > 1_000 && skips > 10, "{runs} runs and {skips} skips are too few");
}

#[test]
fn worlds_with_a_defect_are_caught() {
    for defect in [Defect::NoDeduplication, Defect::LosesRow, Defect::KeepsOldTime, Defect::LeavesOut] {
        let caught = (0..20).find_map(|seed| World::new(seed, defect).run().err());
        assert!(caught.is_some(), "{defect:?} is not detected");
    }
}

/// The machine under test, whose wall clock starts at [`WALL`], and the effects that it requested.
struct Bench {
    reminders: Reminders,
    now: Instant,
    out: Vec<ReminderEffect>,
}

impl Bench {
    fn new(rows: impl IntoIterator<Item = PendingReminder>) -> Self {
        let mut bench = Self::with_clock(Some(WallClock::new(Instant::ZERO, WALL)));
        bench.reminders.add_rows(bench.now, rows, &mut bench.out);
        bench
    }

    fn with_clock(clock: Option<WallClock>) -> Self {
        let (limits, backoff) = (ReminderLimits::PRODUCTION, BackoffLimits::PRODUCTION);
        let reminders = Reminders::new(SHARD, limits, backoff, clock);
        Self { reminders, now: Instant::ZERO, out: Vec::new() }
    }

    fn set_wall_clock(&mut self, unix_ms: u64) {
        self.reminders.handle_time(self.now, WallClock::new(self.now, unix_ms), &mut self.out);
    }

    fn advance_ms(&mut self, millis: u64) {
        let end = self.now + Duration::from_millis(millis);
        while let Some(due) = self.reminders.next_deadline().filter(|due| *due <= end) {
            self.now = due;
            self.reminders.handle_tick(due, &mut self.out);
        }
        self.now = end;
    }

    fn refuse(&mut self, row: &PendingReminder, code: FailureCode) {
        let failure = Failure::new(code, "");
        self.reminders.handle_refused(self.now, &row.key(), row.row.due_unix_ms, failure, &mut self.out);
    }

    /// The name, lateness and skip flag of each firing since the last call.
    fn fired(&mut self) -> Vec<(String, u64, bool)> {
        let fire = |effect| match effect {
            ReminderEffect::Fire { reminder, late_by_ms, skip, .. } => {
                Some((reminder.name.to_string(), late_by_ms, skip))
            }
            ReminderEffect::Failing { .. } => None,
        };
        std::mem::take(&mut self.out).into_iter().filter_map(fire).collect()
    }
}

fn fire(name: &str, late_by_ms: u64) -> (String, u64, bool) {
    (name.to_owned(), late_by_ms, false)
}

#[test]
fn reminders_fire_in_order_to_the_millisecond() {
    let rows = [reminder(1, "late", WALL - 70), reminder(1, "b", WALL + 20), reminder(2, "a", WALL + 10)];
    let mut bench = Bench::new(rows);
    assert_eq!(bench.fired(), [fire("late", 70)]);
    bench.advance_ms(9);
    assert_eq!(bench.fired(), []);
    bench.advance_ms(1);
    assert_eq!(bench.fired(), [fire("a", 0)]);
    bench.advance_ms(10);
    assert_eq!(bench.fired(), [fire("b", 0)]);
    bench.advance_ms(20_000);
    assert_eq!(bench.fired(), []);
}

#[test]
fn newer_changes_win_over_rows_from_disk() {
    let rows =
        [reminder(1, "moved", WALL + 10), reminder(1, "cancelled", WALL + 10), reminder(2, "r", WALL + 10)];
    let mut bench = Bench::new([]);
    bench.reminders.set(bench.now, reminder(1, "moved", WALL + 20), &mut bench.out);
    bench.reminders.handle_cancelled(bench.now, &rows[1].key(), &mut bench.out);
    bench.reminders.add_rows(bench.now, rows, &mut bench.out);
    bench.reminders.all_rows_added();
    bench.advance_ms(10);
    assert_eq!(bench.fired(), [fire("r", 0)]);
    bench.advance_ms(10);
    assert_eq!(bench.fired(), [fire("moved", 0)]);
}

#[test]
fn nothing_fires_before_the_first_clock_report() {
    let mut bench = Bench::with_clock(None);
    bench.reminders.add_rows(bench.now, [reminder(1, "r", 5)], &mut bench.out);
    bench.advance_ms(60_000);
    assert_eq!((bench.fired(), bench.reminders.next_deadline()), (vec![], None));
    bench.set_wall_clock(WALL);
    assert_eq!(bench.fired(), [fire("r", WALL - 5)]);
}

#[test]
fn the_clock_can_be_set_forward_and_back() {
    let row = reminder(1, "r", WALL + 5_000);
    let mut bench = Bench::new([row.clone(), reminder(1, "later", WALL + 8_000)]);
    bench.advance_ms(4_000);
    bench.set_wall_clock(WALL - 10_000);
    bench.advance_ms(14_999);
    assert_eq!(bench.fired(), []);
    bench.advance_ms(1);
    assert_eq!(bench.fired(), [fire("r", 0)]);
    bench.refuse(&row, FailureCode::Overloaded);
    bench.set_wall_clock(WALL);
    bench.advance_ms(4_999);
    assert_eq!(bench.fired(), [], "the reminder does not fire again before its time");
    bench.set_wall_clock(WALL + 9_000);
    assert_eq!(bench.fired(), [fire("r", 4_000), fire("later", 1_000)]);
}

#[test]
fn a_firing_identifies_the_reminder_for_the_actor() {
    let mut row = reminder(1, "r", WALL);
    row.row.set_by = ObjectId::from_bytes([7; 32]);
    let bench = Bench::new([row.clone()]);
    let [ReminderEffect::Fire { reminder, shard, .. }] = &bench.out[..] else { panic!("{:?}", bench.out) };
    for skip in [false, true] {
        let origin = InvocationSource::Reminder {
            name: "r".into(),
            due_unix_ms: WALL,
            set_by: [7; 32],
            skip,
            refusals: 2,
        };
        assert_eq!((reminder.origin(skip, 2), *shard, &**reminder), (origin, SHARD, &row));
    }
}

#[test]
fn a_step_reschedules_the_reminder_and_late_answers_are_ignored() {
    let mut row = reminder(1, "r", WALL);
    row.row.every_ms = Some(100);
    let mut bench = Bench::new([row.clone()]);
    bench.advance_ms(30);
    assert_eq!(bench.fired(), [fire("r", 0)]);
    let mut next = row.clone();
    (next.row.due_unix_ms, next.row.set_by) = (WALL + 100, ObjectId::from_bytes([1; 32]));
    bench.reminders.set(bench.now, next.clone(), &mut bench.out);
    bench.reminders.handle_fired(bench.now, &row.key(), WALL, &mut bench.out);
    bench.refuse(&row, FailureCode::Unknown);
    bench.reminders.set(bench.now, next, &mut bench.out);
    bench.advance_ms(70);
    assert_eq!(bench.fired(), [fire("r", 0)]);
    bench.reminders.handle_cancelled(bench.now, &row.key(), &mut bench.out);
    bench.advance_ms(100_000);
    assert_eq!((bench.fired(), bench.reminders.next_deadline()), (vec![], None));
    assert_eq!((bench.reminders.pending(), bench.reminders.firing()), (0, 0));
}

#[test]
fn firings_without_a_step_or_an_answer_are_retried() {
    let row = reminder(1, "r", WALL);
    let mut bench = Bench::new([row.clone()]);
    bench.fired();
    bench.reminders.handle_fired(bench.now, &row.key(), WALL, &mut bench.out);
    bench.advance_ms(600);
    assert_eq!(bench.fired().len(), 1);
    bench.advance_ms(59_000);
    assert_eq!(bench.fired().len(), 0);
    bench.advance_ms(3_000);
    assert_eq!(bench.fired().len(), 1);
    assert_eq!((bench.reminders.counters().unanswered, bench.reminders.counters().retried), (1, 2));
}

#[test]
fn a_retried_firing_waits_as_its_handler_declares() {
    let due = WALL - 100;
    let name = RetriedFiring { reminder: "r", due_unix_ms: due, delay_ms: 600 }.name();
    let row = reminder(1, &name, due);
    let mut bench = Bench::new([row.clone()]);
    bench.advance_ms(499);
    assert_eq!(bench.fired(), []);
    bench.advance_ms(1);
    let [ReminderEffect::Fire { refusals, .. }] = bench.out[..] else { panic!("{:?}", bench.out) };
    assert_eq!((refusals.count, refusals.age(bench.now)), (1, Duration::from_millis(500)));
    bench.fired();
    let failure = Failure { retry_after_ms: 120_000, ..Failure::new(FailureCode::ActorError, "") };
    bench.reminders.handle_refused(bench.now, &row.key(), due, failure, &mut bench.out);
    bench.advance_ms(119_999);
    assert_eq!(bench.fired(), []);
    bench.advance_ms(15_001);
    assert_eq!(bench.fired().len(), 1);
}

#[test]
fn a_very_late_reminder_is_skipped_if_its_policy_says_so() {
    let mut rows = [
        reminder(1, "skip", WALL - 60_001),
        reminder(2, "bearable", WALL - 60_000),
        reminder(3, "all", WALL - 600_000),
    ];
    for (row, misfire) in
        rows.iter_mut().zip([MisfirePolicy::Skip, MisfirePolicy::Skip, MisfirePolicy::CatchUp])
    {
        row.row.misfire = misfire;
    }
    let mut bench = Bench::new(rows);
    let skipped = ("skip".to_owned(), 60_001, true);
    assert_eq!(bench.fired(), [fire("all", 600_000), skipped, fire("bearable", 60_000)]);
    assert_eq!(bench.reminders.counters().skipped, 1);
}

#[test]
fn after_an_outage_failing_reminders_leave_room_for_others() {
    let rows: Vec<PendingReminder> = (0..200).map(|n| reminder(n, "r", WALL - 1_000 + n)).collect();
    let mut bench = Bench::new(rows.clone());
    assert_eq!(bench.fired().len(), LIMITS.firings_per_shard);
    assert_eq!(bench.reminders.next_deadline(), Some(bench.now + LIMITS.silence), "no slot is free");
    for row in &rows[..LIMITS.firings_per_shard] {
        bench.refuse(row, FailureCode::Overloaded);
    }
    assert_eq!(bench.fired().len(), LIMITS.firings_per_shard);
    bench.advance_ms(1_000);
    for row in &rows[LIMITS.firings_per_shard..2 * LIMITS.firings_per_shard] {
        bench.reminders.handle_cancelled(bench.now, &row.key(), &mut bench.out);
    }
    assert_eq!(bench.fired().len(), LIMITS.firings_per_shard);
    let counters = bench.reminders.counters();
    assert_eq!(counters.retried, LIMITS.retries_per_shard as u64);
    assert_eq!(counters.fired, (3 * LIMITS.firings_per_shard - LIMITS.retries_per_shard) as u64);
}

#[test]
fn a_slow_actor_leaves_room_for_others() {
    let message = |number: u64| {
        let name = format!("\0{number:016x}k").into();
        PendingReminder { name, ..reminder(1, "", WALL) }
    };
    let mut bench = Bench::new((0..1_000).map(message).chain([reminder(2, "r", WALL + 10)]));
    assert_eq!(bench.fired().len(), LIMITS.firings_per_actor);
    bench.advance_ms(10);
    assert_eq!(bench.fired(), [fire("r", 0)]);
    assert_eq!(bench.reminders.next_deadline(), Some(Instant::ZERO + LIMITS.silence), "others have to wait");
    bench.reminders.handle_cancelled(bench.now, &message(0).key(), &mut bench.out);
    assert_eq!(bench.fired().len(), 1, "the next message runs after the first one");
}

#[test]
fn the_retries_of_slow_actors_leave_room_for_others() {
    let share = LIMITS.firings_per_actor;
    let message = |actor: u64, number: usize| {
        let name = format!("\0{number:016x}k").into();
        PendingReminder { name, ..reminder(actor, "", WALL) }
    };
    let messages = |count: usize| (0..count).flat_map(move |number| [message(1, number), message(2, number)]);
    let other = reminder(3, "r", WALL + 31_000);
    let mut bench = Bench::new(messages(2 * share).chain([other.clone()]));
    assert_eq!(bench.fired().len(), 2 * share);
    // The calls time out in the mailboxes, and the later messages take their slots.
    bench.advance_ms(30_000);
    for row in messages(share) {
        bench.refuse(&row, FailureCode::Unknown);
    }
    assert_eq!(bench.fired().len(), 2 * share);
    bench.advance_ms(1_000);
    assert_eq!(bench.fired(), [fire("r", 0)]);
    bench.refuse(&other, FailureCode::Overloaded);
    bench.advance_ms(1_000);
    assert_eq!(bench.fired().len(), 1, "a retry passes the retries of busy actors");
    bench.reminders.handle_cancelled(bench.now, &message(1, share).key(), &mut bench.out);
    assert_eq!(bench.fired().len(), 1, "a retry takes the free slot of its actor");
    assert_eq!(bench.reminders.counters().retried, 2);
}

#[test]
fn panics_are_counted_until_the_actor_is_paused() {
    let row = reminder(1, "r", WALL);
    let mut bench = Bench::new([row.clone()]);
    for (code, expected) in [
        (FailureCode::Panicked, Some(1)),
        (FailureCode::Overloaded, None),
        (FailureCode::Panicked, Some(2)),
        (FailureCode::Paused, None),
        (FailureCode::Panicked, Some(1)),
    ] {
        bench.out.clear();
        bench.refuse(&row, code);
        let attempts = bench.out.iter().find_map(|effect| match effect {
            ReminderEffect::Failing { attempts, .. } => Some(*attempts),
            ReminderEffect::Fire { .. } => None,
        });
        assert_eq!(attempts, expected);
        bench.advance_ms(10_000);
    }
    assert_eq!(bench.reminders.counters().paused, 1);
}

#[test]
fn dead_letters_from_outside_are_counted_and_never_fire() {
    let letter = |number: u64| {
        let message = PendingReminder { name: format!("\0{number:016x}k").into(), ..reminder(1, "", WALL) };
        let command = message.to_dead_letter(&Failure::new(FailureCode::ActorError, "no"), WALL);
        let Command::OutsideMessage { actor, message } = command else {
            panic!("the command changes the message's row")
        };
        message.pending(&actor).unwrap().expect("the letter replaces the message")
    };
    let last = OUTSIDE_LETTERS_MAX as u64 - 1;
    let mut bench = Bench::new((0..last).map(letter));
    let actor = letter(0).actor;
    assert!(bench.reminders.has_room_for_letter(&actor) && !bench.reminders.refuses_outside(&actor));
    bench.reminders.set(bench.now, letter(last), &mut bench.out);
    assert!(!bench.reminders.has_room_for_letter(&actor) && bench.reminders.refuses_outside(&actor));
    assert_eq!(bench.reminders.next_deadline(), None);
    bench.advance_ms(1_000_000);
    assert_eq!((bench.fired(), bench.reminders.waiting_from_outside(&actor).count()), (vec![], 0));
    assert_eq!(bench.reminders.dead_letters().count(), OUTSIDE_LETTERS_MAX);
    bench.reminders.handle_cancelled(bench.now, &letter(0).key(), &mut bench.out);
    assert_eq!(
        (bench.reminders.letters(), bench.reminders.has_room_for_letter(&actor)),
        (last as usize, true)
    );
}

/// Between two reports of the wall clock, the monotonic clock may run faster than the wall clock.
#[test]
fn a_reminder_that_is_not_due_yet_waits_again() {
    let row = reminder(1, "r", WALL + 500);
    let mut bench = Bench::new([row.clone()]);
    bench.advance_ms(500);
    assert_eq!(bench.fired(), [fire("r", 0)]);
    // Before the call, the driver reads the wall clock, which is slightly behind.
    bench.set_wall_clock(WALL + 490);
    bench.reminders.handle_not_due(bench.now, &row.key(), row.row.due_unix_ms, &mut bench.out);
    assert_eq!((bench.reminders.firing(), bench.reminders.pending()), (0, 1));
    bench.advance_ms(9);
    assert_eq!(bench.fired(), []);
    bench.advance_ms(1);
    assert_eq!(bench.fired(), [fire("r", 0)]);
    // After the reminder was rescheduled, a report about its earlier due time changes nothing.
    let mut next = row.clone();
    next.row.due_unix_ms = WALL + 900;
    bench.reminders.set(bench.now, next, &mut bench.out);
    bench.reminders.handle_not_due(bench.now, &row.key(), row.row.due_unix_ms, &mut bench.out);
    bench.advance_ms(400);
    assert_eq!(bench.fired(), [fire("r", 0)]);
}

#[test]
fn a_reminder_that_is_set_again_for_the_same_time_fires_again() {
    let first = reminder(1, "r", WALL);
    let mut again = first.clone();
    again.row.set_by = ObjectId::from_bytes([9; 32]);
    let mut bench = Bench::new([first]);
    assert_eq!(bench.fired(), [fire("r", 0)]);
    bench.reminders.set(bench.now, again, &mut bench.out);
    assert_eq!(bench.fired(), [fire("r", 0)]);
}
