//! Downloads bundles from web servers.
//!
//! A node often reaches services that other machines cannot reach. A web server could redirect the node to
//! such a service. So a redirect may lead only to public addresses. The address that the operator names may
//! be private.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use ureq::Agent;
use ureq::config::Config;
use ureq::http::Uri;
use ureq::http::header::LOCATION;
// `ureq` may change its `unversioned` interfaces even in a minor version.
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{DefaultConnector, NextTimeout};
use url::Url;

use super::files::BUNDLE_BYTES_MAX;
use crate::http_client::agent_settings;

/// Timeout for the whole download, redirects included. The largest bundle takes this time at 10 Mbit/s.
const DOWNLOAD_TIME_MAX: Duration = Duration::from_secs(60);

/// Maximum number of redirects. Sites that host release files usually need one or two.
const REDIRECTS_MAX: u32 = 5;

/// Why a download failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DownloadError {
    #[error("`{url}` cannot be downloaded: {reason}")]
    Failed { url: Url, reason: String },
    #[error("the server answered {status} for `{url}`")]
    Refused { url: Url, status: u16 },
    #[error("the file at `{url}` has more than {} MiB", BUNDLE_BYTES_MAX >> 20)]
    TooLarge { url: Url },
    #[error("a redirect to `{url}` is not followed: only `https` and public addresses are allowed")]
    Redirect { url: Url },
    #[error("the server sends more than {REDIRECTS_MAX} redirects")]
    TooManyRedirects,
}

impl DownloadError {
    /// Whether the same download may succeed later.
    pub(crate) const fn is_passing(&self) -> bool {
        matches!(self, Self::Failed { .. } | Self::Refused { status: 500.., .. })
    }
}

/// Downloads a file by `https`. Blocks the thread for up to a minute.
pub(crate) fn download(url: &Url) -> Result<Vec<u8>, DownloadError> {
    let end = Instant::now() + DOWNLOAD_TIME_MAX;
    let mut url = url.clone();
    for redirects in 0..=REDIRECTS_MAX {
        let agent = agent(end.saturating_duration_since(Instant::now()), redirects > 0);
        let mut response = agent.get(url.as_str()).call().map_err(|error| failed(&url, &error))?;
        let status = response.status();
        if status.is_success() {
            // The limit is one byte above the maximum, because `ureq` refuses a body that is exactly as long as the
            // limit.
            let body = response.body_mut().with_config().limit(BUNDLE_BYTES_MAX as u64 + 1);
            return body.read_to_vec().map_err(|error| failed(&url, &error));
        }
        let location = response.headers().get(LOCATION).and_then(|location| location.to_str().ok());
        match location.and_then(|location| url.join(location).ok()) {
            Some(next) if status.is_redirection() => url = next,
            _ => return Err(DownloadError::Refused { url, status: status.as_u16() }),
        }
        if url.scheme() != "https" {
            return Err(DownloadError::Redirect { url });
        }
    }
    Err(DownloadError::TooManyRedirects)
}

fn failed(url: &Url, error: &ureq::Error) -> DownloadError {
    let url = url.clone();
    match error {
        ureq::Error::BodyExceedsLimit(_) => DownloadError::TooLarge { url },
        // Only `PublicResolver` returns this error.
        ureq::Error::Other(_) => DownloadError::Redirect { url },
        error => DownloadError::Failed { url, reason: error.to_string() },
    }
}

fn agent(timeout: Duration, is_redirected: bool) -> Agent {
    let config = agent_settings(timeout).https_only(true).build();
    match is_redirected {
        true => Agent::with_parts(config, DefaultConnector::default(), PublicResolver::default()),
        false => config.into(),
    }
}

/// Finds the addresses of a host, and refuses a host with a private address. The connection uses the checked addresses,
/// so a name server cannot replace them in a second answer (DNS rebinding).
#[derive(Debug, Default)]
struct PublicResolver(DefaultResolver);

impl Resolver for PublicResolver {
    fn resolve(
        &self,
        uri: &Uri,
        config: &Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, ureq::Error> {
        let found = self.0.resolve(uri, config, timeout)?;
        match found.iter().all(|address| is_public(address.ip())) {
            true => Ok(found),
            false => Err(ureq::Error::Other("the host has a private address".into())),
        }
    }
}

/// Whether an address belongs to the public Internet.
fn is_public(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => {
            let [first, second, third, _] = ip.octets();
            let is_shared = first == 100 && (64..128).contains(&second);
            let is_for_protocols = (first, second, third) == (192, 0, 0);
            let is_for_benchmarks = first == 198 && (18..20).contains(&second);
            let is_special =
                ip.is_private() || ip.is_loopback() || ip.is_link_local() || ip.is_documentation();
            !(is_special || is_shared || is_for_protocols || is_for_benchmarks || first == 0 || first >= 224)
        }
        IpAddr::V6(ip) => {
            let [first, second, ..] = ip.segments();
            // Tunnels (2001:0::/32 and 2002::/16) contain an IPv4 address, which may be private.
            let is_tunnel = (first, second) == (0x2001, 0) || first == 0x2002;
            let is_documentation = (first, second) == (0x2001, 0xdb8);
            first & 0xe000 == 0x2000 && !is_tunnel && !is_documentation
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_addresses_are_not_public() {
        for ip in ["1.1.1.1", "100.63.0.1", "172.32.0.1", "198.20.0.1", "2606:4700::1", "::ffff:1.1.1.1"] {
            assert!(is_public(ip.parse().unwrap()), "{ip}");
        }
        for ip in [
            "0.0.0.0",
            "10.1.2.3",
            "100.64.0.1",
            "127.0.0.1",
            "169.254.169.254",
            "172.16.0.1",
            "192.0.0.8",
            "192.168.0.1",
            "198.18.0.1",
            "224.0.0.1",
            "255.255.255.255",
            "::",
            "::1",
            "::ffff:127.0.0.1",
            "64:ff9b::a00:1",
            "2002:7f00:1::",
            "fd00::1",
            "fe80::1",
        ] {
            assert!(!is_public(ip.parse().unwrap()), "{ip}");
        }
    }

    #[test]
    fn a_redirect_to_a_private_address_sends_nothing() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let url = format!("https://localhost:{}/a.wasm", listener.local_addr().unwrap().port());
        let error = agent(Duration::from_secs(10), true).get(url.as_str()).call().unwrap_err();
        let url = Url::parse(&url).unwrap();
        assert!(matches!(failed(&url, &error), DownloadError::Redirect { .. }), "{error}");
        assert!(listener.accept().is_err(), "no connection was opened");
    }
}
