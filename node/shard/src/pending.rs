//! Reads a shard's backlog for its new leader: unacknowledged messages, and reminders that are set.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use gritmesh_runtime::{Reads, Token};
use gritmesh_store::{Message, ObjectId, ObjectKind, blob_of};

use crate::command::{OutboxEntry, ReminderEntry};
use crate::delivery::{PairName, PendingMessage};
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::keys::{self, ActorKey};
use crate::outside::without_arguments;
use crate::page::{ReadLimits, bytes_of, read_page};
use crate::reminders::PendingReminder;
use crate::rows::{OutboxRow, ReminderRow};

/// A pair with its first and last pending sequence number.
pub type Backlog = (PairName, RangeInclusive<u64>);

/// Reads the next sender-receiver pairs with unacknowledged messages in a range of tokens, starting at a key. Returns
/// about `limit` pairs, fewer if rows are large, and the key to continue from, or `None` at the end. A pair's sequence
/// numbers have no gaps, so the function needs only the first and the last row of a long backlog.
///
/// # Errors
/// If the disk cannot be read, or a key is damaged.
pub fn pending_pairs(
    reads: &dyn Reads,
    tokens: (Token, Token),
    from: Option<&[u8]>,
    limit: usize,
    limits: &ReadLimits,
) -> Result<(Vec<Backlog>, Option<Vec<u8>>), ShardStateError> {
    let range = keys::token_range(tokens.0, tokens.1);
    let mut from = from.map_or(range.start, <[u8]>::to_vec);
    let (mut at_once, mut bytes, mut found) = (limits.rows_at_first, 0, Vec::new());
    loop {
        let rows = reads.scan(disk_tables::OUTBOX, &from[..]..&range.end[..], at_once)?;
        let (is_end, begun) = (rows.len() < at_once, found.len());
        bytes += bytes_of(&rows);
        for (key, _) in rows {
            let (sender, receiver, sequence) = keys::read_outbox(&key.into())?;
            match found.last_mut() {
                Some(Pending { sender: from, receiver: to, last, .. })
                    if *from == sender && *to == receiver =>
                {
                    *last = sequence;
                }
                _ => found.push(Pending { sender, receiver, first: sequence, last: sequence }),
            }
        }
        let Some(pending) = found.last_mut().filter(|_| !is_end) else {
            return Ok((named(found)?, None));
        };
        pending.last = last_pending(pending, reads)?;
        (_, from) = keys::outbox_pair(&pending.sender, &pending.receiver);
        if found.len() >= limit || bytes >= limits.portion_bytes {
            return Ok((named(found)?, Some(from)));
        }
        let are_single = found.len() - begun == at_once;
        at_once = if are_single { (2 * at_once).min(limits.pairs_at_once) } else { limits.rows_at_first };
    }
}

/// The pending messages of one pair.
struct Pending {
    sender: ActorKey,
    receiver: ActorKey,
    first: u64,
    last: u64,
}

fn named(found: Vec<Pending>) -> Result<Vec<Backlog>, ShardStateError> {
    let name = |pending: Pending| {
        let pair = PairName { sender: pending.sender.address()?, receiver: pending.receiver.address()? };
        Ok((pair, pending.first..=pending.last))
    };
    found.into_iter().map(name).collect()
}

/// Finds the last pending sequence number by exponential and then binary search.
fn last_pending(pending: &Pending, reads: &dyn Reads) -> Result<u64, ShardStateError> {
    let is_there = |sequence| {
        let key = keys::outbox(&pending.sender, &pending.receiver, sequence);
        Ok::<_, ShardStateError>(reads.get(disk_tables::OUTBOX, &key)?.is_some())
    };
    let (mut last, mut step) = (pending.last, 1_u64);
    while last.checked_add(step).map_or(Ok(false), is_there)? {
        last += step;
        step *= 2;
    }
    while step > 1 {
        step /= 2;
        if last.checked_add(step).map_or(Ok(false), is_there)? {
            last += step;
        }
    }
    Ok(last)
}

