//! Replaces a replica's rows by those of an incoming snapshot, one range of keys at a time. It covers only
//! `ROW_TABLES`, such as outboxes and reminders. A replica does not read these tables when it applies its log.

use gritmesh_runtime::{Change, Table, Token};

use super::chunk::ROW_TABLES;
use super::chunk_builder::key_after;
use crate::keys::token_range;

/// Rows that were received and are not written yet.
#[derive(Debug)]
pub(super) struct RowReplacement {
    tokens: (Token, Token),
    /// The position up to which the replica's rows were replaced: an index into [`ROW_TABLES`] and a key, exclusive.
    replaced: (usize, Vec<u8>),
    /// The rows from that position on, in order.
    rows: Vec<Change>,
    bytes: usize,
}

impl RowReplacement {
    pub(super) fn new(tokens: (Token, Token)) -> Self {
        Self { tokens, replaced: (0, token_range(tokens.0, tokens.1).start), rows: Vec::new(), bytes: 0 }
    }

    /// Adds a row. The caller has checked that it follows all earlier ones.
    pub(super) fn add(&mut self, table: Table, key: &[u8], value: &[u8]) {
        self.bytes += key.len() + value.len();
        self.rows.push(Change::put(table, key, value));
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The changes that replace the replica's rows up to the last received one.
    pub(super) fn take(&mut self) -> Vec<Change> {
        let Some(Change::Put { table, key, .. }) = self.rows.last() else { return Vec::new() };
        let at = ROW_TABLES.iter().position(|other| other == table).expect("only such rows are added");
        self.replace_up_to(at, key_after(key))
    }

    /// The changes that replace all remaining rows of the replica.
    pub(super) fn finish(mut self) -> Vec<Change> {
        self.replace_up_to(ROW_TABLES.len() - 1, token_range(self.tokens.0, self.tokens.1).end)
    }

    fn replace_up_to(&mut self, last: usize, end: Vec<u8>) -> Vec<Change> {
        let range = token_range(self.tokens.0, self.tokens.1);
        let (first, start) = std::mem::replace(&mut self.replaced, (last, end.clone()));
        let empty = |at: usize| Change::DeleteRange {
            table: ROW_TABLES[at],
            from: if at == first { &start } else { &range.start }.clone(),
            to: if at == last { &end } else { &range.end }.clone(),
        };
        self.bytes = 0;
        (first..=last).map(empty).chain(std::mem::take(&mut self.rows)).collect()
    }
}
