//! Passes over all entries of a stored collection, a page at a time.

use gritmesh_runtime::Failure;

use crate::activation::host::collection::Collection;

/// Number of entries in one read when a collection is emptied, or when all its entries are visited. It is small,
/// because a value may have megabytes.
const PAGE: usize = 16;

pub(super) fn each_entry(
    stored: &mut dyn Collection,
    mut visit: impl FnMut(&mut dyn Collection, &[u8], &[u8]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut from = Vec::new();
    while !stored.is_empty() {
        let page = stored.range(&from, None, PAGE)?;
        page.iter().try_for_each(|(key, value)| visit(stored, key, value))?;
        let Some((last, _)) = page.last() else { return Ok(()) };
        from = [&last[..], &[0]].concat();
    }
    Ok(())
}

/// Removes all entries in one pass. A page that began at the start again would have to skip all removed entries.
pub(super) fn empty(stored: &mut dyn Collection) -> Result<(), Failure> {
    let mut from = Vec::new();
    while !stored.is_empty() {
        let keys = stored.keys(&from, PAGE)?;
        keys.iter().for_each(|key| stored.remove(key));
        let Some(last) = keys.last() else { break };
        from.clone_from(last);
        from.push(0);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::activation::host::collection::{Entries, Flushed};

    /// Like a tree, it keeps removed entries until the flush, and has a wrong length after a failed read.
    struct Unflushed {
        /// Whether each entry is still present.
        entries: BTreeMap<Vec<u8>, bool>,
        len: u64,
    }

    impl Collection for Unflushed {
        fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
            Ok((self.entries.get(key) == Some(&true)).then(Vec::new))
        }

        fn put(&mut self, key: &[u8], _: Vec<u8>) {
            self.len += u64::from(self.entries.insert(key.to_vec(), true) != Some(true));
        }

        fn remove(&mut self, key: &[u8]) {
            self.len -= u64::from(self.entries.insert(key.to_vec(), false) == Some(true));
        }

        fn len(&self) -> u64 {
            self.len
        }

        fn range(&self, _: &[u8], _: Option<&[u8]>, _: usize) -> Result<Entries, Failure> {
            panic!("the values are read")
        }

        fn keys(&self, from: &[u8], limit: usize) -> Result<Vec<Vec<u8>>, Failure> {
            let mut page = Vec::new();
            for (key, is_present) in self.entries.range(from.to_vec()..).take(limit) {
                assert!(*is_present, "a removed entry is read again");
                page.push(key.clone());
            }
            Ok(page)
        }

        fn is_changed(&self) -> bool {
            true
        }

        fn flush(&mut self) -> Result<Flushed, Failure> {
            Ok(Flushed::default())
        }
    }

    #[test]
    fn a_collection_is_emptied_in_one_pass_even_if_its_length_is_wrong() {
        for excess in [0, 1] {
            let mut stored = Unflushed { entries: BTreeMap::new(), len: excess };
            for number in 0..=2 * PAGE {
                stored.put(&number.to_be_bytes(), Vec::new());
            }
            empty(&mut stored).unwrap();
            assert_eq!(stored.len, excess);
        }
    }
}
