//! Measures HTTP calls to sandboxed actors on one node. For comparison, measures one workerd process in alternation.

use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::deployer::{COUNTS_ONCE, Deployer};
use crate::cluster::free_ports;
use crate::figures::Figures;
use crate::http::{self, HttpLoad};

const CONNECTIONS: usize = 64;
/// The number of requests of each kind in one run.
const REQUESTS: usize = 20_000;
const POLL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(30);

/// Each comparison has four parts: its name, the node's URL path, the arguments for the node, and workerd's URL path.
const COMPARED: [(&str, &str, &str, &str); 2] = [
    ("hello", "/v1/call/wempty/e{}/run", "[]", "/hello"),
    ("object", "/v1/call/wcounter/c{}/add", "[1]", "/object/c{}"),
];

/// Measures each load `runs` times. Without the program of workerd, only the node is measured.
pub(super) async fn run(figures: &mut Figures, runs: usize, workerd: Option<&Path>) -> Result<()> {
    let deployer = Deployer::start(1)?;
    deployer.push("empty", include_bytes!("../../../wasm/fixtures/empty.wasm"), "1")?;
    deployer.push("counter", COUNTS_ONCE.module, "1")?;
    let workerd = workerd.map(Workerd::start).transpose()?;
    for _ in 0..runs {
        for (name, path, body, peer_path) in COMPARED {
            let load = HttpLoad { port: deployer.cluster.http_port(0), path, body, connections: CONNECTIONS };
            let own = http::measure_load(&load, REQUESTS).await?.per_second;
            figures.add(format!("guest_http_{name}_64"), "calls/s", own);
            let Some(workerd) = &workerd else { continue };
            let load = HttpLoad { port: workerd.port, path: peer_path, body: "", ..load };
            let peer = http::measure_load(&load, REQUESTS).await?.per_second;
            figures.add(format!("peer_workerd_{name}_64"), "calls/s", peer);
            figures.add(format!("guest_http_{name}_to_workerd"), "times", own / peer);
        }
    }
    Ok(())
}

/// A process of workerd, which is killed when the value is dropped.
struct Workerd {
    process: Child,
    port: u16,
    _files: tempfile::TempDir,
}

impl Workerd {
    fn start(program: &Path) -> Result<Self> {
        let (files, port) = (tempfile::tempdir()?, free_ports(1)?[0]);
        let config = files.path().join("config.capnp");
        std::fs::write(&config, include_str!("../../workerd/config.capnp"))?;
        std::fs::write(files.path().join("worker.js"), include_str!("../../workerd/worker.js"))?;
        let mut command = Command::new(program);
        command.arg("serve").arg(config).arg(format!("--socket-addr=http=127.0.0.1:{port}"));
        let process = command.stdout(Stdio::null()).spawn().with_context(|| program.display().to_string())?;
        let (workerd, started) = (Self { process, port, _files: files }, Instant::now());
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            ensure!(started.elapsed() < TIMEOUT, "workerd does not listen");
            std::thread::sleep(POLL);
        }
        Ok(workerd)
    }
}

impl Drop for Workerd {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
