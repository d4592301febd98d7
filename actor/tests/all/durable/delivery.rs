//! Calls with an idempotency key, messages and reminders. All of them may arrive more than once.

use std::time::Duration;

use gritmesh_actor::{CallError, InvocationSource, codec};
use gritmesh_runtime::FailureCode;

use super::ledger::{Ledger, Refused, keyed, message, submit, taken, tried, world};

#[test]
fn calls_with_the_same_key_run_once_and_get_the_same_answer() {
    let (world, host) = world();
    let call = |number| {
        let ledger = host.actor::<Ledger>("a");
        world.begin(async move { ledger.add(number).key("k").await })
    };
    host.store().hold();
    let (first, again) = (call(5), call(5));
    assert_eq!((first.take(), again.take()), (None, None), "the first answer is not committed");
    host.store().release();
    world.settle();
    assert_eq!((first.take(), again.take()), (Some(Ok(5)), Some(Ok(5))));
    let mut wire = submit(&host, "ledger/a", "add", &(5u64,), keyed("k"));
    assert_eq!(taken(&mut wire), Some(Ok(codec::encode(&5u64).unwrap())));
    assert_eq!(host.store().steps("ledger/a"), 1);
    let ledger = host.actor::<Ledger>("a");
    let long = world.block_on(async move { ledger.add(5).key("x".repeat(2_000)).await });
    assert!(matches!(long, Err(CallError::Refused { code: FailureCode::BadArguments, .. })));
}

#[test]
fn a_refusal_is_recorded_for_an_idempotency_key() {
    let (world, host) = world();
    let call = |number| {
        let ledger = host.actor::<Ledger>("a");
        world.block_on(async move { ledger.take(number).key("k").await })
    };
    let poor = Err(CallError::Failed(Refused::Poor { total: 0 }));
    assert_eq!(call(1), poor);
    let ledger = host.actor::<Ledger>("a");
    world.block_on(async move { ledger.add(100).await }).unwrap();
    assert_eq!(call(1), poor);
    let head = host.store().committed("ledger/a");
    assert_eq!(head.steps.len(), 2);
    assert!(head.steps[0].is_empty(), "the step records only the answer");
    let ledger = host.actor::<Ledger>("a");
    assert_eq!(world.block_on(async move { ledger.idle().key("other").await }), Ok(100));
    assert_eq!(host.store().steps("ledger/a"), 3, "an answer is recorded even if nothing changed");
}

#[test]
fn callers_of_older_builds_can_use_a_renamed_method_with_new_parameters() {
    let (_, host) = world();
    let ask = |method: &'static str, arguments: &[u8]| {
        let arguments: Vec<u64> = arguments.iter().copied().map(u64::from).collect();
        let mut answer = submit(&host, "ledger/a", method, &arguments, InvocationSource::Call);
        taken(&mut answer).unwrap().map(|bytes| codec::decode::<(u64, Option<String>)>(&bytes).unwrap())
    };
    assert_eq!(ask("charge", &[5]), Ok((10, None)));
    assert_eq!(ask("bill", &[5, 1]), Ok((15, None)));
    assert_eq!(ask("collect", &[5]), Ok((25, None)));
    for (method, arguments, code) in [
        ("collect", &[][..], FailureCode::BadArguments),
        ("collect", &[1, 2, 3, 4], FailureCode::BadArguments),
        ("pay", &[1], FailureCode::UnknownMethod),
    ] {
        assert_eq!(ask(method, arguments).unwrap_err().code, code, "{method}");
    }
}

#[test]
fn a_panic_is_not_recorded_for_an_idempotency_key() {
    let (_, host) = world();
    for _ in 0..2 {
        let mut panicked = submit(&host, "ledger/a", "boom", &(1u64,), keyed("k"));
        assert_eq!(taken(&mut panicked).unwrap().unwrap_err().code, FailureCode::Panicked);
    }
    assert_eq!(host.panics.lock().unwrap().len(), 2, "a panicked call runs again");
    let mut cured = submit(&host, "ledger/a", "boom", &(0u64,), keyed("k"));
    assert!(taken(&mut cured).unwrap().is_ok());
}

