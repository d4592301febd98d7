//! Messages on a connection's control stream: first the handshake, then pings and the goodbye.
//!
//! ```text
//! length, u32 little-endian │ wire version of the sender, u16 little-endian │ rkyv archive
//! ```
//!
//! The version is outside of the archive, so that a node can report "wire versions differ" even if it cannot
//! read the rest.

use std::io;

use futures::{AsyncReadExt, AsyncWriteExt};
use gritmesh_runtime::admission::{Hello, Refusal};
use gritmesh_runtime::{NAME_BYTES_MAX, WIRE_VERSION, is_unprintable};
use libp2p::swarm::Stream;
use rkyv::rancor::Error as ArchiveError;

use crate::options::CONTROL_BYTES_MAX;

#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub(crate) enum ControlMessage {
    /// The first message of each side, with what the node reports about itself.
    HandshakeStart(Box<HandshakeStart>),
    /// The proof that the sender knows a secret.
    Proof([u8; 32]),
    /// The sender's decision on the connection.
    Decision(Decision),
    /// Requests a [`Self::Pong`], to check that the peer is alive.
    Ping(u64),
    /// The answer to a [`Self::Ping`].
    Pong(u64),
    /// The sender closes the connection on purpose.
    Goodbye,
}

#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub(crate) struct HandshakeStart {
    pub(crate) hello: Hello,
    /// A random number chosen for this connection. The proof depends on it, so the proof is invalid for any
    /// other connection.
    pub(crate) nonce: u64,
    /// A random number of the sender's process. It distinguishes two processes with the same key, even if one runs
    /// on a copy of the other's data directory.
    pub(crate) process: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, rkyv::Archive, rkyv::Serialize, rkyv::Deserialize)]
pub(crate) enum Decision {
    /// The node with the higher id agrees to the connection. Now the node with the lower id decides.
    Ready,
    /// The node with the lower id keeps this connection. The value is the sequence number of that node's decision. It
    /// tells the other node which of two connections is newer.
    Admitted(u64),
    /// The two nodes already have another connection, so this one is closed.
    Redundant,
    /// The nodes must not be connected, for this reason.
    Refused(Refusal),
}

/// A control stream. A receive can be cancelled at any point without losing bytes.
#[derive(Debug)]
pub(crate) struct ControlStream {
    stream: Stream,
    received: Vec<u8>,
}

const LENGTH_BYTES: usize = 4;
const VERSION_BYTES: usize = 2;
const READ_BYTES: usize = 2048;

impl ControlStream {
    pub(crate) const fn new(stream: Stream) -> Self {
        Self { stream, received: Vec::new() }
    }

    /// Sends a message with the given wire version.
    pub(crate) async fn send(&mut self, version: u16, message: &ControlMessage) -> io::Result<()> {
        self.stream.write_all(&encode(version, message)?).await?;
        self.stream.flush().await
    }

    pub(crate) async fn receive(&mut self) -> Result<ControlMessage, ControlError> {
        loop {
            if let Some((message, used)) = decode(&self.received)? {
                self.received.drain(..used);
                return Ok(message);
            }
            let mut bytes = [0; READ_BYTES];
            match self.stream.read(&mut bytes).await? {
                0 => return Err(ControlError::Ended),
                count => self.received.extend_from_slice(&bytes[..count]),
            }
        }
    }

    /// Waits until the other side closes the stream.
    pub(crate) async fn closed(&mut self) {
        let mut bytes = [0; READ_BYTES];
        while matches!(self.stream.read(&mut bytes).await, Ok(count) if count > 0) {}
    }
}

fn encode(version: u16, message: &ControlMessage) -> io::Result<Vec<u8>> {
    let archive = rkyv::to_bytes::<ArchiveError>(message).map_err(io::Error::other)?;
    let length = VERSION_BYTES + archive.len();
    if length > CONTROL_BYTES_MAX {
        let detail = format!("a control message of {length} bytes; at most {CONTROL_BYTES_MAX} are allowed");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, detail));
    }
    let mut bytes = Vec::with_capacity(LENGTH_BYTES + length);
    bytes.extend_from_slice(&(length as u32).to_le_bytes());
    bytes.extend_from_slice(&version.to_le_bytes());
    bytes.extend_from_slice(&archive);
    Ok(bytes)
}

