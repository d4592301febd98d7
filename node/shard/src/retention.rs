//! Finds idempotency records and dead letters whose retention has expired.

use bytes::Bytes;
use gritmesh_runtime::{Reads, Token};

use crate::command::{Command, EXPIRED_RECORDS_MAX};
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::keys;
use crate::page::{ReadLimits, read_page};
use crate::rows::{DeadLetterRow, IdempotencyRow};

/// The key at which a scan continues; `None` at the end.
type NextKey = Option<Vec<u8>>;

/// Finds idempotency records older than `before_unix_ms` in a range of tokens. The function scans the next
/// `limit` rows, starting at a key: at most [`EXPIRED_RECORDS_MAX`] rows, and fewer if they are large.
/// Returns three values: the keys of old records for [`Command::ExpireIdempotencyRecords`], the key to
/// continue from (`None` at the end), and the number of scanned rows.
///
/// A leader scans all its records with this function, slowly and repeatedly. It must propose the deletion
/// before it handles any other event, so that no idempotency key is used again between the scan and the
/// proposal.
///
/// # Errors
/// If the disk cannot be read.
pub fn expired_idempotency_records(
    reads: &dyn Reads,
    tokens: (Token, Token),
    from: Option<&[u8]>,
    before_unix_ms: u64,
    limit: usize,
    limits: &ReadLimits,
) -> Result<(Vec<Bytes>, NextKey, usize), ShardStateError> {
    let range = keys::token_range(tokens.0, tokens.1);
    let rows = from.unwrap_or(&range.start)..&range.end[..];
    let (rows, next) =
        read_page(reads, disk_tables::IDEMPOTENCY_RECORD, rows, limit.clamp(1, EXPIRED_RECORDS_MAX), limits)?;
    let is_old = |row: &[u8]| IdempotencyRow::time_of(row).is_none_or(|time| time < before_unix_ms);
    let scanned = rows.len();
    let old = rows.into_iter().filter(|(_, row)| is_old(row)).map(|(key, _)| key.into());
    Ok((old.collect(), next, scanned))
}

/// The time of the newest answer among the first rows of a range of tokens, at most one page of them. `None` if there
/// is no answer. The rows are in no order of time, so the result is near the newest of all answers.
///
/// # Errors
/// If the disk cannot be read.
pub fn recent_answer_time(
    reads: &dyn Reads,
    tokens: (Token, Token),
    limits: &ReadLimits,
) -> Result<Option<u64>, ShardStateError> {
    let range = keys::token_range(tokens.0, tokens.1);
    let rows = &range.start[..]..&range.end[..];
    let (rows, _) = read_page(reads, disk_tables::IDEMPOTENCY_RECORD, rows, EXPIRED_RECORDS_MAX, limits)?;
    Ok(rows.iter().filter_map(|(_, row)| IdempotencyRow::time_of(row)).max())
}

