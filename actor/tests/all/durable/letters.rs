//! Messages that become dead letters, and messages that must wait because the actor has no room for another letter.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use gritmesh_actor::{InvocationSource, SENDS_PER_STEP_MAX, take_replay_mark};
use gritmesh_runtime::{Failure, FailureCode};

use super::ledger::{Ledger, message, submit, taken, tried, world};
use crate::host::LocalHost;

/// A message from a client, which its handler has refused `refusals` times.
fn outside(key: &str, refusals: u32) -> InvocationSource {
    let (name, key) = (format!("1{key}").into(), key.as_bytes().into());
    InvocationSource::Outside { name, key, request: None, refusals, principal: None }
}

/// Delivers `take` or `take_later` from a client. Returns the answer, and whether it is recorded.
fn deliver(
    host: &Arc<LocalHost>,
    method: &'static str,
    (key, refusals): (&str, u32),
) -> (Result<Vec<u8>, Failure>, bool) {
    let mut answer = submit(host, "ledger/a", method, &(5u64,), outside(key, refusals));
    let mut answer = taken(&mut answer).expect("the step is committed at once");
    let is_recorded = take_replay_mark(&mut answer);
    (answer, is_recorded)
}

#[test]
fn a_message_from_outside_is_retried_like_one_of_an_actor() {
    let (world, host) = world();
    let refused = |refusals| {
        let (answer, is_recorded) = deliver(&host, "take_later", ("k", refusals));
        (answer.unwrap_err().code, is_recorded)
    };
    for refusals in 0..2 {
        assert_eq!(refused(refusals), (FailureCode::ActorError, false));
    }
    assert_eq!(host.store().steps("ledger/a"), 0, "a refused message makes no step");
    assert_eq!(refused(2), (FailureCode::ActorError, true));
    let step = host.store().committed("ledger/a").steps[0].clone();
    assert!(step.dead_letter.is_some() && matches!(step.answer, Some(Err(_))));
    assert_eq!(refused(0), (FailureCode::ActorError, true), "the refusal is recorded under the key");
    assert_eq!(host.store().steps("ledger/a"), 1);

    assert_eq!(deliver(&host, "take", ("accepted", 0)), (Ok(vec![]), false));
    assert!(host.store().committed("ledger/a").steps[1].dead_letter.is_none());
    let ledger = host.actor::<Ledger>("a");
    world.block_on(async move { ledger.add(5).await }).unwrap();
    assert_eq!(deliver(&host, "take_later", ("late", 1)), (Ok(vec![]), false));
}

#[test]
fn a_message_waits_while_there_is_no_room_for_its_letter() {
    let (_, host) = world();
    let deliver = || taken(&mut submit(&host, "ledger/a", "take_later", &(5u64,), tried(1, 2))).unwrap();
    host.store().fill_letters(true);
    assert_eq!(deliver().unwrap_err().code, FailureCode::Overloaded);
    let mut behind = submit(&host, "ledger/a", "add", &(1u64,), message(2));
    assert_eq!(taken(&mut behind).unwrap().unwrap_err().code, FailureCode::OutOfOrder, "the order is kept");
    assert_eq!(host.store().steps("ledger/a"), 0);
    host.store().fill_letters(false);
    assert_eq!(deliver(), Ok(vec![]));
    assert!(host.store().committed("ledger/a").steps[0].dead_letter.is_some());
}

#[test]
fn a_message_whose_handler_exceeds_a_limit_becomes_a_dead_letter() {
    let (_, host) = world();
    let times = SENDS_PER_STEP_MAX as u64;
    let mut delivered = submit(&host, "ledger/a", "tell", &(times, "b"), message(1));
    assert_eq!(taken(&mut delivered), Some(Ok(vec![])));
    let letter = host.store().committed("ledger/a").steps[0].dead_letter.clone();
    assert_eq!(letter.map(|failure| failure.code), Some(FailureCode::TooLarge));
    assert!(host.store().take_outbox().is_empty());
}

#[test]
fn a_skipped_message_becomes_a_dead_letter_and_does_not_run() {
    let (_, host) = world();
    let mut panicked = submit(&host, "ledger/a", "boom", &(1u64,), message(1));
    assert_eq!(taken(&mut panicked).unwrap().unwrap_err().code, FailureCode::Panicked);
    host.skips_all.store(true, Ordering::Relaxed);
    host.store().fill_letters(true);
    let mut waits = submit(&host, "ledger/a", "boom", &(1u64,), message(1));
    assert_eq!(taken(&mut waits).unwrap().unwrap_err().code, FailureCode::Overloaded);
    host.store().fill_letters(false);
    let mut skipped = submit(&host, "ledger/a", "boom", &(1u64,), message(1));
    assert_eq!(taken(&mut skipped), Some(Ok(vec![])));
    assert_eq!(host.panics.lock().unwrap().len(), 1, "the handler did not run again");
    let step = host.store().committed("ledger/a").steps[0].clone();
    assert_eq!(step.dead_letter.map(|failure| failure.code), Some(FailureCode::NotDelivered));
    let InvocationSource::Message { arguments, .. } = step.origin else { panic!("{:?}", step.origin) };
    assert_eq!(arguments.as_deref(), Some(&[0x91, 1][..]));
    // A caller waits for its answer, so its call is not skipped.
    let mut call = submit(&host, "ledger/a", "add", &(1u64,), InvocationSource::Call);
    assert!(taken(&mut call).unwrap().is_ok());
}
