//! The large objects that clients have stored, and what nodes sent when clients read them.

use gritmesh_runtime::Instant;
use gritmesh_store::ObjectId;

use crate::world::NodeIndex;

/// A large object that clients have stored, or have tried to store.
#[derive(Clone, Debug)]
pub struct LargeObject {
    /// The tenant. No other tenant has an object with this content.
    pub tenant: &'static str,
    /// The id, which follows from the content.
    pub id: ObjectId,
    /// When a client first learned that the object is stored and has a pin, a ref or an attachment, so that
    /// it cannot expire. `None` if no client did.
    pub kept_since: Option<Instant>,
    /// Whether a client has tried to remove the pin, the ref or the attachment of the object.
    pub is_released: bool,
    /// Whether every shard had several replicas when the upload began, so that each piece is on two disks. A new
    /// shard has only one replica.
    pub has_copies: bool,
    /// The reads of the object. During the faults, a read is recorded only if it returned complete
    /// content, or denied an object that was already kept. At the end of the run, all reads are recorded.
    pub reads: Vec<ObjectRead>,
}

/// A client's attempt to read a large object.
#[derive(Clone, Debug)]
pub struct ObjectRead {
    /// The time of the answer.
    pub at: Instant,
    /// The node through which the client read the object.
    pub through: NodeIndex,
    /// The tenant of the client.
    pub tenant: &'static str,
    /// The content, or the reason why the client got none.
    pub answer: ObjectAnswer,
}

/// What a client gets when it reads a large object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectAnswer {
    /// The content that was stored.
    Right,
    /// Wrong content, with its length in bytes.
    Wrong(usize),
    /// The node says that there is no such object.
    Missing,
    /// The read has failed with another error.
    Failed(String),
}

impl LargeObject {
    /// Whether the object must be readable at the end of a run. That requires a pin, a ref or an
    /// attachment. If a disk has lost or damaged data, it also requires that the object had several copies.
    pub fn must_exist(&self, has_bad_disk: bool) -> bool {
        self.kept_since.is_some() && !self.is_released && (self.has_copies || !has_bad_disk)
    }
}