/// Parses the first message. Returns it with the number of bytes it takes, or `None` if it is incomplete.
fn decode(bytes: &[u8]) -> Result<Option<(ControlMessage, usize)>, ControlError> {
    let Some((header, rest)) = bytes.split_first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
    let length = u32::from_le_bytes(*header) as usize;
    if length > CONTROL_BYTES_MAX {
        return Err(malformed(format!("a message of {length} bytes")));
    }
    let Some(body) = rest.get(..length) else { return Ok(None) };
    let Some((version, archive)) = body.split_first_chunk::<VERSION_BYTES>() else {
        return Err(malformed("a message without a version".into()));
    };
    let version = u16::from_le_bytes(*version);
    match rkyv::from_bytes::<ControlMessage, ArchiveError>(archive) {
        Ok(message) => {
            check(&message)?;
            Ok(Some((message, LENGTH_BYTES + length)))
        }
        Err(_) if version != WIRE_VERSION => {
            Err(ControlError::Refused(Refusal::WireVersion { ours: WIRE_VERSION, theirs: version }))
        }
        Err(_) => Err(malformed("a message that is not a valid rkyv archive".into())),
    }
}

/// Checks that the names in a `HandshakeStart` are short and printable, because gossip spreads them and tools print
/// them. rkyv does not check this.
fn check(message: &ControlMessage) -> Result<(), ControlError> {
    let ControlMessage::HandshakeStart(greeting) = message else { return Ok(()) };
    let hello = &greeting.hello;
    let info = &hello.info;
    for name in [&info.name, &info.zone, &hello.cluster_name].into_iter().chain(&hello.types) {
        if name.len() > NAME_BYTES_MAX {
            return Err(malformed(format!("a name of more than {NAME_BYTES_MAX} bytes")));
        }
        if let Some(letter) = name.chars().find(|c| is_unprintable(*c)) {
            return Err(malformed(format!("a name with {letter:?}")));
        }
    }
    if info.peer_address.port() == 0 {
        return Err(malformed("a peer address without a port".into()));
    }
    Ok(())
}

const fn malformed(detail: String) -> ControlError {
    ControlError::Refused(Refusal::Malformed { detail })
}

/// The error of receiving a control message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ControlError {
    #[error("the peer closed the connection")]
    Ended,
    #[error("the connection broke: {0}")]
    Broken(#[from] io::Error),
    /// The bytes are not a valid message. Contains the refusal to answer with.
    #[error("{0}")]
    Refused(Refusal),
}

#[cfg(test)]
mod tests {
    use gritmesh_runtime::{ClusterId, Incarnation, NodeId, NodeInfo};
    use gritmesh_testkit::assert_recorded;
    use proptest::prelude::*;

    use super::*;

    fn greeting() -> ControlMessage {
        let info = NodeInfo {
            incarnation: Incarnation(3),
            name: "a".into(),
            ..NodeInfo::new(NodeId([7; 32]), ([127, 0, 0, 1], 7946))
        };
        let hello = Hello { types: vec!["counter".into()], ..Hello::new(info) };
        ControlMessage::HandshakeStart(Box::new(HandshakeStart { hello, nonce: 1, process: 2 }))
    }

