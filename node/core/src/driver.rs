//! The driver: runs a machine on the thread that brings it an event.
//!
//! **Problem.** A machine must handle one event at a time. A dedicated task with a queue would ensure that,
//! but then every call would switch to that task and back, and waking a sleeping core costs more than all the
//! work of a call.
//!
//! **Design.** A thread that posts an event while the machine is idle runs the machine itself. If another thread
//! is running it, the event goes to the inbox, and that thread handles it in its next batch. An idle node answers
//! without a thread switch, and a busy one batches automatically.
//!
//! ```text
//!   post ─► inbox ─► batch ─► handle … flush ─► effects ─► persist ─► then send, answer, run
//!             ▲                                                          │
//!             └────────────────────── events ◄───────────────────────────┘
//! ```
//!
//! [`Driver::run_batch`] alone defines the order that makes crashes safe: records that must be durable are
//! passed to the disk before anything of the same batch is sent. A machine that must not send before a record
//! is durable waits for the event that reports the end of the write.
//!
//! A thread locks one machine at a time. If an effect posts an event to a second machine, that machine runs after
//! the current batch. Otherwise it would start its handlers while the first machine is still locked.
//!
//! **Deliberately absent.** No handler runs while the machine is locked. Effects that start handlers are
//! performed after its release. Only the serialization of an application's messages and answers runs under the lock.

mod holder;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::sync::Arc;

use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{Clock, Instant};

use self::holder::Holder;
use crate::limits::DriverLimits;
use crate::machine::{Effects, Machine};

/// The interface between the drivers of all machines and their node: a clock, timers and deferred work.
pub(crate) trait Performer: Send + Sync {
    /// Work that waits until the machine is unlocked, such as starting handlers.
    type Deferred;

    /// The clock of the machines.
    fn clock(&self) -> &dyn Clock;

    /// Performs deferred work.
    fn run(self: &Arc<Self>, deferred: Self::Deferred);

    /// Calls [`Driver::postpone`] for all machines. Returns whether this thread has locked one of them.
    fn postpone(&self) -> bool;

    /// Calls [`Driver::resume`] for all machines.
    fn resume(self: &Arc<Self>);

    /// Handles a panic of a machine. Its state can no longer be trusted, so the node must stop.
    fn broken(&self);

    /// Calls [`Driver::tick`] at `deadline`.
    fn wake_at(self: &Arc<Self>, machine_id: usize, deadline: Instant);
}

/// Performs the effects of a machine.
pub(crate) trait Perform<M: Machine>: Performer {
    /// Starts to write records that must be durable.
    fn persist(&self, write: M::Persist);

    /// Performs an effect, or adds it to `deferred` if it must wait until the machine is released.
    fn perform(&self, effect: M::Effect, deferred: &mut Vec<Self::Deferred>);
}

/// A machine with its inbox.
pub(crate) struct Driver<M: Machine> {
    inbox: Mutex<Inbox<M::Event>>,
    machine: Mutex<Locked<M>>,
    holder: Holder,
    /// Identifies the machine when one of its timers fires.
    machine_id: usize,
    limits: DriverLimits,
}

/// Calls [`Performer::broken`] if the machine panics while it handles a batch of events.
struct PanicGuard<'a, P: Performer>(&'a P);

impl<P: Performer> Drop for PanicGuard<'_, P> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.broken();
        }
    }
}

struct Inbox<E> {
    events: Vec<E>,
    running: bool,
    /// When each pending timer fires, sorted from latest to earliest. Timers cannot be cancelled, so a timer for a late
    /// deadline stays pending while earlier timers fire. Without this list, the driver would set another timer for that
    /// late deadline each time an earlier timer fires.
    armed: Vec<Instant>,
}

struct Locked<M: Machine> {
    machine: M,
    effects: Effects<M::Persist, M::Effect>,
    batch: Vec<M::Event>,
}

impl<M: Machine> Driver<M> {
    pub(crate) const fn new(machine: M, machine_id: usize, limits: DriverLimits) -> Self {
        Self {
            inbox: Mutex::new(Inbox { events: Vec::new(), running: false, armed: Vec::new() }),
            machine: Mutex::new(Locked { machine, effects: Effects::new(), batch: Vec::new() }),
            holder: Holder::new(),
            machine_id,
            limits,
        }
    }

