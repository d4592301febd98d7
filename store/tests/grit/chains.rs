//! Chains of steps, and the objects that a value needs in addition to those of an earlier value.

use std::collections::BTreeSet;

use gritmesh_store::{
    Blob, ChainError, ChainFault, MemoryObjects, Object, ObjectId, ObjectKind, SortedMap, Step, Value,
    collect_value, walk,
};

use crate::samples::{actor, id, small_step, step_object};

/// A chain of steps. `change` modifies each of them.
fn chain(length: u64, change: impl Fn(&mut Step)) -> (MemoryObjects, ObjectId) {
    let mut objects = MemoryObjects::new();
    let mut previous = None;
    for number in 1..=length {
        let mut step = Step { previous, number, ..small_step() };
        change(&mut step);
        let object = step_object(&step);
        previous = Some(object.id());
        objects.insert(object);
    }
    (objects, previous.unwrap())
}

fn first_error(objects: &MemoryObjects, head: ObjectId) -> ChainError {
    walk(objects, head).find_map(Result::err).unwrap()
}

fn fault(length: u64, change: impl Fn(&mut Step)) -> (Option<u64>, ChainFault) {
    let (objects, head) = chain(length, change);
    let error = first_error(&objects, head);
    assert!(error.to_string().contains(&error.id.to_string()));
    (error.after, error.fault)
}

#[test]
fn a_valid_chain_is_verified() {
    let (objects, head) = chain(50, |step| step.epoch = step.number / 10);
    let numbers: Vec<u64> = walk(&objects, head).map(|step| step.unwrap().1.number).collect();
    assert!(numbers.into_iter().eq((1..=50).rev()));
}

#[test]
fn an_error_contains_position_and_cause() {
    let gap = fault(9, |step| step.number += u64::from(step.number > 5));
    assert_eq!(gap, (Some(7), ChainFault::Number { expected: 6, found: 5 }));
    let other = fault(9, |step| {
        if step.number < 3 {
            step.actor = actor("account/bob");
        }
    });
    assert_eq!(other, (Some(3), ChainFault::Actor));
    let epochs = fault(9, |step| step.epoch = if step.number == 4 { 8 } else { 2 });
    assert_eq!(epochs, (Some(5), ChainFault::Epoch { found: 8, after: 2 }));
    let (mut objects, head) = chain(9, |_| {});
    let third = walk(&objects, head).nth(6).unwrap().unwrap().0;
    objects.remove(&third);
    let missing = first_error(&objects, head);
    assert_eq!((missing.id, missing.after, missing.fault.as_str()), (third, Some(4), "object_missing"));
    let (blob, head) = (Object::new(ObjectKind::Blob, Blob::of_data(Vec::new()).encode()), id(3));
    let mut objects = MemoryObjects::new();
    objects.insert(blob.clone());
    assert_eq!(first_error(&objects, blob.id()).fault.as_str(), "object_wrong_kind");
    assert_eq!(first_error(&objects, head).fault.as_str(), "object_missing");
}

#[test]
fn only_the_new_objects_of_a_value_are_collected() {
    let mut objects = MemoryObjects::new();
    let entries = |range: std::ops::Range<u32>| {
        range.map(|n| (n.to_be_bytes().to_vec(), Some(Value::Bytes(vec![n as u8; 60])))).collect()
    };
    let sub = SortedMap::tree(&objects, None).edit(entries(0..500)).unwrap();
    objects.extend(sub.new);
    let core = SortedMap::tree(&objects, None).put(b"map", Value::Tree(sub.root.unwrap())).unwrap();
    objects.extend(core.new);
    let first = Value::Tree(core.root.unwrap());
    let before: BTreeSet<ObjectId> = objects.iter().map(Object::id).collect();

    let sub = SortedMap::tree(&objects, sub.root).edit(entries(500..501)).unwrap();
    objects.extend(sub.new);
    let big = Value::Bytes(vec![5; 150_000]);
    let changes = [(b"map".to_vec(), Some(Value::Tree(sub.root.unwrap()))), (b"big".to_vec(), Some(big))];
    let core = SortedMap::tree(&objects, core.root).edit(changes.into()).unwrap();
    objects.extend(core.new);
    let second = Value::Tree(core.root.unwrap());
    let added: BTreeSet<ObjectId> =
        objects.iter().map(Object::id).filter(|id| !before.contains(id)).collect();

    let collected = collect_value(&objects, Some(&first), &second).unwrap();
    assert!(collected.iter().map(|(id, _)| id).eq(&added));
    assert!(collected.iter().all(|(id, kind)| objects.get(id).unwrap().kind() == *kind));
    assert!(collect_value(&objects, None, &first).unwrap().iter().map(|(id, _)| id).eq(&before));
}

#[test]
fn the_nesting_of_trees_is_limited() {
    let mut objects = MemoryObjects::new();
    let mut value = Value::Bytes(Vec::new());
    for _ in 0..40 {
        let edited = SortedMap::tree(&objects, None).put(b"x", value).unwrap();
        objects.extend(edited.new);
        value = Value::Tree(edited.root.unwrap());
    }
    assert_eq!(collect_value(&objects, None, &value).unwrap_err().as_str(), "object_too_deep");
}
