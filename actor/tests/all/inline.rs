//! Calls to an idle actor: on the caller's stack, without a task.

use std::time::Duration;

use gritmesh_actor::{Activation, CallError};

use crate::probe::{Odd, Probe, world};

#[test]
fn an_idle_actor_runs_on_the_stack_of_its_caller() {
    let (world, host) = world();
    let probe = host.actor::<Probe>("a");
    let seen = world.block_on(async move {
        for number in 0..1000 {
            probe.note(number).await.unwrap();
        }
        probe.seen().await.unwrap()
    });
    assert_eq!(seen, (0..1000).collect::<Vec<u64>>());
    assert_eq!(world.spawned(), 0);
}

#[test]
fn calls_that_find_their_actor_idle_are_counted_once() {
    let (world, host) = world();
    let probe = host.actor::<Probe>("a");
    world.block_on(async move {
        for number in 0..10 {
            probe.note(number).await.unwrap();
        }
    });
    let activation = host.activation("probe/a").unwrap();
    assert_eq!(activation.take_direct_calls(), 9, "the first of ten calls activated the actor");
    assert_eq!(activation.take_direct_calls(), 0);
}

#[test]
fn a_refusal_keeps_its_type() {
    let (world, host) = world();
    let probe = host.actor::<Probe>("a");
    let outcomes = world.block_on(async move { (probe.only_even(4).await, probe.only_even(5).await) });
    assert_eq!(outcomes, (Ok(2), Err(CallError::Failed(Odd { number: 5 }))));
}

#[test]
fn a_handler_that_waits_continues_in_a_task() {
    let (world, host) = world();
    let probe = host.actor::<Probe>("a");
    let waiting = world.begin(async move { probe.slow(7, 50).await });
    assert_eq!(waiting.take(), None);
    world.advance(Duration::from_millis(49));
    assert_eq!(waiting.take(), None);
    world.advance(Duration::from_millis(1));
    assert_eq!(waiting.take(), Some(Ok(7)));
    assert_eq!(world.spawned(), 1);
}

#[test]
fn a_one_way_message_runs_in_the_background() {
    let (world, host) = world();
    let probe = host.actor::<Probe>("a");
    world.block_on(async move { probe.note(1).send().unwrap() });
    assert_eq!(world.spawned(), 1, "the first message activates");
    let probe = host.actor::<Probe>("a");
    let seen = world.block_on(async move {
        probe.note(2).send().unwrap();
        probe.seen().await.unwrap()
    });
    assert_eq!(seen, [1, 2]);
    assert_eq!(world.spawned(), 2);
}

#[test]
fn a_sent_message_does_not_run_on_the_stack_of_its_sender() {
    let (world, host) = world();
    let a = host.actor::<Probe>("a");
    world.block_on(async move { a.pass_on(5, "a".into()).await.unwrap() });
    let a = host.actor::<Probe>("a");
    assert_eq!(world.block_on(async move { a.seen().await.unwrap() }), [5], "an actor may send to itself");
}

#[test]
fn a_caller_yields_when_its_task_budget_is_used_up() {
    let (world, host) = world();
    world.yield_every(2);
    let probe = host.actor::<Probe>("a");
    let answer = world.block_on(async move {
        for number in 0..100 {
            probe.note(number).await.unwrap();
        }
        let ids = vec!["b".into(), "c".into(), "d".into()];
        (probe.seen().await.unwrap().len(), probe.relay(ids).await)
    });
    assert_eq!(answer, (100, Ok("arrived".into())));
}

#[test]
fn a_deadline_may_be_the_maximum_duration() {
    let (world, host) = world();
    let probe = host.actor::<Probe>("a");
    let answer = world.block_on(async move { probe.slow(1, 10).deadline(Duration::MAX).await });
    assert_eq!(answer, Ok(1));
}

#[test]
fn references_and_calls_show_their_address() {
    let (world, host) = world();
    let probe = host.actor::<Probe>("a");
    assert_eq!(probe.address().to_string(), "probe/a");
    assert_eq!(format!("{probe:?}"), "ProbeRef(probe/a)");
    assert_eq!(format!("{:?}", probe.seen()), "Call(probe/a.seen)");
    assert_eq!(world.block_on(async move { probe.clone().seen().await.unwrap() }), Vec::<u64>::new());
}

#[test]
fn an_idle_actor_is_small() {
    // Besides its state, an idle actor needs memory for the activation, the text of its address, the
    // reference counts of both, and an entry in the directory. An entry is largest when the directory's table
    // has just grown. Allocators add up to 16 bytes to each of the three blocks.
    const COUNTS: usize = 2 * size_of::<usize>();
    const ADDRESS: usize =
        "default".len() + "leaderboard".len() + "an id of forty bytes, which is a long one".len();
    const PLACE: usize = (size_of::<std::sync::Arc<()>>() * 2 + 1) * 16 / 7;
    let bytes = size_of::<Activation<Probe>>() + COUNTS + ADDRESS + COUNTS + PLACE + 3 * 16;
    assert!(bytes <= 512, "{bytes}");
}

#[test]
fn an_activation_stays_in_its_size_class() {
    // The allocator of the stock binary rounds a block of 193 bytes up to 224.
    let bytes = size_of::<Activation<Probe>>() + 2 * size_of::<usize>();
    assert!(bytes <= 192, "{bytes}");
}
