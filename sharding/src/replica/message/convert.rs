//! Conversion between our messages and those of the raft library.

use raft::CAMPAIGN_TRANSFER;
use raft::prelude::{Entry, EntryType, Message as RaftMessage, MessageType, Snapshot, SnapshotMetadata};

use super::body::ENTRY_BYTES;
use super::{Body, HeartbeatRound, LogEntry, Message};
use crate::replica::member::Config;

impl LogEntry {
    /// Converts an entry of the `raft` library, without its index.
    pub(crate) fn from_raft(entry: Entry) -> Self {
        let is_change = entry.get_entry_type() == EntryType::EntryConfChangeV2;
        let bytes = if is_change { entry.context } else { entry.data };
        Self { term: entry.term, is_change, bytes }
    }

    /// Whether an entry of the `raft` library changes the members, and the entry's content.
    pub(crate) fn content(entry: &Entry) -> (bool, &[u8]) {
        let is_change = entry.get_entry_type() == EntryType::EntryConfChangeV2;
        let bytes: &[u8] = if is_change { &entry.context } else { &entry.data };
        (is_change, bytes)
    }

    /// Converts to an entry of the `raft` library.
    pub(crate) fn into_raft(self, index: u64) -> Entry {
        let mut entry = Entry { term: self.term, index, ..Default::default() };
        if self.is_change {
            // The `raft` library reads only the type of this entry. The change itself is decoded from our own
            // encoding when it is applied.
            entry.set_entry_type(EntryType::EntryConfChangeV2);
            entry.context = self.bytes;
        } else {
            entry.data = self.bytes;
        }
        entry
    }
}

/// The context that is needed to convert a message of the `raft` library.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outgoing<'a> {
    /// The current heartbeat round.
    pub(crate) round: u64,
    /// Whether this replica hibernates.
    pub(crate) hibernating: bool,
    /// Whether heartbeats announce hibernation.
    pub(crate) hibernate: bool,
    /// The index up to which all members have the log.
    pub(crate) min_matched: u64,
    /// The leadership transfer that caused the current election.
    pub(crate) transfer: Option<HeartbeatRound>,
    /// The configuration of the offered snapshot.
    pub(crate) config: Option<&'a Config>,
    /// Maximum bytes of entries in one message.
    pub(crate) bytes_max: usize,
}

impl Outgoing<'_> {
    /// Converts a message of the `raft` library into one or more of ours, and passes each to `send`.
    pub(crate) fn convert(&self, message: RaftMessage, mut send: impl FnMut(Body)) {
        let body = match message.get_msg_type() {
            MessageType::MsgAppend => return self.appends(message, send),
            MessageType::MsgAppendResponse => Body::AppendAnswer {
                index: message.index,
                commit: message.commit,
                reject: message.reject,
                hint: message.reject_hint,
                log_term: message.log_term,
            },
            MessageType::MsgHeartbeat => Body::Heartbeat {
                commit: message.commit,
                round: self.round,
                min_matched: self.min_matched,
                hibernate: self.hibernate,
            },
            MessageType::MsgHeartbeatResponse => {
                let round = message.context.try_into().map_or(0, u64::from_be_bytes);
                Body::HeartbeatAnswer { commit: message.commit, round, hibernating: self.hibernating }
            }
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => Body::Vote {
                pre: message.get_msg_type() == MessageType::MsgRequestPreVote,
                index: message.index,
                log_term: message.log_term,
                commit: message.commit,
                commit_term: message.commit_term,
                transfer: self.transfer.filter(|_| message.context == CAMPAIGN_TRANSFER),
            },
            MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => {
                Body::VoteAnswer {
                    pre: message.get_msg_type() == MessageType::MsgRequestPreVoteResponse,
                    reject: message.reject,
                    commit: message.commit,
                    commit_term: message.commit_term,
                }
            }
            MessageType::MsgSnapshot => {
                let Some((config, metadata)) = self.config.zip(message.snapshot.and_then(|it| it.metadata))
                else {
                    return;
                };
                Body::Snapshot { index: metadata.index, log_term: metadata.term, config: config.clone() }
            }
            MessageType::MsgTimeoutNow => Body::TimeoutNow { round: self.round },
            // Proposals and reads are not forwarded, and the `raft` library never sends the other kinds.
            _ => return,
        };
        send(body);
    }

    /// Splits a long append message into several messages.
    fn appends(&self, message: RaftMessage, mut send: impl FnMut(Body)) {
        let (mut index, mut log_term, commit) = (message.index, message.log_term, message.commit);
        let mut entries: Vec<LogEntry> = Vec::new();
        let mut bytes = 0;
        for entry in message.entries {
            let entry = LogEntry::from_raft(entry);
            let size = ENTRY_BYTES + entry.bytes.len();
            if !entries.is_empty() && bytes + size > self.bytes_max {
                let (count, last) = (entries.len() as u64, entries.last().map_or(log_term, |last| last.term));
                send(Body::Append { index, log_term, commit, entries: std::mem::take(&mut entries) });
                (index, log_term, bytes) = (index + count, last, 0);
            }
            bytes += size;
            entries.push(entry);
        }
        send(Body::Append { index, log_term, commit, entries });
    }
}

