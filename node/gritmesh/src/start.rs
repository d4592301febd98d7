//! Starts a node in several steps. If one step fails, everything that the earlier steps started is stopped.
//!
//! ```text
//! check the settings ─► lock and open the disk ─► read the records ─► write the incarnation ─► identity
//!      ─► listen for HTTP and peers ─► create the node ─► run its network ─► serve HTTP
//! ```
//!
//! Addresses and secrets are checked before anything is written to the disk.
//!
//! The new incarnation is on disk before other nodes learn of this start. Otherwise a node could start twice
//! with the same incarnation, and other nodes would take the second run for the first.
//!
//! The first incarnation is on disk before the key is created. So a key beside a database without an incarnation
//! means that the database was lost, and never that a first start was interrupted.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use futures::channel::oneshot;
use gritmesh_actor::{KeptHistory, Registry};
use gritmesh_core::disk_tables;
use gritmesh_core::{Catalog, DeploymentActor, NodeOptions, StoredRecords, stored_records};
use gritmesh_runtime::admission::Hello;
use gritmesh_runtime::tokio::{SystemClock, TokioSpawn};
use gritmesh_runtime::{
    Batch, Change, Disk, DiskError, Environment, NetworkEvent, NetworkHandler, NodeId, NodeInfo, Seed,
    TypesDigest, WIRE_VERSION,
};
use gritmesh_store_rocksdb::{OpenError, Options, RocksDisk};
use gritmesh_transport::{self as transport, Identity, ListenError, Peers};
use tokio::net::TcpListener;

use crate::address::{NO_HTTP, advertised, check_addresses, own_addresses, spare_addresses};
use crate::bundle_loader::BundleLoader;
use crate::config::Settings;
use crate::files::{self, Files};
use crate::http::{self, Token};
use crate::memory;
use crate::node::{Node, Parts};
use crate::processor;
use crate::secrets::{derive_keys, read_secrets, read_token, require_secret};
use crate::start_error::StartError;

/// Starts a node. With `adjust`, a test can change options that have no setting.
pub(crate) async fn start(
    settings: Settings,
    mut registry: Registry,
    files: Files,
    adjust: fn(&mut NodeOptions),
) -> Result<Node, StartError> {
    settings.check()?;
    registry.register::<Catalog>().and_then(|()| registry.register::<DeploymentActor>())?;
    check_addresses(&settings)?;
    let secrets = read_secrets(&settings)?;
    let token = Token::new(read_token(&settings)?);
    let listen = resolve("listen", &settings.listen).await?;
    require_secret(listen, !secrets.is_empty())?;
    let advertised = advertised(&settings, listen).await?;
    let http = match settings.http.as_str() {
        NO_HTTP => None,
        text => Some(resolve("http", text).await?),
    };
    if !settings.data.exists() {
        try_addresses(listen, http).await?;
    }

    let disk = open(settings.data.clone(), files).await?;
    let start = stored_records(&*disk)?;
    let identity = record_start(&*disk, &settings.data, &start).await?;

    let web = match http {
        Some(address) => Some(bind_http(address).await?),
        None => None,
    };
    let mut info = NodeInfo {
        node_id: identity.node_id(),
        incarnation: start.incarnation,
        peer_address: SocketAddr::new(advertised, listen.port()),
        http_address: web.as_ref().map(|(_, bound)| reachable(*bound, advertised)),
        name: node_name(&settings, identity.node_id()),
        zone: settings.zone.clone(),
        weight: settings.weight,
        wire_version: WIRE_VERSION,
        types: TypesDigest::of(registry.names()),
    };
    let (types, cluster_name) = (registry.names().map(str::to_owned).collect(), settings.cluster.clone());
    let hello = Hello { cluster: start.cluster, cluster_name, types, ..Hello::new(info.clone()) };
    let secrets = derive_keys(secrets).await;
    let connections_max = u32::try_from(files.peers).unwrap_or(u32::MAX);
    let options = transport::Options { connections_max, ..transport::Options::new(listen, secrets, hello) };
    let (peers, bound) = transport::bind(&identity, options).await?;
    info.peer_address.set_port(bound.port());

    let mut options = node_options(&settings, bound, info.peer_address);
    adjust(&mut options);
    let core = make_core(&peers, Arc::clone(&disk) as _, info, start, registry, options)?;
    peers.run(Arc::new(EventForwarder(Arc::downgrade(&core))));
    let web = web.map(|(listener, bound)| {
        let options = http::HttpOptions {
            core: Arc::clone(&core),
            peers: Arc::clone(&peers),
            token: token.clone(),
            limits: settings.limits.clone(),
            hosts: hosts(&settings, bound, advertised),
            trusted_proxies: settings.trusted_proxies.clone(),
            keep_alive: settings.timeouts.keep_alive,
            connections_max: files.http as usize,
            data: settings.data.clone(),
        };
        http::serve(listener, bound, options)
    });
    Ok(Node::new(Parts { core, peers, web, bound, timeouts: settings.timeouts, disk, token }))
}

