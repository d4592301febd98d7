//! Lists the key ranges in which the parts of a shard keep their state.

use gritmesh_runtime::{Change, ShardId, Token};
use gritmesh_shard::keys::token_range;
use gritmesh_shard::{PurgeRecord, delete_level};

use super::time;
use crate::disk_tables;

/// Changes that delete all rows of a shard's actors, the stored time of its clock, its format level, and the record of
/// its purged actors.
pub(crate) fn key_ranges(shard: ShardId, tokens: (Token, Token)) -> Vec<Change> {
    let range = token_range(tokens.0, tokens.1);
    let delete = |table| Change::DeleteRange { table, from: range.start.clone(), to: range.end.clone() };
    let of_shard = [time::key_range(shard), delete_level(shard), PurgeRecord::deletion(tokens)];
    disk_tables::OF_ACTORS.map(delete).into_iter().chain(of_shard).collect()
}
