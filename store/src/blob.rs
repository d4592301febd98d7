//! A blob: headers and bytes, or an index of the pieces that contain the bytes.

use std::sync::Arc;

use crate::archive;
use crate::error::{ObjectError, at_most};
use crate::headers::{self, Headers};
use crate::id::{ObjectId, ObjectKind};

use record::{ArchivedBlobRecord, ArchivedBodyRecord, BlobRecord, BodyRecord, IndexRecord};

/// Size limit of the data in one object. A longer blob is split into leaves of exactly this size; only the
/// last leaf may be shorter.
pub const LEAF_BYTES: usize = 64 * 1024;

/// Maximum number of pieces in one index. A full index is half as large as a leaf.
pub(crate) const INDEX_PIECES_MAX: usize = 1024;

/// Maximum number of index levels above the leaves. Three levels hold 64 TiB, more than any node's disk.
pub(crate) const INDEX_LEVELS_MAX: u8 = 3;

/// A blob object: headers, and either the bytes or an index of the pieces that contain them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blob {
    /// The headers, as names with text values. A blob with pieces has them in its topmost index; the pieces have none.
    pub headers: Headers,
    /// The bytes, or their location.
    pub body: BlobBody,
}

/// The bytes of a blob, or their location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlobBody {
    /// The bytes, at most [`LEAF_BYTES`].
    Data(Vec<u8>),
    /// The pieces of a larger blob.
    Index {
        /// The level of this index: 1 if its pieces are leaves, otherwise one more than the level of its pieces.
        level: u8,
        /// The total number of bytes in all pieces.
        length: u64,
        /// The pieces in order. All except the last one are full.
        pieces: Vec<ObjectId>,
    },
}

impl Blob {
    /// A blob without headers.
    pub const fn of_data(data: Vec<u8>) -> Self {
        Self { headers: Vec::new(), body: BlobBody::Data(data) }
    }

    /// The canonical encoding.
    pub fn encode(&self) -> Arc<[u8]> {
        let headers = headers::records(&self.headers);
        let hashes: Vec<[u8; 32]>;
        let (body, size) = match &self.body {
            BlobBody::Data(data) => (BodyRecord::Data(data), data.len()),
            BlobBody::Index { level, length, pieces } => {
                hashes = pieces.iter().map(|id| *id.as_bytes()).collect();
                let index = IndexRecord { level: *level, length: *length, pieces: &hashes };
                (BodyRecord::Index(Box::new(index)), pieces.len() * 32 + 32)
            }
        };
        let record = BlobRecord { headers: &headers, body };
        let fixed = size_of::<ArchivedBlobRecord<'_>>();
        archive::encode(&record, fixed + headers::size_hint(&self.headers) + size)
    }

    /// Encodes a blob without headers from borrowed data.
    pub(crate) fn encode_leaf(data: &[u8]) -> Arc<[u8]> {
        let record = BlobRecord { headers: &[], body: BodyRecord::Data(data) };
        archive::encode(&record, size_of::<ArchivedBlobRecord<'_>>() + data.len())
    }

    /// The id of the blob.
    pub fn id(&self) -> ObjectId {
        ObjectId::of(ObjectKind::Blob, &self.encode())
    }

    /// Decodes a blob from an untrusted source and checks that its encoding is canonical.
    ///
    /// # Errors
    /// If the bytes are not a blob in its canonical encoding.
    pub fn decode(bytes: &[u8]) -> Result<Self, ObjectError> {
        let blob = Self::view(bytes)?.to_blob();
        if *blob.encode() != *bytes {
            return Err(ObjectError::NotCanonical { kind: ObjectKind::Blob });
        }
        Ok(blob)
    }

    /// Checks the same as [`Self::decode`]. Most bytes of large states are in blobs without headers, and for those
    /// this function copies the data once instead of three times.
    pub(crate) fn check(bytes: &[u8]) -> Result<(), ObjectError> {
        let view = Self::view(bytes)?;
        let Some(data) = view.data().filter(|_| view.headers().next().is_none()) else {
            return Self::decode(bytes).map(drop);
        };
        let record = BlobRecord { headers: &[], body: BodyRecord::Data(data) };
        if !archive::is_encoded_as(&record, bytes) {
            return Err(ObjectError::NotCanonical { kind: ObjectKind::Blob });
        }
        Ok(())
    }

    /// Accesses a blob without copying. This checks lengths, texts and the order of headers, but not that the
    /// encoding is canonical.
    ///
    /// # Errors
    /// If the bytes are not a blob.
    pub fn view(bytes: &[u8]) -> Result<BlobView<'_>, ObjectError> {
        let archived: &ArchivedBlobRecord<'static> = archive::access(ObjectKind::Blob, bytes)?;
        let view = BlobView { archived };
        headers::check(view.headers())?;
        match &archived.body {
            ArchivedBodyRecord::Data(data) => {
                at_most("a blob's data", data.len() as u64, LEAF_BYTES as u64)?;
            }
            ArchivedBodyRecord::Index(index) => {
                check_index(index.level, index.length.into(), index.pieces.len())?;
            }
        }
        Ok(view)
    }
}

