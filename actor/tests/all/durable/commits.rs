//! An answer waits for the commit of its step. The next call runs without waiting for that answer.

use std::time::Duration;

use gritmesh_actor::{ActorLimits, CallError, DELETE, InvocationSource, MIGRATE, Registry, codec};
use gritmesh_runtime::FailureCode;

use super::ledger::{Ledger, Refused, message, submit, taken, world};
use crate::host::LocalHost;
use crate::virtual_time::World;

const MS: Duration = Duration::from_millis(1);

#[test]
fn an_answer_is_not_sent_before_its_commit() {
    let (world, host) = world();
    host.store().hold();
    let ledger = host.actor::<Ledger>("a");
    let typed = world.begin(async move { ledger.add(5).await });
    let mut wire = submit(&host, "ledger/a", "add", &(6u64,), InvocationSource::Call);
    let mut one_way = submit(&host, "ledger/a", "add", &(0u64,), InvocationSource::Call);
    world.settle();
    assert_eq!(typed.take(), None);
    assert_eq!((taken(&mut wire), taken(&mut one_way)), (None, None));
    assert_eq!(host.store().committed("ledger/a").steps.len(), 0);
    host.store().release();
    world.settle();
    assert_eq!(typed.take(), Some(Ok(5)));
    assert_eq!(taken(&mut wire), None);
    host.store().release();
    assert_eq!(taken(&mut wire), Some(Ok(codec::encode(&11u64).unwrap())));
    // This call changed nothing, so it waited only for the step before it.
    assert_eq!(taken(&mut one_way), Some(Ok(codec::encode(&11u64).unwrap())));
    assert_eq!(host.store().committed("ledger/a").steps.len(), 2);
    assert_eq!(
        world.spawned(),
        1,
        "one task watches all deadlines, and calls ran on the stacks of their callers"
    );
}

#[test]
fn steps_follow_each_other_on_uncommitted_state() {
    let (world, host) = world();
    host.store().hold();
    let calls: Vec<_> = (1..=3)
        .map(|number| {
            let ledger = host.actor::<Ledger>("a");
            world.begin(async move { ledger.add(number).await })
        })
        .collect();
    assert_eq!(host.store().steps("ledger/a"), 3);
    assert_eq!(host.activation("ledger/a").unwrap().status().outstanding, 3);
    for (call, total) in calls.iter().zip([1, 3, 6]) {
        assert_eq!(call.take(), None);
        host.store().release();
        world.settle();
        assert_eq!(call.take(), Some(Ok(total)));
    }
    assert_eq!(host.activation("ledger/a").unwrap().status().outstanding, 0);
}

#[test]
fn a_query_makes_no_step_and_waits_for_earlier_steps() {
    let (world, host) = world();
    let ledger = host.actor::<Ledger>("a");
    assert_eq!(world.block_on(async move { ledger.total().await }), Ok(0));
    host.store().hold();
    let ledger = host.actor::<Ledger>("a");
    let add = world.begin(async move { ledger.add(5).await });
    let ledger = host.actor::<Ledger>("a");
    let query = world.begin(async move { ledger.total().await });
    assert_eq!((add.take(), query.take()), (None, None));
    host.store().release();
    world.settle();
    assert_eq!((add.take(), query.take()), (Some(Ok(5)), Some(Ok(5))));
    assert_eq!(host.store().steps("ledger/a"), 1);
}

#[test]
fn a_handler_that_changes_nothing_makes_no_step() {
    let (world, host) = world();
    let ledger = host.actor::<Ledger>("a");
    let answers =
        world.block_on(async move { (ledger.idle().await, ledger.add(0).await, ledger.add(1).await) });
    assert_eq!(answers, (Ok(0), Ok(0), Ok(1)));
    let ledger = host.actor::<Ledger>("a");
    assert_eq!(world.block_on(async move { (ledger.idle().await, ledger.add(0).await) }), (Ok(1), Ok(1)));
    assert_eq!(host.store().steps("ledger/a"), 1);
}

