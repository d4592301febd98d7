//! Measures how fast the copies of a large object are restored after a node has lost its disk, and how much slower calls
//! are meanwhile.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use gritmesh::samples::Counter;
use gritmesh::{CallError, LargeObjects, Node, ObjectId};
use gritmesh_runtime::DEFAULT_TENANT;

use crate::cluster::{self, Cluster};
use crate::disk_floor::{self, BLOCK_BYTES};
use crate::figures::{Figures, percentile_us};
use crate::link::Link;
use crate::load;
use crate::member::text;
use crate::open_loop::{self, Ended};
use crate::retries::retried;
use crate::transfer::quiet;

const NODES: usize = 3;
/// The node that loses its disk.
const VICTIM: usize = 2;
/// The number of counters that are called. It is high enough that every shard has some.
const COUNTERS: usize = 256;
/// The number of concurrent callers, and the number of calls that they make together, to measure the capacity.
const CALLERS: usize = 64;
const CALLS: usize = 320 * CALLERS;
/// The default time under load before the disk is lost, in seconds.
pub(crate) const BEFORE_S: u64 = 10;
/// Once all pieces are copied, the repair counts as finished when no further piece is copied for this long.
const QUIET: Duration = Duration::from_secs(2);
/// The measurement gives up if pieces are still missing and none has been copied for this long. A node pauses for up to
/// 40 s after an incomplete round through its pieces, so this time must be longer than that.
const STUCK: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);
/// The polling interval while calls are measured. A node reads its disk to compute its metrics, and the polls happen only
/// during the repair. So their cost would count as that of the repair.
const POLL_UNDER_LOAD: Duration = Duration::from_millis(500);

/// Measures an object of `mib` MiB: first without any other load, and then with half as many calls as the nodes can serve.
/// These calls begin `before_s` seconds before the disk is lost.
pub(crate) fn measure(mib: usize, before_s: u64) -> Result<Figures> {
    ensure!(mib > 0, "the object needs a size");
    ensure!(before_s > 0, "the calls need some time before the disk is lost");
    let binary = cluster::stock_binary(None)?;
    let mut figures = Figures::default();
    let content = text(mib << 20, 0).into_bytes();
    figures.add("floor_tcp_disk_to_disk", "MB/s", disk_floor::copy(Link::Tcp, &content)? / 1e6);
    let floor = disk_floor::copy(Link::Stream, &content)?;
    figures.add("floor_stream_disk_to_disk", "MB/s", floor / 1e6);
    let mut cluster = Cluster::start(&binary, NODES)?;
    cluster.settle()?;
    load::runtime()?.block_on(async {
        let client = cluster.client().await?;
        let stored = Stored::put(&client, &content).await?;
        drop(content);
        quiet_nodes(&cluster)?;
        let idle = stored.lose_copies(&mut cluster, &binary, POLL).await?;
        idle.report(&mut figures, "repair_idle", floor);
        quiet_nodes(&cluster)?;
        under_load(&mut figures, &client, &mut cluster, &binary, &stored, floor, before_s).await
    })?;
    Ok(figures)
}

/// Waits until the databases have compacted the new data, which would disturb the next measurement.
fn quiet_nodes(cluster: &Cluster) -> Result<()> {
    cluster.process_ids().into_iter().try_for_each(quiet)
}

async fn under_load(
    figures: &mut Figures,
    client: &Node,
    cluster: &mut Cluster,
    binary: &Path,
    stored: &Stored,
    floor: f64,
    before_s: u64,
) -> Result<()> {
    let mut capacity = 0.0;
    // The first pass activates the actors. Only the second one is a measurement.
    for round in 0..2 {
        let caller = client.clone();
        let calls = load::run(CALLERS, CALLS, move |_, number| {
            let client = caller.clone();
            async move { call(&client, round * CALLS + number).await }
        });
        capacity = calls.await?.per_second;
    }
    figures.add("repair_capacity", "calls/s", capacity);
    figures.add("repair_load", "calls/s", capacity / 2.0);
    let (stop, caller) = (Arc::new(AtomicBool::new(false)), client.clone());
    let load = tokio::spawn(open_loop::run(capacity / 2.0, Arc::clone(&stop), move |number| {
        let client = caller.clone();
        async move { call(&client, 2 * CALLS + number).await }
    }));
    let begun = Instant::now();
    tokio::time::sleep(Duration::from_secs(before_s)).await;
    let lost = Instant::now();
    let copied = stored.lose_copies(cluster, binary, POLL_UNDER_LOAD).await?;
    // Calls also slow down as the databases grow. For comparison, measure an equally long period after the repair.
    let repaired = Instant::now() + QUIET;
    let end = repaired + (copied.ended - copied.begun);
    tokio::time::sleep_until(end.into()).await;
    stop.store(true, Ordering::Relaxed);
    let ended = load.await??;

    let phases = [(lost, "lost"), (copied.begun, "during"), (copied.ended, "checked"), (repaired, "after")];
    print_seconds(&ended, begun, &phases);
    copied.report(figures, "repair_busy", floor);
    let before = p99_us(&ended, begun, lost);
    let during = p99_us(&ended, copied.begun, copied.ended);
    figures.add("calls_before_repair_p99", "us", before);
    figures.add("calls_during_repair_p99", "us", during);
    figures.add("calls_during_repair_p99_to_before", "times", during / before);
    let after = p99_us(&ended, repaired, end);
    figures.add("calls_after_repair_p99", "us", after);
    figures.add("calls_during_repair_p99_to_after", "times", during / after);
    let failures: Vec<&String> = ended.iter().filter_map(|call| call.failure.as_ref()).collect();
    failures.first().iter().for_each(|failure| eprintln!("the first call that failed: {failure}"));
    figures.add("repair_failed_calls", "calls", failures.len() as f64);
    Ok(())
}

