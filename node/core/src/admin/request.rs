//! Administrative requests about one durable actor, and the calls that carry them.
//!
//! Nodes of earlier releases send and answer the same calls, so names and arguments must not change.

use bytes::Bytes;
use gritmesh_actor::codec;
use gritmesh_runtime::{ActorAddress, AddressError, Failure, FailureCode};
use gritmesh_store::ObjectId;
use serde::Serialize;
use serde::de::DeserializeOwned;

const LOG: &str = "$log";
const SHOW: &str = "$show";
const VERIFY: &str = "$verify";
const LETTERS: &str = "$letters";
const LETTER: &str = "$letter";
const LETTER_FROM: &str = "$letter_from";
const OUTBOX: &str = "$outbox";
const WAITS: &str = "$waits";
const PAUSED: &str = "$paused";
const SENT: &str = "$sent";
const PAUSE: &str = "$pause";
const RESUME: &str = "$resume";
const DROP_LETTER: &str = "$drop_letter";
const SKIP: &str = "$skip";
const SEND: &str = "$send";
const RELEASED: &str = "$released";

/// The text that stands for the sender of a message from outside. Lists and arguments contain it instead of
/// an address. It is not a valid address itself.
const OUTSIDE: &str = "outside";

/// The size in bytes of the length field at the beginning of the arguments of [`SEND`]. The field contains
/// the length of the next part: the encoded key, delay and method. The arguments of the message come last.
const LENGTH_BYTES: usize = 4;

/// A read-only request about one durable actor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ActorQuery {
    /// The steps of the actor, newest first. Answered by a list of [`StepStatus`](crate::StepStatus).
    Log {
        /// The step at which the list begins; the newest by default.
        from: Option<ObjectId>,
        /// The maximum number of steps. The leader returns at most a thousand.
        limit: usize,
    },
    /// The state after a step. Answered by [`StateStatus`](crate::StateStatus).
    Show {
        /// The step; the newest by default.
        step: Option<ObjectId>,
    },
    /// Whether the chain of steps is intact. Answered by [`HistoryStatus`](crate::HistoryStatus).
    Verify {
        /// The maximum number of steps; all by default.
        limit: Option<u64>,
    },
    /// The dead letters of the actor. Answered by a list of [`LetterStatus`](crate::LetterStatus).
    Letters,
    /// The message of a dead letter. Answered by [`MessageStatus`](crate::MessageStatus), or `None` if the letter lacks
    /// the arguments. The history of the sender may have them, see [`Self::Sent`].
    Letter {
        /// The sender of the message; `None` if it came from outside.
        sender: Option<ActorAddress>,
        /// The sequence number of the message that became the letter.
        number: u64,
    },
    /// Messages of the actor that their receivers have not acknowledged. Answered by a list of
    /// [`MessageStatus`](crate::MessageStatus).
    Outbox,
    /// Whether a message of the actor still waits for its acknowledgement. Answered by `true` or `false`.
    Waits {
        /// The receiver of the message.
        receiver: ActorAddress,
        /// The message's sequence number among those of the actor to this receiver.
        sequence: u64,
    },
    /// When and why the actor was paused. Answered by a [`PausedStatus`](crate::PausedStatus), or `None` if the
    /// actor is not paused.
    Paused,
    /// A message that the actor has sent. Answered by [`MessageStatus`](crate::MessageStatus).
    Sent {
        /// The hash of the message, as in the actor's history.
        id: ObjectId,
    },
}

/// A command for one durable actor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ActorCommand {
    /// Pause the actor.
    Pause {
        /// The reason, which callers get.
        reason: String,
    },
    /// Resume the actor if it is paused.
    Resume,
    /// Delete a dead letter.
    DropLetter {
        /// The sender of the message; `None` if it came from outside.
        sender: Option<ActorAddress>,
        /// The sequence number of the message that became the letter.
        sequence: u64,
    },
    /// Turn a waiting message into a dead letter at its next delivery attempt.
    Skip {
        /// The sender of the message; `None` if it came from outside.
        sender: Option<ActorAddress>,
        /// The message's sequence number among those of its sender to the actor.
        sequence: u64,
    },
    /// Store a message that the actor runs once. [`Node::send_durably`](crate::Node::send_durably) sends this
    /// command.
    Send {
        /// The idempotency key of the message.
        key: String,
        /// The delay before the message runs, in milliseconds.
        delay_ms: u64,
        /// The method that the actor runs with the message.
        method: String,
        /// The method's arguments, a MessagePack array.
        arguments: Bytes,
    },
}

