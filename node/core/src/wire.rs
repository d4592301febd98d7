//! Envelopes between nodes, encoded as unaligned rkyv archives and validated on arrival.

#[cfg(test)]
mod golden;
pub(crate) mod held_from;
mod log;
mod pieces;
pub(crate) mod refused_for;
pub(crate) mod sender;

use gritmesh_actor as actor;
use gritmesh_runtime::frame::FRAME_BYTES_MAX;
use gritmesh_runtime::{ActorAddress, AddressError, Epoch, Failure, NodeId};
use gritmesh_shard::outside_origin;
use gritmesh_sharding::Version;
use rkyv::rancor;

use crate::requests::NodeRefusal;

pub(crate) use archive::{
    Answer, ArchivedOrigin, ArchivedWireMessage, Bulk, Call, Origin, Reply, Request, ShardLocation, Topic,
    WireMessage,
};
pub(crate) use log::LogMessages;

mod archive {
    use gritmesh_runtime::{Failure, NodeId};
    use rkyv::with::{InlineAsBox, Map};
    use rkyv::{Archive, Deserialize, Serialize};

    use crate::requests::{NodeAnswer, NodeRefusal, NodeRequest};
    use crate::wire::pieces::{PieceAnswer, PieceQuestion};

    /// Envelopes in the traffic class of calls.
    #[derive(Debug, PartialEq, Archive, Serialize)]
    pub(crate) enum WireMessage<'a> {
        Call(Call<'a>),
        Reply(Reply),
        Redirect { slot: u64, incarnation: u64, location: ShardLocation },
        Request(Request),
        Answer(Answer),
    }

    /// A call to an actor.
    #[derive(Debug, PartialEq, Archive, Serialize)]
    pub(crate) struct Call<'a> {
        /// The number by which the caller's node finds the call when the answer arrives.
        pub(crate) slot: u64,
        /// The incarnation of the caller's node. `slot` is valid only in this incarnation.
        pub(crate) incarnation: u64,
        /// The sequence number among the calls from one engine to one peer, used to recognise duplicates.
        pub(crate) number: u64,
        /// The index of the engine that sent the call. Each engine assigns `number` separately.
        pub(crate) engine: u8,
        pub(crate) token: u64,
        /// The actor's shard. `term` and `epoch` are the shard's term and epoch as the caller knows them.
        pub(crate) shard: u32,
        pub(crate) term: u64,
        pub(crate) epoch: u64,
        #[rkyv(with = InlineAsBox)]
        pub(crate) key: &'a str,
        #[rkyv(with = InlineAsBox)]
        pub(crate) method: &'a str,
        #[rkyv(with = InlineAsBox)]
        pub(crate) arguments: &'a [u8],
        #[rkyv(with = Map<InlineAsBox>)]
        pub(crate) chain: Vec<&'a str>,
        /// The remaining time until the deadline, in microseconds.
        pub(crate) timeout_us: u64,
        pub(crate) one_way: bool,
        /// The number of nodes that have forwarded the call.
        pub(crate) hops: u8,
        /// Whether the receiver must forward the call, because the sender cannot reach the node that serves the
        /// shard.
        pub(crate) relayed: bool,
        pub(crate) origin: Origin<'a>,
    }

    /// The cause of a call, which a durable actor stores with its step.
    #[derive(Debug, PartialEq, Archive, Serialize)]
    pub(crate) enum Origin<'a> {
        Call,
        Keyed {
            #[rkyv(with = InlineAsBox)]
            key: &'a [u8],
        },
        Message {
            #[rkyv(with = InlineAsBox)]
            from: &'a str,
            sequence: u64,
            id: [u8; 32],
            refusals: u32,
        },
        /// A message from outside. The receiver's shard stores it under `name`.
        Outside {
            #[rkyv(with = InlineAsBox)]
            name: &'a str,
            refusals: u32,
        },
    }

    /// The result of a call.
    #[derive(Debug, PartialEq, Archive, Serialize, Deserialize)]
    pub(crate) struct Reply {
        pub(crate) slot: u64,
        pub(crate) incarnation: u64,
        pub(crate) result: Result<Vec<u8>, Failure>,
    }

    /// An administrative request to one node.
    #[derive(Debug, PartialEq, Archive, Serialize, Deserialize)]
    pub(crate) struct Request {
        /// The number by which the sender matches the answer to this request.
        pub(crate) number: u64,
        /// The incarnation of the sender's node. `number` is valid only in this incarnation.
        pub(crate) incarnation: u64,
        /// The addressee. Any other node refuses the request.
        pub(crate) node: NodeId,
        pub(crate) request: NodeRequest,
    }

    /// The answer to a [`Request`].
    #[derive(Debug, PartialEq, Archive, Serialize, Deserialize)]
    pub(crate) struct Answer {
        pub(crate) number: u64,
        pub(crate) incarnation: u64,
        pub(crate) result: Result<NodeAnswer, NodeRefusal>,
    }

    /// The location of a shard, as the sending node knows it.
    #[derive(Clone, Copy, Debug, PartialEq, Archive, Serialize, Deserialize)]
    pub(crate) struct ShardLocation {
        pub(crate) shard: u32,
        pub(crate) term: u64,
        pub(crate) epoch: u64,
        pub(crate) leader: Option<NodeId>,
        /// The node to call instead. It differs from the leader for types that the leader does not host.
        pub(crate) node: Option<NodeId>,
    }

    /// Envelopes in the traffic class of bulk data: snapshots for lagging replicas, repairs of objects, and pieces of
    /// large objects.
    #[derive(Debug, PartialEq, Archive, Serialize, Deserialize)]
    pub(crate) enum Bulk {
        /// Requests the snapshot at the log index `index` as a stream of chunks. The peer may send `up_to` chunks
        /// before it must wait for `More`. The requester numbers its streams.
        Pull { shard: u32, index: u64, stream: u64, up_to: u32, request: Vec<u8> },
        /// Requests more chunks of the stream, up to `up_to` in total.
        More { shard: u32, index: u64, stream: u64, up_to: u32 },
        /// A chunk, with its number in the stream.
        Chunk { shard: u32, index: u64, stream: u64, number: u32, chunk: Vec<u8> },
        /// The requested snapshot is no longer kept.
        Gone { shard: u32, index: u64 },
        /// Requests an object that is missing or damaged.
        Fetch { shard: u32, token: u64, id: [u8; 32] },
        /// The pack that contains the object.
        Found { shard: u32, token: u64, id: [u8; 32], pack: Vec<u8> },
        /// A request about pieces of large objects. `number` identifies the sender's operation that waits for the
        /// answer.
        Ask { number: u64, question: Box<PieceQuestion> },
        /// The answer to [`Self::Ask`], with the same number.
        Tell { number: u64, answer: Box<PieceAnswer> },
    }

    /// Envelopes in the traffic class of gossip.
    #[derive(Debug, PartialEq, Archive, Serialize, Deserialize)]
    pub(crate) enum Topic {
        Membership(Vec<u8>),
        Descriptor(Vec<u8>),
        Summary(u64),
        Table(Vec<u8>),
        /// The format level of the shards. It tells a node with an older release why it gets no shards.
        FormatLevel(u8),
    }
}

