//! Reads the objects of one token from disk.
//!
//! **Problem.** An object is stored in the pack of the step that created it, but is requested by its id alone.
//!
//! **Design.** The table Object maps a step's id to its pack. An object that later steps may refer to has a row of
//! its own that names the step ([`located`] selects these). An object that only its own step refers to, such as
//! the core or a message, is found in that step's pack. When a step is cut from its history, objects that later
//! steps need become [loose](loose_object): they are then in rows of their own. Every hash is checked before the
//! content is used.

use std::sync::Arc;

use bytes::Bytes;
use gritmesh_runtime::{ActorAddress, Change, DiskError, Reads, Token};
use gritmesh_store::{GritError, ObjectError, ObjectId, ObjectKind, Objects, Pack, ReadError};

use crate::disk_tables;
use crate::error::ShardStateError;
use crate::keys::{self, ActorKey, ID_BYTES};
use crate::loose_object;
use crate::rows::HeadRow;
use crate::step_index::location_rows;

/// The objects of one token on disk.
#[derive(Clone, Copy)]
pub struct DiskObjects<'a> {
    reads: &'a dyn Reads,
    token: Token,
}

/// The place at which an object was found.
enum Found {
    /// The pack of a step.
    Pack(Pack),
    /// The row of a loose object.
    Row(Vec<u8>),
}

impl<'a> DiskObjects<'a> {
    /// Creates a reader for the objects of a token.
    pub const fn new(reads: &'a dyn Reads, token: Token) -> Self {
        Self { reads, token }
    }

    /// Reads the pack of a step. The step's hash is checked; the hashes of the other objects are not.
    ///
    /// # Errors
    /// If the pack is missing or damaged.
    pub fn pack(&self, step: &ObjectId) -> Result<Pack, ShardStateError> {
        let row = self.row(&keys::object(self.token, step), step)?;
        let bytes = row.ok_or_else(|| self.damaged(step, true))?;
        let pack = Pack::open(bytes, false).map_err(|_| self.damaged(step, false))?;
        if pack.step_id() != *step || pack.step().is_err() {
            return Err(self.damaged(step, false));
        }
        Ok(pack)
    }

    /// Finds the pack or the row that contains an object. A step is in its own pack.
    fn find(&self, id: &ObjectId) -> Result<Found, ShardStateError> {
        match self.look_for(id) {
            // `look_for` reads several rows. A cut in between may have moved the object, so the search is
            // repeated once.
            Err(ShardStateError::Damaged { missing: true, .. }) => self.look_for(id),
            found => found,
        }
    }

    fn look_for(&self, id: &ObjectId) -> Result<Found, ShardStateError> {
        let Some(row) = self.row(&keys::object(self.token, id), id)? else { return self.find_loose(id) };
        match <[u8; ID_BYTES]>::try_from(row.as_slice()) {
            Ok(step) => match self.pack(&ObjectId::from_bytes(step)) {
                Ok(pack) => Ok(Found::Pack(pack)),
                // The location row names a step whose pack is missing. This happens if the leader had already cut
                // the step, and so sent its log entry without the pack. The object can then only be a loose object.
                Err(ShardStateError::Damaged { missing: true, .. }) => self.find_loose(id),
                // Either the pack or the location row is damaged. So the error names the object, not the step:
                // a repair of the object replaces both rows.
                Err(ShardStateError::Damaged { missing, .. }) => Err(self.damaged(id, missing)),
                Err(other) => Err(other),
            },
            Err(_) => self.pack(id).map(Found::Pack),
        }
    }

    fn find_loose(&self, id: &ObjectId) -> Result<Found, ShardStateError> {
        let row = self.row(&keys::loose_object(self.token, id), id)?;
        row.map(Found::Row).ok_or_else(|| self.damaged(id, true))
    }

    /// Converts an error that occurred while these objects were read.
    pub fn explain(&self, error: GritError) -> ShardStateError {
        match error {
            GritError::Read(ReadError::Missing(id)) => self.damaged(&id, true),
            GritError::Object { id, .. } => self.damaged(&id, false),
            GritError::Read(ReadError::Unavailable(error)) => ShardStateError::Disk(error),
            GritError::Argument(ObjectError::TooLarge { what, size, limit }) => {
                ShardStateError::TooLarge { what, bytes: size as usize, limit: limit as usize }
            }
            GritError::Argument(error) => error.into(),
        }
    }

    /// Reads a row of an object.
    fn row(&self, key: &[u8], id: &ObjectId) -> Result<Option<Vec<u8>>, ShardStateError> {
        match self.reads.get(disk_tables::OBJECT, key) {
            // The database detected the damage by its own checksum.
            Err(DiskError::Corrupt { .. }) => Err(self.damaged(id, false)),
            row => Ok(row?),
        }
    }

