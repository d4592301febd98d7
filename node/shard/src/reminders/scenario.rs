//! A simulated world from one seed: one shard with its rows and actors, and a wall clock that jumps.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_actor::MisfirePolicy;
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Instant, Rng, Seed, ShardId};
use gritmesh_store::ObjectId;
use gritmesh_testkit::{SimulatedWorld, Timeline};

use super::{PendingReminder, ReminderEffect, ReminderLimits, ReminderName, Reminders, WallClock, next_due};
use crate::backoff::BackoffLimits;
use crate::rows::ReminderRow;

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
/// If a reminder fires early, twice, for a wrong time, from an outdated row, or never.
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
    /// The last clock report to the machine.
    clock: Option<WallClock>,
    leaderships: u64,
    /// The wall-clock time minus the monotonic clock, in milliseconds.
    offset: u64,
    rows: BTreeMap<ReminderName, PendingReminder>,
    steps: u64,
    /// The due time of each reminder's last firing. A reminder that is set again gets a new entry.
    fired: BTreeMap<(ReminderName, u64), u64>,
    /// How often each reminder was set.
    settings: BTreeMap<ReminderName, u64>,
    pub(super) runs: u64,
    pub(super) skips: u64,
}

impl World {
    pub(super) fn new(seed: u64, defect: Defect) -> Self {
        let mut timeline = Timeline::default();
        for event in [WorldEvent::TellTime, WorldEvent::ChangeLeader, WorldEvent::Set, WorldEvent::Jump] {
            timeline.at(Instant::ZERO, event);
        }
        Self {
            rng: Seed::from_number(seed).rng(),
            defect,
            healed: false,
            timeline,
            machine: None,
            clock: None,
            leaderships: 0,
            offset: START_UNIX_MS,
            rows: BTreeMap::new(),
            steps: 0,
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
        match self.rows.values().find(|it| it.row.due_unix_ms + 1_000 < unix_ms) {
            Some(row) => Err(format!("{row:?} should have fired by {unix_ms}")),
            None => Ok(()),
        }
    }

    fn unix_ms(&self) -> u64 {
        self.offset + self.timeline.now.as_nanos() / 1_000_000
    }

    fn on_machine(&mut self, event: impl FnOnce(&mut Reminders, Instant, &mut Vec<ReminderEffect>)) {
        let mut out = Vec::new();
        let Some(machine) = &mut self.machine else { return };
        event(machine, self.timeline.now, &mut out);
        let firing = machine.firing();
        self.timeline.demand(firing <= ReminderLimits::PRODUCTION.firings_per_shard, || {
            format!("{firing} firings are in flight")
        });
        for effect in out {
            let ReminderEffect::Fire { reminder, late_by_ms, skip, .. } = effect else { continue };
            let unix_ms = self.unix_ms();
            self.timeline.demand(reminder.row.due_unix_ms <= unix_ms, || {
                format!("{reminder:?} fires early, at {unix_ms}")
            });
            // The machine learns of each step immediately, so it must never fire an outdated row.
            let stored = self.rows.get(&reminder.key());
            self.timeline
                .demand(stored == Some(&*reminder), || format!("{reminder:?} fires instead of {stored:?}"));
            // The machine's clock starts at a whole millisecond, so it lags by less than one millisecond.
            let off = unix_ms.abs_diff(reminder.row.due_unix_ms + late_by_ms);
            self.timeline.demand(off <= 1, || format!("late by {late_by_ms} at {unix_ms}: {reminder:?}"));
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
        let (limits, backoff) = (ReminderLimits::PRODUCTION, BackoffLimits::PRODUCTION);
        self.machine = Some(Reminders::new(SHARD, limits, backoff, self.clock));
        self.leaderships += 1;
        let delay = Duration::from_micros(self.rng.below(2_000_000));
        self.timeline.after(delay, WorldEvent::Find { leadership: self.leaderships, rows: later });
        self.on_machine(|machine, now, out| machine.add_rows(now, rows, out));
    }

    fn tell_time(&mut self) {
        let clock = WallClock::new(self.timeline.now, self.unix_ms());
        self.clock = Some(clock);
        self.on_machine(|machine, now, out| machine.handle_time(now, clock, out));
    }

    fn jump(&mut self) {
        let by = self.rng.below(90_000);
        let back = self.rng.chance(0.5);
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
            self.step(&row.key(), None);
        } else {
            row.row.misfire = [MisfirePolicy::Skip, MisfirePolicy::Once, MisfirePolicy::CatchUp]
                [self.rng.below(3) as usize];
            row.row.every_ms = self.rng.chance(0.7).then(|| 200 + self.rng.below(5_000));
            *self.settings.entry(row.key()).or_default() += 1;
            let key = row.key();
            self.step(&key, Some(row));
        }
        self.again(WorldEvent::Set, 3_000);
    }

    /// Commits and applies a step that changes one row.
    fn step(&mut self, name: &ReminderName, row: Option<PendingReminder>) {
        self.steps += 1;
        let mut set_by = [0; 32];
        set_by[..8].copy_from_slice(&self.steps.to_le_bytes());
        match row {
            Some(mut row) => {
                row.row.set_by = ObjectId::from_bytes(set_by);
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
        const CODES: [FailureCode; 3] = [FailureCode::Overloaded, FailureCode::Panicked, FailureCode::Paused];
        if !self.healed && self.rng.chance(0.2) {
            return Err(Failure::new(CODES[self.rng.below(3) as usize], "chaos"));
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
        self.timeline.demand(!skip || reminder.row.misfire == MisfirePolicy::Skip, || {
            format!("{reminder:?} is skipped")
        });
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
                self.on_machine(|machine, now, out| {
                    machine.add_rows(now, rows, out);
                    machine.all_rows_added();
                });
            }
            WorldEvent::Find { .. } => {}
            WorldEvent::Arrive { reminder, skip } => self.arrive(&reminder, skip),
            WorldEvent::Answer { name, due, answer } => self.on_machine(|machine, now, out| match answer {
                Ok(()) => machine.handle_fired(now, &name, due, out),
                Err(failure) => machine.handle_refused(now, &name, due, failure, out),
            }),
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        self.machine.as_ref().and_then(Reminders::next_deadline)
    }

    fn finish_step(&mut self) {
        self.on_machine(|machine, now, out| machine.handle_tick(now, out));
    }
}

pub(super) fn reminder(actor: u64, name: &str, due_unix_ms: u64) -> PendingReminder {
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
