//! Tests of the driver in which only one thread runs at a time.

use super::*;
use std::sync::atomic::{AtomicBool, Ordering};

/// A machine that panics on demand.
struct Brittle;

impl Machine for Brittle {
    type Event = bool;
    type Persist = ();
    type Effect = ();

    fn handle(&mut self, _: Instant, breaks: bool, _: &mut Effects<(), ()>) {
        assert!(!breaks, "on purpose");
    }

    fn next_deadline(&self) -> Option<Instant> {
        None
    }

    fn tick() -> bool {
        false
    }
}

struct Stage {
    broken: AtomicBool,
    clock: gritmesh_runtime::tokio::SystemClock,
}

impl Perform<Brittle> for Stage {
    fn persist(&self, (): ()) {}
    fn perform(&self, (): (), _: &mut Vec<()>) {}
}

impl Performer for Stage {
    type Deferred = ();

    fn clock(&self) -> &dyn Clock {
        &self.clock
    }

    fn postpone(&self) -> bool {
        false
    }

    fn resume(self: &Arc<Self>) {}

    fn run(self: &Arc<Self>, (): ()) {}

    fn broken(&self) {
        self.broken.store(true, Ordering::Relaxed);
    }

    fn wake_at(self: &Arc<Self>, _: usize, _: Instant) {}
}

/// A machine whose deadline is the instant in its last event, or an hour from the start if there is none.
struct Patient(Option<Instant>);

const FAR: Instant = Instant::from_nanos(3_600_000_000_000);

impl Machine for Patient {
    type Event = Option<Instant>;
    type Persist = ();
    type Effect = ();

    fn handle(&mut self, _: Instant, near: Option<Instant>, _: &mut Effects<(), ()>) {
        self.0 = near;
    }

    fn next_deadline(&self) -> Option<Instant> {
        Some(self.0.unwrap_or(FAR))
    }

    fn tick() -> Option<Instant> {
        None
    }
}

/// Records the timers that the driver sets.
struct Timers(Mutex<Vec<Instant>>, gritmesh_runtime::tokio::SystemClock);

impl Perform<Patient> for Timers {
    fn persist(&self, (): ()) {}
    fn perform(&self, (): (), _: &mut Vec<()>) {}
}

impl Performer for Timers {
    type Deferred = ();

    fn clock(&self) -> &dyn Clock {
        &self.1
    }

    fn postpone(&self) -> bool {
        false
    }

    fn resume(self: &Arc<Self>) {}

    fn run(self: &Arc<Self>, (): ()) {}
    fn broken(&self) {}

    fn wake_at(self: &Arc<Self>, _: usize, deadline: Instant) {
        self.0.lock().push(deadline);
    }
}

/// A machine whose effects are its events.
struct Echo;

impl Machine for Echo {
    type Event = usize;
    type Persist = ();
    type Effect = usize;

    fn handle(&mut self, _: Instant, event: usize, effects: &mut Effects<(), usize>) {
        effects.push(event);
    }

    fn next_deadline(&self) -> Option<Instant> {
        None
    }

    fn tick() -> usize {
        0
    }
}

/// Each machine posts to the next one, and defers a task.
struct Chain {
    drivers: [Driver<Echo>; 3],
    me: std::sync::Weak<Self>,
    clock: gritmesh_runtime::tokio::SystemClock,
    /// For each deferred task, the number of machines that were locked while it ran.
    locked: Mutex<Vec<usize>>,
}

impl Perform<Echo> for Chain {
    fn persist(&self, (): ()) {}

    fn perform(&self, machine: usize, deferred: &mut Vec<()>) {
        if let Some(next) = self.drivers.get(machine + 1) {
            next.post(&self.me.upgrade().unwrap(), machine + 1);
        }
        deferred.push(());
    }
}

impl Performer for Chain {
    type Deferred = ();

    fn clock(&self) -> &dyn Clock {
        &self.clock
    }

    fn run(self: &Arc<Self>, (): ()) {
        let locked = self.drivers.iter().filter(|driver| driver.machine.try_lock().is_none()).count();
        self.locked.lock().push(locked);
    }

    fn postpone(&self) -> bool {
        self.drivers.iter().any(Driver::postpone)
    }

    fn resume(self: &Arc<Self>) {
        self.drivers.iter().for_each(|driver| driver.resume(self));
    }

    fn broken(&self) {}
    fn wake_at(self: &Arc<Self>, _: usize, _: Instant) {}
}

#[test]
fn no_machine_is_locked_while_deferred_work_runs() {
    let chain = Arc::new_cyclic(|me| Chain {
        drivers: [0, 1, 2].map(|id| Driver::new(Echo, id, DriverLimits::PRODUCTION)),
        me: me.clone(),
        clock: gritmesh_runtime::tokio::SystemClock::start(),
        locked: Mutex::default(),
    });
    chain.drivers[0].post(&chain, 0);
    assert_eq!(*chain.locked.lock(), [0, 0, 0]);
}

