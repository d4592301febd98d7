//! Estimates how much space the large objects of each tenant take.
//!
//! The ids of pieces are hashes, so the pieces at evenly spaced ids are a random sample. Pieces differ in size, so each
//! piece of the sample is read. The sample is small, so this is cheap.

use std::collections::BTreeMap;

use gritmesh_runtime::{Clock, Disk, Instant};
use gritmesh_store::exchange::Piece;

use super::{POSITIONS, READ_BYTES, ROWS_MAX, STRIDE, table_bytes};
use crate::admin::yield_once;
use crate::disk_tables;
use crate::objects::{claims_after, piece_key, read_claim};

/// The space of all pieces on a disk.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PieceUsage {
    pub(super) bytes: u64,
    /// The space of each tenant's pieces.
    pub(super) tenants: BTreeMap<String, u64>,
    /// The number of positions that were examined; 0 if all pieces were read.
    pub(super) examined: u64,
}

/// Measures the space of each tenant's pieces. If a node has few pieces, all of them are read. Otherwise, the
/// shares of the tenants are estimated from a sample, which ends at the time `until` at the latest.
pub(super) async fn measure(disk: &dyn Disk, clock: &dyn Clock, until: Instant) -> PieceUsage {
    let mut usage = PieceUsage { bytes: table_bytes(disk, disk_tables::PIECE), ..PieceUsage::default() };
    if usage.bytes <= READ_BYTES {
        for piece in first_pieces(disk) {
            usage.add(disk, &piece);
            yield_once().await;
        }
        // The disk's estimate of the table's size leaves out new pieces.
        usage.bytes = usage.bytes.max(usage.tenants.values().sum());
        return usage;
    }
    while usage.examined < POSITIONS && clock.now() < until {
        if let Some(piece) = piece_at(disk, usage.examined * STRIDE % POSITIONS) {
            usage.add(disk, &piece);
        }
        usage.examined += 1;
        yield_once().await;
    }
    let (all, read) = (u128::from(usage.bytes), u128::from(usage.tenants.values().sum::<u64>()).max(1));
    usage.tenants.values_mut().for_each(|bytes| *bytes = (u128::from(*bytes) * all / read) as u64);
    usage
}

impl PieceUsage {
    fn add(&mut self, disk: &dyn Disk, piece: &Piece) {
        // An error is ignored here, because the scrubber reports it.
        if let Ok(Some(bytes)) = disk.get(disk_tables::PIECE, &piece_key(piece)) {
            *self.tenants.entry(piece.tenant.to_string()).or_default() += bytes.len() as u64;
        }
    }
}

fn first_pieces(disk: &dyn Disk) -> Vec<Piece> {
    let range = claims_after(None);
    let claims = disk.scan(disk_tables::PIECE, &range.start..&range.end, ROWS_MAX).unwrap_or_default();
    let mut pieces: Vec<Piece> = claims.iter().filter_map(|(key, _)| Some(read_claim(key)?.piece)).collect();
    pieces.dedup();
    pieces
}

/// The first piece at or after one of the evenly spaced positions. The search reads claims, because they are
/// smaller than pieces and have the same order.
fn piece_at(disk: &dyn Disk, position: u64) -> Option<Piece> {
    let range = claims_after(None);
    let from = [&range.start[..], &(u64::MAX / POSITIONS * position).to_be_bytes()].concat();
    let claims = disk.scan(disk_tables::PIECE, &from..&range.end, 1).ok()?;
    Some(read_claim(&claims.first()?.0)?.piece)
}
