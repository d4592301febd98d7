//! The HTTP server: accepts connections up to the limit, and closes gracefully.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::server::graceful::GracefulShutdown;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::clock_range::{is_clock_valid, while_clock_valid};
use super::connection::Connector;
use super::idle_connections::IdleConnections;
use super::refused_connections::RefusedConnections;
use super::router::router;
use super::state::HttpOptions;

/// How long a closing server waits after the last running request has ended, so that the answer can be written.
const WRITE_TIME: Duration = Duration::from_millis(500);

/// The server counts as unused after it has had no open connection for this time. The time is not zero, because a
/// client without keep-alive has no connection between two requests.
const QUIET_TIME: Duration = Duration::from_millis(500);

/// The pause after a failed `accept`, for example when the process runs out of files.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// How many unsent bytes the kernel queues for a connection. Bytes in flight do not count, so fast links stay fast.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 64 * 1024;

/// A running server. Dropping it closes all connections at once.
#[derive(Debug)]
pub(crate) struct Server {
    address: SocketAddr,
    stop: watch::Sender<bool>,
    open: watch::Receiver<Open>,
    /// Has one receiver for each running request.
    running: watch::Sender<()>,
    ended: watch::Receiver<()>,
    accepting: AbortHandle,
}

/// The number of open connections, and the time at which that number last changed.
#[derive(Clone, Copy, Debug)]
struct Open {
    connections: usize,
    since: Instant,
}

impl Open {
    fn now(connections: usize) -> Self {
        Self { connections, since: Instant::now() }
    }
}

impl Server {
    pub(crate) const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits until the server has had no connections for `QUIET_TIME`.
    pub(crate) async fn wait_until_unused(&self) {
        let mut open = self.open.clone();
        loop {
            let now = *open.borrow_and_update();
            let quiet = async {
                match now.connections {
                    0 => sleep_until(now.since + QUIET_TIME).await,
                    _ => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                changed = open.changed() => if changed.is_err() { return },
                () = quiet => return,
            }
        }
    }

    /// Accepts no more connections, and waits until the open ones have ended, but not beyond `end`. Clients that still
    /// send or receive get `transfer_time`. Only a running request extends the wait, up to `call_timeout`.
    pub(crate) async fn close(&self, transfer_time: Duration, call_timeout: Duration, end: Instant) {
        self.stop.send_replace(true);
        let calls_end = Instant::now() + call_timeout;
        let overdue = async {
            sleep(transfer_time.saturating_sub(WRITE_TIME)).await;
            // If this times out, the requests that still run lose their answers.
            let _ = timeout_at(calls_end, self.running.closed()).await;
            sleep(WRITE_TIME).await;
        };
        let mut ended = self.ended.clone();
        tokio::select! {
            biased;
            // This wait ends when the task that accepts connections ends, because that closes the channel.
            _ = ended.changed() => {}
            _ = timeout_at(end, overdue) => tracing::warn!("HTTP requests did not end in time and are aborted"),
        }
        self.accepting.abort();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

/// Serves HTTP on a listener that is bound to `address`.
pub(crate) fn serve(listener: TcpListener, address: SocketAddr, setup: HttpOptions) -> Server {
    let (stop, stopped) = watch::channel(false);
    let (alive, ended) = watch::channel(());
    let (count, open) = watch::channel(Open::now(0));
    let connections_max = setup.connections_max;
    let keep_alive = setup.keep_alive;
    let (router, state) = router(setup);
    let running = state.running.clone();
    let connector = Connector::new(router, keep_alive);
    let accepting = tokio::spawn(async move {
        let refused_connections = RefusedConnections::new(state, connections_max).await;
        accept(listener, connector, connections_max, refused_connections, stopped, &count).await;
        drop(alive);
    });
    Server { address, stop, open, running, ended, accepting: accepting.abort_handle() }
}

async fn accept(
    listener: TcpListener,
    connector: Connector,
    connections_max: usize,
    mut refused_connections: RefusedConnections,
    mut stopped: watch::Receiver<bool>,
    count: &watch::Sender<Open>,
) {
    // Dropping this set closes its connections. So they are closed even if this task is aborted.
    let mut connections = JoinSet::new();
    let idle_connections = Arc::new(IdleConnections::default());
    let graceful = GracefulShutdown::new();
    loop {
        let accepted = tokio::select! {
            biased;
            _ = stopped.changed() => break,
            Some(_) = connections.join_next() => {
                count.send_replace(Open::now(connections.len()));
                continue;
            }
            accepted = listener.accept() => accepted,
        };
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                refused_connections.failed(&error);
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        if !is_clock_valid() {
            refused_connections.refuse_for_clock(stream);
            continue;
        }
        if connections.len() >= connections_max {
            if !idle_connections.evict_oldest() {
                refused_connections.refuse(stream);
                continue;
            }
            refused_connections.report_eviction();
            // Waits for the task of the evicted connection to end. Until then, that connection keeps the file
            // descriptor that the new connection needs.
            connections.join_next().await;
        }
        set_options(&stream);
        let tracker = idle_connections.register(peer.ip());
        let connection = graceful.watch(connector.serve(stream, peer, Arc::clone(&tracker)));
        connections.spawn(async move {
            let ended = tokio::select! {
                biased;
                () = tracker.evicted() => return,
                ended = while_clock_valid(connection) => ended,
            };
            if let Some(Err(error)) = ended {
                tracing::debug!(%peer, %error, "an HTTP connection ended early");
            }
        });
        count.send_replace(Open::now(connections.len()));
    }
    drop(listener);
    // `Server::close` limits this wait: it aborts this task.
    graceful.shutdown().await;
}

/// Sets the socket options of a connection. The connection also works without them, so errors are ignored.
fn set_options(stream: &TcpStream) {
    // Disables Nagle's algorithm, because clients wait for small answers.
    let _ = stream.set_nodelay(true);
    // Otherwise Linux queues up to 4 MiB, and wakes the writer only after a third of that has left. The timeouts of
    // writes would then end the connection of a client that reads slowly but steadily.
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test]
    async fn the_kernel_queues_little_for_a_client_that_does_not_read() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpSocket::new_v4().unwrap();
        client.set_recv_buffer_size(64 * 1024).unwrap();
        let _client = client.connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        set_options(&stream);
        stream.writable().await.unwrap();
        let mut queued = 0;
        while let Ok(written) = stream.try_write(&[0; 8192]) {
            queued += written;
        }
        assert!((1..512 * 1024).contains(&queued), "{queued}");
    }
}
