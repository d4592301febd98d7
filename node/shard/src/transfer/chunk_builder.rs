//! The leader's side of a transfer: reads the next chunk.

use std::collections::VecDeque;

use bytes::Bytes;
use gritmesh_runtime::{KeyValue, Reads, Table};
use gritmesh_store::{ObjectId, Pack};

use super::chunk::{Chunk, Item, ROW_TABLES, check_row};
use super::limits::TransferLimits;
use super::request::{Cursor, KnownHistory, NextPack, TransferRequest};
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::keys::{self, ActorKey, ID_BYTES, TOKEN_BYTES};
use crate::loose_object;
use crate::objects::{DiskObjects, check_pack};
use crate::purge_record::PurgeRecord;
use crate::rows::HeadRow;
use crate::state::read_head;
use crate::step_index::is_indexed;

/// The smallest id of an object.
const FIRST: ObjectId = ObjectId::from_bytes([0; ID_BYTES]);

/// Reads the chunk that follows a cursor from a snapshot of the leader's disk. With `verify`, the leader
/// checks the hashes of all objects, that no pack is missing, and that all rows can be decoded. The replica checks
/// that anyway, so `verify` is only needed after a replica has rejected a chunk.
///
/// # Errors
/// If the state cannot be read, or one of its objects is damaged.
pub fn next_chunk(
    reads: &dyn Reads,
    request: &TransferRequest,
    cursor: &Cursor,
    verify: bool,
    limits: &TransferLimits,
) -> Result<Chunk, ShardStateError> {
    let purges = PurgeRecord::read(reads, request.tokens.0)?;
    let mut builder = ChunkBuilder {
        has_purged: purges.is_some(),
        reads,
        request,
        items: Vec::new(),
        bytes: 0,
        limits,
        verify,
        head: None,
        heads: ReadAhead::default(),
        objects: ReadAhead::default(),
    };
    let purges = purges.filter(|_| *cursor == Cursor::first(request.tokens));
    let chunk = |items: Vec<Item>, next| {
        let purges = purges.iter().map(|record| Item::Purges(record.encode().into()));
        Ok(Chunk { items: purges.chain(items).collect(), next })
    };
    let mut cursor = Some(cursor.clone());
    while let Some(here) = cursor {
        let next = match here {
            Cursor::Heads { from } => builder.heads(from)?,
            Cursor::Packs { actor, head, next } => builder.packs(actor, head, next)?,
            Cursor::Rows { table, from } => builder.rows(table, from)?,
        };
        match next {
            Continue::InChunk(there) => cursor = there,
            Continue::InNextChunk(there) => return chunk(builder.items, Some(there)),
        }
    }
    chunk(builder.items, None)
}

/// Where the transfer continues.
enum Continue {
    /// The transfer continues in the same chunk, at this cursor. The cursor is `None` if nothing is left to send.
    InChunk(Option<Cursor>),
    /// The transfer continues in the next chunk, at this cursor.
    InNextChunk(Cursor),
}

/// A chunk under construction.
struct ChunkBuilder<'a> {
    reads: &'a dyn Reads,
    request: &'a TransferRequest,
    items: Vec<Item>,
    bytes: usize,
    limits: &'a TransferLimits,
    /// Whether the hashes of packs are checked before the packs are sent.
    verify: bool,
    /// Whether the shard has purged actors. If so, a history on the replica may belong to a purged actor whose
    /// address is in use again.
    has_purged: bool,
    /// The head that was added last.
    head: Option<HeadRow>,
    heads: ReadAhead,
    objects: ReadAhead,
}

/// Rows of a table that are read in batches and used one by one. A separate iterator for each actor would cost more
/// than reading the few rows of a small actor.
#[derive(Default)]
struct ReadAhead {
    rows: VecDeque<KeyValue>,
    /// The key range `from..to`. All rows of the table in this range have been read.
    from: Vec<u8>,
    to: Vec<u8>,
}

