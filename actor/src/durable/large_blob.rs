//! A large object as a value in the state of an actor.
//!
//! **Problem.** The cluster keeps an object as long as the state of an actor contains it. The application decides
//! where in its state a value is, and when it disappears.
//!
//! **Design.** An encoded [`LargeBlob`] begins with a field name that no other value has. So a search in the encoded
//! bytes finds all blobs, whatever types contain them. Only the changed parts of the state are searched. A part is
//! either all plain fields together, or one entry of a collection.
//!
//! **Deliberately absent.** The parts that have not changed: the actor's list of attachments says which blobs they
//! contain.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::Failure;
use serde::{Deserialize, Serialize};

use crate::activation::host::objects::Attachment;

/// The name of the first field, as MessagePack encodes it. Stored states contain it, so it never changes.
const MARK: &[u8] = b"\xab$large_blob";

/// More bytes than an encoded blob has. The decoder copies a string before it checks its length. Without this bound, each
/// [`MARK`] in a client's text could make it copy the whole rest of the state.
const ENCODED_BYTES: usize = 512;

/// The key of the default value. Any other blob with this key is made up, for example by a client. No attachment has
/// this key, so a turn that stores such a blob is refused.
const NO_KEY: &str = "";

/// A large object in the state of an actor: in a plain field, or in a value of a [`Map`](crate::Map) or a
/// [`List`](crate::List). The cluster keeps the object as long as the state contains this value.
///
/// The value is small: the id and the length. A handler gets it from
/// [`Attachments::create_blob`](crate::Attachments::create_blob) or
/// [`Attachments::keep_blob`](crate::Attachments::keep_blob). The default value has no bytes.
///
/// A copy of this value in an answer or a message does not make the cluster keep the object. If another actor needs the
/// object, too, that actor passes the [id](Self::id) to `keep_blob`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargeBlob {
    // `read_key` relies on the names, the types and the order of the fields.
    /// The key of the attachment. Empty for the default value.
    #[serde(rename = "$large_blob")]
    key: String,
    id: String,
    bytes: u64,
}

impl LargeBlob {
    pub(crate) fn new(attachment: &Attachment) -> Self {
        let Attachment { id, bytes, key } = attachment.clone();
        Self { key, id, bytes }
    }

    /// The id of the object, which is computed from its content. Other programs can read the object by this id. Empty
    /// for the default value.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The length in bytes.
    pub const fn len(&self) -> u64 {
        self.bytes
    }

    /// Whether the blob has no bytes.
    pub const fn is_empty(&self) -> bool {
        self.bytes == 0
    }
}

/// The keys of the large blobs in an encoded value, except for default values.
pub(crate) fn keys_in(encoded: &[u8]) -> BTreeSet<String> {
    let (mut keys, mut rest) = (BTreeSet::new(), encoded);
    while let Some(at) = rest.iter().position(|byte| *byte == MARK[0]) {
        rest = &rest[at..];
        keys.extend(rest.strip_prefix(MARK).and_then(read_key));
        rest = &rest[1..];
    }
    keys
}

/// Reads the key of a blob from the bytes after [`MARK`]. `None` if they do not belong to a blob. An application's
/// string may contain the bytes of `MARK` by chance, so this function decodes all fields of the blob. A string cannot
/// contain all of them, because their encoding is not valid UTF-8.
fn read_key(encoded: &[u8]) -> Option<String> {
    let mut reader = rmp_serde::Deserializer::new(&encoded[..encoded.len().min(ENCODED_BYTES)]);
    let key = String::deserialize(&mut reader).ok()?;
    let names_id = String::deserialize(&mut reader).ok()? == "id";
    let id = String::deserialize(&mut reader).ok()?;
    let names_bytes = String::deserialize(&mut reader).ok()? == "bytes";
    let bytes = u64::deserialize(&mut reader).ok()?;
    let is_default = key == NO_KEY && id.is_empty() && bytes == 0;
    (names_id && names_bytes && !is_default).then_some(key)
}

/// Ignores the blobs with [`NO_KEY`] that an earlier release may have stored, so that such a state stays writable.
/// `fields` are the stored plain fields. `stored_values` returns the stored values that an entry with a given key may
/// come from.
pub(crate) fn allow_stored_without_key(
    changed: &mut [ChangedBlobs],
    fields: Option<&[u8]>,
    stored_values: impl Fn(&[u8]) -> Result<Vec<Option<Vec<u8>>>, Failure>,
) -> Result<(), Failure> {
    let has_one = |encoded: &[u8]| keys_in(encoded).contains(NO_KEY);
    let mut is_in_fields = None;
    for (entry, keys) in changed.iter_mut().flat_map(|part| &mut part.entries) {
        if keys.contains(NO_KEY)
            && (*is_in_fields.get_or_insert_with(|| fields.is_some_and(has_one))
                || stored_values(entry)?.iter().flatten().any(|value| has_one(value)))
        {
            keys.remove(NO_KEY);
        }
    }
    Ok(())
}

/// The large blobs in the changed parts of a state. The parts are the entries of one collection, or all plain fields.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ChangedBlobs {
    /// The name of the collection. Empty for the plain fields.
    pub(crate) collection: &'static str,
    /// Whether `entries` lists every entry of the collection that contains a blob.
    pub(crate) is_complete: bool,
    /// The keys of the blobs in each changed entry, by the key of the entry. The plain fields are one entry with an
    /// empty key.
    pub(crate) entries: BTreeMap<Vec<u8>, BTreeSet<String>>,
}

