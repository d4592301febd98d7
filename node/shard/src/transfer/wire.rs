//! The encodings of requests and chunks.

use bytes::Bytes;
use gritmesh_runtime::{Table, Token};
use gritmesh_store::ObjectId;

use super::chunk::{Chunk, Item, ROW_TABLES};
use super::limits::{CHUNK_BYTES_LIMIT, WINDOW_HEADS_MAX};
use super::request::{Cursor, KnownHistory, NextPack, TransferRequest};
use crate::error::ShardStateError;
use crate::flat::{Reader, Write};
use crate::keys::{ACTOR_KEY_BYTES_MAX, ActorKey, IDEMPOTENCY_KEY_BYTES_MAX};
use crate::level::{FORMAT_LEVEL, check_level};

const VERSION: u8 = 1;
/// Maximum length of a row's key. A message from outside has the longest one: an actor key, an idempotency
/// key, and the parts that the node adds to the idempotency key.
const KEY_BYTES_MAX: usize = ACTOR_KEY_BYTES_MAX + IDEMPOTENCY_KEY_BYTES_MAX;
const HEAD: u8 = 1;
const PACK: u8 = 2;
const ROW: u8 = 3;
const LEVEL: u8 = 4;
const LOOSE: u8 = 5;
const PURGES: u8 = 6;
const NEW_HEAD: u8 = 7;

impl TransferRequest {
    /// Encodes the request.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(64 + self.heads.len() * 96);
        bytes.u8(VERSION);
        bytes.u64(self.tokens.0.0);
        bytes.u64(self.tokens.1.0);
        self.cursor.write(&mut bytes);
        bytes.u8(u8::from(self.end.is_some()));
        if let Some(end) = &self.end {
            bytes.short(end);
        }
        bytes.u16(u16::try_from(self.heads.len()).expect("a window has a limit"));
        for (actor, known) in &self.heads {
            bytes.short(actor.as_bytes());
            bytes.extend_from_slice(known.head.as_bytes());
        }
        if self.heads.iter().any(|(_, known)| known.oldest != 1) {
            self.heads.iter().for_each(|(_, known)| bytes.u64(known.oldest));
        }
        bytes
    }

    /// Decodes a request.
    ///
    /// # Errors
    /// If the bytes are malformed.
    pub fn decode(bytes: Bytes) -> Result<Self, ShardStateError> {
        let mut bytes = Reader::new(bytes, "a request for a shard's state");
        bytes.version(VERSION)?;
        let tokens = (Token(bytes.u64()?), Token(bytes.u64()?));
        let cursor = Cursor::read(&mut bytes)?;
        let end = if bytes.flag()? { Some(key(&mut bytes)?.to_vec()) } else { None };
        let count = usize::from(bytes.u16()?);
        if count > WINDOW_HEADS_MAX || tokens.0 > tokens.1 {
            return Err(bytes.malformed());
        }
        let mut heads: Vec<(ActorKey, KnownHistory)> = Vec::with_capacity(count);
        for _ in 0..count {
            let actor = ActorKey::read(bytes.short()?)?;
            if heads.last().is_some_and(|(last, _)| *last >= actor) {
                return Err(bytes.malformed());
            }
            heads.push((actor, KnownHistory { head: ObjectId::from_bytes(bytes.array()?), oldest: 1 }));
        }
        // If no history was cut, the numbers of the oldest steps are omitted.
        if !bytes.is_empty() {
            for (_, known) in &mut heads {
                known.oldest = bytes.u64()?;
            }
        }
        bytes.end()?;
        Ok(Self { tokens, cursor, heads, end })
    }
}

impl Chunk {
    /// Encodes the chunk.
    pub fn encode(&self) -> Vec<u8> {
        let size: usize = self.items.iter().map(Item::size).sum();
        let mut bytes = Vec::with_capacity(size + 128);
        bytes.u8(VERSION);
        bytes.u8(u8::from(self.next.is_some()));
        if let Some(next) = &self.next {
            next.write(&mut bytes);
        }
        for item in &self.items {
            match item {
                Item::Head { actor, row, is_new } => {
                    bytes.u8(if *is_new { NEW_HEAD } else { HEAD });
                    bytes.short(actor.as_bytes());
                    bytes.short(row);
                }
                Item::Pack(pack) => {
                    bytes.u8(PACK);
                    bytes.long(pack);
                }
                Item::Loose { id, occurrences, row } => {
                    bytes.u8(LOOSE);
                    bytes.extend_from_slice(id.as_bytes());
                    bytes.u64(*occurrences);
                    bytes.long(row);
                }
                Item::Row { table, key, value } => {
                    bytes.u8(ROW);
                    bytes.u8(table.number());
                    bytes.short(key);
                    bytes.long(value);
                }
                Item::Level(level) => {
                    bytes.u8(LEVEL);
                    bytes.u8(*level);
                }
                Item::Purges(record) => {
                    bytes.u8(PURGES);
                    bytes.long(record);
                }
            }
        }
        bytes
    }

