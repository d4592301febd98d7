//! Measures whether the disks, the memory and the open files of nodes stay bounded under a lasting load, if the nodes keep
//! the steps of actors for only a minute.

mod page;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tokio::task::JoinHandle;

use crate::figures::{Figures, percentile_us};
use crate::load;
use crate::member::{Member, MemberConfig};
use crate::memory::resident_of;
use crate::mixed_load::MixedLoad;
use crate::process::Process;

const NODES: usize = 3;
/// How long the nodes keep steps, and answers to calls with an idempotency key.
const KEPT: Duration = Duration::from_secs(60);
/// The load: the calls per second, and the number of callers that share them. A call makes one step on average.
const CALLS_PER_SECOND: f64 = 1000.0;
const CALLERS: usize = 64;
/// The number of other accounts to which each account transfers money. The number is small and fixed, because the store
/// keeps the message sequence numbers of each pair of sender and receiver forever. If new pairs kept appearing, the
/// state itself would grow for hours.
const PAYEES: usize = 4;
const SAMPLED_EVERY: Duration = Duration::from_secs(5);
/// The number of samples between two progress messages.
const TOLD_EVERY: usize = 12;
/// After this many seconds, the nodes delete as much as they write. Only later samples count for the goals.
const FILLED_AFTER_S: f64 = 120.0;
/// The shortest duration in minutes that shows whether something grows.
const MINUTES_MIN: u32 = 3;
const MB: f64 = 1e6;

/// Figures and the values that they must stay below. A `growth` figure compares the last third of the
/// run with the first third.
pub(crate) const GOALS: [(&str, f64); 4] = [
    ("retention_disk_to_live_max", 2.0),
    ("retention_disk_growth", 1.1),
    ("retention_memory_growth", 1.1),
    ("retention_files_growth", 1.1),
];

/// Reads one value of a sample.
type Reading = fn(&Sample) -> f64;

/// The figures that show growth, each with the value that must not grow.
const GROWING: [(&str, Reading); 3] = [
    ("retention_disk_growth", |sample| sample.disk_mb),
    ("retention_memory_growth", |sample| sample.memory_mb),
    ("retention_files_growth", |sample| sample.files),
];

/// The state of the nodes at one moment. The sizes are the average of all nodes.
#[derive(Clone, Copy, Debug)]
struct Sample {
    seconds: f64,
    /// The space that the data directory takes.
    disk_mb: f64,
    /// The size of all rows that the database would return.
    live_mb: f64,
    memory_mb: f64,
    files: f64,
    /// The rate of calls since the last sample.
    calls_per_second: f64,
    p99_ms: f64,
}

/// Runs the load for some minutes. Writes a page with the samples to `report`, and the plot next to it.
pub(crate) fn measure(minutes: u32, report: Option<&Path>) -> Result<Figures> {
    ensure!(minutes >= MINUTES_MIN, "it takes at least {MINUTES_MIN} minutes to see whether something grows");
    let duration = Duration::from_secs(60 * u64::from(minutes));
    let samples = load::runtime()?.block_on(run(duration))?;
    let figures = figures(&samples);
    if let Some(path) = report {
        page::write(path, &samples, &figures.missed(&GOALS))?;
        eprintln!("wrote {} and the plot next to it", path.display());
    }
    Ok(figures)
}

async fn run(duration: Duration) -> Result<Vec<Sample>> {
    let mut nodes = Nodes::start().await?;
    let load = MixedLoad::start(&nodes.caller.core, PAYEES).await?;
    let calls =
        Arc::new(Calls { started: Instant::now(), stop: AtomicBool::default(), took: Mutex::default() });
    let callers: Vec<_> = (0..CALLERS)
        .map(|caller| tokio::spawn(call_steadily(caller, Arc::clone(&load), Arc::clone(&calls))))
        .collect();
    let (mut samples, mut last) = (Vec::new(), calls.started);
    // A caller ends early only if a call has failed.
    while calls.started.elapsed() < duration && !callers.iter().any(JoinHandle::is_finished) {
        tokio::time::sleep_until((last + SAMPLED_EVERY).into()).await;
        let now = Instant::now();
        let mut took = std::mem::take(&mut *calls.took.lock().expect("no holder panics"));
        let sample = Sample {
            seconds: (now - calls.started).as_secs_f64(),
            calls_per_second: took.len() as f64 / (now - last).as_secs_f64(),
            p99_ms: percentile_us(&mut took, 99) / 1000.0,
            ..nodes.sample()?
        };
        if samples.len().is_multiple_of(TOLD_EVERY) {
            let Sample { seconds, disk_mb, live_mb, .. } = sample;
            eprintln!("after {seconds:.0} s, a disk has {disk_mb:.0} MB, of which {live_mb:.0} MB are live");
        }
        samples.push(sample);
        last = now;
    }
    calls.stop.store(true, Ordering::Relaxed);
    for caller in callers {
        caller.await??;
    }
    load.settled().await?;
    Ok(samples)
}

/// The state that all callers share.
struct Calls {
    started: Instant,
    stop: AtomicBool,
    /// The latencies since the last sample, in nanoseconds.
    took: Mutex<Vec<u64>>,
}

