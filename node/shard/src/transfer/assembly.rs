//! The replica's side of a transfer: requests chunks and checks them.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use gritmesh_runtime::{Change, Reads, Table, Token};
use gritmesh_store::ObjectId;

use super::chunk::{Chunk, Item, ROW_TABLES, check_row};
use super::incoming::{IncomingActor, UNREQUESTED, on_this_disk};
use super::leftovers::Leftovers;
use super::limits::{HEADS_BYTES_MAX, TransferLimits, WINDOW_HEADS_MAX};
use super::request::{Cursor, KnownHistory, NextPack, TransferRequest, is_within};
use super::row_replacement::RowReplacement;
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::keys::{self, ActorKey};
use crate::level::{FIRST_LEVEL, FORMAT_LEVEL, check_level};
use crate::purge_record::PurgeRecord;
use crate::rows::HeadRow;
use crate::state::read_head;

/// A shard's state, assembled from the chunks of a transfer.
#[derive(Debug)]
pub struct SnapshotAssembly {
    tokens: (Token, Token),
    limits: TransferLimits,
    /// The position from which the transfer continues; `None` when it is complete.
    cursor: Option<Cursor>,
    /// The actor whose packs are arriving.
    current: Option<IncomingActor>,
    /// The received heads, each followed by the changes of objects that must be written together with it.
    /// `heads_bytes` is their size.
    heads: Vec<Change>,
    heads_bytes: usize,
    rows: RowReplacement,
    /// Whether the transfer began with an earlier snapshot and was then restarted.
    is_restarted: bool,
    /// The table and key of the last row. Rows must arrive in order and without duplicates.
    last: Option<(usize, Bytes)>,
    /// The time of the newest received answer.
    newest_answer_ms: Option<u64>,
    /// The heads of actors whose packs were all received before a restart of the transfer. For these actors,
    /// the replica requests only newer steps.
    complete_heads: BTreeMap<Vec<u8>, KnownHistory>,
    /// The last request listed the replica's heads up to this key, exclusive. `Some(None)` if that request
    /// listed all remaining heads, `None` if there was no request yet.
    window_end: Option<Option<Vec<u8>>>,
    /// The shard's format level, and the highest one that this release supports.
    level: u8,
    supported_level: u8,
    /// The search for objects of purged actors. `None` if the shard has purged no actor.
    leftovers: Option<Leftovers>,
}

impl SnapshotAssembly {
    /// Starts the transfer of a range of tokens, both ends included.
    pub fn new(tokens: (Token, Token), limits: TransferLimits) -> Self {
        Self {
            tokens,
            limits,
            cursor: Some(Cursor::first(tokens)),
            current: None,
            heads: Vec::new(),
            heads_bytes: 0,
            rows: RowReplacement::new(tokens),
            is_restarted: false,
            last: None,
            newest_answer_ms: None,
            complete_heads: BTreeMap::new(),
            window_end: None,
            level: FIRST_LEVEL,
            supported_level: FORMAT_LEVEL,
            leftovers: None,
        }
    }

    /// Sets the highest format level that the replica accepts. The default is [`FORMAT_LEVEL`].
    #[must_use]
    pub const fn supporting(mut self, level: u8) -> Self {
        self.supported_level = level;
        self
    }

    /// Restarts with a newer snapshot of the same shard. Packs that have been received are not requested again.
    pub fn restart(mut self) -> Self {
        let unfinished = self.current.take().map(|current| current.actor);
        let mut complete_heads = self.complete_heads;
        let mut last = Vec::new();
        for row in self.heads {
            match row {
                Change::Put { table: disk_tables::HEAD, key, value } => {
                    if unfinished.as_ref().is_none_or(|actor| actor.as_bytes() != key) {
                        let row = HeadRow::decode(value.to_vec());
                        let row = row.expect("the row was decoded when it arrived");
                        complete_heads.insert(key.clone(), KnownHistory::of(&row));
                    }
                    last = key;
                }
                // Any other change belongs to the objects of the actor `last`. It was held back for the final batch,
                // and the restart discards it. So that actor is not complete, and must be transferred again.
                _ => drop(complete_heads.remove(&last)),
            }
        }
        let new = Self::new(self.tokens, self.limits).supporting(self.supported_level);
        Self { complete_heads, is_restarted: true, ..new }
    }

