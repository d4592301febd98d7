//! The one record that a shard keeps about all its purged actors and forgotten peers. Its size does not grow with their
//! number.

use bytes::Bytes;
use gritmesh_runtime::{Change, Reads, Table, Token};

use crate::command::{Fence, PurgeCommand, read_tokens, write_tokens};
use crate::error::ShardStateError;
use crate::flat::{Reader, Write};
use crate::keys::starting_with;
use crate::step_index::{seal, unseal};

const VERSION: u8 = 1;
/// The key prefix of a record in the table Node. The shard's last token follows the prefix. So a scan from any
/// token of a shard finds that shard's record first, if the record exists.
const KEY: &[u8] = b"purges/";
const WHAT: &str = "the record of a shard's purged actors";

/// The record of a shard's purged actors. A shard gets it with its first purge, or before an actor first forgets peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgeRecord {
    /// The first and the last token of the shard.
    tokens: (Token, Token),
    /// The log index of the last purge; 0 before the first one.
    index: u64,
    /// The highest sequence number of a message that a purged actor has sent, or that was sent to a forgotten peer.
    sequence: u64,
    /// The fences: at most one for each sending shard, sorted by the shards' tokens.
    fences: Vec<Fence>,
}

impl PurgeRecord {
    /// The record of a shard that has purged nothing.
    pub(crate) const fn new(tokens: (Token, Token)) -> Self {
        Self { tokens, index: 0, sequence: 0, fences: Vec::new() }
    }

    /// Reads the record of a token's shard. `None` if the shard has purged nothing.
    ///
    /// # Errors
    /// If the disk cannot be read, or the record is damaged.
    pub fn read(reads: &dyn Reads, token: Token) -> Result<Option<Self>, ShardStateError> {
        let (from, to) = (key(token), starting_with(KEY).1);
        let Some((_, row)) = reads.scan(Table::NODE, &from..&to, 1)?.pop() else { return Ok(None) };
        Ok(Some(Self::decode(&row)?).filter(|record| record.tokens.0 <= token))
    }

    /// The change that deletes the record of the shard with these tokens.
    pub fn deletion(tokens: (Token, Token)) -> Change {
        let from = key(tokens.1);
        let to = [&*from, &[0]].concat();
        Change::DeleteRange { table: Table::NODE, from, to }
    }

    /// Records a purge. `index` is the log index of its command.
    pub(crate) fn add(&mut self, purge: &PurgeCommand, index: u64) {
        self.index = index;
        self.raise(purge.sequence, &purge.fences);
    }

    /// Raises the highest sequence number and the fences. Lower values change nothing.
    pub(crate) fn raise(&mut self, sequence: u64, fences: &[Fence]) {
        self.sequence = self.sequence.max(sequence);
        for fence in fences {
            match self.fences.binary_search_by_key(&fence.tokens, |known| known.tokens) {
                Ok(at) => self.fences[at].index = self.fences[at].index.max(fence.index),
                Err(at) => self.fences.insert(at, *fence),
            }
        }
    }

    /// Whether the record was raised to these values, or beyond them.
    pub(crate) fn covers(&self, sequence: u64, fences: &[Fence]) -> bool {
        let is_known = |fence: &Fence| {
            self.fences.iter().any(|known| known.tokens == fence.tokens && known.index >= fence.index)
        };
        sequence <= self.sequence && fences.iter().all(is_known)
    }

    /// Whether a delivery may be a duplicate of a message that a purged actor has processed. `log_index` is the last
    /// log entry that the sender's shard had applied when it sent the message.
    pub(crate) fn is_fenced(&self, sender: Token, log_index: u64) -> bool {
        let is_of_sender = |fence: &&Fence| (fence.tokens.0..=fence.tokens.1).contains(&sender);
        self.fences.iter().find(is_of_sender).is_some_and(|fence| log_index < fence.index)
    }

    /// Whether an actor without a cursor refuses a delivery that the sender's shard has sent at this log index.
    #[cfg(any(test, feature = "worlds"))]
    pub fn refuses(&self, sender: Token, log_index: u64) -> bool {
        self.is_fenced(sender, log_index)
    }

    /// The highest sequence number of a message that a purged actor has sent.
    pub(crate) const fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The log index of the last purge.
    pub(crate) const fn index(&self) -> u64 {
        self.index
    }

    pub(crate) const fn tokens(&self) -> (Token, Token) {
        self.tokens
    }

    /// The change that stores the record.
    pub(crate) fn row(&self) -> Change {
        Change::put(Table::NODE, key(self.tokens.1), self.encode())
    }

    /// Encodes the record. It has a checksum, because a wrong number would lose messages without any error.
    pub fn encode(&self) -> Vec<u8> {
        let mut row = vec![VERSION];
        write_tokens(self.tokens, &mut row);
        row.u64(self.index);
        row.u64(self.sequence);
        self.fences.iter().for_each(|fence| fence.write(&mut row));
        seal(KEY, &mut row);
        row
    }

    pub(crate) fn decode(row: &[u8]) -> Result<Self, ShardStateError> {
        let row = unseal(KEY, row).ok_or(ShardStateError::Malformed { what: WHAT })?;
        let mut row = Reader::new(Bytes::copy_from_slice(row), WHAT);
        row.version(VERSION)?;
        let (tokens, index, sequence) = (read_tokens(&mut row)?, row.u64()?, row.u64()?);
        Ok(Self { tokens, index, sequence, fences: Fence::read_all(&mut row)? })
    }
}

fn key(token: Token) -> Vec<u8> {
    [KEY, &token.0.to_be_bytes()].concat()
}
