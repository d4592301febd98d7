//! Measures how many synced batches the disk completes per second: single batches one after the other, large
//! batches, and many batches at the same time. Then measures how long a read blocks its caller.
//!
//! `cargo run -p gritmesh-store-rocksdb --example throughput [DIRECTORY]`

#![expect(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "a measurement reads the clock and prints"
)]

use std::path::Path;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use gritmesh_runtime::disk_conformance::tables;
use gritmesh_runtime::{Batch, Change, Disk, Reads, Seed};
use gritmesh_store_rocksdb::{Options, RocksDisk};

const ENTRY_BYTES: usize = 256;
const EACH: Duration = Duration::from_secs(3);

/// The rows that the reads choose from. Together they are much larger than the database's cache.
const ROWS: u64 = 2_000_000;
const ROWS_PER_BATCH: u64 = 1_000;
const ROW_BYTES: usize = 100;
/// The number of rows that are read often.
const HOT_ROWS: u64 = 1_000;
const READS: u64 = 5_000;

/// Keeps `in_flight` batches of `entries` records each in flight. Returns batches per second.
fn measure(disk: &RocksDisk, entries: u64, in_flight: usize) -> f64 {
    let (done, wait) = sync_channel(in_flight);
    let (begun, mut written) = (Instant::now(), 0u64);
    let mut next = 0u64;
    while begun.elapsed() < EACH || written < next {
        while begun.elapsed() < EACH && (next - written) < in_flight as u64 {
            let key = |entry: u64| (next * entries + entry).to_be_bytes();
            let changes =
                (0..entries).map(|entry| Change::put(tables::QUEUE, key(entry), vec![7; ENTRY_BYTES]));
            let done = done.clone();
            let complete = move |result: Result<(), _>| {
                done.send(result).expect("the measurement waits for every batch")
            };
            disk.write(Batch::synced(changes.collect()).into(), Box::new(complete));
            next += 1;
        }
        if written < next {
            wait.recv().expect("every batch completes").expect("the disk works");
            written += 1;
        }
    }
    written as f64 / begun.elapsed().as_secs_f64()
}

/// Spreads numbers evenly over the keys, as the tokens of actors are spread.
fn key(number: u64) -> [u8; 8] {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes()
}

fn fill(disk: &RocksDisk) {
    let mut rng = Seed::from_number(1).rng();
    for first in (0..ROWS).step_by(ROWS_PER_BATCH as usize) {
        let mut value = || (0..ROW_BYTES).map(|_| rng.below(256) as u8).collect::<Vec<_>>();
        let rows = (first..first + ROWS_PER_BATCH).map(|row| Change::put(tables::KEYED, key(row), value()));
        let (done, wait) = sync_channel(1);
        let complete = move |result| done.send(result).expect("the measurement waits for every batch");
        disk.write(Batch::synced(rows.collect()).into(), Box::new(complete));
        wait.recv().expect("every batch completes").expect("the disk works");
    }
}

/// Removes the files of a folder from the operating system's cache.
#[cfg(target_os = "linux")]
fn evict(folder: &Path) {
    for entry in std::fs::read_dir(folder).expect("the database has a folder").flatten() {
        // A compaction may have deleted the file.
        if let Ok(file) = std::fs::File::open(entry.path()) {
            rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).expect("the advice is valid");
        }
    }
}

fn time_reads(name: &str, mut read: impl FnMut(u64)) {
    let time = |number| {
        let begun = Instant::now();
        read(number);
        begun.elapsed()
    };
    let mut times: Vec<_> = (0..READS).map(time).collect();
    times.sort();
    println!(
        "rocksdb.read {name}: median {:.1?}, p99 {:.1?}",
        times[times.len() / 2],
        times[times.len() * 99 / 100]
    );
}

fn measure_reads(disk: &RocksDisk, folder: &Path) {
    let get =
        |row: u64| assert_eq!(disk.get(tables::KEYED, &key(row)).is_ok_and(|it| it.is_some()), row < ROWS);
    (0..HOT_ROWS).for_each(get);
    time_reads("hot row", |number| get(number % HOT_ROWS));
    std::thread::scope(|scope| {
        let ((ask, asked), (answer, answered)) = (sync_channel(1), sync_channel(1));
        scope.spawn(move || {
            asked.iter().try_for_each(|row| {
                get(row);
                answer.send(())
            })
        });
        time_reads("hot row, read by another thread", move |number| {
            ask.send(number % HOT_ROWS).expect("the reader runs");
            answered.recv().expect("the reader answers");
        });
    });
    time_reads("missing row", |number| get(ROWS + number));
    time_reads("row in the cache of the operating system", |number| get(HOT_ROWS + number));
    #[cfg(target_os = "linux")]
    {
        evict(&folder.join("database"));
        time_reads("row on the device", |number| get(HOT_ROWS + READS + number));
    }
}

fn main() {
    let place = std::env::args().nth(1).unwrap_or_else(|| ".".into());
    let folder = tempfile::tempdir_in(Path::new(&place)).expect("the directory can be written to");
    let disk = RocksDisk::open(folder.path(), &tables::ALL, Options::default())
        .expect("a fresh directory can be opened");
    for (entries, in_flight) in [(1, 1), (1, 8), (1, 64), (1, 256), (16, 1), (256, 1), (1024, 1)] {
        let rate = measure(&disk, entries, in_flight);
        println!(
            "rocksdb.synced entries={entries} in_flight={in_flight}: {rate:.0} batches/s, {:.0} entries/s",
            rate * entries as f64
        );
    }
    println!("{:?}", disk.written_bytes());
    fill(&disk);
    measure_reads(&disk, folder.path());
}
