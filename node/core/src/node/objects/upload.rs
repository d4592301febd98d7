//! Uploads of large objects. An upload cuts the content into pieces, and writes a few of them at a time.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;

use futures::channel::oneshot;
use futures::future::join_all;
use gritmesh_store::exchange::{Claim, ExchangeError, PieceOperation, PieceOutcome, UploadId};
use gritmesh_store::{BlobRange, BlobWriter, GritError, Object, ObjectId, ObjectKind, RangePart};

use super::of_tenant::{LargeObjects, StoredObject};
use super::places::places;
use super::room::Room;
use super::transfers::Transfer;
use crate::objects::LargeObjectError;

/// An upload of one object, whose content arrives in parts. If the upload is dropped before its end, its
/// pieces expire.
pub struct Upload {
    pieces: PieceUpload,
    writer: BlobWriter,
    bytes: u64,
    /// The tenant's used space and limit when the upload began. `None` before the first bytes.
    room: Option<Room>,
}

impl Upload {
    pub(super) const fn new(pieces: PieceUpload) -> Self {
        Self { pieces, writer: BlobWriter::plain(), bytes: 0, room: None }
    }

    /// Appends bytes. Waits while too many pieces are on their way to the nodes that hold them.
    ///
    /// # Errors
    /// If a piece cannot be stored, the tenant has no room for the object, or the upload takes too long. After an error,
    /// or if the future is dropped before its end, the upload cannot continue.
    pub async fn push(&mut self, bytes: &[u8]) -> Result<(), LargeObjectError> {
        // A failed or cancelled push loses pieces that the index lists. So `is_broken` is set until the push succeeds.
        if std::mem::replace(&mut self.pieces.is_broken, true) {
            return Err(LargeObjectError::BrokenUpload);
        }
        self.bytes += bytes.len() as u64;
        let room = match self.room {
            Some(room) => room,
            None => Room::of(&self.pieces.objects).await?,
        };
        self.room = Some(room);
        room.check(self.bytes)?;
        for piece in self.writer.push(bytes).map_err(GritError::Argument)? {
            self.pieces.write(piece).await?;
        }
        self.pieces.is_broken = false;
        Ok(())
    }

    /// Ends the upload, and adds the object to the catalog. After that, a majority of the holders has each
    /// piece on disk.
    ///
    /// # Errors
    /// If a piece cannot be stored, the tenant has no room for the object, the upload takes too long, the catalog does
    /// not answer, or the content has another id than `expected`.
    pub async fn finish(self, expected: Option<ObjectId>) -> Result<StoredObject, LargeObjectError> {
        let Self { mut pieces, writer, bytes, .. } = self;
        if pieces.is_broken {
            return Err(LargeObjectError::BrokenUpload);
        }
        let (id, rest) = writer.finish();
        // Check the id before the root piece is stored. Once it is stored, a client with the id can read the object.
        if expected.is_some_and(|expected| expected != id) {
            return Err(LargeObjectError::OtherContent { found: id });
        }
        for piece in rest {
            pieces.write(piece).await?;
        }
        pieces.finish().await?;
        let stored = pieces.objects.add(pieces.upload, StoredObject { id, bytes }).await?;
        pieces.uncount();
        Ok(stored)
    }
}

impl fmt::Debug for Upload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Upload").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

/// Stores single pieces of an object that the client itself has cut into pieces.
pub struct PieceUpload {
    objects: LargeObjects,
    upload: UploadId,
    /// The pieces that are being written, oldest first.
    running: VecDeque<(ObjectId, oneshot::Receiver<PieceOutcome>)>,
    /// The size of the pieces that count as unfinished.
    counted_bytes: u64,
    /// Whether a piece may be lost, so that the upload must not succeed.
    is_broken: bool,
    /// The permit for this upload. It is `None` only during `drop`.
    transfer: Option<Transfer>,
}

impl PieceUpload {
    pub(super) const fn new(objects: LargeObjects, upload: UploadId, transfer: Transfer) -> Self {
        Self {
            objects,
            upload,
            running: VecDeque::new(),
            counted_bytes: 0,
            is_broken: false,
            transfer: Some(transfer),
        }
    }

    /// Stores a piece. Waits while too many others are on their way to the nodes that hold them.
    ///
    /// # Errors
    /// If the bytes are not the canonical encoding of a blob, an earlier piece could not be stored, the tenant has too
    /// many unfinished uploads, or the upload takes too long.
    pub async fn push(&mut self, bytes: Vec<u8>) -> Result<(), LargeObjectError> {
        let piece = Object::check(ObjectKind::Blob, bytes.into()).map_err(GritError::Argument)?;
        self.write(piece).await
    }

    /// Waits until a majority of the holders has each piece on disk.
    ///
    /// # Errors
    /// If a piece cannot be stored.
    pub async fn finish(&mut self) -> Result<(), LargeObjectError> {
        while !self.running.is_empty() {
            self.finish_oldest().await?;
        }
        if self.is_broken { Err(LargeObjectError::BrokenUpload) } else { Ok(()) }
    }

