//! Pieces from other nodes that were read recently.

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_store::exchange::Piece;

/// Pieces in memory. If they exceed the limit, the least recently used piece is removed first.
#[derive(Debug)]
pub(crate) struct PieceCache {
    bytes_max: usize,
    bytes: usize,
    /// The bytes of each piece, and the number of its last use.
    pieces: BTreeMap<Piece, (u64, Arc<[u8]>)>,
    /// The pieces by their last use.
    uses: BTreeMap<u64, Piece>,
    last_use: u64,
}

impl PieceCache {
    pub(crate) const fn new(bytes_max: usize) -> Self {
        Self { bytes_max, bytes: 0, pieces: BTreeMap::new(), uses: BTreeMap::new(), last_use: 0 }
    }

    pub(crate) fn get(&mut self, piece: &Piece) -> Option<Arc<[u8]>> {
        let (last, bytes) = self.pieces.get_mut(piece)?;
        self.last_use += 1;
        self.uses.remove(&*last);
        self.uses.insert(self.last_use, piece.clone());
        *last = self.last_use;
        Some(Arc::clone(bytes))
    }

    pub(crate) fn insert(&mut self, piece: Piece, bytes: Arc<[u8]>) {
        if self.get(&piece).is_some() {
            return;
        }
        self.last_use += 1;
        self.bytes += bytes.len();
        self.uses.insert(self.last_use, piece.clone());
        self.pieces.insert(piece, (self.last_use, bytes));
        while self.bytes > self.bytes_max
            && let Some((_, oldest)) = self.uses.pop_first()
        {
            let removed = self.pieces.remove(&oldest);
            self.bytes -= removed.map_or(0, |(_, bytes)| bytes.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use gritmesh_store::ObjectId;

    use super::*;

    fn piece(byte: u8) -> Piece {
        Piece { id: ObjectId::from_bytes([byte; 32]), tenant: "default".into() }
    }

    #[test]
    fn the_piece_that_was_unused_for_the_longest_time_leaves_first() {
        let mut cache = PieceCache::new(25);
        let has = |cache: &mut PieceCache, byte| cache.get(&piece(byte)).is_some();
        for byte in 1..=2 {
            cache.insert(piece(byte), vec![0; 10].into());
        }
        assert!(has(&mut cache, 1));
        cache.insert(piece(3), vec![0; 10].into());
        assert_eq!([1, 2, 3].map(|byte| has(&mut cache, byte)), [true, false, true]);
        let other = Piece { tenant: "acme".into(), ..piece(1) };
        assert_eq!(cache.get(&other), None, "tenants share no pieces");
        cache.insert(piece(4), vec![0; 26].into());
        assert_eq!((cache.bytes, cache.pieces.len(), cache.uses.len()), (0, 0, 0));
    }
}
