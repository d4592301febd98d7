//! Actors on several threads, in thousands of random interleavings. The simulator cannot find these races,
//! because it has only one thread.
//!
//! `cargo nextest run -p gritmesh-actor --features shuttle interleavings`

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use gritmesh_actor::{ActorLimits, Registry, codec};
use gritmesh_runtime::{BoxFuture, Clock, FailureCode, Instant, Spawn, UnixTime};
use shuttle::{check_random, future, thread};

use crate::durable::ledger::Ledger;
use crate::host::LocalHost;
use crate::probe::Probe;

const RUNS: usize = 2_000;

/// The clock stands still, so no deadline passes.
struct StoppedClock;

impl Clock for StoppedClock {
    fn now(&self) -> Instant {
        Instant::ZERO
    }

    fn unix_time(&self) -> UnixTime {
        UnixTime(0)
    }
}

/// Spawns tasks on the scheduler that chooses the interleavings.
struct ShuttleSpawn;

impl Spawn for ShuttleSpawn {
    fn spawn(&self, task: BoxFuture<()>) {
        drop(future::spawn(task));
    }

    fn sleep_until(&self, _: Instant) -> BoxFuture<()> {
        Box::pin(std::future::pending())
    }

    fn poll_proceed(&self, _: &mut Context<'_>) -> Poll<()> {
        Poll::Ready(())
    }
}

/// A host with a store. A test can delay the store's commits.
fn host(limits: ActorLimits) -> Arc<LocalHost> {
    let mut registry = Registry::new();
    registry.register::<Ledger>().unwrap();
    registry.register::<Probe>().unwrap();
    let host = LocalHost::with_limits(StoppedClock, ShuttleSpawn, registry, limits);
    host.attach_store();
    host
}

fn committed(host: &LocalHost) -> u64 {
    let state = host.store().committed("ledger/one").state;
    state.map_or(0, |state| codec::decode::<Ledger>(&state).unwrap().total)
}

/// Calls `add` repeatedly, and returns how many of the calls succeeded.
fn add(host: &Arc<LocalHost>, times: u64) -> thread::JoinHandle<u64> {
    let ledger = host.actor::<Ledger>("one");
    thread::spawn(move || {
        let answers = (0..times).map(|_| future::block_on(async { ledger.add(1).await }));
        answers.map(|answer| u64::from(answer.is_ok())).sum()
    })
}

/// Races the last call against passivation, and an activation against a lookup. Every call must find an
/// activation that accepts it, and no two activations of the actor may run at once.
///
/// This test fails if an activation releases its lock before it leaves the directory (`Activation::retire`),
/// or if an activation does not reroute its queued calls.
#[test]
fn calls_that_race_with_passivation_run_once() {
    check_random(
        || {
            let host = host(ActorLimits::PRODUCTION);
            let callers = [add(&host, 2), add(&host, 2)];
            let closer = {
                let host = Arc::clone(&host);
                thread::spawn(move || {
                    for _ in 0..2 {
                        if let Some(activation) = host.activation("ledger/one") {
                            activation.close_if_unused(u32::MAX);
                        }
                        if let Some(activation) = host.activation("ledger/one") {
                            activation.close(None);
                        }
                    }
                })
            };
            let answered: u64 = callers.into_iter().map(|caller| caller.join().unwrap()).sum();
            closer.join().unwrap();
            assert_eq!((answered, committed(&host)), (4, 4));
            assert!(host.panics.lock().unwrap().is_empty());
        },
        RUNS,
    );
}

/// A refused step is rolled back before its caller gets the answer: the caller must then find the actor as it
/// was before the step.
///
/// This test fails if the commit answers the caller before it rolls the activation back
/// (`PendingReply::new`).
#[test]
fn a_caller_of_a_refused_step_finds_the_earlier_state() {
    check_random(
        || {
            let host = host(ActorLimits::PRODUCTION);
            host.store().hold();
            let disk = {
                let host = Arc::clone(&host);
                thread::spawn(move || {
                    while !host.store().is_pending() {
                        thread::yield_now();
                    }
                    host.store().refuse(FailureCode::NotDelivered);
                })
            };
            let ledger = host.actor::<Ledger>("one");
            let refused = future::block_on(async { ledger.add(5).await });
            assert_eq!(refused.unwrap_err().code(), FailureCode::NotDelivered);
            assert_eq!(future::block_on(async { ledger.total().await }).unwrap(), 0);
            disk.join().unwrap();
        },
        RUNS,
    );
}

/// A commit releases an answer on one thread while another thread rolls the actor back. A change must be in
/// the state if its call was answered with success, and must not be if it was refused.
///
/// Guards against a commit that answers before the rollback, and against an activation that still runs its
/// queued calls after the rollback.
#[test]
fn answers_released_during_a_rollback_match_the_committed_state() {
    check_random(
        || {
            let host = host(ActorLimits::PRODUCTION);
            host.store().hold();
            let callers = [add(&host, 1), add(&host, 1), add(&host, 1)];
            let disks = [true, false].map(|commits| {
                let host = Arc::clone(&host);
                thread::spawn(move || {
                    while !host.store().end_one(commits) {
                        thread::yield_now();
                    }
                })
            });
            disks.into_iter().for_each(|disk| disk.join().unwrap());
            let rest = {
                let host = Arc::clone(&host);
                thread::spawn(move || {
                    while host.seconds.load(Ordering::Relaxed) == 0 {
                        host.store().end_one(true);
                        thread::yield_now();
                    }
                })
            };
            let answered: u64 = callers.into_iter().map(|caller| caller.join().unwrap()).sum();
            let total = future::block_on(async { host.actor::<Ledger>("one").total().await }).unwrap();
            host.seconds.store(1, Ordering::Relaxed);
            rest.join().unwrap();
            assert_eq!((total, committed(&host)), (answered, answered));
        },
        RUNS,
    );
}

/// With a low limit of pending commits, a call waits for the commits before it. The last of these commits
/// wakes the call.
///
/// This test fails if `PendingCommits::is_full` does not check again after it has stored the waker.
#[test]
fn the_last_pending_commit_wakes_a_waiting_message() {
    check_random(
        || {
            let host = host(ActorLimits { outstanding: 1, ..ActorLimits::PRODUCTION });
            host.store().hold();
            let callers = [add(&host, 1), add(&host, 1), add(&host, 1)];
            for _ in 0..3 {
                while !host.store().end_one(true) {
                    thread::yield_now();
                }
            }
            let answered: u64 = callers.into_iter().map(|caller| caller.join().unwrap()).sum();
            assert_eq!((answered, committed(&host)), (3, 3));
        },
        RUNS,
    );
}
