//! Pushes a new build to three nodes that run at half of their capacity. Compares the latencies after the start
//! of the push with those before it.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use gritmesh_core::Node;

use super::deployer::{COUNTS_TWICE, Deployer};
use super::steps;
use crate::figures::{Figures, percentile_us};
use crate::open_loop::{self, Ended};

/// How long calls are measured before the push begins, and again after it has begun.
const AROUND_PUSH: Duration = Duration::from_secs(10);
/// The maximum number of failures that are printed.
const NAMED: usize = 5;

/// Measures a push under load. `actors` has one actor per node. `capacity` is the nodes' maximum steps per second.
pub(super) async fn run(
    figures: &mut Figures,
    deployer: &mut Deployer,
    caller: &Arc<Node>,
    (actors, capacity): (&[String], f64),
) -> Result<()> {
    let (stop, caller) = (Arc::new(AtomicBool::new(false)), Arc::clone(caller));
    let load = tokio::spawn(open_loop::run(capacity / 2.0, Arc::clone(&stop), move |number| {
        let caller = Arc::clone(&caller);
        async move { steps::add(&caller, "wcounter", number).await }
    }));
    tokio::time::sleep(AROUND_PUSH).await;
    let begun = Instant::now();
    let pushed = deployer.push_counter(COUNTS_TWICE, actors);
    tokio::time::sleep_until((begun + AROUND_PUSH).into()).await;
    stop.store(true, Ordering::Relaxed);
    let ended = load.await??;
    figures.add("guest_rollout", "ms", pushed?.as_secs_f64() * 1000.0);
    figures.add("guest_rollout_calls", "calls", ended.len() as f64);
    figures.add("guest_rollout_failed_calls", "calls", count_failed(&ended) as f64);
    compare(figures, "guest_rollout", &ended.iter().collect::<Vec<_>>(), (begun, AROUND_PUSH));
    Ok(())
}

/// Records the 99th percentile of the latencies in two periods of length `time`: before and after `begun`.
pub(super) fn compare(
    figures: &mut Figures,
    name: &str,
    ended: &[&Ended],
    (begun, time): (Instant, Duration),
) {
    let p99_ms = |during: Range<Instant>| {
        let calls = ended.iter().filter(|call| during.contains(&call.due));
        let mut latencies: Vec<u64> = calls.map(|call| call.took.as_nanos() as u64).collect();
        percentile_us(&mut latencies, 99) / 1000.0
    };
    let (before, after) = (p99_ms(begun - time..begun), p99_ms(begun..begun + time));
    figures.add(format!("{name}_p99_before"), "ms", before);
    figures.add(format!("{name}_p99"), "ms", after);
    figures.add(format!("{name}_p99_to_before"), "times", after / before);
}

/// Counts the failed calls, and prints the first failures.
pub(super) fn count_failed(ended: &[Ended]) -> usize {
    let failures = || ended.iter().filter_map(|call| call.failure.as_deref());
    failures().take(NAMED).for_each(|failure| eprintln!("a call failed: {failure}"));
    failures().count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_are_compared_with_those_of_the_same_time_before() {
        let (begun, second) = (Instant::now() + Duration::from_secs(10), Duration::from_secs(1));
        let call = |due, took_ms| Ended { due, took: Duration::from_millis(took_ms), failure: None };
        let ended = [
            call(begun - 2 * second, 500),
            call(begun - second, 2),
            call(begun, 6),
            call(begun + second, 500),
        ];
        let mut figures = Figures::default();
        compare(&mut figures, "calls", &ended.iter().collect::<Vec<_>>(), (begun, second));
        let names = ["calls_p99_before", "calls_p99", "calls_p99_to_before"];
        let medians = names.map(|name| figures.median(name));
        assert_eq!(medians, [2.0, 6.0, 3.0]);
    }
}
