//! Benchmarks. They print every figure in the documentation.
//!
//! Each line is `name=median unit (min-max, n=runs)`. A *floor* is the best that the machine can do, and a
//! *peer* is another system under the same load. Both are measured in the same run and on the same machine as
//! the figure, because only then can they be compared.

#![expect(clippy::print_stdout, reason = "the figures are the output")]

mod application;
mod check;
mod cluster;
mod collect;
mod counting_disk;
mod disk_floor;
mod durable;
mod failover;
mod figures;
mod floor;
mod floors;
mod grit;
mod guests;
mod http;
mod link;
mod load;
mod local;
mod member;
mod memory;
mod mixed;
mod mixed_load;
mod open_loop;
mod page;
mod peers;
mod process;
mod recovery;
mod remote;
mod repair;
mod report;
mod retention;
mod retries;
mod role;
mod shards;
mod simulation;
mod stored;
mod transfer;
mod update;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::{Parser, Subcommand};
// On Linux, mimalloc replaces `malloc`, as in the stock binary. Here it keeps free memory for a second, and not for 10 ms.
use mimalloc as _;

use figures::Figures;
use peers::Peers;

const EXAMPLES: &str = "Examples:
  gritmesh-bench all
  gritmesh-bench --runs 9 remote
  gritmesh-bench failover --kills 200
  gritmesh-bench stored --actors 1000000
  gritmesh-bench grit --mib 1024
  gritmesh-bench --runs 1 mixed --calls 10000
  gritmesh-bench retention --minutes 10
  gritmesh-bench --runs 1 guests
  gritmesh-bench peers --peers target/release/gritmesh-bench-peers
  gritmesh-bench check --peers target/release/gritmesh-bench-peers";

/// The default number of kills.
const KILLS: usize = 20;

/// The default number of durable actors in `recovery`.
const HEADS: usize = 1_000_000;

/// The default number of messages in `update`.
const MESSAGES: usize = 100_000;

/// The default number of actors in `stored`.
const ACTORS: usize = 100_000;

/// The default size of the object in `grit`.
const OBJECT_MIB: usize = 256;

/// The default number of calls in `mixed`.
const MIXED_CALLS: usize = 100_000;

/// The default number of pieces in `collect`. A report uses fewer pieces, so that this part takes only minutes.
const PIECES: usize = 10_000_000;
const PIECES_IN_REPORT: usize = 1_000_000;

/// The default duration of `retention`.
const RETENTION_MINUTES: u32 = 60;

/// Measures Gritmesh on this machine.
#[derive(Debug, Parser)]
#[command(after_help = EXAMPLES)]
struct Arguments {
    /// Runs of each figure; the median is printed.
    #[arg(long, default_value_t = 5, global = true)]
    runs: usize,
    #[command(subcommand)]
    part: Part,
}

