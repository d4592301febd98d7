//! Compares the four collections with those of the standard library. Two builds change them in turns, and the older
//! one does not know a field of the values.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use gritmesh_runtime::{Rng, Seed};
use serde::{Deserialize, Serialize};

use super::album::blobs;
use crate::activation::host::step::STATE_BYTES_MAX;
use crate::api::collections::{Blob, CollectionField, List, Map, StateError, Value};

const TURNS: u32 = 30;

/// Lengths and positions at the edges of the pieces of a blob.
const EDGES: [usize; 8] = [0, 1, 700, 65_535, 65_536, 65_537, 131_072, 140_000];

type Key = (Option<i16>, String);
type Part = fn(&mut Rng) -> Result<(), StateError>;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Item {
    count: u64,
    #[serde(default)]
    note: u64,
}

/// An `Item` in the older build.
#[derive(Serialize, Deserialize)]
struct OldItem {
    count: u64,
}

/// A key that has the bytes of its number, and cannot be decoded.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(u8),
}

/// Changes collections at random, and panics at the first difference from their models.
///
/// # Errors
/// If a valid operation fails.
pub fn play_collections(seed: u64) -> Result<(), String> {
    let mut rng = Seed::from_number(seed).rng();
    let parts: [Part; 4] = [play_map, play_list, play_value, play_blob];
    parts.iter().try_for_each(|play| play(&mut rng)).map_err(|error| error.to_string())
}

/// Lets a build with other types use a collection.
fn as_type<O: CollectionField + Default, R>(
    collection: &mut impl CollectionField,
    act: impl FnOnce(&mut O) -> R,
) -> R {
    let mut other = O::default();
    std::mem::swap(collection.contents(), other.contents());
    let result = act(&mut other);
    std::mem::swap(collection.contents(), other.contents());
    result
}

fn draw_item(rng: &mut Rng) -> Item {
    Item { count: rng.below(1000), note: 1 + rng.below(1000) }
}

/// The value after the older build has written `count`.
fn merged(old: Option<&Item>, count: u64) -> Item {
    Item { count, note: old.map_or(0, |old| old.note) }
}

fn draw_key(rng: &mut Rng) -> Key {
    ([None, Some(-1), Some(256)][rng.below(3) as usize], ["", "\0", "a"][rng.below(3) as usize].to_owned())
}

fn play_map(rng: &mut Rng) -> Result<(), StateError> {
    let (mut map, mut model) = (Map::<Key, Item>::default(), BTreeMap::<Key, Item>::new());
    for _ in 0..TURNS {
        let (key, item) = (draw_key(rng), draw_item(rng));
        let (old, known) = (OldItem { count: item.count }, model.remove(&key));
        let after = match rng.below(20) {
            0..8 => map.insert(&key, &item).map(|()| Some(item))?,
            8..11 => {
                as_type(&mut map, |map: &mut Map<Key, OldItem>| map.insert(&key, &old))?;
                Some(merged(known.as_ref(), item.count))
            }
            kind @ 11..16 => {
                let new = (kind > 12).then_some(old);
                let update = |map: &mut Map<Key, OldItem>| map.update(&key, |it| std::mem::replace(it, new));
                let seen = as_type(&mut map, update)?.map(|it| it.count);
                assert_eq!(seen, known.as_ref().map(|it| it.count), "`update` sees another value");
                (kind > 12).then(|| merged(known.as_ref(), item.count))
            }
            16 => {
                let removed = as_type(&mut map, |map: &mut Map<Key, bool>| map.remove(&key));
                assert_eq!(removed.is_err(), known.is_some(), "a value of another type is removed");
                known
            }
            17 | 18 => {
                assert_eq!(map.remove(&key)?, known, "`remove` returns another value");
                None
            }
            _ => {
                model.clear();
                map.clear().map(|()| None)?
            }
        };
        assert_eq!(
            (map.contains(&key)?, map.get(&key)?),
            (after.is_some(), after.clone()),
            "the key {key:?}"
        );
        model.extend(after.map(|item| (key, item)));
        check_ranges(rng, &map, &model)?;
    }
    let mut pairs = Map::<[u8; 2], u8>::default();
    assert!(pairs.insert(&[1_u8, 2][..], &1).is_err(), "a slice is accepted for an array");
    assert!(pairs.get(&[1_u8, 2][..]).is_err(), "a slice is looked up instead of an array");
    check_unreadable_keys()
}

/// A map accepts no new key that it cannot decode. Entries that already have such a key stay usable.
fn check_unreadable_keys() -> Result<(), StateError> {
    let (mut map, key) = (Map::<Untagged, u8>::default(), Untagged::Number(7));
    assert!(map.insert(&key, &1).is_err(), "`insert` accepts a key that cannot be decoded");
    assert!(map.update(&key, |it| it.replace(1)).is_err(), "`update` accepts a key that cannot be decoded");
    assert!(map.is_empty(), "a refused key is stored");
    as_type(&mut map, |map: &mut Map<u8, u8>| map.insert(&7_u8, &1))?;
    map.insert(&key, &2)?;
    assert_eq!(map.remove(&key)?, Some(2), "the value of a stored key that cannot be decoded");
    Ok(())
}