impl ReadAhead {
    /// The first row at or after a key, if its key is before `end`. If no rows are buffered, this reads further rows,
    /// within the limits of [`Reads::scan_bytes`].
    fn next(
        &mut self,
        reads: &dyn Reads,
        table: Table,
        (from, end, last): (&[u8], &[u8], &[u8]),
        (limit, bytes): (usize, usize),
    ) -> Result<Option<KeyValue>, ShardStateError> {
        if from < self.from.as_slice() {
            self.rows.clear();
            self.to.clear();
        }
        while self.rows.front().is_some_and(|(key, _)| key.as_slice() < from) {
            self.rows.pop_front();
        }
        if self.rows.is_empty() {
            let begin = from.max(&self.to).to_vec();
            if begin.as_slice() >= end {
                return Ok(None);
            }
            self.rows = reads.scan_bytes(table, &begin..last, limit, bytes)?.into();
            let read_bytes: usize = self.rows.iter().map(|(key, row)| key.len() + row.len()).sum();
            self.to = match self.rows.back() {
                Some((key, _)) if self.rows.len() >= limit || read_bytes >= bytes => key_after(key),
                _ => last.to_vec(),
            };
            self.from = from.to_vec();
        }
        let is_before = self.rows.front().is_some_and(|(key, _)| key.as_slice() < end);
        Ok(if is_before { self.rows.pop_front() } else { None })
    }
}