#[derive(Clone, Debug, Subcommand)]
enum Part {
    /// All measurements without the peers; takes more than half an hour.
    All,
    /// The best possible performance of this machine's disk, loopback and cores.
    Floors,
    /// Calls within one process, compared with plain tokio channels.
    Local,
    /// Memory of an idle actor, and of a million of them.
    Memory,
    /// Calls between two processes, compared with a bare libp2p stream.
    Remote,
    /// Steps of durable actors on three processes: rates, latencies, and bytes written.
    Durable,
    /// Calls of several kinds on three processes, and what the bytes consist of that each step writes.
    Mixed {
        /// Number of calls of 64 callers. One caller alone makes a twentieth of them.
        #[arg(long, default_value_t = MIXED_CALLS)]
        calls: usize,
    },
    /// Kills leaders of durable actors under load, and checks that no acknowledged step is lost.
    Failover {
        /// Number of kills, one after the other.
        #[arg(long, default_value_t = KILLS)]
        kills: usize,
    },
    /// Restart of a killed node with many durable actors.
    Recovery {
        /// Number of durable actors.
        #[arg(long, default_value_t = HEADS)]
        heads: usize,
    },
    /// Snapshot transfer to a new replica, compared with a bare libp2p stream.
    Transfer,
    /// Updates three nodes to another build and back under load, and checks that no call fails and nothing is lost.
    Update {
        /// The least number of messages. For every ten messages, there is a reminder.
        #[arg(long, default_value_t = MESSAGES)]
        messages: usize,
        /// The load, in percent of what the nodes can serve. Near 100, calls time out, but nothing may be lost.
        #[arg(long, default_value_t = update::LOAD_PERCENT, value_parser = clap::value_parser!(u32).range(1..=200))]
        load_percent: u32,
    },
    /// Lists of many stored actors and of stuck work, and the replay of 10,000 dead letters.
    Stored {
        /// Number of stored actors.
        #[arg(long, default_value_t = ACTORS)]
        actors: usize,
    },
    /// Large objects on three processes, compared with bare libp2p streams and plain TCP to the same disks.
    Grit {
        /// Size of the object in MiB.
        #[arg(long, default_value_t = OBJECT_MIB)]
        mib: usize,
        /// The program of `bench/blobs`. Without it, iroh-blobs is not measured.
        #[arg(long, value_name = "PROGRAM")]
        blobs: Option<PathBuf>,
    },
    /// Copies of a large object that are restored after a node has lost its disk, idle and under load.
    Repair {
        /// Size of the object in MiB.
        #[arg(long, default_value_t = OBJECT_MIB)]
        mib: usize,
        /// Seconds under load before the disk is lost. A long time shows how much calls slow down without a repair.
        #[arg(long, default_value_t = repair::BEFORE_S)]
        before_s: u64,
    },
    /// Deletion of the unneeded hundredth of many pieces of large objects, and the longest pause of the node.
    Collect {
        /// Number of pieces.
        #[arg(long, default_value_t = PIECES)]
        pieces: usize,
    },
    /// Disk, memory and open files under a lasting load, if steps are kept for only a minute.
    Retention {
        /// Duration in minutes, at least 3.
        #[arg(long, default_value_t = RETENTION_MINUTES)]
        minutes: u32,
        /// The page to write. The plot is written next to it.
        #[arg(long, value_name = "FILE")]
        report: Option<PathBuf>,
    },
    /// Start, detection and failover of real node processes.
    Cluster {
        /// The `gritmesh` binary; by default the one next to this program.
        #[arg(long)]
        binary: Option<PathBuf>,
    },
    /// Founding and failover of three node processes with many shards.
    Shards(shards::Options),
    /// HTTP calls over persistent connections.
    Http,
    /// Sandboxed actors next to native ones, and deployments to three processes, also under load.
    Guests {
        /// The program `workerd`. Without it, this peer is not measured.
        #[arg(long, value_name = "PROGRAM")]
        workerd: Option<PathBuf>,
    },
    /// Only the peers: etcd, kameo and ractor.
    Peers(Peers),
    /// All measurements, alternating with the peers, written to the page of figures and to the README's
    /// table.
    Report {
        #[command(flatten)]
        peers: Peers,
        /// The program of `bench/blobs`. Without it, iroh-blobs is not measured.
        #[arg(long)]
        blobs: Option<PathBuf>,
        /// The program `workerd`. Without it, this peer is not measured.
        #[arg(long)]
        workerd: Option<PathBuf>,
        /// Begin no further part after this time in minutes. The figures of the parts that are left out are missing.
        #[arg(long)]
        minutes: Option<u64>,
        /// The page to write.
        #[arg(long, default_value = "docs/figures.md")]
        page: PathBuf,
        /// The document whose table of figures is replaced.
        #[arg(long, default_value = "README.md")]
        readme: PathBuf,
    },
    /// Measures the ratios to floors and peers again, and fails if one is below 0.8 of its value on the page of
    /// figures. Takes some minutes. If a ratio is too low after three runs, six more follow, and all nine count.
    Check {
        #[command(flatten)]
        peers: Peers,
        /// The page to compare with.
        #[arg(long, default_value = "docs/figures.md")]
        page: PathBuf,
    },
    /// Speed of the simulator, and gossip from 10 to 1,000 members.
    Simulation,
    /// The child process of a measurement.
    #[command(hide = true)]
    Child {
        /// The role of the process.
        role: String,
        /// The arguments of the role.
        arguments: Vec<String>,
    },
}

fn main() -> Result<ExitCode> {
    let Arguments { runs, part } = Arguments::parse();
    let done = match part {
        Part::All => everything(runs).map(drop),
        Part::Floors => print(floors::measure(runs)),
        Part::Durable => print(durable::measure(runs)),
        Part::Mixed { calls } => print(mixed::measure(runs, calls)),
        Part::Failover { kills } => print(failover::measure(kills)),
        Part::Recovery { heads } => print(recovery::measure(runs, heads)),
        Part::Transfer => print(transfer::measure(runs)),
        Part::Update { messages, load_percent } => {
            prove(update::measure(messages, load_percent), &update::GOALS, &[])
        }
        Part::Stored { actors } => prove(stored::measure(actors), &stored::GOALS, &[]),
        Part::Grit { mib, blobs } => print(grit::measure(runs, mib, blobs.as_deref())),
        Part::Repair { mib, before_s } => print(repair::measure(mib, before_s)),
        Part::Collect { pieces } => print(collect::measure(pieces)),
        Part::Retention { minutes, report } => {
            prove(retention::measure(minutes, report.as_deref()), &retention::GOALS, &[])
        }
        Part::Local => print(local::measure(runs)),
        Part::Memory => print(memory::measure(runs)),
        Part::Remote => print(remote::measure(runs)),
        Part::Cluster { binary } => print(cluster::measure(runs, binary)),
        Part::Shards(options) => print(shards::measure(runs, options)),
        Part::Http => print(http::measure(runs)),
        Part::Guests { workerd } => {
            let of_peer = if workerd.is_some() { &guests::WORKERD_MINIMA[..] } else { &[] };
            prove(
                guests::measure(runs, workerd.as_deref()),
                &guests::GOALS,
                &[&guests::MINIMA, of_peer].concat(),
            )
        }
        Part::Simulation => prove(simulation::measure(runs), &simulation::GOALS, &simulation::MINIMA),
        Part::Peers(peers) => print(peers.measure(runs)),
        Part::Report { peers, blobs, workerd, minutes, page, readme } => {
            let ends = minutes.map(|minutes| Instant::now() + Duration::from_secs(60 * minutes));
            let parts = |runs| everything_else(runs, [blobs.as_deref(), workerd.as_deref()], ends);
            report::write(runs, &peers, (&page, &readme), parts)
        }
        Part::Check { peers, page } => check::compare(runs.min(check::RUNS_MAX), &peers, &page),
        Part::Child { role, arguments } if role == application::ROLE => return application::run(arguments),
        Part::Child { role, arguments } => child(&role, &arguments),
    };
    done.map(|()| ExitCode::SUCCESS)
}

