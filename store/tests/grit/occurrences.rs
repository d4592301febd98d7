//! Compares the results of [`occurrence_changes`] with a search of the whole state.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_store::{
    Changes, MemoryObjects, Object, ObjectId, Objects, OccurrenceChanges, SortedMap, StateRoots, Value,
    blob_of, occurrence_changes,
};
use proptest::prelude::*;

use crate::samples::tree;

/// The collections of an actor, each with its entries. An entry has a number, from which the test derives a
/// long value. Equal numbers give equal values, so the same objects occur at several places.
type State = BTreeMap<u8, BTreeMap<u8, u8>>;

/// Adds the objects of a state, and returns the root of its core.
fn core(objects: &mut MemoryObjects, state: &State) -> Option<ObjectId> {
    let mut fields = vec![("state".to_owned(), Value::Bytes(vec![state.len() as u8]))];
    for (name, entries) in state {
        let value = |number: u8| match number % 3 {
            0 => vec![number; 20],
            1 => vec![number; 3_000],
            _ => vec![number; 70_000],
        };
        let changes: Changes =
            entries.iter().map(|(key, number)| (vec![*key; 9], Some(Value::Bytes(value(*number))))).collect();
        let edited = SortedMap::tree(objects, None).edit(changes).unwrap();
        objects.extend(edited.new);
        fields.extend(edited.root.map(|root| (format!("fields/{name}"), Value::Tree(root))));
    }
    let fields: Vec<(&str, Value)> =
        fields.iter().map(|(name, value)| (name.as_str(), value.clone())).collect();
    tree(objects, &fields)
}

fn roots(objects: &MemoryObjects, core: Option<ObjectId>) -> StateRoots<'_> {
    StateRoots { objects, core, inbox: None, outbox: None }
}

/// Compares two states, but does not subtract the removed parts. An object counts as old if the first byte
/// of its id is below `known`.
fn changes(before: &StateRoots<'_>, after: &StateRoots<'_>, known: u8) -> OccurrenceChanges {
    let is_new = |id: &ObjectId| id.as_bytes()[0] >= known;
    occurrence_changes(before, after, &is_new, usize::MAX).unwrap().unwrap()
}

fn nonzero(changes: &OccurrenceChanges) -> BTreeMap<ObjectId, i64> {
    let counts = changes.counts.iter().map(|(id, (_, change))| (*id, *change));
    counts.filter(|(_, change)| *change != 0).collect()
}

fn counts(before: &StateRoots<'_>, after: &StateRoots<'_>) -> BTreeMap<ObjectId, i64> {
    let mut changes = changes(before, after, 0);
    while changes.subtract_next(before.objects).unwrap() {}
    nonzero(&changes)
}

fn state() -> impl Strategy<Value = State> {
    let entries = prop::collection::btree_map(0..40_u8, 0..12_u8, 0..30);
    prop::collection::btree_map(0..3_u8, entries, 0..3)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn changes_add_up_to_the_whole_state(
        states in prop::collection::vec(state(), 1..6),
        old in prop_oneof![Just(0), Just(128), Just(u8::MAX)],
    ) {
        let mut objects = MemoryObjects::new();
        let cores: Vec<_> = states.iter().map(|state| core(&mut objects, state)).collect();
        let nothing = roots(&objects, None);
        let (mut before, mut known) = (nothing, BTreeMap::<ObjectId, i64>::new());
        for core in cores {
            let after = roots(&objects, core);
            let all = counts(&nothing, &after);
            let mut changes = changes(&before, &after, old);
            loop {
                // No object disappears while the new state still contains it.
                let count = |id: &ObjectId| {
                    known.get(id).copied().unwrap_or(0) + changes.counts.get(id).map_or(0, |(_, change)| *change)
                };
                prop_assert!(all.iter().all(|(id, least)| count(id) >= *least));
                if !changes.subtract_next(&objects).unwrap() {
                    break;
                }
            }
            for (id, change) in nonzero(&changes) {
                *known.entry(id).or_default() += change;
            }
            known.retain(|_, count| *count != 0);
            prop_assert!(known.values().all(|count| *count > 0));
            prop_assert_eq!(&known, &all);
            prop_assert!(known.keys().all(|id| objects.read(id).is_ok()));
            before = after;
        }
    }
}

#[test]
fn a_value_under_two_keys_occurs_twice() {
    let mut objects = MemoryObjects::new();
    let (value, new) = blob_of(&[7; 200_000]);
    objects.extend(new);
    let both = tree(&mut objects, &[("a", Value::Blob(value)), ("b", Value::Blob(value))]);
    let one = tree(&mut objects, &[("a", Value::Blob(value))]);
    let (both, one) = (roots(&objects, both), roots(&objects, one));
    let all = counts(&roots(&objects, None), &both);
    // The value has three equal pieces of 64 KiB, and a shorter one.
    assert_eq!(all.values().copied().collect::<BTreeSet<_>>(), [2, 6].into());
    assert_eq!(all[&value], 2);
    assert_eq!(counts(&both, &one)[&value], -1, "it is still under the other key");
    assert_eq!(counts(&one, &one), BTreeMap::new());
}