#[test]
fn only_the_holder_decides_whether_a_machine_is_postponed() {
    let holder = Holder::new();
    for postpones in [true, false] {
        let has_postponed = holder.hold(|| {
            if postpones {
                assert!(holder.postpone());
            }
            assert!(!std::thread::scope(|scope| scope.spawn(|| holder.postpone()).join().unwrap()));
        });
        assert_eq!(has_postponed, postpones);
    }
}

#[test]
fn earlier_timers_do_not_duplicate_a_distant_one() {
    let timers = Arc::new(Timers(Mutex::default(), gritmesh_runtime::tokio::SystemClock::start()));
    let driver = Driver::new(Patient(None), 0, DriverLimits::PRODUCTION);
    driver.post(&timers, None);
    let near: Vec<Instant> = (1..=5).map(|second| Instant::from_nanos(second * 1_000_000_000)).collect();
    for at in &near {
        driver.post(&timers, Some(*at));
        driver.tick(&timers, *at);
    }
    assert_eq!(*timers.0.lock(), [&[FAR][..], &near].concat());
    driver.tick(&timers, FAR);
    assert_eq!(timers.0.lock().len(), 7, "a timer that has fired is set again");
}

/// Refills the inbox of its machine during each batch, as other threads do under load. A batch takes a millisecond.
struct Busy {
    driver: Driver<Echo>,
    batches: Mutex<u64>,
    timers: Mutex<Vec<Instant>>,
}

const BUSY_BATCHES: u64 = 100;

impl Perform<Echo> for Busy {
    fn persist(&self, (): ()) {}

    fn perform(&self, event: usize, _: &mut Vec<()>) {
        if event == Echo::tick() {
            return;
        }
        let mut batches = self.batches.lock();
        *batches += 1;
        self.driver.inbox.lock().events.extend((*batches < BUSY_BATCHES).then_some(event));
    }
}

impl Clock for Busy {
    fn now(&self) -> Instant {
        Instant::ZERO + Duration::from_millis(*self.batches.lock())
    }

    fn unix_time(&self) -> gritmesh_runtime::UnixTime {
        gritmesh_runtime::UnixTime(0)
    }
}

impl Performer for Busy {
    type Deferred = ();

    fn clock(&self) -> &dyn Clock {
        self
    }

    fn postpone(&self) -> bool {
        false
    }

    fn resume(self: &Arc<Self>) {}
    fn run(self: &Arc<Self>, (): ()) {}
    fn broken(&self) {}

    fn wake_at(self: &Arc<Self>, _: usize, deadline: Instant) {
        self.timers.lock().push(deadline);
    }
}

#[test]
fn a_thread_leaves_a_busy_machine_and_timers_finish_its_work() {
    let driver = Driver::new(Echo, 0, DriverLimits::PRODUCTION);
    let busy = Arc::new(Busy { driver, batches: Mutex::default(), timers: Mutex::default() });
    busy.driver.post(&busy, 1);
    assert!(busy.now() < Instant::ZERO + 2 * TURN_MAX, "the thread stayed until {:?}", busy.now());
    let next_timer = || busy.timers.lock().pop();
    while let Some(due) = next_timer() {
        assert!(due <= busy.now(), "the machine waits for a timer");
        busy.driver.tick(&busy, due);
    }
    assert_eq!(*busy.batches.lock(), BUSY_BATCHES);
}

#[test]
fn an_event_posted_during_another_panic_does_not_break_the_node() {
    struct PostsOnDrop<'a>(&'a Driver<Brittle>, &'a Arc<Stage>);

    impl Drop for PostsOnDrop<'_> {
        fn drop(&mut self) {
            self.0.post(self.1, false);
        }
    }

    let clock = gritmesh_runtime::tokio::SystemClock::start();
    let stage = Arc::new(Stage { broken: AtomicBool::new(false), clock });
    let driver = Driver::new(Brittle, 0, DriverLimits::PRODUCTION);
    let application = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        let _guard = PostsOnDrop(&driver, &stage);
        panic!("on purpose");
    }));
    assert!(application.is_err());
    assert!(!stage.broken.load(Ordering::Relaxed));
}

#[test]
fn a_machine_that_panics_is_reported() {
    let clock = gritmesh_runtime::tokio::SystemClock::start();
    let stage = Arc::new(Stage { broken: AtomicBool::new(false), clock });
    let driver = Driver::new(Brittle, 0, DriverLimits::PRODUCTION);
    driver.post(&stage, false);
    assert!(!stage.broken.load(Ordering::Relaxed));
    let posted = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| driver.post(&stage, true)));
    assert!(posted.is_err());
    assert!(stage.broken.load(Ordering::Relaxed));
}
