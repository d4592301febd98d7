//! Calls and messages: `POST /v1/call/{type}/{id}/{method}` and `POST /v1/send/…`.

use std::time::Duration;

use axum::Json;
use axum::extract::{FromRequestParts, Path, Query, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use gritmesh_actor::{KEY_BYTES_MAX, codec};
use gritmesh_core::admin::ActorQuery;
use gritmesh_core::{DynamicAnswer, DynamicCall, PausedStatus};
use gritmesh_runtime::{Failure, FailureCode};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use super::api::{ActorPath, Refusal, TenantHeader};
use super::authorization::check_tenant;
use super::cluster::refuse_unknown_type;
use super::named_arguments;
use super::principal;
use super::problem::{HttpCode, Problem, bad_request};
use super::request::{IDEMPOTENCY_KEY, address, bad_path, header, read_body};
use super::state::{AppState, SharedState};
use crate::config::parse_duration;

/// Longest timeout of a call, and longest delay of a message.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The first character of the names of administrative methods. These methods have routes of their own,
/// because some need authorization.
const ADMINISTRATIVE: char = '$';

pub(super) const CALL: &str = "/v1/call/{type}/{id}/{method}";
pub(super) const SEND: &str = "/v1/send/{type}/{id}/{method}";

pub(super) const DEADLINE: &str = "x-deadline";
/// The header that marks a recorded answer. An earlier request with the same idempotency key got the same
/// answer.
const IDEMPOTENCY_REPLAYED: &str = "idempotent-replayed";

/// Calls an actor and waits for the answer
#[utoipa::path(
    post,
    path = CALL,
    tag = "Calls",
    params(ActorPath, TenantHeader, CallHeaders, ("method" = String, Path, description = "The method's name"), ("timeout" = Option<String>, Query, description = "How long the caller waits, such as `500ms` or `2m`; 30 s by default, 24 h at most"), ("args" = Option<String>, Query, description = "`named` if the body is an object with the arguments by name")),
    request_body(content = Option<serde_json::Value>, description = "The arguments: a JSON array, or the single argument; absent if there are none"),
    responses((status = 200, description = "The answer of the handler", body = serde_json::Value, headers(("Idempotent-Replayed" = bool, description = "`true` if this is the recorded answer of an earlier request with the same `Idempotency-Key`; else absent"))), Refusal)
)]
pub(super) async fn call(State(state): State<SharedState>, request: Request) -> Result<Response, Problem> {
    let Invocation { call, .. } = Invocation::read(&state, request, Verb::Call).await?;
    let (actor, method) = (call.address.clone(), call.method.clone());
    let given = codec::argument_count(&call.arguments);
    let DynamicAnswer { result, is_replayed } = state.core.call_keyed(call).await;
    let answer = match result {
        Ok(answer) => json(&answer),
        Err(failure) => Err(named_arguments::explain(&state.core, &actor, &method, given, failure).await),
    };
    // A handler's error can be a recorded answer, too. So an error response also gets `Idempotent-Replayed`.
    Ok(marked(answer.map(Json).map_err(Problem::from), is_replayed))
}

/// Adds the header `Idempotent-Replayed` to a response if `is_replayed` is true.
fn marked(response: impl IntoResponse, is_replayed: bool) -> Response {
    let mut response = response.into_response();
    if is_replayed {
        response.headers_mut().insert(IDEMPOTENCY_REPLAYED, HeaderValue::from_static("true"));
    }
    response
}

/// Converts an answer from MessagePack to JSON.
pub(super) fn json(answer: &[u8]) -> Result<serde_json::Value, Failure> {
    codec::to_json(answer).map_err(|error| Failure::new(FailureCode::BadAnswer, error.to_string()))
}

