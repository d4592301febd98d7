//! The disk format of log entries. It omits the packs of steps, because the objects of a pack are stored in
//! rows of their own.

use bytes::Bytes;
use gritmesh_runtime::{Change, Reads, ShardId};
use gritmesh_shard::{Commands, ShardStateError};
use gritmesh_sharding::{CommandReadError, LogCodec};

/// Converts log entries between their full form and their disk format.
#[derive(Debug)]
pub(crate) struct StepLog {
    /// The highest format level that the node supports.
    pub(crate) format_level: u8,
}

impl LogCodec for StepLog {
    fn encode(&self, _: ShardId, command: &[u8]) -> (Vec<u8>, Vec<Change>) {
        // A malformed command is stored unchanged. The error is reported when the command is applied.
        gritmesh_shard::detach_packs(&Bytes::copy_from_slice(command))
            .unwrap_or_else(|_| (command.to_vec(), Vec::new()))
    }

    fn decode(&self, index: u64, stub: &[u8], disk: &dyn Reads) -> Result<Bytes, CommandReadError> {
        // Check the format level first: the entry may raise the shard to a level that this node does not support.
        let known = Commands::check_level(&Bytes::copy_from_slice(stub), self.format_level);
        known.and_then(|()| gritmesh_shard::attach_packs(stub, index, disk)).map_err(|error| match error {
            ShardStateError::Disk(error) => CommandReadError::Disk(error),
            newer if newer.needs_newer_release() => CommandReadError::Newer(newer.to_string()),
            damage => CommandReadError::Damaged(damage.to_string()),
        })
    }
}