/// Makes the calls of one caller, each when it is due. A latency also includes the time between the due time
/// and the start of the call.
async fn call_steadily(caller: usize, load: Arc<MixedLoad>, calls: Arc<Calls>) -> Result<()> {
    for number in (caller..).step_by(CALLERS) {
        let due = calls.started + Duration::from_secs_f64(number as f64 / CALLS_PER_SECOND);
        tokio::time::sleep_until(due.into()).await;
        if calls.stop.load(Ordering::Relaxed) {
            break;
        }
        load.call(number).await?;
        let took = u64::try_from(due.elapsed().as_nanos())?;
        calls.took.lock().expect("no holder panics").push(took);
    }
    Ok(())
}

/// Three nodes, and a caller in this process, which holds no shards.
struct Nodes {
    caller: Member,
    nodes: Vec<(Process, PathBuf)>,
    _directory: tempfile::TempDir,
}

impl Nodes {
    async fn start() -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let mut seeds = Vec::new();
        let mut nodes = Vec::new();
        for node in 0..NODES {
            let data = directory.path().join(node.to_string());
            let process =
                Process::start(MemberConfig { kept: Some(KEPT), ..MemberConfig::new(&data, &seeds) })?;
            seeds.push(process.address());
            nodes.push((process, data));
        }
        let config = MemberConfig::new(&directory.path().join("caller"), &seeds);
        let caller = Member::start(MemberConfig { weight: 0, ..config }).await?;
        caller.settled(NODES).await?;
        Ok(Self { caller, nodes, _directory: directory })
    }

    /// Takes a sample of the nodes. The sample's fields about calls are left at 0.
    fn sample(&mut self) -> Result<Sample> {
        let (mut disk, mut live, mut memory, mut files) = (0.0, 0.0, 0.0, 0.0);
        for (process, data) in &mut self.nodes {
            disk += disk_bytes(data) as f64;
            live += process.live_bytes()?;
            memory += resident_of(process.id())?;
            files += fs::read_dir(format!("/proc/{}/fd", process.id()))?.count() as f64;
        }
        let nodes = NODES as f64;
        Ok(Sample {
            seconds: 0.0,
            disk_mb: disk / nodes / MB,
            live_mb: live / nodes / MB,
            memory_mb: memory / nodes / MB,
            files: files / nodes,
            calls_per_second: 0.0,
            p99_ms: 0.0,
        })
    }
}

/// The space that the files of a directory take. Files that the database deletes meanwhile do not count.
fn disk_bytes(directory: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => disk_bytes(&entry.path()),
        Ok(found) => found.blocks() * 512,
        Err(_) => 0,
    };
    fs::read_dir(directory).into_iter().flatten().flatten().map(size).sum()
}

fn figures(samples: &[Sample]) -> Figures {
    let mut figures = Figures::default();
    let filled: Vec<&Sample> = samples.iter().filter(|sample| sample.seconds > FILLED_AFTER_S).collect();
    let mut largest = 0.0_f64;
    for sample in &filled {
        let to_live = sample.disk_mb / sample.live_mb;
        largest = largest.max(to_live);
        figures.add("retention_disk", "MB", sample.disk_mb);
        figures.add("retention_live", "MB", sample.live_mb);
        figures.add("retention_disk_to_live", "times", to_live);
        figures.add("retention_memory", "MB", sample.memory_mb);
        figures.add("retention_files", "files", sample.files);
        figures.add("retention_calls", "calls/s", sample.calls_per_second);
        figures.add("retention_calls_p99", "ms", sample.p99_ms);
    }
    figures.add("retention_disk_to_live_max", "times", largest);
    for (name, value) in GROWING {
        figures.add(name, "times", growth(&filled, value));
    }
    figures
}

/// Compares the median of the last third of the samples with that of the first third.
fn growth(samples: &[&Sample], value: fn(&Sample) -> f64) -> f64 {
    let third = samples.len() / 3;
    let median = |samples: &[&Sample]| {
        let mut values: Vec<f64> = samples.iter().map(|sample| value(sample)).collect();
        values.sort_by(f64::total_cmp);
        values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
    };
    median(&samples[samples.len() - third..]) / median(&samples[..third])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A run of ten minutes in which the disk takes more and more space.
    pub(super) fn growing() -> Vec<Sample> {
        let sample = |number: u32| Sample {
            seconds: f64::from(number) * 5.0,
            disk_mb: 100.0 + f64::from(number),
            live_mb: 100.0,
            memory_mb: 200.0,
            files: 50.0,
            calls_per_second: CALLS_PER_SECOND,
            p99_ms: 20.0,
        };
        (1..=120).map(sample).collect()
    }

    #[test]
    fn growth_misses_its_goal() {
        let figures = figures(&growing());
        assert_eq!(figures.median("retention_disk_to_live_max"), 2.2);
        let missed = figures.missed(&GOALS);
        assert_eq!(missed.len(), 2, "{missed:?}");
        assert!(missed[1].starts_with("retention_disk_growth is 1."), "{missed:?}");
    }

    #[test]
    fn a_run_without_samples_misses_all_goals() {
        assert_eq!(figures(&[]).missed(&GOALS).len(), 3);
    }
}
