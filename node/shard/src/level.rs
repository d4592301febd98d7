//! The format level of a shard: which commands, rows and objects it may contain.
//!
//! **Problem.** While nodes are upgraded one by one, old and new releases of Gritmesh share the replicas of a shard.
//! A command that only the new release knows would stop the replicas that run the old release, and would make a
//! downgrade impossible.
//!
//! **Design.** Each shard has a level. [`Command::SetLevel`](crate::Command) in the shard's log raises it,
//! after all nodes have the new release. A leader proposes only commands of its shard's level or below. If a
//! replica's release does not support the shard's level, the replica changes nothing until a newer release
//! runs.
//!
//! **Deliberately absent.** A lowest supported level: formats never change, so every release reads all earlier levels.

use gritmesh_runtime::{Change, Reads, ShardId, Table};

use crate::error::ShardStateError;

/// The highest format level that this release supports. A release that adds a command to the logs, or a new
/// encoding of rows or objects, raises it.
pub const FORMAT_LEVEL: u8 = 3;

/// The level from which a shard [purges](crate::PurgeCommand) deleted actors.
pub const PURGE_LEVEL: u8 = 2;

/// The level from which a shard raises its [fences](crate::FenceCommand), so that living actors can forget peers.
pub const FENCE_LEVEL: u8 = 3;

/// The level of shards whose level was never raised.
pub const FIRST_LEVEL: u8 = 1;

/// The key prefix of a shard's level, followed by the shard's id.
const KEY: &[u8] = b"level/";

/// Reads the level of a shard from the disk.
///
/// # Errors
/// If the disk cannot be read, or the row is malformed.
pub fn stored_level(reads: &dyn Reads, shard: ShardId) -> Result<u8, ShardStateError> {
    match reads.get(Table::NODE, &key(shard))?.as_deref() {
        None => Ok(FIRST_LEVEL),
        Some([level]) => Ok(*level),
        Some(_) => Err(ShardStateError::Malformed { what: "the format level of a shard" }),
    }
}

/// Checks that a release supports a level.
///
/// # Errors
/// [`ShardStateError::NewerFormat`] if the level is higher than the `supported` one.
pub const fn check_level(level: u8, supported: u8) -> Result<(), ShardStateError> {
    if level <= supported { Ok(()) } else { Err(ShardStateError::NewerFormat { level, supported }) }
}

/// The change that stores the level of a shard.
pub fn put_level(shard: ShardId, level: u8) -> Change {
    Change::put(Table::NODE, key(shard), [level])
}

/// The change that deletes the level of a shard.
pub fn delete_level(shard: ShardId) -> Change {
    let from = key(shard);
    let to = [&*from, &[0]].concat();
    Change::DeleteRange { table: Table::NODE, from, to }
}

fn key(shard: ShardId) -> Vec<u8> {
    [KEY, &shard.0.to_be_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_higher_level_is_refused() {
        assert!(check_level(1, 2).is_ok() && check_level(2, 2).is_ok());
        let refused = check_level(3, 2).unwrap_err();
        assert!(refused.needs_newer_release() && !refused.is_damage(), "{refused}");
    }
}
