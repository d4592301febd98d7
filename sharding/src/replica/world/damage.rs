//! Damage to the disk of a simulated node.

use gritmesh_runtime::Table;
use gritmesh_runtime::disk_conformance::tables;
use gritmesh_testkit::MemoryDisk;
use raft::prelude::HardState;

use super::SHARD;
use crate::disk_tables;
use crate::replica::outbox::put_hard;
use crate::replica::record::Field;
use crate::replica::{Stored, WholeCommands};

/// The bit that flips when a field is damaged.
const DAMAGED_BIT: usize = 77;

/// Replaces the applied state by an older one and forgets the commit index, but keeps the current log.
pub(super) fn restore_state(disk: &MemoryDisk, older: &MemoryDisk) {
    if let Ok(Some(stored)) = Stored::read(disk, SHARD, &WholeCommands) {
        disk.apply(&[put_hard(SHARD, &HardState { commit: 0, ..stored.hard })]);
    }
    let is_state = |(table, key): &(Table, Vec<u8>)| {
        let field = key.last().copied();
        *table == tables::KEYED
            || *table == disk_tables::REPLICA
                && [Field::Applied, Field::Config].map(|of| Some(of as u8)).contains(&field)
    };
    let state = older.rows().into_iter().filter(|(key, _)| is_state(key));
    disk.alter(|rows| {
        rows.retain(|key, _| !is_state(key));
        rows.extend(state);
    });
}

/// Flips a bit of one record. `place` is the record's position in key order.
pub(in crate::replica) fn flip_bit(disk: &MemoryDisk, place: usize, bit: usize) {
    disk.alter(|rows| {
        let records = rows.len();
        let value = rows.values_mut().nth(place % records).expect("the position is valid");
        let bit = bit % (value.len() * 8);
        value[bit / 8] ^= 1 << (bit % 8);
    });
}

/// Flips a bit in one of the replica's fields, but never in the tombstone. `place` selects the field. Returns
/// the field's key.
pub(super) fn damage_field(disk: &MemoryDisk, place: usize) -> Option<Vec<u8>> {
    let rows = disk.rows();
    let fields = rows.keys().enumerate();
    let fields: Vec<_> =
        fields.filter(|(_, (table, key))| *table == disk_tables::REPLICA && key.last() != Some(&6)).collect();
    let (at, (_, key)) = fields.get(place % fields.len().max(1))?;
    flip_bit(disk, *at, DAMAGED_BIT);
    Some(key.clone())
}

/// Repairs a field that [`damage_field`] has damaged.
pub(super) fn repair_field(disk: &MemoryDisk, field: &[u8]) {
    let is_it = |(table, key): &(Table, Vec<u8>)| *table == disk_tables::REPLICA && key == field;
    if let Some(at) = disk.rows().keys().position(is_it) {
        flip_bit(disk, at, DAMAGED_BIT);
    }
}
