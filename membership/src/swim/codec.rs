//! The encoding of foca's packets. While the codec reads packets, it also records what the machine must
//! handle, such as answers to probes.
//!
//! The connection already identifies the sender and the receiver. So a packet's header contains only a
//! fingerprint of the receiver's identity, and the sender's identity without the node id.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Buf, BufMut};
use foca::{BroadcastHandler, Codec, Header, Invalidates, Message};
use gritmesh_runtime::{Instant, NodeId};

use super::evidence::Evidence;
use crate::identity::Identity;
use crate::limits::MembershipLimits;
use crate::message::{Member, put_member, read_member};
use crate::wire::{Reader, WireError, put_number};

/// Maximum number of members that a node knows, including dead ones. This is four times the size of the
/// largest cluster in the tests.
pub const MEMBERS_MAX: usize = 4096;

/// Maximum number of broadcast keys that a node remembers. Each shard uses one key, so only false broadcasts can come
/// close to this limit.
pub const BROADCAST_KEYS_MAX: usize = 16 * 1024;

/// Largest broadcast in bytes. Several of them fit into a packet.
pub const BROADCAST_BYTES_MAX: usize = 2048;

/// The state that the codec, the broadcast handler and the machine share. Foca owns the codec and the
/// handler, and gives no access to them.
#[derive(Debug)]
pub(crate) struct SharedState {
    pub(crate) own: Identity,
    /// The sender of the packet that is being read.
    pub(crate) sender: NodeId,
    /// The receiver of the packet that is being written. `None` if foca encodes members without a specific receiver.
    pub(super) receiver: Option<NodeId>,
    /// Foca's record of every member, as of the last update of the view.
    pub(crate) known: BTreeMap<NodeId, Member>,
    /// Members mentioned in the packets read so far.
    pub(crate) touched: Vec<NodeId>,
    /// Members that have answered a probe of this node in the packets read so far. If another member
    /// forwarded the answer, the entry also names that member.
    pub(crate) answers: Vec<(NodeId, Option<NodeId>)>,
    /// The time of the event that the machine handles now.
    pub(crate) now: Instant,
    /// What this node knows about members from its own connections, and reports of peers that it must verify.
    pub(crate) evidence: Evidence,
    /// New broadcasts from other members: key, version and content.
    pub(crate) arrived: Vec<(u64, u64, Vec<u8>)>,
    /// For each broadcast key, the newest version and when it arrived.
    versions: BTreeMap<u64, (u64, Instant)>,
    pub(crate) overflowed: u64,
    /// A buffer for encoded bytes that may not fit into the packet.
    scratch: Vec<u8>,
    pub(crate) limits: MembershipLimits,
}

#[derive(Clone, Debug)]
pub(crate) struct Shared(Arc<Mutex<SharedState>>);

impl Shared {
    pub(crate) fn new(own: Identity, limits: MembershipLimits) -> Self {
        Self(Arc::new(Mutex::new(SharedState {
            sender: own.node_id(),
            own,
            receiver: None,
            known: BTreeMap::new(),
            touched: Vec::new(),
            answers: Vec::new(),
            now: Instant::ZERO,
            evidence: Evidence::default(),
            arrived: Vec::new(),
            versions: BTreeMap::new(),
            overflowed: 0,
            scratch: Vec::new(),
            limits,
        })))
    }

    /// Locks the shared state. The machine runs in one thread at a time, so this never waits.
    pub(crate) fn lock(&self) -> MutexGuard<'_, SharedState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SharedState {
    /// Records that a peer has mentioned a member, so that the machine checks whether it has changed.
    pub(crate) fn note(&mut self, member: &Member) -> Result<(), WireError> {
        let node_id = member.id().node_id();
        if node_id == self.own.node_id() {
            return Ok(());
        }
        if self.known.len() >= MEMBERS_MAX && !self.known.contains_key(&node_id) {
            self.overflowed += 1;
            return Err(WireError::MembersFull);
        }
        self.touched.push(node_id);
        Ok(())
    }

    fn identity_of(&self, node_id: &NodeId) -> Option<&Identity> {
        self.known.get(node_id).map(Member::id)
    }

    /// Whether this node already knows the sender's identity in a packet, and considers the sender alive.
    /// This is true for almost every packet.
    fn is_known_alive(&self, identity: &Identity, incarnation: foca::Incarnation) -> bool {
        self.known.get(&identity.node_id()).is_some_and(|known| {
            known.id() == identity
                && known.incarnation() >= incarnation
                && known.state() == foca::State::Alive
        })
    }

