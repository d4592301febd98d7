//! Measures the simulator: the speed of virtual time, the start of a cluster, the cost of gossip, and how many nodes
//! are wrongly declared dead. Speeds count processor time, so that other programs on the machine do not affect them.

use std::time::Duration;

use anyhow::Result;
use gritmesh_sim::{Report, RunOptions, Sim, TraceOptions, measure, run, run_cluster};

use crate::figures::Figures;
use crate::process::cpu_seconds;

/// Figures and the values that they must stay below.
pub(crate) const GOALS: [(&str, f64); 1] = [("simulated_start_5_nodes", 5.0)];

/// Figures and their minimum values.
pub(crate) const MINIMA: [(&str, f64); 2] =
    [("simulated_seconds_5_nodes", 1000.0), ("simulated_seconds_5_nodes_chaos", 150.0)];

const NODES: u16 = 5;

/// The virtual duration of the run that measures the simulator's speed under a light load.
const SPEED_OVER: Duration = Duration::from_secs(300);

/// The number of complete runs in one sample of the simulator's speed with faults. Each run has its own
/// seed, and so its own faults.
const CHAOS_RUNS: u64 = 10;

/// The number of clusters that are started for one sample.
const STARTS: u64 = 100;

/// All processes of a cluster must have started within this virtual time.
const START_LIMIT: Duration = Duration::from_secs(1);

/// The sizes of the clusters whose gossip is measured, each with the virtual duration of the measurement. A simulation
/// of a thousand complete nodes would take too long for a benchmark; `gritmesh sim scale` covers that size.
const SIZES: [(u16, Duration); 2] = [(10, Duration::from_secs(60)), (100, Duration::from_secs(30))];

/// The virtual duration of the run with stalling nodes. No healthy node should be declared dead in this hour.
const STALLS_OVER: Duration = Duration::from_secs(3600);

pub(crate) fn measure(runs: usize) -> Result<Figures> {
    let mut figures = Figures::default();
    for number in 0..runs as u64 {
        let (passed, took_s) = timed(|| measure::light_load(number, SPEED_OVER))?;
        figures.add("simulated_seconds_5_nodes", "s/s", passed.as_secs_f64() / took_s);
        let (passed, took_s) = timed(|| chaos(run, number * CHAOS_RUNS))?;
        figures.add("simulated_seconds_5_nodes_chaos", "s/s", passed.as_secs_f64() / took_s);
        // The figure above pays for the small worlds and drills of each seed, but does not count their virtual time.
        let (passed, took_s) = timed(|| chaos(run_cluster, number * CHAOS_RUNS))?;
        figures.add("simulated_seconds_5_nodes_chaos_only_cluster", "s/s", passed.as_secs_f64() / took_s);
        let ((), took_s) = timed(|| (0..STARTS).for_each(start))?;
        figures.add("simulated_start_5_nodes", "ms", took_s * 1000.0 / STARTS as f64);
    }
    // The following figures depend only on the seed, so they are the same in every run.
    for (nodes, duration) in SIZES {
        let gossip = measure::gossip(nodes, duration);
        figures.add(format!("gossip_{nodes}_nodes"), "bytes/node/s", gossip.bytes_per_node_second);
        figures.add(format!("gossip_{nodes}_nodes_formed"), "s", gossip.formed_after.as_secs_f64());
    }
    let growth = figures.median("gossip_100_nodes") / figures.median("gossip_10_nodes");
    figures.add("gossip_growth_10_to_100", "times", growth);
    let deaths = measure::false_deaths(1, STALLS_OVER);
    figures.add("hour_of_2s_stalls", "stalls", deaths.stalls as f64);
    figures.add("hour_of_2s_stalls_healthy_declared_dead", "deaths", deaths.healthy as f64);
    Ok(figures)
}

/// Performs some work. Also returns the processor time that it took, in seconds.
fn timed<T>(work: impl FnOnce() -> T) -> Result<(T, f64)> {
    let this_process = std::process::id();
    let before_s = cpu_seconds(this_process)?;
    let done = work();
    Ok((done, cpu_seconds(this_process)? - before_s))
}

/// Runs a complete simulation for each of `CHAOS_RUNS` seeds, with load, faults and all checkers. Returns the virtual
/// time that passed.
fn chaos(run: fn(RunOptions) -> Report, first_seed: u64) -> Duration {
    let seeds = first_seed..first_seed + CHAOS_RUNS;
    let options = |seed: u64| {
        let trace = TraceOptions { lines_kept: 0, ..TraceOptions::default() };
        RunOptions { nodes: NODES, trace, ..RunOptions::of_seed(seed.to_string()) }
    };
    seeds.map(|seed| run(options(seed)).virtual_time).sum()
}

/// Starts a cluster, and ends it as soon as all of its processes run.
fn start(seed: u64) {
    let mut sim = Sim::new(seed).nodes(NODES).launch();
    let all_run = sim.run_until(START_LIMIT, |sim| sim.running().count() == usize::from(NODES));
    assert!(all_run, "{NODES} processes run within {START_LIMIT:?}");
}
