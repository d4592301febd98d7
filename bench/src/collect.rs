//! Measures garbage collection in a node's store. The node deletes all unneeded pieces of large objects in one
//! round. The benchmark measures the duration of this round, and the latency of calls during it.
//!
//! The benchmark writes the pieces directly to the disk, because uploading them would take hours. A hundred uploads
//! claim the pieces. One of these uploads belongs to no object, so its pieces are the garbage. The pieces can be small,
//! because a round reads only their claims.

use std::path::Path;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use gritmesh_core::disk_tables;
use gritmesh_core::{CATALOG_ID, Catalog, UploadId};
use gritmesh_runtime::{Change, DEFAULT_TENANT, Disk, Reads, UnixTime};
use gritmesh_store::{Blob, ObjectId};
use gritmesh_store_rocksdb::{Options, RocksDisk};

use crate::figures::{Figures, percentile_us};
use crate::load;
use crate::member::{Member, MemberConfig};
use crate::transfer::quiet;

/// The number of uploads. All uploads have the same number of pieces.
const UPLOADS: usize = 100;
/// The age of the uploads. An upload must be a day old before a node asks the catalog whether it is still needed.
const AGE_MS: u64 = 2 * 24 * 60 * 60 * 1000;
/// The first byte of the key of a piece, and of a claim on a piece. `docs/format.md` describes these rows.
const PIECE: u8 = 0;
const CLAIM: u8 = 1;
/// The number of rows in each database file, and the number of rows that the floor measurement reads at a time.
const ROWS_IN_FILE: usize = 100_000;
const ROWS_IN_READ: usize = 256;
/// How long calls are measured after the collection, for comparison.
const AFTER: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// Measures the garbage collection of a store with `pieces` pieces, a hundredth of which are garbage.
pub(crate) fn measure(pieces: usize) -> Result<Figures> {
    let pieces = pieces.max(1).next_multiple_of(UPLOADS);
    let directory = tempfile::tempdir()?;
    let data = directory.path().join("data");
    let mut figures = Figures::default();
    figures.add("collect_pieces", "pieces", pieces as f64);
    // The runtime is dropped at the end of this statement. That ends all tasks that use the disk.
    let uploads = load::runtime()?.block_on(list_objects(&data))?;
    fill(&data, pieces, &uploads)?;
    figures.add("floor_claims_read", "s", read_claims(&data)?);
    load::runtime()?.block_on(collect(&mut figures, &data, pieces / UPLOADS))?;
    Ok(figures)
}

/// Founds a cluster, and adds an object for each upload except the first one. Returns the uploads.
async fn list_objects(data: &Path) -> Result<Vec<UploadId>> {
    let member = Member::start(MemberConfig::new(data, &[])).await?;
    member.ready().await?;
    let now = member.core.unix_time();
    let begun = UnixTime(now.0.saturating_sub(AGE_MS));
    let uploads: Vec<UploadId> = (0..UPLOADS as u64).map(|number| UploadId::new(begun, number)).collect();
    let catalog = member.core.actor::<Catalog>(CATALOG_ID);
    for (number, upload) in uploads.iter().enumerate().skip(1) {
        catalog.add(format!("{number:064x}"), 1, upload.to_string(), now.0, None).await?;
    }
    Ok(uploads)
}

/// Writes the rows of all pieces, and then the rows of all claims, in key order. So the key ranges of the
/// database's files do not overlap, and no compaction follows.
fn fill(data: &Path, pieces: usize, uploads: &[UploadId]) -> Result<()> {
    let blob = |number: usize| Blob::of_data(number.to_le_bytes().to_vec());
    let mut ids: Vec<(ObjectId, usize)> = (0..pieces).map(|number| (blob(number).id(), number)).collect();
    ids.sort_unstable();
    let disk = RocksDisk::open(data, &disk_tables::ALL, Options::default())?;
    for kind in [PIECE, CLAIM] {
        for some in ids.chunks(ROWS_IN_FILE) {
            let rows = some.iter().map(|(id, number)| {
                let key = [&[kind][..], id.as_bytes(), DEFAULT_TENANT.as_bytes()].concat();
                if kind == PIECE {
                    return Change::put(disk_tables::PIECE, key, blob(*number).encode());
                }
                let upload = uploads[number % uploads.len()].to_bytes();
                Change::put(disk_tables::PIECE, [&key[..], &[0], &upload].concat(), [0_u8; 0])
            });
            let (loaded, wait) = sync_channel(1);
            disk.load(rows.collect(), Box::new(move |result| drop(loaded.send(result))));
            wait.recv()??;
        }
    }
    quiet(std::process::id())?;
    disk.close();
    Ok(())
}

/// Reads all claims as a round does, but does nothing with them. Returns the time in seconds.
fn read_claims(data: &Path) -> Result<f64> {
    let disk = RocksDisk::open(data, &disk_tables::ALL, Options::default())?;
    let (mut from, to) = (vec![CLAIM], [CLAIM + 1]);
    let started = Instant::now();
    while let Some((last, _)) = disk.scan(disk_tables::PIECE, &from..&to, ROWS_IN_READ)?.pop() {
        from = [&last[..], &[0]].concat();
    }
    let took = started.elapsed().as_secs_f64();
    disk.close();
    Ok(took)
}

/// Starts the node, and waits until it has deleted the garbage.
async fn collect(figures: &mut Figures, data: &Path, garbage: usize) -> Result<()> {
    let member = Member::start(MemberConfig::new(data, &[])).await?;
    member.ready().await?;
    let started = Instant::now();
    let (stop, calls) = member.call_repeatedly();
    let (mut deleted, mut begun, mut ended) = (0.0, started, started);
    while deleted < garbage as f64 {
        ensure!(started.elapsed() < TIMEOUT, "only {deleted} of {garbage} pieces were deleted");
        tokio::time::sleep(POLL).await;
        let now = member.metric("gritmesh_deleted_pieces_total")?;
        if now > deleted {
            (deleted, ended) = (now, Instant::now());
        } else if deleted == 0.0 {
            begun = Instant::now();
        }
    }
    tokio::time::sleep(AFTER).await;
    drop(stop);
    let calls = calls.await?;
    let latencies = |from: Instant, to: Instant| {
        let those = calls.iter().filter(|(at, _)| (from..to).contains(at));
        let mut those: Vec<u64> = those.map(|(_, took)| *took).collect();
        [99, 100].map(|percent| percentile_us(&mut those, percent) / 1000.0)
    };
    // The ids of pieces are hashes, so the garbage is spread evenly over the store. The time from the first deletion to
    // the last is therefore the duration of the whole round.
    figures.add("collect_round", "s", (ended - begun).as_secs_f64());
    let ([p99, longest], [p99_after, longest_after]) =
        (latencies(begun, ended), latencies(ended, Instant::now()));
    figures.add("calls_during_collection_p99", "ms", p99);
    figures.add("calls_during_collection_max", "ms", longest);
    figures.add("calls_after_collection_p99", "ms", p99_after);
    figures.add("calls_after_collection_max", "ms", longest_after);
    Ok(())
}
