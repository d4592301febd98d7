//! The catalog: a durable actor of each tenant that lists the tenant's large objects, pins, refs and attachments.
//!
//! The catalog decides how long an object stays. The nodes that hold the pieces ask it before they delete
//! anything. Its state is replicated like that of any durable actor, and its history shows every change of a ref.

use std::ops::Bound;

use gritmesh_actor::{Context, Map, StateError, actor, handlers};
use gritmesh_runtime::UnixTime;
use gritmesh_store::exchange::UploadId;
use serde::{Deserialize, Serialize};

/// The id of the catalog of each tenant.
pub const CATALOG_ID: &str = "objects";

/// The maximum number of objects in one list.
const LISTED_MAX: usize = 1000;

/// The maximum number of objects in the history of a ref. Each change of the ref rewrites the whole history.
const REF_CHANGES_MAX: usize = 100;

/// Lists the large objects of a tenant. Only Gritmesh itself calls this actor, never an application.
#[actor(name = "gritmesh.catalog", crate = gritmesh_actor)]
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Catalog {
    /// The tenant's objects by id. The id is derived from the content.
    objects: Map<String, CatalogEntry>,
    /// Maps each upload to the object whose pieces its claims keep.
    uploads: Map<String, String>,
    /// The object that each ref names.
    refs: Map<String, String>,
    /// The objects that each ref has named, the newest last.
    ref_changes: Map<String, Vec<RefChange>>,
    /// The total size of all objects. Earlier releases do not maintain this field. In a catalog that only earlier
    /// releases have filled, the field is 0 until the next object is added.
    used_bytes: u64,
    /// The objects that belong to actors, by the key of the attachment.
    attachments: Map<String, AttachedObject>,
    /// The actor of each unconfirmed attachment, oldest attachment first. An attachment is confirmed once a node finds
    /// it in a committed step.
    unconfirmed: Map<String, String>,
    /// Uploads whose object was uploaded again, each with the time of the replacement in milliseconds since 1970. A
    /// holder that has missed the newer upload needs the old upload's claims until it gets the new claims.
    replaced: Map<String, u64>,
}

/// An object that a ref has named.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RefChange {
    /// The id of the object.
    pub id: String,
    /// When the ref began to name the object, in milliseconds since 1970.
    pub since_ms: u64,
}

/// An object that belongs to an actor.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct AttachedObject {
    /// The id of the object.
    object: String,
    /// The address of the actor.
    actor: String,
}

/// A large object in its tenant's catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CatalogEntry {
    /// The size of the object's content in bytes.
    pub bytes: u64,
    /// Whether the object is pinned.
    pub pinned: bool,
    /// The number of refs that name the object.
    pub refs: u32,
    /// When the object was uploaded, or lost its last pin, ref or attachment, in milliseconds since 1970. An object
    /// without a pin, ref or attachment expires some time later.
    pub unused_since_ms: u64,
    /// The last upload of the object.
    pub upload: String,
    /// The number of attachments that refer to the object.
    pub attachments: u32,
}

impl CatalogEntry {
    /// Whether the object never expires, because it is pinned, or a ref or an actor needs it.
    pub fn is_kept(&self) -> bool {
        self.pinned || self.refs > 0 || self.attachments > 0
    }
}

/// The value that a ref must have for a change to succeed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpectedRef {
    /// Any object, or none.
    Any,
    /// No object: the ref does not exist.
    Absent,
    /// The object with this id.
    Object(String),
}

/// The error for a change that the catalog refuses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CatalogError {
    /// The tenant has no such object.
    #[error("there is no object {id}")]
    Missing {
        /// The id that the catalog does not list.
        id: String,
    },
    /// The ref does not name the expected object.
    #[error("the ref names {}", found.as_deref().unwrap_or("no object"))]
    Changed {
        /// The object that the ref names.
        found: Option<String>,
    },
    /// The tenant's objects would exceed their limit.
    #[error("the large objects of the tenant have {used_bytes} bytes, and may have at most {limit_bytes}")]
    Full {
        /// The present size of all objects.
        used_bytes: u64,
        /// The size that all objects of the tenant may have together.
        limit_bytes: u64,
    },
    /// The catalog cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
}

#[handlers(crate = gritmesh_actor)]
impl Catalog {
    /// The time by the clock of the catalog's node, in milliseconds since 1970. Other nodes take it instead
    /// of their own time, which may be days behind after a machine was suspended.
    #[internal]
    #[query]
    pub fn time(&self, ctx: &mut Context<'_>) -> u64 {
        ctx.unix_time().0
    }

