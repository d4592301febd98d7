//! The tables in which a shard keeps the rows of its actors.

use gritmesh_runtime::{AccessPattern, Table, TableDefinition};

/// The tables of actors. Their keys begin with the token, eight bytes big-endian, so a shard is one key range in each
/// table.
pub const OF_ACTORS: [Table; 7] = [HEAD, OBJECT, OUTBOX, REMINDER, IDEMPOTENCY_RECORD, DEAD_LETTER, PAUSED];

/// The head of each actor: the hash of its last step.
pub const HEAD: Table =
    Table::new(&TableDefinition { number: 3, name: "head", access: AccessPattern::Lookups });

/// Objects of Grit, the content-addressed store.
pub const OBJECT: Table =
    Table::new(&TableDefinition { number: 4, name: "object", access: AccessPattern::BulkLookups });

/// Messages in outboxes, which their receivers have not acknowledged.
pub const OUTBOX: Table =
    Table::new(&TableDefinition { number: 5, name: "outbox", access: AccessPattern::Scans });

/// Reminders that are set, and messages from outside with their dead letters.
pub const REMINDER: Table =
    Table::new(&TableDefinition { number: 6, name: "reminder", access: AccessPattern::Scans });

/// Answers to calls with an idempotency key.
pub const IDEMPOTENCY_RECORD: Table =
    Table::new(&TableDefinition { number: 7, name: "answer", access: AccessPattern::Lookups });

/// Dead letters of messages between actors.
pub const DEAD_LETTER: Table =
    Table::new(&TableDefinition { number: 8, name: "letter", access: AccessPattern::Scans });

/// Paused actors, with the reason.
pub const PAUSED: Table =
    Table::new(&TableDefinition { number: 9, name: "paused", access: AccessPattern::Scans });
