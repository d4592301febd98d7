//! The state of a shard after its committed log entries, in memory and on the disk.

use bytes::Bytes;
use gritmesh_runtime::{Change, Reads, ShardId};
use gritmesh_shard::{
    Applied, Command, Commands, FIRST_LEVEL, ShardStateError, ShardStateMachine, SnapshotAssembly,
    check_level, put_level, stored_level,
};

use super::error::ShardError;
use crate::engine::options::Options;

/// The state of a shard.
pub(super) struct Tables {
    shard: ShardId,
    state: ShardStateMachine,
    /// The shard's format level, and the highest one that this node supports.
    level: u8,
    supported_level: u8,
    /// Whether this process has founded the shard.
    is_founded: bool,
    /// The last log entry that is applied.
    applied_to: u64,
    /// The last log entry whose changes are on the disk.
    persisted_to: u64,
    installing: Installing,
}

/// The progress of installing a snapshot from the leader. While the snapshot is being written, no entry can
/// be applied, because commands read the rows that they depend on from the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Installing {
    No,
    /// The snapshot is in the next write batch, together with the changes of entries that follow it.
    Begun,
    /// The snapshot is being written.
    Writing,
}

impl Tables {
    /// Creates tables whose state is on the disk up to the entry `applied`.
    pub(super) const fn new(
        (shard, level): (ShardId, u8),
        supported_level: u8,
        state: ShardStateMachine,
        applied: u64,
    ) -> Self {
        Self {
            shard,
            state,
            level,
            supported_level,
            is_founded: false,
            applied_to: applied,
            persisted_to: applied,
            installing: Installing::No,
        }
    }

    /// Applies an entry of the log. Decodes it, unless its commands are `known`. If the entry needs a newer release,
    /// nothing changes.
    pub(super) fn apply(
        &mut self,
        index: u64,
        entry: &Bytes,
        known: Option<Vec<Command>>,
        disk: &dyn Reads,
    ) -> Result<Applied, ShardStateError> {
        let commands = known.map_or_else(|| Commands::decode(entry), Ok)?;
        let levels = commands.iter().filter_map(|command| match command {
            Command::SetLevel { level } => Some(*level),
            _ => None,
        });
        let level = levels.fold(self.level, u8::max);
        check_level(level, self.supported_level)?;
        self.state.set_level(level);
        let mut applied = self.state.apply(index, commands, disk)?;
        if level > self.level {
            self.level = level;
            applied.changes.push(put_level(self.shard, level));
        }
        Ok(applied)
    }

    /// Whether the shard's format level allows a command. If it does, every replica of the shard can apply
    /// the command.
    pub(super) const fn allows(&self, command: &Command) -> bool {
        command.level() <= self.level
    }

    pub(super) const fn level(&self) -> u8 {
        self.level
    }

    pub(super) const fn handle_founded(&mut self) {
        self.is_founded = true;
    }

    /// Returns the newest format level if this process has founded the shard and must still raise it to that level. A
    /// new cluster uses the newest format, because it has no older release to roll back to.
    pub(super) fn due_level(&self) -> Option<u8> {
        (self.is_founded && self.level < self.supported_level).then_some(self.supported_level)
    }

    /// Records that the log is applied up to `index`, including entries without commands. Returns whether
    /// that is progress.
    pub(super) const fn advance_to(&mut self, index: u64) -> bool {
        let is_further = index > self.applied_to;
        if is_further {
            self.applied_to = index;
        }
        is_further
    }

    /// Records that the changes of entries up to `index` are on the disk.
    pub(super) fn handle_persisted(&mut self, index: u64) {
        self.persisted_to = self.persisted_to.max(index);
        self.state.handle_persisted(index);
    }

    /// Replaces the state with a snapshot from the leader. Returns the changes that the next batch must write.
    pub(super) fn install(&mut self, index: u64, snapshot: SnapshotAssembly) -> Vec<Change> {
        self.applied_to = index;
        self.installing = Installing::Begun;
        self.level = snapshot.level();
        let level = (self.level > FIRST_LEVEL).then(|| put_level(self.shard, self.level));
        snapshot.finish().into_iter().chain(level).collect()
    }

    /// If a snapshot from the leader waits for the next write batch, marks it as being written and returns true. No
    /// entry can then be applied until that batch is on the disk.
    pub(super) fn write_installed(&mut self) -> bool {
        let has_begun = self.installing == Installing::Begun;
        if has_begun {
            self.installing = Installing::Writing;
        }
        has_begun
    }

    /// Records that the snapshot from the leader is on the disk.
    pub(super) fn handle_installed(&mut self) {
        self.state.reload(self.applied_to);
        self.installing = Installing::No;
        self.persisted_to = self.persisted_to.max(self.applied_to);
    }

    /// Whether no entry can be applied now.
    pub(super) fn is_blocked(&self) -> bool {
        self.installing == Installing::Writing
    }

    /// Whether a snapshot from the leader is not on the disk yet.
    pub(super) fn is_installing(&self) -> bool {
        self.installing != Installing::No
    }

    /// Whether the changes of all applied entries are on the disk.
    pub(super) const fn is_persisted(&self) -> bool {
        self.persisted_to >= self.applied_to
    }

    pub(super) const fn applied_to(&self) -> u64 {
        self.applied_to
    }

    pub(super) const fn persisted_to(&self) -> u64 {
        self.persisted_to
    }
}

/// Reads the format level of a shard from the disk, and checks that this node supports it. All other records
/// must be read after it, because a newer level may have changed their format.
pub(super) fn supported_level(shard: ShardId, options: &Options) -> Result<u8, ShardError> {
    let level = stored_level(&*options.disk, shard);
    let level = level.and_then(|level| check_level(level, options.format_level).map(|()| level));
    level.map_err(|error| ShardError::unreadable(shard, "its format level", &error))
}

#[cfg(test)]
mod tests {
    use gritmesh_shard::StateLimits;

    use super::*;

    #[test]
    fn a_command_is_allowed_from_its_level_on() {
        let allows = |level| {
            let state = ShardStateMachine::at(0, StateLimits::default());
            Tables::new((ShardId(0), level), 2, state, 0).allows(&Command::SetLevel { level: 2 })
        };
        assert_eq!([FIRST_LEVEL - 1, FIRST_LEVEL, FIRST_LEVEL + 1].map(allows), [false, true, true]);
    }
}
