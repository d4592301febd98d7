//! Errors as problem documents (RFC 9457), each with a stable code.

use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use gritmesh_actor::codec;
use gritmesh_runtime::{AddressError, Failure, FailureCode};
use serde_json::{Map, Value, json};

/// Default delay before a retry.
const RETRY_AFTER_MS_DEFAULT: u32 = 1000;

/// Tells a client without a token which authentication scheme to use.
const CHALLENGE: &str = "Bearer realm=\"gritmesh\"";

/// Errors of the HTTP API, in addition to the failures of calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HttpCode {
    MethodNotAllowed,
    PayloadTooLarge,
    RequestTimeout,
    BadRequest,
    NotSupported,
    NoLeader,
    UnknownNode,
    NodeDown,
    OtherNode,
    LastNode,
    NodeAlive,
    OlderRelease,
    Unauthorized,
    Forbidden,
    Misdirected,
    UnsupportedMediaType,
    InvalidObject,
    OtherContent,
    PreconditionFailed,
    RangeNotSatisfiable,
    QuotaExceeded,
    InvalidBundle,
    SourceUnavailable,
    DeploymentRefused,
    Busy,
    Internal,
}

impl HttpCode {
    #[cfg(test)]
    pub(crate) const ALL: [Self; 26] = [
        Self::MethodNotAllowed,
        Self::PayloadTooLarge,
        Self::RequestTimeout,
        Self::BadRequest,
        Self::NotSupported,
        Self::NoLeader,
        Self::UnknownNode,
        Self::NodeDown,
        Self::OtherNode,
        Self::LastNode,
        Self::NodeAlive,
        Self::OlderRelease,
        Self::Unauthorized,
        Self::Forbidden,
        Self::Misdirected,
        Self::UnsupportedMediaType,
        Self::InvalidObject,
        Self::OtherContent,
        Self::PreconditionFailed,
        Self::RangeNotSatisfiable,
        Self::QuotaExceeded,
        Self::InvalidBundle,
        Self::SourceUnavailable,
        Self::DeploymentRefused,
        Self::Busy,
        Self::Internal,
    ];

    /// Whether the request had no effect and a retry may succeed.
    pub(crate) const fn retryable(self) -> bool {
        matches!(
            self,
            Self::NoLeader | Self::NodeDown | Self::SourceUnavailable | Self::Busy | Self::RequestTimeout
        )
    }

