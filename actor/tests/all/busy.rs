//! Calls to a busy actor: order, limits and deadlines.

use std::time::Duration;

use gritmesh_actor::{ActivationPhase, CallError};
use gritmesh_runtime::FailureCode;

use crate::probe::{CAPACITY, Probe, ids, world};

const MS: Duration = Duration::from_millis(1);

fn is_unknown<T, E>(outcome: &Option<Result<T, CallError<E>>>) -> bool {
    matches!(outcome, Some(Err(CallError::Unknown { .. })))
}

fn is_not_delivered<T, E>(outcome: &Option<Result<T, CallError<E>>>) -> bool {
    matches!(outcome, Some(Err(CallError::NotDelivered { .. })))
}

#[test]
fn waiting_calls_run_in_order() {
    let (world, host) = world();
    let waiting: Vec<_> = (0..=CAPACITY as u64)
        .map(|number| {
            let probe = host.actor::<Probe>("a");
            world.begin(async move { probe.slow(number, 10).await })
        })
        .collect();
    assert_eq!(host.activation("probe/a").unwrap().status().queued, CAPACITY);
    world.advance(10 * MS);
    assert_eq!(host.activation("probe/a").unwrap().status().queued, CAPACITY - 1);
    world.advance(100 * MS);
    for (number, waiting) in waiting.iter().enumerate() {
        assert_eq!(waiting.take(), Some(Ok(number as u64)));
    }
    let probe = host.actor::<Probe>("a");
    assert_eq!(world.block_on(async move { probe.seen().await }).unwrap(), [0, 1, 2, 3, 4]);
    assert_eq!(world.spawned(), 1, "one task ran all calls");
}

#[test]
fn a_full_mailbox_refuses_calls_with_a_retry_delay() {
    let (world, host) = world();
    for number in 0..=CAPACITY as u64 {
        let probe = host.actor::<Probe>("a");
        drop(world.begin(async move { probe.slow(number, 10).await }));
    }
    let probe = host.actor::<Probe>("a");
    let (called, sent) = world.block_on(async move { (probe.note(9).await, probe.note(9).send()) });
    for refused in [called, sent] {
        let Err(error) = refused else { panic!("a full mailbox must refuse the call") };
        assert!(error.is_not_executed());
        let CallError::Overloaded { detail, retry_after } = error else { panic!("{error}") };
        assert_eq!(detail, "the mailbox of probe/a is full: it takes 4 messages or 67108864 bytes");
        assert!(retry_after > Duration::ZERO);
    }
    world.advance(100 * MS);
    let probe = host.actor::<Probe>("a");
    assert_eq!(world.block_on(async move { probe.seen().await }).unwrap(), [0, 1, 2, 3, 4]);
}

#[test]
fn a_call_that_expires_in_the_mailbox_does_not_run() {
    let (world, host) = world();
    let (first, second) = (host.actor::<Probe>("a"), host.actor::<Probe>("a"));
    let running = world.begin(async move { first.slow(1, 100).await });
    let late = world.begin(async move { second.note(2).deadline(10 * MS).await });
    world.advance(9 * MS);
    assert!(late.take().is_none());
    world.advance(MS);
    assert!(is_not_delivered(&late.take()));
    world.advance(100 * MS);
    assert_eq!(running.take(), Some(Ok(1)));
    let probe = host.actor::<Probe>("a");
    assert_eq!(world.block_on(async move { probe.seen().await }).unwrap(), [1]);
}

#[test]
fn a_call_that_expires_while_its_handler_runs_has_an_unknown_outcome() {
    let (world, host) = world();
    let probe = host.actor::<Probe>("a");
    let late = world.begin(async move { probe.slow(1, 100).deadline(10 * MS).await });
    world.advance(10 * MS);
    assert!(is_unknown(&late.take()));
    let probe = host.actor::<Probe>("a");
    assert_eq!(
        world.block_on(async move { probe.seen().await }).unwrap(),
        [1],
        "the handler must finish despite the deadline"
    );
}

#[test]
fn calls_fail_after_the_deadline_of_the_calling_handler() {
    let (world, host) = world();
    let (other, probe) = (host.actor::<Probe>("b"), host.actor::<Probe>("a"));
    assert_eq!(world.block_on(async move { other.note(1).await }), Ok(()));
    let late = world.begin(async move { probe.note_later(2, 100, "b".into()).deadline(10 * MS).await });
    world.advance(100 * MS);
    assert!(is_unknown(&late.take()));
    let (other, probe) = (host.actor::<Probe>("b"), host.actor::<Probe>("a"));
    let seen = world.block_on(async move { (other.seen().await, probe.seen().await) });
    assert_eq!(seen, (Ok(vec![1]), Ok(vec![FailureCode::NotDelivered as u64])));
}

