//! Names the tables of a disk, without knowing what they store.
//!
//! Each package defines the tables whose rows it encodes. The code that opens a disk passes the list of all tables.

use std::cmp::Ordering;
use std::fmt;

/// A table of a disk. Its rows are sorted by key. Tables are ordered by number.
///
/// ```
/// use gritmesh_runtime::{AccessPattern, Table, TableDefinition};
///
/// const PRICES: Table = Table::new(&TableDefinition { number: 1, name: "prices", access: AccessPattern::Lookups });
/// assert!(Table::NODE < PRICES);
/// ```
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Table(&'static TableDefinition);

/// The properties of a [`Table`].
#[derive(Debug, PartialEq, Eq)]
pub struct TableDefinition {
    /// The position in the list of a disk's tables. Checksums and snapshot transfers contain it, so it never changes.
    pub number: u8,
    /// The name on disk. It never changes.
    pub name: &'static str,
    /// How the table is used.
    pub access: AccessPattern,
}

/// How a table is used. A disk may choose its caches and files accordingly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessPattern {
    /// Few or small rows, which are mostly read by range.
    Scans,
    /// Small rows that are read by key. The key is often missing.
    Lookups,
    /// Like [`Lookups`](Self::Lookups), but with a high write volume.
    BulkLookups,
    /// Rows are appended, deleted soon, and read only after a restart.
    Queue,
    /// Values that never change, and are much larger than their keys.
    LargeValues,
}

impl Table {
    /// The first table of every disk. It stores the disk's own format, and other standalone records.
    pub const NODE: Self =
        Self::new(&TableDefinition { number: 0, name: "node", access: AccessPattern::Scans });

    /// The table with this definition.
    pub const fn new(definition: &'static TableDefinition) -> Self {
        Self(definition)
    }

    /// See [`TableDefinition::number`].
    pub const fn number(self) -> u8 {
        self.0.number
    }

    /// The number as an index into a list of all tables.
    pub const fn index(self) -> usize {
        self.0.number as usize
    }

    /// See [`TableDefinition::name`].
    pub const fn as_str(self) -> &'static str {
        self.0.name
    }

    /// See [`TableDefinition::access`].
    pub const fn access(self) -> AccessPattern {
        self.0.access
    }
}

impl Ord for Table {
    fn cmp(&self, other: &Self) -> Ordering {
        self.number().cmp(&other.number())
    }
}

impl PartialOrd for Table {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