    async fn write(&mut self, object: Object) -> Result<(), LargeObjectError> {
        self.objects.check_time(self.upload)?;
        while self.running.len() >= self.objects.limits().upload_window {
            self.finish_oldest().await?;
        }
        let claim = Claim { piece: self.objects.piece(object.id()), upload: self.upload };
        let places = places(&self.objects.node, &claim.piece);
        let (to, quorum, bytes) = (places.holders, places.quorum, object.bytes().clone());
        // With too few holders, the write fails before it sends anything. If it counted, retries during an outage would
        // lock the tenant out.
        if to.len() >= quorum {
            self.count(bytes.len() as u64)?;
        }
        let written =
            self.objects.node.machines.begin_operation(PieceOperation::Write { claim, bytes, to, quorum });
        self.running.push_back((object.id(), written));
        Ok(())
    }

    /// Counts a piece as unfinished, if tenants have a limit.
    fn count(&mut self, bytes: u64) -> Result<(), LargeObjectError> {
        let LargeObjects { node, tenant, .. } = &self.objects;
        let Some(limit_bytes) = node.options.tenant_objects_bytes else { return Ok(()) };
        let period = (node.environment.clock.now(), self.objects.limits().kept);
        node.transfers.unfinished.lock().add(period, tenant, bytes, limit_bytes)?;
        self.counted_bytes += bytes;
        Ok(())
    }

    /// Removes this upload's pieces from the tenant's count of unfinished bytes.
    fn uncount(&mut self) {
        let LargeObjects { node, tenant, .. } = &self.objects;
        node.transfers.unfinished.lock().finish(tenant, std::mem::take(&mut self.counted_bytes));
    }

    async fn finish_oldest(&mut self) -> Result<(), LargeObjectError> {
        let Some((id, written)) = self.running.front_mut() else { return Ok(()) };
        let (id, outcome) = (*id, written.await);
        self.running.pop_front();
        self.is_broken |= outcome != Ok(PieceOutcome::Written);
        match outcome {
            Ok(PieceOutcome::Written) => Ok(()),
            Ok(PieceOutcome::Failed(error)) => {
                let error = LargeObjectError::of_piece(error, id);
                // An upload that fails on a full disk does not count as unfinished. Otherwise such attempts would lock
                // the tenant out even after there is room again.
                if error == LargeObjectError::Full {
                    self.uncount();
                }
                Err(error)
            }
            // The node is stopping.
            _ => Err(LargeObjectError::of_piece(ExchangeError::Unavailable, id)),
        }
    }
}

impl Drop for PieceUpload {
    /// Keeps the permit until the writes have ended, because nothing else limits the pieces that wait in memory.
    fn drop(&mut self) {
        if self.running.is_empty() {
            return;
        }
        let (running, transfer) = (std::mem::take(&mut self.running), self.transfer.take());
        self.objects.node.environment.spawn.spawn(Box::pin(async move {
            join_all(running.into_iter().map(|(_, written)| written)).await;
            drop(transfer);
        }));
    }
}

impl fmt::Debug for PieceUpload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PieceUpload").field("upload", &self.upload).finish_non_exhaustive()
    }
}

/// Claims all pieces of an object for an upload. A majority of the holders must have each piece. If the object
/// `is_new`, each piece must also match its entry in the index.
pub(super) async fn claim_all(
    objects: &LargeObjects,
    upload: UploadId,
    id: ObjectId,
    is_new: bool,
) -> Result<(), LargeObjectError> {
    claim_some(objects, upload, vec![id]).await?;
    let (mut next, mut seen) = (vec![BlobRange::new(id, 0, u64::MAX)], BTreeSet::new());
    while let Some(range) = next.pop() {
        let bytes = objects.read(range.id()).finish().await?;
        let RangePart::Pieces(pieces) = range.read(&bytes)? else { continue };
        let ids: BTreeSet<ObjectId> = pieces.iter().map(BlobRange::id).collect();
        claim_some(objects, upload, ids.into_iter().collect()).await?;
        let (leaves, indexes): (BTreeSet<_>, BTreeSet<_>) = pieces.into_iter().partition(BlobRange::is_leaf);
        if is_new {
            check_leaves(objects, leaves).await?;
        }
        // An index that occurs again has the same pieces, which are already claimed.
        next.extend(indexes.into_iter().filter(|index| seen.insert(index.clone())));
    }
    Ok(())
}

/// Reads and checks leaves, a few at a time. Their index comes from the client, and may state a wrong length or list
/// another index as a leaf. Nobody could read such an object to its end.
async fn check_leaves(objects: &LargeObjects, leaves: BTreeSet<BlobRange>) -> Result<(), LargeObjectError> {
    let (mut leaves, mut reads) = (leaves.into_iter(), VecDeque::new());
    loop {
        let room = objects.limits().window.max(1) - reads.len();
        reads.extend(leaves.by_ref().take(room).map(|leaf| (objects.read(leaf.id()), leaf)));
        let Some((read, leaf)) = reads.pop_front() else { return Ok(()) };
        leaf.read(&read.finish().await?)?;
    }
}

async fn claim_some(
    objects: &LargeObjects,
    upload: UploadId,
    ids: Vec<ObjectId>,
) -> Result<(), LargeObjectError> {
    match objects.offer(upload, ids).await.first() {
        Some(piece) => Err(LargeObjectError::Unavailable { piece: *piece }),
        None => Ok(()),
    }
}
