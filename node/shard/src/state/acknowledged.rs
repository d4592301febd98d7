//! The last acknowledgements of the pairs that had one most recently.

use std::collections::BTreeMap;

use crate::keys::ActorKey;

/// A sender and a receiver.
type Pair = (ActorKey, ActorKey);

/// A bounded cache. The outbox of a cached pair has no row at or below the pair's sequence number. So the cache only
/// saves deletions of rows that do not exist, and replicas with different caches still get the same rows.
#[derive(Debug)]
pub(super) struct AcknowledgedPairs {
    /// The last acknowledged sequence number of each pair, and the pair's key in `order`.
    pairs: BTreeMap<Pair, (u64, u64)>,
    /// The pairs, the least recently acknowledged one first.
    order: BTreeMap<u64, Pair>,
}

impl AcknowledgedPairs {
    pub(super) const fn new() -> Self {
        Self { pairs: BTreeMap::new(), order: BTreeMap::new() }
    }

    pub(super) fn last(&self, pair: &Pair) -> Option<u64> {
        self.pairs.get(pair).map(|(last, _)| *last)
    }

    /// Records an acknowledgement. If the cache then has more than `kept` pairs, the least recently acknowledged one
    /// leaves. So pairs that have ended never take the room of active ones.
    pub(super) fn set(&mut self, pair: Pair, up_to: u64, kept: usize) {
        self.remove(&pair);
        let place = self.order.last_key_value().map_or(0, |(newest, _)| newest + 1);
        self.order.insert(place, pair.clone());
        self.pairs.insert(pair, (up_to, place));
        if self.pairs.len() > kept
            && let Some((_, oldest)) = self.order.pop_first()
        {
            self.pairs.remove(&oldest);
        }
    }

    pub(super) fn remove(&mut self, pair: &Pair) {
        if let Some((_, place)) = self.pairs.remove(pair) {
            self.order.remove(&place);
        }
    }
}
