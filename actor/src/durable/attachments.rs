//! The large objects that belong to a durable actor. A collection in the actor's state lists them.
//!
//! The collection belongs to Gritmesh and not to the type of the actor. So every build can say which objects an
//! actor needs, even a build that does not know the handler that has stored them.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::{ActorAddress, Failure, FailureCode};

use crate::activation::host::Host;
use crate::activation::host::collection::{Collection, Flushed};
use crate::activation::host::objects::{ATTACHMENTS, Attachment};
use crate::activation::host::step::Outgoing;
use crate::call::codec;
use crate::durable::large_blob::{ChangedBlobs, LargeBlob};
use crate::durable::state::{DurableState, SaveError};

/// Maximum number of large objects of one actor. The step that deletes the actor contains the keys of all of them.
pub(crate) const ATTACHMENTS_MAX: usize = 1_000;

/// The name prefix of the attachments of [large blobs](LargeBlob). An application cannot use names with this prefix.
/// The rest of the name identifies the blob and the part of the state that contains it: the plain fields, or one entry
/// of a collection. So a blob in several parts has several attachments, with different names but the same key.
pub(crate) const OF_BLOBS: char = '\0';

/// The error message for a state that contains a blob of another actor, or a blob that the actor has released.
const FOREIGN_BLOB: &str = "the state contains a `LargeBlob` of another actor, or one that this actor no \
                            longer has: pass the id of the blob to `ctx.objects().keep_blob`";

/// The attachments of an actor by name, with the changes of the current turn.
pub(crate) struct AttachmentList {
    stored: Box<dyn Collection>,
    /// The attachments of the large blobs that the turn has created, by key. If the state contains such a blob
    /// after the turn, its attachment gets a name and is stored.
    new: BTreeMap<String, Attachment>,
    /// The keys of the attachments that the turn has removed or replaced.
    detached: Vec<String>,
}

impl AttachmentList {
    /// Opens the attachments as of the newest step.
    pub(crate) fn open(state: &DurableState) -> Result<Self, Failure> {
        Ok(Self { stored: state.collection(ATTACHMENTS)?, new: BTreeMap::new(), detached: Vec::new() })
    }

    pub(crate) fn get(&self, name: &str) -> Result<Option<Attachment>, Failure> {
        self.stored.get(name.as_bytes())?.map(|stored| decode(&stored)).transpose()
    }

    /// All attachments, sorted by name.
    pub(crate) fn list(&self) -> Result<Vec<(String, Attachment)>, Failure> {
        self.list_named("")
    }

    /// The attachments whose names have the prefix `beginning`, sorted by name.
    fn list_named(&self, beginning: &str) -> Result<Vec<(String, Attachment)>, Failure> {
        // The range ends at the prefix followed by `~`. No character in the name of a large blob sorts after `~`.
        let end = (!beginning.is_empty()).then(|| format!("{beginning}~"));
        let entries =
            self.stored.range(beginning.as_bytes(), end.as_deref().map(str::as_bytes), ATTACHMENTS_MAX)?;
        let entries = entries.into_iter();
        let read = |(name, stored): (Vec<u8>, Vec<u8>)| -> Result<(String, Attachment), Failure> {
            let name = String::from_utf8(name).map_err(|error| malformed(&error))?;
            Ok((name, decode(&stored)?))
        };
        entries.map(read).collect()
    }

    /// Whether an attachment with this name can be added.
    pub(crate) fn has_room(&self, name: &str) -> Result<bool, Failure> {
        Ok(self.stored.len() < ATTACHMENTS_MAX as u64 || self.get(name)?.is_some())
    }

    /// Adds an attachment, or replaces the one with the same name. Returns false if there is no room. [`Self::list`]
    /// would omit an attachment beyond the limit, and the cluster would delete its object.
    pub(crate) fn insert(&mut self, name: &str, attachment: &Attachment) -> Result<bool, Failure> {
        if !self.has_room(name)? {
            return Ok(false);
        }
        let encoded = codec::encode(attachment).map_err(|error| malformed(&error))?;
        self.remove(name)?;
        self.stored.put(name.as_bytes(), encoded);
        Ok(true)
    }

    /// Removes an attachment. Returns whether it existed.
    pub(crate) fn remove(&mut self, name: &str) -> Result<bool, Failure> {
        let Some(old) = self.get(name)? else { return Ok(false) };
        self.stored.remove(name.as_bytes());
        self.detached.push(old.key);
        Ok(true)
    }

    /// Adds the attachment of a large blob, which the handler may put into the state.
    pub(crate) fn add_blob(&mut self, attachment: Attachment) -> LargeBlob {
        let blob = LargeBlob::new(&attachment);
        self.new.insert(attachment.key.clone(), attachment);
        blob
    }

