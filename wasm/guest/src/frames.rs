//! The records that a guest and its node exchange, as `docs/abi.md` specifies them.

use std::collections::BTreeMap;
use std::ops::Not;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::activation::reminder_info::MisfirePolicy;
use crate::call::codec::Shape;

/// Bytes in a frame. Without this type, serde would encode them as a list of numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bytes<'a>(pub(crate) &'a [u8]);

impl Serialize for Bytes<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Bytes<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        <&'a [u8]>::deserialize(deserializer).map(Self)
    }
}

/// The beginning of an invocation.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct InvocationFrame<'a> {
    #[serde(rename = "type")]
    pub(crate) actor_type: &'a str,
    pub(crate) id: &'a str,
    pub(crate) tenant: &'a str,
    pub(crate) method: &'a str,
    #[serde(borrow)]
    pub(crate) arguments: Bytes<'a>,
    #[serde(borrow)]
    pub(crate) state: Option<Bytes<'a>>,
    pub(crate) state_version: u32,
    pub(crate) query: bool,
    #[serde(borrow)]
    pub(crate) caller: CallerFrame<'a>,
    #[serde(borrow)]
    pub(crate) invocation: Option<Bytes<'a>>,
    pub(crate) deadline_ms: Option<u64>,
    pub(crate) now_unix_ms: u64,
    pub(crate) now_ns: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct CallerFrame<'a> {
    pub(crate) kind: &'a str,
    #[serde(rename = "type")]
    pub(crate) actor_type: &'a str,
    pub(crate) id: &'a str,
    pub(crate) principal: Option<&'a str>,
}

/// The end of an invocation.
#[derive(Debug, Default, Serialize)]
pub(crate) struct ResultFrame<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) answer: Option<Bytes<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) error: Option<ErrorFrame<'a>>,
    /// The reason why the arguments do not fit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) bad_arguments: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) state: Option<Bytes<'a>>,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) no_retry: bool,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) deletes: bool,
}

#[derive(Debug, Serialize)]
pub(crate) struct ErrorFrame<'a> {
    pub(crate) message: &'a str,
    pub(crate) data: Bytes<'a>,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) terminal: bool,
}

/// The end of an operation for which a handler waits.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct AnswerFrame<'a> {
    pub(crate) operation: u32,
    #[serde(borrow)]
    pub(crate) answer: Option<Bytes<'a>>,
    #[serde(borrow)]
    pub(crate) failure: Option<FailureFrame<'a>>,
    pub(crate) now_unix_ms: u64,
    pub(crate) now_ns: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct FailureFrame<'a> {
    pub(crate) code: &'a str,
    pub(crate) detail: &'a str,
    #[serde(borrow)]
    pub(crate) data: Option<Bytes<'a>>,
    pub(crate) retry_after_ms: u32,
}

/// An operation for which a handler waits.
#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum OperationFrame<'a> {
    Call(CallFrame<'a>),
    Sleep { ms: u64 },
    ReadObject { name: &'a str, from: u64, to: u64 },
    AttachObject { name: &'a str, id: &'a str },
}

/// A part of a large object that a handler writes.
#[derive(Debug, Serialize)]
pub(crate) struct PartFrame<'a> {
    pub(crate) upload: u32,
    pub(crate) name: &'a str,
    pub(crate) content: Bytes<'a>,
    pub(crate) first: bool,
    pub(crate) last: bool,
}

/// A call, or a message. A message has neither a timeout nor a key.
#[derive(Debug, Serialize)]
pub(crate) struct CallFrame<'a> {
    #[serde(rename = "type")]
    pub(crate) actor_type: &'a str,
    pub(crate) id: &'a str,
    pub(crate) method: &'a str,
    pub(crate) arguments: Bytes<'a>,
    pub(crate) durable: bool,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) query: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) timeout_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) key: Option<Bytes<'a>>,
}

/// A request for entries of a collection.
#[derive(Debug, Serialize)]
pub(crate) struct RangeFrame<'a> {
    pub(crate) collection: &'a str,
    pub(crate) from: Bytes<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) to: Option<Bytes<'a>>,
    pub(crate) limit: usize,
}

/// A reminder that a handler sets.
#[derive(Debug, Serialize)]
pub(crate) struct ReminderFrame<'a> {
    pub(crate) name: &'a str,
    pub(crate) method: &'a str,
    pub(crate) arguments: Bytes<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) after_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) at_unix_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) every_ms: Option<u64>,
    pub(crate) misfire: MisfirePolicy,
}

/// A request to look up, remove or list the large objects of an actor.
#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ObjectFrame<'a> {
    Get(&'a str),
    Remove(&'a str),
    List(()),
}

/// The description of a guest's actor types.
#[derive(Debug, Serialize)]
pub(crate) struct DescriptionFrame {
    pub(crate) types: Vec<TypeFrame>,
}

#[derive(Debug, Serialize)]
pub(crate) struct TypeFrame {
    pub(crate) name: &'static str,
    pub(crate) durable: bool,
    pub(crate) version: u32,
    pub(crate) readable_from: u32,
    pub(crate) migrates: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) migrated_collections: Vec<&'static str>,
    pub(crate) state: BTreeMap<String, Shape>,
    pub(crate) removed: &'static [&'static str],
    pub(crate) options: OptionsFrame,
    pub(crate) methods: Vec<MethodFrame>,
}

#[derive(Debug, Serialize)]
pub(crate) struct OptionsFrame {
    pub(crate) idle_after_ms: u64,
    pub(crate) mailbox_capacity: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) history: Option<HistoryFrame>,
}

#[derive(Debug, Serialize)]
pub(crate) struct HistoryFrame {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) steps: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) age_ms: Option<u64>,
}

#[derive(Debug, Serialize)]
pub(crate) struct MethodFrame {
    pub(crate) name: &'static str,
    pub(crate) aliases: &'static [&'static str],
    pub(crate) query: bool,
    pub(crate) internal: bool,
    pub(crate) parameters: Vec<ParameterFrame>,
    pub(crate) on_error: OnErrorFrame,
}

#[derive(Debug, Serialize)]
pub(crate) struct ParameterFrame {
    pub(crate) name: String,
    pub(crate) shape: Shape,
    pub(crate) optional: bool,
}

/// The policy for a message whose handler fails. The fields after `policy` apply only to the policy `retry`.
#[derive(Debug, Default, Serialize)]
pub(crate) struct OnErrorFrame {
    pub(crate) policy: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) attempts: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) age_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) backoff_min_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) backoff_max_ms: Option<u64>,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) reminder_goes_on: bool,
}

/// A duration in whole milliseconds, as frames contain it.
pub(crate) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
