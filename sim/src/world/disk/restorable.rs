//! Checks that a crash after any write leaves records from which each replica can start.
//!
//! A run has only a few crashes, so they would miss an inconsistent disk state that lasts a millisecond. Therefore this
//! check reads the disk after every write, as a restart would. The other checkers work only after the run.

use std::collections::BTreeSet;

use gritmesh_core::disk_tables;
use gritmesh_runtime::{Change, ShardId};
use gritmesh_sharding::{RestoreError, Stored};

use crate::world::node::NodeIndex;
use crate::world::state::State;

const CODE: &str = "restorable";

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
