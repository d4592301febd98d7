//! The effects of handlers on other actors. They wait for commits, and are discarded if the handler fails.

use gritmesh_actor::{CallError, InvocationSource, SENDS_PER_STEP_MAX, codec};
use gritmesh_runtime::FailureCode;

use super::ledger::{Ledger, message, submit, taken, world};
use crate::probe::Probe;

#[test]
fn messages_leave_with_their_step() {
    let (world, host) = world();
    host.store().hold();
    let ledger = host.actor::<Ledger>("a");
    let told = world.begin(async move { ledger.tell(2, "b".into()).await });
    assert!(host.store().take_outbox().is_empty());
    assert!(host.activation("ledger/b").is_none() && host.activation("probe/b").is_none());
    host.store().release();
    world.settle();
    assert_eq!(told.take(), Some(Ok(0)));
    let sent: Vec<_> = host
        .store()
        .take_outbox()
        .into_iter()
        .map(|sent| {
            (sent.to.to_string(), sent.method, codec::to_json(&sent.arguments).unwrap(), sent.durable)
        })
        .collect();
    let one = |to: &str, method: &'static str, number: u64, durable| {
        (to.to_owned(), method.into(), serde_json::json!([number]), durable)
    };
    let expected =
        [one("ledger/b", "add", 0, true), one("ledger/b", "add", 1, true), one("probe/b", "note", 2, false)];
    assert_eq!(sent, expected);
    assert!(host.activation("probe/b").is_none(), "only a reader of the outbox delivers the message");
}

#[test]
fn messages_of_a_refused_handler_are_not_sent() {
    let (world, host) = world();
    let ledger = host.actor::<Ledger>("a");
    assert!(matches!(
        world.block_on(async move { ledger.tell_and_refuse("b".into()).await }),
        Err(CallError::Failed(_))
    ));
    let mut read = submit(&host, "ledger/a", "tell_and_refuse", &("b",), message(1));
    assert_eq!(taken(&mut read), Some(Ok(vec![])));
    assert!(host.store().take_outbox().is_empty());
    let head = host.store().committed("ledger/a");
    assert!(head.reminders.is_empty());
    assert_eq!(head.steps.len(), 1);
    assert!(head.steps[0].is_empty());
}

#[test]
fn too_many_messages_fail_the_turn_even_if_the_handler_ignores_the_error() {
    let (world, host) = world();
    let most = SENDS_PER_STEP_MAX as u64;
    let ledger = host.actor::<Ledger>("a");
    // `tell` sends one more message, to the probe.
    assert_eq!(world.block_on(async move { ledger.tell(most - 1, "b".into()).await }), Ok(0));
    let ledger = host.actor::<Ledger>("a");
    let Err(CallError::AnswerLost { code, detail }) =
        world.block_on(async move { ledger.tell(most, "b".into()).await })
    else {
        panic!("too many messages must be refused")
    };
    assert_eq!(code, FailureCode::TooLarge);
    assert!(detail.contains("send the rest in another step"), "{detail}");
    let ledger = host.actor::<Ledger>("a");
    assert_eq!(world.block_on(async move { ledger.total().await }), Ok(1), "the second call was rolled back");
    assert_eq!(host.store().steps("ledger/a"), 1);
}

#[test]
fn a_call_waits_for_the_earlier_steps_of_its_caller() {
    let (world, host) = world();
    host.store().hold();
    let ledger = host.actor::<Ledger>("a");
    let before = world.begin(async move { ledger.add(1).await });
    let ledger = host.actor::<Ledger>("a");
    let asking = world.begin(async move { ledger.ask("b".into()).await });
    assert_eq!(host.store().steps("ledger/b"), 0, "no other actor may see an uncommitted step");
    host.store().release();
    world.settle();
    assert_eq!(before.take(), Some(Ok(1)));
    assert_eq!(host.store().steps("ledger/b"), 1);
    // First the steps of the two calls are committed, then the step of the caller.
    for _ in 0..3 {
        assert_eq!(asking.take(), None);
        host.store().release();
        world.settle();
    }
    assert_eq!(asking.take(), Some(Ok(3)));
}

#[test]
fn a_call_is_not_made_if_an_earlier_step_of_its_caller_was_refused() {
    let (world, host) = world();
    host.store().hold();
    let ledger = host.actor::<Ledger>("a");
    let before = world.begin(async move { ledger.add(1).await });
    let ledger = host.actor::<Ledger>("a");
    let asking = world.begin(async move { ledger.ask("b".into()).await });
    host.store().refuse(FailureCode::Unknown);
    world.settle();
    assert!(before.take().unwrap().is_err() && asking.take().unwrap().is_err());
    assert_eq!(host.store().steps("ledger/b"), 0);
}

#[test]
fn a_repeated_handler_gets_the_recorded_answers_of_its_calls() {
    let (_, host) = world();
    let mut asked = submit(&host, "ledger/a", "ask", &("b",), message(1));
    assert_eq!(taken(&mut asked), Some(Ok(vec![])));
    let head = host.store().committed("ledger/b");
    // A key consists of a hash of the caller's invocation, the receiver and the method, and the number of the call.
    let keys: Vec<_> = head.answers.keys().map(|key| key.split_last_chunk::<4>().unwrap()).collect();
    let [(hash, first), (same_hash, second)] = keys[..] else { panic!("{keys:?}") };
    assert_eq!((hash, first, second), (same_hash, &0u32.to_le_bytes(), &1u32.to_le_bytes()));
    // This simulates a crash of the caller before its step was committed.
    host.store().put_state("ledger/a", &codec::encode(&Ledger::default()).unwrap());
    host.activation("ledger/a").unwrap().roll_back();
    let mut again = submit(&host, "ledger/a", "ask", &("b",), message(1));
    assert_eq!(taken(&mut again), Some(Ok(vec![])));
    assert_eq!(host.store().committed("ledger/b").steps.len(), 2, "both calls got their recorded answers");
    let mut total = submit(&host, "ledger/a", "total", &(), InvocationSource::Call);
    assert_eq!(taken(&mut total), Some(Ok(codec::encode(&2u64).unwrap())));
}

#[test]
fn messages_of_a_query_are_sent_with_its_answer() {
    let (world, host) = world();
    host.store().hold();
    let ledger = host.actor::<Ledger>("a");
    let add = world.begin(async move { ledger.add(7).await });
    let ledger = host.actor::<Ledger>("a");
    let query = world.begin(async move { ledger.ask_and_tell("b".into()).await });
    assert!(host.activation("probe/b").is_none());
    host.store().release();
    world.settle();
    assert_eq!((add.take(), query.take()), (Some(Ok(7)), Some(Ok(7))));
    let probe = host.actor::<Probe>("b");
    assert_eq!(world.block_on(async move { probe.seen().await }), Ok(vec![7]));
    assert_eq!(host.store().steps("ledger/a"), 1);
}
