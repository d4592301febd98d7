//! A node's disk: one RocksDB database.
//!
//! **Problem.** Log entries, heads and objects of all shards must become durable as soon as possible. A sync costs
//! the same for one record as for a thousand, and a disk completes only a few hundred syncs a second.
//!
//! **Design.** A node has one database with a column family per [`Table`](gritmesh_runtime::Table), and two
//! threads that take turns for group commit. One thread takes all queued batches, writes them together, syncs
//! once if any batch requires it, and calls all completions in order. While it calls them, the other thread
//! writes the next group. While one write is being synced, the next group grows. Reads bypass both threads.
//!
//! ```text
//!   engines ──write──► queue (bounded) ──► writer: one WriteBatch, one sync ──► done, done, done
//!      ├────load──► queue (bounded) ──► sorted file, ingested unchanged ──► done
//!      └─────get, scan─────────────────────────────► RocksDB ◄──── snapshots
//! ```
//!
//! * **A full disk** is detected in advance. The writer queries the free space of the file system. Before new work,
//!   callers ask [`has_room`](gritmesh_runtime::Disk::has_room), which returns `false` as soon as the free space is
//!   below a reserve. Work in progress may then use half of the reserve. Removals, which free space, may use a part
//!   of the rest. So RocksDB can flush, reads continue, and nothing needs repair when there is space again.
//!   The reserve does not cover compactions. If one does not fit, RocksDB slows writes down and finally stops them.
//!   They then fail with [`Full`](gritmesh_runtime::DiskError::Full), and the reserve grows until one is accepted.
//!   If space runs out when a write is already in the write-ahead log, that write and all later ones fail with
//!   [`Io`](gritmesh_runtime::DiskError::Io), because the next start may apply it.
//! * **A crash** is recovered when the database is opened. The write-ahead log is read up to its first torn
//!   record, which gives a prefix of the writes that includes all synced writes. If synced writes are
//!   missing, the log is damaged, and the directory is refused.
//! * **Damage** is detected by the database's checksums on every read and every compaction, and reported as
//!   [`Corrupt`](gritmesh_runtime::DiskError::Corrupt).
//!
//! **Deliberately absent.** Transactions, because a shard's log orders all changes; merge operators; backups,
//! because replicas are the backup; and the meaning of records, except the format of the data directory.

mod budget;
mod directory;
mod disk;
mod failure;
mod ingest;
mod journal;
mod layout;
mod legacy;
mod open;
mod open_error;
mod options;
mod permissions;
mod reclaimer;
mod snapshot;
mod space;
mod stall;
mod starts;
mod synced;
mod writer;

pub use budget::Options;
pub use disk::{RocksDisk, SortedFile, Written};
pub use open_error::OpenError;
