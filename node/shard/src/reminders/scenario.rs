//! A simulated world from one seed: one shard with its rows and actors, and a wall clock that jumps.
//!
//! The seed chooses the limits. After each event, `model` checks limits, backoffs and the next deadline.

mod model;

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_actor::MisfirePolicy;
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Instant, Rng, Seed, ShardId};
use gritmesh_store::ObjectId;
use gritmesh_testkit::{SimulatedWorld, Timeline, pick};

use super::{PendingReminder, ReminderEffect, ReminderName, Reminders, SKIP_AFTER_MS, WallClock, next_due};
use crate::command::Command;
use crate::keys::ActorKey;
use crate::outside::OutsideMessage;
use crate::rows::ReminderRow;
use crate::worlds::draws::small_limits;
use model::Model;

const SHARD: ShardId = ShardId(1);
const CHAOS: Duration = Duration::from_secs(120);
/// Time limit for recovery: the longest timeout, the longest backoff, and time for the work itself.
const HEALING: Duration = Duration::from_secs(180);
/// The wall-clock time at the start.
const START_UNIX_MS: u64 = 1_700_000_000_000;

/// A deliberate bug in one part of the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Defect {
    None,
    /// Bug: the actor runs every firing, including duplicates.
    NoDeduplication,
    /// Bug: a new leader does not read all rows.
    LosesRow,
    /// Bug: the machine does not learn that the clock was set back.
    KeepsOldTime,
    /// Bug: the step skips times that the policy must catch up with.
    LeavesOut,
}

pub(super) enum WorldEvent {
    Set,
    ChangeLeader,
    TellTime,
    Jump,
    Find { leadership: u64, rows: Vec<PendingReminder> },
    Arrive { reminder: PendingReminder, skip: bool },
    Answer { name: ReminderName, due: u64, answer: Result<(), Failure> },
}

/// Simulates the reminders of a shard whose leader changes and whose clock jumps.
///
/// # Errors
/// If a reminder fires early, twice, for a wrong time, from an outdated row, or never, or ignores a limit or a backoff.
pub fn play(seed: u64) -> Result<(), String> {
    World::new(seed, Defect::None).run()
}

pub(super) struct World {
    rng: Rng,
    defect: Defect,
    healed: bool,
    timeline: Timeline<WorldEvent>,
    /// The machine under test; `None` while another node leads.
    machine: Option<Reminders>,
    model: Model,
    /// The last clock report to the machine.
    clock: Option<WallClock>,
    leaderships: u64,
    /// The wall-clock time minus the monotonic clock, in milliseconds.
    offset: u64,
    rows: BTreeMap<ReminderName, PendingReminder>,
    /// The due time of each reminder's last firing. A reminder that is set again gets a new entry.
    fired: BTreeMap<(ReminderName, u64), u64>,
    /// How often each reminder was set.
    settings: BTreeMap<ReminderName, u64>,
    pub(super) runs: u64,
    pub(super) skips: u64,
}

impl World {
    pub(super) fn new(seed: u64, defect: Defect) -> Self {
        let (mut timeline, mut rng) = (Timeline::default(), Seed::from_number(seed).rng());
        for event in [WorldEvent::TellTime, WorldEvent::ChangeLeader, WorldEvent::Set, WorldEvent::Jump] {
            timeline.at(Instant::ZERO, event);
        }
        Self {
            model: Model::new(small_limits(&mut rng)),
            rng,
            defect,
            healed: false,
            timeline,
            machine: None,
            clock: None,
            leaderships: 0,
            offset: START_UNIX_MS,
            rows: BTreeMap::new(),
            fired: BTreeMap::new(),
            settings: BTreeMap::new(),
            runs: 0,
            skips: 0,
        }
    }

    /// Runs with faults, then without, and reports the first violation.
    pub(super) fn run(&mut self) -> Result<(), String> {
        self.advance(CHAOS);
        self.healed = true;
        if self.machine.is_none() {
            self.lead();
        }
        self.advance(HEALING);
        self.timeline.result()?;
        // A firing may be in flight at this moment, so only a reminder that is a second overdue is a violation.
        let unix_ms = self.unix_ms();
        match self.rows.values().find(|it| it.row.due_unix_ms < unix_ms - 1_000) {
            Some(row) => Err(format!("{row:?} should have fired by {unix_ms}")),
            None => Ok(()),
        }
    }