fn check_ranges(rng: &mut Rng, map: &Map<Key, Item>, model: &BTreeMap<Key, Item>) -> Result<(), StateError> {
    let [from, to] = [(); 2].map(|()| match rng.below(3) {
        0 => Bound::Included(draw_key(rng)),
        1 => Bound::Excluded(draw_key(rng)),
        _ => Bound::Unbounded,
    });
    let (keys, after, limit) = ((from, to), rng.chance(0.7).then(|| draw_key(rng)), rng.below(8) as usize);
    let select = |is_in: &dyn Fn(&Key) -> bool| -> Vec<(Key, Item)> {
        model.clone().into_iter().filter(|(key, _)| is_in(key)).take(limit).collect()
    };
    assert_eq!(map.range(keys.clone(), limit)?, select(&|key| keys.contains(key)), "the range {keys:?}");
    let page = select(&|key| Some(key) > after.as_ref());
    assert_eq!(map.page(after.as_ref(), limit)?, page, "the page after {after:?}");
    assert_eq!((map.len(), map.is_empty()), (model.len() as u64, model.is_empty()), "the size of a map");
    Ok(())
}

fn play_list(rng: &mut Rng) -> Result<(), StateError> {
    // The positions in a long list need more than one byte.
    let mut model = vec![draw_item(rng); if rng.chance(0.1) { 255 } else { 0 }];
    let mut list = List::<Item>::default();
    model.iter().try_for_each(|item| list.push(item))?;
    for _ in 0..TURNS {
        let (index, item) = ((list.len() + 1).saturating_sub(rng.below(6)), draw_item(rng));
        match rng.below(20) {
            0..9 => list.push(&item).map(|()| model.push(item))?,
            9..12 => assert_eq!(list.pop()?, model.pop(), "`pop` returns another element"),
            12 => list.clear().map(|()| model.clear())?,
            _ => {
                let old = OldItem { count: item.count };
                let set = as_type(&mut list, |list: &mut List<OldItem>| list.set(index, &old));
                assert_eq!(set.is_ok(), index < model.len() as u64, "`set` at {index} returns {set:?}");
                if let Some(known) = model.get_mut(index as usize) {
                    *known = merged(Some(known), item.count);
                }
            }
        }
        let limit = rng.below(5) as usize;
        let page: Vec<Item> = model.iter().skip(index as usize).take(limit).cloned().collect();
        assert_eq!(list.page(index, limit)?, page, "the page at {index}");
        assert_eq!(list.get(index)?.as_ref(), model.get(index as usize), "the element at {index}");
        assert_eq!(
            (list.len(), list.is_empty()),
            (model.len() as u64, model.is_empty()),
            "the size of a list"
        );
    }
    Ok(())
}

fn play_value(rng: &mut Rng) -> Result<(), StateError> {
    let (mut value, mut model) = (Value::<Item>::default(), None);
    for _ in 0..TURNS / 3 {
        let item = draw_item(rng);
        model = match rng.below(5) {
            0 => value.clear().map(|()| None)?,
            1 | 2 => value.set(&item).map(|()| Some(item))?,
            _ => {
                as_type(&mut value, |value: &mut Value<OldItem>| value.set(&OldItem { count: item.count }))?;
                Some(merged(model.as_ref(), item.count))
            }
        };
        assert_eq!((value.is_set(), value.get()?), (model.is_some(), model.clone()), "a `Value`");
    }
    // The limit of the plain fields does not apply to a `Value`.
    let length = draw_edge(rng) + if rng.chance(0.3) { STATE_BYTES_MAX } else { 0 };
    let (mut long, text) = (Value::<String>::default(), "x".repeat(length));
    long.set(&text)?;
    assert!(long.get()? == Some(text), "a long `Value` changes");
    assert!(Value::default().set(&blobs(&[1])).is_err(), "a `Value` accepts a large object");
    Ok(())
}

fn draw_edge(rng: &mut Rng) -> usize {
    EDGES[rng.below(EDGES.len() as u64) as usize]
}

fn play_blob(rng: &mut Rng) -> Result<(), StateError> {
    let (mut blob, mut model) = (Blob::default(), Vec::new());
    for _ in 0..TURNS / 5 {
        let mut bytes = vec![0; draw_edge(rng)];
        rng.fill(&mut bytes);
        match rng.below(8) {
            0 => blob.clear().map(|()| model.clear())?,
            1..4 => {
                model.truncate(draw_edge(rng));
                model.extend_from_slice(&bytes);
                blob.replace(&model)?;
            }
            _ => blob.append(&bytes).map(|()| model.extend_from_slice(&bytes))?,
        }
        assert_eq!(
            (blob.len()?, blob.is_empty()),
            (model.len() as u64, model.is_empty()),
            "the size of a blob"
        );
        for (from, to) in [(draw_edge(rng), draw_edge(rng)), (0, usize::MAX)] {
            let expected = model.get(from..to.min(model.len())).unwrap_or_default();
            assert!(
                blob.read(from as u64..to as u64)? == expected,
                "the bytes {from}..{to} of a blob differ"
            );
        }
    }
    Ok(())
}
