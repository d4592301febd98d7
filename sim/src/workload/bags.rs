//! Changes that replace, swap and move two maps of an actor as whole values. A plain model holds the expected
//! content of the maps.

use std::collections::BTreeMap;

use gritmesh_actor::{Map, StateError};
use serde::{Deserialize, Serialize};

/// The number of different keys, and also of different values. It is small, so a write often repeats a key's value.
const FEW: u64 = 3;

/// Value number `n` has `n * LONG` bytes. A value of at least `LONG` bytes does not fit into a tree node of the map, so
/// it is stored as a blob.
const LONG: usize = 1_500;

/// A map of an actor.
pub(super) type Bag = Map<u64, String>;

/// The expected content of two maps: for each key, the number of its value.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Bags([BTreeMap<u64, u64>; 2]);

impl Bags {
    /// Makes the change that `random` chooses, in the maps and in the model.
    pub(super) fn change(&mut self, [one, other]: [&mut Bag; 2], random: u64) -> Result<(), StateError> {
        let [of_one, of_other] = &mut self.0;
        let (key, value) = (random / 8 % FEW, random / 64 % FEW);
        match random % 8 {
            0 => {
                (*one, *of_one) = (Bag::default(), [(key, value)].into());
                one.insert(&key, &text(value))?;
            }
            1 => {
                std::mem::swap(one, other);
                std::mem::swap(of_one, of_other);
            }
            2 => (*other, *of_other) = (std::mem::take(one), std::mem::take(of_one)),
            3 => {
                of_other.remove(&key);
                other.remove(&key)?;
            }
            4 => {
                of_other.insert(key, value);
                other.update(&key, |old| *old = Some(text(value)))?;
            }
            _ => {
                of_one.insert(key, value);
                one.insert(&key, &text(value))?;
            }
        }
        Ok(())
    }

    /// Whether the maps have the expected content.
    pub(super) fn agree_with(&self, bags: [&Bag; 2]) -> Result<bool, StateError> {
        for (model, bag) in self.0.iter().zip(bags) {
            let expected: Vec<(u64, String)> =
                model.iter().map(|(key, value)| (*key, text(*value))).collect();
            if bag.range(.., 2 * FEW as usize)? != expected || bag.len() != expected.len() as u64 {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn text(value: u64) -> String {
    "x".repeat(value as usize * LONG)
}