    fn unix_ms(&self) -> u64 {
        self.offset + self.timeline.now.as_nanos() / 1_000_000
    }

    fn on_machine(&mut self, event: impl FnOnce(&mut Reminders, Instant, &mut Vec<ReminderEffect>)) {
        let (mut out, now, unix_ms) = (Vec::new(), self.timeline.now, self.unix_ms());
        let Some(machine) = &mut self.machine else { return };
        event(machine, now, &mut out);
        let wrong = self.model.check((now, unix_ms), machine, &out).err();
        self.timeline.violations.extend(wrong.map(|wrong| format!("at {now}: {wrong}")));
        for effect in out {
            let ReminderEffect::Fire { reminder, late_by_ms, skip, .. } = effect else { continue };
            let is_at_once = reminder.is_from_outside() && reminder.row.misfire == MisfirePolicy::Once;
            self.timeline.demand(reminder.row.due_unix_ms <= unix_ms || is_at_once, || {
                format!("{reminder:?} fires early, at {unix_ms}")
            });
            // The machine learns of each step immediately, so it must never fire an outdated row.
            let stored = self.rows.get(&reminder.key());
            self.timeline
                .demand(stored == Some(&*reminder), || format!("{reminder:?} fires instead of {stored:?}"));
            // The machine's clock starts at a whole millisecond, so it lags by less than one millisecond.
            let off = unix_ms.saturating_sub(reminder.row.due_unix_ms).abs_diff(late_by_ms);
            self.timeline.demand(off <= 1, || format!("late by {late_by_ms} at {unix_ms}: {reminder:?}"));
            let is_too_late = late_by_ms > reminder.row.every_ms.unwrap_or(0).max(SKIP_AFTER_MS);
            let must_skip = is_too_late && reminder.row.misfire == MisfirePolicy::Skip;
            self.timeline.demand(skip == must_skip, || format!("whether {reminder:?} is skipped: {skip}"));
            for _ in 0..self.copies() {
                let (due, reminder) = (self.soon(), (*reminder).clone());
                self.timeline.at(due, WorldEvent::Arrive { reminder, skip });
            }
        }
    }

    fn copies(&mut self) -> u64 {
        match self.rng.below(20) {
            0 if !self.healed => 0,
            1 if !self.healed => 2,
            _ => 1,
        }
    }

    fn soon(&mut self) -> Instant {
        let late = !self.healed && self.rng.chance(0.02);
        self.timeline.now + Duration::from_micros(self.rng.below(if late { 9_000_000 } else { 20_000 }) + 100)
    }

    fn again(&mut self, event: WorldEvent, within_ms: u64) {
        self.timeline.after(Duration::from_micros(self.rng.below(within_ms * 1_000)), event);
    }

    fn lead(&mut self) {
        let skipped = usize::from(self.defect == Defect::LosesRow);
        let mut rows: Vec<_> = self.rows.values().skip(skipped).cloned().collect();
        // Some rows are added immediately. The rest are copied now and added later, when they may be outdated.
        let later = rows.split_off(self.rng.below(rows.len() as u64 + 1) as usize);
        let limits = self.model.limits;
        self.machine = Some(Reminders::new(SHARD, limits.reminders, limits.backoff, self.clock));
        self.model = Model::new(limits);
        self.leaderships += 1;
        let delay = Duration::from_micros(self.rng.below(2_000_000));
        self.timeline.after(delay, WorldEvent::Find { leadership: self.leaderships, rows: later });
        self.add_rows(rows);
    }

    fn add_rows(&mut self, rows: Vec<PendingReminder>) {
        rows.iter().for_each(|row| self.model.handle_row(&row.key(), self.rows.get(&row.key())));
        self.on_machine(|machine, now, out| machine.add_rows(now, rows, out));
    }

    fn tell_time(&mut self) {
        let clock = WallClock::new(self.timeline.now, self.unix_ms());
        self.clock = Some(clock);
        self.on_machine(|machine, now, out| machine.handle_time(now, clock, out));
    }

    fn jump(&mut self) {
        let (by, back) = (self.rng.below(90_000), self.rng.chance(0.5));
        self.offset = if back { self.offset - by } else { self.offset + by };
        if !(back && self.defect == Defect::KeepsOldTime) {
            self.tell_time();
        }
        self.again(WorldEvent::Jump, 60_000);
    }