    /// Restarts with an older snapshot, which a new leader may offer. That leader may lack the received heads, and
    /// would then search for them beyond the oldest step of a history. So the replica no longer lists them.
    pub fn restart_with_older(self) -> Self {
        Self { complete_heads: BTreeMap::new(), ..self.restart() }
    }

    /// Whether the replica must send a request before the leader can send more chunks: it has sent none yet,
    /// or the transfer has passed the actors that the last request covered.
    pub fn needs_request(&self) -> bool {
        match (&self.cursor, &self.window_end) {
            (None, _) => false,
            (Some(_), None) => true,
            (Some(cursor), Some(end)) => !is_within(cursor, end.as_deref()),
        }
    }

    /// The next request; `None` when the transfer is complete.
    ///
    /// # Errors
    /// If the local disk cannot be read.
    pub fn request(&mut self, reads: &dyn Reads) -> Result<Option<TransferRequest>, ShardStateError> {
        let Some(cursor) = &self.cursor else { return Ok(None) };
        let window_heads = self.limits.window_heads.min(WINDOW_HEADS_MAX);
        let range = keys::token_range(self.tokens.0, self.tokens.1);
        let from = match cursor {
            Cursor::Heads { from } => Some(from.as_slice()),
            Cursor::Packs { actor, .. } => Some(actor.as_bytes()),
            Cursor::Rows { .. } => None,
        };
        let rows = match from {
            Some(from) if from < range.end.as_slice() => {
                reads.scan(disk_tables::HEAD, from..&range.end, window_heads + 1)?
            }
            _ => Vec::new(),
        };
        let known = |(key, row): (Vec<u8>, Vec<u8>)| {
            Ok((ActorKey::read(key.into())?, KnownHistory::of(&HeadRow::decode(row)?)))
        };
        let heads: Result<BTreeMap<_, _>, ShardStateError> = rows.into_iter().map(known).collect();
        let mut heads = heads.map_err(on_this_disk)?;
        if let Some(from) = from {
            let bounds = (Bound::Included(from), Bound::Unbounded);
            for (key, known) in self.complete_heads.range::<[u8], _>(bounds).take(window_heads + 1) {
                heads.insert(ActorKey::read(key.clone().into())?, *known);
            }
        }
        let mut heads: Vec<_> = heads.into_iter().collect();
        let end = heads.get(window_heads).map(|(actor, _)| actor.as_bytes().to_vec());
        heads.truncate(window_heads);
        self.window_end = Some(end.clone());
        Ok(Some(TransferRequest { tokens: self.tokens, cursor: cursor.clone(), heads, end }))
    }

    /// The newest history of an actor for which this replica has all packs. `reads` is `None` if the disk is known to
    /// have no head of the actor.
    fn known(
        &self,
        actor: &ActorKey,
        reads: Option<&dyn Reads>,
    ) -> Result<Option<KnownHistory>, ShardStateError> {
        match (self.complete_heads.get(actor.as_bytes()), reads) {
            (Some(known), _) => Ok(Some(*known)),
            (None, Some(reads)) => {
                Ok(read_head(actor, reads).map_err(on_this_disk)?.map(|row| KnownHistory::of(&row)))
            }
            (None, None) => Ok(None),
        }
    }

