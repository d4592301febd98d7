//! A simulated world of two drivers on one thread, whose effects and handlers post further events.
//!
//! **Problem.** Whole nodes seldom show the order in which a driver works, but crashes are safe only in that order.
//!
//! **Design.** Each event causes a write, an effect and a handler. The machines and their performer share one record,
//! against which each of their calls is checked. In some runs effects take time, so that turns end with events left.
//!
//! **Deliberately absent.** Threads. The tests named `interleavings` have them.

use std::sync::{Arc, Weak};
use std::time::Duration;

use gritmesh_runtime::{Clock, Instant, Rng, Seed, UnixTime};
use gritmesh_testkit::pick;
use parking_lot::Mutex;

use super::{Driver, Perform, Performer};
use crate::limits::DriverLimits;
use crate::machine::{Effects, Machine};

/// How many events of one machine have reached each stage.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    posted: usize,
    handled: usize,
    flushed: usize,
    persisted: usize,
    performed: usize,
    run: usize,
    /// The number of handlers that were deferred since the last one ran.
    deferred: usize,
    deadline: Option<Instant>,
}

struct Record {
    rng: Rng,
    now: Instant,
    limits: DriverLimits,
    machines: [Progress; 2],
    /// The pending timers, each with its machine.
    timers: Vec<(Instant, usize)>,
    is_performing: bool,
    /// How many more events may be posted before the drivers have to come to an end.
    budget: usize,
    /// The time that an effect takes.
    effect_takes: Duration,
    /// The probability that an event sets a deadline. The timers of frequent deadlines would hide a missing one.
    deadline_chance: f64,
}

struct Numbered {
    id: usize,
    record: Arc<Mutex<Record>>,
}

impl Machine for Numbered {
    /// The number of an event, or `None` for a tick.
    type Event = Option<usize>;
    type Persist = usize;
    /// The machine, and the number of its event.
    type Effect = (usize, usize);

    fn handle(&mut self, now: Instant, event: Option<usize>, out: &mut Effects<usize, (usize, usize)>) {
        let mut guard = self.record.lock();
        let record = &mut *guard;
        let other = record.machines[1 - self.id];
        assert!(!record.is_performing && other.performed == other.handled, "two machines are locked at once");
        let own = &mut record.machines[self.id];
        own.deadline.take_if(|due| *due <= now);
        let Some(number) = event else { return };
        assert_eq!(number, own.handled, "events are handled out of order");
        own.handled += 1;
        assert!(own.handled - own.flushed <= record.limits.batch_events, "a batch is too long");
        assert!(own.deferred < record.limits.deferred, "a batch begins while too many handlers wait");
        if record.rng.chance(record.deadline_chance) {
            own.deadline = Some(now + Duration::from_millis(pick(&mut record.rng, &[0, 1, 5, 5, 100])));
        }
        out.push((self.id, number));
        out.persist(self.id);
    }

    fn flush(&mut self, _: Instant, _: &mut Effects<usize, (usize, usize)>) {
        let mut record = self.record.lock();
        let own = &mut record.machines[self.id];
        own.flushed = own.handled;
    }

    fn next_deadline(&self) -> Option<Instant> {
        self.record.lock().machines[self.id].deadline
    }

    fn tick() -> Option<usize> {
        None
    }
}

struct Stage {
    me: Weak<Self>,
    drivers: [Driver<Numbered>; 2],
    record: Arc<Mutex<Record>>,
}

impl Stage {
    /// Posts a few events, or none, to one of the machines.
    fn post(&self) {
        let mut record = self.record.lock();
        let id: usize = pick(&mut record.rng, &[0, 1]);
        let count: usize = pick(&mut record.rng, &[0, 0, 1, 1, 7]);
        let count = count.min(record.budget);
        let first = record.machines[id].posted;
        record.machines[id].posted += count;
        record.budget -= count;
        drop(record);
        let stage = self.me.upgrade().expect("the stage outlives its calls");
        self.drivers[id].post_all(&stage, (first..first + count).map(Some));
    }
}

impl Clock for Stage {
    fn now(&self) -> Instant {
        self.record.lock().now
    }

    fn unix_time(&self) -> UnixTime {
        UnixTime(0)
    }
}

impl Performer for Stage {
    type Deferred = usize;

    fn clock(&self) -> &dyn Clock {
        self
    }

