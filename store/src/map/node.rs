//! A node of a map: entries of one level, sorted by key.

use std::ops::Range;
use std::sync::Arc;

use crate::archive;
use crate::error::{ObjectError, at_most};
use crate::id::ObjectId;

use super::boundary::{GrowingNode, NODE_BYTES_LIMIT, SLOT_BYTES, ends_by_hash, entry_bytes};
use super::value::{Form, MapKind, Value, check_key, read_numbered};

use record::{ArchivedNodeRecord, NodeRecord, SlotRecord};

/// Maximum number of levels. Each level has at most half as many nodes as the level below.
pub(super) const LEVELS_MAX: u8 = 64;

/// Maximum number of entries in a node: the number that fits if all have the smallest size.
const ENTRIES_MAX: usize = NODE_BYTES_LIMIT / SLOT_BYTES + 1;

/// A node that was checked when it was opened. Keys and values are accessed without copying.
#[derive(Clone, Debug)]
pub(super) struct Node {
    id: ObjectId,
    level: u8,
    slots: Vec<Slot>,
    bytes: Arc<[u8]>,
    /// The offset in `bytes` at which the keys and values begin.
    data: usize,
}

#[derive(Clone, Copy, Debug)]
struct Slot {
    key_end: u16,
    value_end: u16,
    form: Form,
}

impl Node {
    /// Opens a node whose hash has been checked.
    pub(super) fn open(kind: MapKind, id: ObjectId, bytes: Arc<[u8]>) -> Result<Self, ObjectError> {
        let malformed = ObjectError::Malformed { kind: kind.object_kind() };
        let archived: &ArchivedNodeRecord<'static> = archive::access(kind.object_kind(), &bytes)?;
        let level = archived.level;
        if level > LEVELS_MAX {
            return Err(ObjectError::TooDeep { what: "a map", limit: usize::from(LEVELS_MAX) });
        }
        at_most("a node", archived.slots.len() as u64, ENTRIES_MAX as u64)?;
        let mut slots = Vec::with_capacity(archived.slots.len());
        let mut end = 0;
        for slot in &*archived.slots {
            let (key_end, value_end) = (slot.key_end.to_native(), slot.value_end.to_native());
            let form = Form::from_number(slot.form).ok_or(malformed)?;
            if key_end < end || value_end < key_end {
                return Err(malformed);
            }
            end = value_end;
            slots.push(Slot { key_end, value_end, form });
        }
        if slots.is_empty() || usize::from(end) != archived.bytes.len() {
            return Err(malformed);
        }
        let data = archived.bytes.as_ptr() as usize - bytes.as_ptr() as usize;
        let node = Self { id, level, slots, data, bytes };
        node.check_entries(kind)?;
        Ok(node)
    }

    fn check_entries(&self, kind: MapKind) -> Result<(), ObjectError> {
        for at in 0..self.len() {
            let form = self.form(at);
            check_key(self.key(at))?;
            if !form.fits(kind, self.level) || !form.has_length(self.value(at).len()) {
                return Err(ObjectError::Invalid { what: "a value" });
            }
            if at > 0 && self.key(at - 1) >= self.key(at) {
                return Err(match self.key(at - 1) == self.key(at) {
                    true => ObjectError::Duplicate { what: "a map" },
                    false => ObjectError::Unsorted { what: "a map" },
                });
            }
        }
        Ok(())
    }

    pub(super) const fn id(&self) -> ObjectId {
        self.id
    }

    pub(super) const fn level(&self) -> u8 {
        self.level
    }

    /// The number of entries. Never zero.
    pub(super) const fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn key(&self, at: usize) -> &[u8] {
        let start = if at == 0 { 0 } else { self.slots[at - 1].value_end };
        self.slice(start..self.slots[at].key_end)
    }

    pub(super) fn value(&self, at: usize) -> &[u8] {
        self.slice(self.slots[at].key_end..self.slots[at].value_end)
    }

    pub(super) fn form(&self, at: usize) -> Form {
        self.slots[at].form
    }

