//! The state of the actor as plain data, in which each large object is the key of its attachment.

use std::collections::{BTreeMap, BTreeSet};

use super::album::{Change, DEFAULT_KEY, ENTRIES, Seen, attachment, blobs};

#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    names: BTreeMap<String, u64>,
    cover: Vec<u64>,
    /// A missing entry counts as one without blobs.
    maps: [[Vec<u64>; ENTRIES]; 2],
    list: Vec<Vec<u64>>,
}

impl Model {
    /// The state after a turn with these changes, if the turn succeeds.
    pub(super) fn after(&self, changes: &[Change]) -> Self {
        let mut next = self.clone();
        for change in changes {
            match change {
                Change::Attach(name, key, _) => {
                    next.names.insert(name.clone(), *key);
                }
                Change::Detach(name) => {
                    next.names.remove(name);
                }
                Change::Create(..) | Change::Send(_) => {}
                Change::SetField(keys) => next.cover.clone_from(keys),
                Change::Insert(map, entry, keys) => next.maps[*map][*entry as usize].clone_from(keys),
                Change::Remove(map, entry) => next.maps[*map][*entry as usize].clear(),
                Change::Clear(map) | Change::Replace(map) => next.maps[*map].fill(Vec::new()),
                Change::Swap => next.maps.swap(0, 1),
                Change::Push(keys) => next.list.push(keys.clone()),
                Change::Pop => drop(next.list.pop()),
                Change::ClearList => next.list.clear(),
                Change::Reset => next = Self { names: next.names, ..Self::default() },
                // The actor is deleted at the end of the turn, so later changes are lost, too.
                Change::Delete => return Self::default(),
            }
        }
        next
    }

    /// The keys of all attachments that the state has.
    pub(super) fn keys(&self) -> BTreeSet<String> {
        self.blobs().chain(self.names.values().copied()).map(|key| key.to_string()).collect()
    }

    /// The keys of the blobs, once for each place. Default values have none.
    pub(super) fn blobs(&self) -> impl Iterator<Item = u64> {
        self.values().flatten().copied().filter(|key| *key != DEFAULT_KEY)
    }

    /// What a handler must see.
    pub(super) fn seen(&self) -> Seen {
        let named = self.names.iter().map(|(name, key)| (name.clone(), attachment(*key)));
        (self.values().map(blobs).collect(), named.collect())
    }

    fn values(&self) -> impl Iterator<Item = &[u64]> {
        std::iter::once(&self.cover).chain(self.maps.iter().flatten()).chain(&self.list).map(Vec::as_slice)
    }
}