fn print(figures: Result<Figures>) -> Result<()> {
    figures.map(|figures| figures.print())
}

/// Prints the figures. Returns an error if a figure is not below its goal, or is below its minimum.
fn prove(figures: Result<Figures>, goals: &[(&str, f64)], minima: &[(&str, f64)]) -> Result<()> {
    let figures = figures?;
    figures.print();
    let missed = [figures.missed(goals), figures.too_low(minima)].concat();
    ensure!(missed.is_empty(), "goals are missed:\n{}", missed.join("\n"));
    Ok(())
}

/// Measures all parts without the peers. Prints the figures of each part when it ends.
fn everything(runs: usize) -> Result<Figures> {
    let mut all = durable::measure(runs)?;
    all.extend(local::measure(runs)?);
    all.print();
    all.extend(everything_else(runs, [None; 2], None)?);
    Ok(all)
}

/// Measures all parts except `durable` and `local`, and prints how long each of them takes. `report` measures those two
/// itself, alternately with other systems. `blobs` and `workerd` are the programs of two peers. Parts that have not
/// begun by the time `ends` are skipped.
fn everything_else(
    runs: usize,
    [blobs, workerd]: [Option<&Path>; 2],
    ends: Option<Instant>,
) -> Result<Figures> {
    let mut all = Figures::default();
    // The longest parts come last, because a short report leaves them out.
    let parts: [(&str, &dyn Fn() -> Result<Figures>); 16] = [
        ("floors", &|| floors::measure(runs)),
        ("mixed", &|| mixed::measure(runs, MIXED_CALLS)),
        ("transfer", &|| transfer::measure(runs)),
        ("guests", &|| guests::measure(runs, workerd)),
        ("simulation", &|| simulation::measure(runs)),
        ("http", &|| http::measure(runs)),
        ("remote", &|| remote::measure(runs)),
        ("failover", &|| failover::measure(KILLS)),
        ("grit", &|| grit::measure(runs, OBJECT_MIB, blobs)),
        ("update", &|| update::measure(MESSAGES, update::LOAD_PERCENT)),
        ("cluster", &|| cluster::measure(runs, None)),
        ("memory", &|| memory::measure(runs)),
        ("repair", &|| repair::measure(OBJECT_MIB, repair::BEFORE_S)),
        ("recovery", &|| recovery::measure(runs, HEADS)),
        ("stored", &|| stored::measure(ACTORS)),
        ("collect", &|| collect::measure(PIECES_IN_REPORT)),
    ];
    for (name, part) in parts {
        if ends.is_some_and(|ends| Instant::now() >= ends) {
            eprintln!("{name} is left out");
            continue;
        }
        let started = Instant::now();
        let figures = match part() {
            Ok(figures) => figures,
            // Continue, so that the figures of the other parts are not lost. They take long to measure.
            Err(error) => {
                eprintln!("{name} failed, and its figures are missing: {error:#}");
                continue;
            }
        };
        eprintln!("{name} took {:.1} minutes", started.elapsed().as_secs_f64() / 60.0);
        figures.print();
        all.extend(figures);
    }
    Ok(all)
}

fn child(role: &str, arguments: &[String]) -> Result<()> {
    match role {
        "memory" => memory::child(arguments),
        "idle-guests" => guests::child(),
        "floor" => floor::serve(),
        "disk" => disk_floor::serve(arguments),
        "echo" => floors::echo(),
        "member" => process::serve(arguments),
        "node" => remote::serve(arguments),
        other => anyhow::bail!("no such role: {other}"),
    }
}
