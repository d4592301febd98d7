//! The client on whose behalf a trusted proxy makes a request.
//!
//! A proxy that authenticates clients names them in a header. Any other client could send the same header. So
//! a node ignores the header, unless the request comes from an address in the setting `trusted_proxies`.

use std::net::SocketAddr;

use axum::extract::ConnectInfo;
use axum::http::request::Parts;
use gritmesh_actor::{Principal, PrincipalError};

use super::problem::{Problem, bad_request};
use super::request::check_single;
use super::state::AppState;

/// The header in which common proxies name the client that they have authenticated.
const FORWARDED_USER: &str = "x-forwarded-user";

/// The client that a trusted proxy names. `None` if the request comes from any other machine, or if the proxy names
/// nobody.
pub(super) fn of(state: &AppState, request: &Parts) -> Result<Option<Principal>, Problem> {
    let from = request.extensions.get::<ConnectInfo<SocketAddr>>().map(|from| from.0.ip());
    let is_trusted = from.is_some_and(|from| state.trusted_proxies.iter().any(|proxy| proxy.contains(from)));
    if !is_trusted {
        return Ok(None);
    }
    check_single(&request.headers, FORWARDED_USER)?;
    let Some(name) = request.headers.get(FORWARDED_USER).filter(|name| !name.is_empty()) else {
        return Ok(None);
    };
    // Unlike other headers, the name of a person need not be ASCII.
    let name = str::from_utf8(name.as_bytes())
        .map_err(|_| bad_request(format!("the header `{FORWARDED_USER}` is not UTF-8")))?;
    let wrong = |error: PrincipalError| bad_request(format!("the header `{FORWARDED_USER}`: {error}"));
    name.parse::<Principal>().map(Some).map_err(wrong)
}
