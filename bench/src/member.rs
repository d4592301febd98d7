//! A node of the benchmarks.
//!
//! It consists of the same parts as `gritmesh::Node` and has the default settings. But it has no HTTP server,
//! and it gives access to its disk, which counts the written bytes.

use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures::channel::oneshot;
use gritmesh::samples::{Account, Counter};
use gritmesh::{actor, handlers};
use gritmesh_actor::{KeptHistory, Registry};
use gritmesh_core::disk_tables;
use gritmesh_core::{Catalog, Node, NodeOptions, ShardStatus};
use gritmesh_runtime::admission::{Hello, Secrets};
use gritmesh_runtime::tokio::{SystemClock, TokioSpawn};
use gritmesh_runtime::{
    Batch, Disk, Environment, NetworkEvent, NetworkHandler, NodeInfo, Reads, Seed, TypesDigest,
};
use gritmesh_store_rocksdb::{Options, RocksDisk, Written};
use gritmesh_transport::{self as transport, Identity, Peers};
use serde::{Deserialize, Serialize};

use crate::figures::percentile_us;
use crate::load;

/// How long to wait for an expected event before the benchmark fails.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The polling interval.
const POLL: Duration = Duration::from_millis(20);
/// Shards count as settled after this time without a change.
const QUIET: Duration = Duration::from_secs(1);

/// The maximum number of concurrent callers that fill a node with actors. All callers make the same number of calls, so
/// the number of actors is rounded down to a multiple of the number of callers.
pub(crate) const FILL_CALLERS: usize = 256;

/// A durable actor with a text.
#[actor]
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Record {
    text: String,
    writes: u64,
}

#[handlers]
impl Record {
    /// Replaces the text, and returns the number of writes.
    async fn put(&mut self, text: String) -> u64 {
        self.text = text;
        self.writes += 1;
        self.writes
    }
}

/// Returns a text of this length that hardly compresses. Different numbers give different texts.
pub(crate) fn text(bytes: usize, number: usize) -> String {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut state = (number as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mut letter = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        char::from(LETTERS[(state >> 58) as usize])
    };
    (0..bytes).map(|_| letter()).collect()
}

/// The configuration of a member.
#[derive(Clone, Debug)]
pub(crate) struct MemberConfig {
    pub(crate) data: PathBuf,
    pub(crate) listen: SocketAddr,
    /// The addresses of nodes to join. Without any address, the member founds a cluster.
    pub(crate) seeds: Vec<String>,
    pub(crate) shards: u32,
    /// How many shards the member gets, relative to the weights of other nodes. With 0, it gets none.
    pub(crate) weight: u16,
    /// How long histories and the answers to calls with an idempotency key are kept; `None` for the defaults.
    pub(crate) kept: Option<Duration>,
}

impl MemberConfig {
    /// Returns the configuration of a member with default settings, on any free port.
    pub(crate) fn new(data: &Path, seeds: &[String]) -> Self {
        let listen = SocketAddr::from(([127, 0, 0, 1], 0));
        let shards = NodeOptions::default().shards;
        Self { data: data.to_owned(), listen, seeds: seeds.to_vec(), shards, weight: 1, kept: None }
    }
}

/// The result of a snapshot transfer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TransferResult {
    pub(crate) bytes: f64,
    pub(crate) seconds: f64,
    /// The latencies of calls during the transfer (`busy`) and after it (`quiet`): the median and the 99th
    /// percentile, in microseconds.
    pub(crate) busy: [f64; 2],
    pub(crate) quiet: [f64; 2],
}

/// A running node.
pub(crate) struct Member {
    pub(crate) core: Arc<Node>,
    pub(crate) address: SocketAddr,
    pub(crate) disk: Arc<RocksDisk>,
    /// Closes all connections when dropped.
    _peers: Arc<Peers>,
}

/// Passes network events to the node.
struct Reporter(Weak<Node>);

impl NetworkHandler for Reporter {
    fn handle(&self, event: NetworkEvent<'_>) {
        if let Some(node) = self.0.upgrade() {
            node.handle(event);
        }
    }
}

impl Member {
    pub(crate) fn start(config: MemberConfig) -> impl Future<Output = Result<Self>> {
        Self::start_with(config, |disk| disk)
    }