/// The bytes are not a valid envelope.
#[derive(Debug, thiserror::Error)]
#[error("malformed envelope: {detail}")]
pub(crate) struct WireError {
    detail: String,
}

fn malformed(error: &rancor::Error) -> WireError {
    WireError { detail: error.to_string() }
}

impl WireMessage<'_> {
    /// Encodes the message. Allocates once if `size_hint` covers the parts of variable size.
    pub(crate) fn to_bytes(&self, size_hint: usize) -> Vec<u8> {
        self.to_bytes_behind(&[], size_hint)
    }

    /// Encodes the message behind a prefix, which [`Self::access`] ignores.
    pub(crate) fn to_bytes_behind(&self, prefix: &[u8], size_hint: usize) -> Vec<u8> {
        /// The size of an envelope without its texts and arguments.
        const FIXED_BYTES: usize = 160;
        let mut buffer = Vec::with_capacity(prefix.len() + FIXED_BYTES + size_hint);
        buffer.extend_from_slice(prefix);
        rkyv::api::high::to_bytes_in::<_, rancor::Error>(self, buffer)
            .expect("an envelope in memory can be written")
    }

    /// Validates the bytes and accesses them without copying.
    pub(crate) fn access(bytes: &[u8]) -> Result<&ArchivedWireMessage<'static>, WireError> {
        rkyv::access::<ArchivedWireMessage<'static>, rancor::Error>(bytes).map_err(|error| malformed(&error))
    }
}

