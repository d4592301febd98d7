//! The records of a replica on disk.
//!
//! | table | key | value |
//! |---|---|---|
//! | Replica | shard, u32 │ field, u8 | version, u8 │ content │ checksum, 8 bytes |
//! | Log | shard, u32 │ index, u64 | version, u8 │ term, u64 │ kind, u8 │ [`LogCodec`] output │ checksum |
//!
//! The checksum is the start of a BLAKE3 hash over table, key, version and content. So it detects flipped
//! bits, and also intact records under a wrong key. Numbers are big-endian, also in keys, so that keys sort
//! by number.

mod quarantined;

use std::fmt;

use gritmesh_runtime::{Change, DiskError, Epoch, Reads, ShardId, Table};
use raft::prelude::{Entry, HardState};

use super::bytes::{FormatError, Reader, Writer};
use super::codec::{CommandReadError, LogCodec};
use super::member::{Config, ReplicaId};
use super::message::LogEntry;
use super::options::NUMBER_MAX;
use super::progress::{AppliedRecord, SnapshotMeta};
use super::tombstone::Tombstone;
use crate::disk_tables;
pub(super) use quarantined::{QuarantineRecord, ReadableRecords, put_quarantine};

/// The first byte of every record. Every new layout gets a new number.
const VERSION: u8 = 1;

/// Bytes of the checksum at the end of a record. It misses damage with a probability of 1 in 2^64.
const CHECKSUM_BYTES: usize = 8;

/// Number of log records in one read.
const SCAN_RECORDS: usize = 256;

/// Why a replica cannot continue after a restart.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RestoreError {
    /// The disk returned an error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A record is damaged, or of a newer format.
    #[error("shard {shard}: the record {record} is damaged: {what}")]
    Damaged {
        /// The shard whose replica cannot continue.
        shard: ShardId,
        /// The name of the damaged record, such as the index of a log entry.
        record: String,
        /// What is wrong with the bytes of the record.
        what: String,
    },
    /// Records contradict each other.
    #[error("shard {shard}: {what}")]
    Inconsistent {
        /// The shard whose replica cannot continue.
        shard: ShardId,
        /// Which records contradict each other.
        what: &'static str,
    },
    /// The log has a command that only a newer release can read. The records are intact.
    #[error("{0}")]
    Newer(String),
}

impl RestoreError {
    /// Whether records are damaged. False if the disk only failed to read them, or if they need a newer release.
    pub fn is_damage(&self) -> bool {
        !matches!(self, Self::Newer(_)) && !matches!(self, Self::Disk(error) if !error.is_damage())
    }
}

/// Fields of the `Replica` table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Field {
    /// The id of this replica.
    Identity = 1,
    /// Term, vote and commit index.
    Hard = 2,
    /// Index and term of the last truncated entry.
    Base = 3,
    /// Index and term of the last applied entry. Its effects are on disk too.
    Applied = 4,
    /// The configuration as of the last applied entry.
    Config = 5,
    /// The tombstone of the last destroyed replica of the shard on this node.
    Tombstone = 6,
    /// The id of a replica in quarantine. This replica must not run, even if all other fields are intact.
    Quarantine = 7,
}

fn field_key(shard: ShardId, field: Field) -> Vec<u8> {
    [&shard.0.to_be_bytes()[..], &[field as u8]].concat()
}

/// The key of a log entry.
fn log_key(shard: ShardId, index: u64) -> Vec<u8> {
    [&shard.0.to_be_bytes()[..], &index.to_be_bytes()].concat()
}

fn checksum(table: Table, key: &[u8], sealed: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut hasher = blake3::Hasher::new();
    // All keys of one table have the same length, so different records never give the hasher the same bytes.
    hasher.update(&[table.number()]).update(key).update(sealed);
    hasher.finalize().as_bytes()[..CHECKSUM_BYTES].try_into().expect("a hash is longer")
}

