//! The large objects of a tenant: uploads, downloads, and the catalog.
//!
//! The machine in [`crate::objects`] moves single pieces. This module knows which nodes hold a piece, and cuts objects
//! into pieces.

mod attachments;
mod download;
mod expiry;
mod of_tenant;
mod piece_read;
mod places;
mod renewals;
mod room;
mod rounds;
mod serving;
pub(super) mod transfers;
mod unfinished;
mod upload;
mod verification;

use gritmesh_store::exchange::UploadId;
use gritmesh_store::{Blob, GritError, ObjectError, ObjectId};

pub(super) use attachments::{detach, of_actor};
pub use download::Download;
pub use of_tenant::{LargeObjects, StoredObject};
pub(super) use rounds::{has_pieces, has_unconfirmed_pieces, start};
pub(super) use serving::{asked, check, reply};
pub use upload::{PieceUpload, Upload};
pub use verification::VerifiedObject;

use crate::objects::{CatalogEntry, ExpectedRef, LargeObjectError, RefChange};
use of_tenant::{of_catalog, refused_by_catalog, unlisted};
use room::Room;
use upload::claim_all;

impl LargeObjects {
    /// Begins to upload an object.
    ///
    /// # Errors
    /// If too many uploads and downloads run on this node.
    pub fn upload(&self) -> Result<Upload, LargeObjectError> {
        self.begin_upload(self.limits().transfers)
    }

    /// Like [`Self::upload`], for a handler. Fails if half of the node's transfer permits are already in use. A handler
    /// may keep its upload open for minutes without writing, so the other half is reserved for clients and deployments.
    fn upload_of_actor(&self) -> Result<Upload, LargeObjectError> {
        self.begin_upload(self.limits().transfers.div_ceil(2))
    }

    /// Begins an upload, unless this node already runs `transfers` uploads and downloads.
    fn begin_upload(&self, transfers: usize) -> Result<Upload, LargeObjectError> {
        let transfer = self.node.transfers.begin(transfers)?;
        Ok(Upload::new(PieceUpload::new(self.clone(), self.new_upload(), transfer)))
    }

    /// Opens an object for reading.
    ///
    /// # Errors
    /// If there is no such object, its first piece cannot be read, the catalog does not answer, or too many uploads and
    /// downloads run on this node.
    pub async fn open(&self, id: ObjectId) -> Result<Download, LargeObjectError> {
        let transfer = self.node.transfers.begin(self.limits().transfers)?;
        let root = match self.read(id).ask_holders().await {
            Ok(root) => root,
            Err(not_held) => {
                // The holders may lack the pieces of an object that exists. Only the catalog knows whether it does.
                if self.list(id.to_string(), None, 1).await?.is_empty() {
                    return Err(LargeObjectError::Missing { id: id.to_string() });
                }
                not_held.ask_others().await.map_err(|_| LargeObjectError::Unavailable { piece: id })?
            }
        };
        Download::new(self.clone(), id, root, transfer)
    }

    /// Like [`Self::open`], for an object that is known to exist. It never waits for the catalog.
    pub(super) async fn open_existing(&self, id: ObjectId) -> Result<Download, LargeObjectError> {
        let transfer = self.node.transfers.begin(self.limits().transfers)?;
        let root = self.read(id).finish().await.map_err(|_| LargeObjectError::Unavailable { piece: id })?;
        Download::new(self.clone(), id, root, transfer)
    }

    /// Begins to store single pieces for an upload.
    ///
    /// # Errors
    /// If the upload began too long ago, or too many uploads and downloads run on this node.
    pub fn upload_pieces(&self, upload: UploadId) -> Result<PieceUpload, LargeObjectError> {
        self.check_time(upload)?;
        let transfer = self.node.transfers.begin(self.limits().transfers)?;
        Ok(PieceUpload::new(self.clone(), unlisted(upload), transfer))
    }

    /// Returns those `ids` whose pieces the cluster lacks. The upload claims the other pieces, so that they do not
    /// expire. It claims none if the tenant has offered far more than its size limit within a day.
    ///
    /// # Errors
    /// If the upload began too long ago, or too many uploads and downloads run on this node.
    pub async fn missing(
        &self,
        upload: UploadId,
        ids: Vec<ObjectId>,
    ) -> Result<Vec<ObjectId>, LargeObjectError> {
        self.check_time(upload)?;
        // The holders must look up each piece, so this request counts against the limit of concurrent uploads.
        let _transfer = self.node.transfers.begin(self.limits().transfers)?;
        Ok(renewals::offer(self, unlisted(upload), ids).await)
    }

    /// Checks whether the tenant has room for a new object of this size. [`Upload`] does this by itself. A client that
    /// stores single pieces should call this first, or it learns of the limit only after it has sent them all.
    ///
    /// # Errors
    /// If the object would exceed the limit of the tenant, or the catalog does not answer.
    pub async fn check_room(&self, bytes: u64) -> Result<(), LargeObjectError> {
        Room::of(self).await?.check(bytes)
    }

