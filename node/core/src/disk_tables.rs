//! All tables of a node's disk.

use gritmesh_runtime::{AccessPattern, Table, TableDefinition};
pub use gritmesh_shard::disk_tables::{
    DEAD_LETTER, HEAD, IDEMPOTENCY_RECORD, OBJECT, OF_ACTORS, OUTBOX, PAUSED, REMINDER,
};
pub use gritmesh_sharding::disk_tables::{LOG, REPLICA};

/// Every table, in the order of their numbers.
pub const ALL: [Table; 11] = [
    Table::NODE,
    REPLICA,
    LOG,
    HEAD,
    OBJECT,
    OUTBOX,
    REMINDER,
    IDEMPOTENCY_RECORD,
    DEAD_LETTER,
    PAUSED,
    PIECE,
];

/// Pieces of large objects, and the uploads that claim them.
///
/// RocksDB creates a column family with this name in every database, so the databases of earlier releases already
/// have it. These releases ignore it, so a node can be downgraded to them.
pub const PIECE: Table =
    Table::new(&TableDefinition { number: 10, name: "default", access: AccessPattern::LargeValues });

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_names_never_change() {
        let names = [
            "node", "group", "log", "head", "object", "outbox", "reminder", "answer", "letter", "paused",
            "default",
        ];
        assert_eq!(ALL.map(Table::as_str), names);
        assert_eq!(ALL.map(Table::number), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
    }

    #[test]
    fn only_tables_with_special_needs_are_not_scanned() {
        use AccessPattern::{BulkLookups, LargeValues, Lookups, Queue, Scans};
        let special: Vec<_> =
            ALL.into_iter().map(|it| (it, it.access())).filter(|it| it.1 != Scans).collect();
        assert_eq!(
            special,
            [
                (LOG, Queue),
                (HEAD, Lookups),
                (OBJECT, BulkLookups),
                (IDEMPOTENCY_RECORD, Lookups),
                (PIECE, LargeValues)
            ]
        );
    }
}
