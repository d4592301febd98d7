//! Lets tests and checkers read and change a disk. They need no running process for this, and no read fails because of
//! an injected fault.

use std::sync::Arc;

use gritmesh_runtime::{Change, DiskSpace, Reads, Snapshot, Table};

use super::tables::Records;
use crate::world::state::State;
use crate::world::{NodeIndex, World};

/// The contents of a node's disk at one moment, like a snapshot of its volume.
pub(crate) struct DiskCopy {
    node: NodeIndex,
    records: Arc<Records>,
}

impl World {
    /// Copies a node's disk. The node may be running.
    pub(crate) fn copy_disk(&self, node: NodeIndex) -> DiskCopy {
        DiskCopy { node, records: Arc::clone(self.shared.lock().host(node).disk.tables.now()) }
    }

    /// Kills the process of the copied node, and puts the copy in the place of its disk.
    pub(crate) fn restore_disk(&mut self, DiskCopy { node, records }: DiskCopy) {
        self.kill(node);
        self.shared.lock().host_mut(node).disk.tables.restore(records);
        self.note(Some(node), "the disk is replaced by an old copy");
    }

    /// The current contents of a node's disk, synced or not.
    pub fn disk_contents(&self, node: NodeIndex) -> Snapshot {
        Arc::<Records>::clone(self.shared.lock().host(node).disk.tables.now())
    }

    /// The number of changes of a table on a node's disk so far. The count of a replaced disk starts again at 0.
    /// Callers can detect that, because the node then has another [id](Self::node_id).
    pub(crate) fn table_version(&self, node: NodeIndex, table: Table) -> u64 {
        self.shared.lock().host(node).disk.tables.version(table)
    }

    /// Sets the free space of a node's disk. It stays so across restarts, and when the faults end.
    pub fn set_disk_space(&mut self, node: NodeIndex, space: DiskSpace) {
        self.shared.lock().host_mut(node).disk.space = Some(space);
        self.note(Some(node), &format!("{space:?}"));
    }

    /// Damages a record on a node's disk, so that each read of it fails until it is written again.
    pub fn damage_record(&mut self, node: NodeIndex, table: Table, key: &[u8]) {
        self.shared.lock().host_mut(node).disk.tables.damage(table, key);
    }

    /// From now on, reads of a node's damaged records fail with an error of the device, which does not prove damage.
    pub(crate) fn give_bad_sectors(&mut self, node: NodeIndex) {
        self.shared.lock().host_mut(node).disk.has_bad_sectors = true;
    }

    /// Deletes a record from a node's disk, as if the disk had lost it.
    pub fn lose_record(&mut self, node: NodeIndex, table: Table, key: &[u8]) {
        self.shared.lock().host_mut(node).disk.tables.write(vec![Change::delete(table, key)], &[]);
    }
}

impl State {
    /// The number of disks that have an intact record with this key. Pending writes do not count.
    pub(crate) fn copies(&self, table: Table, key: &[u8]) -> usize {
        let records = self.hosts.iter().map(|host| Reads::get(&**host.disk.tables.now(), table, key));
        records.filter(|record| matches!(record, Ok(Some(_)))).count()
    }
}
