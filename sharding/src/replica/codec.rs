//! The encoding of commands in the log on disk.

use std::fmt;

use bytes::Bytes;
use gritmesh_runtime::{Change, DiskError, Reads, ShardId};

/// Encodes commands for the log on disk, and decodes them.
///
/// Some parts of a command may be stored in other tables anyway. The codec leaves these parts out of the log,
/// so that they are written only once.
pub trait LogCodec: fmt::Debug + Send + Sync {
    /// Splits a command into the part for the log and changes for other tables. The caller writes both in one
    /// batch.
    fn encode(&self, shard: ShardId, command: &[u8]) -> (Vec<u8>, Vec<Change>);

    /// Restores the command of the entry `index` from its part in the log and the other tables.
    ///
    /// # Errors
    /// If the parts in other tables are missing or have changed.
    fn decode(&self, index: u64, stub: &[u8], disk: &dyn Reads) -> Result<Bytes, CommandReadError>;
}

/// Why a command could not be restored.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CommandReadError {
    /// The disk returned an error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A part of the command is missing or has changed.
    #[error("{0}")]
    Damaged(String),
    /// Only a newer release can read the command.
    #[error("{0}")]
    Newer(String),
}

/// Stores whole commands in the log.
#[derive(Clone, Copy, Debug, Default)]
pub struct WholeCommands;

impl LogCodec for WholeCommands {
    fn encode(&self, _shard: ShardId, command: &[u8]) -> (Vec<u8>, Vec<Change>) {
        (command.to_vec(), Vec::new())
    }

    fn decode(&self, _index: u64, stub: &[u8], _disk: &dyn Reads) -> Result<Bytes, CommandReadError> {
        Ok(Bytes::copy_from_slice(stub))
    }
}