    const fn damaged(&self, id: &ObjectId, missing: bool) -> ShardStateError {
        ShardStateError::Damaged { token: self.token, id: *id, missing }
    }
}

impl Objects for DiskObjects<'_> {
    fn read(&self, id: &ObjectId) -> Result<Arc<[u8]>, ReadError> {
        let found = self.find(id).map_err(|error| match error {
            ShardStateError::Disk(error) => ReadError::Unavailable(error),
            _ => ReadError::Missing(*id),
        })?;
        let bytes: Option<Arc<[u8]>> = match &found {
            Found::Pack(pack) => pack.find(id).map(|entry| entry.bytes.into()),
            Found::Row(row) => loose_object::content(row).map(|(_, bytes)| bytes.into()),
        };
        bytes.ok_or(ReadError::Missing(*id))
    }
}

impl std::fmt::Debug for DiskObjects<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DiskObjects").field("token", &self.token).finish_non_exhaustive()
    }
}

/// One step, with its pack and access to the objects that it refers to.
pub(crate) struct StepObjects<'a> {
    disk: DiskObjects<'a>,
    pack: Pack,
}

impl<'a> StepObjects<'a> {
    /// Reads a step. It must belong to this actor.
    pub(crate) fn read(
        reads: &'a dyn Reads,
        actor: &ActorKey,
        id: &ObjectId,
    ) -> Result<Self, ShardStateError> {
        let disk = DiskObjects::new(reads, actor.token());
        let pack = disk.pack(id)?;
        let step = pack.step().expect("the pack's step was checked when it was read");
        if step.actor_key() != actor.address()?.as_key() {
            return Err(ShardStateError::NotFound);
        }
        Ok(Self { disk, pack })
    }

    /// Reads the step of a head. Its actor and number must match the head.
    pub(crate) fn of_head(
        reads: &'a dyn Reads,
        actor: &ActorKey,
        head: &HeadRow,
    ) -> Result<Self, ShardStateError> {
        let objects = Self::read(reads, actor, &head.id).map_err(|error| match error {
            ShardStateError::NotFound => {
                ShardStateError::Broken { id: head.id, what: "the head is another actor's" }
            }
            other => other,
        })?;
        if objects.step().number() != head.number {
            return Err(ShardStateError::Broken { id: head.id, what: "the head has another number" });
        }
        Ok(objects)
    }

    pub(crate) fn step(&self) -> gritmesh_store::StepView<'_> {
        self.pack.step().expect("the pack's step was checked when it was read")
    }

    pub(crate) const fn pack(&self) -> &Pack {
        &self.pack
    }

    /// Converts an error that occurred while these objects were read. Some objects exist only in this step's
    /// pack, so if that pack is damaged the step itself must be repaired.
    pub(crate) fn explain(&self, error: GritError) -> ShardStateError {
        match self.disk.explain(error) {
            ShardStateError::Damaged { token, .. }
                if check_pack(token, self.pack.bytes().as_ref()).is_err() =>
            {
                ShardStateError::Damaged { token, id: self.pack.step_id(), missing: false }
            }
            other => other,
        }
    }
}

impl Objects for StepObjects<'_> {
    fn read(&self, id: &ObjectId) -> Result<Arc<[u8]>, ReadError> {
        match self.pack.find(id) {
            Some(entry) => Ok(entry.bytes.into()),
            None => self.disk.read(id),
        }
    }
}

/// Selects the objects of a pack that later steps may refer to: mailboxes, trees and blobs, even the blobs of
/// long messages. It leaves out the step, its messages and its core: each later step has a core of its own.
pub(crate) fn located<'o>(
    core: ObjectId,
    objects: impl IntoIterator<Item = (ObjectKind, ObjectId)> + 'o,
) -> impl Iterator<Item = ObjectId> + 'o {
    let is_referred_to = move |(kind, id): &(ObjectKind, ObjectId)| match kind {
        ObjectKind::Step | ObjectKind::Message => false,
        ObjectKind::Tree => *id != core,
        ObjectKind::Blob | ObjectKind::Mailbox => true,
    };
    objects.into_iter().filter(is_referred_to).map(|(_, id)| id)
}

/// Checks a pack from a peer. Returns the id of its step, and the ids of the [`located`] objects.
///
/// # Errors
/// If the pack is malformed, or its step does not belong to an actor with this token.
pub(crate) fn check_pack(
    token: Token,
    bytes: &[u8],
) -> Result<(ObjectId, Pack, Vec<ObjectId>), ShardStateError> {
    let (pack, ids) = Pack::open_with_ids(bytes)?;
    let step = pack.step()?;
    if ActorAddress::from_key(step.actor_key()).map(|address| address.token()) != Ok(token) {
        return Err(ShardStateError::Malformed { what: "the token of a pack" });
    }
    let (id, core) = (ids[0], step.core());
    let entries: Vec<_> = pack.iter().map(|entry| entry.kind).zip(ids).skip(1).collect();
    if !entries.contains(&(ObjectKind::Tree, core)) || !are_referred_to(&pack, &entries) {
        return Err(ShardStateError::Malformed {
            what: "the core of a pack, or an object that nothing refers to,",
        });
    }
    Ok((id, pack, located(core, entries).collect()))
}

