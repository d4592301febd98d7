//! The objects of one step as one byte string, as it is stored on disk and sent in a shard's log.
//!
//! ```text
//! format │ kind, length │ the step's bytes │ kind, length │ bytes │ …
//!   u8      u8    u24 LE
//! ```
//!
//! **Problem.** A step consists of three to six small objects. If each object were a separate record, the
//! keys would take more space than the content.
//!
//! **Design.** The step comes first, so that it is found without reading the rest. The other objects follow by
//! ascending id, each once, so equal steps have equal packs. Ids are not stored, because they are hashes of the
//! content.
//!
//! **Deliberately absent.** Compression. The disk compresses many packs at once.

use std::sync::Arc;

use crate::check::check_object;
use crate::error::ObjectError;
use crate::id::{ObjectId, ObjectKind};
use crate::object::{OBJECT_BYTES_MAX, Object};
use crate::step::{Step, StepView};

/// Size limit of a pack. It keeps a log entry far below the largest frame, so that entries of several shards fit
/// into one frame.
pub const PACK_BYTES_MAX: usize = 1024 * 1024;

/// A smaller pack has only a few objects, so a binary search would not hash less.
const SEARCH_BYTES_MIN: usize = 16 * 1024;

const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 4;

/// The objects of one step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pack {
    bytes: Arc<[u8]>,
}

/// One object of a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PackEntry<'a> {
    /// The kind of the object.
    pub kind: ObjectKind,
    /// The canonical encoding.
    pub bytes: &'a [u8],
}

impl PackEntry<'_> {
    /// The id. It is computed on each call.
    pub fn id(&self) -> ObjectId {
        ObjectId::of(self.kind, self.bytes)
    }

    /// Copies the object, so that it can outlive the pack.
    pub fn to_object(&self) -> Object {
        Object::new(self.kind, self.bytes.into())
    }
}

impl Pack {
    /// Packs a step and its objects. Their order does not matter, and duplicates are packed once.
    ///
    /// # Errors
    /// If there is not exactly one step, or if an object or the pack is too large.
    pub fn encode<'o>(objects: impl IntoIterator<Item = &'o Object>) -> Result<Self, PackError> {
        let (steps, mut others): (Vec<&Object>, Vec<&Object>) =
            objects.into_iter().partition(|object| object.kind() == ObjectKind::Step);
        let [step] = steps[..] else { return Err(PackError::Steps { found: steps.len() }) };
        others.sort_unstable_by_key(|object| object.id());
        others.dedup_by_key(|object| object.id());
        let all = || std::iter::once(step).chain(others.iter().copied());
        let size = 1 + all().map(|object| HEADER_BYTES + object.bytes().len()).sum::<usize>();
        check_size(size)?;
        let mut bytes = Vec::with_capacity(size);
        bytes.push(FORMAT);
        for object in all() {
            check_object_size(object.bytes().len())?;
            bytes.push(object.kind() as u8);
            bytes.extend_from_slice(&(object.bytes().len() as u32).to_le_bytes()[..3]);
            bytes.extend_from_slice(object.bytes());
        }
        Ok(Self { bytes: bytes.into() })
    }

    /// Opens a pack. With `verify`, treats the bytes as untrusted, and checks all objects and their order.
    /// Otherwise, checks only that the bytes consist of objects of known kinds and begin with a step.
    ///
    /// # Errors
    /// If the bytes are not a pack.
    pub fn open(bytes: impl Into<Arc<[u8]>>, verify: bool) -> Result<Self, PackError> {
        let pack = Self { bytes: bytes.into() };
        check_size(pack.bytes.len())?;
        check_frames(frames(&pack.bytes)?)?;
        if verify {
            pack.check_objects()?;
        }
        Ok(pack)
    }

    /// Opens a pack like [`Self::open`] with `verify`. Also returns the ids that the check has computed, in the order
    /// of [`Self::iter`], so that the caller need not hash the objects again.
    ///
    /// # Errors
    /// If the bytes are not a pack.
    pub fn open_with_ids(bytes: impl Into<Arc<[u8]>>) -> Result<(Self, Vec<ObjectId>), PackError> {
        let pack = Self::open(bytes, false)?;
        let ids = pack.check_objects()?;
        Ok((pack, ids))
    }

    /// Accesses the step of an unopened pack without copying. The checks are those of [`Self::open`] without
    /// `verify`.
    ///
    /// # Errors
    /// If the bytes are not a pack, or do not begin with a step.
    pub fn peek(bytes: &[u8]) -> Result<StepView<'_>, PackError> {
        check_size(bytes.len())?;
        let rest = frames(bytes)?;
        check_frames(rest)?;
        let (entry, _) = split(rest)?.ok_or(PackError::Steps { found: 0 })?;
        let view = Step::view(entry.bytes);
        view.map_err(|error| PackError::Object { id: entry.id(), error })
    }

    /// The encoded pack.
    pub const fn bytes(&self) -> &Arc<[u8]> {
        &self.bytes
    }

    /// The step's entry in the pack.
    pub fn step_entry(&self) -> PackEntry<'_> {
        self.iter().next().expect("a pack was checked to begin with a step")
    }

    /// The step, accessed without copying.
    ///
    /// # Errors
    /// If the bytes are not a step, which is possible in an unverified pack.
    pub fn step(&self) -> Result<StepView<'_>, ObjectError> {
        Step::view(self.step_entry().bytes)
    }

    /// The id of the step. It is computed on each call.
    pub fn step_id(&self) -> ObjectId {
        self.step_entry().id()
    }

    /// The objects, the step first, then by ascending id.
    pub fn iter(&self) -> impl Iterator<Item = PackEntry<'_>> {
        let mut rest = &self.bytes[1..];
        std::iter::from_fn(move || {
            let (entry, behind) = split(rest).expect("the pack's frames were checked")?;
            rest = behind;
            Some(entry)
        })
    }

    /// Finds an object by hashing the candidates. The caller need not check the hash of the result again.
    pub fn find(&self, id: &ObjectId) -> Option<PackEntry<'_>> {
        // A damaged object has a wrong id, which can lead the binary search past an intact one.
        self.search(id).or_else(|| self.iter().find(|entry| entry.id() == *id))
    }

    /// Binary search among the objects of a large pack, without its step.
    fn search(&self, id: &ObjectId) -> Option<PackEntry<'_>> {
        if self.bytes.len() < SEARCH_BYTES_MIN {
            return None;
        }
        let sorted: Vec<PackEntry<'_>> = self.iter().skip(1).collect();
        sorted.binary_search_by_key(id, PackEntry::id).ok().map(|at| sorted[at])
    }

    /// Checks all objects and their order. Returns their ids.
    fn check_objects(&self) -> Result<Vec<ObjectId>, PackError> {
        let mut ids = Vec::new();
        let mut last = None;
        for entry in self.iter() {
            let id = entry.id();
            check_object(entry.kind, entry.bytes).map_err(|error| PackError::Object { id, error })?;
            ids.push(id);
            if entry.kind == ObjectKind::Step {
                continue;
            }
            match last {
                Some(last) if last >= id => return Err(PackError::Unsorted),
                _ => last = Some(id),
            }
        }
        Ok(ids)
    }
}