#[test]
fn messages_are_processed_once_and_in_order() {
    let (_, host) = world();
    let deliver = |sequence, number: u64| submit(&host, "ledger/a", "add", &(number,), message(sequence));
    host.store().hold();
    let mut early = deliver(2, 10);
    assert_eq!(taken(&mut early).unwrap().unwrap_err().code, FailureCode::OutOfOrder);
    let (mut first, mut second, mut again) = (deliver(1, 1), deliver(2, 10), deliver(1, 1));
    assert_eq!((taken(&mut first), taken(&mut second), taken(&mut again)), (None, None, None));
    host.store().release();
    assert_eq!((taken(&mut first), taken(&mut again)), (Some(Ok(vec![])), None));
    host.store().release();
    assert_eq!((taken(&mut second), taken(&mut again)), (Some(Ok(vec![])), Some(Ok(vec![]))));
    let head = host.store().committed("ledger/a");
    assert_eq!(head.steps.len(), 2);
    assert!(matches!(head.steps[1].origin, InvocationSource::Message { sequence: 2, .. }));
    assert_eq!(head.cursors.into_values().collect::<Vec<_>>(), [2]);
}

#[test]
fn an_accepted_refusal_counts_as_processed() {
    let (world, host) = world();
    let mut refused = submit(&host, "ledger/a", "take", &(1u64,), message(1));
    assert_eq!(taken(&mut refused), Some(Ok(vec![])));
    let mut nothing = submit(&host, "ledger/a", "idle", &(), message(2));
    assert_eq!(taken(&mut nothing), Some(Ok(vec![])));
    let mut query = submit(&host, "ledger/a", "total", &(), message(3));
    assert_eq!(taken(&mut query), Some(Ok(vec![])));
    let head = host.store().committed("ledger/a");
    assert_eq!(head.steps.len(), 3);
    assert!(head.steps.iter().all(|step| step.is_empty() && step.answer.is_none()));
    let ledger = host.actor::<Ledger>("a");
    assert_eq!(world.block_on(async move { ledger.entry("take".into()).await }), Ok(None));
}

#[test]
fn a_refused_message_is_retried_until_it_becomes_a_dead_letter() {
    let (world, host) = world();
    let deliver = |origin| taken(&mut submit(&host, "ledger/a", "take_later", &(5u64,), origin)).unwrap();
    for refusals in 0..2 {
        assert_eq!(deliver(tried(1, refusals)).unwrap_err().code, FailureCode::ActorError);
    }
    let mut behind = submit(&host, "ledger/a", "add", &(1u64,), message(2));
    assert_eq!(taken(&mut behind).unwrap().unwrap_err().code, FailureCode::OutOfOrder, "the order is kept");
    assert_eq!(host.store().steps("ledger/a"), 0, "a refused message makes no step");
    assert_eq!(deliver(tried(1, 2)), Ok(vec![]));
    let letter = |at: usize| host.store().committed("ledger/a").steps[at].dead_letter.clone();
    assert_eq!(letter(0).map(|failure| failure.code), Some(FailureCode::ActorError));
    let origin = host.store().committed("ledger/a").steps[0].origin.clone();
    let InvocationSource::Message { arguments, .. } = &origin else { panic!("{origin:?}") };
    assert_eq!(arguments.as_deref(), Some(&[0x91, 5][..]), "the letter needs what the handler has consumed");
    // The message is processed, so a repeated delivery has no effect, and the next message runs.
    assert_eq!(deliver(tried(1, 0)), Ok(vec![]));
    let ledger = host.actor::<Ledger>("a");
    world.block_on(async move { ledger.add(5).await }).unwrap();
    assert_eq!(deliver(tried(2, 1)), Ok(vec![]), "the retry succeeds, because the total is now large enough");
    let mut hopeless = submit(&host, "ledger/a", "take_later", &(0u64,), message(3));
    assert_eq!(taken(&mut hopeless), Some(Ok(vec![])));
    let steps = host.store().steps("ledger/a");
    assert!(letter(steps - 2).is_none() && letter(steps - 1).is_some());
    // A caller receives the error, and decides whether to retry.
    let mut call = submit(&host, "ledger/a", "take_later", &(5u64,), keyed("k"));
    assert_eq!(taken(&mut call).unwrap().unwrap_err().code, FailureCode::ActorError);
}

#[test]
fn copies_of_a_refused_attempt_get_its_refusal_for_a_while() {
    let (world, host) = world();
    let deliver = |origin| {
        let answer = taken(&mut submit(&host, "ledger/a", "take_later", &(5u64,), origin)).unwrap();
        answer.map_err(|failure| failure.code)
    };
    let refill = || {
        let ledger = host.actor::<Ledger>("a");
        world.block_on(async move { ledger.add(5).await }).unwrap();
    };
    let refused = Err(FailureCode::ActorError);
    assert_eq!(deliver(tried(1, 1)), refused);
    refill();
    assert_eq!(deliver(tried(1, 1)), refused, "the handler would succeed, but does not run");
    assert_eq!(deliver(tried(1, 0)), Ok(vec![]), "a new leader counts from zero");
    assert_eq!(deliver(tried(2, 0)), refused);
    refill();
    world.advance(Duration::from_secs(89));
    assert_eq!(deliver(tried(2, 0)), refused);
    world.advance(Duration::from_secs(2));
    assert_eq!(deliver(tried(2, 0)), Ok(vec![]), "a repetition does not renew the refusal");
}

