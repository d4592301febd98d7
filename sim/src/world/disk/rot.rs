//! Bit rot: single bits flip in stored records, without a write.
//!
//! Only packs of steps and pieces of large objects rot. A reader finds the damage by their hashes, and another node has
//! an intact copy. Rot in other records would test nothing new: the database would detect it by its checksums, just as
//! it detects a bit that flips in a write.

use std::sync::Arc;

use gritmesh_core::disk_tables;
use gritmesh_runtime::Table;

use super::tables::Records;
use crate::trace::{Kind, digest};
use crate::world::{NodeIndex, World};

/// The length of the keys of packs in the table Object. Location rows, which name the step that contains an object,
/// have keys of the same length, but their values are only [`LOCATION_BYTES`] long.
const PACK_KEY_BYTES: usize = 40;
const LOCATION_BYTES: usize = 32;

/// Whether a record is a pack or a piece. Claims are in the same table as pieces, but their values are empty.
fn can_rot(table: Table, key: &[u8], value: &[u8]) -> bool {
    match table {
        disk_tables::OBJECT => key.len() == PACK_KEY_BYTES && value.len() > LOCATION_BYTES,
        _ => !value.is_empty(),
    }
}

/// Chooses a record and a bit to flip. The record must have an equal copy in `others`, so that a node can repair it.
fn choose(records: &Records, others: &[Arc<Records>], pick: u32) -> Option<(Table, Vec<u8>, u64)> {
    let tables = match pick.is_multiple_of(2) {
        true => [disk_tables::OBJECT, disk_tables::PIECE],
        false => [disk_tables::PIECE, disk_tables::OBJECT],
    };
    tables.into_iter().find_map(|table| {
        let mut all: Vec<(&Vec<u8>, &Arc<[u8]>)> =
            records.sound(table).filter(|(key, value)| can_rot(table, key, value)).collect();
        let first = pick as usize % all.len().max(1);
        all.rotate_left(first);
        let has_copy = |(key, value): &(&Vec<u8>, &Arc<[u8]>)| {
            others
                .iter()
                .any(|other| other.get(table, key).is_ok_and(|copy| copy.as_deref() == Some(&***value)))
        };
        let (key, value) = all.into_iter().find(has_copy)?;
        Some((table, key.clone(), u64::from(pick) % (value.len() as u64 * 8)))
    })
}

impl World {
    /// Flips one bit of a pack or a piece on a disk, whether or not a process runs. `pick` determines which one. Does
    /// nothing if the disk has no such record with an intact copy on another disk.
    pub fn rot(&mut self, node: NodeIndex, pick: u32) {
        let state = self.shared.lock();
        let all: Vec<Arc<Records>> =
            state.hosts.iter().map(|host| Arc::clone(host.disk.tables.now())).collect();
        let (before, after) = all.split_at(usize::from(node.0));
        let others = [before, &after[1..]].concat();
        let chosen = choose(&after[0], &others, pick);
        // A change copies the whole table if another reference to the table exists. So these references are dropped
        // before the bit flips.
        drop((all, others));
        if let Some((table, key, bit)) = chosen {
            drop(state);
            self.flip_bit(node, table, &key, bit);
        }
    }

    /// Flips one bit of a record on a disk.
    pub(crate) fn flip_bit(&mut self, node: NodeIndex, table: Table, key: &[u8], bit: u64) {
        let mut state = self.shared.lock();
        state.host_mut(node).disk.tables.rot(table, key, bit);
        state.record(Kind::BitFlipped, Some(node), None, [u64::from(table.number()), digest(key)]);
    }
}