#[test]
fn a_refusal_rolls_the_state_back_and_waits_for_earlier_steps() {
    let (world, host) = world();
    let ledger = host.actor::<Ledger>("a");
    world.block_on(async move { ledger.add(5).await }).unwrap();
    host.store().hold();
    let ledger = host.actor::<Ledger>("a");
    let first = world.begin(async move { ledger.take(1).await });
    let ledger = host.actor::<Ledger>("a");
    let refused = world.begin(async move { ledger.take(100).await });
    assert_eq!((first.take(), refused.take()), (None, None));
    host.store().release();
    world.settle();
    assert_eq!(first.take(), Some(Ok(4)));
    assert_eq!(refused.take(), Some(Err(CallError::Failed(Refused::Poor { total: 4 }))));
    let ledger = host.actor::<Ledger>("a");
    let state = world.block_on(async move {
        (ledger.total().await, ledger.entry("take".into()).await, ledger.lines().await, ledger.turns().await)
    });
    // Fields that are not stored are reset, too. They get their default values.
    assert_eq!(state, (Ok(4), Ok(Some(1)), Ok(vec!["take".to_owned()]), Ok(0)));
    assert_eq!(host.store().steps("ledger/a"), 2);
}

#[test]
fn a_panic_rolls_the_state_back_to_the_newest_step() {
    let (world, host) = world();
    host.store().hold();
    let ledger = host.actor::<Ledger>("a");
    let first = world.begin(async move { ledger.add(5).await });
    let ledger = host.actor::<Ledger>("a");
    let slow = world.begin(async move { ledger.slow(1, 10).await });
    let ledger = host.actor::<Ledger>("a");
    let panics = world.begin(async move { ledger.boom(100).await });
    let ledger = host.actor::<Ledger>("a");
    let next = world.begin(async move { ledger.add(1).await });
    world.advance(10 * MS);
    assert_eq!(
        panics.take(),
        Some(Err(CallError::Panicked { detail: "a bug".into() })),
        "the answer reveals no uncommitted state, so it does not wait for a commit"
    );
    assert_eq!(*host.panics.lock().unwrap(), ["ledger/a: a bug"]);
    (0..3).for_each(|_| host.store().release());
    world.settle();
    assert_eq!((first.take(), slow.take(), next.take()), (Some(Ok(5)), Some(Ok(6)), Some(Ok(7))));
}

#[test]
fn a_call_that_expires_during_the_commit_has_an_unknown_outcome() {
    let (world, host) = world();
    host.store().hold();
    let call = |deadline: u32| {
        let ledger = host.actor::<Ledger>("a");
        world.begin(async move { ledger.add(1).deadline(deadline * MS).await })
    };
    let (long, short) = (call(100), call(10));
    let mut wire = submit(&host, "ledger/a", "add", &(1u64,), InvocationSource::Call);
    world.advance(9 * MS);
    assert!(short.take().is_none());
    world.advance(MS);
    let Some(Err(CallError::Unknown { detail })) = short.take() else { panic!("the call must expire") };
    assert_eq!(detail, "the deadline passed while the step was being committed");
    host.store().release();
    world.settle();
    assert_eq!(long.take(), Some(Ok(1)));
    world.advance(30_000 * MS);
    assert_eq!(taken(&mut wire).unwrap().unwrap_err().code, FailureCode::Unknown);
    host.store().release();
    host.store().release();
    // All steps were committed.
    let ledger = host.actor::<Ledger>("a");
    assert_eq!(world.block_on(async move { ledger.total().await }), Ok(3));
    let later = call(5);
    world.advance(5 * MS);
    assert!(
        matches!(later.take(), Some(Err(CallError::Unknown { .. }))),
        "a new task must watch the new deadline"
    );
}

