//! Grit: content-addressed objects that store the history of durable actors.
//!
//! **Problem.** A node must be able to verify a copy of an actor's history, copies must be cheap to send, and
//! every fork of a history must be detected. The cost of a step must depend on the size of the change, not on
//! the size of the state.
//!
//! **Design.** The id of an object is BLAKE3 over its kind and its canonical encoding. Equal content has one
//! id regardless of how it was created, and a copy from any source can be checked. The last column of the
//! diagram names the modules:
//!
//! ```text
//! step ──previous──► step ──► …                  a chain: one actor's history         step, chain
//!  ├─ core ────► tree: name → bytes, blob, tree   a map cut into nodes by content      map
//!  ├─ inbox ───► mailbox: peer → last read        the same map with other values       map
//!  ├─ outbox ──► mailbox: peer → last sent ──► message ──previous──► message           message
//!  └─ journal ─► blob, cut into 64 KiB leaves if it is big                             blob, chunks
//! ```
//!
//! Sources of objects implement [`Objects`]. Every hash is checked before the content is used. The objects of one
//! step are stored and sent together as a [`Pack`]. `docs/format.md` describes every encoding. The pieces of large
//! objects are spread over the cluster, and [`exchange`] moves them between nodes.
//!
//! **Deliberately absent.** The heads of actors, which the shard stores; disks, which are behind the traits
//! of `runtime`; and decisions about retention. This crate itself performs no I/O.

mod archive;
mod blob;
mod chain;
mod check;
mod chunks;
mod collect;
mod error;
pub mod exchange;
mod headers;
mod id;
mod map;
mod message;
mod object;
mod objects;
mod occurrences;
mod pack;
mod range;
mod step;
#[cfg(any(test, feature = "worlds"))]
#[doc(hidden)]
pub mod worlds;

pub use blob::{Blob, BlobBody, BlobView, LEAF_BYTES};
pub use chain::{CHAIN_STEPS_MAX, ChainError, ChainFault, Walk, walk};
pub use chunks::{BLOB_BYTES_MAX, BlobReader, BlobWriter, READ_BYTES_MAX, blob_of};
pub use collect::{COLLECT_OBJECTS_MAX, TREE_DEPTH_MAX, collect_value};
pub use error::{GritError, ObjectError, ReadError};
pub use headers::{HEADERS_BYTES_MAX, Headers};
pub use id::{ObjectId, ObjectKind, ParseObjectIdError};
pub use map::{
    Changes, Compared, Difference, Edited, INLINE_VALUE_BYTES_MAX, KEY_BYTES_MAX, MapIter, MapKind,
    NODE_BYTES_LIMIT, RecentNodes, SortedMap, Value, compare, diff,
};
pub use message::{CONTENT_BYTES_MAX, Content, Message, MessageView};
pub use object::{OBJECT_BYTES_MAX, Object};
pub use objects::{MemoryObjects, Objects};
pub use occurrences::{OccurrenceChanges, RemovedPart, StateRoots, occurrence_changes};
pub use pack::{PACK_BYTES_MAX, Pack, PackEntry, PackError};
pub use range::{BlobRange, RangePart};
pub use step::{Step, StepView};