    /// The size of all objects together. Pieces that several objects share count for each of them.
    #[internal]
    #[query]
    pub fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    /// Adds an object that is stored completely. From now on, the claims of `upload` keep the object's pieces. Fails
    /// if all objects together would then have more than `limit_bytes`. An object that is already listed needs no
    /// room.
    #[internal]
    pub fn add(
        &mut self,
        id: String,
        bytes: u64,
        upload: String,
        now_ms: u64,
        limit_bytes: Option<u64>,
    ) -> Result<(), CatalogError> {
        let old = self.objects.get(&id)?;
        if old.is_none() {
            let used_bytes = if self.used_bytes == 0 { self.count_bytes()? } else { self.used_bytes };
            if let Some(limit_bytes) = limit_bytes.filter(|limit| used_bytes.saturating_add(bytes) > *limit) {
                return Err(CatalogError::Full { used_bytes, limit_bytes });
            }
            self.used_bytes = used_bytes.saturating_add(bytes);
        }
        let old = old.unwrap_or_default();
        if self.uploads.remove(&old.upload)?.is_some() {
            self.replaced.insert(&old.upload, &now_ms)?;
        }
        self.uploads.insert(&upload, &id)?;
        let entry = CatalogEntry { bytes, unused_since_ms: now_ms, upload, ..old };
        self.objects.insert(&id, &entry)?;
        Ok(())
    }

    /// Pins an object, so that it never expires, or removes the pin. Returns the new entry.
    #[internal]
    pub fn pin(&mut self, id: String, pinned: bool, now_ms: u64) -> Result<CatalogEntry, CatalogError> {
        self.change(&id, |entry| {
            if entry.pinned && !pinned {
                entry.unused_since_ms = now_ms;
            }
            entry.pinned = pinned;
        })
    }

    /// Lists the objects whose id begins with `prefix`, sorted by id. The list starts after the id `after`.
    #[internal]
    #[query]
    pub fn list(
        &self,
        prefix: String,
        after: Option<String>,
        limit: usize,
    ) -> Result<Vec<(String, CatalogEntry)>, StateError> {
        // Ids consist of hexadecimal digits, so `end` sorts after all ids with the prefix.
        let end = format!("{prefix}g");
        let start = after.filter(|after| *after >= prefix).map_or(prefix, |after| format!("{after}0"));
        if start >= end {
            return Ok(Vec::new());
        }
        self.objects.range(start..end, limit.min(LISTED_MAX))
    }

    /// The object that a ref names.
    #[internal]
    #[query]
    pub fn find(&self, name: String) -> Result<Option<String>, StateError> {
        self.refs.get(&name)
    }

