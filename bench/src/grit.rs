//! Measures large objects on three real processes: how fast a client stores and reads one, how much memory the processes
//! need for that, and when the first byte of a part arrives. The peer is iroh-blobs, which stores a single copy.

use std::io::{self, Read};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::cluster::{self, Cluster};
use crate::disk_floor;
use crate::figures::{Figures, percentile_us};
use crate::link::Link;
use crate::member::text;
use crate::memory::resident_of;
use crate::peers;
use crate::transfer::quiet;

const NODES: usize = 3;
/// The client stores the object through node `WRITER`, and reads it through node `READER`.
const WRITER: usize = 0;
const READER: usize = 1;
/// The number of ranges that the client reads from the object to measure the time to the first byte, and their size.
const PARTS: usize = 500;
const PART_BYTES: usize = 1000;
const TIMEOUT: Duration = Duration::from_secs(600);
/// The interval between two measurements of the processes' memory.
const SAMPLED_EVERY: Duration = Duration::from_millis(10);

/// Measures an object of `mib` MiB. `blobs` is the program that measures iroh-blobs; without it, there is no peer.
pub(crate) fn measure(runs: usize, mib: usize, blobs: Option<&Path>) -> Result<Figures> {
    ensure!(mib > 0, "the object needs a size");
    let binary = cluster::stock_binary(None)?;
    let mut figures = Figures::default();
    for run in 0..runs {
        let content = text(mib << 20, run).into_bytes();
        let mut floor = |link: Link| {
            let [put, get] = disk_floor::measure(link, &content)?;
            figures.add(format!("floor_{}_to_three_disks", link.as_str()), "MB/s", put / 1e6);
            figures.add(format!("floor_{}_from_disk", link.as_str()), "MB/s", get / 1e6);
            anyhow::Ok([put, get])
        };
        let ([tcp_put, tcp_get], [stream_put, stream_get]) = (floor(Link::Tcp)?, floor(Link::Stream)?);
        if let Some(program) = blobs {
            peers::blobs(&mut figures, program, &content)?;
        }
        let cluster = Cluster::start(&binary, NODES)?;
        cluster.settle()?;
        let client = Client::new(&cluster);
        let mut url = String::new();
        let put = client.timed(&mut figures, "grit_put", &content, || {
            url = client.put(&content)?;
            Ok(())
        })?;
        figures.add("grit_put_to_tcp", "times", put / tcp_put);
        figures.add("grit_put_to_stream", "times", put / stream_put);
        // After the upload, the nodes' databases compact the new data, which would disturb the next
        // measurement.
        client.processes.iter().try_for_each(|process| quiet(*process))?;
        let get = client.timed(&mut figures, "grit_get", &content, || client.get(&url, &content))?;
        figures.add("grit_get_to_tcp", "times", get / tcp_get);
        figures.add("grit_get_to_stream", "times", get / stream_get);
        let mut latencies = client.first_bytes(&url, &content)?;
        figures.add("grit_first_byte_p50", "us", percentile_us(&mut latencies, 50));
        figures.add("grit_first_byte_p99", "us", percentile_us(&mut latencies, 99));
    }
    Ok(figures)
}

/// A client with persistent connections to the nodes.
struct Client {
    agent: ureq::Agent,
    /// For each node, the URL of its HTTP endpoint for large objects.
    objects: Vec<String>,
    processes: Vec<u32>,
}

impl Client {
    fn new(cluster: &Cluster) -> Self {
        let agent = ureq::Agent::config_builder().timeout_global(Some(TIMEOUT)).build().new_agent();
        let address = |node| format!("http://127.0.0.1:{}/v1/grit/objects", cluster.http_port(node));
        Self { agent, objects: (0..NODES).map(address).collect(), processes: cluster.process_ids() }
    }

    /// Stores an object through one node. Returns the object's URL on another node.
    fn put(&self, content: &[u8]) -> Result<String> {
        let request = self.agent.post(&self.objects[WRITER]);
        let mut answer = request.header("Content-Type", "application/octet-stream").send(content)?;
        let stored: Value = answer.body_mut().read_json()?;
        let id = stored["id"].as_str().context("a stored object has an id")?;
        Ok(format!("{}/{id}", self.objects[READER]))
    }

    fn get(&self, url: &str, content: &[u8]) -> Result<()> {
        disk_floor::compare(self.agent.get(url).call()?.body_mut().as_reader(), content)
    }

    /// Reads small parts from all over an object. Returns the time until the first byte of each part, in
    /// nanoseconds.
    fn first_bytes(&self, url: &str, content: &[u8]) -> Result<Vec<u64>> {
        let mut latencies = Vec::with_capacity(PARTS);
        for part in 0..PARTS {
            let from = part * (content.len() - PART_BYTES) / PARTS;
            let range = format!("bytes={from}-{}", from + PART_BYTES - 1);
            let begun = Instant::now();
            let mut answer = self.agent.get(url).header("Range", range).call()?;
            let (mut reader, mut first) = (answer.body_mut().as_reader(), [0]);
            reader.read_exact(&mut first)?;
            latencies.push(u64::try_from(begun.elapsed().as_nanos())?);
            ensure!(first[0] == content[from], "another part was sent than requested");
            // The connection is reused only if the answer is read to its end.
            io::copy(&mut reader, &mut io::sink())?;
        }
        Ok(latencies)
    }

    /// Runs `work`, which transfers `content`. Records its speed, and by how much the memory of each process
    /// grows. Returns the bytes per second.
    fn timed(
        &self,
        figures: &mut Figures,
        name: &str,
        content: &[u8],
        work: impl FnOnce() -> Result<()>,
    ) -> Result<f64> {
        let resident =
            || self.processes.iter().map(|process| resident_of(*process)).collect::<Result<Vec<_>>>();
        let (before, is_done) = (resident()?, AtomicBool::new(false));
        let (worked, took, most) = thread::scope(|scope| {
            let sampler = scope.spawn(|| {
                let mut most = before.clone();
                while !is_done.load(Ordering::Relaxed) {
                    thread::sleep(SAMPLED_EVERY);
                    most.iter_mut().zip(resident()?).for_each(|(most, now)| *most = most.max(now));
                }
                anyhow::Ok(most)
            });
            let started = Instant::now();
            let worked = work();
            let took = started.elapsed();
            is_done.store(true, Ordering::Relaxed);
            (worked, took, sampler.join().expect("the sampler does not panic"))
        });
        worked?;
        let per_second = content.len() as f64 / took.as_secs_f64();
        figures.add(name, "MB/s", per_second / 1e6);
        for (most, before) in most?.iter().zip(&before) {
            figures.add(format!("{name}_memory_growth"), "MiB", (most - before) / f64::from(1 << 20));
        }
        Ok(per_second)
    }
}
