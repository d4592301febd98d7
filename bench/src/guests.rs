//! Measures sandboxed actors (*guests*): their calls compared with calls of native actors, and deployments to
//! three real nodes.

mod by_http;
mod calls;
mod deployer;
mod hostile;
mod rollout;
mod steps;

use std::path::Path;

use anyhow::Result;

use crate::figures::Figures;
use crate::load;

pub(crate) use calls::child;
use deployer::{COUNTS_ONCE, COUNTS_TWICE, Deployer, NODES};

/// The number of modules that are pushed and rolled back while the nodes are idle.
const PUSHES: usize = 3;

/// Figures and the values that they must stay below.
pub(crate) const GOALS: [(&str, f64); 9] = [
    ("guest_call_above_native", 2.0),
    ("guest_activation", 30.0),
    ("guest_push", 2000.0),
    ("guest_rollback", 200.0),
    ("guest_rollout_failed_calls", 1.0),
    ("guest_rollout_p99_to_before", 2.0),
    ("hostile_guests_failed_calls", 1.0),
    ("hostile_guests_call_p99_to_before", 2.0),
    ("hostile_guests_step_p99_to_before", 2.0),
];

/// Figures, each with the lowest value that the benchmark accepts.
pub(crate) const MINIMA: [(&str, f64); 1] = [("guest_steps_to_native", 0.8)];

/// Like `MINIMA`, for the figures that exist only if workerd is measured.
pub(crate) const WORKERD_MINIMA: [(&str, f64); 2] =
    [("guest_http_hello_to_workerd", 1.0), ("guest_http_object_to_workerd", 2.0)];

/// Measures in-process calls and HTTP calls `runs` times, and everything else once. `workerd` is the path of the
/// workerd executable, which is the peer for the HTTP calls.
pub(crate) fn measure(runs: usize, workerd: Option<&Path>) -> Result<Figures> {
    let mut figures = Figures::default();
    for _ in 0..runs {
        load::runtime()?.block_on(calls::run(&mut figures))?;
    }
    let above_native = figures.median("guest_call") - figures.median("native_call");
    figures.add("guest_call_above_native", "us", above_native);
    calls::memory(&mut figures)?;
    load::runtime()?.block_on(by_http::run(&mut figures, runs, workerd))?;
    let mut deployer = Deployer::start(NODES)?;
    let done = load::runtime()?.block_on(deploy(&mut figures, &mut deployer));
    if done.is_err() {
        figures.print();
        eprintln!("the data and the logs of the nodes are in {}", deployer.cluster.keep().display());
    }
    done.map(|()| figures)
}

async fn deploy(figures: &mut Figures, deployer: &mut Deployer) -> Result<()> {
    // The first push also creates the actor that decides about deployments, so it is not measured.
    deployer.push_counter(COUNTS_ONCE, &["wcounter/first".to_owned()])?;
    let actors = deployer.led_by_each("wcounter")?;
    for _ in 0..PUSHES {
        let pushed = deployer.push_counter(COUNTS_TWICE, &actors)?;
        figures.add("guest_push", "ms", pushed.as_secs_f64() * 1000.0);
        let rolled_back = deployer.roll_back_counter(COUNTS_ONCE, &actors)?;
        figures.add("guest_rollback", "ms", rolled_back.as_secs_f64() * 1000.0);
    }
    let caller = deployer.cluster.caller().await?;
    let capacity = steps::run(figures, &caller.core).await?;
    rollout::run(figures, deployer, &caller.core, (&actors[..], capacity.guest)).await?;
    hostile::run(figures, deployer, &caller.core, capacity.native).await
}