    fn change_reminder(&mut self) {
        let name = format!("r{}", self.rng.below(4));
        let due = self.unix_ms() + self.rng.below(8_000);
        let mut row = reminder(self.rng.below(3), &name, due);
        // A reminder that is set again for the same time is a new one, because another step has set it.
        if let Some(old) = self.rows.get(&row.key()).filter(|_| self.rng.chance(0.3)) {
            row.row.due_unix_ms = old.row.due_unix_ms;
        }
        if self.rng.chance(0.2) {
            let any = self.rows.keys().nth(self.rng.below(self.rows.len() as u64) as usize).cloned();
            self.step(&any.unwrap_or_else(|| row.key()), None);
        } else if self.rng.chance(0.2) {
            let (age_ms, delay_ms) = pick(&mut self.rng, &[(0, 0), (0, 500), (model::WEEK_MS - 300, 0)]);
            let arrived_ns = (self.unix_ms() - age_ms) * 1_000_000;
            for key in 0..=self.rng.below(3) {
                let (key, method, arguments) =
                    (key.to_string(), row.row.method.clone(), row.row.arguments.clone());
                let message = OutsideMessage { arrived_ns, key, delay_ms, method, arguments };
                self.apply(&message.keep(ActorKey::of(&row.actor)));
            }
        } else {
            row.row.misfire = [MisfirePolicy::Skip, MisfirePolicy::Once, MisfirePolicy::CatchUp]
                [self.rng.below(3) as usize];
            row.row.every_ms = self.rng.chance(0.7).then(|| 200 + self.rng.below(5_000));
            *self.settings.entry(row.key()).or_default() += 1;
            self.step(&row.key(), Some(row));
        }
        self.again(WorldEvent::Set, 3_000);
    }

    /// Commits and applies a step that changes one row.
    fn step(&mut self, name: &ReminderName, mut row: Option<PendingReminder>) {
        let mut set_by = [0; 32];
        self.rng.fill(&mut set_by);
        row.iter_mut().for_each(|row| row.row.set_by = ObjectId::from_bytes(set_by));
        self.change_row(name, row);
    }

    /// Applies a command that stores a message from outside, or its dead letter.
    fn apply(&mut self, command: &Command) {
        if let Command::OutsideMessage { actor, message } = command
            && let Ok(Some(row)) = message.pending(actor)
        {
            *self.settings.entry(row.key()).or_default() += 1;
            self.change_row(&row.key(), Some(row));
        }
    }

    fn change_row(&mut self, name: &ReminderName, row: Option<PendingReminder>) {
        self.model.handle_row(name, row.as_ref());
        match row {
            Some(row) => {
                self.rows.insert(name.clone(), row.clone());
                self.on_machine(|machine, now, out| machine.set(now, row, out));
            }
            None => {
                self.rows.remove(name);
                self.on_machine(|machine, now, out| machine.handle_cancelled(now, name, out));
            }
        }
    }

    fn arrive(&mut self, reminder: &PendingReminder, skip: bool) {
        let answer = self.receive(reminder, skip);
        for _ in 0..self.copies() {
            let (name, due) = (reminder.key(), reminder.row.due_unix_ms);
            let event = WorldEvent::Answer { name, due, answer: answer.clone() };
            let at = self.soon();
            self.timeline.at(at, event);
        }
    }