    fn read_header(&mut self, reader: &mut Reader<'_>) -> Result<Header<Identity>, WireError> {
        let addressed_to_us = reader.fixed_u64()? == self.own.fingerprint();
        let dst = if addressed_to_us { self.own.clone() } else { self.own.unmatched() };
        let src = Identity::read_body(reader, self.sender, self.identity_of(&self.sender))?;
        let src_incarnation = reader.small()?;
        let message = self.read_message(reader)?;
        match &message {
            Message::Ack(_) if addressed_to_us => self.answers.push((self.sender, None)),
            Message::ForwardedAck { origin, .. } if addressed_to_us => {
                self.answers.push((origin.node_id(), Some(self.sender)));
            }
            _ => {}
        }
        if !self.is_known_alive(&src, src_incarnation) {
            self.compare_with_known(&src, addressed_to_us);
            self.note(&Member::new(src.clone(), src_incarnation, foca::State::Alive))?;
        }
        Ok(Header { src, src_incarnation, dst, message })
    }

    fn read_message(&self, reader: &mut Reader<'_>) -> Result<Message<Identity>, WireError> {
        let tag = reader.byte()?;
        match tag {
            ANNOUNCE => return Ok(Message::Announce),
            FEED => return Ok(Message::Feed),
            GOSSIP => return Ok(Message::Gossip),
            BROADCAST => return Ok(Message::Broadcast),
            TURN_UNDEAD => return Ok(Message::TurnUndead),
            _ => {}
        }
        let probe_number = reader.byte()?;
        match tag {
            PING => return Ok(Message::Ping(probe_number)),
            ACK => return Ok(Message::Ack(probe_number)),
            _ => {}
        }
        let node_id = NodeId(reader.array()?);
        let known = if node_id == self.own.node_id() { Some(&self.own) } else { self.identity_of(&node_id) };
        let other = Identity::read_body(reader, node_id, known)?;
        Ok(match tag {
            PING_REQ => Message::PingReq { target: other, probe_number },
            INDIRECT_PING => Message::IndirectPing { origin: other, probe_number },
            INDIRECT_ACK => Message::IndirectAck { target: other, probe_number },
            FORWARDED_ACK => Message::ForwardedAck { origin: other, probe_number },
            tag => return Err(WireError::Tag { what: "packet", tag }),
        })
    }

    fn read_update(&mut self, reader: &mut Reader<'_>) -> Result<Member, WireError> {
        let member = read_member(reader, |node_id| self.known.get(node_id).map(Member::id))?;
        let Some(member) = self.screen(member) else {
            // This node does not believe the report, but the codec must return some member to foca. So it returns this
            // node's own record. That changes nothing, because foca knows that this node is alive.
            return Ok(Member::alive(self.own.clone()));
        };
        self.note(&member)?;
        Ok(member)
    }
}

const PING: u8 = 1;
const ACK: u8 = 2;
const PING_REQ: u8 = 3;
const INDIRECT_PING: u8 = 4;
const INDIRECT_ACK: u8 = 5;
const FORWARDED_ACK: u8 = 6;
const ANNOUNCE: u8 = 7;
const FEED: u8 = 8;
const GOSSIP: u8 = 9;
const BROADCAST: u8 = 10;
const TURN_UNDEAD: u8 = 11;

fn put_header(buffer: &mut Vec<u8>, header: &Header<Identity>) {
    buffer.extend_from_slice(&header.dst.fingerprint().to_le_bytes());
    header.src.put_body(buffer);
    put_number(buffer, u64::from(header.src_incarnation));
    let (tag, probe_number, other) = match &header.message {
        Message::Ping(number) => (PING, Some(number), None),
        Message::Ack(number) => (ACK, Some(number), None),
        Message::PingReq { target, probe_number } => (PING_REQ, Some(probe_number), Some(target)),
        Message::IndirectPing { origin, probe_number } => (INDIRECT_PING, Some(probe_number), Some(origin)),
        Message::IndirectAck { target, probe_number } => (INDIRECT_ACK, Some(probe_number), Some(target)),
        Message::ForwardedAck { origin, probe_number } => (FORWARDED_ACK, Some(probe_number), Some(origin)),
        Message::Announce => (ANNOUNCE, None, None),
        Message::Feed => (FEED, None, None),
        Message::Gossip => (GOSSIP, None, None),
        Message::Broadcast => (BROADCAST, None, None),
        Message::TurnUndead => (TURN_UNDEAD, None, None),
    };
    buffer.push(tag);
    buffer.extend(probe_number);
    if let Some(other) = other {
        buffer.extend_from_slice(&other.node_id().0);
        other.put_body(buffer);
    }
}

#[derive(Debug)]
pub(crate) struct SwimCodec(pub(crate) Shared);

