//! Blobs that do not fit into one object: leaves of 64 KiB under indices of hashes.
//!
//! **Problem.** A single hash over a gigabyte can only be checked after the last byte has arrived.
//!
//! **Design.** The bytes are split into leaves of [`LEAF_BYTES`]. Indices of up to 1,024 ids are stacked
//! above the leaves until one index remains. A reader can check any range with the few objects on the path to
//! it. Bytes that fit into one leaf are stored as that single object, so small blobs have no overhead.
//!
//! **Deliberately absent.** Content-defined chunking. Data that changes in small parts belongs in a map.

use crate::blob::{Blob, BlobBody, BlobView, INDEX_LEVELS_MAX, INDEX_PIECES_MAX, LEAF_BYTES, span};
use crate::error::{GritError, ObjectError, at_most};
use crate::headers::{self, Headers};
use crate::id::{ObjectId, ObjectKind};
use crate::object::Object;
use crate::objects::{Objects, read_checked};

/// Size limit of a blob: the capacity of `INDEX_LEVELS_MAX` levels of indices.
pub const BLOB_BYTES_MAX: u64 = span(INDEX_LEVELS_MAX);

/// Maximum number of bytes that one read returns. Longer blobs are read in ranges.
pub const READ_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Builds a blob without headers. Returns its id and its objects.
pub fn blob_of(bytes: &[u8]) -> (ObjectId, Vec<Object>) {
    let mut writer = BlobWriter::plain();
    let mut objects = writer.push(bytes).expect("memory is smaller than the largest blob");
    let (id, rest) = writer.finish();
    objects.extend(rest);
    (id, objects)
}

/// Builds a blob from bytes that arrive in parts. Only one leaf and the unfinished indices are in memory.
#[derive(Debug)]
pub struct BlobWriter {
    headers: Headers,
    length: u64,
    leaf: Vec<u8>,
    /// Ids that are not in a finished index yet, by level, starting with the leaves.
    open: Vec<Vec<ObjectId>>,
}

impl BlobWriter {
    /// Starts a blob with headers.
    ///
    /// # Errors
    /// If the headers are not in order, or are too large.
    pub fn new(headers: Headers) -> Result<Self, ObjectError> {
        headers::check(headers.iter().map(|(name, text)| (name.as_str(), text.as_str())))?;
        Ok(Self { headers, ..Self::plain() })
    }

    /// Starts a blob without headers.
    pub const fn plain() -> Self {
        Self { headers: Vec::new(), length: 0, leaf: Vec::new(), open: Vec::new() }
    }

    /// Appends bytes and returns the objects that are now complete.
    ///
    /// # Errors
    /// If the blob would exceed [`BLOB_BYTES_MAX`].
    pub fn push(&mut self, mut bytes: &[u8]) -> Result<Vec<Object>, ObjectError> {
        at_most("a blob", self.length.saturating_add(bytes.len() as u64), BLOB_BYTES_MAX)?;
        self.length += bytes.len() as u64;
        let mut ready = Vec::new();
        while !bytes.is_empty() {
            // A full leaf is not finished before the next byte arrives: if no byte follows, it may be the
            // whole blob.
            if self.leaf.len() == LEAF_BYTES {
                self.end_leaf(&mut ready);
            }
            let (now, later) = bytes.split_at(bytes.len().min(LEAF_BYTES - self.leaf.len()));
            self.leaf.extend_from_slice(now);
            bytes = later;
        }
        Ok(ready)
    }

    /// Finishes the blob. Returns its id and the remaining objects.
    pub fn finish(mut self) -> (ObjectId, Vec<Object>) {
        if self.length <= LEAF_BYTES as u64 {
            let blob = Blob { headers: self.headers, body: BlobBody::Data(self.leaf) };
            let object = Object::new(ObjectKind::Blob, blob.encode());
            return (object.id(), vec![object]);
        }
        let mut ready = Vec::new();
        self.end_leaf(&mut ready);
        let top = (1..=INDEX_LEVELS_MAX).find(|level| self.length <= span(*level));
        let top = top.expect("`push` limits the length");
        for level in 1..top {
            self.end_index(level, &mut ready);
        }
        let pieces = std::mem::take(&mut self.open[usize::from(top) - 1]);
        let body = BlobBody::Index { level: top, length: self.length, pieces };
        let root = Object::new(ObjectKind::Blob, Blob { headers: self.headers, body }.encode());
        let id = root.id();
        ready.push(root);
        (id, ready)
    }

    fn end_leaf(&mut self, ready: &mut Vec<Object>) {
        let object = Object::new(ObjectKind::Blob, Blob::encode_leaf(&self.leaf));
        self.leaf.clear();
        self.add(0, object, ready);
    }

    /// Adds a piece to the index above it. If that index is full, it is finished first.
    fn add(&mut self, level: u8, piece: Object, ready: &mut Vec<Object>) {
        let at = usize::from(level);
        if self.open.len() <= at {
            self.open.push(Vec::new());
        }
        // A full index is not finished before the next piece arrives: if no piece follows, the index may be the
        // root of the blob.
        if self.open[at].len() == INDEX_PIECES_MAX {
            self.end_index(level + 1, ready);
        }
        self.open[at].push(piece.id());
        ready.push(piece);
    }