/// Sends a message to an actor, and does not wait for the handler
///
/// The sender gets no result, so every error that is already known is reported now.
#[utoipa::path(
    post,
    path = SEND,
    tag = "Calls",
    params(ActorPath, TenantHeader, CallHeaders, ("method" = String, Path, description = "The method's name"), ("delay" = Option<String>, Query, description = "When the message runs, counted from now, such as `10m`; 24 h at most"), ("timeout" = Option<String>, Query, description = "How long the caller waits, such as `500ms` or `2m`; 30 s by default, 24 h at most"), ("args" = Option<String>, Query, description = "`named` if the body is an object with the arguments by name")),
    request_body(content = Option<serde_json::Value>, description = "The arguments: a JSON array, or the single argument; absent if there are none"),
    responses((status = 202, description = "The message is accepted", body = Accepted, headers(("Idempotent-Replayed" = bool, description = "`true` if the message of an earlier request with the same `Idempotency-Key` waits or has run; else absent"))), Refusal)
)]
pub(super) async fn send(State(state): State<SharedState>, request: Request) -> Result<Response, Problem> {
    let Invocation { call, delay, .. } = Invocation::read(&state, request, Verb::Send).await?;
    refuse_unknown_type(&state.core, call.address.actor_type())?;
    if let Err(failure) = state.core.check_dynamic(&call).await {
        let given = codec::argument_count(&call.arguments);
        let failure =
            named_arguments::explain(&state.core, &call.address, &call.method, given, failure).await;
        return Err(failure.into());
    }
    let stored = state.send_durably(&call, delay).await?;
    let is_durable = stored != Stored::Never;
    // The leader may know that the type is volatile before this node does.
    if !is_durable && call.key.is_some() {
        return Err(key_of_volatile(call.address.actor_type()));
    }
    match delay {
        _ if is_durable => {}
        Duration::ZERO => state.core.send_dynamic(call),
        _ => state.delayed_messages.send_after(&state.core, delay, call)?,
    }
    let accepted = Accepted {
        accepted: true,
        delay_ms: u64::try_from(delay.as_millis()).unwrap_or(u64::MAX),
        kept_in: if is_durable { "disk" } else { "memory" },
        detail: if is_durable { ON_DISK } else { IN_MEMORY },
    };
    Ok(marked((StatusCode::ACCEPTED, Json(accepted)), stored == Stored::Before))
}

/// When a message was committed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stored {
    Now,
    /// An earlier request with the same idempotency key has committed the message.
    Before,
    /// The message is not committed, because the actor is volatile.
    Never,
}

/// The texts that tell the client what is guaranteed for an accepted message.
const ON_DISK: &str = "a majority of replicas has the message on disk; it runs once";
const IN_MEMORY: &str = "the actor is volatile: the message is in this node's memory and runs at most once; it is lost if \
                         the node stops or dies before the actor receives it";

impl AppState {
    /// Commits a message to a durable actor.
    async fn send_durably(&self, call: &DynamicCall, delay: Duration) -> Result<Stored, Failure> {
        let actor_type = call.address.actor_type();
        // A leader that does not host the type would store the message, and a volatile actor runs no stored message.
        if self.core.is_volatile(actor_type) || self.core.is_volatile_elsewhere(actor_type) {
            return Ok(Stored::Never);
        }
        match self.core.send_durably(call.clone(), delay).await {
            Ok(false) => Ok(Stored::Now),
            Ok(true) => Ok(Stored::Before),
            // The leader did not store the message, for one of two reasons. The actor may be volatile, which this node
            // does not know yet. Or the leader runs an older release that cannot store messages.
            // `ActorQuery::Paused` tells the two apart: all releases know this query, and refuse it only for volatile
            // actors.
            Err(failure) if failure.code == FailureCode::UnknownMethod => {
                let paused = self.core.ask_about(&call.address, ActorQuery::Paused, call.timeout).await;
                check_volatile(paused).map(|()| Stored::Never)
            }
            Err(failure) => Err(failure),
        }
    }
}

/// Finds out why the leader of the actor's shard did not store a message. Succeeds if the actor is volatile, and fails
/// otherwise. `paused` is the leader's answer to the query whether the actor is paused. The leader refuses that query
/// only for volatile actors.
pub(super) fn check_volatile(paused: Result<Option<PausedStatus>, Failure>) -> Result<(), Failure> {
    match paused {
        Err(failure) if failure.code == FailureCode::UnknownMethod => Ok(()),
        Err(failure) => Err(failure),
        Ok(_) => {
            let detail = "the leader of the actor's shard runs an older release of Gritmesh, which cannot store \
                          messages: upgrade all nodes";
            Err(Failure::new(FailureCode::NotDelivered, detail))
        }
    }
}

/// The receipt of a message.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Accepted {
    /// Always true
    accepted: bool,
    /// How long the message waits before it runs
    delay_ms: u64,
    /// `disk` if the message survives crashes, `memory` if the actor is volatile
    kept_in: &'static str,
    /// What this guarantees, in words
    detail: &'static str,
}

/// The headers that set the deadline and the idempotency key of a call.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "only the description reads the fields")]
pub(super) struct CallHeaders {
    /// The same as the query parameter `timeout`
    #[param(rename = "X-Deadline")]
    deadline: Option<String>,
    /// A text of the caller's choice: a durable actor runs all requests with the same key once, and gives them one answer
    #[param(rename = "Idempotency-Key")]
    key: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Call,
    Send,
}