    pub(super) const fn row(self) -> (&'static str, StatusCode, &'static str) {
        match self {
            Self::MethodNotAllowed => {
                ("method_not_allowed", StatusCode::METHOD_NOT_ALLOWED, "Method not allowed")
            }
            Self::PayloadTooLarge => {
                ("payload_too_large", StatusCode::PAYLOAD_TOO_LARGE, "The body is too large")
            }
            Self::RequestTimeout => {
                ("request_timeout", StatusCode::REQUEST_TIMEOUT, "The body did not arrive in time")
            }
            Self::BadRequest => ("bad_request", StatusCode::BAD_REQUEST, "The request is malformed"),
            Self::NotSupported => ("not_supported", StatusCode::NOT_IMPLEMENTED, "Not supported"),
            Self::NoLeader => {
                ("no_leader", StatusCode::SERVICE_UNAVAILABLE, "The actor's shard has no leader")
            }
            Self::UnknownNode => ("unknown_node", StatusCode::NOT_FOUND, "No member has that id"),
            Self::NodeDown => ("node_down", StatusCode::SERVICE_UNAVAILABLE, "The node is down or has left"),
            Self::OtherNode => ("other_node", StatusCode::CONFLICT, "The request reached another node"),
            Self::LastNode => ("last_node", StatusCode::CONFLICT, "No other node can take over"),
            Self::NodeAlive => ("node_alive", StatusCode::CONFLICT, "The node is up"),
            Self::OlderRelease => {
                ("older_release", StatusCode::CONFLICT, "A node runs an older release of Gritmesh")
            }
            Self::Unauthorized => ("unauthorized", StatusCode::UNAUTHORIZED, "A token is required"),
            Self::Forbidden => {
                ("forbidden", StatusCode::FORBIDDEN, "The origin of the request is not allowed")
            }
            Self::Misdirected => {
                ("misdirected", StatusCode::MISDIRECTED_REQUEST, "The node does not serve this host")
            }
            Self::UnsupportedMediaType => {
                ("unsupported_media_type", StatusCode::UNSUPPORTED_MEDIA_TYPE, "The body has the wrong type")
            }
            Self::InvalidObject => {
                ("invalid_object", StatusCode::UNPROCESSABLE_ENTITY, "A piece of the object is invalid")
            }
            Self::OtherContent => {
                ("other_content", StatusCode::UNPROCESSABLE_ENTITY, "The content has another id")
            }
            Self::PreconditionFailed => {
                ("precondition_failed", StatusCode::PRECONDITION_FAILED, "The ref names another object")
            }
            Self::RangeNotSatisfiable => {
                ("range_not_satisfiable", StatusCode::RANGE_NOT_SATISFIABLE, "The object is shorter")
            }
            Self::QuotaExceeded => {
                ("quota_exceeded", StatusCode::INSUFFICIENT_STORAGE, "The tenant has no room for the object")
            }
            Self::InvalidBundle => {
                ("invalid_bundle", StatusCode::UNPROCESSABLE_ENTITY, "The bundle cannot be used")
            }
            Self::SourceUnavailable => {
                ("source_unavailable", StatusCode::BAD_GATEWAY, "The bundle cannot be downloaded")
            }
            Self::DeploymentRefused => {
                ("deployment_refused", StatusCode::CONFLICT, "The deployment is not possible now")
            }
            Self::Busy => ("busy", StatusCode::SERVICE_UNAVAILABLE, "The node has too many requests"),
            Self::Internal => ("internal", StatusCode::INTERNAL_SERVER_ERROR, "A bug in the node"),
        }
    }
}

/// The HTTP status and title of a failure.
pub(crate) const fn status_of(code: FailureCode) -> (StatusCode, &'static str) {
    match code {
        FailureCode::NotDelivered => (StatusCode::SERVICE_UNAVAILABLE, "The call did not reach the actor"),
        FailureCode::Unknown => (StatusCode::GATEWAY_TIMEOUT, "The outcome of the call is unknown"),
        FailureCode::Overloaded => (StatusCode::TOO_MANY_REQUESTS, "A queue on the way was full"),
        FailureCode::Deadlock => (StatusCode::CONFLICT, "The call would wait for itself"),
        FailureCode::UnknownType => (StatusCode::NOT_FOUND, "No node hosts this actor type"),
        FailureCode::UnknownMethod => (StatusCode::NOT_FOUND, "The actor has no such method"),
        FailureCode::BadArguments => (StatusCode::BAD_REQUEST, "The arguments do not match the method"),
        FailureCode::BadAddress => (StatusCode::BAD_REQUEST, "The address of the actor is invalid"),
        FailureCode::ActivationFailed => {
            (StatusCode::INTERNAL_SERVER_ERROR, "The actor could not be activated")
        }
        FailureCode::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "The call or its answer is too large"),
        FailureCode::Panicked => (StatusCode::INTERNAL_SERVER_ERROR, "The actor panicked"),
        FailureCode::ActorError => (StatusCode::UNPROCESSABLE_ENTITY, "The handler returned an error"),
        FailureCode::BadAnswer => (StatusCode::INTERNAL_SERVER_ERROR, "The answer cannot be returned"),
        FailureCode::NoQuorum => (StatusCode::SERVICE_UNAVAILABLE, "No majority of replicas"),
        FailureCode::DiskFull => (StatusCode::INSUFFICIENT_STORAGE, "The disk is full"),
        FailureCode::Paused => (StatusCode::CONFLICT, "The actor is paused"),
        FailureCode::NoAnswer => (StatusCode::GATEWAY_TIMEOUT, "The query got no answer"),
        FailureCode::OutOfOrder => (StatusCode::CONFLICT, "An earlier message is missing"),
        FailureCode::KeyReused => {
            (StatusCode::UNPROCESSABLE_ENTITY, "The idempotency key belongs to another call")
        }
        FailureCode::NewerState => (StatusCode::CONFLICT, "A newer build has written the actor's state"),
        FailureCode::UnfitState => {
            (StatusCode::INTERNAL_SERVER_ERROR, "The actor's state does not fit its type")
        }
        FailureCode::NotFound => (StatusCode::NOT_FOUND, "Not found"),
        FailureCode::BrokenHistory => {
            (StatusCode::INTERNAL_SERVER_ERROR, "The actor's history is damaged or cannot be read")
        }
        FailureCode::FuelExhausted => {
            (StatusCode::INTERNAL_SERVER_ERROR, "The sandboxed actor computed for too long")
        }
        FailureCode::MemoryExceeded => {
            (StatusCode::INTERNAL_SERVER_ERROR, "The sandboxed actor needed too much memory")
        }
        FailureCode::Trapped => {
            (StatusCode::INTERNAL_SERVER_ERROR, "The sandboxed actor did something invalid")
        }
        FailureCode::Aborted => (StatusCode::INTERNAL_SERVER_ERROR, "The sandboxed actor gave up"),
    }
}

