//! Checks the origin of a request: the host that it names, and the web page that sent it.
//!
//! **Problem.** Any web page can make the browser of a visitor send requests to a node on the visitor's machine or
//! network. The browser hides the answer from the page, but the request has run by then. With DNS rebinding, where
//! the page's own host name resolves to the node, the page can even read the answer.
//!
//! **Design.** A browser sends the requested host (`Host`) and, except for plain links and images, the page
//! that sent the request (`Origin`, `Sec-Fetch-Site`). A page cannot change these headers. So a node refuses
//! requests for unknown hosts, and requests from pages that it did not serve itself. A body must be declared
//! as JSON, which makes a browser send a preflight request first. The node refuses the preflight because of its
//! `Origin`. Clients that are not browsers are not affected. The upload of a large object may omit `Content-Type`,
//! but only if a browser would have sent a preflight request anyway, or if the client is not a browser.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use axum::body::HttpBody;
use axum::extract::Request;
use axum::http::header::{CONTENT_TYPE, HOST, ORIGIN, USER_AGENT};
use axum::http::{HeaderMap, HeaderValue, Method, Version};

use super::object_paths::OBJECTS;
use super::problem::{HttpCode, Problem, bad_request};
use crate::config::{HostName, HostPattern};

pub(super) const FETCH_SITE: &str = "sec-fetch-site";
pub(super) const FETCH_MODE: &str = "sec-fetch-mode";
const JSON: &str = "application/json";
const BYTES: &str = "application/octet-stream";

/// The prefix of the routes whose request bodies may be bytes instead of JSON.
const LARGE_OBJECTS: &str = "/v1/grit/";

/// The prefix of every browser's `User-Agent`. A page cannot change this header without a preflight
/// request.
const BROWSER: &[u8] = b"Mozilla/";

/// The host names that requests may use for a node.
#[derive(Clone, Debug)]
pub(crate) struct Hosts {
    own: BTreeSet<HostName>,
    more: Vec<HostPattern>,
    /// Whether other machines can reach the node. If so, the host of a request may be any IP address, because
    /// a proxy or the machine may have many addresses. This is safe, because DNS rebinding needs a host name.
    any_address: bool,
}

impl Hosts {
    /// Creates the list of host names that requests may use. `bound` is the listening address, `own` contains
    /// the hosts in the node's settings, and `more` contains those that an operator adds.
    pub(crate) fn new<'a>(
        bound: SocketAddr,
        own: impl IntoIterator<Item = &'a str>,
        more: Vec<HostPattern>,
    ) -> Self {
        let ip = bound.ip().to_canonical();
        let mut own: BTreeSet<HostName> = own.into_iter().filter_map(HostName::parse).collect();
        own.extend([HostName::Address(ip), HostName::Name("localhost".into())]);
        Self { own, more, any_address: !ip.is_loopback() }
    }

    fn allows(&self, host: &HostName) -> bool {
        let by_address = |ip: &IpAddr| self.any_address || ip.is_loopback();
        let is_own = match host {
            HostName::Address(ip) => by_address(ip) || self.own.contains(host),
            HostName::Name(_) => self.own.contains(host),
        };
        is_own || self.more.iter().any(|pattern| pattern.allows(host))
    }

    /// Refuses requests for unknown hosts, and requests that a browser sends for a foreign page.
    pub(super) fn check(&self, request: &Request) -> Result<(), Problem> {
        let requested = requested(request)?;
        if let Some(requested) = &requested
            && !self.allows(&requested.host)
        {
            let detail = "this node does not know the host that the request names; to allow the host, add it \
                          to the setting `http_hosts`";
            return Err(Problem::new(HttpCode::Misdirected, detail));
        }
        refuse_foreign_pages(request, requested.as_ref())?;
        refuse_other_types(request)
    }
}

/// A host with an optional port.
#[derive(Clone, Debug, PartialEq, Eq)]
struct HostAndPort {
    host: HostName,
    port: Option<u16>,
}

impl HostAndPort {
    fn parse(text: &str) -> Option<Self> {
        let end = match text.starts_with('[') {
            true => text.find(']')? + 1,
            false => text.find(':').unwrap_or(text.len()),
        };
        let (host, port) = text.split_at(end);
        let port = match port.strip_prefix(':') {
            None if port.is_empty() => None,
            Some("") => None,
            Some(digits) if digits.bytes().all(|byte| byte.is_ascii_digit()) => Some(digits.parse().ok()?),
            _ => return None,
        };
        Some(Self { host: HostName::parse(host)?, port })
    }

    fn is_at(&self, other: &Self, port_if_none: u16) -> bool {
        let port = |named: &Self| named.port.unwrap_or(port_if_none);
        self.host == other.host && port(self) == port(other)
    }
}