impl ChunkBuilder<'_> {
    /// Adds heads, up to the first one whose packs the replica lacks.
    fn heads(&mut self, mut from: Vec<u8>) -> Result<Continue, ShardStateError> {
        let range = keys::token_range(self.request.tokens.0, self.request.tokens.1);
        let end = self.request.end.as_ref().unwrap_or(&range.end);
        while let Some((key, row)) = self.heads.next(
            self.reads,
            disk_tables::HEAD,
            (&from, end, end),
            (self.limits.scan_rows, usize::MAX),
        )? {
            let actor = ActorKey::read(key.clone().into())?;
            let head = HeadRow::decode(row.clone())?;
            let known = self.known(&actor, &head)?;
            let is_new = known.is_none() && self.listed(&actor, &head).is_some();
            if !self.add(Item::Head { actor: actor.clone(), row: row.into(), is_new }) {
                return Ok(Continue::InNextChunk(Cursor::Heads { from: key }));
            }
            if let Some(next) = self.first_pack(known, &head) {
                self.head = Some(head);
                return Ok(Continue::InChunk(Some(Cursor::Packs { actor, head: head.id, next })));
            }
            from = key_after(&key);
        }
        match &self.request.end {
            // The transfer continues with the next request, which contains the replica's heads after this
            // window.
            Some(end) if *end < range.end => Ok(Continue::InNextChunk(Cursor::Heads { from: end.clone() })),
            _ => Ok(Continue::InChunk(Some(Cursor::Rows { table: ROW_TABLES[0], from: range.start }))),
        }
    }

    /// The part of an actor's history that the replica has. `None` if its steps are those of a purged actor.
    fn known(&self, actor: &ActorKey, head: &HeadRow) -> Result<Option<KnownHistory>, ShardStateError> {
        let listed = self.listed(actor, head);
        let Some(known) = listed.filter(|known| self.has_purged && known.head != head.id) else {
            return Ok(listed);
        };
        let number = match DiskObjects::new(self.reads, actor.token()).pack(&known.head) {
            Ok(pack) => pack.step().expect("the pack's step was checked when it was read").number(),
            Err(ShardStateError::Damaged { missing: true, .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        let is_own = number < head.number && is_indexed(self.reads, actor.token(), number, &known.head)?;
        Ok(listed.filter(|_| is_own))
    }

    /// The part of an actor's history that the replica has, according to its request. `None` if the replica and the
    /// leader have cut the history at different steps: the replica may then lack loose objects as well as new steps.
    fn listed(&self, actor: &ActorKey, head: &HeadRow) -> Option<KnownHistory> {
        let heads = &self.request.heads;
        let at = heads.binary_search_by(|(known, _)| known.cmp(actor)).ok()?;
        Some(heads[at].1).filter(|known| known.oldest == head.oldest())
    }

    /// The first pack to send for an actor; `None` if the replica lacks none of the actor's packs.
    fn first_pack(&self, known: Option<KnownHistory>, head: &HeadRow) -> Option<NextPack> {
        match known {
            Some(known) if known.head == head.id => None,
            None if head.steps() <= self.limits.scanned_steps => Some(NextPack::Object(FIRST)),
            _ => Some(NextPack::Step(head.id)),
        }
    }

    fn packs(&mut self, actor: ActorKey, id: ObjectId, next: NextPack) -> Result<Continue, ShardStateError> {
        let head = match self.head.take().filter(|head| head.id == id) {
            Some(head) => head,
            None => read_head(&actor, self.reads)?.ok_or(ShardStateError::NotFound)?,
        };
        let known = self.known(&actor, &head)?.map(|known| known.head);
        let left = match next {
            NextPack::Step(step) => self.walk(&actor, &head, known, step)?.map(NextPack::Step),
            NextPack::Object(id) => self.scan(&actor, &head, id)?.map(NextPack::Object),
            NextPack::Loose(id) => self.loose(&actor, id)?.map(NextPack::Loose),
        };
        let lacks_loose = head.horizon.is_some() && known.is_none();
        Ok(match left {
            Some(next) => Continue::InNextChunk(Cursor::Packs { actor, head: id, next }),
            None if lacks_loose && !matches!(next, NextPack::Loose(_)) => {
                self.head = Some(head);
                Continue::InChunk(Some(Cursor::Packs { actor, head: id, next: NextPack::Loose(FIRST) }))
            }
            None => Continue::InChunk(Some(Cursor::Heads { from: key_after(actor.as_bytes()) })),
        })
    }

    /// Adds the packs from a step back to the replica's head, or to the oldest step. Returns the first step whose
    /// pack did not fit.
    fn walk(
        &mut self,
        actor: &ActorKey,
        head: &HeadRow,
        known: Option<ObjectId>,
        step: ObjectId,
    ) -> Result<Option<ObjectId>, ShardStateError> {
        let objects = DiskObjects::new(self.reads, actor.token());
        let end = known.or_else(|| head.horizon.map(|horizon| horizon.previous));
        let mut next = Some(step);
        while let Some(step) = next.filter(|step| Some(*step) != end) {
            let pack = objects.pack(&step)?;
            self.verify_pack(actor, &step, pack.bytes())?;
            next = pack.step().expect("the pack's step was checked when it was read").previous();
            if !self.add(Item::Pack(Bytes::from_owner(pack.bytes().clone()))) {
                return Ok(Some(step));
            }
        }
        Ok(None)
    }

    /// Adds the packs of an actor, starting at an id. Returns the first one that did not fit.
    ///
    /// A snapshot can leave any number of outdated packs on a disk, but a replica accepts only a few packs too many. So
    /// only packs with the number of a kept step are sent.
    fn scan(
        &mut self,
        actor: &ActorKey,
        head: &HeadRow,
        first: ObjectId,
    ) -> Result<Option<ObjectId>, ShardStateError> {
        let (mut from, end) = (keys::object(actor.token(), &first), keys::indexed_step(actor.token(), 0));
        if self.verify && first == FIRST {
            DiskObjects::new(self.reads, actor.token()).pack(&head.id)?;
        }
        loop {
            let Some((key, row)) = self.next_object(&from, &end)? else { return Ok(None) };
            from = key_after(&key);
            // Location rows are not sent, because the receiver derives them from the packs.
            if row.len() == ID_BYTES {
                continue;
            }
            let id = last_id(&key)?;
            let damaged = ShardStateError::Damaged { token: actor.token(), id, missing: false };
            let step = Pack::peek(&row).map_err(|_| damaged)?;
            // A damaged pack may name another actor, so the pack is checked before its actor is compared.
            self.verify_pack(actor, &id, &row)?;
            if !(head.oldest()..=head.number).contains(&step.number()) {
                // Skipped packs fill the chunk, too. Otherwise it could take so long that the replica gives up.
                if id != first && self.bytes > self.limits.chunk_bytes {
                    return Ok(Some(id));
                }
                self.bytes += row.len();
                continue;
            }
            let is_own = actor.has_address(step.actor_key());
            // A scan does not notice a missing pack. The index tells the kept steps from outdated ones.
            if let Some(previous) =
                step.previous().filter(|_| self.verify && is_own && step.number() > head.oldest())
                && is_indexed(self.reads, actor.token(), step.number(), &id)?
            {
                DiskObjects::new(self.reads, actor.token()).pack(&previous)?;
            }
            if is_own && !self.add(Item::Pack(row.into())) {
                return Ok(Some(id));
            }
        }
    }

    /// Adds the loose objects of an actor, starting at an id. Returns the first one that did not fit.
    fn loose(&mut self, actor: &ActorKey, from: ObjectId) -> Result<Option<ObjectId>, ShardStateError> {
        let token = actor.token();
        let (mut from, end) = (keys::loose_object(token, &from), keys::objects_end(token));
        while let Some((key, row)) = self.next_object(&from, &end)? {
            let id = last_id(&key)?;
            if self.verify && loose_object::decode(token, &id, &row).is_none() {
                return Err(ShardStateError::Damaged { token, id, missing: false });
            }
            // The row with the number of occurrences follows, if there is one.
            let (key, next) = (keys::occurrences(token, &id), [&key[..], &[1]].concat());
            let occurrences = match self.next_object(&key, &next)? {
                Some(_) => loose_object::occurrences(self.reads, token, &id)?,
                None => 1,
            };
            if !self.add(Item::Loose { id, occurrences, row: row.into() }) {
                return Ok(Some(id));
            }
            from = next;
        }
        Ok(None)
    }

    /// The next row of the table Object.
    fn next_object(&mut self, from: &[u8], end: &[u8]) -> Result<Option<KeyValue>, ShardStateError> {
        let range = keys::token_range(self.request.tokens.0, self.request.tokens.1);
        // If the request lists no heads, the replica needs the objects of the next actors too. So the read
        // may go beyond this actor's rows.
        let last = if self.request.heads.is_empty() { end.max(&range.end) } else { end };
        let room = self.limits.chunk_bytes.saturating_sub(self.bytes);
        let limit = (self.limits.objects, room.max(self.limits.read_bytes_min));
        self.objects.next(self.reads, disk_tables::OBJECT, (from, end, last), limit)
    }

    /// With `verify`, checks that a pack is intact.
    fn verify_pack(&self, actor: &ActorKey, id: &ObjectId, pack: &[u8]) -> Result<(), ShardStateError> {
        let is_sound = || matches!(check_pack(actor.token(), pack), Ok((step, ..)) if step == *id);
        match self.verify && !is_sound() {
            true => Err(ShardStateError::Damaged { token: actor.token(), id: *id, missing: false }),
            false => Ok(()),
        }
    }

    /// Adds the rows of a table, starting at a key.
    fn rows(&mut self, table: Table, mut from: Vec<u8>) -> Result<Continue, ShardStateError> {
        let range = keys::token_range(self.request.tokens.0, self.request.tokens.1);
        while from < range.end {
            let rows = self.reads.scan(table, &from..&range.end, self.limits.scan_rows)?;
            let Some((last, _)) = rows.last() else { break };
            from = key_after(last);
            for (key, value) in rows {
                let (key, value) = (Bytes::from(key), Bytes::from(value));
                if self.verify {
                    check_row(table, &key, &value)?;
                }
                if !self.add(Item::Row { table, key: key.clone(), value }) {
                    return Ok(Continue::InNextChunk(Cursor::Rows { table, from: key.into() }));
                }
            }
        }
        let at = ROW_TABLES.iter().position(|other| *other == table).expect("a cursor names such a table");
        let next = ROW_TABLES.get(at + 1).map(|table| Cursor::Rows { table: *table, from: range.start });
        Ok(Continue::InChunk(next))
    }

    /// Adds an item unless the chunk is full. The first item always fits.
    fn add(&mut self, item: Item) -> bool {
        let fits = self.items.is_empty() || self.bytes + item.size() <= self.limits.chunk_bytes;
        if fits {
            self.bytes += item.size();
            self.items.push(item);
        }
        fits
    }
}

/// The id at the end of a key of the table Object.
fn last_id(key: &[u8]) -> Result<ObjectId, ShardStateError> {
    let id = key.last_chunk::<ID_BYTES>().filter(|_| key.len() >= TOKEN_BYTES + ID_BYTES);
    id.copied().map(ObjectId::from_bytes).ok_or(ShardStateError::Malformed { what: "the key of an object" })
}

/// The smallest key after this one.
pub(super) fn key_after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