/// Makes one call, with an idempotency key derived from `number`. A call that was on its way to the killed node
/// has an unknown outcome. Such a call is repeated once. The key makes the repetition safe.
async fn call(client: &Node, number: usize) -> Result<()> {
    let counter = client.actor::<Counter>(&format!("c{}", number % COUNTERS));
    let key = format!("call {number}");
    let add = || retried(|| async { counter.add(1).key(&key).await });
    match add().await {
        Err(CallError::Unknown { .. }) => Ok(add().await.map(drop)?),
        outcome => Ok(outcome.map(drop)?),
    }
}

/// The 99th percentile of the latencies of the calls that were due in a period.
fn p99_us(ended: &[Ended], from: Instant, to: Instant) -> f64 {
    let due = ended.iter().filter(|call| (from..to).contains(&call.due));
    let mut latencies: Vec<u64> = due.map(|call| call.took.as_nanos() as u64).collect();
    percentile_us(&mut latencies, 99)
}

/// Prints the latencies of the calls that were due in each second. A single stall can decide the p99 of a whole phase,
/// and only these lines tell it from a lasting rise. `phases` has the start of each phase after the first one.
fn print_seconds(ended: &[Ended], begun: Instant, phases: &[(Instant, &str)]) {
    let second_of = |call: &Ended| call.due.saturating_duration_since(begun).as_secs();
    for calls in ended.chunk_by(|one, next| second_of(one) == second_of(next)) {
        let Some(first) = calls.first() else { continue };
        let phase = phases.iter().rfind(|(start, _)| *start <= first.due).map_or("before", |(_, name)| *name);
        let mut latencies: Vec<u64> = calls.iter().map(|call| call.took.as_nanos() as u64).collect();
        let [p50, p99, max] = [50, 99, 100].map(|percent| percentile_us(&mut latencies, percent) / 1000.0);
        eprintln!("second {} ({phase}): p50 {p50:.1} ms, p99 {p99:.1} ms, max {max:.1} ms", second_of(first));
    }
}

/// A large object with a copy on each node.
struct Stored {
    objects: LargeObjects,
    id: ObjectId,
    bytes: u64,
    pieces: u64,
}

impl Stored {
    async fn put(client: &Node, content: &[u8]) -> Result<Self> {
        let objects = client.objects(DEFAULT_TENANT)?;
        let mut upload = objects.upload()?;
        for block in content.chunks(BLOCK_BYTES) {
            upload.push(block).await?;
        }
        let stored = upload.finish(None).await?;
        // An upload ends when two copies are on disk. `verify` writes the third one.
        let verified = objects.verify(stored.id).await?;
        ensure!(verified.unverified == 0, "a node did not answer: {verified:?}");
        Ok(Self { objects, id: stored.id, bytes: stored.bytes, pieces: verified.pieces })
    }

    /// Makes one node lose its disk, and waits until the node has a copy of every piece again.
    async fn lose_copies(&self, cluster: &mut Cluster, binary: &Path, poll: Duration) -> Result<Copied> {
        let (before, lost) = (sent_pieces(cluster)?, Instant::now());
        let mut up = Command::new(binary);
        up.arg("up");
        cluster.lose_disk(VICTIM, up)?;
        let (mut copied, mut begun, mut ended, mut paused) = (0.0, lost, lost, Duration::ZERO);
        loop {
            let patience = if copied < self.pieces as f64 { STUCK } else { QUIET };
            if ended.elapsed() > patience {
                break;
            }
            tokio::time::sleep(poll).await;
            let now = sent_pieces(cluster)? - before;
            if now > copied {
                if copied > 0.0 && ended.elapsed() > QUIET {
                    paused += ended.elapsed();
                }
                (copied, ended) = (now, Instant::now());
            } else if copied == 0.0 {
                begun = Instant::now();
            }
        }
        ensure!(copied > 0.0, "no piece was copied in {STUCK:?}");
        // This finds the copies that are still missing, and writes them.
        let missing = self.objects.verify(self.id).await?.repaired;
        Ok(Copied { bytes: self.bytes, missing, lost, begun, ended, paused })
    }
}

/// The number of pieces that the nodes with intact disks have sent to others.
fn sent_pieces(cluster: &Cluster) -> Result<f64> {
    let nodes = (0..NODES).filter(|node| *node != VICTIM);
    nodes.map(|node| cluster.metric(node, "gritmesh_copied_pieces_total")).sum()
}

/// The measurements of one repair, in which all pieces are copied to the node that lost its disk.
struct Copied {
    bytes: u64,
    /// The number of copies that were still missing at the end.
    missing: u64,
    /// When the disk was lost.
    lost: Instant,
    /// When the first and the last piece were copied.
    begun: Instant,
    ended: Instant,
    /// The total time between `begun` and `ended` in which copying paused. It pauses if the new node joins before the
    /// others know of the lost disk. The new node then gets most shards immediately, and the rest only after
    /// `timeouts.replace_after`.
    paused: Duration,
}

impl Copied {
    fn report(&self, figures: &mut Figures, name: &str, floor: f64) {
        let per_second =
            self.bytes as f64 / (self.ended - self.begun).saturating_sub(self.paused).as_secs_f64();
        figures.add(name, "MB/s", per_second / 1e6);
        figures.add(format!("{name}_to_stream"), "times", per_second / floor);
        figures.add(format!("{name}_complete"), "s", (self.ended - self.lost).as_secs_f64());
        figures.add(format!("{name}_missing"), "copies", self.missing as f64);
    }
}