/// The parsed request for a call or a message.
#[derive(Debug)]
pub(super) struct Invocation {
    pub(super) call: DynamicCall,
    /// The build in the path, if the route has one.
    pub(super) build: Option<String>,
    delay: Duration,
}

/// The parts of the path.
#[derive(Deserialize)]
struct MethodPath {
    build_id: Option<String>,
    #[serde(rename = "type")]
    actor_type: String,
    id: String,
    method: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Parameters {
    timeout: Option<String>,
    delay: Option<String>,
    args: Option<ArgumentForm>,
}

/// The form of the arguments in a request's body, if they are not given in the order of the parameters.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum ArgumentForm {
    /// An object with the arguments by name.
    Named,
}

impl Invocation {
    pub(super) async fn read(state: &AppState, request: Request, verb: Verb) -> Result<Self, Problem> {
        let (mut parts, body) = request.into_parts();
        let path = Path::<MethodPath>::from_request_parts(&mut parts, &()).await;
        let Path(MethodPath { build_id: build, actor_type, id, method }) = path.map_err(bad_path)?;
        let parameters = Query::<Parameters>::try_from_uri(&parts.uri);
        let Query(parameters) = parameters.map_err(|error| bad_request(error.body_text()))?;
        check_tenant(&parts, state)?;
        let principal = principal::of(state, &parts)?;
        let headers = parts.headers;
        let address = address(&headers, &actor_type, &id)?;
        if method.starts_with(ADMINISTRATIVE) {
            let detail =
                format!("`{method}` is not a method: names of methods cannot begin with `{ADMINISTRATIVE}`");
            return Err(Failure::new(FailureCode::UnknownMethod, detail).into());
        }
        let key = idempotency_key(&headers)?;
        let core = &state.core;
        if key.is_some() && (core.is_volatile(&actor_type) || core.is_volatile_elsewhere(&actor_type)) {
            return Err(key_of_volatile(&actor_type));
        }
        let asked = match (header(&headers, DEADLINE)?, parameters.timeout.as_deref()) {
            (Some(_), Some(_)) => return Err(bad_request("give `X-Deadline` or `?timeout=`, not both")),
            (asked, None) | (None, asked) => asked,
        };
        let timeout = asked.map(|text| duration(text, "timeout")).transpose()?;
        if timeout == Some(Duration::ZERO) {
            return Err(bad_request("a timeout of zero leaves no time to answer"));
        }
        let delay = match (parameters.delay.as_deref(), verb) {
            (Some(_), Verb::Call) => {
                return Err(bad_request("only messages can be delayed, not calls: use `/v1/send`"));
            }
            (Some(text), Verb::Send) => duration(text, "delay")?,
            (None, _) => Duration::ZERO,
        };
        let body = read_body(body).await?;
        let arguments = match parameters.args {
            Some(ArgumentForm::Named) => named_arguments::read(core, &address, &method, &body).await?,
            None => codec::arguments_from_json(&body).map_err(|error| {
                let detail =
                    format!("the body must be a JSON array of arguments, or the single argument: {error}");
                Failure::new(FailureCode::BadArguments, detail)
            })?,
        };
        Ok(Self { call: DynamicCall { address, method, arguments, timeout, key, principal }, build, delay })
    }
}

/// The refusal of an idempotency key for a volatile actor, which would run every repetition.
fn key_of_volatile(actor_type: &str) -> Problem {
    let detail = format!("`{actor_type}` is volatile and stores no answers: omit `Idempotency-Key`");
    Problem::new(HttpCode::NotSupported, detail)
}

/// The idempotency key of a request.
fn idempotency_key(headers: &HeaderMap) -> Result<Option<String>, Problem> {
    let Some(key) = headers.get(IDEMPOTENCY_KEY) else { return Ok(None) };
    let is_one = (1..=KEY_BYTES_MAX).contains(&key.len());
    let is_printable = key.as_bytes().iter().all(|byte| (b' '..=b'~').contains(byte));
    match key.to_str() {
        Ok(key) if is_one && is_printable => Ok(Some(key.to_owned())),
        _ => {
            let detail =
                format!("`Idempotency-Key` must have 1 to {KEY_BYTES_MAX} printable ASCII characters");
            Err(bad_request(detail))
        }
    }
}

fn duration(text: &str, what: &str) -> Result<Duration, Problem> {
    let duration = parse_duration(text).map_err(|error| bad_request(format!("{what}: {error}")))?;
    match duration <= TIMEOUT_MAX {
        true => Ok(duration),
        false => Err(bad_request(format!("{what}: at most {} h are allowed", TIMEOUT_MAX.as_secs() / 3600))),
    }
}