    fn end_index(&mut self, level: u8, ready: &mut Vec<Object>) {
        let pieces = std::mem::take(&mut self.open[usize::from(level) - 1]);
        let written: u64 = self.uncovered_length(level);
        let length = span(level).min(written);
        let body = BlobBody::Index { level, length, pieces };
        let object = Object::new(ObjectKind::Blob, Blob { headers: Vec::new(), body }.encode());
        self.add(level, object, ready);
    }

    /// The number of the blob's bytes that no finished index of this level covers.
    fn uncovered_length(&self, level: u8) -> u64 {
        let closed: u64 =
            (usize::from(level)..self.open.len()).map(|at| self.open[at].len() as u64 * span(at as u8)).sum();
        self.length - closed
    }
}

/// Reads ranges of a blob and checks every object on the path.
pub struct BlobReader<'a> {
    objects: &'a dyn Objects,
    id: ObjectId,
    length: u64,
}

impl<'a> BlobReader<'a> {
    /// Opens a blob.
    ///
    /// # Errors
    /// If the blob cannot be read, or if it has more index levels than it needs.
    pub fn open(objects: &'a dyn Objects, id: ObjectId) -> Result<Self, GritError> {
        let bytes = read_checked(objects, ObjectKind::Blob, &id)?;
        let blob = view(&id, &bytes)?;
        let length = blob.length();
        // An index of a higher level than necessary would give the same bytes a second id, so it is refused.
        if blob.level() > 0 && length <= span(blob.level() - 1) {
            let error = ObjectError::NotCanonical { kind: ObjectKind::Blob };
            return Err(GritError::Object { id, error });
        }
        Ok(Self { objects, id, length })
    }

    /// The number of bytes in the blob.
    pub const fn length(&self) -> u64 {
        self.length
    }

    /// The headers.
    ///
    /// # Errors
    /// If the blob can no longer be read.
    pub fn headers(&self) -> Result<Headers, GritError> {
        let bytes = read_checked(self.objects, ObjectKind::Blob, &self.id)?;
        Ok(view(&self.id, &bytes)?.to_blob().headers)
    }

    /// Reads all bytes.
    ///
    /// # Errors
    /// If an object cannot be read, or the blob has more than [`READ_BYTES_MAX`].
    pub fn read_all(&self) -> Result<Vec<u8>, GritError> {
        self.read(0, self.length)
    }

    /// Reads bytes, starting at an offset. Returns fewer than requested only at the end of the blob.
    ///
    /// # Errors
    /// If an object cannot be read, or the request exceeds [`READ_BYTES_MAX`].
    pub fn read(&self, offset: u64, length: u64) -> Result<Vec<u8>, GritError> {
        let end = offset.saturating_add(length).min(self.length);
        let length = end.saturating_sub(offset);
        at_most("a read", length, READ_BYTES_MAX).map_err(GritError::Argument)?;
        let mut out = Vec::with_capacity(length as usize);
        if length > 0 {
            self.collect(self.id, Piece { level: None, length: self.length }, offset, end, &mut out)?;
        }
        Ok(out)
    }

    /// Appends the part of a piece that is in a range. The range is relative to the start of the piece.
    fn collect(
        &self,
        id: ObjectId,
        expected: Piece,
        from: u64,
        to: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), GritError> {
        let bytes = read_checked(self.objects, ObjectKind::Blob, &id)?;
        let blob = view(&id, &bytes)?;
        expected.check(id, &blob)?;
        if let Some(data) = blob.data() {
            out.extend_from_slice(&data[from as usize..to as usize]);
            return Ok(());
        }
        let below = blob.level() - 1;
        for (at, piece) in blob.pieces().enumerate() {
            let start = at as u64 * span(below);
            let end = blob.length().min(start + span(below));
            if start < to && end > from {
                let expected = Piece { level: Some(below), length: end - start };
                self.collect(piece, expected, from.max(start) - start, to.min(end) - start, out)?;
            }
        }
        Ok(())
    }
}

impl std::fmt::Debug for BlobReader<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BlobReader")
            .field("id", &self.id)
            .field("length", &self.length)
            .finish_non_exhaustive()
    }
}

fn view<'b>(id: &ObjectId, bytes: &'b [u8]) -> Result<BlobView<'b>, GritError> {
    Blob::view(bytes).map_err(|error| GritError::Object { id: *id, error })
}

/// The level and length that a piece must have according to the index above it. Each piece is one level below its
/// index, so cycles are impossible.
#[derive(Clone, Copy, Debug)]
struct Piece {
    /// `None` for the blob itself.
    level: Option<u8>,
    length: u64,
}

impl Piece {
    fn check(self, id: ObjectId, blob: &BlobView<'_>) -> Result<(), GritError> {
        let fits = blob.length() == self.length
            && self.level.is_none_or(|level| blob.level() == level && blob.headers().next().is_none());
        match fits {
            true => Ok(()),
            false => Err(GritError::Object { id, error: ObjectError::BrokenLink { what: "a blob" } }),
        }
    }
}

/// The level of a blob and the ids of its direct pieces. There are no ids if the blob has no index.
pub(crate) fn pieces(objects: &dyn Objects, id: &ObjectId) -> Result<(u8, Vec<ObjectId>), GritError> {
    let bytes = read_checked(objects, ObjectKind::Blob, id)?;
    let blob = view(id, &bytes)?;
    Ok((blob.level(), blob.pieces().collect()))
}
