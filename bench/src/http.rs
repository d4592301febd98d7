//! Measures HTTP calls to three real processes. Each caller has its own persistent connection with one call
//! in flight.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use crate::cluster::{self, Cluster};
use crate::figures::Figures;
use crate::load::{self, Loaded};

/// The loads: the number of concurrent callers, and the number of calls of each kind that they make together.
const LOADS: [(usize, usize); 2] = [(1, 5_000), (64, 100_000)];
const NODES: usize = 3;
/// The end of a response's head.
const HEAD_END: &[u8] = b"\r\n\r\n";

/// The calls: name of the figure, path, and arguments. The first actor is volatile, the second durable.
const CALLS: [(&str, &str, &str); 2] =
    [("http_echo", "/v1/call/echo/e{}/echo", "[7]"), ("http_durable", "/v1/call/counter/c{}/add", "[1]")];

pub(crate) fn measure(runs: usize) -> Result<Figures> {
    let binary = cluster::stock_binary(None)?;
    let mut figures = Figures::default();
    for _ in 0..runs {
        let cluster = Cluster::start(&binary, NODES)?;
        load::runtime()?.block_on(run(&mut figures, cluster.http_port(0)))?;
    }
    Ok(figures)
}

async fn run(figures: &mut Figures, port: u16) -> Result<()> {
    for (name, path, body) in CALLS {
        for (callers, calls) in LOADS {
            let loaded = measure_load(&HttpLoad { port, path, body, connections: callers }, calls).await?;
            figures.add(format!("{name}_{callers}"), "calls/s", loaded.per_second);
            figures.add(format!("{name}_{callers}_p50"), "us", loaded.p50_us);
            figures.add(format!("{name}_{callers}_p99"), "us", loaded.p99_us);
        }
    }
    Ok(())
}

/// Connections to a server on this machine, each of which repeats one `POST`.
pub(crate) struct HttpLoad<'a> {
    pub(crate) port: u16,
    /// The URL path. Each connection replaces `{}` in it with its own number.
    pub(crate) path: &'a str,
    pub(crate) body: &'a str,
    pub(crate) connections: usize,
}

/// Makes `requests` requests in total, spread over all connections.
pub(crate) async fn measure_load(load: &HttpLoad<'_>, requests: usize) -> Result<Loaded> {
    let mut connections = BTreeMap::new();
    for number in 0..load.connections {
        let path = load.path.replace("{}", &number.to_string());
        let mut connection = Connection::open(load.port, &path, load.body).await?;
        // The first call activates the actor, and is not measured.
        connection.call().await?;
        connections.insert(number, Arc::new(Mutex::new(connection)));
    }
    let connections = Arc::new(connections);
    let call = move |number, _| {
        let connection = Arc::clone(&connections[&number]);
        async move { connection.lock().await.call().await }
    };
    load::run(load.connections, requests, call).await
}

/// A connection that sends the same request repeatedly.
struct Connection {
    stream: TcpStream,
    request: Vec<u8>,
    response: Vec<u8>,
}

impl Connection {
    async fn open(port: u16, path: &str, arguments: &str) -> Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        let length = arguments.len();
        let head = format!("POST {path} HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: application/json\r\n");
        let request = format!("{head}content-length: {length}\r\n\r\n{arguments}").into_bytes();
        Ok(Self { stream, request, response: Vec::new() })
    }

    async fn call(&mut self) -> Result<()> {
        self.stream.write_all(&self.request).await?;
        self.response.clear();
        let bytes = loop {
            ensure!(self.stream.read_buf(&mut self.response).await? > 0, "the node closed the connection");
            if let Some(bytes) = response_bytes(&self.response)? {
                break bytes;
            }
        };
        while self.response.len() < bytes {
            ensure!(self.stream.read_buf(&mut self.response).await? > 0, "the node closed the connection");
        }
        Ok(())
    }
}

/// Returns the length of a response, or `None` if its head is incomplete. Returns an error if the response is
/// not a success.
fn response_bytes(received: &[u8]) -> Result<Option<usize>> {
    let Some(end) = received.windows(HEAD_END.len()).position(|window| window == HEAD_END) else {
        return Ok(None);
    };
    let head = std::str::from_utf8(&received[..end])?.to_ascii_lowercase();
    ensure!(head.starts_with("http/1.1 200"), "not a success: {head}");
    let length = head.lines().find_map(|line| line.strip_prefix("content-length:"));
    let length: usize = length.context("a response has a length")?.trim().parse()?;
    Ok(Some(end + HEAD_END.len() + length))
}