#[test]
fn the_number_of_pending_commits_is_limited() {
    let (world, host) = world();
    host.store().hold();
    let calls: Vec<_> = (0..1_000)
        .map(|_| {
            let ledger = host.actor::<Ledger>("a");
            world.begin(async move { ledger.add(1).await })
        })
        .collect();
    let call = |deadline: u32| {
        let ledger = host.actor::<Ledger>("a");
        world.begin(async move { ledger.add(1).deadline(deadline * MS).await })
    };
    let (patient, hasty) = (call(1000), call(10));
    assert_eq!(host.store().steps("ledger/a"), 1_000);
    world.advance(10 * MS);
    assert!(
        matches!(hasty.take(), Some(Err(CallError::NotDelivered { .. }))),
        "the call expired before it ran"
    );
    assert_eq!(host.store().steps("ledger/a"), 1_000);
    host.store().release();
    world.settle();
    assert_eq!(host.store().steps("ledger/a"), 1_001);
    (0..1_000).for_each(|_| host.store().release());
    world.settle();
    assert_eq!(patient.take(), Some(Ok(1_001)));
    assert!(calls.iter().zip(1..).all(|(call, total)| call.take() == Some(Ok(total))));
}

#[test]
fn after_a_process_was_suspended_expired_calls_do_not_run() {
    let (world, host) = world();
    host.store().hold();
    let call = |deadline: u32| {
        let ledger = host.actor::<Ledger>("a");
        world.begin(async move { ledger.add(1).deadline(deadline * MS).await })
    };
    let calls: Vec<_> = (0..1_000).map(|_| call(1_000)).collect();
    let late = call(10);
    world.stand_still(20 * MS);
    // The earlier step is committed before any task reads the clock.
    host.store().release();
    world.settle();
    assert!(
        matches!(late.take(), Some(Err(CallError::NotDelivered { .. }))),
        "the call expired before it ran"
    );
    assert_eq!(host.store().steps("ledger/a"), 1_000);
    assert_eq!(calls[0].take(), Some(Ok(1)));
}

#[test]
fn a_turn_without_a_handler_expires_while_it_waits_for_commits() {
    let turns =
        [(DELETE, InvocationSource::Call), (MIGRATE, InvocationSource::Call), ("unknown", message(1))];
    for (method, origin) in turns {
        for is_suspended in [false, true] {
            let (world, limits) =
                (World::default(), ActorLimits { outstanding: 1, ..ActorLimits::PRODUCTION });
            let registry = Registry::new().with::<Ledger>();
            let host = LocalHost::with_limits(world.clone(), world.clone(), registry, limits);
            host.attach_store();
            host.store().hold();
            let _pending = submit(&host, "ledger/a", "add", &(1u64,), InvocationSource::Call);
            let mut late = submit(&host, "ledger/a", method, &(), origin.clone());
            world.settle();
            if is_suspended {
                // The earlier step is committed before any task reads the clock.
                world.stand_still(host.default_deadline);
                host.store().release();
                world.settle();
            } else {
                world.advance(host.default_deadline);
            }
            let code = taken(&mut late).map(|answer| answer.map_err(|failure| failure.code));
            assert_eq!(code, Some(Err(FailureCode::NotDelivered)), "{method} {is_suspended}");
            if !is_suspended {
                host.store().release();
            }
            let ledger = host.actor::<Ledger>("a");
            assert_eq!(world.block_on(async move { ledger.total().await }), Ok(1));
        }
    }
}

#[test]
fn later_messages_wait_for_a_handler_that_waits() {
    let (world, host) = world();
    let ledger = host.actor::<Ledger>("a");
    let slow = world.begin(async move { ledger.slow(1, 10).await });
    let ledger = host.actor::<Ledger>("a");
    let late = world.begin(async move { ledger.slow(1, 10).deadline(15 * MS).await });
    let ledger = host.actor::<Ledger>("a");
    let next = world.begin(async move { ledger.add(1).await });
    world.advance(15 * MS);
    assert_eq!(slow.take(), Some(Ok(1)));
    assert!(
        matches!(late.take(), Some(Err(CallError::Unknown { .. }))),
        "the call expired while its handler was running"
    );
    world.advance(10 * MS);
    assert_eq!(next.take(), Some(Ok(3)), "the handler of the expired call has finished");
}
