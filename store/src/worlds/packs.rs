//! A simulated world from one seed: objects are packed, and packs are taken apart and forged.
//!
//! **Problem.** The nodes of a simulated cluster send only well-formed packs of modest size.
//!
//! **Design.** The world frames the objects itself, as `docs/format.md` describes it. So it can break each rule alone.

use gritmesh_runtime::{Rng, Seed, UnixTime};

use super::records::check_records;
use super::stock::{below, one_of};
use crate::blob::{Blob, LEAF_BYTES};
use crate::id::{ObjectId, ObjectKind};
use crate::object::{OBJECT_BYTES_MAX, Object};
use crate::pack::{PACK_BYTES_MAX, Pack};
use crate::step::Step;

/// Runs the world of one seed.
///
/// # Panics
/// If a pack loses an object, or a forged pack, step or message is accepted.
pub fn play(seed: u64) {
    let mut rng = Seed::from_number(seed).rng();
    let first = step(1 + rng.below(9));
    let blob = |number: u8| {
        let data = vec![number; one_of(&mut rng, &[1, 9, 9, 255, 3000, LEAF_BYTES])];
        Object::new(ObjectKind::Blob, Blob::of_data(data).encode())
    };
    let mut sorted: Vec<Object> = (0..4).map(blob).collect();
    sorted.sort_by_key(Object::id);
    sorted.insert(0, first);
    let mut given: Vec<&Object> = sorted.iter().chain(&sorted[1 + below(&mut rng, 4)..]).collect();
    rng.shuffle(&mut given);
    let pack = Pack::encode(given).expect("the objects can be packed");
    assert!(
        pack.bytes()[..] == framed(&sorted)[..],
        "a pack has its step first, and then each object once by id"
    );
    let (opened, ids) = Pack::open_with_ids(pack.bytes().clone()).expect("a pack can be opened");
    assert!(ids.into_iter().eq(sorted.iter().map(Object::id)), "the ids of a pack");
    for object in &sorted {
        assert!(
            opened.find(&object.id()).is_some_and(|it| it.to_object() == *object),
            "an object is not found"
        );
    }
    assert!(opened.find(&ObjectId::from_bytes([0; 32])).is_none(), "a foreign object is found");
    assert_eq!(opened.step_id(), sorted[0].id(), "the step of a pack");
    assert!(Pack::peek(pack.bytes()).is_ok(), "the step of an unopened pack cannot be read");
    check_damage(&sorted);
    check_forgeries(&mut rng, &sorted);
    check_sizes(&mut rng, &sorted[0]);
    check_records(&mut rng);
}

fn step(cost: u64) -> Object {
    let step = Step {
        previous: None,
        number: 1,
        actor: "account/alice".parse().expect("it is an address"),
        inbox: None,
        outbox: None,
        core: ObjectId::from_bytes([7; 32]),
        build: None,
        epoch: 3,
        snapshot_epoch: 0,
        time: UnixTime(1),
        method: "add".to_owned(),
        journal: None,
        cost,
    };
    Object::new(ObjectKind::Step, step.encode())
}

fn framed<'a>(objects: impl IntoIterator<Item = &'a Object>) -> Vec<u8> {
    let mut bytes = vec![1];
    for object in objects {
        bytes.push(object.kind() as u8);
        bytes.extend_from_slice(&object.bytes().len().to_le_bytes()[..3]);
        bytes.extend_from_slice(object.bytes());
    }
    bytes
}

/// An object of any size whose content is invalid.
fn filler(kind: ObjectKind, byte: u8, bytes: usize) -> Object {
    Object::new(kind, vec![byte; bytes].into())
}

/// A damaged object is not found, and hides no other one.
fn check_damage(sorted: &[Object]) {
    for damaged in &sorted[1..] {
        let wrong = filler(damaged.kind(), 9, damaged.bytes().len());
        let stored = sorted.iter().map(|object| if object == damaged { &wrong } else { object });
        let pack = Pack::open(framed(stored), false).expect("the frames are intact");
        for object in sorted {
            assert_eq!(pack.find(&object.id()).is_some(), object != damaged, "an object of a damaged pack");
        }
    }
}

fn check_forgeries(rng: &mut Rng, sorted: &[Object]) {
    let (whole, second) = (framed(sorted), step(0));
    let (first, low, high) = (&sorted[0], &sorted[1], &sorted[2]);
    let misframed = [
        ("another format", [&[2][..], &whole[1..]].concat()),
        ("a missing end", whole[..whole.len() - 1 - below(rng, 3)].to_vec()),
        ("a part of a header", [&whole[..], &[low.kind() as u8, 0, 0][..=below(rng, 3)]].concat()),
        ("an unknown kind", [&whole[..], &[99, 0, 0, 0][..]].concat()),
        ("no object", vec![1]),
        ("a step in second place", framed([low, first])),
        ("two steps", framed([first, low, &second])),
    ];
    for (flaw, bytes) in misframed {
        assert!(
            Pack::peek(&bytes).is_err() && Pack::open(bytes, false).is_err(),
            "a pack with {flaw} is accepted"
        );
    }
    let kind = one_of(rng, &[ObjectKind::Blob, ObjectKind::Tree, ObjectKind::Mailbox, ObjectKind::Message]);
    let invalid = [
        ("objects out of order", framed([first, high, low])),
        ("the same object twice", framed([first, low, low])),
        ("an invalid object", framed([first, &filler(kind, 9, 3)])),
        ("an invalid step", framed([&filler(ObjectKind::Step, 9, 3), low])),
    ];
    for (flaw, bytes) in invalid {
        let is_refused = Pack::open_with_ids(bytes.clone()).is_err() && Pack::open(bytes, true).is_err();
        assert!(is_refused, "a pack with {flaw} passes its check");
    }
    assert!(Pack::encode([low]).is_err() && Pack::encode([first, &second]).is_err(), "a pack has one step");
}

/// An object or a pack of the largest size is accepted by writers and readers, and a larger one by neither.
fn check_sizes(rng: &mut Rng, first: &Object) {
    let excess = below(rng, 2);
    let mut objects = vec![first.clone()];
    if rng.chance(0.8) {
        objects.push(filler(ObjectKind::Blob, 0, OBJECT_BYTES_MAX + excess));
    } else {
        objects.extend((1..16).map(|byte| filler(ObjectKind::Blob, byte, LEAF_BYTES)));
        objects.push(filler(ObjectKind::Blob, 0, PACK_BYTES_MAX + excess - framed(&objects).len() - 4));
    }
    let bytes = framed(&objects);
    let accepted = (Pack::encode(&objects).is_ok(), Pack::open(bytes, false).is_ok());
    assert_eq!(accepted, (excess == 0, excess == 0), "{} objects exceed a limit by {excess}", objects.len());
}