    /// The key and value of a leaf's entry.
    pub(super) fn entry(&self, at: usize) -> (Vec<u8>, Value) {
        (self.key(at).to_vec(), Value::from_parts(self.form(at), self.value(at)))
    }

    pub(super) fn last_key(&self) -> &[u8] {
        self.key(self.len() - 1)
    }

    /// The index of the first entry whose key is not less than `key`; `len` if there is none.
    pub(super) fn find(&self, key: &[u8]) -> usize {
        self.find_by(|own| own < key)
    }

    /// The index of the first entry whose key is greater than `key`; `len` if there is none.
    pub(super) fn find_after(&self, key: &[u8]) -> usize {
        self.find_by(|own| own <= key)
    }

    fn find_by(&self, before: impl Fn(&[u8]) -> bool) -> usize {
        let (mut low, mut high) = (0, self.len());
        while low < high {
            let middle = usize::midpoint(low, high);
            if before(self.key(middle)) { low = middle + 1 } else { high = middle }
        }
        low
    }

    /// The number of map entries under a child node, and the child's id.
    pub(super) fn child(&self, at: usize) -> (u64, ObjectId) {
        read_numbered(self.value(at))
    }

    /// The number of map entries under this node.
    pub(super) fn count(&self) -> u64 {
        match self.level {
            0 => self.len() as u64,
            // The sum saturates, because the counts in a malicious node could overflow it.
            _ => (0..self.len()).fold(0, |sum, at| sum.saturating_add(self.child(at).0)),
        }
    }

    fn slice(&self, range: Range<u16>) -> &[u8] {
        &self.bytes[self.data + usize::from(range.start)..self.data + usize::from(range.end)]
    }

    /// Fails if the rules for node boundaries would have ended the node before its last entry.
    fn check_ends(&self) -> Result<(), ObjectError> {
        let mut size = 0;
        for at in 0..self.len() {
            let entry = entry_bytes(self.key(at), self.value(at));
            size += entry;
            let is_inner = at > 0 && at + 1 < self.len();
            if is_inner && (size >= NODE_BYTES_LIMIT || ends_by_hash(self.level, self.key(at), entry)) {
                return Err(ObjectError::Invalid { what: "a node's end" });
            }
        }
        Ok(())
    }
}

/// Encodes a node.
pub(super) fn encode(level: u8, growing: &GrowingNode) -> Arc<[u8]> {
    let slots: Vec<SlotRecord> = growing
        .slots
        .iter()
        .map(|(key_end, value_end, form)| slot_record(*key_end, *value_end, *form))
        .collect();
    encode_record(level, &slots, &growing.bytes)
}

fn slot_record(key_end: u16, value_end: u16, form: Form) -> SlotRecord {
    SlotRecord { key_end, value_end, form: form as u8 }
}

fn encode_record(level: u8, slots: &[SlotRecord], bytes: &[u8]) -> Arc<[u8]> {
    let size = size_of::<ArchivedNodeRecord<'_>>() + slots.len() * SLOT_BYTES + bytes.len();
    archive::encode(&NodeRecord { level, slots, bytes }, size)
}

/// Checks that the bytes are a map node in its canonical encoding. It cannot detect a node that ended too
/// early, because the last node of a level may end after any entry.
pub(crate) fn check(kind: MapKind, bytes: &[u8]) -> Result<(), ObjectError> {
    let object_kind = kind.object_kind();
    let node = Node::open(kind, ObjectId::from_bytes([0; 32]), bytes.into())?;
    let slots: Vec<SlotRecord> =
        node.slots.iter().map(|slot| slot_record(slot.key_end, slot.value_end, slot.form)).collect();
    let data = &node.bytes[node.data..][..slots.last().map_or(0, |slot| usize::from(slot.value_end))];
    if !archive::is_encoded_as(&NodeRecord { level: node.level, slots: &slots, bytes: data }, bytes) {
        return Err(ObjectError::NotCanonical { kind: object_kind });
    }
    node.check_ends()
}