    /// Lists the refs whose name begins with `prefix`, sorted by name, each with the id of its object. The list starts
    /// after the name `after`.
    #[internal]
    #[query]
    pub fn list_refs(
        &self,
        prefix: String,
        after: Option<String>,
        limit: usize,
    ) -> Result<Vec<(String, String)>, StateError> {
        let start = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix.clone()),
        };
        let mut found = self.refs.range((start, Bound::Unbounded), limit.min(LISTED_MAX))?;
        found.retain(|(name, _)| name.starts_with(&prefix));
        Ok(found)
    }

    /// The last objects that a ref has named, the newest first. Omits changes from before the catalog kept such
    /// histories.
    #[internal]
    #[query]
    pub fn ref_history(&self, name: String) -> Result<Vec<RefChange>, StateError> {
        let mut changes = self.ref_changes.get(&name)?.unwrap_or_default();
        changes.reverse();
        Ok(changes)
    }

    /// Sets the object that a ref names, or deletes the ref with its history. Fails if the ref does not name
    /// what the caller expects.
    #[internal]
    pub fn name(
        &mut self,
        name: String,
        id: Option<String>,
        expected: ExpectedRef,
        now_ms: u64,
    ) -> Result<(), CatalogError> {
        let found = self.refs.get(&name)?;
        let is_expected = match &expected {
            ExpectedRef::Any => true,
            ExpectedRef::Absent => found.is_none(),
            ExpectedRef::Object(id) => found.as_ref() == Some(id),
        };
        if !is_expected {
            return Err(CatalogError::Changed { found });
        }
        if let Some(id) = &id {
            self.change(id, |entry| entry.refs += 1)?;
            self.refs.insert(&name, id)?;
            if found.as_ref() != Some(id) {
                let change = RefChange { id: id.clone(), since_ms: now_ms };
                self.ref_changes.update(&name, |changes| {
                    let changes = changes.get_or_insert_default();
                    changes.push(change);
                    changes.drain(..changes.len().saturating_sub(REF_CHANGES_MAX));
                })?;
            }
        } else {
            self.refs.remove(&name)?;
            self.ref_changes.remove(&name)?;
        }
        if let Some(old) = &found {
            self.change(old, |entry| {
                entry.refs = entry.refs.saturating_sub(1);
                entry.unused_since_ms = now_ms;
            })?;
        }
        Ok(())
    }

    /// Attaches an object to an actor, and returns the size of the object. From now on the object does not expire, even
    /// if the actor's step that adds the attachment is not committed.
    #[internal]
    pub fn attach(&mut self, id: String, key: String, actor: String) -> Result<u64, CatalogError> {
        let entry = self.change(&id, |entry| entry.attachments += 1)?;
        self.attachments.insert(&key, &AttachedObject { object: id, actor: actor.clone() })?;
        self.unconfirmed.insert(&key, &actor)?;
        Ok(entry.bytes)
    }

    /// Removes attachments that no actor needs any more. A key without an attachment is ignored.
    #[internal]
    pub fn detach(&mut self, keys: Vec<String>, ctx: &mut Context<'_>) -> Result<(), StateError> {
        self.remove_attachments(&keys, ctx.unix_time().0)
    }

    /// Lists the attachments that are not yet known to be in a committed step, oldest first, each with its actor's
    /// address. The list starts after the key `after`, and has only keys that were created before the time `before_ms`.
    #[internal]
    #[query]
    pub fn unconfirmed(
        &self,
        after: String,
        before_ms: u64,
        limit: usize,
    ) -> Result<Vec<(String, String)>, StateError> {
        let end = UploadId::new(UnixTime(before_ms), 0).to_string();
        let start = after + "0";
        if start >= end {
            return Ok(Vec::new());
        }
        self.unconfirmed.range(start..end, limit.min(LISTED_MAX))
    }

    /// Records that the states of actors contain these attachments. An actor sends `detach` when it removes one.
    #[internal]
    pub fn confirm(&mut self, keys: Vec<String>) -> Result<(), StateError> {
        for key in &keys {
            self.unconfirmed.remove(key)?;
        }
        Ok(())
    }

    /// Returns those `uploads` whose pieces are no longer needed. Either the upload has no object, or its object has
    /// been without a pin, ref or attachment since before `before_ms`. An expired object is removed from the catalog at
    /// once, so it cannot be pinned while its pieces are deleted.
    #[internal]
    pub fn expire(&mut self, uploads: Vec<String>, before_ms: u64) -> Result<Vec<String>, StateError> {
        let mut expired = Vec::new();
        for upload in uploads {
            match self.replaced.get(&upload)? {
                Some(replaced_ms) if replaced_ms >= before_ms => continue,
                Some(_) => drop(self.replaced.remove(&upload)?),
                None => {}
            }
            if let Some(id) = self.uploads.get(&upload)? {
                let entry = self.objects.get(&id)?.unwrap_or_default();
                if entry.is_kept() || entry.unused_since_ms >= before_ms {
                    continue;
                }
                self.uploads.remove(&upload)?;
                self.objects.remove(&id)?;
                self.used_bytes = self.used_bytes.saturating_sub(entry.bytes);
            }
            expired.push(upload);
        }
        Ok(expired)
    }
}

impl Catalog {
    /// The methods that always run on full disks. They free space, or save an object from the expiry that goes on.
    pub(crate) const RELEASING: [&str; 3] = ["pin", "detach", "expire"];

    fn count_bytes(&self) -> Result<u64, StateError> {
        let (mut bytes, mut after) = (0_u64, None);
        loop {
            let page = self.list(String::new(), after, LISTED_MAX)?;
            let Some((last, _)) = page.last() else { return Ok(bytes) };
            bytes = page.iter().fold(bytes, |bytes, (_, entry)| bytes.saturating_add(entry.bytes));
            after = Some(last.clone());
        }
    }

    fn change(
        &mut self,
        id: &str,
        change: impl FnOnce(&mut CatalogEntry),
    ) -> Result<CatalogEntry, CatalogError> {
        let entry = self.objects.get(id)?;
        let mut entry = entry.ok_or_else(|| CatalogError::Missing { id: id.to_owned() })?;
        change(&mut entry);
        self.objects.insert(id, &entry)?;
        Ok(entry)
    }

    fn remove_attachments(&mut self, keys: &[String], now_ms: u64) -> Result<(), StateError> {
        for key in keys {
            self.unconfirmed.remove(key)?;
            let Some(attached) = self.attachments.remove(key)? else { continue };
            if let Some(mut entry) = self.objects.get(&attached.object)? {
                entry.attachments = entry.attachments.saturating_sub(1);
                entry.unused_since_ms = now_ms;
                self.objects.insert(&attached.object, &entry)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;
