//! All settings of a node, and their default values.

use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;

use super::copy_limit::CopyLimit;
use super::filter::LogFilter;
use super::history::HistorySettings;
use super::hosts::{self, HostPattern};
use super::log_format::LogFormat;
use super::memory_limit::MemoryLimit;
use super::networks::{self, IpNetwork};
use super::secrets::{self, SecretString};
use super::units::{self, Size};

/// Every setting of a node. The field names are the keys of the TOML file.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// The data directory. The node creates it if it is missing. Each node needs its own.
    #[serde(deserialize_with = "units::text")]
    pub data: PathBuf,
    /// Where to listen for peers, `HOST:PORT`. Port 0 picks a free port.
    #[serde(deserialize_with = "units::text")]
    pub listen: String,
    /// Where to serve HTTP, `HOST:PORT`. Port 0 picks a free port, `off` disables HTTP.
    #[serde(deserialize_with = "units::text")]
    pub http: String,
    /// Accepted `Host` names of HTTP requests, in addition to the node's own addresses: a proxy's name,
    /// `*.example.org`, or `*`.
    #[serde(deserialize_with = "hosts::list")]
    pub http_hosts: Vec<HostPattern>,
    /// Addresses and networks of proxies that authenticate HTTP clients. The header `X-Forwarded-User` names
    /// the client. The node ignores this header in requests from other addresses.
    #[serde(deserialize_with = "networks::list")]
    pub trusted_proxies: Vec<IpNetwork>,
    /// The host at which other nodes reach this node, if it listens on all addresses. Empty: the node detects the host.
    #[serde(deserialize_with = "units::text")]
    pub advertise: String,
    /// Addresses of nodes through which this node joins a cluster, `HOST:PORT` each. The list may be the same for
    /// all nodes.
    #[serde(deserialize_with = "units::list")]
    pub seeds: Vec<String>,
    /// The number of addresses that the DNS name of the first seed must have before a cluster is founded. 0:
    /// the number of nodes is unknown.
    #[serde(deserialize_with = "units::text")]
    pub expect: usize,
    /// The name of the cluster. Nodes with different names refuse each other. A node without a cluster name
    /// refuses nodes that have one.
    #[serde(deserialize_with = "units::text")]
    pub cluster: String,
    /// The name that commands show for the node. Empty: derived from its key.
    #[serde(deserialize_with = "units::text")]
    pub name: String,
    /// The failure zone of the node.
    #[serde(deserialize_with = "units::text")]
    pub zone: String,
    /// How many shards the node gets, relative to the weights of other nodes. With 0, the node takes no
    /// shards.
    #[serde(deserialize_with = "units::text")]
    pub weight: u16,
    /// The secret that all nodes of the cluster share, or `@FILE`. Each line of the text or the file is one
    /// secret. The node uses the first one to connect to others, and accepts nodes that use any of them.
    #[serde(deserialize_with = "secrets::list")]
    pub secret: Vec<SecretString>,
    /// The token that allows administrative HTTP requests from other machines, or `@FILE`.
    #[serde(deserialize_with = "units::text")]
    pub token: SecretString,
    /// The number of engines that share the node's shards. 0: one for every four cores.
    #[serde(deserialize_with = "units::text")]
    pub engines: usize,
    /// The number of shards of a cluster that this node founds.
    #[serde(deserialize_with = "units::text")]
    pub shards: u32,
    /// Which log lines to write, for example `info` or `info,gritmesh_core=debug`.
    #[serde(deserialize_with = "units::text")]
    pub log: LogFilter,
    /// The format of log lines.
    #[serde(deserialize_with = "units::text")]
    pub log_format: LogFormat,
    /// Timeouts and other durations.
    pub timeouts: Timeouts,
    /// Limits.
    pub limits: Limits,
    /// How much of their histories actors keep.
    pub history: HistorySettings,
}