mod record {
    use rkyv::with::InlineAsBox;
    use rkyv::{Archive, Serialize};

    #[derive(Debug, Archive, Serialize)]
    pub(super) struct NodeRecord<'a> {
        /// The level of the node; 0 for leaves.
        pub(super) level: u8,
        #[rkyv(with = InlineAsBox)]
        pub(super) slots: &'a [SlotRecord],
        /// Each entry's key, then its value.
        #[rkyv(with = InlineAsBox)]
        pub(super) bytes: &'a [u8],
    }

    #[derive(Clone, Copy, Debug, Archive, Serialize)]
    pub(super) struct SlotRecord {
        pub(super) key_end: u16,
        pub(super) value_end: u16,
        pub(super) form: u8,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leaf with entries of 1 KiB each, none of which ends a node by its hash.
    fn leaf(entries: usize) -> Arc<[u8]> {
        let value = [0_u8; 1024 - SLOT_BYTES - 4];
        let keys = (0_u32..).map(u32::to_be_bytes).filter(|key| !ends_by_hash(0, key, 1024));
        let mut growing = GrowingNode::new(0);
        for key in keys.take(entries) {
            growing.push(&key, Form::Bytes, &value, true);
        }
        encode(0, &growing)
    }

    #[test]
    fn a_node_ends_with_the_entry_that_reaches_the_size_limit() {
        let full = NODE_BYTES_LIMIT / 1024;
        assert_eq!(check(MapKind::Tree, &leaf(full)), Ok(()));
        let error = ObjectError::Invalid { what: "a node's end" };
        assert_eq!(check(MapKind::Tree, &leaf(full + 1)), Err(error));
    }

    #[test]
    fn a_writer_ends_a_node_that_has_exactly_the_size_limit() {
        let value = [0_u8; 1024 - SLOT_BYTES - 4];
        let mut growing = GrowingNode::new(0);
        let last = (1..100_u32).find(|key| growing.push(&key.to_be_bytes(), Form::Bytes, &value, true));
        assert_eq!(last, Some(NODE_BYTES_LIMIT as u32 / 1024));
    }

    /// Opens a node of a tree in which all these keys have the same value.
    fn opened(level: u8, keys: &[u8], form: Form, value_bytes: usize) -> Result<(), &'static str> {
        let mut growing = GrowingNode::new(level);
        for key in keys {
            growing.push(&[*key], form, &vec![0; value_bytes], true);
        }
        let node = Node::open(MapKind::Tree, ObjectId::from_bytes([0; 32]), encode(level, &growing));
        node.map(drop).map_err(ObjectError::as_str)
    }

    #[test]
    fn keys_that_do_not_ascend_are_refused() {
        assert_eq!(opened(0, &[1, 2, 3], Form::Bytes, 0), Ok(()));
        assert_eq!(opened(0, &[1, 2, 2], Form::Bytes, 0), Err("object_duplicate_key"));
        assert_eq!(opened(0, &[2, 1, 1], Form::Bytes, 0), Err("object_unsorted"));
    }

    #[test]
    fn a_value_that_is_too_long_for_its_form_is_refused() {
        for (level, form, bytes) in
            [(0, Form::Bytes, 1024), (0, Form::Blob, 32), (0, Form::Tree, 32), (1, Form::Child, 40)]
        {
            assert_eq!(opened(level, &[1], form, bytes), Ok(()), "{form:?}");
            assert_eq!(opened(level, &[1], form, bytes + 1), Err("object_invalid"), "{form:?}");
        }
    }

    #[test]
    fn a_leaf_with_a_child_is_refused() {
        assert_eq!(opened(0, &[1], Form::Child, 40), Err("object_invalid"));
    }

    #[test]
    fn the_level_of_a_node_is_limited() {
        assert_eq!(opened(LEVELS_MAX, &[1], Form::Child, 40), Ok(()));
        assert_eq!(opened(LEVELS_MAX + 1, &[1], Form::Child, 40), Err("object_too_deep"));
    }
}
