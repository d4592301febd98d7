//! Tests of the state after a crash.

use super::subject::{Completions, Subject, all, get, put, write};
use super::tables;
use crate::disk::{Batch, Change};

pub(super) fn synced_batches_survive_a_crash(subject: &mut dyn Subject) {
    for number in 0u64..20 {
        let changes = vec![put(tables::KEYED, &number.to_be_bytes(), b"head")];
        write(subject, Batch { changes, sync: number == 19 });
    }
    subject.crash();
    assert_eq!(all(&*subject.disk(), tables::KEYED).len(), 20, "a sync covers all earlier batches");
    subject.crash();
    assert_eq!(all(&*subject.disk(), tables::KEYED).len(), 20);
}

/// Writes numbered batches to two tables, crashes at different moments, and checks that the surviving batches
/// are the first ones, without a gap.
pub(super) fn a_crash_leaves_a_prefix(subject: &mut dyn Subject) {
    let mut next = 1u64;
    for round in 0..30u64 {
        let disk = subject.disk();
        let completions = Completions::default();
        let before = next - 1;
        let synced = |number: u64| number % 4 == round % 5;
        for _ in 0..10 {
            let number = next.to_be_bytes();
            let changes = vec![put(tables::QUEUE, &number, b"entry"), put(tables::SMALL, b"last", &number)];
            completions.write(&*disk, next, Batch { changes, sync: synced(next) });
            next += 1;
        }
        if round % 3 == 0 {
            subject.wait_for_writes();
        }
        drop(disk);
        subject.crash();
        let durable =
            completions.numbers().into_iter().rev().find(|number| synced(*number)).unwrap_or(before);
        let disk = subject.disk();
        let there: Vec<_> = all(&*disk, tables::QUEUE).into_iter().map(|(key, _)| key).collect();
        let count = there.len() as u64;
        let expected: Vec<_> = (1..=count).map(|number| number.to_be_bytes().to_vec()).collect();
        assert_eq!(there, expected, "round {round}: a prefix without gaps");
        assert!(count >= durable, "round {round}: {count} survived, {durable} were synced");
        let last = get(&*disk, tables::SMALL, b"last");
        assert_eq!(last, there.last().cloned(), "round {round}: batches are atomic");
        // The surviving batches are durable now, even those without `sync`.
        next = count + 1;
    }
}

pub(super) fn deletes_survive_a_crash(subject: &mut dyn Subject) {
    let fill = (0u8..9).map(|key| put(tables::OTHER, &[key], b"")).collect();
    write(subject, Batch::synced(fill));
    let changes = vec![
        Change::delete(tables::OTHER, [0]),
        Change::DeleteRange { table: tables::OTHER, from: vec![3], to: vec![7] },
    ];
    write(subject, Batch::synced(changes));
    subject.crash();
    let left: Vec<_> = all(&*subject.disk(), tables::OTHER).into_iter().map(|(key, _)| key[0]).collect();
    assert_eq!(left, [1, 2, 7, 8]);
}