/// The row of a pack, and a location row for each object in `located`. A location row names the object's step.
pub(crate) fn object_rows(token: Token, step: &ObjectId, pack: &Pack, located: &[ObjectId]) -> Vec<Change> {
    let row = Change::put(disk_tables::OBJECT, keys::object(token, step), Arc::clone(pack.bytes()));
    std::iter::once(row).chain(location_rows(token, step, located.iter().copied())).collect()
}

/// Whether every object's id occurs in another object of the pack, as it does in an intact pack. Damage changes an
/// object's hash, so nothing refers to a damaged object. The check therefore finds damage before the object is used.
fn are_referred_to(pack: &Pack, entries: &[(ObjectKind, ObjectId)]) -> bool {
    let mut wanted: Vec<&[u8; ID_BYTES]> = entries.iter().map(|(_, id)| id.as_bytes()).collect();
    wanted.sort_unstable();
    // The search tries every byte offset. A bitmap of 13 bits of each id rules out most offsets quickly.
    let mut beginnings = [0_u64; 128];
    let beginning_of = |id: &[u8]| usize::from(u16::from_le_bytes([id[0], id[1]]) >> 3);
    for id in &wanted {
        let beginning = beginning_of(id.as_slice());
        beginnings[beginning / 64] |= 1 << (beginning % 64);
    }
    let mut found = vec![false; wanted.len()];
    // Most bytes are in blobs, which contain few ids, so blobs are searched last and only if ids are still missing.
    // Short blobs come first, because the index that lists a blob's chunks is shorter than the chunks.
    let mut objects: Vec<_> = pack.iter().collect();
    objects.sort_unstable_by_key(|entry| (entry.kind == ObjectKind::Blob, entry.bytes.len()));
    for entry in objects {
        if !found.contains(&false) {
            break;
        }
        for place in entry.bytes.windows(ID_BYTES) {
            let beginning = beginning_of(place);
            if beginnings[beginning / 64] & (1 << (beginning % 64)) != 0
                && let Ok(at) = wanted.binary_search_by(|id| id.as_slice().cmp(place))
            {
                found[at] = true;
            }
        }
    }
    !found.contains(&false)
}

/// An intact copy of an object, for a peer on which the object is missing or damaged. The copy is the pack
/// that contains the object, or the row of a loose object.
///
/// # Errors
/// If the object is missing or damaged on this node too.
pub fn intact_pack(reads: &dyn Reads, token: Token, id: &ObjectId) -> Result<Bytes, ShardStateError> {
    match DiskObjects::new(reads, token).find(id)? {
        Found::Pack(pack) if pack.find(id).is_some() && check_pack(token, pack.bytes().as_ref()).is_ok() => {
            Ok(Bytes::copy_from_slice(pack.bytes()))
        }
        Found::Row(row) if loose_object::decode(token, id, &row).is_some() => Ok(row.into()),
        Found::Pack(_) | Found::Row(_) => Err(ShardStateError::Damaged { token, id: *id, missing: false }),
    }
}

/// Returns the rows that repair an object on this disk. They are built from a peer's [copy](intact_pack).
///
/// # Errors
/// If the copy is malformed or does not contain the object.
pub fn repair(
    reads: &dyn Reads,
    token: Token,
    id: &ObjectId,
    copy: &[u8],
) -> Result<Vec<Change>, ShardStateError> {
    if loose_object::is_loose(copy) {
        let is_intact = loose_object::decode(token, id, copy).is_some();
        let row = Change::put(disk_tables::OBJECT, keys::loose_object(token, id), copy);
        return if is_intact { Ok(vec![row]) } else { Err(ShardStateError::NotFound) };
    }
    let (step, pack, located) = check_pack(token, copy)?;
    let object = pack.find(id).ok_or(ShardStateError::NotFound)?;
    let mut rows = object_rows(token, &step, &pack, &located);
    // An object of the oldest kept step may also have a row as a loose object. If that row is damaged, it is
    // replaced.
    let key = keys::loose_object(token, id);
    if let Ok(Some(loose)) = reads.get(disk_tables::OBJECT, &key)
        && loose_object::decode(token, id, &loose).is_none()
    {
        let row = loose_object::encode(token, &object.to_object());
        rows.push(Change::put(disk_tables::OBJECT, key, row.as_ref()));
    }
    Ok(rows)
}