    fn run(self: &Arc<Self>, id: usize) {
        let mut record = self.record.lock();
        let is_unlocked =
            !record.is_performing && record.machines.iter().all(|it| it.performed == it.handled);
        assert!(is_unlocked, "a handler runs while a machine is locked");
        record.machines[id].run += 1;
        record.machines[id].deferred = 0;
        drop(record);
        self.post();
    }

    fn postpone(&self) -> bool {
        self.drivers.iter().any(Driver::postpone)
    }

    fn resume(self: &Arc<Self>) {
        self.drivers.iter().for_each(|driver| driver.resume(self));
    }

    fn broken(&self) {}

    fn wake_at(self: &Arc<Self>, machine_id: usize, deadline: Instant) {
        let mut record = self.record.lock();
        assert!(!record.timers.contains(&(deadline, machine_id)), "a timer is set twice");
        record.timers.push((deadline, machine_id));
    }
}

impl Perform<Numbered> for Stage {
    fn persist(&self, id: usize) {
        self.record.lock().machines[id].persisted += 1;
    }

    fn perform(&self, (id, number): (usize, usize), deferred: &mut Vec<usize>) {
        let mut record = self.record.lock();
        let own = &mut record.machines[id];
        let is_prepared = own.flushed == own.handled && own.persisted == own.handled;
        assert!(is_prepared, "an effect is performed before the writes of its batch have started");
        assert_eq!(number, own.performed, "effects are performed out of order");
        own.performed += 1;
        own.deferred += 1;
        record.is_performing = true;
        let takes = record.effect_takes;
        record.now += takes;
        drop(record);
        deferred.push(id);
        self.post();
        self.record.lock().is_performing = false;
    }
}

/// Runs the world of one seed.
///
/// # Panics
/// If a driver breaks a promise. The text says which.
pub fn play(seed: u64) {
    let mut rng = Seed::from_number(seed).rng();
    let limits =
        DriverLimits { batch_events: pick(&mut rng, &[1, 3, 100]), deferred: pick(&mut rng, &[1, 4, 100]) };
    let (now, machines) = (Instant::ZERO, [Progress::default(); 2]);
    let effect_takes = Duration::from_millis(pick(&mut rng, &[0, 0, 3, 11]));
    let deadline_chance = pick(&mut rng, &[0.02, 0.3]);
    let record = Record {
        rng,
        now,
        limits,
        machines,
        timers: Vec::new(),
        is_performing: false,
        budget: 0,
        effect_takes,
        deadline_chance,
    };
    let record = Arc::new(Mutex::new(record));
    let driver = |id: usize| Driver::new(Numbered { id, record: Arc::clone(&record) }, id, limits);
    let stage = Arc::new_cyclic(|me| Stage {
        me: Weak::clone(me),
        drivers: [0, 1].map(driver),
        record: Arc::clone(&record),
    });
    for _ in 0..60 {
        let timer = next_timer(&mut record.lock());
        match timer {
            Some((due, id)) => stage.drivers[id].tick(&stage, due),
            None => stage.post(),
        }
        while let Some((due, id)) = timer_for_work_left(&record) {
            stage.drivers[id].tick(&stage, due);
        }
        let record = record.lock();
        for (id, machine) in record.machines.iter().enumerate() {
            assert_eq!(machine.run, machine.posted, "an idle driver has work left: {machine:?}");
            let is_armed = |due: Instant| record.timers.iter().any(|(at, of)| *of == id && *at <= due);
            assert!(machine.deadline.is_none_or(is_armed), "a deadline has no timer");
        }
    }
}

/// Begins a round. In some rounds, takes the earliest timer and advances the time to it.
fn next_timer(record: &mut Record) -> Option<(Instant, usize)> {
    record.budget = 25;
    record.timers.sort_unstable();
    let timer = (!record.timers.is_empty() && record.rng.chance(0.4)).then(|| record.timers.remove(0))?;
    record.now = record.now.max(timer.0);
    Some(timer)
}

/// Takes a timer that is due for a machine with work left. Such work must wait neither for an event nor for the time.
fn timer_for_work_left(record: &Mutex<Record>) -> Option<(Instant, usize)> {
    let mut record = record.lock();
    let has_work = |id: usize| record.machines[id].run < record.machines[id].posted;
    let at = record.timers.iter().position(|(due, id)| *due <= record.now && has_work(*id))?;
    Some(record.timers.remove(at))
}