/// The change that writes a record. `bytes` is the expected size of the content that `write` adds.
fn seal(table: Table, key: Vec<u8>, bytes: usize, write: impl FnOnce(&mut Writer) -> &mut Writer) -> Change {
    let mut value = Writer::with_capacity(1 + bytes + CHECKSUM_BYTES);
    write(value.u8(VERSION));
    let sum = checksum(table, &key, &value.0);
    value.bytes(&sum);
    Change::put(table, key, value.0)
}

fn open<'a>(table: Table, key: &[u8], value: &'a [u8]) -> Result<Reader<'a>, FormatError> {
    let sealed = value.len().checked_sub(CHECKSUM_BYTES).ok_or(FormatError("it is too short"))?;
    let (sealed, sum) = value.split_at(sealed);
    if sum != checksum(table, key, sealed) {
        return Err(FormatError("it does not match its checksum"));
    }
    match sealed.split_first() {
        Some((&VERSION, content)) => Ok(Reader(content)),
        _ => Err(FormatError("its version is unknown")),
    }
}

/// The change that writes a record of the `Replica` table.
pub(super) fn put_field(
    shard: ShardId,
    field: Field,
    write: impl FnOnce(&mut Writer) -> &mut Writer,
) -> Change {
    // The fields that change often hold two numbers.
    seal(disk_tables::REPLICA, field_key(shard, field), 16, write)
}

impl AppliedRecord {
    /// The change that writes the record.
    pub fn change(self) -> Change {
        put_field(self.shard, Field::Applied, |writer| writer.u64(self.index).u64(self.term))
    }
}

/// Adds the changes that write an entry. There are several if the codec stores parts in other tables.
pub(super) fn put_entry(shard: ShardId, codec: &dyn LogCodec, entry: &Entry, changes: &mut Vec<Change>) {
    let (is_change, bytes) = LogEntry::content(entry);
    let (stub, others) =
        if is_change || bytes.is_empty() { (bytes.to_vec(), Vec::new()) } else { codec.encode(shard, bytes) };
    changes.extend(others);
    changes.push(seal(disk_tables::LOG, log_key(shard, entry.index), 9 + stub.len(), |writer| {
        writer.u64(entry.term).u8(u8::from(is_change)).bytes(&stub)
    }));
}

/// Deletes the log records from index `from` to index `to`, both included.
pub(super) fn delete_entries(shard: ShardId, from: u64, to: u64) -> Change {
    Change::DeleteRange { table: disk_tables::LOG, from: log_key(shard, from), to: log_key(shard, to + 1) }
}

/// Deletes all records of a shard's replica. Without a new tombstone, the stored one stays.
pub(super) fn destroy(shard: ShardId, tombstone: Option<Tombstone>) -> Vec<Change> {
    let fields =
        [Field::Identity, Field::Hard, Field::Base, Field::Applied, Field::Config, Field::Quarantine];
    let mut changes: Vec<Change> =
        fields.iter().map(|field| Change::delete(disk_tables::REPLICA, field_key(shard, *field))).collect();
    changes.push(delete_entries(shard, 0, u64::MAX - 1));
    changes.extend(tombstone.map(|Tombstone { replica, epoch, applied: (index, term) }| {
        put_field(shard, Field::Tombstone, |writer| writer.u64(replica.0).u64(epoch.0).u64(index).u64(term))
    }));
    changes
}

/// The records that a replica reads after a restart.
#[derive(Debug)]
pub struct Stored {
    pub(super) replica: ReplicaId,
    pub(super) hard: HardState,
    pub(super) base: (u64, u64),
    pub(super) applied: (u64, u64),
    pub(super) config: Config,
    pub(super) entries: Vec<Entry>,
}

impl Stored {
    /// The id of the replica.
    pub fn replica(&self) -> ReplicaId {
        self.replica
    }