/// Checks the version byte and returns the bytes of the objects after it.
fn frames(bytes: &[u8]) -> Result<&[u8], PackError> {
    match bytes.split_first() {
        Some((&FORMAT, rest)) => Ok(rest),
        Some((&found, _)) => Err(PackError::Format { found }),
        None => Err(PackError::Truncated),
    }
}

fn check_frames(mut rest: &[u8]) -> Result<(), PackError> {
    let mut steps = 0;
    let mut is_first = true;
    while let Some((entry, behind)) = split(rest)? {
        check_object_size(entry.bytes.len())?;
        steps += usize::from(entry.kind == ObjectKind::Step);
        if is_first && steps == 0 {
            return Err(PackError::Steps { found: 0 });
        }
        is_first = false;
        rest = behind;
    }
    if steps == 1 { Ok(()) } else { Err(PackError::Steps { found: steps }) }
}

/// Splits the first object from the rest.
fn split(rest: &[u8]) -> Result<Option<(PackEntry<'_>, &[u8])>, PackError> {
    if rest.is_empty() {
        return Ok(None);
    }
    let (&[kind, low, middle, high], rest) = rest.split_first_chunk().ok_or(PackError::Truncated)?;
    let kind = ObjectKind::from_number(kind).ok_or(PackError::Kind { found: kind })?;
    let length = u32::from_le_bytes([low, middle, high, 0]) as usize;
    let (bytes, behind) = rest.split_at_checked(length).ok_or(PackError::Truncated)?;
    Ok(Some((PackEntry { kind, bytes }, behind)))
}

const fn check_size(bytes: usize) -> Result<(), PackError> {
    if bytes > PACK_BYTES_MAX { Err(PackError::TooLarge { bytes }) } else { Ok(()) }
}

const fn check_object_size(bytes: usize) -> Result<(), PackError> {
    if bytes > OBJECT_BYTES_MAX { Err(PackError::ObjectTooLarge { bytes }) } else { Ok(()) }
}

/// The reason why bytes are not a pack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PackError {
    /// The first byte names a version that this build does not know.
    #[error("the pack has format {found}, which this version does not know")]
    Format {
        /// The first byte of the pack, which names the version.
        found: u8,
    },
    /// The bytes end within an object.
    #[error("the pack ends within an object")]
    Truncated,
    /// An object is of an unknown kind.
    #[error("the pack contains an object of the unknown kind {found}")]
    Kind {
        /// The unknown number that the pack gives as the kind of the object.
        found: u8,
    },
    /// A pack must contain exactly one step, at its start.
    #[error("a pack begins with its only step; this one has {found}")]
    Steps {
        /// The number of steps, or 0 if the first object is not a step.
        found: usize,
    },
    /// All objects together are too large.
    #[error("the pack has {bytes} bytes; at most {PACK_BYTES_MAX} are allowed")]
    TooLarge {
        /// The size of the pack in bytes.
        bytes: usize,
    },
    /// One object is too large.
    #[error("an object of the pack has {bytes} bytes; at most {OBJECT_BYTES_MAX} are allowed")]
    ObjectTooLarge {
        /// The size of the object in bytes.
        bytes: usize,
    },
    /// Objects are not sorted by id, or one occurs twice.
    #[error("the objects of the pack are not in order")]
    Unsorted,
    /// An object is invalid.
    #[error("object {id} of the pack: {error}")]
    Object {
        /// The id computed from the object's bytes.
        id: ObjectId,
        /// What is wrong with the object.
        #[source]
        error: ObjectError,
    },
}

impl PackError {
    /// The stable code of this error.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Format { .. } => "pack_format",
            Self::Truncated => "pack_cut",
            Self::Kind { .. } => "pack_unknown_kind",
            Self::Steps { .. } => "pack_steps",
            Self::TooLarge { .. } => "pack_too_large",
            Self::ObjectTooLarge { .. } => "pack_object_too_large",
            Self::Unsorted => "pack_unsorted",
            Self::Object { error, .. } => error.as_str(),
        }
    }
}