    /// Decodes a chunk. [`SnapshotAssembly::take`](super::SnapshotAssembly::take) checks its content.
    ///
    /// # Errors
    /// If the bytes are malformed.
    pub fn decode(bytes: Bytes) -> Result<Self, ShardStateError> {
        if bytes.len() > CHUNK_BYTES_LIMIT {
            let (what, bytes) = ("a chunk of a shard's state", bytes.len());
            return Err(ShardStateError::TooLarge { what, bytes, limit: CHUNK_BYTES_LIMIT });
        }
        let mut bytes = Reader::new(bytes, "a chunk of a shard's state");
        bytes.version(VERSION)?;
        let next = if bytes.flag()? { Some(Cursor::read(&mut bytes)?) } else { None };
        let mut items = Vec::new();
        while !bytes.is_empty() {
            let item = Item::read(&mut bytes).map_err(|error| match items.first() {
                // If the leader's release is newer, the item may have an encoding that this release does not
                // know.
                Some(Item::Level(level)) => check_level(*level, FORMAT_LEVEL).err().unwrap_or(error),
                _ => error,
            })?;
            items.push(item);
        }
        Ok(Self { items, next })
    }
}

impl Item {
    fn read(bytes: &mut Reader) -> Result<Self, ShardStateError> {
        Ok(match bytes.u8()? {
            tag @ (HEAD | NEW_HEAD) => Self::Head {
                actor: ActorKey::read(bytes.short()?)?,
                row: bytes.short()?,
                is_new: tag == NEW_HEAD,
            },
            PACK => Self::Pack(bytes.long()?),
            LOOSE => {
                let (id, occurrences) = (ObjectId::from_bytes(bytes.array()?), bytes.u64()?);
                Self::Loose { id, occurrences, row: bytes.long()? }
            }
            ROW => Self::Row { table: table(bytes)?, key: key(bytes)?, value: bytes.long()? },
            LEVEL => Self::Level(bytes.u8()?),
            PURGES => Self::Purges(bytes.long()?),
            _ => return Err(bytes.malformed()),
        })
    }
}

impl Cursor {
    fn write(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::Heads { from } => {
                bytes.u8(0);
                bytes.short(from);
            }
            Self::Packs { actor, head, next } => {
                let (tag, id) = match next {
                    NextPack::Step(id) => (1, id),
                    NextPack::Object(id) => (2, id),
                    NextPack::Loose(id) => (4, id),
                };
                bytes.u8(tag);
                bytes.short(actor.as_bytes());
                bytes.extend_from_slice(head.as_bytes());
                bytes.extend_from_slice(id.as_bytes());
            }
            Self::Rows { table, from } => {
                bytes.u8(3);
                bytes.u8(table.number());
                bytes.short(from);
            }
        }
    }

    fn read(bytes: &mut Reader) -> Result<Self, ShardStateError> {
        let tag = bytes.u8()?;
        match tag {
            0 => Ok(Self::Heads { from: key(bytes)?.to_vec() }),
            1 | 2 | 4 => {
                let actor = ActorKey::read(bytes.short()?)?;
                let head = ObjectId::from_bytes(bytes.array()?);
                let id = ObjectId::from_bytes(bytes.array()?);
                let next = match tag {
                    1 => NextPack::Step(id),
                    2 => NextPack::Object(id),
                    _ => NextPack::Loose(id),
                };
                Ok(Self::Packs { actor, head, next })
            }
            3 => Ok(Self::Rows { table: table(bytes)?, from: key(bytes)?.to_vec() }),
            _ => Err(bytes.malformed()),
        }
    }
}

fn table(bytes: &mut Reader) -> Result<Table, ShardStateError> {
    let number = bytes.u8()?;
    ROW_TABLES.into_iter().find(|table| table.number() == number).ok_or_else(|| bytes.malformed())
}

fn key(bytes: &mut Reader) -> Result<Bytes, ShardStateError> {
    let key = bytes.short()?;
    if key.len() > KEY_BYTES_MAX { Err(bytes.malformed()) } else { Ok(key) }
}
