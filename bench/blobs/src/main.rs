//! iroh-blobs: stores a file, and transfers it to another process.
//!
//! **Problem.** The speed of large objects is meaningful only in comparison with another system that does similar work in
//! the same run on the same machine.
//!
//! **Design.** This process starts a child, which adds the file to its store on disk. Then this process fetches the
//! file over loopback into its own store, also on disk. Both processes hash all data. The program prints lines of
//! `name=value unit`, which `gritmesh-bench` reads.
//!
//! **Deliberately absent.** Relays and node discovery, because the child reports its address. Copies on
//! several nodes, because iroh-blobs makes none.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use iroh::endpoint::presets;
use iroh::protocol::Router;
use iroh::{Endpoint, EndpointAddr, EndpointId, RelayMode};
use iroh_blobs::api::Store;
use iroh_blobs::store::fs::FsStore;
use iroh_blobs::{BlobsProtocol, Hash};

/// The first argument of a process that serves the file instead of fetching it.
const SERVE: &str = "serve";

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    match arguments.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        [SERVE, file] => runtime.block_on(serve(Path::new(file))),
        [file] => runtime.block_on(fetch(Path::new(file))),
        _ => bail!("usage: gritmesh-bench-blobs FILE"),
    }
}

/// Adds the file to a store, prints how long that took and where the file can be fetched, and serves it until the process is
/// killed.
async fn serve(file: &Path) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let store: Store = FsStore::load(directory.path()).await?.into();
    let started = Instant::now();
    let added = store.blobs().add_path(file).await?;
    let seconds = started.elapsed().as_secs_f64();
    let endpoint = endpoint().await?;
    let address = *endpoint.bound_sockets().first().context("the endpoint has an address")?;
    let blobs = BlobsProtocol::new(&store, None);
    let _router = Router::builder(endpoint.clone()).accept(iroh_blobs::ALPN, blobs).spawn();
    println!("{seconds} {} {address} {}", endpoint.id(), added.hash);
    std::future::pending().await
}

/// Fetches the file from a new process, and prints the figures.
async fn fetch(file: &Path) -> Result<()> {
    let bytes = std::fs::metadata(file)?.len() as f64;
    let server = Server::start(file)?;
    let [seconds, id, address, hash] = server.line.split(' ').collect::<Vec<_>>()[..] else {
        bail!("the server printed: {}", server.line)
    };
    let (id, address, hash): (EndpointId, SocketAddr, Hash) = (id.parse()?, address.parse()?, hash.parse()?);
    let directory = tempfile::tempdir()?;
    let store: Store = FsStore::load(directory.path()).await?.into();
    let endpoint = endpoint().await?;
    let connection = endpoint.connect(EndpointAddr::new(id).with_ip_addr(address), iroh_blobs::ALPN).await?;
    let started = Instant::now();
    store.remote().fetch(connection, hash).await?;
    let fetched = started.elapsed().as_secs_f64();
    println!("peer_iroh_put={} MB/s", bytes / 1e6 / seconds.parse::<f64>()?);
    println!("peer_iroh_get={} MB/s", bytes / 1e6 / fetched);
    Ok(())
}

async fn endpoint() -> Result<Endpoint> {
    let builder = Endpoint::builder(presets::Minimal).relay_mode(RelayMode::Disabled);
    Ok(builder.clear_ip_transports().bind_addr("127.0.0.1:0")?.bind().await?)
}

/// The process that has the file. Dropping this value kills the process.
struct Server {
    process: Child,
    /// The first line that the process printed.
    line: String,
}

impl Server {
    fn start(file: &Path) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        let mut process = command.arg(SERVE).arg(file).stdout(Stdio::piped()).spawn()?;
        let output = process.stdout.take().context("the output is a pipe")?;
        let mut server = Self { process, line: String::new() };
        BufReader::new(output).read_line(&mut server.line)?;
        server.line.truncate(server.line.trim_end().len());
        ensure!(!server.line.is_empty(), "the server ended");
        Ok(server)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
