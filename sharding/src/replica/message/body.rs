//! The content of messages, by kind.

use super::super::bytes::{FormatError, Reader, Writer};
use super::super::member::{Config, Reconfiguration};
use super::super::options::NUMBER_MAX;

/// Identifies a heartbeat round of a leader. A leadership transfer names the leader's last round before the
/// transfer. A replica that has seen a newer round knows that the transfer failed, and that the leader may
/// hold a lease again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HeartbeatRound {
    pub(crate) term: u64,
    pub(crate) round: u64,
}

/// An entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogEntry {
    pub(crate) term: u64,
    /// Whether the entry is a [`Reconfiguration`]. Otherwise the entry is a command, or the empty entry with
    /// which a leader begins its term.
    pub(crate) is_change: bool,
    pub(crate) bytes: Vec<u8>,
}

impl LogEntry {
    pub(crate) fn write(&self, writer: &mut Writer) {
        writer.u64(self.term).u8(u8::from(self.is_change)).u32(self.bytes.len() as u32).bytes(&self.bytes);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, FormatError> {
        let term = read_number(reader)?;
        let is_change = read_flag(reader)?;
        let length = reader.u32()? as usize;
        let bytes = reader.take(length)?.to_vec();
        if is_change {
            Reconfiguration::decode(&bytes)?;
        }
        Ok(Self { term, is_change, bytes })
    }
}

/// The content of a message. The fields are named as in the `raft` library.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    Append {
        index: u64,
        log_term: u64,
        commit: u64,
        entries: Vec<LogEntry>,
    },
    AppendAnswer {
        index: u64,
        commit: u64,
        reject: bool,
        hint: u64,
        log_term: u64,
    },
    Heartbeat {
        commit: u64,
        round: u64,
        /// All members have the log up to this index.
        min_matched: u64,
        /// The leader will send no more heartbeats until something happens.
        hibernate: bool,
    },
    HeartbeatAnswer {
        commit: u64,
        round: u64,
        hibernating: bool,
    },
    Vote {
        /// Whether this is a pre-vote.
        pre: bool,
        /// Index and term of the candidate's last entry.
        index: u64,
        log_term: u64,
        commit: u64,
        commit_term: u64,
        /// The leadership transfer that caused the election.
        transfer: Option<HeartbeatRound>,
    },
    VoteAnswer {
        pre: bool,
        reject: bool,
        commit: u64,
        commit_term: u64,
    },
    /// The receiver should fetch the snapshot at this index, because the entries that it lacks are truncated.
    Snapshot {
        index: u64,
        log_term: u64,
        config: Config,
    },
    /// The last message of a leadership transfer: the receiver should start an election immediately. `round`
    /// is the leader's last heartbeat round before the transfer.
    TimeoutNow {
        round: u64,
    },
    /// Asks the receiver whether the sender is still a member.
    RemovalQuery,
    /// The receiver is no longer a member. The fields name a committed entry that proves it.
    Removed {
        commit: u64,
        commit_term: u64,
    },
    /// The sender is in quarantine because its records are damaged. It has durably recorded that it will
    /// never vote or acknowledge again, and must be replaced.
    Quarantined,
}

const APPEND: u8 = 0;
const APPEND_ANSWER: u8 = 1;
const HEARTBEAT: u8 = 2;
const HEARTBEAT_ANSWER: u8 = 3;
const VOTE: u8 = 4;
const VOTE_ANSWER: u8 = 5;
const SNAPSHOT: u8 = 6;
const TIMEOUT_NOW: u8 = 7;
const REMOVAL_QUERY: u8 = 8;
const REMOVED: u8 = 9;
const QUARANTINED: u8 = 10;

/// Bytes of an entry in addition to its content.
pub(crate) const ENTRY_BYTES: usize = 8 + 1 + 4;

pub(super) fn is_from_leader(kind: u8) -> bool {
    matches!(kind, APPEND | HEARTBEAT | SNAPSHOT)
}

pub(super) fn is_append(kind: u8) -> bool {
    kind == APPEND
}

pub(super) fn is_from_candidate(kind: u8) -> bool {
    kind == VOTE
}

pub(super) fn read_number(reader: &mut Reader<'_>) -> Result<u64, FormatError> {
    match reader.u64()? {
        number if number > NUMBER_MAX => Err(FormatError("a number is out of range")),
        number => Ok(number),
    }
}

fn read_flag(reader: &mut Reader<'_>) -> Result<bool, FormatError> {
    match reader.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(FormatError("a flag is neither 0 nor 1")),
    }
}

impl Body {
    pub(super) const fn kind(&self) -> u8 {
        match self {
            Self::Append { .. } => APPEND,
            Self::AppendAnswer { .. } => APPEND_ANSWER,
            Self::Heartbeat { .. } => HEARTBEAT,
            Self::HeartbeatAnswer { .. } => HEARTBEAT_ANSWER,
            Self::Vote { .. } => VOTE,
            Self::VoteAnswer { .. } => VOTE_ANSWER,
            Self::Snapshot { .. } => SNAPSHOT,
            Self::TimeoutNow { .. } => TIMEOUT_NOW,
            Self::RemovalQuery => REMOVAL_QUERY,
            Self::Removed { .. } => REMOVED,
            Self::Quarantined => QUARANTINED,
        }
    }

