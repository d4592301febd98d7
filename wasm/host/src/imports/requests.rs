//! The frames that guests pass to imports.

use std::time::Duration;

use gritmesh_actor::{
    Attachment, GuestAccess, GuestMessage, GuestOperation, MisfirePolicy, ReminderInfo, Schedule,
};
use gritmesh_runtime::{Failure, FailureCode, UnixTime};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::frames;

/// Maximum number of entries that a guest reads from a collection in one call.
const ENTRIES_MAX: usize = 10_000;
/// The node returns no further entries of a range once the result has reached this many bytes.
const RANGE_BYTES: usize = 1 << 20;

#[derive(Debug, Deserialize)]
pub(super) struct RangeFrame {
    collection: String,
    #[serde(default)]
    from: ByteBuf,
    to: Option<ByteBuf>,
    #[serde(default)]
    limit: usize,
}

impl RangeFrame {
    pub(super) fn read(self, access: &mut GuestAccess) -> Result<Vec<(ByteBuf, ByteBuf)>, Failure> {
        let Self { collection, from, to, limit } = self;
        let (to, limit) = (to.as_ref().map(|to| &to[..]), limit.min(ENTRIES_MAX));
        let entries = access.range(&collection, &from, to, limit, RANGE_BYTES)?;
        Ok(entries.into_iter().map(|(key, value)| (ByteBuf::from(key), ByteBuf::from(value))).collect())
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct MessageFrame {
    #[serde(rename = "type")]
    actor_type: String,
    id: String,
    method: String,
    #[serde(with = "serde_bytes")]
    arguments: Vec<u8>,
    #[serde(default)]
    durable: bool,
}

impl MessageFrame {
    pub(super) fn into_message(self) -> GuestMessage {
        let Self { actor_type, id, method, arguments, durable } = self;
        GuestMessage { actor_type, id, method, arguments, is_durable: durable }
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum OperationFrame {
    Call(CallFrame),
    Sleep {
        #[serde(default)]
        ms: u64,
    },
    ReadObject {
        name: String,
        #[serde(default)]
        from: u64,
        #[serde(default)]
        to: u64,
    },
    WriteObject {
        name: String,
        #[serde(default)]
        content: ByteBuf,
    },
    AttachObject {
        name: String,
        id: String,
    },
}

/// A call to another actor. It has the fields of a [`MessageFrame`] and some more.
#[derive(Debug, Deserialize)]
pub(super) struct CallFrame {
    #[serde(rename = "type")]
    actor_type: String,
    id: String,
    method: String,
    #[serde(with = "serde_bytes")]
    arguments: Vec<u8>,
    #[serde(default)]
    durable: bool,
    #[serde(default)]
    query: bool,
    timeout_ms: Option<u64>,
    key: Option<ByteBuf>,
}

impl OperationFrame {
    pub(super) fn into_operation(self) -> GuestOperation {
        match self {
            Self::Call(call) => {
                let CallFrame { actor_type, id, method, arguments, durable, query, timeout_ms, key } = call;
                GuestOperation::Call {
                    message: GuestMessage { actor_type, id, method, arguments, is_durable: durable },
                    is_query: query,
                    timeout: timeout_ms.map(Duration::from_millis),
                    key: key.map(ByteBuf::into_vec),
                }
            }
            Self::Sleep { ms } => GuestOperation::Sleep(Duration::from_millis(ms)),
            Self::ReadObject { name, from, to } => GuestOperation::ReadObject { name, range: from..to },
            Self::WriteObject { name, content } => {
                GuestOperation::WriteObject { name, content: content.into_vec() }
            }
            Self::AttachObject { name, id } => GuestOperation::AttachObject { name, id },
        }
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct RemindFrame {
    name: String,
    method: String,
    #[serde(with = "serde_bytes")]
    arguments: Vec<u8>,
    after_ms: Option<u64>,
    at_unix_ms: Option<u64>,
    every_ms: Option<u64>,
    #[serde(default)]
    misfire: String,
}

impl RemindFrame {
    pub(super) fn set(self, access: &GuestAccess) -> Result<(), Failure> {
        let Self { name, method, arguments, after_ms, at_unix_ms, every_ms, misfire } = self;
        let refused = |detail: &str| Failure::new(FailureCode::BadArguments, detail);
        let mut schedule = match (after_ms, at_unix_ms) {
            (Some(after_ms), None) => Schedule::after(Duration::from_millis(after_ms)),
            (None, Some(at_unix_ms)) => Schedule::at(UnixTime(at_unix_ms)),
            _ => return Err(refused("a reminder needs either `after_ms` or `at_unix_ms`")),
        };
        if let Some(every_ms) = every_ms {
            schedule = schedule.every(Duration::from_millis(every_ms));
        }
        let misfire = misfire_policy(&misfire);
        let misfire = misfire.ok_or_else(|| refused("`misfire` is `skip`, `once` or `catch_up`"))?;
        access.remind(&name, schedule.misfire(misfire), &method, arguments)
    }
}

/// A reminder that is set.
#[derive(Debug, Serialize)]
pub(super) struct ReminderFrame {
    name: String,
    method: String,
    due_unix_ms: u64,
    every_ms: Option<u64>,
    misfire: MisfirePolicy,
}

impl From<ReminderInfo> for ReminderFrame {
    fn from(reminder: ReminderInfo) -> Self {
        let ReminderInfo { name, due_unix_ms, every_ms, misfire, method } = reminder;
        Self { name, method, due_unix_ms, every_ms, misfire }
    }
}

/// A request about the actor's large objects that the node answers at once.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ObjectRequest {
    Get(String),
    Remove(String),
    List(()),
}

impl ObjectRequest {
    pub(super) fn run(self, access: &GuestAccess) -> Result<Vec<u8>, Failure> {
        Ok(match self {
            Self::Get(name) => frames::encode(&access.object(&name)?),
            Self::Remove(name) => frames::encode(&access.remove_object(&name)?),
            Self::List(()) => frames::encode::<Vec<(String, Attachment)>>(&access.objects()?),
        })
    }
}

/// The policy of a reminder by its name in frames.
fn misfire_policy(name: &str) -> Option<MisfirePolicy> {
    match name {
        "skip" => Some(MisfirePolicy::Skip),
        "" | "once" => Some(MisfirePolicy::Once),
        "catch_up" => Some(MisfirePolicy::CatchUp),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_and_empty_values_may_be_absent() {
        for frame in [
            &b"\x81\xabread_object\x82\xa4name\xa1a\xa2to\x64"[..],
            b"\x81\xa5sleep\x80",
            b"\x81\xacwrite_object\x81\xa4name\xa1a",
        ] {
            gritmesh_actor::codec::decode::<OperationFrame>(frame).unwrap();
        }
    }
}
