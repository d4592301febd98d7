//! The messages between members, in the traffic class for gossip.

use foca::State;
use gritmesh_runtime::{ClusterId, NAME_BYTES_MAX, NodeId, TypesDigest};

use crate::identity::Identity;
use crate::wire::{Reader, WireError, put_number, put_text};

/// Maximum number of members in one message. They take about 20 KiB, so the message is far smaller than the
/// largest frame. Longer lists are split.
pub(crate) const LISTED_MAX: usize = 256;

/// Maximum number of actor types of one node. A list of this length still fits into one message.
pub const TYPES_MAX: usize = 1024;

pub(crate) type Member = foca::Member<Identity>;

/// Whether a member takes part in the cluster.
pub(crate) const fn is_active(state: State) -> bool {
    matches!(state, State::Alive | State::Suspect)
}

/// One envelope of the gossip class.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Message<'a> {
    /// A packet of foca, with probes and news about members.
    Swim(&'a [u8]),
    /// The sender's identity and cluster. A node sends this message on every new connection, and when it gets a
    /// cluster. With `asks`, the receiver answers with its own `Introduce`.
    Introduce { cluster: Option<ClusterId>, asks: bool, member: Member },
    /// Asks for the whole member list.
    Pull,
    /// A part of the sender's member list.
    Members { members: Vec<Member>, last: bool },
    /// An observation that the sender made itself, for example that a member failed. The receiver treats it
    /// like foca's gossip.
    Observation { members: Vec<Member> },
    /// A hash of the sender's active members. If the receiver's hash differs, the two exchange their lists. In a large
    /// cluster, they first try to find a single member by which the lists differ.
    Digest(u64),
    /// Asks the receiver for the actor types it hosts.
    TypesRequest,
    /// The actor types that the sender hosts, sorted.
    Types(Vec<String>),
    /// How long ago the sender last heard from a suspected member, in milliseconds.
    Heard { node: NodeId, age_ms: u64 },
    /// Asks the receiver to forward the sender's record of a member to that member, which the sender may not
    /// reach.
    Forward { member: Member },
}

const SWIM: u8 = 1;
const INTRODUCE: u8 = 2;
const PULL: u8 = 3;
const MEMBERS: u8 = 4;
const DIGEST: u8 = 5;
const TYPES_REQUEST: u8 = 6;
const TYPES: u8 = 7;
const HEARD: u8 = 8;
const OBSERVATION: u8 = 9;
const FORWARD: u8 = 10;

impl<'a> Message<'a> {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut buffer = Vec::with_capacity(64);
        match self {
            Self::Swim(packet) => {
                buffer.reserve_exact(1 + packet.len());
                buffer.push(SWIM);
                buffer.extend_from_slice(packet);
            }
            Self::Introduce { cluster, asks, member } => {
                buffer.extend_from_slice(&[INTRODUCE, u8::from(*asks), u8::from(cluster.is_some())]);
                buffer.extend_from_slice(cluster.as_ref().map_or(&[], |cluster| &cluster.0));
                put_member(&mut buffer, member);
            }
            Self::Pull => buffer.push(PULL),
            Self::Members { members, last } => {
                buffer.extend_from_slice(&[MEMBERS, u8::from(*last)]);
                put_members(&mut buffer, members);
            }
            Self::Observation { members } => {
                buffer.push(OBSERVATION);
                put_members(&mut buffer, members);
            }
            Self::Digest(hash) => {
                buffer.push(DIGEST);
                buffer.extend_from_slice(&hash.to_le_bytes());
            }
            Self::TypesRequest => buffer.push(TYPES_REQUEST),
            Self::Types(types) => {
                buffer.push(TYPES);
                put_number(&mut buffer, types.len() as u64);
                types.iter().for_each(|name| put_text(&mut buffer, name));
            }
            Self::Heard { node, age_ms } => {
                buffer.push(HEARD);
                buffer.extend_from_slice(&node.0);
                put_number(&mut buffer, *age_ms);
            }
            Self::Forward { member } => {
                buffer.push(FORWARD);
                put_member(&mut buffer, member);
            }
        }
        buffer
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, WireError> {
        let reader = &mut Reader::new(bytes);
        let message = match reader.byte()? {
            SWIM => Self::Swim(reader.rest()),
            INTRODUCE => Self::Introduce {
                asks: read_bool(reader)?,
                cluster: if read_bool(reader)? { Some(ClusterId(reader.array()?)) } else { None },
                member: read_member(reader, |_| None)?,
            },
            PULL => Self::Pull,
            MEMBERS => Self::Members { last: read_bool(reader)?, members: read_members(reader)? },
            OBSERVATION => Self::Observation { members: read_members(reader)? },
            DIGEST => Self::Digest(reader.fixed_u64()?),
            TYPES_REQUEST => Self::TypesRequest,
            TYPES => Self::Types(read_types(reader)?),
            HEARD => Self::Heard { node: NodeId(reader.array()?), age_ms: reader.number()? },
            FORWARD => Self::Forward { member: read_member(reader, |_| None)? },
            tag => return Err(WireError::Tag { what: "message", tag }),
        };
        reader.finish()?;
        Ok(message)
    }
}

