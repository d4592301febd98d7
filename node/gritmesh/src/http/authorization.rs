//! Decides which requests may run administrative commands.

use std::net::{Ipv4Addr, SocketAddr};

use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::header::{AUTHORIZATION, ORIGIN};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName};
use gritmesh_core::DEPLOYMENT_TENANT;

use super::problem::{HttpCode, Problem};
use super::request::tenant;
use super::state::{AppState, SharedState};

/// The network address from which an operator sent a request. Handlers of administrative commands take this argument,
/// so that they run only for authorized requests.
#[derive(Clone, Copy, Debug)]
pub(super) struct Operator(pub(super) SocketAddr);

impl FromRequestParts<SharedState> for Operator {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &SharedState) -> Result<Self, Problem> {
        Self::of(parts, state)
    }
}

impl Operator {
    fn of(parts: &Parts, state: &AppState) -> Result<Self, Problem> {
        // Without an address, the request counts as one from another machine.
        let unknown = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let from = parts.extensions.get::<ConnectInfo<SocketAddr>>().map_or(unknown, |from| from.0);
        authorize(state, from, &parts.headers)?;
        Ok(Self(from))
    }
}

/// Refuses a request for the tenant of Gritmesh itself, unless an operator sends it. The objects of this tenant are
/// the code of deployed actors, and its actors decide which code runs.
pub(super) fn check_tenant(parts: &Parts, state: &AppState) -> Result<(), Problem> {
    match tenant(&parts.headers)? == DEPLOYMENT_TENANT {
        true => Operator::of(parts, state).map(drop),
        false => Ok(()),
    }
}

/// Headers that proxies add about a client or about themselves. A trailing `*` matches any suffix.
const PROXY_HEADERS: [&str; 26] = [
    "ali-cdn-*",
    "cdn-*",
    "cf-*",
    "client-ip",
    "cloudfront-*",
    "do-connecting-ip",
    "fastly-*",
    "fly-*",
    "forwarded*",
    "incap-client-ip",
    "proxy-client-ip",
    "true-client-*",
    "via",
    "wl-proxy-*",
    "x-appengine-*",
    "x-azure-*",
    "x-client-ip",
    "x-cluster-client-ip",
    "x-envoy-*",
    "x-forward*",
    "x-host-forwarded*",
    "x-nf-*",
    "x-origin*",
    "x-proxy*",
    "x-real-*",
    "x-remote-*",
];

/// Finds a header that a proxy has added. If a proxy runs on this machine, the requests of all its clients
/// seem to come from this machine. So the sender's address does not show who sends such a request.
fn proxy_header(headers: &HeaderMap) -> Option<&HeaderName> {
    let stands_for = |known: &str, name: &str| match known.strip_suffix('*') {
        Some(kind) => name.starts_with(kind),
        None => name == known,
    };
    headers.keys().find(|name| PROXY_HEADERS.iter().any(|known| stands_for(known, name.as_str())))
}

/// Checks that a request may run administrative commands. It must have the node's token. If the node has no
/// token, the request must come through loopback, without a proxy and not from a web page.
fn authorize(state: &AppState, from: SocketAddr, headers: &HeaderMap) -> Result<(), Problem> {
    let Some(token) = state.token.get() else {
        if !from.ip().to_canonical().is_loopback() {
            let detail = "administrative requests are accepted only through loopback, such as 127.0.0.1; set \
                          `--token` to allow others";
            return Err(Problem::new(HttpCode::Forbidden, detail));
        }
        if let Some(name) = proxy_header(headers) {
            let detail = format!(
                "the request came through a proxy (`{name}`), so its machine is unknown: administrative requests \
                 through a proxy need a token; set `--token`"
            );
            return Err(Problem::new(HttpCode::Unauthorized, detail));
        }
        if headers.contains_key(ORIGIN) {
            let detail = "administrative requests from web pages need a token; set `--token`";
            return Err(Problem::new(HttpCode::Forbidden, detail));
        }
        return Ok(());
    };
    let given = headers.get(AUTHORIZATION).and_then(|value| bearer(value.as_bytes()));
    // Hashes are compared in constant time, so the duration reveals nothing about the token.
    match given.is_some_and(|given| blake3::hash(given) == blake3::hash(token.as_bytes())) {
        true => Ok(()),
        false => {
            let detail = "send the node's token as `Authorization: Bearer TOKEN`";
            Err(Problem::new(HttpCode::Unauthorized, detail))
        }
    }
}

/// Checks that a request with a `file` source comes from this machine. Even a request with the token must pass this
/// check, because the request reads local files.
pub(super) fn check_local(from: SocketAddr, headers: &HeaderMap) -> Result<(), Problem> {
    let is_local = from.ip().to_canonical().is_loopback() && proxy_header(headers).is_none();
    match is_local && !headers.contains_key(ORIGIN) {
        true => Ok(()),
        false => {
            let detail = "a `file` source is accepted only from the node's own machine, through loopback and without a \
                          proxy; `deploy push` sends a bundle from any machine";
            Err(Problem::new(HttpCode::Forbidden, detail))
        }
    }
}

/// The token in an `Authorization` header. The scheme's name is case-insensitive.
fn bearer(credentials: &[u8]) -> Option<&[u8]> {
    let (scheme, token) = credentials.split_at_checked(b"bearer".len())?;
    let is_bearer = scheme.eq_ignore_ascii_case(b"bearer") && token.starts_with(b" ");
    is_bearer.then(|| token.trim_ascii())
}
