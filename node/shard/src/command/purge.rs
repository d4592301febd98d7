//! The commands that change a shard's fences: one removes the last step of a deleted actor, and one lets a living actor
//! forget peers. The modules `purge` and `forgetting` say when that is safe.

use gritmesh_runtime::{Change, Token};
use gritmesh_store::ObjectId;

use crate::disk_tables;
use crate::error::ShardStateError;
use crate::flat::{Reader, Write};
use crate::keys::{self, ActorKey};

/// Removes the tombstone of a deleted actor. This is a compare-and-set: nothing changes unless `head` is the actor's
/// only step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgeCommand {
    /// The deleted actor.
    pub actor: ActorKey,
    /// The step that deleted the actor.
    pub head: ObjectId,
    /// The objects of that step that have a location row.
    pub located: Vec<ObjectId>,
    /// Whether the actor has loose objects.
    pub has_loose: bool,
    /// The first and the last token of the shard.
    pub tokens: (Token, Token),
    /// The highest sequence number of the messages that the actor has sent; 0 if it has sent none.
    pub sequence: u64,
    /// The fences for the shards of the actor's senders.
    pub fences: Vec<Fence>,
}

/// Raises the fences and the highest sequence number of a shard, and never lowers them. It changes no actor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceCommand {
    /// The first and the last token of the shard.
    pub tokens: (Token, Token),
    /// The highest sequence number of the messages to the receivers that an actor will forget; 0 if there are none.
    pub sequence: u64,
    /// The fences for the shards of the senders that the actor will forget.
    pub fences: Vec<Fence>,
}

/// A position in the log of a sender's shard. From this entry on, the outbox of that shard contains none of the
/// messages that a purged actor has processed. A delivery that was sent before this entry may repeat such a message,
/// and is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fence {
    /// The first and the last token of the senders' shard.
    pub tokens: (Token, Token),
    /// The index of that entry in the log of the senders' shard.
    pub index: u64,
}

impl PurgeCommand {
    /// The changes that delete the actor's rows. `number` is the number of its only step. The changes name single keys
    /// instead of the actor's whole range, because a replica may already have packs of a new history of the actor.
    pub(crate) fn rows(&self, number: u64) -> Vec<Change> {
        let token = self.actor.token();
        let objects = self.located.iter().chain([&self.head]).map(|id| keys::object(token, id));
        let objects = objects.chain([keys::indexed_step(token, number)]);
        let mut rows: Vec<Change> = objects.map(|key| Change::delete(disk_tables::OBJECT, key)).collect();
        rows.push(Change::delete(disk_tables::HEAD, self.actor.as_bytes()));
        // A range deletion slows down later reads, so it is left out if the actor has no loose objects.
        if self.has_loose {
            let (from, to) = keys::loose_objects(token);
            rows.push(Change::DeleteRange { table: disk_tables::OBJECT, from, to });
        }
        rows
    }

    /// The size of the encoded command, or a little more.
    pub(crate) fn size_hint(&self) -> usize {
        80 + self.actor.as_bytes().len() + 32 * self.located.len() + Fence::BYTES * self.fences.len()
    }

    pub(crate) fn write(&self, body: &mut Vec<u8>) {
        body.short(self.actor.as_bytes());
        body.extend_from_slice(self.head.as_bytes());
        body.u16(u16::try_from(self.located.len()).expect("a pack has at most `LOCATED_MAX` objects"));
        self.located.iter().for_each(|id| body.extend_from_slice(id.as_bytes()));
        body.u8(u8::from(self.has_loose));
        write_tokens(self.tokens, body);
        body.u64(self.sequence);
        self.fences.iter().for_each(|fence| fence.write(body));
    }

    pub(crate) fn read(body: &mut Reader) -> Result<Self, ShardStateError> {
        let (actor, head) = (body.actor()?, body.id()?);
        let located = (0..body.u16()?).map(|_| body.id()).collect::<Result<_, _>>()?;
        let (has_loose, tokens, sequence) = (body.flag()?, read_tokens(body)?, body.u64()?);
        if !(tokens.0..=tokens.1).contains(&actor.token()) {
            return Err(body.malformed());
        }
        Ok(Self { actor, head, located, has_loose, tokens, sequence, fences: Fence::read_all(body)? })
    }
}

impl FenceCommand {
    /// The size of the encoded command, or a little more.
    pub(crate) const fn size_hint(&self) -> usize {
        32 + Fence::BYTES * self.fences.len()
    }

    pub(crate) fn write(&self, body: &mut Vec<u8>) {
        write_tokens(self.tokens, body);
        body.u64(self.sequence);
        self.fences.iter().for_each(|fence| fence.write(body));
    }

    pub(crate) fn read(body: &mut Reader) -> Result<Self, ShardStateError> {
        let (tokens, sequence) = (read_tokens(body)?, body.u64()?);
        Ok(Self { tokens, sequence, fences: Fence::read_all(body)? })
    }
}

impl Fence {
    const BYTES: usize = 24;

    pub(crate) fn write(&self, bytes: &mut Vec<u8>) {
        write_tokens(self.tokens, bytes);
        bytes.u64(self.index);
    }

    /// Reads fences up to the end of the bytes.
    pub(crate) fn read_all(bytes: &mut Reader) -> Result<Vec<Self>, ShardStateError> {
        let mut fences = Vec::with_capacity(bytes.remaining() / Self::BYTES);
        while !bytes.is_empty() {
            fences.push(Self { tokens: read_tokens(bytes)?, index: bytes.u64()? });
        }
        Ok(fences)
    }
}

pub(crate) fn write_tokens((first, last): (Token, Token), bytes: &mut Vec<u8>) {
    bytes.u64(first.0);
    bytes.u64(last.0);
}

pub(crate) fn read_tokens(bytes: &mut Reader) -> Result<(Token, Token), ShardStateError> {
    let (first, last) = (Token(bytes.u64()?), Token(bytes.u64()?));
    if first <= last { Ok((first, last)) } else { Err(bytes.malformed()) }
}