    /// After a turn, adds attachments for large blobs that are new in the state, and removes those of blobs
    /// that the state no longer contains. `changed` are the parts of the state that the turn has changed.
    pub(crate) fn keep_blobs(&mut self, changed: &[ChangedBlobs]) -> Result<(), SaveError> {
        let (mut added, mut removed) = (BTreeMap::new(), Vec::new());
        for part in changed {
            let (mut names, places) = names_of(part);
            for place in places {
                let before = self.list_named(&place).map_err(SaveError::Store)?;
                removed.extend(before.into_iter().filter(|(name, _)| names.remove(name).is_none()));
            }
            added.append(&mut names);
        }
        if added.is_empty() && removed.is_empty() {
            return Ok(());
        }
        let known = self.list().map_err(SaveError::Store)?.into_iter();
        let mut known: BTreeMap<String, Attachment> =
            known.map(|(_, attachment)| (attachment.key.clone(), attachment)).collect();
        known.append(&mut self.new);
        removed.iter().for_each(|(name, _)| self.stored.remove(name.as_bytes()));
        for (name, key) in added {
            // The state may contain a blob that is not attached to this actor, for example a blob from the arguments of
            // the call. A retry would fail in the same way, so the turn is refused for good.
            let foreign = || SaveError::Refused(Failure::new(FailureCode::Panicked, FOREIGN_BLOB));
            let attachment = known.get(key).ok_or_else(foreign)?;
            let encoded = codec::encode(attachment).map_err(|error| SaveError::Store(malformed(&error)))?;
            self.stored.put(name.as_bytes(), encoded);
        }
        if self.stored.len() > ATTACHMENTS_MAX as u64 {
            let detail = format!("an actor has at most {ATTACHMENTS_MAX} large objects");
            return Err(SaveError::Refused(Failure::new(FailureCode::TooLarge, detail)));
        }
        self.release(removed.into_iter().map(|(_, removed)| removed.key).collect()).map_err(SaveError::Store)
    }

    /// Releases the blobs with these keys, except for those that another part of the state still contains.
    fn release(&mut self, mut keys: BTreeSet<String>) -> Result<(), Failure> {
        if !keys.is_empty() {
            for (_, kept) in self.list()? {
                keys.remove(&kept.key);
            }
            self.detached.extend(keys);
        }
        Ok(())
    }

    /// Removes all attachments.
    pub(crate) fn clear(&mut self) -> Result<(), Failure> {
        for (name, _) in self.list()? {
            self.remove(&name)?;
        }
        Ok(())
    }

    /// Returns the changed collection, which becomes a part of the step. `None` if nothing has changed.
    pub(crate) fn flush(&mut self) -> Result<Option<Flushed>, Failure> {
        if self.stored.is_changed() { self.stored.flush().map(Some) } else { Ok(None) }
    }

    /// Returns the messages that release the objects of removed attachments. They are part of the step that
    /// removes the attachments. So they are sent only after the removal is committed.
    pub(crate) fn take_messages(&mut self, host: &dyn Host, actor: &ActorAddress) -> Vec<Outgoing> {
        let detached = std::mem::take(&mut self.detached);
        if detached.is_empty() { Vec::new() } else { host.detach(actor, detached) }
    }
}

/// Returns two things for the changed parts of a state. The first maps the attachment name of each large blob in these
/// parts to its attachment key. The second lists the name prefixes of these parts, with which the caller finds the
/// attachments that the parts had before the change.
fn names_of(changed: &ChangedBlobs) -> (BTreeMap<String, &str>, Vec<String>) {
    let hash = |bytes: &[u8]| blake3::hash(bytes).to_hex();
    let collection = format!("{OF_BLOBS}{}", &hash(changed.collection.as_bytes())[..16]);
    let (mut names, mut places) = (BTreeMap::new(), Vec::new());
    for (entry, keys) in &changed.entries {
        let place = format!("{collection}{}", &hash(entry)[..32]);
        names.extend(keys.iter().map(|key| (format!("{place}{key}"), key.as_str())));
        places.push(place);
    }
    if changed.is_complete {
        places = vec![collection];
    }
    (names, places)
}

fn decode(stored: &[u8]) -> Result<Attachment, Failure> {
    codec::decode(stored).map_err(|error| malformed(&error))
}

fn malformed(reason: &dyn std::fmt::Display) -> Failure {
    let detail = format!("the list of the actor's large objects cannot be read: {reason}");
    Failure::new(FailureCode::UnfitState, detail)
}