/// The host that a request names. HTTP/1.1 requires exactly one `Host`, which `duplicates` checks. Older
/// clients may omit it.
fn requested(request: &Request) -> Result<Option<HostAndPort>, Problem> {
    let first = request.headers().get(HOST);
    if first.is_none() && request.version() >= Version::HTTP_11 {
        return Err(bad_request("HTTP/1.1 requires the header `Host`"));
    }
    let named = |text: Option<&str>| text.and_then(HostAndPort::parse);
    let wrong = || bad_request("the header `Host` must be a host with an optional port");
    let by_header = first.map(|value| named(value.to_str().ok()).ok_or_else(wrong)).transpose()?;
    // The request line may contain an absolute URL, although a browser never sends one to a node. By the standard, its
    // host overrides the header `Host`. To avoid any doubt, both must name the same host.
    match (request.uri().authority(), by_header) {
        (None, by_header) => Ok(by_header),
        (Some(target), Some(by_header)) if named(Some(target.as_str())).as_ref() == Some(&by_header) => {
            Ok(Some(by_header))
        }
        (Some(_), _) => Err(bad_request("the request line names another host than the header `Host`")),
    }
}

fn refuse_foreign_pages(request: &Request, requested: Option<&HostAndPort>) -> Result<(), Problem> {
    let headers = request.headers();
    let is_own = |origin: &HeaderValue| requested.is_some_and(|requested| is_same(origin, requested));
    let foreign_origin = headers.get_all(ORIGIN).iter().any(|origin| !is_own(origin));
    // A request from a foreign page may have no `Origin`, for example if it loads an image. So
    // `Sec-Fetch-Site` is checked, too. Plain links are allowed.
    let is = |name: &str, values: &[&str]| {
        headers.get(name).is_some_and(|value| values.iter().any(|known| value.as_bytes() == known.as_bytes()))
    };
    let follows_link = request.method() == Method::GET && is(FETCH_MODE, &["navigate"]);
    let foreign_part = is(FETCH_SITE, &["cross-site", "same-site"]) && !follows_link;
    match foreign_origin || foreign_part {
        true => Err(Problem::new(HttpCode::Forbidden, "requests from pages of other sites are not allowed")),
        false => Ok(()),
    }
}

/// Whether a page belongs to the requested host.
fn is_same(origin: &HeaderValue, requested: &HostAndPort) -> bool {
    let page = || {
        let (scheme, authority) = origin.to_str().ok()?.split_once("://")?;
        let port = match scheme {
            "http" => 80,
            "https" => 443,
            _ => return None,
        };
        Some((HostAndPort::parse(authority)?, port))
    };
    page().is_some_and(|(page, port)| page.is_at(requested, port))
}

/// Refuses a body that is not JSON. The routes of large objects also accept bytes. A web page can send some other
/// content types without a preflight request, so this check must refuse them.
fn refuse_other_types(request: &Request) -> Result<(), Problem> {
    let has_body = request.body().size_hint().exact() != Some(0);
    let takes_bytes = request.uri().path().starts_with(LARGE_OBJECTS);
    if !has_body || is_of(request.headers(), JSON) || (takes_bytes && is_of(request.headers(), BYTES)) {
        return Ok(());
    }
    if !request.headers().contains_key(CONTENT_TYPE) && is_untyped_content(request) {
        return Ok(());
    }
    let detail = match takes_bytes {
        true => format!("send `Content-Type: {BYTES}` for the content of an object, and `{JSON}` otherwise"),
        false => format!("the body must be JSON: send `Content-Type: {JSON}`"),
    };
    Err(Problem::new(HttpCode::UnsupportedMediaType, detail))
}

/// Whether the request uploads a large object and may omit `Content-Type`, as `curl -T` does. A `PUT` may
/// always omit it, because a browser sends a preflight request first. A browser sends no preflight for a
/// `POST` without `Content-Type`, so only other clients may omit the header from a `POST`.
fn is_untyped_content(request: &Request) -> bool {
    let path = request.uri().path();
    if request.method() == Method::PUT {
        return path.strip_prefix(OBJECTS).is_some_and(|rest| rest.starts_with('/'));
    }
    let client = request.headers().get(USER_AGENT);
    request.method() == Method::POST
        && path == OBJECTS
        && client.is_some_and(|client| !client.as_bytes().starts_with(BROWSER))
}

