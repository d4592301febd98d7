//! What a caller learns if a step is refused after its handler has called another actor.

use std::time::Duration;

use gritmesh_actor::{CallError, Context, actor, handlers};
use gritmesh_core::NodeOptions;
use gritmesh_runtime::FailureCode;
use gritmesh_sim::Sim;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("the depot is closed")]
struct Closed;

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Trader {
    paid: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Trader {
    /// An order for 0 cents only queries the account.
    async fn checkout(&mut self, cents: u64, ctx: &mut Context<'_>) -> Result<(), CallError> {
        let account = ctx.actor::<Self>("account");
        if cents == 0 {
            account.paid().await?;
        } else {
            account.withdraw(cents).await?;
        }
        ctx.actor::<Self>("depot").ship().send()
    }

    /// Returns whether the checkout invites a retry.
    async fn buy(&mut self, cents: u64, ctx: &mut Context<'_>) -> bool {
        let order = ctx.actor::<Self>("order");
        order.checkout(cents).await.is_err_and(|error| error.is_retryable())
    }

    fn withdraw(&mut self, cents: u64) {
        self.paid += cents;
    }

    fn ship(&mut self) -> Result<(), Closed> {
        Err(Closed)
    }

    #[query]
    fn paid(&self) -> u64 {
        self.paid
    }
}

/// A node on which the outbox of the order is full.
fn with_full_outbox() -> Sim {
    let mut options = NodeOptions::default();
    let limits = &mut options.limits.shard.outbox;
    (limits.per_pair, limits.per_sender) = (1, 1);
    let mut sim = Sim::new(3).nodes(1).register::<Trader>().node_options(options).start();
    let order = sim.actor::<Trader>("order");
    sim.block_on(async { order.checkout(0).await }).unwrap().unwrap();
    sim.advance(Duration::from_secs(1));
    sim
}

fn paid(sim: &mut Sim) -> u64 {
    let account = sim.actor::<Trader>("account");
    sim.block_on(async { account.paid().await }).unwrap().unwrap()
}

#[test]
fn a_refused_step_invites_no_retry_that_would_repeat_a_call() {
    let mut sim = with_full_outbox();
    let [order, buyer] = ["order", "buyer"].map(|id| sim.actor::<Trader>(id));
    let error = sim.block_on(async { order.checkout(5).await }).unwrap().unwrap_err();
    assert_eq!((error.code(), paid(&mut sim)), (FailureCode::Unknown, 5), "{error}");
    assert!(error.to_string().contains("overloaded"), "{error}");
    let is_retryable = sim.block_on(async { buyer.buy(7).await }).unwrap().unwrap();
    assert_eq!((is_retryable, paid(&mut sim)), (false, 12), "a handler's retry would get another key");
}

#[test]
fn a_refused_step_stays_retryable_after_a_query_or_with_a_key() {
    let mut sim = with_full_outbox();
    let order = sim.actor::<Trader>("order");
    let error = sim.block_on(async { order.checkout(0).await }).unwrap().unwrap_err();
    assert_eq!(error.code(), FailureCode::Overloaded, "{error}");
    for _ in 0..2 {
        let error = sim.block_on(async { order.checkout(5).key("key").await }).unwrap().unwrap_err();
        assert_eq!((error.code(), paid(&mut sim)), (FailureCode::Overloaded, 5), "{error}");
    }
}