impl<'a> From<&'a actor::InvocationSource> for Origin<'a> {
    /// Reminders never leave the node that leads their shard, so this type has no variant for them.
    fn from(origin: &'a actor::InvocationSource) -> Self {
        match origin {
            actor::InvocationSource::Call | actor::InvocationSource::Reminder { .. } => Self::Call,
            actor::InvocationSource::Keyed { key, .. } => Self::Keyed { key },
            actor::InvocationSource::Outside { name, refusals, .. } => {
                Self::Outside { name, refusals: *refusals }
            }
            actor::InvocationSource::Message { from, sequence, id, refusals, .. } => {
                Self::Message { from: from.as_key(), sequence: *sequence, id: *id, refusals: *refusals }
            }
        }
    }
}

impl ArchivedOrigin<'_> {
    /// Converts the origin to the type that actors use.
    ///
    /// # Errors
    /// If the sender's address or the name of the message is invalid.
    pub(crate) fn read(&self) -> Result<actor::InvocationSource, AddressError> {
        Ok(match self {
            Self::Call => actor::InvocationSource::Call,
            Self::Keyed { key } => actor::InvocationSource::Keyed { key: (**key).into(), request: None },
            Self::Message { from, sequence, id, refusals } => actor::InvocationSource::Message {
                from: ActorAddress::from_key(from)?,
                sequence: sequence.to_native(),
                id: *id,
                refusals: refusals.to_native(),
                held_from: 1,
                log_index: 0,
                arguments: None,
            },
            Self::Outside { name, refusals } => {
                outside_origin((**name).into(), refusals.to_native()).ok_or(AddressError::Shape)?
            }
        })
    }
}

impl Bulk {
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        /// The size of a message without its content.
        const FIXED_BYTES: usize = 128;
        let content = match self {
            Self::Pull { request: content, .. }
            | Self::Chunk { chunk: content, .. }
            | Self::Found { pack: content, .. } => content.len(),
            Self::Ask { question, .. } => question.size_hint(),
            Self::Tell { answer, .. } => answer.size_hint(),
            Self::More { .. } | Self::Gone { .. } | Self::Fetch { .. } => 0,
        };
        let buffer = Vec::with_capacity(FIXED_BYTES + content);
        rkyv::api::high::to_bytes_in::<_, rancor::Error>(self, buffer)
            .expect("an envelope in memory can be written")
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, WireError> {
        rkyv::from_bytes::<Self, rancor::Error>(bytes).map_err(|error| malformed(&error))
    }
}

impl Topic {
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let bytes = rkyv::to_bytes::<rancor::Error>(self).expect("a topic in memory can be written");
        bytes.into_vec()
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, WireError> {
        rkyv::from_bytes::<Self, rancor::Error>(bytes).map_err(|error| malformed(&error))
    }
}

impl Reply {
    /// A reply with a failure. It is always small enough for a frame.
    pub(crate) const fn failed(slot: u64, incarnation: u64, failure: Failure) -> Self {
        Self { slot, incarnation, result: Err(failure) }
    }
}

impl Answer {
    /// Encodes the answer. If it fits into no frame, encodes a refusal instead, so that the asking node does not wait.
    pub(crate) fn into_envelope(self) -> Vec<u8> {
        let (number, incarnation) = (self.number, self.incarnation);
        let body = WireMessage::Answer(self).to_bytes(0);
        if body.len() <= FRAME_BYTES_MAX {
            return body;
        }
        let result = Err(NodeRefusal::answer_too_large(body.len()));
        WireMessage::Answer(Self { number, incarnation, result }).to_bytes(0)
    }
}

impl ShardLocation {
    pub(crate) const fn version(&self) -> Version {
        Version { term: self.term, epoch: Epoch(self.epoch) }
    }

