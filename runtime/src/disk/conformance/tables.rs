//! Tables for the tests of a disk, at least one for each access pattern.

use crate::disk::{AccessPattern, Table, TableDefinition};

/// Every table, in the order of their numbers.
pub const ALL: [Table; 7] = [Table::NODE, SMALL, QUEUE, KEYED, BULK, OTHER, LARGE];

/// A table of small rows.
pub const SMALL: Table =
    Table::new(&TableDefinition { number: 1, name: "small", access: AccessPattern::Scans });

/// A table whose rows are deleted soon.
pub const QUEUE: Table =
    Table::new(&TableDefinition { number: 2, name: "queue", access: AccessPattern::Queue });

/// A table that is read by key.
pub const KEYED: Table =
    Table::new(&TableDefinition { number: 3, name: "keyed", access: AccessPattern::Lookups });

/// A table with a high write volume.
pub const BULK: Table =
    Table::new(&TableDefinition { number: 4, name: "bulk", access: AccessPattern::BulkLookups });

/// A second table of small rows.
pub const OTHER: Table =
    Table::new(&TableDefinition { number: 5, name: "other", access: AccessPattern::Scans });

/// A table of large values. It has the name of the table that RocksDB creates by itself.
pub const LARGE: Table =
    Table::new(&TableDefinition { number: 6, name: "default", access: AccessPattern::LargeValues });