    /// The actor's reaction to a firing.
    fn receive(&mut self, reminder: &PendingReminder, skip: bool) -> Result<(), Failure> {
        use FailureCode::{ActorError, Overloaded, Panicked, Paused};
        if !self.healed && self.rng.chance(0.3) {
            let code = pick(&mut self.rng, &[ActorError, Overloaded, Panicked, Paused]);
            let retry_after_ms = pick(&mut self.rng, &[0, 0, 20, 3_000]);
            return Err(Failure { retry_after_ms, ..Failure::new(code, "chaos") });
        }
        if self.machine.is_none() {
            return Err(Failure::new(FailureCode::NotDelivered, "no node leads"));
        }
        let name = reminder.key();
        if self.rows.get(&name) != Some(reminder) && self.defect != Defect::NoDeduplication {
            let is_old = self.timeline.now > Instant::ZERO + CHAOS + HEALING / 2;
            self.timeline
                .demand(!is_old, || format!("{reminder:?} is still retried, although it no longer exists"));
            return Ok(());
        }
        self.note(&name, reminder, skip);
        if reminder.is_from_outside() && self.rng.chance(0.2) {
            let failure = Failure::new(ActorError, "never");
            self.apply(&reminder.to_dead_letter(&failure, self.unix_ms()));
            return Err(failure);
        }
        let later = if self.defect == Defect::LeavesOut { reminder.row.every_ms.unwrap_or(0) } else { 0 };
        let next = next_due(&reminder.row, reminder.row.due_unix_ms + later, self.unix_ms());
        let missed =
            next.filter(|next| reminder.row.misfire != MisfirePolicy::CatchUp && *next <= self.unix_ms());
        self.timeline.demand(missed.is_none(), || {
            format!("{reminder:?} will also fire for the missed time {missed:?}")
        });
        let row = next.map(|due_unix_ms| {
            let row = ReminderRow { due_unix_ms, ..reminder.row.clone() };
            PendingReminder { row, ..reminder.clone() }
        });
        self.step(&name, row);
        if !self.healed && self.rng.chance(0.1) {
            return Err(Failure::new(FailureCode::Unknown, "the connection broke"));
        }
        Ok(())
    }

    /// Checks that the firing follows the reminder's misfire policy, and is the first firing for its due time.
    fn note(&mut self, name: &ReminderName, reminder: &PendingReminder, skip: bool) {
        *(if skip { &mut self.skips } else { &mut self.runs }) += 1;
        let due = reminder.row.due_unix_ms;
        let last = self.fired.insert((name.clone(), self.settings[name]), due);
        let Some(last) = last else { return };
        self.timeline.demand(last < due, || format!("{reminder:?} fires again after {last}"));
        if reminder.row.misfire == MisfirePolicy::CatchUp {
            let every = reminder.row.every_ms.unwrap_or(0);
            self.timeline.demand(last + every == due, || format!("{reminder:?} skips a time after {last}"));
        }
    }
}

impl SimulatedWorld for World {
    type Event = WorldEvent;

    fn timeline(&mut self) -> &mut Timeline<WorldEvent> {
        &mut self.timeline
    }

    fn handle_event(&mut self, event: WorldEvent) {
        match event {
            WorldEvent::TellTime => {
                self.tell_time();
                self.timeline.after(Duration::from_secs(1), WorldEvent::TellTime);
            }
            WorldEvent::Set | WorldEvent::ChangeLeader | WorldEvent::Jump if self.healed => {}
            WorldEvent::Set => self.change_reminder(),
            WorldEvent::ChangeLeader => {
                self.machine = None;
                if self.rng.chance(0.7) {
                    self.lead();
                }
                self.again(WorldEvent::ChangeLeader, 10_000);
            }
            WorldEvent::Jump => self.jump(),
            WorldEvent::Find { leadership, rows } if leadership == self.leaderships => {
                self.add_rows(rows);
                self.machine.iter_mut().for_each(Reminders::all_rows_added);
            }
            WorldEvent::Find { .. } => {}
            WorldEvent::Arrive { reminder, skip } => self.arrive(&reminder, skip),
            WorldEvent::Answer { name, due, answer } => {
                self.model.handle_answer((self.timeline.now, self.clock), &name, due, answer.as_ref().err());
                self.on_machine(|machine, now, out| match answer {
                    Ok(()) => machine.handle_fired(now, &name, due, out),
                    Err(failure) => machine.handle_refused(now, &name, due, failure, out),
                });
            }
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        self.machine.as_ref().and_then(Reminders::next_deadline)
    }

    fn finish_step(&mut self) {
        if self.next_deadline().is_some_and(|due| due <= self.timeline.now) {
            self.on_machine(|machine, now, out| machine.handle_tick(now, out));
        }
    }
}

pub(crate) fn reminder(actor: u64, name: &str, due_unix_ms: u64) -> PendingReminder {
    PendingReminder {
        actor: ActorAddress::new("alarm", &actor.to_string()).expect("a number is a name"),
        name: name.into(),
        row: ReminderRow {
            due_unix_ms,
            every_ms: None,
            misfire: MisfirePolicy::Once,
            set_by: ObjectId::from_bytes([0; 32]),
            method: "ring".into(),
            arguments: vec![1_u8].into(),
        },
    }
}
