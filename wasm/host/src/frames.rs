//! The frames that a node and a guest exchange, as `docs/abi.md` specifies them. Here, a frame is one value encoded as
//! MessagePack, not a frame of the network.

use std::ops::Not;

use gritmesh_actor::{Caller, GuestAccess, GuestCall, GuestRefusal, GuestReply};
use gritmesh_runtime::{Failure, FailureCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Maximum size of a frame. The answers of all actors have the same limit.
pub(crate) const FRAME_BYTES_MAX: usize = 4 << 20;

/// What a guest gets when a handler begins.
#[derive(Debug, Serialize)]
struct InvocationFrame<'a> {
    #[serde(rename = "type")]
    actor_type: &'a str,
    id: &'a str,
    tenant: &'a str,
    method: &'a str,
    #[serde(with = "serde_bytes")]
    arguments: &'a [u8],
    #[serde(with = "serde_bytes", skip_serializing_if = "Option::is_none")]
    state: Option<&'a [u8]>,
    state_version: u32,
    #[serde(skip_serializing_if = "Not::not")]
    query: bool,
    caller: CallerFrame,
    #[serde(with = "serde_bytes", skip_serializing_if = "Option::is_none")]
    invocation: Option<Vec<u8>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deadline_ms: Option<u64>,
    now_unix_ms: u64,
    now_ns: u64,
}

#[derive(Debug, Default, Serialize)]
struct CallerFrame {
    kind: &'static str,
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    actor_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    /// The client that a trusted proxy has authenticated.
    #[serde(skip_serializing_if = "Option::is_none")]
    principal: Option<String>,
}

/// What a guest gets at the end of an operation that its handler waits for, such as a call or a sleep.
#[derive(Debug, Serialize)]
struct ResumeFrame<'a> {
    operation: u32,
    #[serde(with = "serde_bytes", skip_serializing_if = "Option::is_none")]
    answer: Option<&'a [u8]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<FailureFrame<'a>>,
    now_unix_ms: u64,
    now_ns: u64,
}

#[derive(Debug, Serialize)]
struct FailureFrame<'a> {
    code: &'static str,
    detail: &'a str,
    #[serde(with = "serde_bytes")]
    data: &'a [u8],
    retry_after_ms: u32,
}

/// What a guest returns when a handler has ended.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ReplyFrame {
    #[serde(with = "serde_bytes")]
    answer: Option<Vec<u8>>,
    error: Option<ErrorFrame>,
    bad_arguments: Option<String>,
    #[serde(with = "serde_bytes")]
    state: Option<Vec<u8>>,
    no_retry: bool,
    deletes: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ErrorFrame {
    message: String,
    #[serde(with = "serde_bytes")]
    data: Vec<u8>,
    terminal: bool,
}

/// The frame with which a handler begins. `version` is the version of the actor type.
pub(crate) fn invocation(call: &GuestCall, access: &GuestAccess, version: u32) -> Vec<u8> {
    let address = access.address();
    encode(&InvocationFrame {
        actor_type: call.actor_type,
        id: address.id(),
        tenant: address.tenant(),
        method: call.method,
        arguments: &call.arguments,
        state: access.fields(),
        state_version: access.older_version().unwrap_or(version),
        query: call.is_query,
        caller: match access.caller() {
            Caller::Actor(from) => CallerFrame {
                kind: "actor",
                actor_type: Some(from.actor_type().to_owned()),
                id: Some(from.id().to_owned()),
                principal: None,
            },
            Caller::Outside => CallerFrame { kind: "outside", ..CallerFrame::default() },
            Caller::Principal(client) => CallerFrame {
                kind: "outside",
                principal: Some(client.as_str().to_owned()),
                ..CallerFrame::default()
            },
            Caller::Node => CallerFrame { kind: "node", ..CallerFrame::default() },
        },
        invocation: access.invocation(),
        deadline_ms: access.time_left().map(|left| u64::try_from(left.as_millis()).unwrap_or(u64::MAX)),
        now_unix_ms: access.unix_time().0,
        now_ns: access.now().as_nanos(),
    })
}

/// The frame with which a handler continues after an operation.
pub(crate) fn resume(number: u32, result: &Result<Vec<u8>, Failure>, access: &GuestAccess) -> Vec<u8> {
    encode(&ResumeFrame {
        operation: number,
        answer: result.as_deref().ok(),
        failure: result.as_ref().err().map(failure_frame),
        now_unix_ms: access.unix_time().0,
        now_ns: access.now().as_nanos(),
    })
}

/// A failure as a frame of its own.
pub(crate) fn failure(failure: &Failure) -> Vec<u8> {
    encode(&failure_frame(failure))
}

fn failure_frame(failure: &Failure) -> FailureFrame<'_> {
    let Failure { code, detail, data, retry_after_ms } = failure;
    FailureFrame { code: code.as_str(), detail, data, retry_after_ms: *retry_after_ms }
}

/// Reads the result of a handler.
///
/// # Errors
/// If the frame is malformed, or the handler could not read its arguments.
pub(crate) fn reply(frame: &[u8]) -> Result<GuestReply, Failure> {
    let malformed = |reason: &str| {
        Failure::new(
            FailureCode::Trapped,
            format!("the sandboxed actor returned a malformed frame: {reason}"),
        )
    };
    let ReplyFrame { answer, error, bad_arguments, state, no_retry, deletes } =
        decode(frame).map_err(|reason| malformed(&reason))?;
    if let Some(reason) = bad_arguments {
        return Err(Failure::new(FailureCode::BadArguments, reason));
    }
    let answer = match (answer, error) {
        (Some(answer), None) => Ok(answer),
        (None, Some(ErrorFrame { message, data, terminal })) => {
            Err(GuestRefusal { message, data, is_terminal: terminal })
        }
        _ => return Err(malformed("it needs either `answer` or `error`")),
    };
    Ok(GuestReply { answer, fields: state, no_retry, deletes })
}

pub(crate) fn encode<T: Serialize + ?Sized>(frame: &T) -> Vec<u8> {
    rmp_serde::to_vec_named(frame).expect("a frame contains only texts, bytes and numbers")
}

/// Decodes a frame. The error is a text for the author of the guest.
pub(crate) fn decode<T: DeserializeOwned>(frame: &[u8]) -> Result<T, String> {
    /// Deeper frames could exhaust the stack.
    const DEPTH_MAX: usize = 64;
    decode_within(frame, DEPTH_MAX)
}

/// Like [`decode`], with another limit for the nesting of lists and maps.
pub(crate) fn decode_within<T: DeserializeOwned>(frame: &[u8], depth: usize) -> Result<T, String> {
    let mut reader = rmp_serde::Deserializer::new(frame);
    reader.set_max_depth(depth);
    T::deserialize(&mut reader).map_err(|error| error.to_string())
}