    /// Checks a chunk. The returned changes are object rows, which must be written before those of
    /// [`Self::finish`].
    ///
    /// # Errors
    /// If any content of the chunk is invalid. The transfer cannot continue.
    pub fn take(&mut self, chunk: Chunk, reads: &dyn Reads) -> Result<Vec<Change>, ShardStateError> {
        // A new replica has none of the heads, and one read shows that for the whole chunk. A head outside of this
        // range is out of order, so the chunk is then refused.
        let has_heads = match chunk.head_keys() {
            Some(range) => !reads.scan(disk_tables::HEAD, &range.start..&range.end, 1)?.is_empty(),
            None => false,
        };
        let mut written = Vec::new();
        for item in chunk.items {
            match item {
                Item::Head { actor, row, is_new } => {
                    self.head(actor, (row, is_new), (reads, has_heads), &mut written)?;
                }
                Item::Pack(pack) => {
                    let current = self.current.as_mut().ok_or(UNREQUESTED)?;
                    current.pack(&pack, &self.limits, &mut written)?;
                }
                Item::Loose { id, occurrences, row } => {
                    let current = self.current.as_mut().ok_or(UNREQUESTED)?;
                    current.loose(&id, occurrences, &row, &mut written)?;
                }
                Item::Row { table, key, value } => {
                    self.end_packs(&mut written)?;
                    self.row(table, key, value)?;
                }
                Item::Level(level) => {
                    check_level(level, self.supported_level)?;
                    self.level = level;
                }
                Item::Purges(record) => self.purges(&record, reads)?,
            }
        }
        if !matches!(chunk.next, Some(Cursor::Packs { .. })) {
            self.end_packs(&mut written)?;
        }
        self.check_cursor(chunk.next.as_ref())?;
        if let Some(leftovers) = self.leftovers.as_mut().filter(|_| chunk.next.is_none()) {
            leftovers.handle_end(reads)?;
        }
        self.cursor = chunk.next;
        Ok(written)
    }

    /// The shard's format level.
    pub const fn level(&self) -> u8 {
        self.level
    }

    /// Whether the transfer is complete.
    pub const fn is_complete(&self) -> bool {
        self.cursor.is_none()
    }

    /// The time of the newest received answer, in Unix milliseconds; `None` if there are no answers.
    pub const fn newest_answer_ms(&self) -> Option<u64> {
        self.newest_answer_ms
    }

    /// Whether the transfer had a [restart](Self::restart). All rows are then sent again, and so are all objects of
    /// actors whose histories were cut in the meantime.
    pub const fn is_restarted(&self) -> bool {
        self.is_restarted
    }

    /// The size of the changes that [`Self::take_rows`] would return, in bytes.
    pub const fn row_bytes(&self) -> usize {
        self.rows.bytes()
    }

    /// Takes the received rows of all tables except Head and Object, as changes for one batch. They replace a range
    /// of the replica's own rows. The caller must write this batch before the batch of [`Self::finish`], before any
    /// batch after a [restart](Self::restart), and before the changes of any further log entry.
    pub fn take_rows(&mut self) -> Vec<Change> {
        self.rows.take()
    }

    /// The changes that replace all heads and the remaining rows, for one batch.
    ///
    /// # Panics
    /// If the transfer is not complete.
    pub fn finish(self) -> Vec<Change> {
        assert!(self.is_complete(), "only a complete transfer can be finished");
        let range = keys::token_range(self.tokens.0, self.tokens.1);
        let empty = Change::DeleteRange { table: disk_tables::HEAD, from: range.start, to: range.end };
        let leftovers = self.leftovers.into_iter().flat_map(Leftovers::finish);
        [empty].into_iter().chain(self.heads).chain(leftovers).chain(self.rows.finish()).collect()
    }

    fn purges(&mut self, record: &[u8], reads: &dyn Reads) -> Result<(), ShardStateError> {
        let record = PurgeRecord::decode(record)?;
        // The record must precede all heads. Otherwise `Leftovers` would miss a head, and delete its objects.
        if record.tokens() != self.tokens || self.last.is_some() {
            return Err(ShardStateError::Malformed { what: "the place of the record of purged actors" });
        }
        self.leftovers = Some(Leftovers::new(record, self.is_restarted, reads)?);
        Ok(())
    }

    fn head(
        &mut self,
        actor: ActorKey,
        (row, is_new): (Bytes, bool),
        (reads, has_heads): (&dyn Reads, bool),
        written: &mut Vec<Change>,
    ) -> Result<(), ShardStateError> {
        self.end_packs(written)?;
        let head = HeadRow::decode(row.clone())?;
        let known = self.known(&actor, has_heads.then_some(reads))?;
        self.check_order(0, Bytes::copy_from_slice(actor.as_bytes()))?;
        self.add_bytes(actor.as_bytes().len() + row.len())?;
        self.heads.push(Change::put(disk_tables::HEAD, actor.as_bytes(), row.as_ref()));
        if let Some(leftovers) = &mut self.leftovers {
            leftovers.handle_head(actor.token(), reads)?;
        }
        // Stale rows are local rows of the actor that the leader lacks. Without a local head, the replica has rows only
        // from an interrupted transfer. The leader still has those, unless it has cut or purged the actor.
        let may_be_purged = self.leftovers.as_ref().is_some_and(Leftovers::may_exist);
        let may_have_stale = known.is_some() || head.horizon.is_some() || may_be_purged;
        let usable = known.filter(|known| !is_new && known.oldest == head.oldest());
        self.current = Some(IncomingActor::new(actor, head, (usable, may_have_stale), reads, &self.limits)?);
        Ok(())
    }