#[test]
fn a_retried_handler_repeats_only_its_refused_calls() {
    let (world, host) = world();
    let deliver = |refusals| {
        let mut answer = submit(&host, "ledger/a", "take_from", &("b", 5u64), tried(1, refusals));
        world.settle();
        taken(&mut answer).unwrap()
    };
    for refusals in 0..2 {
        assert_eq!(deliver(refusals).unwrap_err().code, FailureCode::ActorError);
    }
    let total = |id: &str| {
        let ledger = host.actor::<Ledger>(id);
        world.block_on(async move { ledger.total().await }).unwrap()
    };
    assert_eq!(total("b"), 1, "the successful call took effect once");
    let ledger = host.actor::<Ledger>("b");
    world.block_on(async move { ledger.add(9).await }).unwrap();
    assert_eq!(deliver(2), Ok(vec![]));
    assert_eq!((total("a"), total("b")), (5, 5));
}

#[test]
fn a_retried_handler_that_skips_a_call_does_not_get_its_answer_for_the_next_one() {
    let (world, host) = world();
    let deliver = |refusals| {
        let mut answer = submit(&host, "ledger/a", "open_and_take", &("b",), tried(1, refusals));
        world.settle();
        taken(&mut answer).unwrap()
    };
    for refusals in 0..2 {
        let refused = deliver(refusals).expect_err("the other ledger has too little");
        assert_eq!(refused.code, FailureCode::ActorError);
    }
    let other = host.actor::<Ledger>("b");
    world.block_on(async move { other.add(6).await }).unwrap();
    assert_eq!(deliver(2), Ok(vec![]));
    let other = host.actor::<Ledger>("b");
    assert_eq!(world.block_on(async move { other.total().await }), Ok(2));
}

#[test]
fn a_message_whose_handler_panics_is_retried() {
    let (_, host) = world();
    for attempt in 1..=3 {
        let mut panicked = submit(&host, "ledger/a", "boom", &(1u64,), message(1));
        assert_eq!(taken(&mut panicked).unwrap().unwrap_err().code, FailureCode::Panicked);
        assert_eq!(host.panics.lock().unwrap().len(), attempt);
    }
    let mut behind = submit(&host, "ledger/a", "add", &(1u64,), message(2));
    assert_eq!(taken(&mut behind).unwrap().unwrap_err().code, FailureCode::OutOfOrder, "the order is kept");
    assert_eq!(host.store().steps("ledger/a"), 0);
}

#[test]
fn messages_that_this_build_cannot_run_wait_for_another_build() {
    let (_, host) = world();
    for (method, arguments, code) in
        [("nonsense", "", FailureCode::UnknownMethod), ("add", "one", FailureCode::BadArguments)]
    {
        let mut waits = submit(&host, "ledger/a", method, &(arguments,), message(1));
        assert_eq!(taken(&mut waits).unwrap().unwrap_err().code, code);
        let reminder = InvocationSource::Reminder {
            name: "r".into(),
            due_unix_ms: 1,
            set_by: [0; 32],
            skip: false,
            refusals: 0,
        };
        let mut waits = submit(&host, "ledger/a", method, &(arguments,), reminder);
        assert_eq!(taken(&mut waits).unwrap().unwrap_err().code, code);
        let mut behind = submit(&host, "ledger/a", "add", &(1u64,), message(2));
        assert_eq!(
            taken(&mut behind).unwrap().unwrap_err().code,
            FailureCode::OutOfOrder,
            "the order is kept"
        );
    }
    assert_eq!(host.store().steps("ledger/a"), 0);
    // This simulates that another build has run the message, and that its answer was lost. Then the same
    // message arrives again, with a method that this build does not know.
    let mut read = submit(&host, "ledger/a", "add", &(1u64,), message(1));
    assert_eq!(taken(&mut read), Some(Ok(vec![])));
    let mut again = submit(&host, "ledger/a", "nonsense", &(), message(1));
    assert_eq!(taken(&mut again), Some(Ok(vec![])));
}