impl Message {
    /// Converts to a message of the `raft` library. With `by_transfer`, the library may grant a vote although
    /// the leader is alive.
    ///
    /// # Panics
    /// If the library has no such message. The replica handles these kinds itself.
    pub(crate) fn into_raft(self, by_transfer: bool) -> RaftMessage {
        let (from, to, term) = (self.header.from.0, self.header.to.0, self.term);
        let mut raft = RaftMessage { from, to, term, ..Default::default() };
        let kind = match self.body {
            Body::Append { index, log_term, commit, entries } => {
                (raft.index, raft.log_term, raft.commit) = (index, log_term, commit);
                let places = index + 1..;
                raft.entries = places.zip(entries).map(|(at, entry)| entry.into_raft(at)).collect();
                MessageType::MsgAppend
            }
            Body::AppendAnswer { index, commit, reject, hint, log_term } => {
                (raft.index, raft.commit, raft.reject) = (index, commit, reject);
                (raft.reject_hint, raft.log_term) = (hint, log_term);
                MessageType::MsgAppendResponse
            }
            Body::Heartbeat { commit, round, .. } => {
                (raft.commit, raft.context) = (commit, round.to_be_bytes().to_vec());
                MessageType::MsgHeartbeat
            }
            Body::HeartbeatAnswer { commit, .. } => {
                raft.commit = commit;
                MessageType::MsgHeartbeatResponse
            }
            Body::Vote { pre, index, log_term, commit, commit_term, .. } => {
                (raft.index, raft.log_term) = (index, log_term);
                (raft.commit, raft.commit_term) = (commit, commit_term);
                if by_transfer {
                    raft.context = CAMPAIGN_TRANSFER.to_vec();
                }
                if pre { MessageType::MsgRequestPreVote } else { MessageType::MsgRequestVote }
            }
            Body::VoteAnswer { pre, reject, commit, commit_term } => {
                (raft.reject, raft.commit, raft.commit_term) = (reject, commit, commit_term);
                if pre { MessageType::MsgRequestPreVoteResponse } else { MessageType::MsgRequestVoteResponse }
            }
            Body::Snapshot { index, log_term, config } => {
                raft.snapshot = Some(snapshot(index, log_term, &config));
                MessageType::MsgSnapshot
            }
            Body::TimeoutNow { .. } => MessageType::MsgTimeoutNow,
            Body::RemovalQuery | Body::Removed { .. } | Body::Quarantined => {
                unreachable!("the replica handles messages about removal and quarantine itself")
            }
        };
        raft.set_msg_type(kind);
        raft
    }
}

/// A snapshot in the `raft` library's type, without data: nodes transfer that separately.
pub(crate) fn snapshot(index: u64, term: u64, config: &Config) -> Snapshot {
    let conf_state = Some(config.to_raft());
    Snapshot { data: Vec::new(), metadata: Some(SnapshotMetadata { conf_state, index, term }) }
}
