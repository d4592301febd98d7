//! The requests that a handler of a described type makes to its node.

use std::ops::Range;
use std::time::Duration;

use gritmesh_runtime::{Failure, NAME_BYTES_MAX};

/// A message to an actor of the same tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestMessage {
    /// The type of the receiver.
    pub actor_type: String,
    /// The id of the receiver.
    pub id: String,
    /// The method that the receiver runs.
    pub method: String,
    /// The arguments as a MessagePack array.
    pub arguments: Vec<u8>,
    /// Whether the receiver is durable. If this is wrong, the message may run twice or be lost.
    pub is_durable: bool,
}

/// An operation of the node for which a handler can wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuestOperation {
    /// A call to an actor. The result is the receiver's answer as MessagePack.
    Call {
        /// The receiver and the arguments.
        message: GuestMessage,
        /// Whether the method only reads.
        is_query: bool,
        /// How long the handler waits. `None`: as long as the node's settings say.
        timeout: Option<Duration>,
        /// The idempotency key, if the handler has chosen one for this call.
        key: Option<Vec<u8>>,
    },
    /// Waits for this time. The answer is empty.
    Sleep(Duration),
    /// Reads a range of a large object of the actor. The answer contains the bytes of this range.
    ReadObject {
        /// The name under which the actor has the object.
        name: String,
        /// The positions of the bytes to read. The end is exclusive.
        range: Range<u64>,
    },
    /// Stores a large object. The answer is an [`Attachment`](crate::Attachment) as MessagePack.
    WriteObject {
        /// The name under which the actor will have the object.
        name: String,
        /// The whole content of the new object.
        content: Vec<u8>,
    },
    /// Stores a part of a large object. The answer to the last part is an [`Attachment`](crate::Attachment) as
    /// MessagePack. The answers to the other parts are empty.
    WritePart(ObjectPart),
    /// Attaches a stored large object to the actor. The answer is an [`Attachment`](crate::Attachment) as MessagePack.
    AttachObject {
        /// The name under which the actor will have the object.
        name: String,
        /// The id of the stored object, which is computed from its content.
        id: String,
    },
}

/// A part of a large object that a handler writes. The handler may send the next part only after this part is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectPart {
    /// A number that the handler chooses. It is the same for all parts of the object.
    pub upload: u32,
    /// The name under which the actor will have the object. Only the name in the first part is used.
    pub name: String,
    /// The next bytes of the object.
    pub content: Vec<u8>,
    /// Whether the object begins with this part.
    pub is_first: bool,
    /// Whether the object ends with this part.
    pub is_last: bool,
}

/// An operation that has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndedOperation {
    /// The number that [`GuestAccess::start`](crate::GuestAccess::start) returned.
    pub number: u32,
    /// The answer in the form that [`GuestOperation`] describes, or why the operation failed.
    pub result: Result<Vec<u8>, Failure>,
}

/// Whether a text can be the name of a method. Names with `$` belong to Gritmesh.
pub(super) fn is_method_name(text: &str) -> bool {
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_part)
}
