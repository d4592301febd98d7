//! What a starting engine finds on its disk: replicas, and the remains of removed ones.

use gritmesh_runtime::{DiskError, Instant, ShardId};
use gritmesh_sharding::SHARDS_MAX;

use super::context::Shared;
use super::options::Options;
use crate::disk_tables;
use crate::shard::Shard;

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

/// Deletes the objects that a transfer has written after the removal of its replica, if a crash has left them beside the
/// tombstone. This needs the token ranges in the routes. After a read error, the objects stay until the next start.
pub(super) fn remove_late_objects(now: Instant, shared: &mut Shared, is_here: impl Fn(ShardId) -> bool) {
    for id in stored_shards(&shared.options).unwrap_or_default() {
        if !is_here(id) && matches!(Shard::restore(id, now, &shared.options), Ok(None)) {
            shared.remove_objects(id);
        }
    }
}