/// An error as a response.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    status: StatusCode,
    code: &'static str,
    title: &'static str,
    detail: String,
    retryable: bool,
    retry_after_ms: u32,
    more: Map<String, Value>,
}

impl Problem {
    pub(crate) fn new(code: HttpCode, detail: impl Into<String>) -> Self {
        let (name, status, title) = code.row();
        Self {
            status,
            code: name,
            title,
            detail: detail.into(),
            retryable: code.retryable(),
            retry_after_ms: 0,
            more: Map::new(),
        }
    }

    /// Creates the error for a request about something that does not exist.
    pub(crate) fn not_found(detail: impl Into<String>) -> Self {
        Failure::new(FailureCode::NotFound, detail).into()
    }

    #[cfg(test)]
    pub(super) const fn status(&self) -> StatusCode {
        self.status
    }

    /// Adds a field to the document.
    pub(crate) fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.more.insert(name.to_owned(), value.into());
        self
    }

    fn document(&self) -> Value {
        let mut document = json!({
            "type": format!("urn:gritmesh:error:{}", self.code),
            "title": self.title,
            "status": self.status.as_u16(),
            "code": self.code,
            "detail": self.detail,
            "retryable": self.retryable,
        });
        let members = document.as_object_mut().expect("the document is an object");
        members.extend(self.more.clone());
        document
    }

    /// The delay before a retry, if the error is retryable.
    fn retry_after_ms(&self) -> Option<u32> {
        self.retryable.then_some(match self.retry_after_ms {
            0 => RETRY_AFTER_MS_DEFAULT,
            known => known,
        })
    }
}

/// Creates the error for a request that is invalid in itself.
pub(super) fn bad_request(detail: impl Into<String>) -> Problem {
    Problem::new(HttpCode::BadRequest, detail)
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Self {
        let Failure { code, detail, data, retry_after_ms } = failure;
        let (status, title) = status_of(code);
        let mut problem = Self {
            status,
            code: code.as_str(),
            title,
            detail,
            retryable: code.is_retryable(),
            retry_after_ms,
            more: Map::new(),
        };
        if code == FailureCode::ActorError {
            // If the handler's error has no JSON form, the field `error` is null. `detail` still has the error as text.
            problem = problem.with("error", codec::to_json(&data).unwrap_or(Value::Null));
        }
        problem
    }
}

impl From<AddressError> for Problem {
    fn from(error: AddressError) -> Self {
        Failure::new(FailureCode::BadAddress, error.to_string()).into()
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let mut document = self.document();
        let retry_after_ms = self.retry_after_ms();
        if let Some(ms) = retry_after_ms {
            document["retry_after_ms"] = ms.into();
        }
        let mut response = (self.status, document.to_string()).into_response();
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static(CHALLENGE));
        }
        if let Some(ms) = retry_after_ms {
            headers.insert(RETRY_AFTER, HeaderValue::from(ms.div_ceil(1000)));
        }
        response.extensions_mut().insert(Refused(self.code));
        response
    }
}

/// Marks a response with its error code, for the metrics.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refused(pub(super) &'static str);
