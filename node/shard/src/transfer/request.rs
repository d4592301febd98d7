//! A replica's request for a part of the state, and the position from which the transfer continues.

use gritmesh_runtime::{Table, Token};
use gritmesh_store::ObjectId;

use crate::disk_tables;
use crate::keys::{ActorKey, token_range};
use crate::rows::HeadRow;

/// The position of a transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cursor {
    /// The transfer continues with the heads, starting at this key.
    Heads {
        /// The first key that was not sent.
        from: Vec<u8>,
    },
    /// The transfer continues with the packs of an actor whose head was sent.
    Packs {
        /// The actor whose packs are being sent.
        actor: ActorKey,
        /// The actor's newest step in the snapshot.
        head: ObjectId,
        /// The next pack to send: a step in the walk back through the history, or a position in the table Object.
        next: NextPack,
    },
    /// The transfer continues with the rows of another table, starting at this key.
    Rows {
        /// The table whose rows are being sent.
        table: Table,
        /// The first key that was not sent.
        from: Vec<u8>,
    },
}

impl Cursor {
    /// The start of a transfer.
    pub fn first(tokens: (Token, Token)) -> Self {
        Self::Heads { from: token_range(tokens.0, tokens.1).start }
    }

    /// The table and the token at which the transfer continues. Heads and packs both count as the table Object.
    /// The transfer sends the tables in the sort order of `Table`.
    pub fn place(&self) -> (Table, Token) {
        let (table, key) = match self {
            Self::Heads { from } => (disk_tables::OBJECT, from.as_slice()),
            Self::Packs { actor, .. } => (disk_tables::OBJECT, actor.as_bytes()),
            Self::Rows { table, from } => (*table, from.as_slice()),
        };
        (table, Token(key.first_chunk().map_or(0, |token| u64::from_be_bytes(*token))))
    }
}

/// The next pack of an actor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NextPack {
    /// The pack of this step, then those of earlier steps, back to the head that the replica has, or to the
    /// oldest step.
    Step(ObjectId),
    /// All packs in the order of their ids, starting at this id.
    Object(ObjectId),
    /// The loose objects in the order of their ids, starting at this id. They follow the packs.
    Loose(ObjectId),
}

/// The part of an actor's history that a replica has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownHistory {
    /// The newest step that the replica has.
    pub head: ObjectId,
    /// The number of the oldest step. Zero if the replica's loose objects may differ from the leader's.
    pub oldest: u64,
}

impl KnownHistory {
    /// Describes a replica's history from its head. A cut may leave some unneeded objects for later commands to
    /// delete. Until they are gone, two replicas with the same oldest step may have different objects. So
    /// `oldest` is zero during that time, which makes the leader send the whole history.
    pub(super) fn of(head: &HeadRow) -> Self {
        Self { head: head.id, oldest: if head.remainder.is_some() { 0 } else { head.oldest() } }
    }
}

/// A replica's request for a part of the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransferRequest {
    /// First and last token of the shard.
    pub tokens: (Token, Token),
    /// The position from which the transfer continues.
    pub cursor: Cursor,
    /// The replica's own histories, starting at the cursor, in key order.
    pub heads: Vec<(ActorKey, KnownHistory)>,
    /// `heads` lists the replica's heads up to this key, exclusive. `None` if `heads` lists all remaining heads.
    pub end: Option<Vec<u8>>,
}

impl TransferRequest {
    /// Whether the leader can continue at the cursor with the heads in this request.
    pub fn covers(&self, cursor: &Cursor) -> bool {
        is_within(cursor, self.end.as_deref())
    }
}

/// Whether a request whose list of heads ends before the key `end` still covers the cursor.
pub(super) fn is_within(cursor: &Cursor, end: Option<&[u8]>) -> bool {
    match (cursor, end) {
        (Cursor::Heads { from }, Some(end)) => from.as_slice() < end,
        _ => true,
    }
}
