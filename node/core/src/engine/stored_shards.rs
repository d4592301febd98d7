//! What a starting engine finds on its disk: replicas, and the remains of removed ones.

use gritmesh_runtime::{Change, DiskError, ShardId};
use gritmesh_sharding::SHARDS_MAX;

use super::context::{RowsLeft, Shared};
use super::options::Options;
use crate::disk_tables;

/// The shards of an engine that have any record on the disk.
pub(super) fn stored_shards(options: &Options) -> Result<Vec<ShardId>, DiskError> {
    let mut shards = Vec::new();
    let mut from = vec![0; 4];
    loop {
        let rows = match options.disk.scan(disk_tables::REPLICA, &from[..]..&[u8::MAX; 8][..], 1) {
            Ok(rows) => rows,
            // The damaged records may belong to any shard, so return every possible shard of this engine.
            Err(error) if error.is_damage() => {
                let all = 0..SHARDS_MAX as u32;
                return Ok(all.map(ShardId).filter(|shard| options.serves(*shard)).collect());
            }
            Err(error) => return Err(error),
        };
        let Some((key, _)) = rows.first() else { return Ok(shards) };
        let Some(number) = key.first_chunk::<4>() else { return Ok(shards) };
        let shard = u32::from_be_bytes(*number);
        if options.serves(ShardId(shard)) {
            shards.push(ShardId(shard));
        }
        let Some(next) = shard.checked_add(1) else { return Ok(shards) };
        from = next.to_be_bytes().to_vec();
    }
}

/// Deletes what removed replicas have left beside their tombstones, as soon as the routes tell the token ranges. A
/// replica that is removed before that leaves all its rows. A crash can leave the objects of a late write of a transfer.
pub(super) fn delete_rows_left(shared: &mut Shared, is_here: impl Fn(ShardId) -> bool) {
    for (id, left) in std::mem::take(&mut shared.rows_left) {
        if is_here(id) {
            continue;
        }
        let ranges = shared.key_ranges(id);
        // A range deletion slows down later reads, so a shard without rows is skipped.
        if left == RowsLeft::Certain || ranges.iter().any(|range| may_have_rows(&shared.options, range)) {
            shared.writer.delete_shard(id);
            shared.writer.changes(ranges);
        }
    }
}

/// Whether the disk has rows that the change would affect, or cannot be read.
fn may_have_rows(options: &Options, change: &Change) -> bool {
    match change {
        Change::DeleteRange { table, from, to } => {
            !options.disk.scan(*table, &from[..]..&to[..], 1).is_ok_and(|rows| rows.is_empty())
        }
        Change::Put { table, key, .. } | Change::Delete { table, key } => {
            !matches!(options.disk.get(*table, key), Ok(None))
        }
    }
}