/// A request about one durable actor, decoded by the leader of the actor's shard.
#[derive(Debug, PartialEq)]
pub(crate) enum ActorRequest {
    Query(ActorQuery),
    Command(ActorCommand),
    /// Asks whether the actor still holds a message for this receiver. See [`released_call`].
    Released(ActorAddress),
}

/// Builds a call, as method and arguments, that asks an actor's shard whether the actor still holds a message for
/// `receiver`. The shard answers `None` if so, and otherwise the index of its last applied log entry.
pub(crate) fn released_call(receiver: &ActorAddress) -> (&'static str, Vec<u8>) {
    (RELEASED, encode(&(receiver.to_string(),)))
}

impl ActorQuery {
    /// The method and the arguments of the call that carries the query.
    pub(crate) fn to_call(&self) -> (&'static str, Vec<u8>) {
        let text = |id: &Option<ObjectId>| id.map(|id| id.to_string());
        match self {
            Self::Log { from, limit } => (LOG, encode(&(text(from), limit))),
            Self::Show { step } => (SHOW, encode(&(text(step),))),
            Self::Verify { limit } => (VERIFY, encode(&(limit,))),
            Self::Letters => (LETTERS, encode(&())),
            Self::Letter { sender: None, number } => (LETTER, encode(&(number,))),
            Self::Letter { sender: Some(sender), number } => {
                (LETTER_FROM, encode(&(sender.to_string(), number)))
            }
            Self::Outbox => (OUTBOX, encode(&())),
            Self::Waits { receiver, sequence } => (WAITS, encode(&(receiver.to_string(), sequence))),
            Self::Paused => (PAUSED, encode(&())),
            Self::Sent { id } => (SENT, encode(&(id.to_string(),))),
        }
    }
}

impl ActorCommand {
    /// The method and the arguments of the call that carries the command.
    pub(crate) fn to_call(&self) -> (&'static str, Vec<u8>) {
        match self {
            Self::Pause { reason } => (PAUSE, encode(&(reason,))),
            Self::Resume => (RESUME, encode(&())),
            Self::DropLetter { sender, sequence } => {
                (DROP_LETTER, encode(&(sender_text(sender.as_ref()), sequence)))
            }
            Self::Skip { sender, sequence } => (SKIP, encode(&(sender_text(sender.as_ref()), sequence))),
            Self::Send { key, delay_ms, method, arguments } => {
                let head = encode(&(key, delay_ms, method));
                let length = u32::try_from(head.len()).expect("a key and a name are short").to_le_bytes();
                // The arguments are already encoded, so they are appended. `encode` would encode them again,
                // byte by byte.
                (SEND, [&length[..], &head[..], &arguments[..]].concat())
            }
        }
    }
}