impl SwimCodec {
    /// Appends the bytes that `put` encodes to `buf`. If they do not all fit, appends nothing and returns an error.
    fn write(&self, mut buf: impl BufMut, put: impl FnOnce(&mut Vec<u8>)) -> Result<(), WireError> {
        let mut exchange = self.0.lock();
        exchange.scratch.clear();
        put(&mut exchange.scratch);
        if exchange.scratch.len() > buf.remaining_mut() {
            return Err(WireError::PacketFull);
        }
        buf.put_slice(&exchange.scratch);
        Ok(())
    }

    fn read<T>(
        &self,
        mut buf: impl Buf,
        read: impl FnOnce(&mut SharedState, &mut Reader<'_>) -> Result<T, WireError>,
    ) -> Result<T, WireError> {
        // Foca passes contiguous bytes, so the first chunk contains everything.
        let mut reader = Reader::new(buf.chunk());
        let value = read(&mut self.0.lock(), &mut reader)?;
        let used = buf.chunk().len() - reader.remaining();
        buf.advance(used);
        Ok(value)
    }
}

impl Codec<Identity> for SwimCodec {
    type Error = WireError;

    fn encode_header(&mut self, header: &Header<Identity>, buf: impl BufMut) -> Result<(), WireError> {
        self.0.lock().receiver = Some(header.dst.node_id());
        self.write(buf, |bytes| put_header(bytes, header))
    }

    fn decode_header(&mut self, buf: impl Buf) -> Result<Header<Identity>, WireError> {
        self.read(buf, SharedState::read_header)
    }

    fn encode_member(&mut self, member: &Member, buf: impl BufMut) -> Result<(), WireError> {
        let known = {
            let exchange = self.0.lock();
            // Do not send the receiver a record about itself if the incarnation in it comes only from reports of
            // others. The codec cannot omit a member that foca passes, so it writes this node's own record instead.
            let (node, start) = (member.id().node_id(), member.id().info().incarnation);
            let is_only_reported =
                exchange.receiver == Some(node) && exchange.evidence.is_unverified(node, start);
            is_only_reported.then(|| Member::alive(exchange.own.clone()))
        };
        self.write(buf, |bytes| put_member(bytes, known.as_ref().unwrap_or(member)))
    }

    fn decode_member(&mut self, buf: impl Buf) -> Result<Member, WireError> {
        self.read(buf, SharedState::read_update)
    }
}

/// Foca's broadcast handler. It recognizes which broadcasts are new.
#[derive(Debug)]
pub(crate) struct Broadcasts(pub(crate) Shared);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BroadcastKey(u64);

impl Invalidates for BroadcastKey {
    fn invalidates(&self, other: &Self) -> bool {
        // Foca compares only broadcasts that `receive_item` has accepted, so `self` is always the newer
        // version.
        self == other
    }
}

pub(crate) fn encode_broadcast(key: u64, version: u64, bytes: &[u8]) -> Vec<u8> {
    let mut buffer = Vec::with_capacity(bytes.len() + 12);
    put_number(&mut buffer, key);
    put_number(&mut buffer, version);
    buffer.extend_from_slice(bytes);
    buffer
}

impl BroadcastHandler<Identity> for Broadcasts {
    type Key = BroadcastKey;
    type Error = WireError;

    fn receive_item(
        &mut self,
        data: &[u8],
        sender: Option<&Identity>,
    ) -> Result<Option<BroadcastKey>, WireError> {
        let mut reader = Reader::new(data);
        let (key, version) = (reader.number()?, reader.number()?);
        let bytes = reader.rest();
        if bytes.len() > BROADCAST_BYTES_MAX {
            return Err(WireError::TooMany { count: bytes.len(), limit: BROADCAST_BYTES_MAX });
        }
        let exchange = &mut *self.0.lock();
        let now = exchange.now;
        let remembered = |at: Instant| now - at < exchange.limits.version_memory;
        if let Some((known, at)) = exchange.versions.get_mut(&key)
            && *known >= version
            && remembered(*at)
        {
            // Thousands of broadcasts stay in flight for longer than the memory lasts. If they counted as new again,
            // their gossip would start over.
            if *known == version && sender.is_some() {
                *at = now;
            }
            return Ok(None);
        }
        if exchange.versions.len() >= BROADCAST_KEYS_MAX && !exchange.versions.contains_key(&key) {
            exchange.versions.retain(|_, (_, at)| remembered(*at));
        }
        if exchange.versions.len() >= BROADCAST_KEYS_MAX && !exchange.versions.contains_key(&key) {
            exchange.overflowed += 1;
            return Ok(None);
        }
        exchange.versions.insert(key, (version, now));
        if sender.is_some() {
            exchange.arrived.push((key, version, bytes.to_vec()));
        }
        Ok(Some(BroadcastKey(key)))
    }
}
