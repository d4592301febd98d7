//! Downloads of large objects. A download reads the pieces in order, and requests the next ones in advance.

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use gritmesh_store::{Blob, BlobRange, GritError, ObjectId, RangePart};

use super::of_tenant::LargeObjects;
use super::piece_read::PieceRead;
use super::transfers::Transfer;
use crate::objects::LargeObjectError;

/// A large object that is being read, part by part.
pub struct Download {
    objects: LargeObjects,
    id: ObjectId,
    length: u64,
    root: Arc<[u8]>,
    /// The parts that are still to be read, in order.
    next: VecDeque<Part>,
    _transfer: Transfer,
}

enum Part {
    /// Bytes that have been read, and are returned next.
    Here(Vec<u8>),
    Waits(BlobRange),
    Requested(BlobRange, PieceRead),
}

impl Download {
    pub(super) fn new(
        objects: LargeObjects,
        id: ObjectId,
        root: Arc<[u8]>,
        transfer: Transfer,
    ) -> Result<Self, LargeObjectError> {
        let length = Blob::view(&root).map_err(|error| GritError::Object { id, error })?.length();
        let mut download = Self { objects, id, length, root, next: VecDeque::new(), _transfer: transfer };
        download.select(0..length)?;
        Ok(download)
    }

    /// The size of the whole object in bytes.
    pub const fn length(&self) -> u64 {
        self.length
    }

    /// Chooses the bytes to read. Without this, the whole object is read.
    ///
    /// # Errors
    /// If the first piece of the object is invalid.
    pub fn select(&mut self, range: Range<u64>) -> Result<(), LargeObjectError> {
        self.next.clear();
        let part = BlobRange::new(self.id, range.start, range.end).read(&self.root)?;
        self.insert(part);
        Ok(())
    }

    /// The next bytes; `None` at the end. After an error or a cancellation, the next call requests the same bytes again.
    ///
    /// # Errors
    /// If a piece cannot be read now, or does not fit its index.
    pub async fn read(&mut self) -> Result<Option<Vec<u8>>, LargeObjectError> {
        loop {
            self.request();
            let (range, read) = match self.next.pop_front() {
                None => return Ok(None),
                Some(Part::Here(bytes)) if bytes.is_empty() => continue,
                Some(Part::Here(bytes)) => return Ok(Some(bytes)),
                Some(Part::Requested(range, read)) => (range, read),
                Some(Part::Waits(range)) => {
                    let read = self.objects.read(range.id());
                    (range, read)
                }
            };
            // The part stays in the queue until it is read. Otherwise an error or a cancellation would skip it.
            self.next.push_front(Part::Waits(range.clone()));
            let bytes = read.finish().await.inspect_err(|_| self.forget_requests());
            let bytes = bytes.map_err(|error| match error {
                // The object exists, so this piece exists, too. It may be readable later.
                LargeObjectError::Missing { .. } => LargeObjectError::Unavailable { piece: range.id() },
                error => error,
            })?;
            let part = range.read(&bytes)?;
            self.next.pop_front();
            self.insert(part);
        }
    }

    /// Puts the content of a piece at the front of `next`, because it comes before all other parts of the
    /// object.
    fn insert(&mut self, part: RangePart) {
        match part {
            RangePart::Data(bytes) => self.next.push_front(Part::Here(bytes)),
            RangePart::Pieces(pieces) => {
                pieces.into_iter().rev().for_each(|piece| self.next.push_front(Part::Waits(piece)));
            }
        }
    }

    /// Drops the read-ahead requests after an error, because they have probably failed for the same reason.
    fn forget_requests(&mut self) {
        for part in &mut self.next {
            if let Part::Requested(range, _) = part {
                *part = Part::Waits(range.clone());
            }
        }
    }

    /// Requests the pieces that are read next, as many as may be in memory at the same time.
    fn request(&mut self) {
        for part in self.next.iter_mut().take(self.objects.limits().window) {
            if let Part::Waits(range) = part {
                let read = self.objects.read(range.id());
                *part = Part::Requested(range.clone(), read);
            }
        }
    }
}

impl fmt::Debug for Download {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Download").field("id", &self.id).field("length", &self.length).finish_non_exhaustive()
    }
}
