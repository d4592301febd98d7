//! The deadline of a handler's call also covers the wait for the earlier steps of the handler's actor.
//! The handler of a message gets no deadline.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gritmesh_actor::{
    Actor, CallError, Context, GuestAccess, GuestCall, GuestProgram, GuestProgress, GuestReply,
    InvocationSource, Registry, TypeDescription, actor, codec, handlers,
};
use gritmesh_runtime::BoxFuture;
use serde::{Deserialize, Serialize};

use super::ledger::{message, submit, taken};
use crate::host::LocalHost;
use crate::probe::Probe;
use crate::virtual_time::World;

const MS: Duration = Duration::from_millis(1);

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Clerk {
    steps: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Clerk {
    async fn step(&mut self) {
        self.steps += 1;
    }

    /// Makes a slow call with a deadline of 10 ms. Returns whether it ended as not delivered, and after how many ms.
    async fn ask(&mut self, ctx: &mut Context<'_>) -> (bool, u64) {
        self.steps += 1;
        let (probe, start) = (ctx.actor::<Probe>("a"), ctx.now());
        let answer = probe.slow(1, 100).deadline(10 * MS).await;
        let waited_ms = (ctx.now().as_nanos() - start.as_nanos()) / 1_000_000;
        (matches!(answer, Err(CallError::NotDelivered { .. })), waited_ms)
    }
}

#[test]
fn the_wait_for_earlier_steps_counts_towards_the_deadline_of_a_call() {
    for (commit_ms, is_made) in [(50_u32, false), (4, true)] {
        let world = World::default();
        let registry = Registry::new().with::<Clerk>().with::<Probe>();
        let host = LocalHost::new(world.clone(), world.clone(), registry);
        host.attach_store();
        host.store().hold();
        let clerk = host.actor::<Clerk>("a");
        let _before = world.begin(async move { clerk.step().await });
        let clerk = host.actor::<Clerk>("a");
        let asking = world.begin(async move { clerk.ask().await });
        world.advance(commit_ms * MS);
        host.store().release();
        world.advance(20 * MS);
        host.store().release();
        world.settle();
        assert_eq!(asking.take(), Some(Ok((!is_made, 10))), "the commit took {commit_ms} ms");
        assert_eq!(host.activation("probe/a").is_some(), is_made);
    }
}

/// A guest that records for each run whether it has a deadline.
#[derive(Default)]
struct Guest(Mutex<Vec<bool>>);

impl GuestProgram for Guest {
    fn start(&self, _: GuestCall, access: GuestAccess) -> BoxFuture<GuestProgress> {
        self.0.lock().unwrap().push(access.time_left().is_some());
        let answer = Ok(codec::encode(&()).unwrap());
        let reply = GuestReply { answer, fields: None, no_retry: false, deletes: false };
        Box::pin(std::future::ready(GuestProgress::Ended(Ok(reply), access)))
    }
}

#[test]
fn a_guest_has_a_deadline_in_a_call_but_not_in_a_message() {
    let (world, guest, mut registry) = (World::default(), Arc::new(Guest::default()), Registry::new());
    let description = TypeDescription {
        name: "clerk".into(),
        options: Clerk::options(),
        schema: Registry::new().with::<Clerk>().schema().types.remove("clerk").unwrap(),
        on_error: BTreeMap::new(),
    };
    registry.add(description.into_type(Arc::<Guest>::clone(&guest)).unwrap()).unwrap();
    let host = LocalHost::new(world.clone(), world.clone(), registry);
    host.attach_store();
    for origin in [InvocationSource::Call, message(1)] {
        let mut answer = submit(&host, "clerk/a", "step", &(), origin);
        world.settle();
        assert!(taken(&mut answer).unwrap().is_ok());
    }
    assert_eq!(*guest.0.lock().unwrap(), [true, false]);
}
