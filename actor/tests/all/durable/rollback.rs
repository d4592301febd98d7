//! Rollbacks, because a step was refused or because the node no longer leads the actor's shard.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{ActorLimits, CallError, Context, Registry, actor, handlers};
use gritmesh_runtime::FailureCode;
use serde::{Deserialize, Serialize};

use super::ledger::{Ledger, world};
use crate::host::LocalHost;
use crate::probe::Probe;
use crate::virtual_time::World;

const MS: Duration = Duration::from_millis(1);

#[test]
fn a_refused_step_rolls_back_all_later_steps() {
    let (world, host) = world();
    host.store().hold();
    let call = |number| {
        let ledger = host.actor::<Ledger>("a");
        world.begin(async move { ledger.add(number).await })
    };
    let (first, second, third) = (call(1), call(2), call(4));
    let ledger = host.actor::<Ledger>("a");
    let query = world.begin(async move { ledger.total().await });
    let other = host.actor::<Ledger>("b");
    let other = world.begin(async move { other.add(7).await });
    host.store().release();
    host.store().refuse(FailureCode::Unknown);
    world.settle();
    assert_eq!(first.take(), Some(Ok(1)));
    for refused_call in [second.take(), third.take()] {
        let Some(Err(CallError::Unknown { detail })) = refused_call else {
            panic!("the step was refused: {refused_call:?}")
        };
        assert_eq!(detail, "the step was refused");
    }
    let Some(Err(CallError::NoAnswer { detail })) = query.take() else {
        panic!("the query saw a refused step, so it must fail")
    };
    assert_eq!(detail, "the step was refused");
    assert_eq!(*host.deactivated.lock().unwrap(), ["ledger/a"]);
    let again = call(8);
    host.store().release();
    host.store().release();
    world.settle();
    assert_eq!(
        again.take(),
        Some(Ok(9)),
        "the call adds to the committed state, and `deactivate` did not run"
    );
    assert_eq!(other.take(), Some(Ok(7)), "the step of another actor is not affected");
}

#[test]
fn after_a_panic_queued_calls_of_a_durable_actor_are_rerouted() {
    let (world, host) = world();
    let ledger = host.actor::<Ledger>("a");
    let running = world.begin(async move { ledger.slow(2, 10).await });
    let ledger = host.actor::<Ledger>("a");
    let panicking = world.begin(async move { ledger.boom(1).await });
    let ledger = host.actor::<Ledger>("a");
    let queued = world.begin(async move { ledger.add(4).await });
    world.advance(10 * MS);
    assert_eq!(running.take(), Some(Ok(2)));
    assert!(matches!(panicking.take(), Some(Err(CallError::Panicked { .. }))));
    assert_eq!(queued.take(), Some(Ok(6)));
    assert_eq!(*host.deactivated.lock().unwrap(), ["ledger/a"]);
    assert_eq!(host.activations.load(std::sync::atomic::Ordering::Relaxed), 2);
}

#[test]
fn a_refused_step_reroutes_calls_that_wait_for_a_running_handler() {
    let (world, host) = world();
    host.store().hold();
    let ledger = host.actor::<Ledger>("a");
    let refused = world.begin(async move { ledger.add(1).await });
    let ledger = host.actor::<Ledger>("a");
    let running = world.begin(async move { ledger.slow(2, 10).await });
    let ledger = host.actor::<Ledger>("a");
    let queued = world.begin(async move { ledger.add(4).await });
    host.store().refuse(FailureCode::NotDelivered);
    world.settle();
    assert!(matches!(refused.take(), Some(Err(CallError::NotDelivered { .. }))));
    assert_eq!((running.take(), queued.take()), (None, None));
    world.advance(10 * MS);
    assert!(
        matches!(running.take(), Some(Err(CallError::NotDelivered { .. }))),
        "the handler ran on a refused step"
    );
    host.store().release();
    world.settle();
    assert_eq!(queued.take(), Some(Ok(4)));
}

