//! Large objects that a handler writes or reads part by part.

use std::fmt;
use std::sync::Arc;

use super::AttachmentError;
use crate::activation::host::objects::{Attachment, ObjectAccess, ObjectDownload, ObjectUpload};
use crate::durable::large_blob::LargeBlob;
use crate::durable::turn_context::TurnContext;

/// Writes a large object, and attaches it to the actor under a name. If the writer is dropped before it is finished,
/// nothing changes.
pub struct AttachmentWriter {
    name: String,
    content: LargeBlobWriter,
}

impl AttachmentWriter {
    pub(super) fn new(name: &str, content: LargeBlobWriter) -> Self {
        Self { name: name.to_owned(), content }
    }

    /// Appends bytes. Waits while earlier bytes are still on their way to the nodes that store them.
    ///
    /// # Errors
    /// If a part of the object cannot be stored, or the tenant has no room for it.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), AttachmentError> {
        self.content.write(bytes).await
    }

    /// Completes the upload, and adds the object to the objects of the actor.
    ///
    /// # Errors
    /// If a part of the object cannot be stored, the tenant or the actor has no room for it, or the handler has ended.
    pub async fn finish(self) -> Result<Attachment, AttachmentError> {
        let Self { name, content: LargeBlobWriter { upload, access, turn } } = self;
        let id = upload.finish().await?;
        attach(&*access, &turn, &name, id).await
    }
}

/// Writes a large object that the handler then puts into the state of its actor. If the state does not contain the
/// object when the handler ends, the object expires after a day.
pub struct LargeBlobWriter {
    upload: Box<dyn ObjectUpload>,
    access: Arc<dyn ObjectAccess>,
    turn: Arc<TurnContext>,
}

impl LargeBlobWriter {
    pub(super) fn new(
        upload: Box<dyn ObjectUpload>,
        access: Arc<dyn ObjectAccess>,
        turn: Arc<TurnContext>,
    ) -> Self {
        Self { upload, access, turn }
    }

    /// Appends bytes. Waits while earlier bytes are still on their way to the nodes that store them.
    ///
    /// # Errors
    /// If a part of the object cannot be stored, or the tenant has no room for it.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), AttachmentError> {
        Ok(self.upload.push(bytes).await?)
    }

    /// Completes the upload, and returns the large blob that the handler puts into the state.
    ///
    /// # Errors
    /// If a part of the object cannot be stored, the tenant has no room for it, or the handler has ended.
    pub async fn finish(self) -> Result<LargeBlob, AttachmentError> {
        let Self { upload, access, turn } = self;
        let id = upload.finish().await?;
        attach_blob(&*access, &turn, id).await
    }
}

/// Reads a large object for a handler. The inner download is `None` if there are no bytes to read.
pub struct AttachmentReader(Option<Box<dyn ObjectDownload>>);

impl AttachmentReader {
    pub(super) fn new(download: Option<Box<dyn ObjectDownload>>) -> Self {
        Self(download)
    }

    /// The next bytes; `None` at the end.
    ///
    /// # Errors
    /// If a part of the object cannot be read now.
    pub async fn read(&mut self) -> Result<Option<Vec<u8>>, AttachmentError> {
        match &mut self.0 {
            Some(download) => Ok(download.read().await?),
            None => Ok(None),
        }
    }

    pub(super) async fn read_all(mut self) -> Result<Vec<u8>, AttachmentError> {
        let mut bytes = Vec::new();
        while let Some(part) = self.read().await? {
            bytes.extend(part);
        }
        Ok(bytes)
    }
}

/// Asks the cluster to keep an object for the actor, then adds the attachment to the actor's state. This order ensures
/// that the cluster already keeps the object when a step refers to it.
pub(super) async fn attach(
    access: &dyn ObjectAccess,
    turn: &TurnContext,
    name: &str,
    id: String,
) -> Result<Attachment, AttachmentError> {
    let attachment = access.attach(id).await?;
    // The handler may have added other objects since it began to add this one.
    let is_added = turn.attachments(|attachments| attachments.insert(name, &attachment))?;
    if is_added { Ok(attachment) } else { Err(AttachmentError::TooMany) }
}

/// Asks the cluster to keep an object for the actor, and returns its large blob. The cluster keeps the object while the
/// actor's state contains the blob.
pub(super) async fn attach_blob(
    access: &dyn ObjectAccess,
    turn: &TurnContext,
    id: String,
) -> Result<LargeBlob, AttachmentError> {
    let attachment = access.attach(id).await?;
    Ok(turn.attachments(|attachments| Ok(attachments.add_blob(attachment)))?)
}

impl fmt::Debug for AttachmentWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AttachmentWriter").field("name", &self.name).finish_non_exhaustive()
    }
}

impl fmt::Debug for LargeBlobWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LargeBlobWriter")
    }
}

impl fmt::Debug for AttachmentReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AttachmentReader")
    }
}
