//! The rules that decide where one node ends and the next begins.
//!
//! **Problem.** Nodes should have about [`NODE_BYTES_TARGET`] bytes, and their boundaries must depend on the
//! content alone.
//!
//! **Design.** An entry ends its node if a hash of its level and key is below a threshold. The threshold grows with
//! the size of the entry, so nodes have the same size for small and large entries. Only the length of a value
//! counts, not its content. Two rules limit the size of nodes. Both depend only on the node's own entries, so the
//! shape stays a function of the content:
//!
//! * A node ends after the entry with which it reaches [`NODE_BYTES_LIMIT`]. An edit of such a node may also
//!   move the boundaries after it, up to the next boundary that a hash determines. Unless the keys were
//!   chosen maliciously, one node in 55 ends this way, and an edit moves only one or two boundaries after it.
//! * The first entry of a node never ends it. So each level has at most half as many nodes as the level below, and
//!   no choice of keys makes the map deeper than the logarithm of its length.

use super::value::Form;

/// The mean size of a node.
const NODE_BYTES_TARGET: u64 = 4 * 1024;

/// The size at which a node ends in any case. Few nodes reach it. Even if the last entry has the maximum
/// size, the node still fits into a pack with many others.
pub const NODE_BYTES_LIMIT: usize = 16 * 1024;

/// Bytes that a node needs for each entry besides key and value: their two end offsets, and the `Form` of
/// the value.
pub(super) const SLOT_BYTES: usize = 5;

/// The size of an entry, as it counts towards the size of its node.
pub(super) const fn entry_bytes(key: &[u8], value: &[u8]) -> usize {
    SLOT_BYTES + key.len() + value.len()
}

/// Whether the hash of an entry's level and key makes it the last entry of its node.
pub(super) fn ends_by_hash(level: u8, key: &[u8], entry_bytes: usize) -> bool {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&[level]);
    hasher.update(key);
    let hash = hasher.finalize();
    let (first, _) = hash.as_bytes().split_first_chunk().expect("a hash has 32 bytes");
    u64::from_le_bytes(*first) < entry_bytes as u64 * (u64::MAX / NODE_BYTES_TARGET)
}

/// A node under construction. Decides after which entry the node ends.
#[derive(Debug)]
pub(super) struct GrowingNode {
    level: u8,
    /// For each entry: the end offset of the key, the end offset of the value, and the form of the value.
    pub(super) slots: Vec<(u16, u16, Form)>,
    pub(super) bytes: Vec<u8>,
}

impl GrowingNode {
    pub(super) const fn new(level: u8) -> Self {
        Self { level, slots: Vec::new(), bytes: Vec::new() }
    }

    /// The values in order.
    pub(super) fn values(&self) -> impl Iterator<Item = &[u8]> {
        self.slots.iter().map(|(start, end, _)| &self.bytes[usize::from(*start)..usize::from(*end)])
    }

    /// Adds an entry and returns whether it ends the node. If `inside` is true, the caller already knows that
    /// the entry's hash does not end the node, and the hash is not computed again.
    pub(super) fn push(&mut self, key: &[u8], form: Form, value: &[u8], inside: bool) -> bool {
        self.bytes.extend_from_slice(key);
        let key_end = self.bytes.len() as u16;
        self.bytes.extend_from_slice(value);
        self.slots.push((key_end, self.bytes.len() as u16, form));
        if self.slots.len() < 2 {
            return false;
        }
        self.bytes.len() + self.slots.len() * SLOT_BYTES >= NODE_BYTES_LIMIT
            || (!inside && ends_by_hash(self.level, key, entry_bytes(key, value)))
    }
}

const _: () = assert!(
    NODE_BYTES_LIMIT + super::value::KEY_BYTES_MAX + super::value::INLINE_VALUE_BYTES_MAX < u16::MAX as usize,
    "ends of keys and values fit into 16 bits"
);