#[test]
fn rolling_back_an_idle_actor_does_not_deactivate_it() {
    let (world, host) = world();
    let ledger = host.actor::<Ledger>("a");
    world.block_on(async move { ledger.add(1).await }).unwrap();
    let activation = host.activation("ledger/a").unwrap();
    Arc::clone(&activation).roll_back();
    assert!(host.activation("ledger/a").is_none());
    activation.roll_back();
    let ledger = host.actor::<Ledger>("a");
    assert_eq!(world.block_on(async move { ledger.total().await }), Ok(1));
}

#[test]
fn rolling_back_a_running_actor_waits_for_its_turn() {
    let (world, host) = world();
    let ledger = host.actor::<Ledger>("a");
    let running = world.begin(async move { ledger.slow(2, 10).await });
    let ledger = host.actor::<Ledger>("a");
    let queued = world.begin(async move { ledger.add(4).await });
    host.activation("ledger/a").unwrap().roll_back();
    world.settle();
    assert_eq!((running.take(), queued.take()), (None, None));
    world.advance(10 * MS);
    // This host can still load the actor, so both calls made their steps despite the rollback.
    assert_eq!((running.take(), queued.take()), (Some(Ok(2)), Some(Ok(6))));
    assert_eq!(*host.deactivated.lock().unwrap(), ["ledger/a"]);
}

#[test]
fn rolling_back_an_actor_keeps_its_pending_commits() {
    let (world, host) = world();
    host.store().hold();
    let ledger = host.actor::<Ledger>("a");
    let waiting = world.begin(async move { ledger.add(1).await });
    host.activation("ledger/a").unwrap().roll_back();
    let ledger = host.actor::<Ledger>("a");
    let next = world.begin(async move { ledger.add(1).await });
    host.store().release();
    host.store().release();
    world.settle();
    assert_eq!((waiting.take(), next.take()), (Some(Ok(1)), Some(Ok(2))), "the newest step was loaded");
}

#[test]
fn an_eviction_after_a_rollback_lets_no_query_read_the_outdated_state() {
    let (world, host) = world();
    let ledger = host.actor::<Ledger>("a");
    let _running = world.begin(async move { ledger.slow(2, 10).await });
    host.activation("ledger/a").unwrap().roll_back();
    host.activation("ledger/a").unwrap().close(None);
    let ledger = host.actor::<Ledger>("a");
    let query = world.begin(async move { ledger.total().await });
    world.advance(MS);
    assert_eq!(query.take(), None, "the query waits for the next activation");
    world.advance(10 * MS);
    assert!(matches!(query.take(), Some(Ok(_))));
}

/// Reports its total to a probe when it is deactivated.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Till {
    total: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Till {
    async fn add_slowly(&mut self, number: u64, ctx: &mut Context<'_>) {
        ctx.sleep(10 * MS).await;
        self.total += number;
    }

    async fn deactivate(&mut self, ctx: &mut Context<'_>) {
        ctx.actor::<Probe>("a").note(self.total).await.ok();
    }
}

#[test]
fn a_rollback_after_the_last_turn_of_a_closing_actor_prevents_deactivate() {
    for (rolls_back, reported) in [(false, vec![2]), (true, vec![])] {
        let world = World::default();
        let registry = Registry::new().with::<Till>().with::<Probe>();
        // The actor's task yields after each turn, so the caller continues before `deactivate` begins.
        let limits = ActorLimits { turns_at_once: 1, ..ActorLimits::PRODUCTION };
        let host = LocalHost::with_limits(world.clone(), world.clone(), registry, limits);
        host.attach_store();
        let (till, same_host) = (host.actor::<Till>("a"), Arc::clone(&host));
        let caller = world.begin(async move {
            till.add_slowly(2).await.unwrap();
            let closing = same_host.activation("till/a").unwrap();
            if rolls_back {
                closing.roll_back();
            }
        });
        host.activation("till/a").unwrap().close(None);
        world.advance(10 * MS);
        assert_eq!(caller.take(), Some(()));
        assert!(host.activation("till/a").is_none());
        let probe = host.actor::<Probe>("a");
        assert_eq!(world.block_on(async move { probe.seen().await }), Ok(reported));
    }
}
