//! Serves one HTTP connection: limits its idle time and the size of request heads, and adds connection data to
//! each request.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use axum::http::{Request, Response};
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::Service;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::GracefulConnection;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};

use super::framing::{Ambiguous, FramingCheck};
use super::idle_connections::{Answer, ConnectionTracker, never};
use super::write_observer::{StallLimits, WriteObserver};

/// Shortest keep-alive timeout, whatever the settings say. The same timeout applies to the arrival of a
/// request's head.
const KEEP_ALIVE_MIN: Duration = Duration::from_secs(1);

/// Longest keep-alive timeout: a year. Hyper adds the timeout to the present time, and panics on overflow.
const KEEP_ALIVE_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Maximum size of a request's head. A request with a larger head gets 431.
pub(super) const HEAD_BYTES_MAX: usize = 64 * 1024;

/// Serves the connections of clients.
pub(super) struct Connector {
    router: Router,
    http: http1::Builder,
    stalls: StallLimits,
}

impl Connector {
    /// Creates a connector. A client may half-close its connection after a request, and still gets the
    /// answer.
    pub(super) fn new(router: Router, keep_alive: Duration) -> Self {
        let mut http = http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(keep_alive.clamp(KEEP_ALIVE_MIN, KEEP_ALIVE_MAX))
            .max_buf_size(HEAD_BYTES_MAX)
            .half_close(true);
        Self { router, http, stalls: StallLimits::default() }
    }

    pub(super) fn serve<S>(
        &self,
        stream: S,
        peer: SocketAddr,
        tracker: Arc<ConnectionTracker>,
    ) -> impl GracefulConnection<Error = hyper::Error> + Send + use<S>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let stream = FramingCheck::new(WriteObserver::new(stream, Arc::clone(&tracker), self.stalls.clone()));
        let router = TowerToHyperService::new(self.router.clone());
        let service = Marked { router, peer, ambiguous: stream.ambiguous(), tracker };
        self.http.serve_connection(TokioIo::new(stream), service)
    }
}

/// Adds the client's address and the result of the framing check to each request of a connection.
struct Marked {
    router: TowerToHyperService<Router>,
    peer: SocketAddr,
    ambiguous: Ambiguous,
    tracker: Arc<ConnectionTracker>,
}

impl Service<Request<Incoming>> for Marked {
    type Response = Response<Answer>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn call(&self, mut request: Request<Incoming>) -> Self::Future {
        request.extensions_mut().insert(ConnectInfo(self.peer));
        request.extensions_mut().insert(self.ambiguous.clone());
        let Some(running) = self.tracker.begin() else {
            return Box::pin(async { match never().await {} });
        };
        let answering = self.router.call(request);
        Box::pin(async { Ok(answering.await?.map(|body| running.answer(body))) })
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::task::yield_now;

    use super::super::idle_connections::IdleConnections;
    use super::*;

    const ANSWER_BYTES: usize = 1 << 20;

    /// Returns a client that has requested a large answer, the node's side of the connection, and the
    /// registry of idle connections.
    async fn asked(
        stalls: StallLimits,
    ) -> (DuplexStream, impl GracefulConnection<Error = hyper::Error> + Send, Arc<IdleConnections>) {
        let router = Router::new().route("/", get(async || vec![0_u8; ANSWER_BYTES]));
        let connector = Connector { stalls, ..Connector::new(router, Duration::from_secs(60)) };
        let (stream, mut client) = duplex(1024);
        let idle_connections = Arc::new(IdleConnections::default());
        let peer = SocketAddr::from(([127, 0, 0, 1], 1));
        let connection = connector.serve(stream, peer, idle_connections.register(peer.ip()));
        client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
        (client, connection, idle_connections)
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_its_answer_loses_the_connection() {
        let (_client, connection, _) = asked(StallLimits::new(Duration::from_millis(50), ANSWER_BYTES)).await;
        let error = connection.await.unwrap_err();
        assert!(format!("{error:?}").contains("TimedOut"), "{error:?}");
    }

    #[tokio::test]
    async fn a_huge_keep_alive_timeout_does_no_harm() {
        let connector = Connector::new(Router::new().route("/", get(async || "up")), Duration::MAX);
        let (stream, mut client) = duplex(1024);
        let idle_connections = Arc::new(IdleConnections::default());
        let peer = SocketAddr::from(([127, 0, 0, 1], 1));
        client.write_all(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
        let _serving = tokio::spawn(connector.serve(stream, peer, idle_connections.register(peer.ip())));
        let mut head = [0; 12];
        client.read_exact(&mut head).await.unwrap();
        assert_eq!(&head, b"HTTP/1.1 200");
    }

    #[tokio::test]
    async fn a_connection_is_idle_once_its_answer_is_written() {
        let (mut client, connection, idle_connections) = asked(StallLimits::default()).await;
        let serving = tokio::spawn(connection);
        let mut head = [0; 12];
        client.read_exact(&mut head).await.unwrap();
        assert_eq!(&head, b"HTTP/1.1 200");
        assert!(!idle_connections.evict_oldest());
        let mut read = 0;
        while read < ANSWER_BYTES {
            read += client.read(&mut [0; 4096]).await.unwrap();
        }
        while !idle_connections.evict_oldest() {
            assert!(!serving.is_finished());
            yield_now().await;
        }
    }
}
