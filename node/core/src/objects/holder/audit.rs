//! Computes the holder's counts again from its pending changes.

use std::collections::BTreeMap;

use gritmesh_store::exchange::{Answer, Piece};
use gritmesh_testkit::{Audit, Checked, require_all};

use super::{Done, Holder};

impl Holder {
    /// Whether the holder waits for some node to send this piece.
    pub(in crate::objects) fn expects(&self, piece: &Piece) -> bool {
        self.expected.contains_key(piece)
    }
}

impl Audit for Holder {
    fn audit(&self) -> Checked {
        let Self {
            limits,
            waiting,
            writing,
            pending_bytes,
            last_write,
            claimed,
            arriving,
            deleted,
            released,
            disk: _,
            expected: _,
        } = self;
        let pending = || waiting.iter().chain(writing.values().flatten());
        let stores = pending().filter(|it| matches!(it.done, Done::Answered { answer: Answer::Stored, .. }));
        let rules = [
            ("the pending bytes are counted", *pending_bytes == pending().map(|it| it.bytes).sum::<usize>()),
            ("the claimed pieces are counted", are_counted(claimed, pending().flat_map(|it| &it.claimed))),
            ("the arriving pieces are counted", are_counted(arriving, stores.flat_map(|it| &it.claimed))),
            ("the deleted pieces are counted", are_counted(deleted, pending().flat_map(|it| &it.deleted))),
            ("the released claims are counted", are_counted(released, pending().flat_map(|it| &it.released))),
            ("the writes are within their limit", writing.len() <= limits.writes),
            ("the next number of a write is unused", writing.keys().all(|number| number <= last_write)),
        ];
        require_all("the holder", &rules)
    }
}

/// Whether `counts` says how often each key occurs, and has no other keys.
fn are_counted<'a, K: Ord>(counts: &'a BTreeMap<K, usize>, keys: impl Iterator<Item = &'a K>) -> bool {
    let mut found: BTreeMap<&K, usize> = BTreeMap::new();
    keys.for_each(|key| *found.entry(key).or_default() += 1);
    counts.iter().map(|(key, count)| (key, *count)).eq(found)
}
