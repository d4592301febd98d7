//! A collection has only its own entries, also if its name is the start of another one, or differs only in case.

use gritmesh_actor::Draft;
use gritmesh_runtime::Rng;

use crate::worlds::draws::small_limits;
use crate::worlds::simple_shard::{SimpleShard, address, call};
use crate::worlds::violation::{Checked, same};

const NAMES: [&str; 5] = ["Items", "item", "items", "items_sold", "sold"];

pub(super) fn play(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(small_limits(rng)), address("a"));
    let mut history = shard.open(&actor)?;
    let (filled, mut collections) = (NAMES.map(|_| rng.chance(0.5)), Vec::new());
    for (name, _) in NAMES.into_iter().zip(filled).filter(|(_, is_filled)| *is_filled) {
        let mut collection = history.read(name)?;
        collection.put(name.as_bytes(), vec![1]);
        collections.push((name, collection.flush()?));
    }
    shard.step(&mut *history, Draft { collections, ..call() })?;
    for history in [history, shard.open(&actor)?] {
        for (name, is_filled) in NAMES.into_iter().zip(filled) {
            let expected = Vec::from_iter(is_filled.then(|| name.as_bytes().to_vec()));
            same(&format!("the keys of `{name}`"), history.read(name)?.keys(&[], 9)?, expected)?;
        }
    }
    Ok(())
}