    /// The node to call instead, if the sender knows one.
    pub(crate) const fn target_node(&self) -> Option<NodeId> {
        match self.node {
            Some(node) => Some(node),
            None => self.leader,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gritmesh_runtime::FailureCode;
    use proptest::prelude::*;

    fn call() -> WireMessage<'static> {
        WireMessage::Call(Call {
            slot: 7,
            incarnation: 1,
            number: 3,
            engine: 1,
            token: 9,
            shard: 2,
            term: 1,
            epoch: 4,
            key: "default\0counter\0alice",
            method: "add",
            arguments: &[0x91, 5],
            chain: vec!["default\0a\0b"],
            timeout_us: 30_000_000,
            one_way: false,
            hops: 1,
            relayed: false,
            origin: Origin::Message { from: "default\0a\0c", sequence: 3, id: [7; 32], refusals: 0 },
        })
    }

    #[test]
    fn calls_are_read_in_place_at_any_offset() {
        let mut shifted = vec![0];
        shifted.extend(call().to_bytes(64));
        let ArchivedWireMessage::Call(read) = WireMessage::access(&shifted[1..]).unwrap() else {
            panic!("a call")
        };
        assert_eq!((read.slot.to_native(), &*read.key, &*read.method), (7, "default\0counter\0alice", "add"));
        assert_eq!((&*read.arguments, &*read.chain[0]), (&[0x91, 5][..], "default\0a\0b"));
    }

    #[test]
    fn a_call_is_read_without_its_prefix_and_begins_with_its_receiver() {
        let bytes = call().to_bytes(64);
        assert!(bytes.starts_with(b"default\0counter\0alice"), "no prefix begins like this");
        for prefix in [&[0, 0, 0][..], &[0; 300]] {
            let behind = call().to_bytes_behind(prefix, 64);
            assert_eq!(behind.len(), prefix.len() + bytes.len());
            let Ok(ArchivedWireMessage::Call(read)) = WireMessage::access(&behind) else { panic!("a call") };
            assert_eq!((&*read.key, &*read.method), ("default\0counter\0alice", "add"));
            assert_eq!((&*read.arguments, &*read.chain[0]), (&[0x91, 5][..], "default\0a\0b"));
        }
    }

    #[test]
    fn a_message_from_outside_stays_one() {
        let name = format!("\0{:016x}invoice 17", 7_000_000);
        let origin = outside_origin(name.as_str().into(), 3).expect("it is such a name");
        let WireMessage::Call(mut call) = call() else { panic!("a call") };
        call.origin = Origin::from(&origin);
        let bytes = WireMessage::Call(call).to_bytes(64);
        let Ok(ArchivedWireMessage::Call(read)) = WireMessage::access(&bytes) else { panic!("a call") };
        assert_eq!(read.origin.read(), Ok(origin));
    }

    #[test]
    fn replies_round_trip() {
        let reply = || Reply::failed(1, 2, Failure::new(FailureCode::Overloaded, "full"));
        let bytes = WireMessage::Reply(reply()).to_bytes(0);
        let ArchivedWireMessage::Reply(read) = WireMessage::access(&bytes).unwrap() else {
            panic!("a reply")
        };
        assert_eq!(rkyv::deserialize::<Reply, rancor::Error>(read).unwrap(), reply());
    }

    #[test]
    fn requests_round_trip_and_fit_into_their_limit() {
        use crate::requests::{NodeAnswer, NodeRequest, may_answer};
        let (me, longest) = (NodeId([1; 32]), "x".repeat(3 * 256));
        let request = || Request {
            number: 1,
            incarnation: 2,
            node: me,
            request: NodeRequest::InMemory { actor: longest.clone() },
        };
        let bytes = WireMessage::Request(request()).to_bytes(0);
        assert_eq!(may_answer(me, me, bytes.len(), 0), Ok(()));
        let ArchivedWireMessage::Request(read) = WireMessage::access(&bytes).unwrap() else {
            panic!("a request")
        };
        assert_eq!(rkyv::deserialize::<Request, rancor::Error>(read).unwrap(), request());
        let answer = || Answer { number: 1, incarnation: 2, result: Ok(NodeAnswer::InMemory(true)) };
        let bytes = WireMessage::Answer(answer()).to_bytes(0);
        let ArchivedWireMessage::Answer(read) = WireMessage::access(&bytes).unwrap() else {
            panic!("an answer")
        };
        assert_eq!(rkyv::deserialize::<Answer, rancor::Error>(read).unwrap(), answer());
    }

    /// Envelopes are read from their end. Earlier releases find the beginning by the size of the largest
    /// variant, so this size must not change.
    #[test]
    fn no_request_and_no_answer_changes_the_size_of_an_envelope() {
        let largest = size_of::<rkyv::Archived<Call<'static>>>();
        assert!(size_of::<rkyv::Archived<Request>>() <= largest);
        assert!(size_of::<rkyv::Archived<Answer>>() <= largest);
    }

    proptest! {
        #[test]
        fn hostile_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let _ = WireMessage::access(&bytes);
            let _ = Topic::from_bytes(&bytes);
            let _ = Bulk::from_bytes(&bytes);
        }

        #[test]
        fn a_flipped_byte_never_panics(at in any::<prop::sample::Index>(), mask in 1u8..) {
            let mut bytes = call().to_bytes(64);
            let at = at.index(bytes.len());
            bytes[at] ^= mask;
            let _ = WireMessage::access(&bytes);
        }
    }
}
