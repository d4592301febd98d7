//! HTTP client for the API of a node, used by the command line. Its functions block the thread.
//!
//! The client can have several targets. It tries the next target only if the request cannot have run on the
//! previous one. A request that was sent but not answered may have run, so the client does not repeat it.

mod bytes;
mod connector;
mod target;

use std::fmt::Display;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use ureq::config::ConfigBuilder;
use ureq::http::Response;
use ureq::http::header::{AUTHORIZATION, CONTENT_LENGTH};
use ureq::tls::{RootCerts, TlsConfig};
use ureq::typestate::AgentScope;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::{Agent, RequestBuilder, Timeout};

use connector::{MarkingConnector, NotConnected};
pub(crate) use target::{Target, UserHeader};

/// Largest answer that the client reads. A page of stuck work with the longest reasons has about 60 MB.
const ANSWER_BYTES_MAX: u64 = 128 * 1024 * 1024;

/// Timeout for opening a connection. When it has passed, the client tries the next node.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);

/// Longest timeout of a request: a year. `ureq` adds the timeout to the present time, and panics on overflow.
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The characters to percent-encode: all except those that RFC 3986 calls unreserved.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// A client that can send each request to any of its target nodes.
#[derive(Debug)]
pub(crate) struct HttpClient {
    agent: Agent,
    targets: Vec<Target>,
    /// Index of the target that answered last.
    first: AtomicUsize,
    headers: Vec<UserHeader>,
    token: Option<String>,
    /// The tenant of the requests. Empty for the default tenant.
    tenant: String,
    /// The idempotency key of POST requests.
    key: Option<String>,
}

/// Why a request failed, as a problem document (RFC 9457). It comes from the node, or the client creates one
/// of the same form.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ApiError(pub(crate) Value);

impl ApiError {
    pub(crate) fn new(code: &str, detail: impl Into<String>) -> Self {
        let kind = format!("urn:gritmesh:error:{code}");
        Self(
            json!({ "type": kind, "title": title_of(code), "code": code, "detail": detail.into(), "retryable": false }),
        )
    }

    /// Creates an error after which the same request may be repeated.
    pub(crate) fn retryable(code: &str, detail: impl Into<String>) -> Self {
        let mut api_error = Self::new(code, detail);
        api_error.0["retryable"] = true.into();
        api_error
    }

    /// Creates the error of a command of which some requests have failed. It is retryable if all failures may pass.
    pub(crate) fn not_all<'a>(detail: String, mut failures: impl Iterator<Item = &'a Self>) -> Self {
        // The node has answered earlier requests of the command, so its address is right.
        match failures.all(|why| why.is_retryable() || why.code() == "unreachable") {
            true => Self::retryable("not_all", detail),
            false => Self::new("not_all", detail),
        }
    }

    pub(crate) fn code(&self) -> &str {
        self.0["code"].as_str().unwrap_or("unknown")
    }

    pub(crate) fn detail(&self) -> &str {
        self.0["detail"].as_str().unwrap_or_default()
    }

    pub(crate) fn is_retryable(&self) -> bool {
        self.0["retryable"] == true
    }
}

/// Why one target gave no usable answer.
#[derive(Debug)]
enum RequestError {
    /// The request did not reach the node.
    Unreached(String),
    /// The request may have run.
    Unanswered(String),
    /// The target is not a node.
    NotANode(String),
}

/// The settings of all HTTP clients of this crate. `timeout` limits each request. Redirects are not followed.
pub(crate) fn agent_settings(timeout: Duration) -> ConfigBuilder<AgentScope> {
    // Uses the machine's own certificate authorities, or those that SSL_CERT_FILE names.
    let tls = TlsConfig::builder().root_certs(RootCerts::PlatformVerifier).build();
    Agent::config_builder()
        .http_status_as_error(false)
        .timeout_global(Some(timeout.min(TIMEOUT_MAX)))
        .timeout_connect(Some(timeout.min(CONNECT_TIME_MAX)))
        .max_redirects(0)
        .proxy(None)
        .tls_config(tls)
}

impl HttpClient {
    /// A client for these nodes. `timeout` limits each request.
    pub(crate) fn new(targets: Vec<Target>, timeout: Duration) -> Self {
        let config = agent_settings(timeout).build();
        Self {
            agent: Agent::with_parts(config, MarkingConnector::default(), DefaultResolver::default()),
            targets,
            first: AtomicUsize::new(0),
            headers: Vec::new(),
            token: None,
            tenant: String::new(),
            key: None,
        }
    }

    pub(crate) fn with_headers(mut self, headers: Vec<UserHeader>) -> Self {
        self.headers = headers;
        self
    }

