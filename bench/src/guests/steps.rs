//! Steps of durable actors, sandboxed and native, on the same three nodes.

use std::sync::Arc;

use anyhow::Result;
use gritmesh::ActorAddress;
use gritmesh_core::{DynamicCall, Node};

use crate::figures::Figures;
use crate::load;

const CALLERS: usize = 64;
/// The number of actors of each kind. It is divisible by the number of callers, so that no two callers share
/// an actor.
const ACTORS: usize = 512;
const CALLS: usize = 10_240;
/// How many times both kinds are measured, alternately.
const ROUNDS: usize = 2;
/// The arguments of the calls: the number 1, in MessagePack.
const ONE: [u8; 2] = [0x91, 1];

/// The steps per second that the nodes can make.
pub(super) struct Capacity {
    pub(super) native: f64,
    pub(super) guest: f64,
}

pub(super) async fn run(figures: &mut Figures, caller: &Arc<Node>) -> Result<Capacity> {
    // These calls activate all actors, and are not measured.
    add_repeatedly(caller, "counter", ACTORS).await?;
    add_repeatedly(caller, "wcounter", ACTORS).await?;
    for _ in 0..ROUNDS {
        let native = add_repeatedly(caller, "counter", CALLS).await?;
        let guest = add_repeatedly(caller, "wcounter", CALLS).await?;
        figures.add("native_steps_64", "steps/s", native);
        figures.add("guest_steps_64", "steps/s", guest);
        figures.add("guest_steps_to_native", "times", guest / native);
    }
    Ok(Capacity { native: figures.median("native_steps_64"), guest: figures.median("guest_steps_64") })
}

async fn add_repeatedly(caller: &Arc<Node>, actor_type: &'static str, calls: usize) -> Result<f64> {
    let caller = Arc::clone(caller);
    let loaded = load::run(CALLERS, calls, move |_, number| {
        let caller = Arc::clone(&caller);
        async move { add(&caller, actor_type, number).await }
    });
    Ok(loaded.await?.per_second)
}

/// Adds 1 to a counter. The call's sequence number, `number`, selects the actor.
pub(super) async fn add(caller: &Node, actor_type: &str, number: usize) -> Result<()> {
    call(caller, actor_type, number, "add").await
}

/// Calls a method with the argument 1. The call's sequence number, `number`, selects the actor.
pub(super) async fn call(caller: &Node, actor_type: &str, number: usize, method: &str) -> Result<()> {
    let address = ActorAddress::new(actor_type, &format!("c{}", number % ACTORS))?;
    let (method, arguments) = (method.to_owned(), ONE.to_vec());
    let call = DynamicCall { address, method, arguments, timeout: None, key: None, principal: None };
    Ok(caller.call_dynamic(call).await.map(drop)?)
}
