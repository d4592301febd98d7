//! The checks that every request passes: origin, parameters, body, the limit on concurrent requests, panics, and metrics.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::time::Instant;

use axum::body::Body;
use axum::extract::{ConnectInfo, MatchedPath, Request, State};
use axum::http::header::{CONNECTION, TRANSFER_ENCODING};
use axum::http::{HeaderMap, HeaderValue, Method};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use serde::Deserialize;
use tokio::sync::SemaphorePermit;

use super::declared_inputs::RouteInputs;
use super::framing::Ambiguous;
use super::object_paths::is_streamed;
use super::problem::{HttpCode, Problem, Refused, bad_request};
use super::request::parse_command;
use super::state::{AppState, SharedState};
use super::{call, duplicates, health, parameters};

pub(super) async fn guard(State(state): State<SharedState>, request: Request, next: Next) -> Response {
    let begun = Instant::now();
    let route = request.extensions().get::<MatchedPath>().map_or("none", MatchedPath::as_str).to_owned();
    let is_last = request.headers().contains_key(TRANSFER_ENCODING);
    let response = AssertUnwindSafe(pass(&state, &route, request, next)).catch_unwind().await;
    let response = response.unwrap_or_else(|_| {
        tracing::error!(route, "a request caused a panic");
        Err(Problem::new(HttpCode::Internal, "the request caused a panic in this node; see its log"))
    });
    let mut response = response.unwrap_or_else(Problem::into_response);
    if is_last {
        // After a request with `Transfer-Encoding`, the parser in `framing` cannot check further requests on this
        // connection. So close the connection.
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    }
    count(&state, &route, begun, response)
}

async fn pass(state: &AppState, route: &str, request: Request, next: Next) -> Result<Response, Problem> {
    if request.extensions().get::<Ambiguous>().is_some_and(Ambiguous::is_set) {
        let detail = "a request may have `Content-Length` or `Transfer-Encoding`, but not both";
        return Err(bad_request(detail));
    }
    check_coding(request.headers())?;
    parameters::check_escapes(request.uri())?;
    duplicates::check(&request)?;
    state.hosts.check(&request)?;
    // Calls and messages skip the check of declared inputs. They must be fast, and their parser already refuses unknown
    // parameters.
    let is_call = [call::CALL, call::SEND].contains(&route);
    let inputs = if is_call { None } else { state.inputs.of(request.method(), route) };
    let request = receive(state, route, inputs, request).await?;
    if let Some(inputs) = inputs {
        inputs.check_query(request.uri())?;
    }
    let _permit = admit(state, route)?;
    // A stopping node waits longer for these requests. An upload does not count, because its client sets the pace.
    let _running = (!is_streamed(route)).then(|| state.running.subscribe());
    Ok(next.run(request).await)
}

/// Accepts only the transfer coding `chunked`. The HTTP library checks only the last coding. So for `gzip,
/// chunked`, it would pass on the compressed bytes as the body. A proxy that parses the list in another way
/// may also find another end of the body (RFC 9112, 6.1).
///
/// A request whose last coding is not `chunked` never arrives here, because the HTTP library answers it with
/// an empty 400.
fn check_coding(headers: &HeaderMap) -> Result<(), Problem> {
    let mut codings = headers.get_all(TRANSFER_ENCODING).iter();
    match (codings.next(), codings.next()) {
        (None, _) => Ok(()),
        (Some(coding), None) if coding.as_bytes().eq_ignore_ascii_case(b"chunked") => Ok(()),
        _ => {
            let detail = "the only supported `Transfer-Encoding` is `chunked`, once";
            Err(Problem::new(HttpCode::NotSupported, detail))
        }
    }
}

/// Receives the body of a POST or PUT request, and refuses a body that the route does not declare. The handlers of
/// large objects read their content themselves, part by part.
async fn receive(
    state: &AppState,
    route: &str,
    inputs: Option<&RouteInputs>,
    request: Request,
) -> Result<Request, Problem> {
    let must_be_empty = inputs.is_some_and(|inputs| !inputs.has_body());
    let is_buffered = [Method::POST, Method::PUT].contains(request.method()) && !is_streamed(route);
    if !must_be_empty && !is_buffered {
        return Ok(request);
    }
    let from = request.extensions().get::<ConnectInfo<SocketAddr>>();
    let from = from.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |from| from.0.ip());
    let (parts, body) = request.into_parts();
    let body = state.bodies.receive(from, body).await?;
    if must_be_empty {
        check_no_body(&body)?;
    }
    Ok(Request::from_parts(parts, Body::from(body)))
}

/// Refuses any body except an empty one, `{}` and `null`. The command line sends `{}` to routes without a body.
fn check_no_body(body: &[u8]) -> Result<(), Problem> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct NoFields {}

    let parsed = parse_command::<NoFields>(body).map(drop);
    parsed.map_err(|_| bad_request("this route takes no body: send none, or `{}`"))
}

fn admit<'a>(state: &'a AppState, route: &str) -> Result<Option<SemaphorePermit<'a>>, Problem> {
    // Health checks and metrics need no permit. An overloaded node is alive, and its metrics must stay
    // readable.
    if health::is_vital(route) {
        return Ok(None);
    }
    let mut permit = state.requests.try_acquire();
    if permit.is_err() && ![call::CALL, call::SEND].contains(&route) {
        permit = state.reserve.try_acquire();
    }
    let busy = "this node has reached its limit of concurrent requests; try again";
    permit.map(Some).map_err(|_| Problem::new(HttpCode::Busy, busy))
}

fn count(state: &AppState, route: &str, begun: Instant, response: Response) -> Response {
    let code = response.extensions().get::<Refused>().map_or("ok", |refused| refused.0);
    state.metrics.count(route, code, begun.elapsed());
    response
}
