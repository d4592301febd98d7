//! Runs the driver on several threads in thousands of interleavings. Checks that no event is lost, and that no event is
//! stuck in the inbox until the next event arrives.
//!
//! `cargo nextest run -p gritmesh-core --features shuttle interleavings`

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{Clock, Instant, UnixTime};
use shuttle::{check_random, thread};

use super::{Driver, Perform, Performer};
use crate::limits::DriverLimits;
use crate::machine::{Effects, Machine};

const ORDERS: usize = 3_000;
const POSTERS: u64 = 3;
const EVENTS_EACH: u64 = 2;

/// The handler that event `n` starts posts the event `n + FOLLOWS`.
const FOLLOWS: u64 = 1_000;

/// A machine that records its events and starts a handler for each. An event whose number ends in 1 sets a
/// timer.
#[derive(Default)]
struct Notes {
    handled: Vec<u64>,
    wanted: BTreeSet<Instant>,
}

#[derive(Clone, Copy)]
enum Event {
    Post(u64),
    Tick,
}

impl Machine for Notes {
    type Event = Event;
    type Persist = ();
    type Effect = u64;

    fn handle(&mut self, _: Instant, event: Event, out: &mut Effects<(), u64>) {
        match event {
            Event::Post(number) => {
                self.handled.push(number);
                self.wanted.extend((number % 10 == 1).then_some(Instant::from_nanos(number)));
                out.push(number);
            }
            Event::Tick => drop(self.wanted.pop_first()),
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        self.wanted.first().copied()
    }

    fn tick() -> Event {
        Event::Tick
    }
}

struct Stage {
    driver: OnceLock<Driver<Notes>>,
    ran: Mutex<Vec<u64>>,
    /// Timers that have not fired.
    timers: Mutex<Vec<Instant>>,
}

impl Stage {
    fn driver(&self) -> &Driver<Notes> {
        self.driver.get().expect("the driver is set when the stage is created")
    }
}

impl Perform<Notes> for Stage {
    fn persist(&self, (): ()) {}

    fn perform(&self, number: u64, deferred: &mut Vec<u64>) {
        deferred.push(number);
    }
}

/// Time stands still, so that a schedule can be replayed.
impl Clock for Stage {
    fn now(&self) -> Instant {
        Instant::ZERO
    }

    fn unix_time(&self) -> UnixTime {
        UnixTime(0)
    }
}

impl Performer for Stage {
    type Deferred = u64;

    fn clock(&self) -> &dyn Clock {
        self
    }

    fn run(self: &Arc<Self>, number: u64) {
        self.ran.lock().push(number);
        if number < FOLLOWS {
            self.driver().post(self, Event::Post(number + FOLLOWS));
        }
    }

    fn postpone(&self) -> bool {
        false
    }

    fn resume(self: &Arc<Self>) {}

    fn broken(&self) {}

    fn wake_at(self: &Arc<Self>, _: usize, deadline: Instant) {
        self.timers.lock().push(deadline);
    }
}

fn stage(limits: DriverLimits) -> Arc<Stage> {
    let driver = OnceLock::from(Driver::new(Notes::default(), 0, limits));
    Arc::new(Stage { driver, ran: Mutex::default(), timers: Mutex::default() })
}

fn post_from_all_sides(limits: DriverLimits) {
    let stage = stage(limits);
    let posters: Vec<_> = (0..POSTERS)
        .map(|poster| {
            let stage = Arc::clone(&stage);
            thread::spawn(move || {
                for event in 0..EVENTS_EACH {
                    stage.driver().post(&stage, Event::Post(10 * poster + event));
                }
            })
        })
        .collect();
    let timer = {
        let stage = Arc::clone(&stage);
        thread::spawn(move || {
            let due = stage.timers.lock().pop();
            due.into_iter().for_each(|due| stage.driver().tick(&stage, due));
        })
    };
    posters.into_iter().chain([timer]).for_each(|thread| thread.join().expect("nothing panics"));

    let posted = (0..POSTERS).flat_map(|poster| (0..EVENTS_EACH).map(move |event| 10 * poster + event));
    let expected: BTreeSet<u64> = posted.flat_map(|number| [number, number + FOLLOWS]).collect();
    let handled = stage.driver().peek(|notes| notes.handled.clone());
    assert_eq!((stage.driver().waiting(), handled.len()), (0, expected.len()), "{handled:?}");
    assert_eq!(handled.iter().copied().collect::<BTreeSet<_>>(), expected);
    assert_eq!(stage.ran.lock().iter().copied().collect::<BTreeSet<_>>(), expected);
    for poster in 0..POSTERS {
        let own: Vec<u64> = handled.iter().copied().filter(|number| number / 10 == poster).collect();
        assert!(own.is_sorted(), "the events of one thread are handled in their order: {own:?}");
    }
    if let Some(deadline) = stage.driver().peek(Machine::next_deadline) {
        let timers = stage.timers.lock();
        assert!(timers.iter().any(|due| *due <= deadline), "no timer wakes the machine at {deadline:?}");
    }
}

/// This test fails if [`Driver::drive`] does not check the inbox again after it has run handlers.
#[test]
fn no_event_is_lost_if_the_machine_is_released_for_every_handler() {
    check_random(|| post_from_all_sides(DriverLimits { batch_events: 1, deferred: 1 }), ORDERS);
}

/// This test fails if [`Driver::tick`] does not remove its timer from the list.
#[test]
fn no_event_is_lost_in_large_batches() {
    check_random(|| post_from_all_sides(DriverLimits::PRODUCTION), ORDERS);
}