    /// Starts a member whose node uses the disk that `wrap` returns.
    pub(crate) async fn start_with(
        config: MemberConfig,
        wrap: impl FnOnce(Arc<RocksDisk>) -> Arc<dyn Disk>,
    ) -> Result<Self> {
        let data = config.data.clone();
        let opened = tokio::task::spawn_blocking(move || {
            RocksDisk::open(&data, &disk_tables::ALL, Options::default())
        });
        let disk = Arc::new(opened.await??);
        let identity = Identity::load_or_create(&config.data)?;
        let start = gritmesh_core::stored_records(&*disk)?;
        let (written, wait) = oneshot::channel();
        let done = Box::new(move |result| drop(written.send(result)));
        disk.write(Batch::synced(vec![gritmesh_core::incarnation(start.incarnation)]).into(), done);
        wait.await??;

        let mut registry = Registry::new();
        registry.register::<Record>()?;
        registry.register::<Counter>()?;
        registry.register::<Account>()?;
        registry.register::<Catalog>()?;
        let mut info = NodeInfo {
            incarnation: start.incarnation,
            name: identity.node_id().short(),
            weight: config.weight,
            types: TypesDigest::of(registry.names()),
            ..NodeInfo::new(identity.node_id(), config.listen)
        };
        let types = registry.names().map(str::to_owned).collect();
        let hello = Hello { cluster: start.cluster, types, ..Hello::new(info.clone()) };
        let options = transport::Options::new(config.listen, Secrets::none(), hello);
        let (peers, address) = transport::bind(&identity, options).await?;
        info.peer_address = address;

        let clock = SystemClock::start();
        let environment = Environment {
            clock: Arc::new(clock),
            spawn: Arc::new(TokioSpawn::new(tokio::runtime::Handle::current(), clock)),
            network: Arc::clone(&peers) as _,
            disk: wrap(Arc::clone(&disk)),
            seed: Seed::new(entropy()?),
        };
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let defaults = NodeOptions::default();
        let options = NodeOptions {
            seeds: config.seeds,
            own_addresses: vec![address.to_string()],
            engines: gritmesh_core::engines_for(cores),
            shards: config.shards,
            answers_kept: config.kept.unwrap_or(defaults.answers_kept),
            history: config.kept.map_or(defaults.history, |age| KeptHistory { steps: None, age: Some(age) }),
            ..defaults
        };
        let core = Node::start(environment, info, start, registry, options)?;
        peers.run(Arc::new(Reporter(Arc::downgrade(&core))));
        Ok(Self { core, address, disk, _peers: peers })
    }

    pub(crate) fn record(&self, id: &str) -> RecordRef {
        self.core.actor::<Record>(id)
    }

    pub(crate) fn written(&self) -> Written {
        self.disk.written_bytes()
    }

    /// The size of all rows that a reader finds on the disk. Deleted rows do not count, although they take space
    /// until the database compacts its files.
    pub(crate) fn live_bytes(&self) -> Result<usize> {
        const ROWS: usize = 1000;
        let (mut bytes, end) = (0, [u8::MAX; 1024]);
        for table in disk_tables::ALL {
            let mut from = Vec::new();
            loop {
                let rows = self.disk.scan(table, &from..&end, ROWS)?;
                bytes += rows.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
                let Some((last, _)) = rows.into_iter().next_back() else { break };
                from = [&last[..], &[0]].concat();
            }
        }
        Ok(bytes)
    }

