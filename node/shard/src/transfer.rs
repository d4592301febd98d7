//! Snapshot transfer: brings a new or lagging replica to the leader's state.
//!
//! **Problem.** The log no longer has the entries that the replica lacks. Most of a shard's bytes are objects, and
//! a replica that was away for an hour still has nearly all of them.
//!
//! **Design.** The replica sends requests. A request contains a [`Cursor`], which is the position from which
//! the transfer continues, and a window: the replica's own heads after that position. The leader reads from a
//! snapshot of its disk. It sends its heads in that window, each followed by the packs that the replica
//! lacks, and finally the rows of the other tables:
//!
//! ```text
//!   replica                                     leader, on a snapshot of its disk
//!   cursor, own heads of the window ──────────► known head: walk back to it │ unknown: all packs of the actor
//!   checked packs: written at once  ◄────────── head, pack, pack, … head, pack …          ≤ 256 KiB, next cursor
//!   rows: replaced range by range   ◄────────── the rows of the other tables
//!   end: one batch with all heads and the last range of rows
//! ```
//!
//! The leader answers one request with a stream of chunks up to the end of the window. Each chunk continues where
//! the previous one ended. If the transfer restarts with a newer snapshot, the replica's requests also list the
//! heads that it has already received.
//!
//! Packs are identified by their hashes, so the replica can write them at once, and keeps them if the transfer
//! is interrupted. All heads change in one batch, together with the replica's position in the log. The replica
//! checks that the received steps link each actor's new head to its old head.
//!
//! The other rows can have any size, so they replace the replica's own rows in many batches. After an interruption,
//! some rows are old and others are from the snapshot. That is harmless, as in ZooKeeper's fuzzy snapshots (Hunt et
//! al., 2010, section 4.3). A row differs only if a committed entry that the replica has not applied changes it. No
//! command reads these rows, so that entry has the same effect as on every other replica. And a replica applies all
//! committed entries before it serves its shard. If it sends a snapshot earlier, the same holds for the receiver.
//!
//! The replica may still have steps that the leader has [cut](crate::Horizon) meanwhile. It then gets the
//! actor's whole history again, including the loose objects, and deletes the actor's outdated rows at the
//! end. The same happens if the actor was [purged](crate::PurgeRecord) and has begun a new history. The
//! module `leftovers` deletes the objects of purged actors without a new history.
//!
//! **Deliberately absent.** Trust in the leader's data: the replica checks every pack, key and row before it
//! stores them.

mod assembly;
mod chunk;
mod chunk_builder;
mod incoming;
mod leftovers;
mod limits;
mod request;
mod row_replacement;
mod wire;

pub use assembly::SnapshotAssembly;
pub use chunk::Chunk;
pub use chunk_builder::next_chunk;
pub use limits::{CHUNK_BYTES_LIMIT, HEADS_BYTES_MAX, TransferLimits, WINDOW_HEADS_MAX};
pub use request::{Cursor, KnownHistory, NextPack, TransferRequest};

#[cfg(test)]
mod tests;
