//! Measures the snapshot transfer of a shard to a new replica. Two baselines (floors) serve for comparison: a bare
//! libp2p stream, and a stream whose bytes are also written to a disk. All processes share the same cores.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use anyhow::Result;
use gritmesh_core::disk_tables;
use gritmesh_runtime::{Change, Disk, DiskError};
use gritmesh_store_rocksdb::{Options, RocksDisk};

use crate::figures::Figures;
use crate::floor;
use crate::load;
use crate::member::{MemberConfig, TransferResult};
use crate::process::{Process, cpu_seconds};
use crate::role::Role;

/// The size of each actor's state, and the number of actors: 200 MB as few large packs, and 50 MB as many small
/// ones.
const STATES: [(usize, usize); 2] = [(64 * 1024, 3_072), (1024, 49_152)];
const FLOOD_BYTES: usize = 400_000_000;
/// The size of one write to the disk, and the maximum number of pending writes. Both are the same as in a
/// node.
const LOAD_BYTES: usize = 8 << 20;
const LOADS_WAITING: usize = 2;
/// A process counts as idle if it uses hardly any processor time for this long.
const QUIET: Duration = Duration::from_millis(500);
/// How long a node may still throttle snapshot transfers after it has served its last call. The node notices late that
/// it is idle, because it counts its calls only once a second.
const BUSY_AFTER_CALLS: Duration = Duration::from_secs(2);

pub(crate) fn measure(runs: usize) -> Result<Figures> {
    let mut figures = Figures::default();
    for _ in 0..runs {
        let role = Role::start("floor", &[])?;
        let flood = |sink: &mut dyn FnMut(&[u8])| {
            load::runtime()?.block_on(floor::bandwidth(&role.line, FLOOD_BYTES, sink))
        };
        let cpu = || Ok::<_, anyhow::Error>(cpu_seconds(role.id())? + cpu_seconds(std::process::id())?);
        let before = cpu()?;
        let bandwidth = flood(&mut |_| {})?;
        figures.add("floor_stream_bandwidth", "MB/s", bandwidth / 1e6);
        figures.add("floor_stream_cpu", "ns/B", (cpu()? - before) * 1e9 / FLOOD_BYTES as f64);
        let before = cpu()?;
        let mut disk_floor = DiskFloor::new()?;
        let started = Instant::now();
        flood(&mut |block| disk_floor.take(block))?;
        disk_floor.finish()?;
        let to_disk = FLOOD_BYTES as f64 / started.elapsed().as_secs_f64();
        figures.add("floor_stream_to_disk", "MB/s", to_disk / 1e6);
        figures.add("floor_stream_to_disk_cpu", "ns/B", (cpu()? - before) * 1e9 / FLOOD_BYTES as f64);
        drop(role);
        for (bytes, count) in STATES {
            let (pulled, cpu) = transfer(bytes, count, false)?;
            let (name, rate) = (format!("transfer_packs_of_{bytes}"), pulled.bytes / pulled.seconds);
            figures.add(&name, "MB/s", rate / 1e6);
            figures.add(format!("{name}_to_floor"), "times", rate / bandwidth);
            figures.add(format!("{name}_to_floor_with_disk"), "times", rate / to_disk);
            figures.add(format!("{name}_cpu"), "ns/B", cpu * 1e9 / pulled.bytes);
        }
        let (bytes, count) = STATES[0];
        let (pulled, _) = transfer(bytes, count, true)?;
        figures.add("calls_during_transfer_p50", "us", pulled.busy[0]);
        figures.add("calls_during_transfer_p99", "us", pulled.busy[1]);
        figures.add("calls_after_transfer_p50", "us", pulled.quiet[0]);
        figures.add("calls_after_transfer_p99", "us", pulled.quiet[1]);
    }
    Ok(figures)
}

/// Measures the transfer of a node's only shard to a second node. If `calls` is set, the second node also
/// calls an actor of this shard. Returns the processor time of both nodes, too.
fn transfer(bytes: usize, count: usize, calls: bool) -> Result<(TransferResult, f64)> {
    let directory = tempfile::tempdir()?;
    let config = |name: &str, seeds: &[String]| MemberConfig {
        shards: 1,
        ..MemberConfig::new(&directory.path().join(name), seeds)
    };
    let mut leader = Process::start(config("leader", &[]))?;
    leader.ready()?;
    leader.fill(0, count, bytes)?;
    std::thread::sleep(BUSY_AFTER_CALLS);
    quiet(leader.id())?;
    let before = cpu_seconds(leader.id())?;
    let mut replica = Process::start(config("replica", &[leader.address()]))?;
    let pulled = replica.transferred(calls)?;
    let cpu = cpu_seconds(leader.id())? - before + cpu_seconds(replica.id())?;
    Ok((pulled, cpu))
}

/// Waits until a process is idle. The database compacts new data in the background, which would disturb a
/// measurement.
pub(crate) fn quiet(process: u32) -> Result<()> {
    loop {
        let before = cpu_seconds(process)?;
        std::thread::sleep(QUIET);
        if cpu_seconds(process)? - before < QUIET.as_secs_f64() / 20.0 {
            return Ok(());
        }
    }
}

/// The result of a write.
type Loaded = Result<(), DiskError>;

/// A baseline for transfers: writes the bytes of a stream to disk in the way a node writes the objects of a snapshot.
struct DiskFloor {
    disk: Arc<RocksDisk>,
    directory: tempfile::TempDir,
    rows: Vec<Change>,
    bytes: usize,
    next: u64,
    under_way: usize,
    completions: (SyncSender<Loaded>, Receiver<Loaded>),
}

impl DiskFloor {
    fn new() -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let disk = Arc::new(RocksDisk::open(directory.path(), &disk_tables::ALL, Options::default())?);
        let completions = sync_channel(LOADS_WAITING);
        Ok(Self { disk, directory, rows: Vec::new(), bytes: 0, next: 0, under_way: 0, completions })
    }

    fn take(&mut self, block: &[u8]) {
        self.next += 1;
        self.bytes += block.len();
        self.rows.push(Change::put(disk_tables::OBJECT, self.next.to_be_bytes(), block));
        if self.bytes >= LOAD_BYTES {
            self.load();
        }
    }

    fn load(&mut self) {
        if self.under_way == LOADS_WAITING {
            self.wait();
        }
        self.bytes = 0;
        self.under_way += 1;
        let completions = self.completions.0.clone();
        self.disk.load(
            std::mem::take(&mut self.rows).into(),
            Box::new(move |result| drop(completions.send(result))),
        );
    }

    fn wait(&mut self) {
        self.under_way -= 1;
        self.completions.1.recv().expect("a sender is kept here").expect("a fresh disk takes this much");
    }

    fn finish(mut self) -> Result<()> {
        self.load();
        while self.under_way > 0 {
            self.wait();
        }
        self.disk.close();
        Ok(self.directory.close()?)
    }
}
