//! The tables in which replicas keep their records.

use gritmesh_runtime::{AccessPattern, Table, TableDefinition};

/// The replica of each shard: Raft hard state, members, applied index and truncation point of the log.
pub const REPLICA: Table =
    Table::new(&TableDefinition { number: 1, name: "group", access: AccessPattern::Scans });

/// Each shard's log entries.
pub const LOG: Table = Table::new(&TableDefinition { number: 2, name: "log", access: AccessPattern::Queue });