fn is_of(headers: &HeaderMap, media_type: &str) -> bool {
    let kind = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let essence = kind.split(';').next().unwrap_or_default();
    essence.trim().eq_ignore_ascii_case(media_type)
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;

    fn hosts(bound: &str) -> Hosts {
        let more = vec!["*.example.org".parse().unwrap(), "mesh".parse().unwrap()];
        Hosts::new(bound.parse().unwrap(), ["10.0.0.5", "node-a"], more)
    }

    fn status(hosts: &Hosts, headers: &[(&str, &str)]) -> u16 {
        let mut request = Request::builder().uri("/v1/cluster");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        match hosts.check(&request.body(Body::empty()).unwrap()) {
            Ok(()) => 200,
            Err(problem) => problem.status().as_u16(),
        }
    }

    #[test]
    fn a_node_on_loopback_is_known_by_few_names() {
        let hosts = hosts("127.0.0.1:8080");
        for host in [
            "localhost",
            "LOCALHOST:1",
            "localhost:",
            "localhost.:8080",
            "127.0.0.1:8080",
            "127.9.9.9",
            "[::1]:8080",
            "10.0.0.5:80",
            "node-a:8080",
            "mesh",
            "a.b.example.org:443",
        ] {
            assert_eq!(status(&hosts, &[("host", host)]), 200, "{host}");
        }
        for host in
            ["evil.net", "evil.net:8080", "localhost.evil.net", "10.0.0.6", "example.org", "x.localhost"]
        {
            assert_eq!(status(&hosts, &[("host", host)]), 421, "{host}");
        }
        for host in [
            "",
            "a@localhost",
            "localhost:x",
            "localhost:+1",
            "localhost:99999",
            "[::1]x",
            "a b",
            "[::1",
            "localhost/x",
        ] {
            assert_eq!(status(&hosts, &[("host", host)]), 400, "{host}");
        }
        assert_eq!(status(&hosts, &[]), 400);
    }

    #[test]
    fn a_reachable_node_accepts_any_address() {
        let hosts = hosts("0.0.0.0:8080");
        for (host, expected) in [
            ("10.0.0.6", 200),
            ("[fd00::1]:8080", 200),
            ("localhost", 200),
            ("evil.net", 421),
            ("2130706433", 421),
        ] {
            assert_eq!(status(&hosts, &[("host", host)]), expected, "{host}");
        }
    }

    #[test]
    fn only_pages_of_the_node_itself_may_send_requests() {
        let hosts = hosts("127.0.0.1:8080");
        let with = |name, value| status(&hosts, &[("host", "localhost:8080"), (name, value)]);
        assert_eq!(with("origin", "http://localhost:8080"), 200);
        for page in [
            "null",
            "http://evil.net",
            "http://localhost",
            "http://localhost:3000",
            "http://127.0.0.1:8080",
            "file://",
            "localhost:8080",
        ] {
            assert_eq!(with("origin", page), 403, "{page}");
        }
        assert_eq!(status(&hosts, &[("host", "mesh"), ("origin", "https://mesh")]), 200, "behind a proxy");
        assert_eq!(status(&hosts, &[("host", "mesh"), ("origin", "https://mesh:8443")]), 403);
        for (site, expected) in [("none", 200), ("same-origin", 200), ("same-site", 403), ("cross-site", 403)]
        {
            assert_eq!(with("sec-fetch-site", site), expected, "{site}");
        }
        let link = [("host", "localhost"), ("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "navigate")];
        assert_eq!(status(&hosts, &link), 200, "a plain link is allowed");
    }

    #[test]
    fn a_body_must_be_declared_as_json() {
        let hosts = hosts("127.0.0.1:8080");
        let status = |kind: Option<&str>, body: &'static str| {
            let mut request = Request::builder().method("POST").uri("/").header("host", "localhost");
            if let Some(kind) = kind {
                request = request.header("content-type", kind);
            }
            hosts
                .check(&request.body(Body::from(body)).unwrap())
                .err()
                .map(|problem| problem.status().as_u16())
        };
        for kind in ["application/json", "Application/JSON; charset=utf-8", "application/json;x"] {
            assert_eq!(status(Some(kind), "1"), None, "{kind}");
        }
        for kind in [
            "text/plain",
            "application/x-www-form-urlencoded",
            "application/jsonp",
            "",
            "text/plain;application/json",
        ] {
            assert_eq!(status(Some(kind), "1"), Some(415), "{kind}");
            assert_eq!(status(Some(kind), ""), None, "{kind}: there is no body");
        }
        assert_eq!((status(None, "1"), status(None, "")), (Some(415), None));
    }

    #[test]
    fn the_content_of_an_object_may_have_no_type_if_no_page_has_sent_it() {
        let hosts = hosts("127.0.0.1:8080");
        let is_allowed = |method: &str, path: &str, client: &str| {
            let mut request = Request::builder().method(method).uri(path).header("host", "localhost");
            if !client.is_empty() {
                request = request.header("user-agent", client);
            }
            hosts.check(&request.body(Body::from("1")).unwrap()).is_ok()
        };
        let (curl, browser) = ("curl/8.5.0", "Mozilla/5.0 (X11; Linux x86_64; rv:60.0)");
        for client in [curl, browser, ""] {
            assert!(is_allowed("PUT", "/v1/grit/objects/0a", client), "a browser asks before a `PUT`");
            assert!(!is_allowed("PUT", "/v1/grit/refs/a", client), "the body is JSON");
            assert!(!is_allowed("POST", "/v1/grit/missing", client));
        }
        assert!(is_allowed("POST", "/v1/grit/objects", curl));
        assert!(
            !is_allowed("POST", "/v1/grit/objects", browser) && !is_allowed("POST", "/v1/grit/objects", "")
        );
    }
}