/// Timeouts and other durations of a node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Timeouts {
    /// Timeout of calls whose caller sets no deadline.
    #[serde(deserialize_with = "units::duration")]
    pub call: Duration,
    /// How long a stopping node still accepts requests while it reports itself as not ready, so that load
    /// balancers switch to another node. Ends early when no HTTP connection is open.
    #[serde(deserialize_with = "units::duration")]
    pub lame_duck: Duration,
    /// Timeout for moving the shards away from a stopping node. Zero: the node does not try.
    #[serde(deserialize_with = "units::duration")]
    pub drain: Duration,
    /// Timeout of the whole shutdown.
    #[serde(deserialize_with = "units::duration")]
    pub shutdown: Duration,
    /// How long a node may be stopped or down before other nodes replace its replicas.
    #[serde(deserialize_with = "units::duration")]
    pub replace_after: Duration,
    /// How long the node that may found a cluster waits for all other seed nodes. After that, a majority is
    /// enough.
    #[serde(deserialize_with = "units::duration")]
    pub found_after: Duration,
    /// How long an HTTP connection may be idle between two requests, and how long a request's head may take to
    /// arrive.
    #[serde(deserialize_with = "units::duration")]
    pub keep_alive: Duration,
    /// How long the answer to a request with an idempotency key is kept.
    #[serde(deserialize_with = "units::duration")]
    pub answers_kept: Duration,
    /// How long actors keep their dead letters. `None`: forever.
    #[serde(deserialize_with = "units::duration_or_off")]
    pub letters_kept: Option<Duration>,
    /// How often the cluster looks for deployed builds that nothing needs, and removes them.
    #[serde(deserialize_with = "units::duration")]
    pub prune_every: Duration,
}

/// Limits of a node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Maximum number of concurrent HTTP requests. Further requests get 503.
    #[serde(deserialize_with = "units::text")]
    pub http_requests: usize,
    /// The memory limit of the node. Above 80 % of it, idle actors are passivated early.
    #[serde(deserialize_with = "units::text")]
    pub memory: MemoryLimit,
    /// Maximum amount of stored data that the node checks for damage in one second. `None`: no checks.
    #[serde(deserialize_with = "units::size_or_off")]
    pub scrub: Option<Size>,
    /// Maximum amount of data per second that the node sends to restore missing copies on other nodes. The same
    /// limit applies to the copies that this node receives.
    #[serde(deserialize_with = "units::text")]
    pub copy: CopyLimit,
    /// Maximum size of all large objects of one tenant together. `None`: no limit.
    #[serde(deserialize_with = "units::size_or_off")]
    pub tenant_objects: Option<Size>,
    /// How much one run of a handler of a deployed module may compute, in points. A point is about one
    /// instruction.
    #[serde(deserialize_with = "units::text")]
    pub guest_points: u64,
    /// How much memory one run of a handler of a deployed module may use.
    #[serde(deserialize_with = "units::text")]
    pub guest_memory: Size,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            data: PathBuf::from("gritmesh-data"),
            listen: "127.0.0.1:7946".into(),
            http: "127.0.0.1:8080".into(),
            http_hosts: Vec::new(),
            trusted_proxies: Vec::new(),
            advertise: String::new(),
            seeds: Vec::new(),
            expect: 0,
            cluster: String::new(),
            name: String::new(),
            zone: String::new(),
            weight: 1,
            secret: Vec::new(),
            token: SecretString::default(),
            engines: 0,
            shards: 64,
            log: LogFilter::default(),
            log_format: LogFormat::Pretty,
            timeouts: Timeouts::default(),
            limits: Limits::default(),
            history: HistorySettings::default(),
        }
    }
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            call: Duration::from_secs(30),
            lame_duck: Duration::from_secs(5),
            drain: Duration::from_secs(10),
            replace_after: Duration::from_secs(30),
            shutdown: Duration::from_secs(60),
            found_after: Duration::from_secs(3),
            keep_alive: Duration::from_secs(75),
            answers_kept: Duration::from_secs(24 * 60 * 60),
            letters_kept: None,
            prune_every: Duration::from_secs(30),
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            http_requests: 1024,
            memory: MemoryLimit::Detected,
            scrub: Some(Size(1 << 20)),
            copy: CopyLimit::Adaptive,
            tenant_objects: None,
            guest_points: 10_000_000,
            guest_memory: Size(64 << 20),
        }
    }
}