    pub(crate) async fn ready(&self) -> Result<()> {
        let started = Instant::now();
        while !self.core.readiness().ready {
            ensure!(started.elapsed() < TIMEOUT, "not ready: {:?}", self.core.readiness().waits_for);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// Waits until every shard has a leader and this number of voters, and no shard has changed for a while.
    pub(crate) async fn settled(&self, voters: usize) -> Result<()> {
        let started = Instant::now();
        let (mut seen, mut since) = (Vec::new(), started);
        let whole = |shard: &ShardStatus| shard.replicas.len() == voters && shard.leader.is_some();
        loop {
            let shards = self.core.shard_statuses();
            if shards != seen {
                (seen, since) = (shards, Instant::now());
            }
            if !seen.is_empty() && seen.iter().all(whole) && since.elapsed() > QUIET {
                return Ok(());
            }
            ensure!(started.elapsed() < TIMEOUT, "the shards never settled: {:?}", seen.first());
            tokio::time::sleep(POLL).await;
        }
    }

    /// Whether this node leads an actor's shard. `None` if it knows no leader.
    pub(crate) fn leads(&self, id: &str) -> Option<bool> {
        Some(self.leader_of(id)? == self.core.info().node_id.to_string())
    }

    /// The id of the node that leads an actor's shard.
    pub(crate) fn leader_of(&self, id: &str) -> Option<String> {
        let address = format!("record/{id}").parse().expect("the benchmarks' ids are valid");
        self.core.locate(&address).map(|place| place.node_id)
    }

    /// Stores a text of `bytes` bytes in each of `count` actors, whose numbers begin with `from`. Returns the
    /// steps per second.
    pub(crate) async fn fill(&self, from: usize, count: usize, bytes: usize) -> Result<f64> {
        // A shard limits the bytes of its pending calls, so the number of callers must be limited too.
        const BYTES_UNDER_WAY: usize = 4 << 20;
        let callers = (BYTES_UNDER_WAY / bytes).clamp(1, FILL_CALLERS);
        let core = Arc::clone(&self.core);
        let filled = load::run(callers, count, move |_, number| {
            let core = Arc::clone(&core);
            async move {
                let record = core.actor::<Record>(&format!("r{}", from + number));
                Ok(record.put(text(bytes, number)).await.map(drop)?)
            }
        });
        Ok(filled.await?.per_second)
    }

    /// Waits until this node votes in all shards, and returns how many bytes were transferred in how many
    /// seconds. If `calling` is set, this node also calls an actor repeatedly, and the result contains the
    /// latencies.
    pub(crate) async fn transferred(&self, calling: bool) -> Result<TransferResult> {
        let started = Instant::now();
        let calls = calling.then(|| self.call_repeatedly());
        let (mut first, mut last, mut bytes) = (None, started, 0.0);
        loop {
            let now = Instant::now();
            let counted = self.metric("gritmesh_transferred_bytes_total")?;
            if counted > bytes {
                first.get_or_insert((now, counted));
                (last, bytes) = (now, counted);
            }
            let shards = self.core.shard_statuses();
            let votes = |shard: &ShardStatus| shard.replicas.contains(&self.core.info().name);
            if !shards.is_empty() && shards.iter().all(votes) && last.elapsed() > QUIET {
                break;
            }
            ensure!(started.elapsed() < 4 * TIMEOUT, "no state was transferred: {shards:?}");
            tokio::time::sleep(POLL).await;
        }
        let (begun, before) = first.context("the new replica received nothing")?;
        let (bytes, seconds) = (bytes - before, (last - begun).as_secs_f64());
        let (mut busy, mut quiet) = ([f64::NAN; 2], [f64::NAN; 2]);
        if let Some((stop, calls)) = calls {
            tokio::time::sleep(QUIET).await;
            drop(stop);
            let calls = calls.await?;
            let those = |during: Range<Instant>| {
                let of = calls.iter().filter(|(at, _)| during.contains(at));
                let mut of: Vec<u64> = of.map(|(_, took)| *took).collect();
                [50, 99].map(|percent| percentile_us(&mut of, percent))
            };
            (busy, quiet) = (those(begun..last), those(last + QUIET..Instant::now()));
        }
        Ok(TransferResult { bytes, seconds, busy, quiet })
    }

    /// Calls an actor repeatedly until the returned sender is dropped. The task returns the start of each
    /// successful call, and its duration in nanoseconds.
    pub(crate) fn call_repeatedly(
        &self,
    ) -> (oneshot::Sender<()>, tokio::task::JoinHandle<Vec<(Instant, u64)>>) {
        let core = Arc::clone(&self.core);
        let (stop, mut stopped) = oneshot::channel::<()>();
        let calls = tokio::spawn(async move {
            let mut calls = Vec::new();
            while let Ok(None) = stopped.try_recv() {
                let begun = Instant::now();
                match core.actor::<Record>("pulse").put(text(100, 0)).await {
                    Ok(_) => calls.push((begun, begun.elapsed().as_nanos() as u64)),
                    // The call fails while the node has not joined yet.
                    Err(_) => tokio::time::sleep(POLL).await,
                }
            }
            calls
        });
        (stop, calls)
    }

    /// Returns the value of a metric without labels.
    pub(crate) fn metric(&self, name: &str) -> Result<f64> {
        let text = self.core.metrics_text();
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        Ok(value.with_context(|| format!("the node has no metric {name}"))?.trim().parse()?)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.core.stop();
        self.disk.close();
    }
}

/// Returns a random seed from the same source as in `gritmesh::Node`. The seed must be different after a
/// restart, because ids are derived from it.
fn entropy() -> Result<[u8; 32]> {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed)?;
    Ok(seed)
}