    /// The approximate encoded size, so that the encoder allocates its buffer only once.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Append { entries, .. } => {
                32 + entries.iter().map(|entry| ENTRY_BYTES + entry.bytes.len()).sum::<usize>()
            }
            _ => 64,
        }
    }

    pub(super) fn write(&self, writer: &mut Writer) {
        match self {
            Self::Append { index, log_term, commit, entries } => {
                writer.u64(*index).u64(*log_term).u64(*commit).u32(entries.len() as u32);
                entries.iter().for_each(|entry| entry.write(writer));
            }
            Self::AppendAnswer { index, commit, reject, hint, log_term } => {
                writer.u64(*index).u64(*commit).u8(u8::from(*reject)).u64(*hint).u64(*log_term);
            }
            Self::Heartbeat { commit, round, min_matched, hibernate } => {
                writer.u64(*commit).u64(*round).u64(*min_matched).u8(u8::from(*hibernate));
            }
            Self::HeartbeatAnswer { commit, round, hibernating } => {
                writer.u64(*commit).u64(*round).u8(u8::from(*hibernating));
            }
            Self::Vote { pre, index, log_term, commit, commit_term, transfer } => {
                writer.u8(u8::from(*pre)).u64(*index).u64(*log_term).u64(*commit).u64(*commit_term);
                let HeartbeatRound { term, round } = transfer.unwrap_or_default();
                writer.u8(u8::from(transfer.is_some())).u64(term).u64(round);
            }
            Self::VoteAnswer { pre, reject, commit, commit_term } => {
                writer.u8(u8::from(*pre)).u8(u8::from(*reject)).u64(*commit).u64(*commit_term);
            }
            Self::Snapshot { index, log_term, config } => {
                config.write(writer.u64(*index).u64(*log_term));
            }
            Self::TimeoutNow { round } => {
                writer.u64(*round);
            }
            Self::Removed { commit, commit_term } => {
                writer.u64(*commit).u64(*commit_term);
            }
            Self::RemovalQuery | Self::Quarantined => {}
        }
    }

    pub(super) fn read(kind: u8, term: u64, reader: &mut Reader<'_>) -> Result<Self, FormatError> {
        if term == 0 && !matches!(kind, REMOVAL_QUERY | REMOVED | QUARANTINED) {
            return Err(FormatError("it has no term"));
        }
        Ok(match kind {
            APPEND => Self::read_append(term, reader)?,
            APPEND_ANSWER => Self::AppendAnswer {
                index: read_number(reader)?,
                commit: read_number(reader)?,
                reject: read_flag(reader)?,
                hint: read_number(reader)?,
                log_term: read_number(reader)?,
            },
            HEARTBEAT => Self::Heartbeat {
                commit: read_number(reader)?,
                round: read_number(reader)?,
                min_matched: read_number(reader)?,
                hibernate: read_flag(reader)?,
            },
            HEARTBEAT_ANSWER => Self::HeartbeatAnswer {
                commit: read_number(reader)?,
                round: read_number(reader)?,
                hibernating: read_flag(reader)?,
            },
            VOTE => Self::read_vote(reader)?,
            VOTE_ANSWER => Self::VoteAnswer {
                pre: read_flag(reader)?,
                reject: read_flag(reader)?,
                commit: read_number(reader)?,
                commit_term: read_number(reader)?,
            },
            SNAPSHOT => Self::read_snapshot(term, reader)?,
            TIMEOUT_NOW => Self::TimeoutNow { round: read_number(reader)? },
            REMOVAL_QUERY => Self::RemovalQuery,
            REMOVED => Self::Removed { commit: read_number(reader)?, commit_term: read_number(reader)? },
            QUARANTINED => Self::Quarantined,
            _ => return Err(FormatError("its kind is unknown")),
        })
    }

    fn read_append(term: u64, reader: &mut Reader<'_>) -> Result<Self, FormatError> {
        let (index, log_term, commit) = (read_number(reader)?, read_number(reader)?, read_number(reader)?);
        let count = reader.u32()? as usize;
        if count * ENTRY_BYTES > reader.0.len() {
            return Err(FormatError("it has fewer entries than it announces"));
        }
        // Every log starts after an imaginary first entry, so an append always names a previous entry.
        if index == 0 || log_term == 0 {
            return Err(FormatError("it names no previous entry"));
        }
        let mut entries = Vec::with_capacity(count);
        let mut before = log_term;
        for _ in 0..count {
            let entry = LogEntry::read(reader)?;
            if entry.term < before {
                return Err(FormatError("the terms of its entries decrease"));
            }
            before = entry.term;
            entries.push(entry);
        }
        if before > term {
            return Err(FormatError("an entry has a later term than its sender"));
        }
        Ok(Self::Append { index, log_term, commit, entries })
    }

    fn read_vote(reader: &mut Reader<'_>) -> Result<Self, FormatError> {
        let pre = read_flag(reader)?;
        let (index, log_term) = (read_number(reader)?, read_number(reader)?);
        let (commit, commit_term) = (read_number(reader)?, read_number(reader)?);
        let is_transfer = read_flag(reader)?;
        let transfer = HeartbeatRound { term: read_number(reader)?, round: read_number(reader)? };
        Ok(Self::Vote {
            pre,
            index,
            log_term,
            commit,
            commit_term,
            transfer: is_transfer.then_some(transfer),
        })
    }

    fn read_snapshot(term: u64, reader: &mut Reader<'_>) -> Result<Self, FormatError> {
        let (index, log_term) = (read_number(reader)?, read_number(reader)?);
        let config = Config::read(reader)?;
        if index == 0 || log_term == 0 || log_term > term {
            return Err(FormatError("its snapshot has an impossible index or term"));
        }
        Ok(Self::Snapshot { index, log_term, config })
    }
}