    /// Adds an object to the catalog after all its pieces have been stored.
    ///
    /// # Errors
    /// If a piece is not stored or does not fit its index, the object has headers, the upload began too long ago, the
    /// tenant has no room for the object, the catalog does not answer, or too many uploads and downloads run on this node.
    pub async fn complete(&self, upload: UploadId, id: ObjectId) -> Result<StoredObject, LargeObjectError> {
        self.check_time(upload)?;
        let _transfer = self.node.transfers.begin(self.limits().transfers)?;
        let root = self.read(id).finish().await?;
        let invalid = |error| GritError::Object { id, error };
        let blob = Blob::view(&root).map_err(invalid)?;
        // A blob with headers is refused. No download returns headers, so they would only give the same content a
        // second id.
        if blob.headers().next().is_some() {
            return Err(invalid(ObjectError::Invalid { what: "the header list of a large object" }).into());
        }
        let length = blob.length();
        let completion = self.node.transfers.begin_completion(self.piece(id));
        // A few small indexes can describe terabytes, so the limit is checked before any of them is read.
        let is_new = self.list(id.to_string(), None, 1).await?.is_empty();
        // A small object is a single piece that is larger than its content, so count the larger size.
        let bytes = length.max(root.len() as u64);
        // Only a new object lowers the count of unfinished bytes, and only once. Otherwise a client could reset the
        // count by completing an object repeatedly, or many times at once.
        let mut finished_bytes = if is_new && completion.is_some() { bytes } else { 0 };
        if is_new {
            self.check_room(length).await?;
            finished_bytes += renewals::count_object(self, id, bytes).await?;
        }
        // The client may have stored several objects with one upload, or this object may have existed before. The
        // catalog keeps the pieces of only one upload for each object. So the pieces are claimed again, under a new
        // upload id that belongs only to this object.
        let own = self.new_upload();
        claim_all(self, own, id, is_new).await?;
        let stored = self.add(own, StoredObject { id, bytes: length }).await?;
        self.node.transfers.unfinished.lock().finish(&self.tenant, finished_bytes);
        Ok(stored)
    }

    /// Pins an object, so that it never expires, or removes the pin.
    ///
    /// # Errors
    /// If there is no such object, or the catalog does not answer.
    pub async fn pin(&self, id: ObjectId, pinned: bool) -> Result<CatalogEntry, LargeObjectError> {
        let now = self.catalog_time().await?;
        let pinned = self.catalog().pin(id.to_string(), pinned, now.0).await;
        pinned.map_err(refused_by_catalog)
    }

    /// The object that a ref names.
    ///
    /// # Errors
    /// If the catalog does not answer.
    pub async fn find_ref(&self, name: String) -> Result<Option<String>, LargeObjectError> {
        self.catalog().find(name).await.map_err(of_catalog)
    }

    /// Lists the refs whose names begin with `prefix`, sorted by name, from the first one after `after`. Each has the
    /// id of its object. Returns at most 1,000 refs.
    ///
    /// # Errors
    /// If the catalog does not answer.
    pub async fn list_refs(
        &self,
        prefix: String,
        after: Option<String>,
        limit: usize,
    ) -> Result<Vec<(String, String)>, LargeObjectError> {
        self.catalog().list_refs(prefix, after, limit).await.map_err(of_catalog)
    }

    /// The last objects that a ref has named, the newest first.
    ///
    /// # Errors
    /// If the catalog does not answer.
    pub async fn ref_history(&self, name: String) -> Result<Vec<RefChange>, LargeObjectError> {
        self.catalog().ref_history(name).await.map_err(of_catalog)
    }

    /// Sets the object that a ref names, or deletes the ref if `id` is `None`.
    pub async fn set_ref(
        &self,
        name: String,
        id: Option<ObjectId>,
        expected: ExpectedRef,
    ) -> Result<(), LargeObjectError> {
        let (id, now) = (id.map(|id| id.to_string()), self.catalog_time().await?);
        let named = self.catalog().name(name, id, expected, now.0).await;
        named.map_err(refused_by_catalog)
    }

    /// The time when an object expires, in milliseconds since 1970. `None` if something keeps it, so that it never
    /// expires.
    pub fn expires_ms(&self, entry: &CatalogEntry) -> Option<u64> {
        let kept_ms = self.limits().kept.as_millis() as u64;
        (!entry.is_kept()).then(|| entry.unused_since_ms.saturating_add(kept_ms))
    }

    /// Reads every copy of an object, and replaces missing and damaged ones.
    ///
    /// # Errors
    /// If there is no such object, a piece has no intact copy that can be read now, the catalog does not
    /// answer, or too many uploads and downloads run on this node.
    pub async fn verify(&self, id: ObjectId) -> Result<VerifiedObject, LargeObjectError> {
        verification::verify(self, id).await
    }
}