    /// Posts one event, and runs the machine if no other thread does.
    pub(crate) fn post<P: Perform<M>>(&self, performer: &Arc<P>, event: M::Event) {
        self.post_all(performer, std::iter::once(event));
    }

    /// Posts several events together, and runs the machine if no other thread does.
    pub(crate) fn post_all<P: Perform<M>>(
        &self,
        performer: &Arc<P>,
        events: impl IntoIterator<Item = M::Event>,
    ) {
        {
            let mut inbox = self.inbox.lock();
            inbox.events.extend(events);
            if inbox.running || inbox.events.is_empty() || performer.postpone() {
                return;
            }
            inbox.running = true;
        }
        self.drive(performer);
    }

    /// Returns whether this thread is handling a batch of this machine. If so, the thread postpones other machines: it
    /// runs them with [`Performer::resume`] after it has unlocked this one.
    pub(crate) fn postpone(&self) -> bool {
        self.holder.postpone()
    }

    /// Runs the machine if it has events, and no other thread runs it.
    pub(crate) fn resume<P: Perform<M>>(&self, performer: &Arc<P>) {
        self.post_all(performer, None);
    }

    /// Handles the timer for `due`, which has fired.
    pub(crate) fn tick<P: Perform<M>>(&self, performer: &Arc<P>, due: Instant) {
        {
            let mut inbox = self.inbox.lock();
            inbox.armed.retain(|at| *at != due);
        }
        self.post(performer, M::tick());
    }

    /// Reads the machine's state between two batches.
    pub(crate) fn peek<R>(&self, look: impl FnOnce(&M) -> R) -> R {
        look(&self.machine.lock().machine)
    }

    /// The number of events in the inbox.
    pub(crate) fn waiting(&self) -> usize {
        self.inbox.lock().events.len()
    }

    fn drive<P: Perform<M>>(&self, performer: &Arc<P>) {
        let mut deferred = Vec::new();
        loop {
            while deferred.len() < self.limits.deferred {
                if !self.run_batch(performer, &mut deferred) {
                    deferred.into_iter().for_each(|task| performer.run(task));
                    return;
                }
            }
            // Handlers must not run while the machine is locked, so the driver releases the machine before it
            // starts them.
            self.inbox.lock().running = false;
            deferred.drain(..).for_each(|task| performer.run(task));
            let mut inbox = self.inbox.lock();
            if inbox.running || inbox.events.is_empty() {
                return;
            }
            inbox.running = true;
        }
    }

    /// Handles one batch of events. If the inbox is empty, releases the machine and returns false.
    fn run_batch<P: Perform<M>>(&self, performer: &Arc<P>, deferred: &mut Vec<P::Deferred>) -> bool {
        let _guard = PanicGuard(&**performer);
        let mut locked = self.machine.lock();
        let Locked { machine, effects, batch } = &mut *locked;
        {
            let mut inbox = self.inbox.lock();
            if inbox.events.is_empty() {
                inbox.running = false;
                return false;
            }
            match inbox.events.len() {
                waiting if waiting <= self.limits.batch_events => std::mem::swap(&mut inbox.events, batch),
                _ => batch.extend(inbox.events.drain(..self.limits.batch_events)),
            }
        }
        let now = performer.clock().now();
        let has_postponed = self.holder.hold(|| {
            for event in batch.drain(..) {
                machine.handle(now, event, effects);
            }
            machine.flush(now, effects);
            effects.take_for_disk().for_each(|write| performer.persist(write));
            for effect in effects.take_others() {
                performer.perform(effect, deferred);
            }
        });
        let deadline = machine.next_deadline();
        drop(locked);
        self.arm(performer, deadline);
        if has_postponed {
            performer.resume();
        }
        true
    }

    fn arm<P: Perform<M>>(&self, performer: &Arc<P>, deadline: Option<Instant>) {
        let Some(deadline) = deadline else { return };
        {
            let mut inbox = self.inbox.lock();
            if inbox.armed.last().is_some_and(|earliest| deadline >= *earliest) {
                return;
            }
            inbox.armed.push(deadline);
        }
        performer.wake_at(self.machine_id, deadline);
    }
}

impl<M: Machine> std::fmt::Debug for Driver<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Driver").field("waiting", &self.waiting()).finish_non_exhaustive()
    }
}

#[cfg(test)]
#[cfg(feature = "shuttle")]
mod interleavings;

#[cfg(test)]
mod tests {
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
}
