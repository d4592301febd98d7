//! Checks that a crash after any write leaves records from which each replica can start.
//!
//! A run has only a few crashes, so they would miss an inconsistent disk state that lasts a millisecond. Therefore this
//! check reads the disk after every write, as a restart would. The other checkers work only after the run.

use std::collections::BTreeSet;

use gritmesh_core::disk_tables;
use gritmesh_runtime::{Batch, Change, ShardId, Table};
use gritmesh_sharding::{RestoreError, Stored};

use crate::world::node::NodeIndex;
use crate::world::state::State;

const CODE: &str = "restorable";

/// The records that say who a node is and where it belongs. A node acts on them as soon as they are written.
const IDENTITY: [&str; 5] = ["cluster", "founding", "incarnation", "owner", "shards"];

/// Reports a batch after which a power failure could still take away such a record.
pub(super) fn check_sync(state: &mut State, node: NodeIndex, batch: &Batch) {
    if batch.sync {
        return;
    }
    for change in &batch.changes {
        if let Change::Put { table: Table::NODE, key, .. } = change
            && let Some(name) = IDENTITY.iter().find(|name| name.as_bytes() == key.as_slice())
        {
            state.find(Some(node), CODE, format!("the node's record `{name}` is written without a sync"));
        }
    }
}

/// The shards for which the changes write a record in the table Replica.
pub(super) fn shards_of(changes: &[Change]) -> BTreeSet<ShardId> {
    let shard = |change: &Change| match change {
        Change::Put { table: disk_tables::REPLICA, key, .. } => key.first_chunk().copied(),
        _ => None,
    };
    changes.iter().filter_map(shard).map(|number| ShardId(u32::from_be_bytes(number))).collect()
}

/// Reports records that contradict each other. Ignores damaged records, because they are injected faults.
pub(super) fn check(state: &mut State, node: NodeIndex, shards: BTreeSet<ShardId>) {
    for shard in shards {
        let checked = Stored::check_positions(&**state.host(node).disk.tables.now(), shard);
        if let Err(error @ RestoreError::Inconsistent { .. }) = checked {
            state.find(Some(node), CODE, format!("the records of a replica contradict each other: {error}"));
        }
    }
}
