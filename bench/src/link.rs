//! Blocking connections for the floors of large objects.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use anyhow::{Context, Result};
use futures::{AsyncReadExt, AsyncWriteExt, StreamExt};
use libp2p::StreamProtocol;

use crate::{floor, load};

const PROTOCOL: StreamProtocol = StreamProtocol::new("/gritmesh-bench/blocks/1");

/// The kind of a connection.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum Link {
    /// Plain TCP, without encryption.
    Tcp,
    /// A bare libp2p stream, which is encrypted like the streams between nodes.
    Stream,
}

/// An open connection of either kind.
pub(crate) trait Connection: Read + Write + Send {}

impl<T: Read + Write + Send> Connection for T {}

impl Link {
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Stream => "stream",
        }
    }

    /// Connects to a child process. `line` is the line in which the child printed its address.
    pub(crate) fn connect(self, line: &str) -> Result<Box<dyn Connection>> {
        match self {
            Self::Tcp => Ok(Box::new(without_delay(TcpStream::connect(line)?)?)),
            Self::Stream => {
                let runtime = Arc::new(load::runtime()?);
                let (mut control, peer) = runtime.block_on(floor::dial(line))?;
                let stream = runtime.block_on(control.open_stream(peer, PROTOCOL))?;
                Ok(Box::new(BlockingStream { stream, runtime }))
            }
        }
    }

    /// Prints the line with this process's address, and then serves one connection after the other.
    pub(crate) fn listen(self, serve: impl Fn(&mut dyn Connection) -> Result<()>) -> Result<()> {
        match self {
            Self::Tcp => {
                let listener = TcpListener::bind("127.0.0.1:0")?;
                println!("{}", listener.local_addr()?);
                listener.incoming().try_for_each(|stream| serve(&mut without_delay(stream?)?))
            }
            Self::Stream => {
                let runtime = Arc::new(load::runtime()?);
                let swarm = runtime.block_on(async { floor::swarm() })?;
                let mut incoming = swarm.behaviour().new_control().accept(PROTOCOL)?;
                runtime.spawn(floor::listen(swarm));
                loop {
                    let (_, stream) = runtime.block_on(incoming.next()).context("the swarm has ended")?;
                    serve(&mut BlockingStream { stream, runtime: Arc::clone(&runtime) })?;
                }
            }
        }
    }
}

fn without_delay(stream: TcpStream) -> io::Result<TcpStream> {
    stream.set_nodelay(true).map(|()| stream)
}

/// A libp2p stream, and the runtime whose threads drive its connection.
struct BlockingStream {
    stream: libp2p::Stream,
    runtime: Arc<tokio::runtime::Runtime>,
}

impl Read for BlockingStream {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.runtime.block_on(self.stream.read(bytes))
    }
}

impl Write for BlockingStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.runtime.block_on(self.stream.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.runtime.block_on(self.stream.flush())
    }
}
