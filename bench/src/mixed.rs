//! Measures a mixed load on three processes, each with a replica of every shard. Also measures how many bytes
//! the processes write for each step, and what these bytes consist of.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use gritmesh_core::disk_tables;
use gritmesh_runtime::{Change, Table};
use gritmesh_store_rocksdb::{Options, RocksDisk};

use crate::counting_disk::{CountingDisk, RowBytes, name_of};
use crate::durable::{Cluster, NODES};
use crate::figures::Figures;
use crate::mixed_load::{self, ALL_PAYEES, MixedLoad};
use crate::{floors, load};

/// Each load has two numbers: how many callers run concurrently, and by what the number of calls is divided. The load
/// with a single caller shows what a step costs if it shares its log entry and its sync with no other step.
const LOADS: [(usize, usize); 2] = [(1, 20), (64, 1)];
/// How often the files of the database are listed. Each file exists for at least some seconds, so none is
/// missed.
const LISTED_EVERY: Duration = Duration::from_millis(100);
/// The size of the floor measurement: the number of writes, the rows in each write, and the bytes in each value.
const WRITES: usize = 200;
const ROWS: usize = 64;
const VALUE_BYTES: usize = 16;

/// Measures each load `runs` times. A load makes `calls` calls, or fewer if it has only one caller.
pub(crate) fn measure(runs: usize, calls: usize) -> Result<Figures> {
    let mut figures = Figures::default();
    for _ in 0..runs {
        floors::synced_appends(&mut figures)?;
        figures.add("floor_written_per_row", "bytes", written_per_row()?);
        load::runtime()?.block_on(run(&mut figures, calls))?;
    }
    Ok(figures)
}

/// Returns the bytes that the same database writes for one small row, without replicas and without a history.
fn written_per_row() -> Result<f64> {
    let directory = tempfile::tempdir()?;
    let disk = RocksDisk::open(directory.path(), &disk_tables::ALL, Options::default())?;
    let before = disk.written_bytes().total();
    for write in 0..WRITES {
        let key = |row| format!("counter/c{}", write * ROWS + row);
        let rows = (0..ROWS).map(|row| Change::put(disk_tables::HEAD, key(row), [7_u8; VALUE_BYTES]));
        floors::write(&disk, rows.collect())?;
    }
    let written = disk.written_bytes().total() - before;
    disk.close();
    Ok(written as f64 / (WRITES * ROWS) as f64)
}

async fn run(figures: &mut Figures, calls: usize) -> Result<()> {
    let rows = Arc::new(RowBytes::default());
    let counted = Arc::clone(&rows);
    let mut cluster = Cluster::start(|disk| Arc::new(CountingDisk::new(disk, counted))).await?;
    let load = MixedLoad::start(&cluster.here.core, ALL_PAYEES).await?;
    let mut first = 0;
    for (callers, part) in LOADS {
        let calls = calls.div_ceil(part).next_multiple_of(callers);
        let phase = Phase { name: format!("mixed_{callers}"), callers, calls: first..first + calls };
        first += calls;
        phase.measure(figures, &mut cluster, &rows, &load).await?;
    }
    Ok(())
}

/// One load: its name, its number of callers, and the range of call numbers that it uses.
struct Phase {
    name: String,
    callers: usize,
    calls: Range<usize>,
}

impl Phase {
    async fn measure(
        self,
        figures: &mut Figures,
        cluster: &mut Cluster,
        rows: &RowBytes,
        load: &Arc<MixedLoad>,
    ) -> Result<()> {
        let Self { name, callers, calls } = self;
        let stop = Arc::new(AtomicBool::new(false));
        let files = tokio::spawn(written_files(Arc::clone(&cluster.here.disk), Arc::clone(&stop)));
        let before = cluster.written()?;
        rows.take();
        let (caller, first) = (Arc::clone(load), calls.start);
        let loaded = load::run(callers, calls.len(), move |_, number| {
            let load = Arc::clone(&caller);
            async move { load.call(first + number).await }
        });
        let loaded = loaded.await?;
        load.settled().await?;
        let (rows, after) = (rows.take(), cluster.written()?);
        stop.store(true, Ordering::Relaxed);
        let files = files.await??;

        figures.add(&name, "calls/s", loaded.per_second);
        figures.add(format!("{name}_p50"), "us", loaded.p50_us);
        figures.add(format!("{name}_p99"), "us", loaded.p99_us);
        let steps = calls.map(mixed_load::steps).sum::<usize>() as f64;
        // The totals are summed over the databases of all nodes, so they are divided by `NODES`. The figures by kind of
        // row and by file are measured only on the node in this process. That suffices: the other nodes have the same
        // replicas, so they write the same data.
        let mut add = |what: &str, bytes: u64, nodes: usize| {
            figures.add(format!("{name}_bytes_per_step{what}"), "bytes", bytes as f64 / nodes as f64 / steps);
        };
        add("", after.total() - before.total(), NODES);
        add("_log", after.log - before.log, NODES);
        add("_flush", after.flush - before.flush, NODES);
        add("_compaction", after.compaction - before.compaction, NODES);
        rows.into_iter().for_each(|(kind, bytes)| add(&format!("_log_{kind}"), bytes, 1));
        files.into_iter().for_each(|(table, bytes)| add(&format!("_files_{}", name_of(table)), bytes, 1));
        Ok(())
    }
}

/// Lists the files of a database until `stop` is set. Returns the size of all files that were created
/// meanwhile, by table. Files that were deleted again count, too.
async fn written_files(disk: Arc<RocksDisk>, stop: Arc<AtomicBool>) -> Result<BTreeMap<Table, u64>> {
    let mut known: BTreeSet<String> = disk.sorted_files()?.into_iter().map(|file| file.name).collect();
    let mut written = BTreeMap::new();
    loop {
        let is_last = stop.load(Ordering::Relaxed);
        for file in disk.sorted_files()? {
            if known.insert(file.name) {
                *written.entry(file.table).or_default() += file.bytes;
            }
        }
        if is_last {
            return Ok(written);
        }
        tokio::time::sleep(LISTED_EVERY).await;
    }
}