/// The number of data bytes that a full object of this level covers, together with all pieces below it. Level
/// 0 is a leaf.
pub(crate) const fn span(level: u8) -> u64 {
    LEAF_BYTES as u64 * (INDEX_PIECES_MAX as u64).pow(level as u32)
}

/// Checks that an index has exactly the pieces that its length needs, and that its level is valid.
fn check_index(level: u8, length: u64, pieces: usize) -> Result<(), ObjectError> {
    if level == 0 {
        return Err(ObjectError::Invalid { what: "a blob's level" });
    }
    if level > INDEX_LEVELS_MAX {
        return Err(ObjectError::TooDeep { what: "a blob", limit: usize::from(INDEX_LEVELS_MAX) });
    }
    at_most("a blob's index", pieces as u64, INDEX_PIECES_MAX as u64)?;
    if pieces as u64 != length.div_ceil(span(level - 1)) || pieces == 0 {
        return Err(ObjectError::Invalid { what: "a blob's length" });
    }
    Ok(())
}

/// A blob accessed in its encoded form.
#[derive(Clone, Copy)]
pub struct BlobView<'a> {
    archived: &'a ArchivedBlobRecord<'static>,
}

impl<'a> BlobView<'a> {
    /// The headers, ascending by name.
    pub fn headers(&self) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
        headers::pairs(&self.archived.headers)
    }

    /// The bytes; `None` if the blob is split into pieces.
    pub fn data(&self) -> Option<&'a [u8]> {
        match &self.archived.body {
            ArchivedBodyRecord::Data(data) => Some(data),
            ArchivedBodyRecord::Index(_) => None,
        }
    }

    /// The total number of bytes, including all pieces.
    pub fn length(&self) -> u64 {
        match &self.archived.body {
            ArchivedBodyRecord::Data(data) => data.len() as u64,
            ArchivedBodyRecord::Index(index) => index.length.into(),
        }
    }

    /// The level of this object: 0 for a leaf, 1 for an index of leaves, and so on.
    pub fn level(&self) -> u8 {
        match &self.archived.body {
            ArchivedBodyRecord::Data(_) => 0,
            ArchivedBodyRecord::Index(index) => index.level,
        }
    }

    /// The pieces in order. Empty if the bytes are in the blob itself.
    pub fn pieces(&self) -> impl ExactSizeIterator<Item = ObjectId> + use<'a> {
        let hashes: &'a [[u8; 32]] = match &self.archived.body {
            ArchivedBodyRecord::Data(_) => &[],
            ArchivedBodyRecord::Index(index) => &index.pieces,
        };
        hashes.iter().map(|hash| ObjectId::from_bytes(*hash))
    }

    /// Returns an owned copy of the blob.
    pub fn to_blob(&self) -> Blob {
        let headers = self.headers().map(|(name, text)| (name.to_owned(), text.to_owned())).collect();
        let body = match self.data() {
            Some(data) => BlobBody::Data(data.to_vec()),
            None => BlobBody::Index {
                level: self.level(),
                length: self.length(),
                pieces: self.pieces().collect(),
            },
        };
        Blob { headers, body }
    }
}

impl std::fmt::Debug for BlobView<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BlobView")
            .field("length", &self.length())
            .field("level", &self.level())
            .finish_non_exhaustive()
    }
}

mod record {
    use rkyv::with::InlineAsBox;
    use rkyv::{Archive, Serialize};

    use crate::headers::HeaderRecord;

    #[derive(Debug, Archive, Serialize)]
    pub(super) struct BlobRecord<'a> {
        #[rkyv(with = InlineAsBox)]
        pub(super) headers: &'a [HeaderRecord<'a>],
        pub(super) body: BodyRecord<'a>,
    }

    #[derive(Debug, Archive, Serialize)]
    pub(super) enum BodyRecord<'a> {
        Data(#[rkyv(with = InlineAsBox)] &'a [u8]),
        /// Boxed, so that the encoding of small blobs does not reserve space for the fields of an index.
        Index(Box<IndexRecord<'a>>),
    }

    #[derive(Debug, Archive, Serialize)]
    pub(super) struct IndexRecord<'a> {
        pub(super) level: u8,
        pub(super) length: u64,
        #[rkyv(with = InlineAsBox)]
        pub(super) pieces: &'a [[u8; 32]],
    }
}