    #[test]
    fn messages_are_unchanged() {
        let refused = |refusal| ControlMessage::Decision(Decision::Refused(refusal));
        let messages = [
            ("greeting", greeting()),
            ("proof", ControlMessage::Proof([1; 32])),
            ("ready", ControlMessage::Decision(Decision::Ready)),
            ("admitted", ControlMessage::Decision(Decision::Admitted(1))),
            ("redundant", ControlMessage::Decision(Decision::Redundant)),
            ("wrong-secret", refused(Refusal::WrongSecret)),
            (
                "other-cluster",
                refused(Refusal::OtherCluster { ours: ClusterId([1; 16]), theirs: ClusterId([2; 16]) }),
            ),
            ("other-name", refused(Refusal::OtherName { ours: "a".into(), theirs: "b".into() })),
            ("wire-version", refused(Refusal::WireVersion { ours: 1, theirs: 2 })),
            ("duplicate-identity", refused(Refusal::DuplicateIdentity)),
            ("malformed", refused(Refusal::Malformed { detail: "a".into() })),
            ("ping", ControlMessage::Ping(1)),
            ("pong", ControlMessage::Pong(1)),
            ("goodbye", ControlMessage::Goodbye),
        ];
        let samples = messages.map(|(name, message)| (name, encode(WIRE_VERSION, &message).unwrap()));
        assert_recorded(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/handshake.txt"), &samples);
    }

    #[test]
    fn a_message_is_decoded_only_when_it_is_complete() {
        let bytes = encode(WIRE_VERSION, &greeting()).unwrap();
        for cut in 0..bytes.len() {
            assert!(decode(&bytes[..cut]).unwrap().is_none(), "{cut}");
        }
        assert_eq!(decode(&bytes).unwrap(), Some((greeting(), bytes.len())));
    }

    #[test]
    fn an_unreadable_message_of_another_version_names_the_version() {
        let mut bytes = vec![10, 0, 0, 0, 9, 0];
        bytes.extend_from_slice(&[0xff; 8]);
        let error = decode(&bytes).unwrap_err();
        assert!(matches!(error, ControlError::Refused(Refusal::WireVersion { theirs: 9, .. })), "{error}");
        bytes[4] = WIRE_VERSION as u8;
        let error = decode(&bytes).unwrap_err();
        assert!(matches!(error, ControlError::Refused(Refusal::Malformed { .. })), "{error}");
    }

    #[test]
    fn unprintable_names_are_refused() {
        let ControlMessage::HandshakeStart(message) = greeting() else { unreachable!() };
        for bad in ["a\u{1b}[2J", "a\u{202e}b", "a\n"] {
            let mut named: [_; 4] = std::array::from_fn(|_| message.clone());
            named[0].hello.info.name = bad.into();
            named[1].hello.info.zone = bad.into();
            named[2].hello.cluster_name = bad.into();
            named[3].hello.types = vec![bad.into()];
            for message in named {
                let bytes = encode(WIRE_VERSION, &ControlMessage::HandshakeStart(message)).unwrap();
                let error = decode(&bytes).unwrap_err();
                assert!(matches!(error, ControlError::Refused(Refusal::Malformed { .. })), "{error}");
                assert!(!error.to_string().chars().any(is_unprintable), "{error}");
            }
        }
    }

    #[test]
    fn oversized_messages_and_names_are_refused() {
        assert!(decode(&u32::MAX.to_le_bytes()).is_err());
        let ControlMessage::HandshakeStart(mut message) = greeting() else { unreachable!() };
        let too_long = "z".repeat(NAME_BYTES_MAX + 1);
        for cluster_name in [false, true] {
            let mut message = message.clone();
            let name =
                if cluster_name { &mut message.hello.cluster_name } else { &mut message.hello.info.zone };
            name.clone_from(&too_long);
            let bytes = encode(WIRE_VERSION, &ControlMessage::HandshakeStart(message)).unwrap();
            assert!(decode(&bytes).is_err());
        }
        message.hello.types = vec!["t".repeat(CONTROL_BYTES_MAX)];
        assert!(encode(WIRE_VERSION, &ControlMessage::HandshakeStart(message)).is_err());
    }

    proptest! {
        #[test]
        fn random_and_flipped_bytes_never_panic(
            noise in prop::collection::vec(any::<u8>(), 0..300),
            at in any::<prop::sample::Index>(),
            flip in 1_u8..,
        ) {
            let _ = decode(&noise);
            let mut bytes = encode(WIRE_VERSION, &greeting()).unwrap();
            let at = at.index(bytes.len());
            bytes[at] ^= flip;
            let _ = decode(&bytes);
        }
    }
}
