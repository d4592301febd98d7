//! Tests of writes.

use std::collections::BTreeMap;

use super::subject::{Completions, END, Subject, all, get, put, scan, write};
use super::tables;
use crate::disk::{Batch, Change, Table};
use crate::seed::{Rng, Seed};

/// Number of batches in flight. It is high enough that the disk can combine some batches into one write, and
/// below the disk's limit of pending batches.
const MANY: u64 = 500;

/// The tables whose contents a test compares with a sorted map.
const TABLES: [Table; 3] = [Table::NODE, tables::QUEUE, tables::BULK];

type Model = BTreeMap<(Table, Vec<u8>), Vec<u8>>;

pub(super) fn completions_come_in_order(subject: &mut dyn Subject) {
    let disk = subject.disk();
    let completions = Completions::default();
    for number in 0..MANY {
        let key = number.to_be_bytes();
        let changes = vec![put(tables::QUEUE, &key, b"entry"), put(tables::SMALL, b"last", &key)];
        completions.write(&*disk, number, Batch { changes, sync: number % 3 == 0 });
    }
    subject.wait_for_writes();
    assert_eq!(completions.numbers(), (0..MANY).collect::<Vec<_>>());
    assert_eq!(all(&*disk, tables::QUEUE).len() as u64, MANY);
    assert_eq!(get(&*disk, tables::SMALL, b"last"), Some((MANY - 1).to_be_bytes().to_vec()));
}

pub(super) fn changes_happen_in_order(subject: &mut dyn Subject) {
    let range = Change::DeleteRange { table: tables::QUEUE, from: b"k".to_vec(), to: b"l".to_vec() };
    let changes = vec![
        put(tables::QUEUE, b"k1", b"before"),
        put(tables::QUEUE, b"k2", b"before"),
        range,
        put(tables::QUEUE, b"k2", b"after"),
        put(tables::QUEUE, b"k3", b"first"),
        Change::delete(tables::QUEUE, *b"k3"),
        put(tables::QUEUE, b"k3", b"second"),
        put(tables::QUEUE, b"k4", b"gone"),
        Change::delete(tables::QUEUE, *b"k4"),
    ];
    write(subject, Batch::synced(changes));
    let expected = [(b"k2".to_vec(), b"after".to_vec()), (b"k3".to_vec(), b"second".to_vec())];
    assert_eq!(all(&*subject.disk(), tables::QUEUE), expected);
}

pub(super) fn ranges_are_deleted(subject: &mut dyn Subject) {
    let keys: [&[u8]; 6] = [b"a", b"b", b"b\0", b"c", b"d", b"e"];
    let fill = |table| keys.map(|key| put(table, key, b"")).to_vec();
    write(subject, Batch::synced([fill(tables::QUEUE), fill(tables::OTHER)].concat()));
    let mut delete = |from: &[u8], to: &[u8]| -> Vec<Vec<u8>> {
        let change = Change::DeleteRange { table: tables::QUEUE, from: from.to_vec(), to: to.to_vec() };
        write(subject, Batch::synced(vec![change]));
        scan(&*subject.disk(), tables::QUEUE, &[]..END, 10).into_iter().map(|(key, _)| key).collect()
    };
    assert_eq!(delete(b"x", b"y"), keys);
    assert_eq!(delete(b"c", b"c"), keys, "an empty range deletes nothing");
    assert_eq!(delete(b"e", b"a"), keys, "a range that ends before it begins is empty");
    let rest: [&[u8]; 4] = [b"a", b"c", b"d", b"e"];
    assert_eq!(delete(b"b", b"c"), rest, "a range includes its start and excludes its end");
    assert_eq!(delete(b"", END), Vec::<Vec<u8>>::new());
    assert_eq!(all(&*subject.disk(), tables::OTHER).len(), keys.len());
}

pub(super) fn empty_batches_complete(subject: &mut dyn Subject) {
    write(subject, Batch::default());
    write(subject, Batch::synced(Vec::new()));
}

pub(super) fn random_changes_match_a_sorted_map(subject: &mut dyn Subject) {
    let disk = subject.disk();
    let mut rng = Seed::from_number(1).rng();
    let mut model = Model::new();
    for table in TABLES {
        model.extend(all(&*disk, table).into_iter().map(|(key, value)| ((table, key), value)));
    }
    for round in 0..60 {
        let completions = Completions::default();
        for number in 0..8 {
            let changes: Vec<Change> = (0..rng.below(12)).map(|_| draw(&mut rng)).collect();
            changes.iter().for_each(|change| apply(&mut model, change));
            completions.write(&*disk, number, Batch { changes, sync: rng.chance(0.3) });
        }
        subject.wait_for_writes();
        assert_eq!(completions.numbers(), (0..8).collect::<Vec<_>>());
        for table in TABLES {
            let expected: Vec<_> = model
                .range((table, Vec::new())..=(table, END.to_vec()))
                .map(|((_, key), value)| (key.clone(), value.clone()))
                .collect();
            assert_eq!(all(&*disk, table), expected, "{table:?} in round {round}");
        }
    }
}

fn draw(rng: &mut Rng) -> Change {
    let table = TABLES[rng.below(3) as usize];
    let mut key = || {
        let mut key = vec![0; rng.below(3) as usize + 1];
        key.iter_mut().for_each(|byte| *byte = rng.below(6) as u8);
        key
    };
    let (key, other) = (key(), key());
    match rng.below(8) {
        0 => Change::DeleteRange { table, from: key, to: other },
        1 | 2 => Change::delete(table, key),
        _ => Change::put(table, key, rng.next_u64().to_be_bytes().as_slice()),
    }
}

fn apply(model: &mut Model, change: &Change) {
    match change {
        Change::Put { table, key, value } => drop(model.insert((*table, key.clone()), value.to_vec())),
        Change::Delete { table, key } => drop(model.remove(&(*table, key.clone()))),
        Change::DeleteRange { table, from, to } => {
            model.retain(|(of, key), _| of != table || key < from || key >= to);
        }
    }
}
