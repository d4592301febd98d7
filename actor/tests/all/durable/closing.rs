//! Passivation with pending commits, and the next activation.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::channel::oneshot;
use gritmesh_actor::{
    AnyActivation, CallError, EncodedPayload, Envelope, Host, ReleaseGuard, ReplyTo, codec,
};
use gritmesh_runtime::{Failure, FailureCode};

use super::ledger::{Ledger, world};

#[test]
fn a_guard_is_held_until_every_commit_is_decided() {
    let (world, host) = world();
    host.store().hold();
    let ledger = host.actor::<Ledger>("a");
    let waiting = world.begin(async move { ledger.add(1).await });
    let released = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&released);
    let activation = host.activation("ledger/a").unwrap();
    assert!(
        !Arc::clone(&activation).close_if_unused(u32::MAX),
        "an actor with a pending commit is not unused"
    );
    activation.close(Some(ReleaseGuard::new(move || flag.store(true, Ordering::SeqCst))));
    assert!(host.activation("ledger/a").is_none());
    assert!(!released.load(Ordering::SeqCst));
    host.store().release();
    assert!(released.load(Ordering::SeqCst));
    world.settle();
    assert_eq!(waiting.take(), Some(Ok(1)));
}

/// A node loads an actor from its disk, so the later activation lacks the step.
#[test]
fn an_activation_that_was_loaded_before_a_commit_is_evicted_before_the_answer() {
    type Leave = fn(Arc<dyn AnyActivation>);
    let ways: [Leave; 2] = [|activation| activation.close(None), AnyActivation::roll_back];
    for leave in ways {
        let (world, host) = world();
        host.store().hold();
        let (sender, mut was_in_memory) = oneshot::channel();
        let observed = Arc::clone(&host);
        let reply = ReplyTo::Callback(Box::new(move |result| {
            assert!(result.is_ok());
            sender.send(observed.activation("ledger/a").is_some()).unwrap();
        }));
        let payload = EncodedPayload::new(codec::encode(&(1,)).unwrap(), reply, Arc::clone(&host) as _);
        let header = host.header("ledger/a", "add");
        Arc::clone(&host).submit(Envelope { header, payload: Box::new(payload) });
        world.settle();
        leave(host.activation("ledger/a").unwrap());
        let reader = host.actor::<Ledger>("a");
        let _read = world.begin(async move { reader.total().await });
        assert!(host.activation("ledger/a").is_some());
        host.store().release();
        assert_eq!(was_in_memory.try_recv(), Ok(Some(false)));
    }
}

#[test]
fn a_passivated_actor_is_loaded_with_its_state() {
    let (world, host) = world();
    let ledger = host.actor::<Ledger>("a");
    world.block_on(async move {
        ledger.add(3).await.unwrap();
        ledger.enter("x".into(), 4).await.unwrap();
    });
    let activation = host.activation("ledger/a").unwrap();
    assert!(activation.info().durable);
    assert!(activation.close_if_unused(0));
    let ledger = host.actor::<Ledger>("a");
    let state = world.block_on(async move { (ledger.total().await, ledger.entry("x".into()).await) });
    assert_eq!(state, (Ok(3), Ok(Some(4))), "changes by `deactivate` are not stored");
}

#[test]
fn a_failed_open_reports_its_reason() {
    let (world, host) = world();
    host.store().fail_reads(Some(Failure::new(FailureCode::NoQuorum, "alone")));
    let ledger = host.actor::<Ledger>("a");
    let refused = world.block_on(async move { ledger.total().await });
    assert_eq!(refused, Err(CallError::NoQuorum { detail: "alone".into() }));
    assert!(host.activation("ledger/a").is_none());
    host.store().fail_reads(None);
    let ledger = host.actor::<Ledger>("a");
    assert_eq!(world.block_on(async move { ledger.total().await }), Ok(0));
}

#[test]
fn an_actor_with_an_incompatible_state_does_not_load() {
    let (world, host) = world();
    host.store().put_state("ledger/a", &codec::encode("not a ledger").unwrap());
    let ledger = host.actor::<Ledger>("a");
    let Err(CallError::Refused { code, detail }) = world.block_on(async move { ledger.total().await }) else {
        panic!("an incompatible state must not load")
    };
    assert_eq!(code, FailureCode::UnfitState);
    assert!(detail.starts_with("the actor's state does not fit its type"), "{detail}");
}

#[test]
fn a_cleared_directory_frees_pending_replies() {
    let (world, host) = world();
    host.store().hold();
    let ledger = host.actor::<Ledger>("a");
    let waiting = world.begin(async move { ledger.add(1).await });
    Host::directory(&*host).clear();
    host.store().refuse(FailureCode::Unknown);
    world.settle();
    assert!(matches!(waiting.take(), Some(Err(CallError::Unknown { .. }))));
    drop(waiting);
    assert_eq!(Arc::strong_count(&host), 1);
}
