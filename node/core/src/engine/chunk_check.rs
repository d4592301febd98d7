//! The check of a snapshot's chunk. It hashes objects and reads the disk, so the engine leaves it to a task.

use gritmesh_runtime::Reads;
use gritmesh_shard::{Chunk, ShardStateError, SnapshotAssembly};

use super::receivers::Checked;

/// Checks a chunk of a snapshot, if there is one. Then prepares a request to the leader, if a new stream is needed.
///
/// # Errors
/// If the chunk is invalid, or this node's disk cannot be read.
pub(crate) fn check(
    mut assembly: SnapshotAssembly,
    chunk: Option<Vec<u8>>,
    disk: &dyn Reads,
) -> Result<Checked, ShardStateError> {
    let (mut rows, is_first) = (Vec::new(), chunk.is_none());
    if let Some(chunk) = chunk {
        rows = assembly.take(Chunk::decode(chunk.into())?, disk)?;
    }
    let request = if is_first || assembly.needs_request() { assembly.request(disk)? } else { None };
    Ok(Checked { assembly, rows, request })
}
