//! The driver: runs a machine on the thread that brings it an event.
//!
//! **Problem.** A machine must handle one event at a time. A dedicated task with a queue would ensure that,
//! but then every call would switch to that task and back, and waking a sleeping core costs more than all the
//! work of a call.
//!
//! **Design.** A thread that posts an event while the machine is idle runs the machine itself. If another thread
//! is running it, the event goes to the inbox, and that thread handles it in its next batch. An idle node answers
//! without a thread switch, and a busy one batches automatically. After [`TURN_MAX`], the thread returns to its own
//! work and leaves the machine to the next thread that posts an event, or to a timer.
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
use std::time::Duration;

use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{Clock, Instant};

use self::holder::Holder;
use crate::limits::DriverLimits;
use crate::machine::{Effects, Machine};

/// How long one thread runs a machine while other threads keep its inbox filled. The thread's own work waits
/// meanwhile, and for a thread of the disk that work is every commit of the node.
const TURN_MAX: Duration = Duration::from_millis(10);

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
struct PanicGuard<'a, P: Performer> {
    performer: &'a P,
    /// An application's destructor may send a message while its own panic unwinds. That does not harm the machine.
    was_panicking: bool,
}

impl<P: Performer> Drop for PanicGuard<'_, P> {
    fn drop(&mut self) {
        if std::thread::panicking() && !self.was_panicking {
            self.performer.broken();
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

    /// The due time of the earliest timer that the driver counts on.
    #[cfg(any(test, feature = "worlds"))]
    pub(crate) fn next_timer(&self) -> Option<Instant> {
        self.inbox.lock().armed.last().copied()
    }

    /// Returns the events that `act` posts. The machine never gets them.
    #[cfg(any(test, feature = "worlds"))]
    pub(crate) fn intercept(&self, act: impl FnOnce()) -> Vec<M::Event> {
        let earlier = self.waiting();
        let was_running = std::mem::replace(&mut self.inbox.lock().running, true);
        act();
        let mut inbox = self.inbox.lock();
        inbox.running = was_running;
        inbox.events.split_off(earlier)
    }

    /// The number of events in the inbox.
    pub(crate) fn waiting(&self) -> usize {
        self.inbox.lock().events.len()
    }

    fn drive<P: Perform<M>>(&self, performer: &Arc<P>) {
        let (mut deferred, mut turn_end) = (Vec::new(), None);
        while let Some(now) = self.run_batch(performer, &mut deferred) {
            if now > *turn_end.get_or_insert(now + TURN_MAX) {
                self.inbox.lock().running = false;
                // The timer runs the machine if no other thread posts an event.
                self.arm(performer, Some(now));
                break;
            }
            if deferred.len() < self.limits.deferred {
                continue;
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
        deferred.into_iter().for_each(|task| performer.run(task));
    }

    /// Handles one batch of events, and returns when it began. If the inbox is empty, releases the machine and
    /// returns `None`.
    fn run_batch<P: Perform<M>>(
        &self,
        performer: &Arc<P>,
        deferred: &mut Vec<P::Deferred>,
    ) -> Option<Instant> {
        let _guard = PanicGuard { performer: &**performer, was_panicking: std::thread::panicking() };
        let mut locked = self.machine.lock();
        let Locked { machine, effects, batch } = &mut *locked;
        {
            let mut inbox = self.inbox.lock();
            if inbox.events.is_empty() {
                inbox.running = false;
                return None;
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
        Some(now)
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
mod tests;