    /// The index up to which the effects of the log are on disk.
    pub fn applied(&self) -> u64 {
        self.applied.0
    }

    /// The configuration as of the last applied entry.
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Whether the log has a change of the configuration that is not applied yet. It may still be committed.
    pub fn has_unapplied_change(&self) -> bool {
        self.entries.iter().any(|entry| entry.index > self.applied.0 && LogEntry::content(entry).0)
    }
}

/// Reads the records of one shard.
struct Records<'a> {
    disk: &'a dyn Reads,
    shard: ShardId,
}

impl Records<'_> {
    fn damaged(&self, record: impl fmt::Display, what: impl fmt::Display) -> RestoreError {
        RestoreError::Damaged { shard: self.shard, record: record.to_string(), what: what.to_string() }
    }

    fn field<T>(
        &self,
        field: Field,
        read: impl FnOnce(&mut Reader<'_>) -> Result<T, FormatError>,
    ) -> Result<Option<T>, RestoreError> {
        let key = field_key(self.shard, field);
        let Some(value) = self.disk.get(disk_tables::REPLICA, &key)? else { return Ok(None) };
        let parsed = open(disk_tables::REPLICA, &key, &value).and_then(|mut reader| {
            let parsed = read(&mut reader)?;
            reader.end()?;
            Ok(parsed)
        });
        parsed.map(Some).map_err(|error| self.damaged(format_args!("{field:?}"), error.0))
    }

    fn entry(&self, index: u64, value: &[u8], codec: &dyn LogCodec) -> Result<Entry, RestoreError> {
        let wrong = |error: FormatError| self.damaged(format_args!("log {index}"), error.0);
        let mut reader = open(disk_tables::LOG, &log_key(self.shard, index), value).map_err(wrong)?;
        let term = read_number(&mut reader).map_err(wrong)?;
        let is_change = reader.u8().map_err(wrong)? == 1;
        let stub = reader.rest();
        let bytes = if is_change || stub.is_empty() {
            stub.to_vec()
        } else {
            let filled = codec.decode(index, stub, self.disk);
            let wrong = |error| match error {
                CommandReadError::Disk(error) => RestoreError::Disk(error),
                CommandReadError::Damaged(what) => self.damaged(format_args!("log {index}"), what),
                CommandReadError::Newer(what) => RestoreError::Newer(what),
            };
            filled.map_err(wrong)?.into()
        };
        Ok(LogEntry { term, is_change, bytes }.into_raft(index))
    }

    fn entries(&self, base: (u64, u64), codec: &dyn LogCodec) -> Result<Vec<Entry>, RestoreError> {
        let (mut entries, mut next, mut term) = (Vec::<Entry>::new(), base.0 + 1, base.1);
        loop {
            let (from, to) = (log_key(self.shard, next), log_key(self.shard, u64::MAX));
            let records = self.disk.scan(disk_tables::LOG, &from..&to, SCAN_RECORDS)?;
            for (key, value) in &records {
                if *key != log_key(self.shard, next) {
                    return Err(self.damaged(format_args!("log {next}"), "it is missing"));
                }
                let entry = self.entry(next, value, codec)?;
                if entry.term < term {
                    return Err(self.damaged(format_args!("log {next}"), "its term decreases"));
                }
                (term, next) = (entry.term, next + 1);
                entries.push(entry);
            }
            if records.len() < SCAN_RECORDS {
                return Ok(entries);
            }
        }
    }

    fn position(&self, field: Field) -> Result<(u64, u64), RestoreError> {
        let read = |reader: &mut Reader<'_>| Ok((read_number(reader)?, read_number(reader)?));
        Ok(self.field(field, read)?.unwrap_or_default())
    }
}

fn read_number(reader: &mut Reader<'_>) -> Result<u64, FormatError> {
    let number = reader.u64()?;
    if number > NUMBER_MAX { Err(FormatError("a number is out of range")) } else { Ok(number) }
}

