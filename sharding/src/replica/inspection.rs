//! Views of a replica that change nothing.

use std::fmt;

use super::Replica;

/// The commands in the log of a replica, whether they are applied or not.
#[derive(Clone, Copy, Debug)]
pub struct KeptCommands<'a>(&'a Replica);

impl<'a> KeptCommands<'a> {
    /// The commands that the log on disk has after the changes of the last [`Progress`](super::Progress) are written.
    /// `None` if the log is being replaced, or if the next `Progress` may truncate it.
    pub fn of(replica: &'a Replica) -> Option<Self> {
        (!replica.installation.is_under_way() && !replica.outbox.has_changes()).then_some(Self(replica))
    }

    /// Whether the replica has applied the entry with this index, and still has all entries after it.
    pub fn continue_from(self, index: u64) -> bool {
        (self.0.consensus.log().base().0..=self.0.consensus.applied().0).contains(&index)
    }

    /// The commands with the indexes of their entries, oldest first.
    pub fn iter(self) -> impl Iterator<Item = (u64, &'a [u8])> {
        self.0.consensus.log().commands()
    }
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica").field("shard", &self.shard()).field("status", &self.status()).finish()
    }
}
