//! Measures what many shards cost on three real processes: the founding of the cluster, and a failover.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::cluster::{self, Cluster};
use crate::figures::Figures;
use crate::process::cpu_seconds;
use crate::transfer::quiet;

const NODES: usize = 3;
const VICTIM: usize = 2;
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);
/// Longer than an idle shard takes to hibernate.
const IDLE: Duration = Duration::from_secs(7);

#[derive(Args, Clone, Debug)]
pub(crate) struct Options {
    /// The number of shards.
    #[arg(long, default_value_t = 1024)]
    shards: u32,
    /// Lets the shards hibernate before a node fails.
    #[arg(long)]
    idle: bool,
    /// Suspends the node instead of killing it, so that its connections stay open.
    #[arg(long)]
    silent: bool,
    /// The `gritmesh` binary; by default the one next to this program.
    #[arg(long)]
    binary: Option<PathBuf>,
}

pub(crate) fn measure(runs: usize, Options { shards, idle, silent, binary }: Options) -> Result<Figures> {
    let binary = cluster::stock_binary(binary)?;
    let mut figures = Figures::default();
    for _ in 0..runs {
        let mut add = |name, unit, value| figures.add(format!("shards_{shards}_{name}"), unit, value);
        let started = Instant::now();
        let cluster = Cluster::start_with(NODES, || Ok(up(&binary, shards)))?;
        add("ready", "s", started.elapsed().as_secs_f64());
        let processes = cluster.process_ids();
        add("ready_cpu", "s", processes.iter().copied().map(cpu_seconds).sum::<Result<f64>>()?);
        add("founder_peak", "MiB", peak_mib(processes[0])?);
        processes.into_iter().try_for_each(quiet)?;
        if idle {
            std::thread::sleep(IDLE);
        }
        let signal = if silent { "-STOP" } else { "-KILL" };
        add("failover", "s", fail_over(&cluster, shards, signal)?.as_secs_f64());
    }
    Ok(figures)
}

fn up(binary: &Path, shards: u32) -> Command {
    let mut up = Command::new(binary);
    up.arg("up").env("GRITMESH_SHARDS", shards.to_string());
    up
}

/// Sends a signal to a node. Returns the time until a survivor knows that the survivors lead all shards.
fn fail_over(cluster: &Cluster, shards: u32, signal: &str) -> Result<Duration> {
    let (started, victim) = (Instant::now(), format!("n{VICTIM}"));
    cluster.signal(VICTIM, signal)?;
    loop {
        let status = cluster.get(0, "/v1/cluster").unwrap_or_default();
        let survivors = status["members"].as_array().into_iter().flatten().filter(|it| it["name"] != victim);
        let led: u64 = survivors.filter_map(|member| member["shards"].as_u64()).sum();
        if led == u64::from(shards) {
            return Ok(started.elapsed());
        }
        ensure!(started.elapsed() < TIMEOUT, "the survivors lead only {led} of {shards} shards");
        std::thread::sleep(POLL);
    }
}

/// The most memory that a process has had.
fn peak_mib(process: u32) -> Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status"))?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
    Ok(kib.context("the status of a process has its peak memory")?.trim().parse::<f64>()? / 1024.0)
}