impl ActorRequest {
    /// Reads the request that an administrative call carries.
    pub(crate) fn read(method: &str, arguments: Vec<u8>) -> Result<Self, Failure> {
        let query = match method {
            LOG => {
                let (from, limit) = decode::<(Option<String>, usize)>(&arguments)?;
                ActorQuery::Log { from: from.map(object_id).transpose()?, limit }
            }
            SHOW => {
                let (step,) = decode::<(Option<String>,)>(&arguments)?;
                ActorQuery::Show { step: step.map(object_id).transpose()? }
            }
            VERIFY => {
                let (limit,) = decode::<(Option<u64>,)>(&arguments)?;
                ActorQuery::Verify { limit }
            }
            LETTERS => ActorQuery::Letters,
            LETTER => {
                let (number,) = decode::<(u64,)>(&arguments)?;
                ActorQuery::Letter { sender: None, number }
            }
            LETTER_FROM => {
                let (sender, number) = decode::<(String, u64)>(&arguments)?;
                ActorQuery::Letter { sender: Some(sender.parse().map_err(bad)?), number }
            }
            OUTBOX => ActorQuery::Outbox,
            WAITS => {
                let (receiver, sequence) = decode::<(String, u64)>(&arguments)?;
                ActorQuery::Waits { receiver: receiver.parse().map_err(bad)?, sequence }
            }
            PAUSED => ActorQuery::Paused,
            SENT => {
                let (id,) = decode::<(String,)>(&arguments)?;
                ActorQuery::Sent { id: object_id(id)? }
            }
            RELEASED => {
                let (receiver,) = decode::<(String,)>(&arguments)?;
                return receiver.parse().map(Self::Released).map_err(bad);
            }
            _ => return read_command(method, arguments).map(Self::Command),
        };
        Ok(Self::Query(query))
    }
}

fn read_command(method: &str, arguments: Vec<u8>) -> Result<ActorCommand, Failure> {
    Ok(match method {
        PAUSE => {
            let (reason,) = decode::<(String,)>(&arguments)?;
            ActorCommand::Pause { reason }
        }
        RESUME => ActorCommand::Resume,
        DROP_LETTER => {
            let (sender, sequence) = decode::<(String, u64)>(&arguments)?;
            ActorCommand::DropLetter { sender: read_sender(&sender).map_err(bad)?, sequence }
        }
        SKIP => {
            let (sender, sequence) = decode::<(String, u64)>(&arguments)?;
            ActorCommand::Skip { sender: read_sender(&sender).map_err(bad)?, sequence }
        }
        SEND => return read_message(arguments.into()),
        _ => {
            let detail = format!("there is no administrative method `{method}`");
            return Err(Failure::new(FailureCode::UnknownMethod, detail));
        }
    })
}

fn read_message(message: Bytes) -> Result<ActorCommand, Failure> {
    let malformed = || bad("the message is malformed");
    let (length, rest) = message.split_first_chunk::<LENGTH_BYTES>().ok_or_else(malformed)?;
    let (head, arguments) =
        rest.split_at_checked(u32::from_le_bytes(*length) as usize).ok_or_else(malformed)?;
    let (key, delay_ms, method) = decode::<(String, u64, String)>(head)?;
    Ok(ActorCommand::Send { key, delay_ms, method, arguments: message.slice_ref(arguments) })
}

/// The sender of a message as text.
pub(crate) fn sender_text(sender: Option<&ActorAddress>) -> String {
    sender.map_or_else(|| OUTSIDE.to_owned(), ToString::to_string)
}

/// Reads the sender of a message. Returns `None` if the message came from outside.
///
/// # Errors
/// If the text is not the address of an actor.
pub fn read_sender(text: &str) -> Result<Option<ActorAddress>, AddressError> {
    if text == OUTSIDE { Ok(None) } else { text.parse().map(Some) }
}

fn object_id(text: String) -> Result<ObjectId, Failure> {
    text.parse().map_err(bad)
}

fn encode(arguments: &impl Serialize) -> Vec<u8> {
    codec::encode(arguments).expect("strings and numbers can be encoded")
}

fn decode<T: DeserializeOwned>(arguments: &[u8]) -> Result<T, Failure> {
    codec::decode(arguments).map_err(bad)
}