    pub(crate) fn with_token(mut self, token: Option<String>) -> Self {
        self.token = token;
        self
    }

    pub(crate) fn with_tenant(mut self, tenant: &str) -> Self {
        tenant.clone_into(&mut self.tenant);
        self
    }

    /// Returns a copy of the client that sends its requests for another tenant.
    pub(crate) fn for_tenant(&self, tenant: &str) -> Self {
        Self {
            agent: self.agent.clone(),
            targets: self.targets.clone(),
            first: AtomicUsize::new(self.first.load(Ordering::Relaxed)),
            headers: self.headers.clone(),
            token: self.token.clone(),
            tenant: tenant.to_owned(),
            key: self.key.clone(),
        }
    }

    pub(crate) fn with_key(mut self, key: Option<String>) -> Self {
        self.key = key;
        self
    }

    /// Sends a GET request, which changes nothing.
    pub(crate) fn get(&self, path: &str) -> Result<Value, ApiError> {
        self.try_each_target(|target| {
            match answer(target, self.with_all_headers(self.agent.get(target.url(path))).call()) {
                // A GET request changes nothing, so it may be repeated at the next node.
                Err(RequestError::Unanswered(why)) => Err(RequestError::Unreached(why)),
                answered => answered,
            }
        })
    }

    /// Posts JSON.
    pub(crate) fn post(&self, path: &str, body: &Value) -> Result<Value, ApiError> {
        self.try_each_target(|target| {
            let request = self.with_all_headers(self.agent.post(target.url(path)));
            answer(target, request.header("Content-Type", "application/json").send(body.to_string()))
        })
    }

    /// Sends a PUT request with JSON. `condition` is a header that says when the request takes effect, such
    /// as `If-Match`.
    pub(crate) fn put(
        &self,
        path: &str,
        condition: Option<(&str, &str)>,
        body: &Value,
    ) -> Result<Value, ApiError> {
        self.try_each_target(|target| {
            let request = self.with_all_headers(self.agent.put(target.url(path)));
            let request = with_condition(request, condition).header("Content-Type", "application/json");
            answer(target, request.send(body.to_string()))
        })
    }

    /// Sends a DELETE request for a path. `condition` is a header that says when the request takes effect.
    pub(crate) fn delete(&self, path: &str, condition: Option<(&str, &str)>) -> Result<Value, ApiError> {
        self.try_each_target(|target| {
            let request = self.with_all_headers(self.agent.delete(target.url(path)));
            answer(target, with_condition(request, condition).call())
        })
    }

    /// Tries the targets in turn until one is reached. The next request begins with that target.
    fn try_each_target<T>(
        &self,
        send: impl Fn(&Target) -> Result<Result<T, ApiError>, RequestError>,
    ) -> Result<T, ApiError> {
        let first = self.first.load(Ordering::Relaxed);
        let mut unreached = Vec::new();
        for offset in 0..self.targets.len() {
            let index = (first + offset) % self.targets.len();
            match send(&self.targets[index]) {
                Err(RequestError::Unreached(why)) => unreached.push(why),
                reached => {
                    self.first.store(index, Ordering::Relaxed);
                    let answered =
                        reached.unwrap_or_else(|request_error| Err(request_error.into_api_error()));
                    return answered.map_err(|api_error| self.explain_token(api_error));
                }
            }
        }
        Err(RequestError::Unreached(unreached.join("; ")).into_api_error())
    }

    /// Adds to an `unauthorized` error that the token is wrong, if the client sent a token. A node reports a
    /// missing and a wrong token in the same way.
    fn explain_token(&self, mut api_error: ApiError) -> ApiError {
        let by_user = self.headers.iter().any(|given| given.name == AUTHORIZATION);
        if api_error.code() == "unauthorized" && (self.token.is_some() || by_user) {
            let said = api_error.detail();
            api_error.0["detail"] = format!("the node does not accept the given token: {said}").into();
        }
        api_error
    }

    /// Adds the headers to a request.
    fn with_all_headers<B>(&self, mut request: RequestBuilder<B>) -> RequestBuilder<B> {
        for (name, value) in self.own_headers() {
            request = request.header(name, value);
        }
        for UserHeader { name, value } in &self.headers {
            request = request.header(name, value);
        }
        request
    }

