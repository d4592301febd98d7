//! The free space of a disk, which is unknown and unlimited until a drill sets it.
//!
//! Below its reserve a disk reports that it is full, but still accepts writes, as a real one does. The fault
//! `DiskFaults::full` is the later state, in which no put fits.
//!
//! Deliberately absent: writes do not change the free space, and a bulk load counts as an ordinary batch.

use gritmesh_runtime::{Batch, Change, DiskSpace};

use super::state::HostDisk;

impl HostDisk {
    pub(super) fn has_room(&self) -> bool {
        !self.faults.full && !self.space.is_some_and(DiskSpace::is_full)
    }

    /// Whether a batch fits. Puts need half of the reserve to be free, and removals a quarter.
    pub(super) fn fits(&self, batch: &Batch) -> bool {
        let has_share =
            |divisor: u64| self.space.is_none_or(|it| it.free_bytes >= it.reserve_bytes / divisor);
        if batch.changes.iter().any(|change| matches!(change, Change::Put { .. })) {
            !self.faults.full && has_share(2)
        } else {
            batch.changes.is_empty() || has_share(4)
        }
    }
}
