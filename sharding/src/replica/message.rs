//! The messages between replicas of one shard, and their encoding.
//!
//! ```text
//! version, u8 │ kind, u8 │ shard, u32 │ epoch, u64 │ from, u64 │ to, u64 │ term, u64 │ body of this kind
//! ```
//!
//! All numbers are big-endian. The first six fields are the [`MessageHeader`]. From it, a node finds the
//! replica that the message is for, or decides to create one.

mod body;
mod convert;

use gritmesh_runtime::{Epoch, NodeId, ShardId};

use super::bytes::{FormatError, Reader, Writer};
use super::member::ReplicaId;
use super::tombstone::Tombstone;
pub(super) use body::{Body, HeartbeatRound, LogEntry};
pub(super) use convert::{Outgoing, snapshot};

/// The first byte, which identifies the layout. Every new layout gets a new number.
const VERSION: u8 = 1;

/// The start of every message. A node can read it even if it has no replica of the shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageHeader {
    /// The shard whose replicas exchange the message.
    pub shard: ShardId,
    /// The newest epoch that the sender knows of.
    pub epoch: Epoch,
    /// The replica that sent the message.
    pub from: ReplicaId,
    /// The replica that the message is for.
    pub to: ReplicaId,
    kind: u8,
}

impl MessageHeader {
    /// Reads the header of a message.
    ///
    /// # Errors
    /// If the bytes are not a message of this version.
    pub fn read(bytes: &[u8]) -> Result<Self, MessageError> {
        Ok(Self::take(&mut Reader(bytes))?)
    }

    /// Whether a node without the addressed replica should create it. The leader then sends the log.
    ///
    /// Only a leader's message creates a replica. `destroyed` is the node's last replica of the shard, if
    /// there was one. Late messages to that replica must not create it again.
    pub fn may_join(&self, destroyed: Option<Tombstone>) -> bool {
        let is_new = |last: Tombstone| self.epoch > last.epoch && self.to != last.replica;
        self.is_from_leader() && destroyed.is_none_or(is_new)
    }

    /// Whether the message may add entries to the receiver's log.
    pub fn is_append(&self) -> bool {
        body::is_append(self.kind)
    }

    /// Whether only leaders send this kind of message.
    pub(super) fn is_from_leader(&self) -> bool {
        body::is_from_leader(self.kind)
    }

    /// Whether only candidates send this kind of message.
    pub(super) fn is_from_candidate(&self) -> bool {
        body::is_from_candidate(self.kind)
    }

    fn take(reader: &mut Reader<'_>) -> Result<Self, FormatError> {
        if reader.u8()? != VERSION {
            return Err(FormatError("its version is unknown"));
        }
        let kind = reader.u8()?;
        let (shard, epoch) = (ShardId(reader.u32()?), Epoch(reader.u64()?));
        let (from, to) = (ReplicaId(reader.u64()?), ReplicaId(reader.u64()?));
        let numbers = epoch.0 <= super::options::NUMBER_MAX && from.0 != 0 && to.0 != 0;
        if !numbers || from == to {
            return Err(FormatError("its header contains an impossible value"));
        }
        Ok(Self { shard, epoch, from, to, kind })
    }
}

/// A message between two replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) header: MessageHeader,
    /// The sender's term, or in a pre-vote request the term that the candidate would start.
    pub(super) term: u64,
    pub(super) body: Body,
}

impl Message {
    pub(super) fn new(
        shard: ShardId,
        epoch: Epoch,
        from: ReplicaId,
        to: ReplicaId,
        term: u64,
        body: Body,
    ) -> Self {
        Self { header: MessageHeader { shard, epoch, from, to, kind: body.kind() }, term, body }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::with_capacity(HEADER_BYTES + self.body.bytes());
        writer.u8(VERSION).u8(self.header.kind).u32(self.header.shard.0).u64(self.header.epoch.0);
        writer.u64(self.header.from.0).u64(self.header.to.0).u64(self.term);
        self.body.write(&mut writer);
        writer.0
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let mut reader = Reader(bytes);
        let header = MessageHeader::take(&mut reader)?;
        let term = body::read_number(&mut reader)?;
        let body = Body::read(header.kind, term, &mut reader)?;
        reader.end()?;
        Ok(Self { header, term, body })
    }
}

impl Tombstone {
    /// The answer to a vote request that is addressed to the destroyed replica. `None` for any other message.
    ///
    /// A configuration change may remove most of the voters, and the leader may crash after it has notified
    /// only the removed ones. The remaining voters then do not know that the change is committed, so they
    /// need votes of the removed replicas to elect a leader. This answer rejects the vote, but names the last
    /// entry that the removed replica knows to be committed. A candidate that has this entry commits it,
    /// applies the change, and no longer needs those votes.
    pub fn answer(&self, message: &[u8]) -> Option<Vec<u8>> {
        let Ok(Message { header, term, body: Body::Vote { pre, commit: known, .. } }) =
            Message::decode(message)
        else {
            return None;
        };
        let (commit, commit_term) = self.applied;
        if header.to != self.replica || commit <= known {
            return None;
        }
        // A pre-vote request carries the term that the candidate would start.
        let term = if pre { term.saturating_sub(1) } else { term };
        let body = Body::VoteAnswer { pre, reject: true, commit, commit_term };
        Some(Message::new(header.shard, self.epoch, self.replica, header.from, term, body).encode())
    }
}

/// Size of an encoded [`MessageHeader`] and of the sender's term, in bytes.
const HEADER_BYTES: usize = 1 + 1 + 4 + 8 + 8 + 8 + 8;

/// Why a replica refused a message. The message then had no effect, unless the variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The bytes are not a message.
    #[error("not a message between replicas: {0}")]
    Malformed(&'static str),
    /// The message is for another shard or replica.
    #[error("the message is for another replica")]
    Misdirected,
    /// The header names a replica of another node.
    #[error("node {node:?} sent a message in the name of another node's replica")]
    WrongSender {
        /// The node that has sent the message.
        node: NodeId,
    },
    /// The message contradicts the log or the election.
    #[error("node {node:?} contradicts the log: {what}")]
    Contradiction {
        /// The node that has sent the message.
        node: NodeId,
        /// A description of the contradiction.
        what: &'static str,
    },
    /// The leader's heartbeat proves that this replica has lost entries that it acknowledged. The replica has
    /// answered the heartbeat, and asked for the entries.
    #[error(
        "the replica has acknowledged entry {acknowledged}, but its log ends at entry {last}; the data directory is an \
         old copy, or the disk has lost synced writes"
    )]
    EntriesLost {
        /// An index up to which the replica has acknowledged the log.
        acknowledged: u64,
        /// The index of the last entry in the replica's log.
        last: u64,
    },
}

impl From<FormatError> for MessageError {
    fn from(error: FormatError) -> Self {
        Self::Malformed(error.0)
    }
}