    /// The client's own headers, except those that the user replaced.
    fn own_headers(&self) -> impl Iterator<Item = (&'static str, String)> {
        let tenant = Some(self.tenant.clone()).filter(|tenant| !tenant.is_empty());
        let token = self.token.as_ref().map(|token| format!("Bearer {token}"));
        let own = [("X-Tenant", tenant), ("Idempotency-Key", self.key.clone()), ("Authorization", token)];
        let by_user =
            |name: &str| self.headers.iter().any(|given| given.name.as_str().eq_ignore_ascii_case(name));
        own.into_iter()
            .filter_map(|(name, value)| Some((name, value?)))
            .filter(move |(name, _)| !by_user(name))
    }
}

fn with_condition<B>(request: RequestBuilder<B>, condition: Option<(&str, &str)>) -> RequestBuilder<B> {
    match condition {
        Some((name, value)) => request.header(name, value),
        None => request,
    }
}

/// A short title for an error code.
fn title_of(code: &str) -> &'static str {
    match code {
        "unreachable" => "No node can be reached",
        "unknown_outcome" => "The outcome of the call is unknown",
        "not_a_node" => "The server is not a node",
        "usage" => "The command line is wrong",
        "bad_setting" => "A setting is wrong",
        "cannot_start" => "The node cannot start",
        "not_drained" => "The node still has shards",
        "missing_copies" => "Some copies are still missing",
        "last_node" => "No other node can take over",
        "not_found" => "Not found",
        "unknown_node" => "No member has that name",
        "not_loaded" => "The nodes still load the build",
        "build_failed" => "The nodes cannot load the build",
        "called_off" => "The drain was cancelled",
        "not_all" => "Some requests failed",
        _ => "The command failed",
    }
}

impl RequestError {
    fn into_api_error(self) -> ApiError {
        match self {
            Self::Unreached(why) => ApiError::new("unreachable", why),
            Self::Unanswered(why) => ApiError::new("unknown_outcome", why),
            Self::NotANode(why) => ApiError::new("not_a_node", why),
        }
    }
}

/// Reads the answer of a node, or of a proxy in front of it.
fn answer(
    target: &Target,
    answer: Result<Response<ureq::Body>, ureq::Error>,
) -> Result<Result<Value, ApiError>, RequestError> {
    let mut response = answer.map_err(|error| request_error(target, &error))?;
    let status = response.status();
    let text = response.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_string();
    let text = text.map_err(|error| {
        RequestError::Unanswered(format!("the answer of {target} is incomplete: {error}"))
    })?;
    match serde_json::from_str::<Value>(&text) {
        Ok(value) if status.is_success() => Ok(Ok(value)),
        Ok(problem) if problem["code"].is_string() => Ok(Err(ApiError(problem))),
        // A body without a length ends with its connection, so only the JSON shows that a part is missing.
        Err(error)
            if status.is_success() && error.is_eof() && !response.headers().contains_key(CONTENT_LENGTH) =>
        {
            Err(RequestError::Unanswered(format!("the answer of {target} is incomplete: {error}")))
        }
        // A proxy may have lost its connection to the node. Then it is unknown whether the
        // request ran.
        _ if status.is_server_error() => Err(RequestError::Unanswered(format!(
            "{target} answered {status}, but not in the format of a node"
        ))),
        _ => Err(RequestError::NotANode(format!(
            "{target} answered {status}, but not in the format of a node"
        ))),
    }
}

fn request_error(target: &Target, error: &ureq::Error) -> RequestError {
    let unreached =
        |why: &dyn Display| RequestError::Unreached(format!("cannot reach a node at {target}: {why}"));
    match error {
        ureq::Error::Other(cause) if cause.is::<NotConnected>() => unreached(cause),
        ureq::Error::Timeout(Timeout::Resolve)
        | ureq::Error::HostNotFound
        | ureq::Error::BadUri(_)
        | ureq::Error::Http(_) => unreached(error),
        ureq::Error::Timeout(_) => {
            RequestError::Unanswered(format!("the node at {target} did not answer in time"))
        }
        ureq::Error::Protocol(_) => RequestError::NotANode(format!("{target} does not speak HTTP: {error}")),
        ureq::Error::Io(cause) if is_unknown_host(cause) => unreached(error),
        _ if target.is_for_peers() => {
            RequestError::NotANode(format!("{target} is a node's address for peers, not for HTTP"))
        }
        _ => RequestError::Unanswered(format!("the connection to {target} broke: {error}")),
    }
}

/// Whether a host name did not resolve. The standard library has no error kind for a failed lookup. So this function
/// checks the error's text, and that the error has no error number of the operating system.
fn is_unknown_host(cause: &io::Error) -> bool {
    cause.raw_os_error().is_none() && cause.to_string().starts_with("failed to lookup address information")
}

/// Percent-encodes a path segment or a query value.
pub(crate) fn percent_encode(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests;
