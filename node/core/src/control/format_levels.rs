//! The highest format levels of shards: those that a node has found itself, and those that peers have reported.

use gritmesh_shard::FIRST_LEVEL;

#[derive(Debug)]
pub(super) struct FormatLevels {
    /// The highest level that a shard on this node has had. Nodes that do not support it get no shards.
    found: u8,
    /// The highest level that peers have reported. It is used only to tell the operator why this node gets no shards.
    /// Placement ignores it, because one false report would otherwise stop all moves of shards.
    reported: u8,
}

impl Default for FormatLevels {
    fn default() -> Self {
        Self { found: FIRST_LEVEL, reported: FIRST_LEVEL }
    }
}

impl FormatLevels {
    /// The highest level that a shard on this node has had.
    pub(super) const fn found(&self) -> u8 {
        self.found
    }

    /// The highest level that this node has found or that a peer has reported.
    pub(super) fn highest(&self) -> u8 {
        self.found.max(self.reported)
    }

    /// Records the level of a shard on this node. Returns whether it is a new highest level.
    pub(super) fn find(&mut self, level: u8) -> bool {
        let is_higher = level > self.found;
        self.found = self.found.max(level);
        is_higher
    }

    /// Records a level that a peer has reported.
    pub(super) fn report(&mut self, level: u8) {
        self.reported = self.reported.max(level);
    }
}