impl ChangedBlobs {
    /// The blobs in the changed plain fields. `None` if the fields contain no blob, either before or after the change.
    pub(crate) fn of_fields(before: Option<&[u8]>, after: &[u8]) -> Option<Self> {
        let keys = keys_in(after);
        if keys.is_empty() && before.is_none_or(|before| keys_in(before).is_empty()) {
            return None;
        }
        Some(Self { collection: "", is_complete: false, entries: BTreeMap::from([(Vec::new(), keys)]) })
    }
}

/// Which changed entries of a collection are searched for large blobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Watched {
    /// No entries are searched, because the collection stores pieces of bytes and not encoded values.
    #[default]
    Nothing,
    /// Only entries that contain blobs after the change. The collection had no blobs, so no entry can have lost one.
    Additions,
    /// All changed entries, even those that contain no blobs after the change.
    Everything,
}

/// Notes the large blobs in the changed entries of a collection.
#[derive(Debug, Default)]
pub(crate) struct BlobWatch {
    watched: Watched,
    changed: ChangedBlobs,
}

impl BlobWatch {
    pub(crate) fn new(watched: Watched) -> Self {
        Self { watched, changed: ChangedBlobs::default() }
    }

    pub(crate) fn put(&mut self, key: &[u8], value: &[u8]) {
        if self.watched == Watched::Nothing {
            return;
        }
        let keys = keys_in(value);
        if !keys.is_empty() {
            self.watched = Watched::Everything;
        }
        if self.watched == Watched::Everything {
            self.changed.entries.insert(key.to_vec(), keys);
        }
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        if self.watched == Watched::Everything {
            self.changed.entries.insert(key.to_vec(), BTreeSet::new());
        }
    }

    /// Notes that the collection has no entries any more.
    pub(crate) fn clear(&mut self) {
        if self.watched == Watched::Everything {
            self.changed = ChangedBlobs { is_complete: true, ..ChangedBlobs::default() };
        }
    }

    /// Called when this collection's entries replace those of another collection. `replaced` is the `BlobWatch` of that
    /// other collection. Returns whether the caller must search all entries for large blobs again.
    pub(crate) fn replace(&mut self, replaced: &Self) -> bool {
        self.watched = self.watched.max(replaced.watched);
        self.clear();
        self.watched == Watched::Everything
    }

    /// Returns the changes since the last call, labelled with the name `collection`. `None` if nothing has changed.
    pub(crate) fn take(&mut self, collection: &'static str) -> Option<ChangedBlobs> {
        let changed = std::mem::take(&mut self.changed);
        let is_changed = changed.is_complete || !changed.entries.is_empty();
        is_changed.then_some(ChangedBlobs { collection, ..changed })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::codec;

    fn blob(key: &str) -> LargeBlob {
        LargeBlob { key: key.to_owned(), id: "0a".repeat(32), bytes: 7 }
    }

    #[test]
    fn a_text_full_of_marks_does_not_stall_the_search() {
        // Each mark is followed by the header of a string of 2 GiB. Copies of the rest would add up to 2.7 TB.
        let text = "\u{ab}$large_blob\u{6c0}".repeat(600_000);
        let encoded = codec::encode(&(text, blob("1"))).unwrap();
        assert_eq!(keys_in(&encoded), BTreeSet::from(["1".to_owned()]));
    }

    #[test]
    fn blobs_are_found_wherever_they_are() {
        #[derive(Serialize)]
        struct Film {
            title: &'static str,
            scenes: Vec<Option<LargeBlob>>,
            #[serde(flatten)]
            poster: LargeBlob,
        }
        let long = "k".repeat(40);
        let film = Film {
            title: "\u{ab}$large_blob",
            scenes: vec![Some(blob("1")), None, Some(blob(&long)), Some(LargeBlob::default())],
            poster: blob("2"),
        };
        let found = keys_in(&codec::encode(&film).unwrap());
        assert_eq!(found, BTreeSet::from(["1".to_owned(), "2".to_owned(), long]));
        assert!(keys_in(MARK).is_empty(), "bytes that only look like a blob");
    }

    #[test]
    fn an_entry_without_blobs_matters_only_if_others_have_some() {
        let encoded = codec::encode(&blob("1")).unwrap();
        let mut watch = BlobWatch::new(Watched::Additions);
        watch.put(b"a", &[7]);
        watch.remove(b"a");
        watch.clear();
        assert_eq!(watch.take("films"), None);
        watch.put(b"b", &encoded);
        watch.remove(b"a");
        let entries = [(b"a".to_vec(), BTreeSet::new()), (b"b".to_vec(), BTreeSet::from(["1".to_owned()]))];
        let expected = ChangedBlobs { collection: "films", is_complete: false, entries: entries.into() };
        assert_eq!(watch.take("films"), Some(expected));
        watch.clear();
        assert!(watch.take("films").unwrap().is_complete);
        let mut bytes = BlobWatch::new(Watched::Nothing);
        bytes.put(b"a", &encoded);
        assert_eq!(bytes.take("film"), None);
    }

    #[test]
    fn plain_fields_without_blobs_cost_nothing() {
        let (with, without) = (codec::encode(&blob("1")).unwrap(), codec::encode(&7).unwrap());
        assert_eq!(ChangedBlobs::of_fields(Some(&without), &without), None);
        assert_eq!(ChangedBlobs::of_fields(None, &without), None);
        for (before, after, keys) in [(&with, &without, 0), (&without, &with, 1), (&with, &with, 1)] {
            let changed = ChangedBlobs::of_fields(Some(before), after).unwrap();
            assert_eq!(changed.entries.values().map(BTreeSet::len).sum::<usize>(), keys);
        }
    }
}
