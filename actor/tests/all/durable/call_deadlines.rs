//! The deadline of a handler's call also covers the wait for the earlier steps of the handler's actor.

use std::time::Duration;

use gritmesh_actor::{CallError, Context, Registry, actor, handlers};
use serde::{Deserialize, Serialize};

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
