//! Measures calls of native actors while every node also runs hostile sandboxed actors. The hostile actors compute
//! endlessly, or take all the memory that they can get.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use gritmesh::{ActorAddress, FailureCode};
use gritmesh_core::{DynamicCall, Node};

use super::deployer::Deployer;
use super::rollout::{compare, count_failed};
use super::steps;
use crate::figures::Figures;
use crate::open_loop::{self, Ended};

/// How long native calls are measured without hostile actors, and with them.
const TIME: Duration = Duration::from_secs(8);
/// The rate of native calls, as a fraction of the steps per second that the nodes can make. It is low, because
/// the hostile actors also need processor time, and this benchmark measures latencies.
const LOAD: f64 = 0.1;
const POLL: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(30);

/// A sandboxed actor type whose method never ends by itself.
struct HostileType {
    name: &'static str,
    module: &'static [u8],
    method: &'static str,
    /// How the node ends the method.
    ends_with: FailureCode,
}

const HOSTILE: &[HostileType] = &[
    HostileType {
        name: "wloop",
        module: include_bytes!("../../../wasm/fixtures/loop.wasm"),
        method: "spin",
        ends_with: FailureCode::FuelExhausted,
    },
    HostileType {
        name: "whog",
        module: include_bytes!("../../../wasm/fixtures/hog.wasm"),
        method: "eat",
        ends_with: FailureCode::MemoryExceeded,
    },
];

/// Measures native calls without and with hostile actors. `capacity` is the steps per second that the nodes can make.
pub(super) async fn run(
    figures: &mut Figures,
    deployer: &Deployer,
    caller: &Arc<Node>,
    capacity: f64,
) -> Result<()> {
    let mut actors = Vec::new();
    for hostile in HOSTILE {
        deployer.push(hostile.name, hostile.module, "1")?;
        for (node, actor) in deployer.led_by_each(hostile.name)?.into_iter().enumerate() {
            let actor: ActorAddress = actor.parse()?;
            until_located(caller, &actor, &format!("n{node}")).await?;
            actors.push((actor, hostile));
        }
    }
    let (stop, native) = (Arc::new(AtomicBool::new(false)), Arc::clone(caller));
    let load = tokio::spawn(open_loop::run(capacity * LOAD, Arc::clone(&stop), move |number| {
        let native = Arc::clone(&native);
        async move {
            match is_step(number) {
                true => steps::add(&native, "counter", number).await,
                false => steps::call(&native, "echo", number, "echo").await,
            }
        }
    }));
    tokio::time::sleep(TIME).await;
    let begun = Instant::now();
    let hostile = actors.into_iter().map(|(actor, hostile)| {
        tokio::spawn(call_repeatedly(Arc::clone(caller), actor, hostile, Arc::clone(&stop)))
    });
    let hostile: Vec<_> = hostile.collect();
    tokio::time::sleep(TIME).await;
    stop.store(true, Ordering::Relaxed);
    let ended = load.await??;
    for calls in hostile {
        figures.add("hostile_guests_runs", "runs", calls.await?? as f64);
    }
    figures.add("hostile_guests_failed_calls", "calls", count_failed(&ended) as f64);
    for (name, are_steps) in [("hostile_guests_call", false), ("hostile_guests_step", true)] {
        let those = ended.iter().enumerate().filter(|(number, _)| is_step(*number) == are_steps);
        let those: Vec<&Ended> = those.map(|(_, call)| call).collect();
        compare(figures, name, &those, (begun, TIME));
    }
    Ok(())
}

/// Whether the native call with this number goes to a durable actor. The other calls go to volatile actors.
fn is_step(number: usize) -> bool {
    number.is_multiple_of(2)
}

/// Waits until `caller` knows that the actor runs on the node with the name `node`.
async fn until_located(caller: &Node, actor: &ActorAddress, node: &str) -> Result<()> {
    let started = Instant::now();
    while caller.locate(actor).is_none_or(|place| place.name != node) {
        ensure!(started.elapsed() < TIMEOUT, "the caller never finds {actor} on {node}");
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// Calls a hostile method until `stop` is set, and returns how many times it ran. An outcome other than the
/// expected failure is an error.
async fn call_repeatedly(
    caller: Arc<Node>,
    address: ActorAddress,
    hostile: &'static HostileType,
    stop: Arc<AtomicBool>,
) -> Result<usize> {
    let HostileType { method, ends_with, .. } = hostile;
    let mut runs = 0;
    while !stop.load(Ordering::Relaxed) {
        let (address, method, arguments) = (address.clone(), (*method).to_owned(), Vec::new());
        let call = DynamicCall { address, method, arguments, timeout: None, key: None, principal: None };
        match caller.call_dynamic(call).await {
            Err(failure) if failure.code == *ends_with => runs += 1,
            outcome => bail!("{}.{} ended with {outcome:?}", hostile.name, hostile.method),
        }
    }
    Ok(runs)
}
