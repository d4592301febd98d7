//! The addresses in a node's settings, and the address that the node advertises.
//!
//! A node that listens on all addresses must still advertise a single one. It advertises the source address of its
//! connections to its seed addresses. This works without a default route and on a machine with several networks. The
//! node advertises a loopback address only if the machine has no other address and all seed addresses are on loopback.
//! Otherwise a node on another machine could dial that address and reach itself.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::config::Settings;
use crate::secrets::require_secret;
use crate::start_error::StartError;

/// The value of `http` that disables HTTP.
pub(crate) const NO_HTTP: &str = "off";

/// Timeout for resolving the host name of a seed address. A seed address that does not resolve in this time
/// has no influence on the address that the node advertises.
const SEEDS_TIME_MAX: Duration = Duration::from_secs(2);

/// How long to retry the lookup of the host name in `advertise`. The DNS record of a new machine may appear
/// late.
const ADVERTISE_RETRIES: RetryPolicy =
    RetryPolicy { limit: Duration::from_secs(30), pause: Duration::from_millis(500) };

/// How long to retry, and the pause between two attempts.
#[derive(Clone, Copy, Debug)]
struct RetryPolicy {
    limit: Duration,
    pause: Duration,
}

/// Longest host name in DNS.
const HOST_BYTES_MAX: usize = 253;

/// Returns an error if no node could start with the addresses in the settings. Sends no network requests.
pub(crate) fn check_addresses(settings: &Settings) -> Result<(), StartError> {
    let http = Some(&settings.http).filter(|http| http.as_str() != NO_HTTP);
    for (setting, text) in [("listen", Some(&settings.listen)), ("http", http)] {
        if let Some(text) = text.filter(|text| port_of(text).is_none()) {
            let source = io::Error::from(io::ErrorKind::InvalidInput);
            return Err(StartError::Address { setting, text: text.clone(), source });
        }
    }
    let advertise = &settings.advertise;
    if !advertise.is_empty() && !is_host(advertise) {
        let source = io::Error::from(io::ErrorKind::InvalidInput);
        return Err(StartError::Advertise { text: advertise.clone(), source });
    }
    if let Ok(listen) = settings.listen.parse::<SocketAddr>() {
        require_secret(listen, !settings.secret.is_empty())?;
        if listen.port() != 0 && http == Some(&settings.listen) {
            return Err(StartError::SameAddress { address: listen });
        }
    }
    check_seeds(&settings.seeds)
}

/// Returns an error if a seed address cannot be dialled.
fn check_seeds(seeds: &[String]) -> Result<(), StartError> {
    match seeds.iter().find(|seed| !is_seed(seed)) {
        Some(text) => Err(StartError::Seed { text: text.clone() }),
        None => Ok(()),
    }
}

fn is_seed(text: &str) -> bool {
    port_of(text).is_some_and(|port| port != 0)
}

/// Returns the port of a text `HOST:PORT`, or `None` for any other text.
fn port_of(text: &str) -> Option<u16> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Some(address.port());
    }
    let (host, port) = text.rsplit_once(':')?;
    let is_written = is_name(host) && port.bytes().all(|byte| byte.is_ascii_digit());
    port.parse().ok().filter(|_| is_written)
}

fn is_host(text: &str) -> bool {
    text.parse::<IpAddr>().is_ok() || is_name(text)
}

fn is_name(host: &str) -> bool {
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(is_letter);
    let labels = host.strip_suffix('.').unwrap_or(host);
    host.len() <= HOST_BYTES_MAX
        && labels.split('.').all(is_label)
        && !labels.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
}

/// Returns the address at which other nodes reach this node. [`check_addresses`] must have accepted the
/// settings.
pub(crate) async fn advertised(settings: &Settings, listen: SocketAddr) -> Result<IpAddr, StartError> {
    if !settings.advertise.is_empty() {
        let text = &settings.advertise;
        let lookup = || async { tokio::net::lookup_host((text.as_str(), 0)).await.map(Vec::from_iter) };
        let found = resolve_with_retries(text, ADVERTISE_RETRIES, lookup).await;
        let found = found.and_then(|found| choose_of_host(text, &found, listen));
        return found.map_err(|source| StartError::Advertise { text: text.clone(), source });
    }
    if !listen.ip().is_unspecified() {
        return Ok(listen.ip());
    }
    let seeds = addresses_of(&settings.seeds).await;
    let found = choose(listen, &seeds, source_toward, &own_interfaces());
    let found = found.ok_or(StartError::NoAddress { listen })?;
    tracing::info!(address = %found, "advertising this address to other nodes; if they cannot reach it, set `advertise`");
    Ok(found)
}

/// Chooses the address to advertise among those of `host`, the value of `advertise`.
fn choose_of_host(host: &str, found: &[SocketAddr], listen: SocketAddr) -> io::Result<IpAddr> {
    // Debian resolves the name of a machine to 127.0.1.1 on that machine. So loopback counts only if the operator
    // clearly means it.
    let allows_loopback = listen.ip().is_loopback()
        || host.parse::<IpAddr>().is_ok()
        || host.trim_end_matches('.').eq_ignore_ascii_case("localhost");
    let is_fit = |ip: &IpAddr| !listen.ip().is_unspecified() || ip.is_ipv4() == listen.is_ipv4();
    let mut reason = "the host has no address of the same IP version as `listen`".to_owned();
    for ip in found.iter().map(SocketAddr::ip).filter(is_fit) {
        if ip.is_unspecified() {
            reason = format!("{ip} stands for all addresses; name one of them, or leave out `--advertise`");
        } else if ip.is_loopback() && !allows_loopback {
            reason = format!("it resolves to loopback ({ip}); give an IP address, or correct /etc/hosts");
        } else {
            return Ok(ip);
        }
    }
    Err(io::Error::other(reason))
}