fn bad(error: impl ToString) -> Failure {
    Failure::new(FailureCode::BadArguments, error.to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn queries_keep_their_form() {
        let (id, text) = (ObjectId::from_bytes([0xab; 32]), "ab".repeat(32));
        let alice: ActorAddress = "account/alice".parse().unwrap();
        let queries = [
            (ActorQuery::Log { from: None, limit: 20 }, "$log", json!([null, 20])),
            (ActorQuery::Log { from: Some(id), limit: 1 }, "$log", json!([text, 1])),
            (ActorQuery::Show { step: None }, "$show", json!([null])),
            (ActorQuery::Show { step: Some(id) }, "$show", json!([text])),
            (ActorQuery::Verify { limit: None }, "$verify", json!([null])),
            (ActorQuery::Verify { limit: Some(7) }, "$verify", json!([7])),
            (ActorQuery::Letters, "$letters", Value::Null),
            (ActorQuery::Letter { sender: None, number: 5 }, "$letter", json!([5])),
            (
                ActorQuery::Letter { sender: Some(alice.clone()), number: 5 },
                "$letter_from",
                json!(["account/alice", 5]),
            ),
            (ActorQuery::Waits { receiver: alice, sequence: 5 }, "$waits", json!(["account/alice", 5])),
            (ActorQuery::Outbox, "$outbox", Value::Null),
            (ActorQuery::Paused, "$paused", Value::Null),
            (ActorQuery::Sent { id }, "$sent", json!([text])),
        ];
        for (query, method, arguments) in queries {
            let (called, encoded) = query.to_call();
            assert_eq!((called, codec::to_json(&encoded).unwrap()), (method, arguments));
            assert_eq!(ActorRequest::read(called, encoded), Ok(ActorRequest::Query(query)));
        }
    }

    #[test]
    fn commands_keep_their_form() {
        let alice: ActorAddress = "account/alice".parse().unwrap();
        let commands = [
            (ActorCommand::Pause { reason: "an audit".into() }, "$pause", json!(["an audit"])),
            (ActorCommand::Resume, "$resume", Value::Null),
            (
                ActorCommand::DropLetter { sender: Some(alice.clone()), sequence: 3 },
                "$drop_letter",
                json!(["account/alice", 3]),
            ),
            (ActorCommand::DropLetter { sender: None, sequence: 3 }, "$drop_letter", json!(["outside", 3])),
            (ActorCommand::Skip { sender: Some(alice), sequence: 4 }, "$skip", json!(["account/alice", 4])),
            (ActorCommand::Skip { sender: None, sequence: 4 }, "$skip", json!(["outside", 4])),
        ];
        for (command, method, arguments) in commands {
            let (called, encoded) = command.to_call();
            assert_eq!((called, codec::to_json(&encoded).unwrap()), (method, arguments));
            assert_eq!(ActorRequest::read(called, encoded), Ok(ActorRequest::Command(command)));
        }
    }

    #[test]
    fn a_message_keeps_its_form() {
        let arguments = Bytes::from_static(&[0x91, 5]);
        let message = ActorCommand::Send { key: "k".into(), delay_ms: 7, method: "pay".into(), arguments };
        let (method, encoded) = message.to_call();
        // First the length of the head, then the head, which is an array of key, delay and method, then the
        // arguments.
        let expected = [&[8, 0, 0, 0, 0x93, 0xa1][..], b"k", &[7, 0xa3], b"pay", &[0x91, 5]].concat();
        assert_eq!((method, &encoded), ("$send", &expected));
        for length in 0..4 + 8 {
            let cut = ActorRequest::read(method, encoded[..length].to_vec()).unwrap_err();
            assert_eq!(cut.code, FailureCode::BadArguments, "{length} bytes");
        }
        assert_eq!(ActorRequest::read(method, encoded), Ok(ActorRequest::Command(message)));
    }

    #[test]
    fn the_question_of_a_purge_keeps_its_form() {
        let alice: ActorAddress = "acme:account/alice".parse().unwrap();
        let (method, encoded) = released_call(&alice);
        assert_eq!((method, codec::to_json(&encoded).unwrap()), ("$released", json!(["acme:account/alice"])));
        assert_eq!(ActorRequest::read(method, encoded), Ok(ActorRequest::Released(alice)));
    }

    #[test]
    fn other_requests_are_refused() {
        let code = |method, arguments| ActorRequest::read(method, arguments).unwrap_err().code;
        assert_eq!(code("$nothing", encode(&())), FailureCode::UnknownMethod);
        assert_eq!(code("$log", encode(&("no id", 20))), FailureCode::BadArguments);
        assert_eq!(code("$skip", encode(&("no address", 1))), FailureCode::BadArguments);
        assert_eq!(code("$pause", encode(&())), FailureCode::BadArguments);
    }
}