/// The sequence number of a pair's first unacknowledged message.
///
/// # Errors
/// If the disk cannot be read, or a key is damaged.
pub fn first_pending(
    sender: &ActorKey,
    receiver: &ActorKey,
    reads: &dyn Reads,
) -> Result<Option<u64>, ShardStateError> {
    let (from, to) = keys::outbox_pair(sender, receiver);
    let rows = reads.scan(disk_tables::OUTBOX, &from[..]..&to[..], 1)?;
    let sequence =
        |(key, _): (Vec<u8>, Vec<u8>)| keys::read_outbox(&key.into()).map(|(_, _, sequence)| sequence);
    rows.into_iter().next().map(sequence).transpose()
}

/// Reads unacknowledged messages of one pair, starting at a sequence number. Returns at most `limit` messages, fewer
/// if they are large, but at least one if any exists.
///
/// # Errors
/// If the disk cannot be read, or a row is damaged.
pub fn pending_of_pair(
    sender: &ActorKey,
    receiver: &ActorKey,
    from_sequence: u64,
    limit: usize,
    reads: &dyn Reads,
    limits: &ReadLimits,
) -> Result<Vec<PendingMessage>, ShardStateError> {
    let from = keys::outbox(sender, receiver, from_sequence);
    let (_, to) = keys::outbox_pair(sender, receiver);
    let (rows, _) = read_page(reads, disk_tables::OUTBOX, &from[..]..&to[..], limit, limits)?;
    let read = |(key, row): (Vec<u8>, Vec<u8>)| {
        let (sender, receiver, sequence) = keys::read_outbox(&key.into())?;
        OutboxEntry { receiver, sequence, row: row.into() }.pending(&sender, false)
    };
    rows.into_iter().map(read).collect()
}

/// Reads the next reminders in a range of tokens, starting at a key. Returns at most `limit` reminders and the key
/// to continue from, or `None` at the end.
///
/// # Errors
/// If the disk cannot be read, or a row is damaged.
pub fn pending_reminders(
    reads: &dyn Reads,
    tokens: (Token, Token),
    from: Option<&[u8]>,
    limit: usize,
    limits: &ReadLimits,
) -> Result<(Vec<PendingReminder>, Option<Vec<u8>>), ShardStateError> {
    let range = keys::token_range(tokens.0, tokens.1);
    let rows = from.unwrap_or(&range.start)..&range.end[..];
    let (rows, next) = read_page(reads, disk_tables::REMINDER, rows, limit, limits)?;
    let read = |(key, row): (Vec<u8>, Vec<u8>)| {
        let (actor, name) = ActorKey::split(&key.into())?;
        reminder(&actor, &name, row.into())
    };
    Ok((rows.into_iter().map(read).collect::<Result<_, _>>()?, next))
}

impl OutboxEntry {
    /// Converts the outbox row into a message for delivery. `is_own` says that this process made the row
    /// itself. The message is then known to match its id, and is not hashed again.
    ///
    /// # Errors
    /// If the row is damaged.
    pub fn pending(&self, sender: &ActorKey, is_own: bool) -> Result<PendingMessage, ShardStateError> {
        let row = OutboxRow::decode(self.row.clone())?;
        if !is_own && ObjectId::of(ObjectKind::Message, &row.message) != row.id {
            return Err(ShardStateError::Damaged { token: sender.token(), id: row.id, missing: false });
        }
        let message = Message::view(&row.message)?;
        let arguments: &[u8] = match (message.content_blob(), &row.content) {
            (None, _) => message.content(),
            // The message's id covers only the id of long arguments.
            (Some(id), Some(content)) if !is_own && blob_of(content).0 != id => {
                return Err(ShardStateError::Damaged { token: sender.token(), id, missing: false });
            }
            (Some(_), Some(content)) => content,
            (Some(_), None) => return Err(ShardStateError::Malformed { what: "a message of the outbox" }),
        };
        Ok(PendingMessage {
            sender: sender.address()?,
            receiver: self.receiver.address()?,
            sequence: self.sequence,
            id: *row.id.as_bytes(),
            method: message.method().into(),
            arguments: arguments.into(),
        })
    }
}