/// Retries a DNS lookup until it succeeds or the time limit ends.
async fn resolve_with_retries<F>(
    name: &str,
    retry_policy: RetryPolicy,
    mut lookup: impl FnMut() -> F,
) -> io::Result<Vec<SocketAddr>>
where
    F: Future<Output = io::Result<Vec<SocketAddr>>>,
{
    let end = Instant::now() + retry_policy.limit;
    let mut is_logged = false;
    loop {
        let failed = match timeout_at(end, lookup()).await {
            Ok(Ok(found)) if !found.is_empty() => return Ok(found),
            Ok(Ok(_)) => io::Error::other("the host has no address"),
            Ok(Err(error)) => error,
            Err(_) => io::ErrorKind::TimedOut.into(),
        };
        if Instant::now() + retry_policy.pause >= end {
            return Err(failed);
        }
        if !std::mem::replace(&mut is_logged, true) {
            let limit_s = retry_policy.limit.as_secs();
            tracing::warn!(name, error = %failed, limit_s, "the name in `advertise` does not resolve yet; retrying");
        }
        sleep(retry_policy.pause).await;
    }
}

/// Returns the IP addresses of the seed addresses. Leaves out seed addresses that do not resolve within the
/// timeout.
async fn addresses_of(seeds: &[String]) -> Vec<SocketAddr> {
    let lookups = seeds.iter().map(|seed| timeout(SEEDS_TIME_MAX, tokio::net::lookup_host(seed)));
    let found = join_all(lookups).await.into_iter().filter_map(|found| found.ok()?.ok());
    found.flatten().collect()
}

/// Chooses the address to advertise. If possible, this is the source address of connections from this machine
/// to the seed addresses.
fn choose(
    listen: SocketAddr,
    seeds: &[SocketAddr],
    toward: impl Fn(SocketAddr) -> Option<IpAddr>,
    interfaces: &[IpAddr],
) -> Option<IpAddr> {
    let is_fit = |ip: &IpAddr| !ip.is_loopback() && !ip.is_unspecified() && ip.is_ipv4() == listen.is_ipv4();
    // If no seed address gives a usable source address, use the source address of the machine's default route. These
    // addresses are reserved for documentation, so packets to them take the default route.
    let outside: IpAddr = match listen {
        SocketAddr::V4(_) => Ipv4Addr::new(192, 0, 2, 1).into(),
        SocketAddr::V6(_) => Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into(),
    };
    let others = seeds.iter().filter(|seed| !seed.ip().is_loopback()).copied();
    let by_route = others.chain([SocketAddr::new(outside, 9)]).find_map(|other| toward(other).filter(is_fit));
    let by_interface = || interfaces.iter().copied().find(is_fit);
    // If the machine has only loopback addresses and all seed addresses are on loopback, all nodes run on
    // this machine. So they can reach each other over loopback.
    let all_here = !seeds.is_empty() && seeds.iter().all(|seed| seed.ip().is_loopback());
    let loopback = || all_here.then(|| seeds[0].ip()).filter(|ip| ip.is_ipv4() == listen.is_ipv4());
    by_route.or_else(by_interface).or_else(loopback)
}

/// Returns the source address of packets from this machine to another address. Sends nothing, because
/// connecting a datagram socket only reads the routing table.
fn source_toward(other: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if other.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(other).ok()?;
    socket.local_addr().ok().map(|own| own.ip())
}

/// The addresses of this machine's interfaces that other machines could reach, in a fixed order.
fn own_interfaces() -> Vec<IpAddr> {
    let mut interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    interfaces.retain(|interface| {
        !interface.is_link_local() && interface.oper_status != if_addrs::IfOperStatus::Down
    });
    interfaces.sort_by_key(|interface| (interface.index, interface.ip()));
    interfaces.iter().map(if_addrs::Interface::ip).filter(|ip| !ip.is_loopback()).collect()
}

/// Returns every spelling of this node's own address that a list of seed addresses may contain. All nodes may
/// have the same list, so the list can contain the node itself.
pub(crate) fn own_addresses(listen: &str, bound: SocketAddr, advertised: SocketAddr) -> Vec<String> {
    let mut own = vec![listen.to_owned(), bound.to_string(), advertised.to_string()];
    // Another node may have this port on another loopback address, and a listener on IPv6 accepts no IPv4. If both
    // nodes took the first seed for their own, each would found a cluster.
    let ip = bound.ip();
    if ip.is_unspecified() || ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST {
        own.push(format!("localhost:{}", bound.port()));
    }
    if ip == Ipv4Addr::UNSPECIFIED {
        own.push(format!("127.0.0.1:{}", bound.port()));
    }
    if bound.ip().is_unspecified() {
        let interfaces = own_interfaces().into_iter().filter(|ip| ip.is_ipv4() == bound.is_ipv4());
        own.extend(interfaces.map(|ip| SocketAddr::new(ip, bound.port()).to_string()));
    }
    own.sort();
    own.dedup();
    own
}

/// Returns the IPv6 addresses of this machine with the node's port, if the node listens on IPv4. A node on IPv6 gets no
/// such list: a node on IPv4 may share its machine and port, and then both would have the lowest address of a name.
pub(crate) fn spare_addresses(bound: SocketAddr) -> Vec<SocketAddr> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    let spare = interfaces.iter().map(if_addrs::Interface::ip).filter(|ip| bound.is_ipv4() && ip.is_ipv6());
    spare.map(|ip| SocketAddr::new(ip, bound.port())).collect()
}

#[cfg(test)]
mod tests;
