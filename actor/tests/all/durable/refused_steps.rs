//! A failed commit does not undo the calls that the handler has made.

use gritmesh_actor::{Context, Registry, actor, handlers};
use gritmesh_runtime::FailureCode;
use serde::{Deserialize, Serialize};

use crate::host::LocalHost;
use crate::virtual_time::World;

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Payer {
    steps: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Payer {
    async fn step(&mut self) {
        self.steps += 1;
    }

    async fn pay(&mut self, ctx: &mut Context<'_>) -> bool {
        self.steps += 1;
        ctx.actor::<Self>("bank").step().await.is_ok()
    }
}

#[test]
fn a_failed_commit_is_retryable_only_if_no_call_has_left() {
    for (has_left, expected) in [(true, FailureCode::Unknown), (false, FailureCode::NotDelivered)] {
        let world = World::default();
        let host = LocalHost::new(world.clone(), world.clone(), Registry::new().with::<Payer>());
        host.attach_store();
        host.store().hold();
        // The call waits for this step.
        let payer = host.actor::<Payer>("a");
        let _before = world.begin(async move { payer.step().await });
        let payer = host.actor::<Payer>("a");
        let paying = world.begin(async move { payer.pay().await });
        if has_left {
            // Commits the earlier step, and then the step of the bank.
            for _ in 0..2 {
                host.store().release();
                world.settle();
            }
        }
        host.store().refuse(FailureCode::NotDelivered);
        world.settle();
        assert_eq!(paying.take().map(|answer| answer.map_err(|error| error.code())), Some(Err(expected)));
        assert_eq!(host.store().steps("payer/bank"), usize::from(has_left));
    }
}