#[test]
fn a_skipped_message_keeps_its_order_and_becomes_a_dead_letter() {
    let (world, host) = world();
    host.skips.store(true, std::sync::atomic::Ordering::Relaxed);
    let mut early = submit(&host, "ledger/a", "nonsense", &(), message(2));
    assert_eq!(taken(&mut early).unwrap().unwrap_err().code, FailureCode::OutOfOrder);
    let ledger = host.actor::<Ledger>("a");
    let running = world.begin(async move { ledger.slow(1, 10).await });
    let mut add = submit(&host, "ledger/a", "add", &(1u64,), message(1));
    let mut unknown = submit(&host, "ledger/a", "nonsense", &(), message(2));
    let mut unfit = submit(&host, "ledger/a", "add", &("one",), message(3));
    let mut again = submit(&host, "ledger/a", "nonsense", &(), message(2));
    let mut full = submit(&host, "ledger/a", "nonsense", &(), message(4));
    assert_eq!(taken(&mut full).unwrap().unwrap_err().code, FailureCode::Overloaded);
    assert_eq!((taken(&mut add), taken(&mut unknown), taken(&mut unfit)), (None, None, None));
    world.advance(Duration::from_millis(10));
    assert_eq!(running.take(), Some(Ok(1)));
    for read in [&mut add, &mut unknown, &mut unfit, &mut again] {
        assert_eq!(taken(read), Some(Ok(vec![])));
    }
    let letters: Vec<_> =
        host.store().committed("ledger/a").steps.into_iter().map(|step| step.dead_letter).collect();
    let codes: Vec<_> = letters.iter().map(|letter| letter.as_ref().map(|failure| failure.code)).collect();
    assert_eq!(codes, [None, None, Some(FailureCode::UnknownMethod), Some(FailureCode::BadArguments)]);
    // A waiting caller gets the error at once, and nothing is written.
    let mut call = submit(&host, "ledger/a", "nonsense", &(), keyed("k"));
    assert_eq!(taken(&mut call).unwrap().unwrap_err().code, FailureCode::UnknownMethod);
    assert_eq!(host.store().steps("ledger/a"), 4);
}

#[test]
fn a_reminder_fires_once() {
    let (_, host) = world();
    let due = |due_unix_ms| InvocationSource::Reminder {
        name: "r".into(),
        due_unix_ms,
        set_by: [0; 32],
        skip: false,
        refusals: 0,
    };
    for _ in 0..2 {
        let mut fired = submit(&host, "ledger/a", "add", &(1u64,), due(1));
        assert_eq!(taken(&mut fired), Some(Ok(vec![])));
    }
    host.skips.store(true, std::sync::atomic::Ordering::Relaxed);
    let mut fired = submit(&host, "ledger/a", "nonsense", &(1u64,), due(2));
    assert_eq!(taken(&mut fired), Some(Ok(vec![])));
    let head = host.store().committed("ledger/a");
    assert_eq!(head.fired, [("r".to_owned(), 1), ("r".to_owned(), 2)]);
    assert_eq!(head.steps.len(), 2);
    assert!(head.steps[1].dead_letter.is_some());
}

#[test]
fn a_reminder_that_is_skipped_makes_a_step_and_runs_nothing() {
    let (_, host) = world();
    let skipped = |due_unix_ms| InvocationSource::Reminder {
        name: "r".into(),
        due_unix_ms,
        set_by: [0; 32],
        skip: true,
        refusals: 0,
    };
    // The arguments of a skipped reminder are not decoded, so invalid arguments do not cause a dead letter.
    for (due, arguments) in [(1, "5"), (2, "many"), (1, "5")] {
        let mut fired = submit(&host, "ledger/a", "add", &(arguments,), skipped(due));
        assert_eq!(taken(&mut fired), Some(Ok(vec![])));
    }
    let head = host.store().committed("ledger/a");
    assert_eq!(head.fired, [("r".to_owned(), 1), ("r".to_owned(), 2)]);
    assert!(head.state.is_none() && head.steps.iter().all(|step| step.dead_letter.is_none()));
}

#[test]
fn each_invocation_has_its_own_identifier() {
    let (_, host) = world();
    let invocation = |actor, origin| {
        let mut answer = submit(&host, actor, "invocation", &(), origin);
        taken(&mut answer).unwrap().unwrap()
    };
    let chance = [(); 2].map(|()| invocation("ledger/a", InvocationSource::Call));
    assert_ne!(chance[0], chance[1]);
    assert_ne!(invocation("ledger/a", keyed("k")), invocation("ledger/b", keyed("k")));
}