/// Finds dead letters that were made before `before_unix_ms`, in a range of tokens. The function scans the next `limit`
/// rows, starting at a key, and fewer if they are large. Returns the commands that delete the old letters, and the key
/// to continue from, or `None` at the end.
///
/// Letters from outside are in another table. The leader of a shard has them in memory, see
/// [`Reminders::expired_letters`](crate::Reminders::expired_letters).
///
/// # Errors
/// If the disk cannot be read.
pub fn expired_dead_letters(
    reads: &dyn Reads,
    tokens: (Token, Token),
    from: Option<&[u8]>,
    before_unix_ms: u64,
    limit: usize,
    limits: &ReadLimits,
) -> Result<(Vec<Command>, NextKey), ShardStateError> {
    let range = keys::token_range(tokens.0, tokens.1);
    let rows = from.unwrap_or(&range.start)..&range.end[..];
    let (rows, next) = read_page(reads, disk_tables::DEAD_LETTER, rows, limit.max(1), limits)?;
    // A letter that this release cannot read stays. It must not prevent the deletion of the letters after it.
    let deletion = |(key, row): (Vec<u8>, Vec<u8>)| {
        let letter = DeadLetterRow::decode(row).ok()?;
        let (receiver, sender, sequence) = keys::read_dead_letter(&key.into()).ok()?;
        let deletion = Command::DropDeadLetter { receiver, sender, sequence };
        (letter.time_unix_ms < before_unix_ms).then_some(deletion)
    };
    Ok((rows.into_iter().filter_map(deletion).collect(), next))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    use gritmesh_actor::{Draft, InvocationSource};
    use gritmesh_runtime::{Change, Failure, FailureCode};
    use gritmesh_testkit::MemoryDisk;

    use super::*;
    use crate::ActorKey;
    use crate::scenario::{ALL, Shard, on_commit};

    const LIMITS: ReadLimits = ReadLimits::PRODUCTION;

    fn tables(answers: u64, bytes: usize) -> MemoryDisk {
        let actor = ActorKey::of(&"t/a".parse().expect("an address"));
        let tables = MemoryDisk::default();
        let mut rows = Vec::new();
        for time_unix_ms in 0..answers {
            let suffix = keys::idempotency_suffix(&time_unix_ms.to_be_bytes());
            let row = IdempotencyRow { time_unix_ms, request: None, answer: Ok(vec![0; bytes]) };
            rows.push(Change::put(disk_tables::IDEMPOTENCY_RECORD, actor.with(&suffix), row.encode()));
        }
        tables.apply(&rows);
        tables
    }

    #[test]
    fn a_scan_finds_every_old_record_once() {
        let tables = tables(1_000, 10);
        let (mut found, mut from, mut looks) = (Vec::new(), None, 0);
        loop {
            let (old, next, _) =
                expired_idempotency_records(&tables, ALL, from.as_deref(), 700, 256, &LIMITS).unwrap();
            assert!(old.len() <= 256);
            found.extend(old);
            looks += 1;
            from = next;
            if from.is_none() {
                break;
            }
        }
        assert_eq!((found.len(), looks), (700, 4));
        found.dedup();
        assert_eq!(found.len(), 700);
    }

    #[test]
    fn a_page_of_large_records_ends_early() {
        let tables = tables(100, 100 * 1024);
        let (old, next, _) =
            expired_idempotency_records(&tables, ALL, None, 1_000, EXPIRED_RECORDS_MAX, &LIMITS).unwrap();
        assert_eq!(old.len(), LIMITS.rows_at_first);
        assert!(next.is_some());
    }

    #[test]
    fn old_letters_are_deleted_and_unreadable_ones_stay() {
        let mut shard = Shard::new();
        let mut history = shard.open("t/a");
        for sequence in 1..=20 {
            shard.node.now.store(sequence, Ordering::Relaxed);
            let (from, id) = ("t/b".parse().unwrap(), [1; 32]);
            let origin = InvocationSource::Message {
                from,
                sequence,
                id,
                refusals: 0,
                held_from: 1,
                log_index: 0,
                arguments: None,
            };
            let dead_letter = Some(Failure::new(FailureCode::ActorError, "no"));
            history.commit(Some(Draft { dead_letter, ..Draft::new("pay".into(), origin) }), on_commit().0);
            shard.commit_proposals();
        }
        let [receiver, sender] = ["t/a", "t/b"].map(|text| ActorKey::of(&text.parse().unwrap()));
        let unreadable =
            Change::put(disk_tables::DEAD_LETTER, keys::dead_letter(&receiver, &sender, 5), [99_u8]);
        shard.replica.tables.apply(&[unreadable]);
        let (mut from, mut looks) = (None, 0);
        loop {
            let tables = Arc::clone(&shard.replica.tables);
            let (commands, next) =
                expired_dead_letters(&*tables, ALL, from.as_deref(), 12, 8, &LIMITS).unwrap();
            if !commands.is_empty() {
                shard.replica.commit(&commands);
            }
            looks += 1;
            from = next;
            if from.is_none() {
                break;
            }
        }
        let left = shard.replica.tables.rows_of(disk_tables::DEAD_LETTER);
        assert_eq!((left, looks), (10, 3), "letters 5 and 12 to 20");
    }
}