    /// Completes the current actor after all its packs have arrived.
    fn end_packs(&mut self, written: &mut Vec<Change>) -> Result<(), ShardStateError> {
        let Some(current) = self.current.take() else { return Ok(()) };
        let rows = current.end(written)?;
        // Each row has a key and at most a number, so it takes less than 100 bytes.
        self.add_bytes(rows.len() * 100)?;
        self.heads.extend(rows);
        Ok(())
    }

    fn row(&mut self, table: Table, key: Bytes, value: Bytes) -> Result<(), ShardStateError> {
        self.newest_answer_ms = self.newest_answer_ms.max(check_row(table, &key, &value)?);
        let at = ROW_TABLES.iter().position(|other| *other == table).expect("the table was matched");
        self.check_order(at + 1, key.clone())?;
        self.rows.add(table, &key, &value);
        Ok(())
    }

    /// Checks that a key belongs to the shard and follows the previous key. `order` is the position of the
    /// key's table in the transfer.
    fn check_order(&mut self, order: usize, key: Bytes) -> Result<(), ShardStateError> {
        let range = keys::token_range(self.tokens.0, self.tokens.1);
        let is_in_range = *range.start <= *key && *key < *range.end;
        let is_next = self.last.as_ref().is_none_or(|(at, last)| (*at, last) < (order, &key));
        if !is_in_range || !is_next {
            return Err(ShardStateError::Malformed { what: "the order of a shard's rows" });
        }
        self.last = Some((order, key));
        Ok(())
    }

    fn add_bytes(&mut self, bytes: usize) -> Result<(), ShardStateError> {
        self.heads_bytes += bytes;
        if self.heads_bytes > HEADS_BYTES_MAX {
            let (what, bytes) = ("a shard's heads", self.heads_bytes);
            return Err(ShardStateError::TooLarge { what, bytes, limit: HEADS_BYTES_MAX });
        }
        Ok(())
    }

    /// Checks that the transfer makes progress and stays within the request.
    fn check_cursor(&self, next: Option<&Cursor>) -> Result<(), ShardStateError> {
        const BAD_POSITION: ShardStateError =
            ShardStateError::Malformed { what: "the next position of a transfer" };
        let (Some(here), Some(next)) = (&self.cursor, next) else { return Ok(()) };
        if let Cursor::Packs { actor, head, next } = next {
            let current = self.current.as_ref();
            if !current.is_some_and(|current| current.expects(actor, head, next)) {
                return Err(BAD_POSITION);
            }
        }
        let goes_on = match (here, next) {
            // The cursor is a step id, and the ids of a history are not sorted. So any change of the cursor counts as
            // progress. This is safe: each received step was already checked to be the predecessor of the last one.
            (
                Cursor::Packs { actor: here, next: old @ NextPack::Step(_), .. },
                Cursor::Packs { actor, next, .. },
            ) if here == actor => old != next,
            _ => position(here) < position(next),
        };
        if goes_on { Ok(()) } else { Err(BAD_POSITION) }
    }
}

/// The position of a cursor in the order of a transfer.
fn position(cursor: &Cursor) -> (usize, &[u8], Option<(bool, &ObjectId)>) {
    match cursor {
        Cursor::Heads { from } => (0, from, None),
        Cursor::Packs { actor, next: NextPack::Step(id) | NextPack::Object(id), .. } => {
            (0, actor.as_bytes(), Some((false, id)))
        }
        Cursor::Packs { actor, next: NextPack::Loose(id), .. } => (0, actor.as_bytes(), Some((true, id))),
        Cursor::Rows { table, from } => {
            let at = ROW_TABLES.iter().position(|other| other == table).unwrap_or(0);
            (at + 1, from, None)
        }
    }
}
