//! A durable actor that keeps its data twice: in collections, and as a plain model of their expected content.

use std::collections::BTreeMap;

use gritmesh_actor::{Blob, Context, List, Map, StateError, actor, handlers};
use serde::{Deserialize, Serialize};

use super::answer::{Answer, Ran, count};
use super::failure::Refusal;
use super::observer::Observer;
use crate::history::Violation;

/// Number of keys of the map: few enough that each is written and removed many times.
const KEYS: u64 = 40;

/// Greatest length of a value. Some values are too long for a node of the map, which then refers to a blob.
const BYTES_MAX: u64 = 6_000;

/// Maximum number of elements read at once. No shelf has this many, so one read returns all elements.
const ALL: usize = 100_000;

/// Every n-th change clears the map, the list and the blob.
const CLEARS_EVERY: u64 = 41;

/// Length of a blob with two identical chunks.
const LONG: usize = 2 * 65_536 + 1;

/// Number of entries of the map `Shelf::index` when it is large: more than fit into one tree node.
const INDEX: u64 = 500;

/// Adds, changes and removes elements of its collections.
#[actor(idle_after = "1s", crate = gritmesh_actor)]
#[derive(Serialize, Deserialize)]
pub(crate) struct Shelf {
    /// The expected content of the map: for each key, the change that wrote it.
    map_model: BTreeMap<u64, u64>,
    list_model: Vec<u64>,
    /// The expected content of the blob, as runs of identical bytes with their lengths.
    blob_model: Vec<(u8, usize)>,
    /// The expected content of the index: its length, and the value of key 0. The keys count from 0, and all
    /// other values are 0.
    index_model: (u64, u64),
    map: Map<u64, Vec<u8>>,
    list: List<u64>,
    blob: Blob,
    index: Map<u64, u64>,
    ran: Ran,
}

impl Default for Shelf {
    /// The initial index has one entry. This tests that loading the actor does not overwrite the stored value of this
    /// entry with the initial value.
    fn default() -> Self {
        let mut index = Map::default();
        index.insert(&0, &0).expect("a map in memory accepts every entry");
        let (map_model, list_model, blob_model) = Default::default();
        let (map, list, blob, ran) = Default::default();
        Self { map_model, list_model, blob_model, index_model: (1, 0), map, list, blob, index, ran }
    }
}

#[handlers(crate = gritmesh_actor)]
impl Shelf {
    /// Makes the change that `number` determines. With `refuses`, then returns an error, which undoes the change.
    async fn arrange(
        &mut self,
        number: u64,
        refuses: bool,
        ctx: &mut Context<'_>,
    ) -> Result<Answer, Refusal> {
        self.compare(ctx)?;
        self.change(number)?;
        self.compare(ctx)?;
        count(&mut self.ran, number);
        if refuses {
            return Err(Refusal::Requested);
        }
        Ok((number, self.map_model.len() as u64))
    }

    #[query]
    fn ran(&self, ctx: &mut Context<'_>) -> Result<Ran, Refusal> {
        self.compare(ctx)?;
        Ok(self.ran.clone())
    }
}

/// The value that a change writes.
fn value_of(number: u64) -> Vec<u8> {
    let bytes = number.wrapping_mul(7_919) % BYTES_MAX;
    (0..bytes).map(|at| (at.wrapping_mul(number + 1) >> 3) as u8).collect()
}

fn bytes_of(runs: &[(u8, usize)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (byte, length) in runs {
        bytes.resize(bytes.len() + length, *byte);
    }
    bytes
}

impl Shelf {
    fn change(&mut self, number: u64) -> Result<(), StateError> {
        let key = number.wrapping_mul(31) % KEYS;
        if number.is_multiple_of(CLEARS_EVERY) {
            (self.map_model, self.list_model, self.blob_model) = Default::default();
            self.map.clear()?;
            self.list.clear()?;
            return self.blob.clear();
        }
        match number % 5 {
            0 | 1 => {
                self.map_model.insert(key, number);
                self.map.insert(&key, &value_of(number))?;
            }
            2 => {
                self.map_model.remove(&key);
                self.map.remove(&key)?;
            }
            3 => {
                self.list_model.pop();
                self.list.pop()?;
            }
            _ => {}
        }
        self.list_model.push(number);
        self.list.push(&number)?;
        self.change_blob(number)?;
        self.change_index(number)
    }

    fn change_blob(&mut self, number: u64) -> Result<(), StateError> {
        let byte = number as u8;
        match number % 9 {
            0 => {
                self.blob_model = vec![(byte, LONG)];
                self.blob.replace(&bytes_of(&self.blob_model))
            }
            3 => {
                self.blob_model = vec![(byte, 10)];
                self.blob.replace(&bytes_of(&self.blob_model))
            }
            6 => {
                let more = (byte, (number % 3_000) as usize);
                self.blob_model.push(more);
                self.blob.append(&bytes_of(&[more]))
            }
            _ => Ok(()),
        }
    }

    /// Depending on `number`, grows the map `index`, shrinks it to its first entry, or keeps its length.
    fn change_index(&mut self, number: u64) -> Result<(), StateError> {
        let length = match number % 9 {
            0 => INDEX,
            1 | 4 => 1,
            _ => self.index_model.0,
        };
        for key in self.index_model.0..length {
            self.index.insert(&key, &0)?;
        }
        for key in length..self.index_model.0 {
            self.index.remove(&key)?;
        }
        self.index_model = (length, number);
        self.index.insert(&0, &number)
    }

    /// Reports a violation if the collections differ from the model.
    fn compare(&self, ctx: &Context<'_>) -> Result<(), StateError> {
        let values = self.map_model.iter().map(|(key, number)| (*key, value_of(*number)));
        let map: Vec<(u64, Vec<u8>)> = values.collect();
        let blob = bytes_of(&self.blob_model);
        let is_map = self.map.page(None, ALL)? == map && self.map.len() == map.len() as u64;
        let is_list = self.list.page(0, ALL)? == self.list_model;
        let is_blob = self.blob.read(0..self.blob.len()?)? == blob;
        let (length, first) = self.index_model;
        let is_index = self.index.len() == length
            && self.index.get(&0)? == Some(first)
            && self.index.contains(&(length - 1))?;
        for (is_right, what) in [(is_map, "map"), (is_list, "list"), (is_blob, "blob"), (is_index, "index")] {
            if !is_right && let Some(observer) = ctx.resource::<Observer>() {
                let detail = format!("the {what} of {} differs from what the actor stored", ctx.address());
                observer.report_violation(Violation::Collection, detail);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A shelf whose collections can lose what it has stored.
    #[actor(volatile, crate = gritmesh_actor)]
    #[derive(Default)]
    pub(crate) struct CarelessShelf {
        shelf: Shelf,
    }

    #[handlers(crate = gritmesh_actor)]
    impl CarelessShelf {
        /// Writes to each collection. With `loses`, only the models keep the data.
        async fn fill(&mut self, loses: bool) -> Result<(), Refusal> {
            self.shelf.change(6)?;
            if loses {
                self.shelf.map.clear()?;
                self.shelf.list.clear()?;
                self.shelf.blob.clear()?;
                self.shelf.index.clear()?;
            }
            Ok(())
        }

        async fn compare(&mut self, ctx: &mut Context<'_>) -> Result<(), Refusal> {
            Ok(self.shelf.compare(ctx)?)
        }
    }
}
