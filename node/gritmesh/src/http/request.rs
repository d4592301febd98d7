//! Reads the parts of a request that many routes have in common: the actor, the tenant, the query, and the body.

use axum::body::{Body, Bytes, to_bytes};
use axum::extract::rejection::PathRejection;
use axum::extract::{FromRequestParts, Query, Request};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use gritmesh_runtime::{ActorAddress, DEFAULT_TENANT, Failure, FailureCode};
use serde::de::DeserializeOwned;

use super::bodies::BODY_BYTES_MAX;
use super::problem::{Problem, bad_request};
use super::state::SharedState;

pub(super) const TENANT: &str = "x-tenant";
pub(super) const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The parameters after the `?` of a request.
pub(super) struct QueryParameters<T>(pub(super) T);

impl<T: DeserializeOwned> FromRequestParts<SharedState> for QueryParameters<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &SharedState) -> Result<Self, Problem> {
        match Query::try_from_uri(&parts.uri) {
            Ok(Query(parameters)) => Ok(Self(parameters)),
            Err(rejection) => Err(bad_request(rejection.body_text())),
        }
    }
}

/// The address from the path and the header `X-Tenant`.
pub(super) fn address(headers: &HeaderMap, actor_type: &str, id: &str) -> Result<ActorAddress, Problem> {
    Ok(ActorAddress::in_tenant(tenant(headers)?, actor_type, id)?)
}

/// Refuses a tenant or a type that no address can have.
pub(super) fn check_names(tenant: Option<&str>, actor_type: Option<&str>) -> Result<(), Problem> {
    ActorAddress::in_tenant(tenant.unwrap_or(DEFAULT_TENANT), actor_type.unwrap_or("any"), "any")?;
    Ok(())
}

/// The tenant from the header `X-Tenant`.
pub(super) fn tenant(headers: &HeaderMap) -> Result<&str, Problem> {
    Ok(header(headers, TENANT)?.unwrap_or(DEFAULT_TENANT))
}

pub(super) fn bad_path(rejection: PathRejection) -> Problem {
    Failure::new(FailureCode::BadAddress, format!("the path cannot be read: {}", rejection.body_text()))
        .into()
}

pub(super) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, Problem> {
    let Some(value) = headers.get(name) else { return Ok(None) };
    value.to_str().map(Some).map_err(|_| bad_request(format!("the header `{name}` has an invalid character")))
}

/// Refuses a header that occurs more than once.
pub(super) fn check_single(headers: &HeaderMap, name: &str) -> Result<(), Problem> {
    match headers.get_all(name).iter().nth(1) {
        Some(_) => Err(bad_request(format!("the header `{name}` occurs more than once"))),
        None => Ok(()),
    }
}

/// Refuses an idempotency key for a command that takes effect again when it is repeated. With a key, the client would
/// believe that a repetition is safe.
pub(super) fn refuse_key(headers: &HeaderMap) -> Result<(), Problem> {
    match headers.contains_key(IDEMPOTENCY_KEY) {
        true => Err(bad_request("this command runs again if it is repeated: omit `Idempotency-Key`")),
        false => Ok(()),
    }
}

/// Returns the bytes of a body. The checks before the handlers have already received the whole body.
pub(super) async fn read_body(body: Body) -> Result<Bytes, Problem> {
    let body = to_bytes(body, BODY_BYTES_MAX).await;
    body.map_err(|error| bad_request(format!("the body cannot be read: {error}")))
}

/// Reads the body of a command, which is a JSON object or empty.
pub(super) async fn read_command<T: DeserializeOwned>(request: Request) -> Result<T, Problem> {
    parse_command(&read_body(request.into_body()).await?)
}

/// Parses the body of a command. An empty body and `null` mean `{}`.
pub(super) fn parse_command<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    let is_absent = body.is_ascii() && matches!(body.trim_ascii(), b"" | b"null");
    let body = if is_absent { &b"{}"[..] } else { body };
    // Serde would also accept an array and read its items as the fields in their order, so arrays are refused
    // here.
    if body.iter().find(|byte| !byte.is_ascii_whitespace()) == Some(&b'[') {
        return Err(bad_request("the body of a command must be a JSON object"));
    }
    serde_json::from_slice(body).map_err(|error| bad_request(format!("the body cannot be read: {error}")))
}