#[test]
fn a_later_call_with_an_earlier_deadline_expires_in_time() {
    let (world, host) = world();
    let call = |number, deadline: u32| {
        let probe = host.actor::<Probe>("a");
        world.begin(async move { probe.note(number).deadline(deadline * MS).await })
    };
    let probe = host.actor::<Probe>("a");
    let running = world.begin(async move { probe.slow(0, 1000).deadline(500 * MS).await });
    let (slow, fast, middle) = (call(1, 300), call(2, 20), call(3, 100));
    world.advance(20 * MS);
    assert!(is_not_delivered(&fast.take()));
    let fastest = call(4, 5);
    world.advance(5 * MS);
    assert!(is_not_delivered(&fastest.take()));
    assert!(middle.take().is_none());
    world.advance(75 * MS);
    assert!(is_not_delivered(&middle.take()));
    world.advance(200 * MS);
    assert!(is_not_delivered(&slow.take()));
    assert!(running.take().is_none());
    world.advance(200 * MS);
    assert!(is_unknown(&running.take()));
    // The actor's task has no deadline left to watch. It must still notice the deadline of the next call.
    let again = call(5, 50);
    world.advance(50 * MS);
    assert!(is_not_delivered(&again.take()));
    let probe = host.actor::<Probe>("a");
    assert_eq!(world.block_on(async move { probe.seen().await }).unwrap(), [0]);
}

#[test]
fn a_dropped_call_does_not_stop_its_handler() {
    let (world, host) = world();
    let probe = host.actor::<Probe>("a");
    let mut call = Box::pin(async move { probe.slow(1, 10).await });
    let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
    assert!(call.as_mut().poll(&mut cx).is_pending());
    let probe = host.actor::<Probe>("a");
    let mut queued = Box::pin(async move { probe.slow(2, 10).await });
    assert!(queued.as_mut().poll(&mut cx).is_pending());
    drop((call, queued));
    world.advance(100 * MS);
    let probe = host.actor::<Probe>("a");
    assert_eq!(world.block_on(async move { probe.seen().await }).unwrap(), [1, 2]);
}

#[test]
fn a_failed_load_fails_the_waiting_calls_and_the_next_call_tries_again() {
    let (world, host) = world();
    let probe = host.actor::<Probe>(ids::MOODY);
    let refused = world.block_on(async move { probe.note(1).await });
    let Err(CallError::Refused { code, detail }) = refused else { panic!("{refused:?}") };
    assert_eq!(code, FailureCode::ActivationFailed);
    assert_eq!(detail, "probe/moody could not be activated: not today");
    assert!(host.activation("probe/moody").is_none());
    let probe = host.actor::<Probe>(ids::MOODY);
    assert_eq!(world.block_on(async move { probe.note(1).await }), Ok(()));

    host.here.store(false, std::sync::atomic::Ordering::Relaxed);
    let waiting: Vec<_> = (0..3)
        .map(|number| {
            let probe = host.actor::<Probe>(ids::UNLOADABLE);
            world.begin(async move { probe.note(number).await })
        })
        .collect();
    for waiting in waiting {
        assert!(matches!(waiting.take(), Some(Err(CallError::Refused { .. }))));
    }
}

#[test]
fn calls_wait_while_the_actor_is_loaded() {
    let (world, host) = world();
    let call = |number, deadline: u32| {
        let probe = host.actor::<Probe>(ids::SLOW_START);
        world.begin(async move { probe.note(number).deadline(deadline * MS).await })
    };
    let (patient, impatient, other) = (call(1, 2000), call(2, 500), call(3, 2000));
    assert_eq!(host.activation("probe/slow_start").unwrap().status().phase, ActivationPhase::Busy);
    world.advance(500 * MS);
    assert!(is_not_delivered(&impatient.take()));
    world.advance(500 * MS);
    assert_eq!((patient.take(), other.take()), (Some(Ok(())), Some(Ok(()))));
    assert_eq!(host.activation("probe/slow_start").unwrap().status().phase, ActivationPhase::Idle);
}

#[test]
fn a_call_of_an_unregistered_type_is_refused() {
    let world = crate::virtual_time::World::default();
    let host = crate::host::LocalHost::new(world.clone(), world.clone(), gritmesh_actor::Registry::new());
    let probe = host.actor::<Probe>("a");
    let refused = world.block_on(async move { probe.seen().await });
    let Err(error) = refused else { panic!("no type is registered, so the call must fail") };
    assert_eq!(error.code(), FailureCode::UnknownType);
}