/// Divides the limit `open_files` among the parts of the node. If `open_files` is `None`, uses the process's limit on
/// open files.
pub(crate) fn shares(open_files: Option<u64>) -> Result<Files, StartError> {
    let limit = open_files.unwrap_or_else(files::limit);
    Files::of(limit).ok_or(StartError::Files { limit })
}

/// The name in the settings, or else one that is derived from the node's key.
fn node_name(settings: &Settings, node: NodeId) -> String {
    if settings.name.is_empty() { format!("node-{}", node.short()) } else { settings.name.clone() }
}

fn make_core(
    peers: &Arc<Peers>,
    disk: Arc<dyn Disk>,
    info: NodeInfo,
    start: StoredRecords,
    registry: Registry,
    options: NodeOptions,
) -> Result<Arc<gritmesh_core::Node>, StartError> {
    let clock = SystemClock::start();
    let environment = Environment {
        clock: Arc::new(clock),
        spawn: Arc::new(TokioSpawn::new(tokio::runtime::Handle::current(), clock)),
        network: Arc::clone(peers) as Arc<dyn gritmesh_runtime::Network>,
        disk,
        seed: Seed::new(entropy().map_err(StartError::Entropy)?),
    };
    Ok(gritmesh_core::Node::start(environment, info, start, registry, options)?)
}

fn node_options(settings: &Settings, bound: SocketAddr, peer_address: SocketAddr) -> NodeOptions {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let tenant_histories = settings
        .history
        .tenants
        .iter()
        .map(|(tenant, limits)| (tenant.clone(), KeptHistory { steps: limits.steps, age: limits.age }));
    let mut options = NodeOptions {
        seeds: settings.seeds.clone(),
        own_addresses: own_addresses(&settings.listen, bound, peer_address),
        engines: if settings.engines == 0 { gritmesh_core::engines_for(cores) } else { settings.engines },
        shards: settings.shards,
        call_timeout: settings.timeouts.call,
        answers_kept: settings.timeouts.answers_kept,
        letters_kept: settings.timeouts.letters_kept,
        history: KeptHistory { steps: settings.history.steps, age: settings.history.age },
        tenant_histories: tenant_histories.collect(),
        history_dry_run: settings.history.dry_run,
        scrub_bytes_per_second: settings.limits.scrub.map(|size| size.0),
        copy_rate: settings.limits.copy.into(),
        copy_percent: processor::copy_percent(),
        tenant_objects_bytes: settings.limits.tenant_objects.map(|size| size.0),
        memory_limit_bytes: memory::limit_bytes(settings.limits.memory),
        memory_used: memory::used(),
        prune_every: settings.timeouts.prune_every,
        build_loader: Some(Arc::new(BundleLoader::new(&settings.limits, &settings.data))),
        ..NodeOptions::default()
    };
    options.sharding.replace_after = settings.timeouts.replace_after;
    options.membership.found_after = settings.timeouts.found_after;
    options.membership.expect = settings.expect;
    options.membership.spare_addresses = spare_addresses(bound);
    options.membership.cluster_name.clone_from(&settings.cluster);
    options
}

/// Forwards the transport's events to the node. The node owns the transport, so this reference is weak.
struct EventForwarder(Weak<gritmesh_core::Node>);

impl NetworkHandler for EventForwarder {
    fn handle(&self, event: NetworkEvent<'_>) {
        if let Some(node) = self.0.upgrade() {
            node.handle(event);
        }
    }
}

/// Opens the database, which includes its recovery. No other process can open it until it is closed.
async fn open(directory: PathBuf, files: Files) -> Result<Arc<RocksDisk>, OpenError> {
    let open_files = i32::try_from(files.tables).unwrap_or(i32::MAX);
    let options = Options { open_files, ..Options::default() };
    let opened = tokio::task::spawn_blocking(move || RocksDisk::open(&directory, &disk_tables::ALL, options));
    opened.await.expect("opening a disk does not panic, and the task is never aborted").map(Arc::new)
}

