//! The large objects that a handler of a described type writes part by part.

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{Failure, FailureCode};

use crate::activation::host::objects::Attachment;
use crate::api::attachments::{AttachmentError, AttachmentWriter, Attachments};
use crate::api::described::request::ObjectPart;

/// Maximum number of unfinished uploads of one handler. Each upload holds a part in memory, and counts against the
/// node's small limit of concurrent transfers.
const UPLOADS_MAX: usize = 4;

/// The uploads of one handler, by the numbers that the handler has given them. While a part is being written, its
/// future owns the writer, and the entry is `None`.
#[derive(Default)]
pub(super) struct Uploads(Arc<Mutex<BTreeMap<u32, Option<AttachmentWriter>>>>);

impl Uploads {
    /// Returns the future that writes a part. For the last part, the future returns the object's attachment.
    ///
    /// # Errors
    /// If the handler has too many uploads, or if the part is out of order or arrives before its predecessor is
    /// written.
    pub(super) fn write(
        &self,
        objects: Attachments,
        part: ObjectPart,
    ) -> Result<impl Future<Output = Result<Option<Attachment>, AttachmentError>> + use<>, Failure> {
        let (writer, uploads) = (self.take_writer(&part)?, Arc::clone(&self.0));
        Ok(async move {
            let written = append(writer, &objects, &part).await;
            let writer = {
                let mut uploads = uploads.lock();
                uploads.remove(&part.upload);
                if !part.is_last {
                    uploads.insert(part.upload, Some(written?));
                    return Ok(None);
                }
                written?
            };
            writer.finish().await.map(Some)
        })
    }

    /// The writer that has written the previous part. `None` for a first part.
    fn take_writer(&self, part: &ObjectPart) -> Result<Option<AttachmentWriter>, Failure> {
        let mut uploads = self.0.lock();
        let is_full = uploads.len() >= UPLOADS_MAX;
        match (part.is_first, uploads.get_mut(&part.upload)) {
            (false, Some(writer @ Some(_))) => Ok(writer.take()),
            (true, None) if is_full => {
                let detail = format!("a handler leaves at most {UPLOADS_MAX} large objects unfinished");
                Err(Failure::new(FailureCode::TooLarge, detail))
            }
            (true, None) => Ok(uploads.insert(part.upload, None).flatten()),
            _ => {
                let detail = format!("the part does not follow a written part of upload {}", part.upload);
                Err(Failure::new(FailureCode::BadArguments, detail))
            }
        }
    }
}

async fn append(
    writer: Option<AttachmentWriter>,
    objects: &Attachments,
    part: &ObjectPart,
) -> Result<AttachmentWriter, AttachmentError> {
    let mut writer = match writer {
        Some(writer) => writer,
        None => objects.create(&part.name).await?,
    };
    writer.write(&part.content).await?;
    Ok(writer)
}
