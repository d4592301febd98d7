//! The interface through which actors use large objects.
//!
//! **Problem.** An object of any size can belong to an actor. Its pieces are on the disks of many nodes, which
//! this crate does not know.
//!
//! **Design.** A [`Host`](crate::Host) gives each handler an [`ObjectAccess`], which stores and reads objects. It also
//! makes an [`Attachment`] of an object that the actor wants to keep. From then on, the host keeps the object. The
//! actor's next step may be refused or never made, so the host asks the actor later whether its state contains the
//! attachment.
//!
//! **Deliberately absent.** Pieces, nodes and catalogs: an [`ObjectAccess`] hides them.

use std::ops::Range;

use futures::future::BoxFuture;
use gritmesh_runtime::Failure;
use serde::{Deserialize, Serialize};

/// The reserved name of two things: the collection that lists an actor's attachments, and the built-in method that
/// returns the keys of these attachments. An application cannot give this name to a field or a method.
pub const ATTACHMENTS: &str = "$attachments";

/// A large object that belongs to an actor. The state of the actor contains this value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// The id of the object, which is computed from its content. Other programs can read the object by this id.
    pub id: String,
    /// The size of the object in bytes.
    pub bytes: u64,
    /// Distinguishes this attachment from all others in the tenant, even from those of the same object.
    pub key: String,
}

/// The large objects of an actor's tenant, for one handler of the actor.
pub trait ObjectAccess: Send + Sync {
    /// Begins to store an object.
    ///
    /// # Errors
    /// If the node runs too many transfers.
    fn upload(&self) -> Result<Box<dyn ObjectUpload>, Failure>;

    /// Attaches an object to the actor. The tenant must have the object.
    fn attach(&self, id: String) -> BoxFuture<'_, Result<Attachment, Failure>>;

    /// Opens a range of an object for reading. Bytes after the end of the object are ignored.
    fn open(&self, id: String, range: Range<u64>) -> BoxFuture<'_, Result<Box<dyn ObjectDownload>, Failure>>;
}

/// An object that is being stored.
pub trait ObjectUpload: Send {
    /// Appends bytes.
    fn push<'a>(&'a mut self, bytes: &'a [u8]) -> BoxFuture<'a, Result<(), Failure>>;

    /// Ends the upload, and returns the id of the object.
    fn finish(self: Box<Self>) -> BoxFuture<'static, Result<String, Failure>>;
}

/// An object that is being read.
pub trait ObjectDownload: Send {
    /// The next bytes; `None` at the end.
    fn read(&mut self) -> BoxFuture<'_, Result<Option<Vec<u8>>, Failure>>;
}