impl ReminderEntry {
    /// The reminder, if it is set.
    ///
    /// # Errors
    /// If the row is damaged.
    pub fn pending(&self, actor: &ActorKey) -> Result<Option<PendingReminder>, ShardStateError> {
        self.row.clone().map(|row| reminder(actor, &self.name, row)).transpose()
    }

    /// The reminder's name.
    ///
    /// # Errors
    /// If it is not valid UTF-8.
    pub fn name_text(&self) -> Result<Arc<str>, ShardStateError> {
        text(&self.name)
    }
}

fn reminder(actor: &ActorKey, name: &Bytes, row: Bytes) -> Result<PendingReminder, ShardStateError> {
    let mut row = without_arguments(ReminderRow::decode(row)?, name)?;
    // The arguments are copied, because a slice would keep the whole log entry in memory.
    row.arguments = Bytes::copy_from_slice(&row.arguments);
    Ok(PendingReminder { actor: actor.address()?, name: text(name)?, row })
}

fn text(bytes: &Bytes) -> Result<Arc<str>, ShardStateError> {
    let text = std::str::from_utf8(bytes)
        .map_err(|_| ShardStateError::Malformed { what: "the name of a reminder" })?;
    Ok(text.into())
}

#[cfg(test)]
mod tests {
    use gritmesh_runtime::Change;
    use gritmesh_testkit::MemoryDisk;

    use super::*;
    use crate::scenario::ALL;

    fn address(id: &str) -> ActorKey {
        ActorKey::of(&format!("t/{id}").parse().expect("an address"))
    }

    fn fill(tables: &MemoryDisk, sender: &str, receiver: &str, sequences: RangeInclusive<u64>) {
        let row = |sequence| {
            let key = keys::outbox(&address(sender), &address(receiver), sequence);
            Change::put(disk_tables::OUTBOX, key, vec![0; 100])
        };
        tables.apply(&sequences.map(row).collect::<Vec<_>>());
    }

    fn read(tables: &MemoryDisk, limit: usize) -> (Vec<Backlog>, usize) {
        let (mut found, mut from, mut looks) = (Vec::new(), None, 0);
        loop {
            let (pairs, next) =
                pending_pairs(tables, ALL, from.as_deref(), limit, &ReadLimits::PRODUCTION).unwrap();
            found.extend(pairs);
            looks += 1;
            from = next;
            if from.is_none() {
                return (found, looks);
            }
        }
    }

    #[test]
    fn every_pair_is_found_with_all_pending_messages() {
        let tables = MemoryDisk::default();
        assert_eq!(read(&tables, 10).0, []);
        let lengths = [1, 7, 8, 9, 16, 31, 32, 33, 1_000, 12_345];
        let mut expected = Vec::new();
        for (number, length) in lengths.into_iter().enumerate() {
            for receiver in 0..3 {
                let (sender, receiver) = (format!("s{number}"), format!("r{receiver}"));
                fill(&tables, &sender, &receiver, 5..=length + 4);
                let (sender, receiver) = (address(&sender), address(&receiver));
                let pair =
                    PairName { sender: sender.address().unwrap(), receiver: receiver.address().unwrap() };
                expected.push((keys::outbox(&sender, &receiver, 0), (pair, 5..=length + 4)));
            }
        }
        expected.sort_by(|(one, _), (other, _)| one.cmp(other));
        let expected: Vec<Backlog> = expected.into_iter().map(|(_, backlog)| backlog).collect();
        for limit in [1, 3, 1_000] {
            assert_eq!(read(&tables, limit).0, expected, "{limit}");
        }
    }

    #[test]
    fn many_pairs_are_read_in_pages() {
        let tables = MemoryDisk::default();
        for number in 0..3_000 {
            fill(&tables, &format!("s{number}"), "r", 1..=1);
        }
        let (found, looks) = read(&tables, 500);
        assert_eq!(found.len(), 3_000);
        assert!((4..=6).contains(&looks), "{looks}");
    }

    #[test]
    fn the_highest_sequence_numbers_do_not_overflow() {
        let tables = MemoryDisk::default();
        fill(&tables, "s", "r", u64::MAX - 20..=u64::MAX - 1);
        assert_eq!(read(&tables, 10).0[0].1, u64::MAX - 20..=u64::MAX - 1);
    }
}
