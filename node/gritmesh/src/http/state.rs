//! What the API needs from the node, and the state that all requests share.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_transport::Peers;
use tokio::sync::{Semaphore, watch};

use super::bodies::Bodies;
use super::declared_inputs::DeclaredInputs;
use super::delayed_messages::DelayedMessages;
use super::metrics::HttpMetrics;
use super::origin::Hosts;
use super::token::Token;
use crate::config::{IpNetwork, Limits};

/// Number of concurrent requests that are allowed above the limit `Limits::http_requests`. Calls and messages
/// cannot use this reserve, so an operator can reach a node that is busy with calls.
const RESERVED_REQUESTS: usize = 32;

/// Number of bundles that a node reads at the same time. Each read may need several times the maximum bundle
/// size in memory. Further requests wait.
const BUNDLES_READ: usize = 2;

/// The settings and services of the node that the handlers of HTTP requests use.
pub(crate) struct HttpOptions {
    pub(crate) core: Arc<gritmesh_core::Node>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) token: Token,
    pub(crate) limits: Limits,
    pub(crate) hosts: Hosts,
    /// The proxies that may name the client of a request.
    pub(crate) trusted_proxies: Vec<IpNetwork>,
    /// How long a connection may be idle.
    pub(crate) keep_alive: Duration,
    /// Maximum number of connections.
    pub(crate) connections_max: usize,
    /// The data directory.
    pub(crate) data: PathBuf,
}

/// State shared by all requests.
pub(super) struct AppState {
    pub(super) core: Arc<gritmesh_core::Node>,
    pub(super) token: Token,
    pub(super) hosts: Hosts,
    pub(super) trusted_proxies: Vec<IpNetwork>,
    pub(super) inputs: DeclaredInputs,
    pub(super) bodies: Bodies,
    pub(super) requests: Semaphore,
    /// Permits for requests other than calls and messages. These requests use them when `requests` has no
    /// permits left.
    pub(super) reserve: Semaphore,
    /// Has one receiver for each request that has arrived completely and has no answer yet.
    pub(super) running: watch::Sender<()>,
    /// Permits for reading bundles.
    pub(super) bundles: Arc<Semaphore>,
    pub(super) delayed_messages: DelayedMessages,
    pub(super) metrics: HttpMetrics,
    pub(super) limits: Limits,
}

pub(super) type SharedState = Arc<AppState>;

impl AppState {
    pub(super) fn new(setup: HttpOptions, inputs: DeclaredInputs) -> Self {
        let HttpOptions { core, peers, token, limits, hosts, trusted_proxies, .. } = setup;
        Self {
            core,
            token,
            hosts,
            trusted_proxies,
            inputs,
            bodies: Bodies::new(setup.connections_max),
            reserve: Semaphore::new(RESERVED_REQUESTS),
            requests: Semaphore::new(limits.http_requests.min(Semaphore::MAX_PERMITS)),
            running: watch::Sender::new(()),
            bundles: Arc::new(Semaphore::new(BUNDLES_READ)),
            delayed_messages: DelayedMessages::new(),
            metrics: HttpMetrics::new(peers, setup.data),
            limits,
        }
    }
}