/// Stores the new incarnation, and returns the node's identity.
async fn record_start(disk: &dyn Disk, data: &Path, start: &StoredRecords) -> Result<Identity, StartError> {
    refuse_key_without_database(data, start)?;
    refuse_database_without_key(data, start)?;
    write_synced(disk, gritmesh_core::incarnation(start.incarnation)).await?;
    let identity = Identity::load_or_create(data)?;
    if start.owner.is_none() {
        write_synced(disk, gritmesh_core::owner(identity.node_id())).await?;
    }
    Ok(identity)
}

/// Under its old id, a node without its database would count as a copy of replicas that it no longer has.
fn refuse_key_without_database(directory: &Path, start: &StoredRecords) -> Result<(), StartError> {
    let is_empty = start.incarnation.0 == 1 && start.cluster.is_none();
    if is_empty && Identity::is_stored_in(directory) {
        return Err(StartError::KeyWithoutDatabase { directory: directory.to_owned() });
    }
    Ok(())
}

/// Under a new id, a node would delete the replicas of the old one. If the old key were restored after that, the node
/// would count as a copy of replicas that it no longer has.
fn refuse_database_without_key(directory: &Path, start: &StoredRecords) -> Result<(), StartError> {
    let Some(owner) = start.owner else { return Ok(()) };
    match Identity::load(directory)? {
        Some(identity) if identity.node_id() == owner => Ok(()),
        _ => Err(StartError::DatabaseWithoutKey { directory: directory.to_owned(), owner }),
    }
}

async fn write_synced(disk: &dyn Disk, record: Change) -> Result<(), DiskError> {
    let (written, wait) = oneshot::channel();
    // The result of `send` is ignored: this function awaits the channel's receiver below, so the receiver exists.
    let done = Box::new(move |result| drop(written.send(result)));
    disk.write(Batch::synced(vec![record]).into(), done);
    wait.await.unwrap_or(Err(DiskError::Closed))
}

async fn resolve(setting: &'static str, text: &str) -> Result<SocketAddr, StartError> {
    let failed = |source| StartError::Address { setting, text: text.to_owned(), source };
    let mut found = tokio::net::lookup_host(text).await.map_err(failed)?;
    found.next().ok_or_else(|| failed(io::Error::other("the host has no address")))
}

/// Listens on both addresses for a moment, so that a start which is refused for one of them creates no data directory.
/// An existing directory is opened first instead, because a node that uses it explains best why the ports are taken.
async fn try_addresses(listen: SocketAddr, http: Option<SocketAddr>) -> Result<(), StartError> {
    if let Some(address) = http {
        drop(TcpListener::bind(address).await.map_err(|source| StartError::Http { address, source })?);
    }
    drop(TcpListener::bind(listen).await.map_err(|source| ListenError::from_io(listen, source))?);
    Ok(())
}

async fn bind_http(address: SocketAddr) -> Result<(TcpListener, SocketAddr), StartError> {
    let failed = |source| StartError::Http { address, source };
    let listener = TcpListener::bind(address).await.map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    if !transport::listens_on_loopback(bound) {
        tracing::warn!(address = %bound, "HTTP calls to actors are not authenticated: restrict network access to this address");
    }
    Ok((listener, bound))
}

const fn reachable(bound: SocketAddr, advertised: IpAddr) -> SocketAddr {
    if bound.ip().is_unspecified() { SocketAddr::new(advertised, bound.port()) } else { bound }
}

/// Returns the host names that HTTP requests may use for this node.
fn hosts(settings: &Settings, bound: SocketAddr, advertised: IpAddr) -> http::Hosts {
    let host = |text: &str| text.rsplit_once(':').map(|(host, _)| host.to_owned());
    let mut own = vec![settings.advertise.clone(), advertised.to_string()];
    own.extend([&settings.http, &settings.listen].into_iter().filter_map(|text| host(text)));
    http::Hosts::new(bound, own.iter().map(String::as_str), settings.http_hosts.clone())
}

/// Returns random bytes from the operating system.
pub(crate) fn entropy() -> io::Result<[u8; 32]> {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).map_err(io::Error::other)?;
    Ok(seed)
}