pub(crate) fn put_member(buffer: &mut Vec<u8>, member: &Member) {
    buffer.extend_from_slice(&member.id().node_id().0);
    member.id().put_body(buffer);
    put_number(buffer, u64::from(member.incarnation()));
    buffer.push(match member.state() {
        State::Alive => 0,
        State::Suspect => 1,
        State::Down => 2,
    });
}

/// Reads one member. `known` may return the identity that this node already knows for the member. If the
/// message contains the same identity, the known one is reused.
pub(crate) fn read_member<'k>(
    reader: &mut Reader<'_>,
    known: impl FnOnce(&NodeId) -> Option<&'k Identity>,
) -> Result<Member, WireError> {
    let node_id = NodeId(reader.array()?);
    let identity = Identity::read_body(reader, node_id, known(&node_id))?;
    let incarnation = reader.small()?;
    let state = match reader.byte()? {
        0 => State::Alive,
        1 => State::Suspect,
        2 => State::Down,
        tag => return Err(WireError::Tag { what: "member state", tag }),
    };
    Ok(Member::new(identity, incarnation, state))
}

fn put_members(buffer: &mut Vec<u8>, members: &[Member]) {
    put_number(buffer, members.len() as u64);
    members.iter().for_each(|member| put_member(buffer, member));
}

fn read_members(reader: &mut Reader<'_>) -> Result<Vec<Member>, WireError> {
    let count = reader.count(LISTED_MAX)?;
    (0..count).map(|_| read_member(reader, |_| None)).collect()
}

fn read_types(reader: &mut Reader<'_>) -> Result<Vec<String>, WireError> {
    let count = reader.count(TYPES_MAX)?;
    (0..count).map(|_| reader.text(NAME_BYTES_MAX).map(str::to_owned)).collect()
}

fn read_bool(reader: &mut Reader<'_>) -> Result<bool, WireError> {
    match reader.byte()? {
        0 => Ok(false),
        1 => Ok(true),
        tag => Err(WireError::Tag { what: "flag", tag }),
    }
}

/// The digest of a list of types. `None` if the list is unsorted or has duplicates.
pub(crate) fn digest_of(types: &[String]) -> Option<TypesDigest> {
    types.is_sorted_by(|a, b| a < b).then(|| TypesDigest::of(types.iter().map(String::as_str)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::info;
    use gritmesh_testkit::assert_recorded;
    use proptest::prelude::*;

    fn messages() -> [Message<'static>; 10] {
        let member = Member::new(Identity::new(info(1)), 3, State::Suspect);
        [
            Message::Introduce { cluster: None, asks: true, member: member.clone() },
            Message::Introduce { cluster: Some(ClusterId([3; 16])), asks: false, member: member.clone() },
            Message::Pull,
            Message::Members { members: vec![member.clone(), member.clone()], last: true },
            Message::Observation { members: vec![member.clone()] },
            Message::Forward { member },
            Message::Digest(9),
            Message::TypesRequest,
            Message::Types(vec!["a".into(), "b".into()]),
            Message::Heard { node: NodeId([2; 32]), age_ms: 1234 },
        ]
    }

    #[test]
    fn messages_are_unchanged() {
        let all = messages().into_iter().chain([Message::Swim(&[1, 2])]).map(|message| message.encode());
        let samples: Vec<_> = all.map(|bytes| (format!("message-{}", bytes[0]), bytes)).collect();
        assert_recorded(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/messages.txt"), &samples);
    }

    #[test]
    fn every_message_round_trips_and_no_prefix_is_valid() {
        for message in messages() {
            let bytes = message.encode();
            assert_eq!(Message::decode(&bytes), Ok(message));
            for end in 0..bytes.len() {
                assert!(Message::decode(&bytes[..end]).is_err(), "{:?}", &bytes[..end]);
            }
        }
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300), kind in 0u8..12) {
            let _ = Message::decode(&[&[kind][..], &bytes].concat());
        }
    }
}
