//! Lists a shard's actors for operators: those with a state, paused ones, and those with dead letters.

use std::ops::Range;

use gritmesh_runtime::{ActorAddress, Reads, Token};

use crate::dead_letter::StoredDeadLetter;
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::keys::{self, ActorKey};
use crate::page::{ReadLimits, read_page};
use crate::rows::{DeadLetterRow, HeadRow, PausedRow};

/// The rows of one page, and the key to continue from, or `None` at the end.
pub type RowPage<T> = (Vec<T>, Option<Vec<u8>>);

/// The maximum number of rows on a page. They are read in about a millisecond.
const PAGE_ROWS: usize = 500;

/// Lists the durable actors that have a head in a range of tokens, in key order. This includes deleted actors
/// until they are purged. Starts after the actor `after` and returns at most `limit` actors.
///
/// # Errors
/// If the disk cannot be read, or a row is damaged.
pub fn stored_actors(
    reads: &dyn Reads,
    tokens: (Token, Token),
    after: Option<&ActorKey>,
    limit: usize,
) -> Result<Vec<(ActorKey, ActorAddress, HeadRow)>, ShardStateError> {
    let range = keys::token_range(tokens.0, tokens.1);
    // No actor's key is a prefix of another, so this key plus a zero byte sorts before the next actor.
    let behind = after.map(|after| after.with(&[0])).filter(|behind| *behind > range.start);
    let from = behind.unwrap_or(range.start);
    if from >= range.end {
        return Ok(Vec::new());
    }
    let rows = reads.scan(disk_tables::HEAD, &from..&range.end, limit)?;
    let read = |(key, row): (Vec<u8>, Vec<u8>)| {
        let key = ActorKey::read(key.into())?;
        let address = key.address()?;
        Ok((key, address, HeadRow::decode(row)?))
    };
    rows.into_iter().map(read).collect()
}

/// Lists at most `limit` paused actors of a range of tokens.
///
/// # Errors
/// If the disk cannot be read, or a row is damaged.
pub fn paused_actors(
    reads: &dyn Reads,
    tokens: (Token, Token),
    limit: usize,
) -> Result<Vec<(ActorAddress, PausedRow)>, ShardStateError> {
    let range = keys::token_range(tokens.0, tokens.1);
    let rows = reads.scan(disk_tables::PAUSED, &range.start..&range.end, limit)?;
    rows.into_iter().map(read_paused).collect()
}

/// The dead letter of a message from another actor, with the arguments if the letter has them.
///
/// # Errors
/// [`ShardStateError::NotFound`] if there is none, or an error of the disk.
pub fn letter_from_actor(
    reads: &dyn Reads,
    receiver: &ActorAddress,
    sender: &ActorAddress,
    sequence: u64,
) -> Result<StoredDeadLetter, ShardStateError> {
    let key = keys::dead_letter(&ActorKey::of(receiver), &ActorKey::of(sender), sequence);
    let row = reads.get(disk_tables::DEAD_LETTER, &key)?.ok_or(ShardStateError::NotFound)?;
    let (receiver, sender, row) = (receiver.clone(), Some(sender.clone()), DeadLetterRow::decode(row)?);
    Ok(StoredDeadLetter { receiver, sender, sequence, row })
}

/// Lists at most `limit` dead letters of the actors in a token range. Dead letters of messages from outside are
/// left out. The shard's leader has them in memory, see [`Reminders::dead_letters`](crate::Reminders::dead_letters).
///
/// # Errors
/// If the disk cannot be read, or a row is damaged.
pub fn all_dead_letters(
    reads: &dyn Reads,
    tokens: (Token, Token),
    limit: usize,
) -> Result<Vec<StoredDeadLetter>, ShardStateError> {
    read_dead_letters(reads, keys::token_range(tokens.0, tokens.1), limit)
}

pub(super) fn read_dead_letters(
    reads: &dyn Reads,
    keys: Range<Vec<u8>>,
    limit: usize,
) -> Result<Vec<StoredDeadLetter>, ShardStateError> {
    let Range { start: mut from, end: to } = keys;
    let mut letters = Vec::new();
    loop {
        // The arguments of all letters together may not fit into the memory, so they are dropped after each page.
        let (page, next) = read_letters(reads, &from..&to, limit - letters.len())?;
        letters.extend(page);
        match next {
            Some(next) if letters.len() < limit => from = next,
            _ => return Ok(letters),
        }
    }
}

fn read_letters(
    reads: &dyn Reads,
    keys: Range<&[u8]>,
    limit: usize,
) -> Result<RowPage<StoredDeadLetter>, ShardStateError> {
    let (rows, next) = read_page(reads, disk_tables::DEAD_LETTER, keys, limit, &ReadLimits::PRODUCTION)?;
    let read = |(key, row): (Vec<u8>, Vec<u8>)| {
        let (receiver, sender, sequence) = keys::read_dead_letter(&key.into())?;
        let (receiver, sender) = (receiver.address()?, Some(sender.address()?));
        let row = DeadLetterRow { arguments: None, ..DeadLetterRow::decode(row)? };
        Ok(StoredDeadLetter { receiver, sender, sequence, row })
    };
    Ok((rows.into_iter().map(read).collect::<Result<_, ShardStateError>>()?, next))
}

/// A page of the dead letters that [`all_dead_letters`] lists, starting at a key.
///
/// # Errors
/// If the disk cannot be read, or a row is damaged.
pub fn dead_letters_page(
    reads: &dyn Reads,
    tokens: (Token, Token),
    from: Option<&[u8]>,
) -> Result<RowPage<StoredDeadLetter>, ShardStateError> {
    let range = keys::token_range(tokens.0, tokens.1);
    read_letters(reads, from.unwrap_or(&range.start)..&range.end[..], PAGE_ROWS)
}

/// A page of the actors that [`paused_actors`] lists, starting at a key.
///
/// # Errors
/// If the disk cannot be read, or a row is damaged.
pub fn paused_page(
    reads: &dyn Reads,
    tokens: (Token, Token),
    from: Option<&[u8]>,
) -> Result<RowPage<(ActorAddress, PausedRow)>, ShardStateError> {
    let range = keys::token_range(tokens.0, tokens.1);
    let keys = from.unwrap_or(&range.start)..&range.end[..];
    let (rows, next) = read_page(reads, disk_tables::PAUSED, keys, PAGE_ROWS, &ReadLimits::PRODUCTION)?;
    Ok((rows.into_iter().map(read_paused).collect::<Result<_, _>>()?, next))
}

fn read_paused((key, row): (Vec<u8>, Vec<u8>)) -> Result<(ActorAddress, PausedRow), ShardStateError> {
    Ok((ActorKey::read(key.into())?.address()?, PausedRow::decode(row)?))
}