/// The core of a state whose only collection has this many entries.
fn numbered(objects: &mut MemoryObjects, entries: u16) -> Option<ObjectId> {
    let changes: Changes =
        (0..entries).map(|key| (key.to_be_bytes().into(), Some(Value::Bytes(vec![7; 50])))).collect();
    let edited = SortedMap::tree(objects, None).edit(changes).unwrap();
    objects.extend(edited.new);
    let fields: Vec<_> = edited.root.map(|root| ("fields/map", Value::Tree(root))).into_iter().collect();
    tree(objects, &[&fields[..], &[("state", Value::Bytes(Vec::new()))]].concat())
}

#[test]
fn a_large_collection_that_was_emptied_is_one_removed_part() {
    let mut objects = MemoryObjects::new();
    let (full, empty) = (numbered(&mut objects, 20_000), numbered(&mut objects, 0));
    // Only the cores can be read, so the comparison reads no node of the collection.
    let mut cores = MemoryObjects::new();
    cores.extend([full, empty].iter().map(|id| objects.get(&id.unwrap()).unwrap().clone()));
    let mut changes = changes(&roots(&cores, full), &roots(&cores, empty), 0);
    assert_eq!((changes.counts.len(), changes.removed.len()), (0, 1));
    while changes.subtract_next(&objects).unwrap() {
        assert!(changes.removed.len() < 500, "the list of parts stays short");
    }
    assert!(changes.counts.len() > 200);
    assert_eq!(nonzero(&changes), counts(&roots(&objects, full), &roots(&objects, empty)));
}

#[test]
fn the_leaves_that_a_collection_has_lost_are_not_read() {
    let (mut old, mut new) = (MemoryObjects::new(), MemoryObjects::new());
    let (full, half) = (numbered(&mut old, 2_000), numbered(&mut new, 1_000));
    // `upper` omits the old leaves, which are the only nodes with values. So a read of an old leaf fails.
    let mut upper = MemoryObjects::new();
    upper.extend(old.iter().filter(|node| !node.bytes().windows(50).any(|value| value == [7; 50])).cloned());
    let is_new = |id: &ObjectId| old.get(id).is_none();
    let compared = occurrence_changes(&roots(&upper, full), &roots(&new, half), &is_new, usize::MAX);
    let mut changes = compared.unwrap().unwrap();
    while changes.subtract_next(&old).unwrap() {}
    assert_eq!(nonzero(&changes), counts(&roots(&old, full), &roots(&new, half)));
}

#[test]
fn collections_that_were_swapped_are_not_added_again() {
    let mut objects = MemoryObjects::new();
    let [one, other] = [1, 2].map(|value| {
        let changes: Changes = (0..20_000_u16)
            .map(|key| (key.to_be_bytes().into(), Some(Value::Bytes(vec![value; 50]))))
            .collect();
        let edited = SortedMap::tree(&objects, None).edit(changes).unwrap();
        objects.extend(edited.new);
        edited.root.unwrap()
    });
    // One of the swapped collections is also edited.
    let edited = SortedMap::tree(&objects, Some(one)).put(&[0, 7], Value::Bytes(vec![3; 50])).unwrap();
    let new: BTreeSet<ObjectId> = edited.new.iter().map(Object::id).collect();
    objects.extend(edited.new);
    let before = tree(&mut objects, &[("a", Value::Tree(one)), ("b", Value::Tree(other))]);
    let after = tree(&mut objects, &[("a", Value::Tree(other)), ("b", Value::Tree(edited.root.unwrap()))]);
    let (before, after) = (roots(&objects, before), roots(&objects, after));
    let compared = occurrence_changes(&before, &after, &|id| new.contains(id), usize::MAX).unwrap();
    let mut changes = compared.unwrap();
    assert!(changes.counts.keys().all(|id| new.contains(id)), "{} objects are added", changes.counts.len());
    while changes.subtract_next(&objects).unwrap() {}
    assert_eq!(nonzero(&changes), counts(&before, &after));
}

#[test]
fn collections_that_changed_in_place_do_not_add_their_other_values_again() {
    let mut objects = MemoryObjects::new();
    // Each collection keeps a long value of its own, and a short value changes.
    let state = |short| (0..3).map(|name| (name, [(0, 3 * name + 1), (1, short)].into())).collect::<State>();
    let (before, after) = (core(&mut objects, &state(0)), core(&mut objects, &state(3)));
    let changes = changes(&roots(&objects, before), &roots(&objects, after), 0);
    assert_eq!(changes.counts.len(), 3, "only the leaf of each collection is new");
}

#[test]
fn a_comparison_ends_if_too_many_objects_are_new() {
    let mut objects = MemoryObjects::new();
    let core = numbered(&mut objects, 20_000);
    let (nothing, full) = (roots(&objects, None), roots(&objects, core));
    let compared = |most| occurrence_changes(&nothing, &full, &|_| true, most).unwrap();
    let all = compared(usize::MAX).unwrap().counts.len();
    assert!(compared(all).is_some() && compared(all - 1).is_none());
}