/// Reads all records of a replica. Returns `None` if there is no replica.
pub(super) fn read(
    disk: &dyn Reads,
    shard: ShardId,
    codec: &dyn LogCodec,
) -> Result<Option<Stored>, RestoreError> {
    let records = Records { disk, shard };
    if records.quarantine()? != QuarantineRecord::Missing {
        return Err(records.damaged("Quarantine", "the replica is in quarantine"));
    }
    let Some(replica) = records.field(Field::Identity, |reader| reader.u64().map(ReplicaId))? else {
        return Ok(None);
    };
    let hard = |reader: &mut Reader<'_>| {
        let (term, vote) = (read_number(reader)?, reader.u64()?);
        Ok(HardState { term, vote, commit: read_number(reader)? })
    };
    let mut hard = records.field(Field::Hard, hard)?.unwrap_or_default();
    let (base, applied) = (records.position(Field::Base)?, records.position(Field::Applied)?);
    // The commit index is stored only with a new term, vote or configuration, so the applied index may be greater.
    hard.commit = hard.commit.max(applied.0);
    let config = records.field(Field::Config, Config::read)?.unwrap_or_default();
    let entries = records.entries(base, codec)?;
    let stored = Stored { replica, hard, base, applied, config, entries };
    stored.check().map_err(|what| RestoreError::Inconsistent { shard, what })?;
    Ok(Some(stored))
}

impl Stored {
    fn check(&self) -> Result<(), &'static str> {
        let last = self.base.0 + self.entries.len() as u64;
        let commit = self.hard.commit.max(self.base.0);
        if self.replica == ReplicaId(0) {
            return Err("the replica has no id");
        }
        if self.applied.0 < self.base.0 || commit > last {
            return Err("the last index, the commit index and the applied index contradict each other");
        }
        if self.applied.0 > 0 && self.hard.term == 0 {
            return Err("there are applied entries but no term");
        }
        if (self.base.0 > 0) != self.config.member(self.replica).is_some() {
            return Err("the replica is not in its own configuration");
        }
        Ok(())
    }
}

/// Checks that a replica's applied index, truncation point, id and log are consistent with each other.
pub(super) fn check_positions(disk: &dyn Reads, shard: ShardId) -> Result<(), RestoreError> {
    let records = Records { disk, shard };
    let (base, applied) = (records.position(Field::Base)?, records.position(Field::Applied)?);
    let what = if applied.0 < base.0 {
        "the log is truncated beyond the last applied entry"
    } else if applied.0 > 0 && records.field(Field::Identity, |reader| reader.u64())?.is_none() {
        "there are applied entries but no replica"
    } else if !disk.scan(disk_tables::LOG, &log_key(shard, 0)..&log_key(shard, base.0 + 1), 1)?.is_empty() {
        "a truncated entry is still on the disk"
    } else {
        return Ok(());
    };
    Err(RestoreError::Inconsistent { shard, what })
}

/// Reads a shard's log position and configuration from a snapshot of the disk.
pub(super) fn read_meta(disk: &dyn Reads, shard: ShardId) -> Result<Option<SnapshotMeta>, RestoreError> {
    let records = Records { disk, shard };
    let (index, term) = records.position(Field::Applied)?;
    let config = records.field(Field::Config, Config::read)?;
    Ok(config.filter(|_| index > 0).map(|config| SnapshotMeta { index, term, config }))
}

/// The tombstone of the last destroyed replica of a shard.
pub(super) fn read_tombstone(disk: &dyn Reads, shard: ShardId) -> Result<Option<Tombstone>, RestoreError> {
    let read = |reader: &mut Reader<'_>| {
        let (replica, epoch) = (ReplicaId(reader.u64()?), Epoch(reader.u64()?));
        Ok(Tombstone { replica, epoch, applied: (reader.u64()?, reader.u64()?) })
    };
    Records { disk, shard }.field(Field::Tombstone, read)
}
