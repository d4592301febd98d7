//! Verifies every copy of every piece of an object, and replaces those that are missing or damaged.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use futures::future::join_all;
use gritmesh_store::exchange::{Claim, ExchangeError, PieceOperation, PieceOutcome, UploadId};
use gritmesh_store::{BlobRange, ObjectId, RangePart};

use super::of_tenant::LargeObjects;
use super::places::places;
use crate::objects::LargeObjectError;

/// The result of a verification.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VerifiedObject {
    /// The size of the object in bytes.
    pub bytes: u64,
    /// The number of its pieces. Pieces that are equal may count once.
    pub pieces: u64,
    /// The number of intact copies of all pieces, after the repair.
    pub copies: u64,
    /// The number of copies that were missing or damaged, and were replaced.
    pub repaired: u64,
    /// The number of copies that could not be verified or replaced, because a node did not answer.
    pub unverified: u64,
}

/// Reads every copy of an object, and replaces missing and damaged ones.
pub(super) async fn verify(objects: &LargeObjects, id: ObjectId) -> Result<VerifiedObject, LargeObjectError> {
    let _transfer = objects.node.transfers.begin(objects.limits().transfers)?;
    let found = objects.list(id.to_string(), None, 1).await?;
    let (_, entry) = found.first().ok_or_else(|| LargeObjectError::Missing { id: id.to_string() })?;
    // Repaired copies are claimed for the object's upload. If its id is malformed, they are claimed for a new upload,
    // and expire after a day.
    let upload = entry.upload.parse().unwrap_or_else(|_| objects.new_upload());
    let mut verified = VerifiedObject { bytes: entry.bytes, ..VerifiedObject::default() };
    let (mut next, mut seen) = (VecDeque::from([BlobRange::new(id, 0, u64::MAX)]), BTreeSet::new());
    while !next.is_empty() {
        let count = next.len().min(objects.limits().window.max(1));
        let group: Vec<BlobRange> = next.drain(..count).collect();
        let pieces = group.iter().map(|range| verify_piece(objects, range.id(), upload));
        for (range, piece) in group.iter().zip(join_all(pieces).await) {
            let (bytes, counts) = piece?;
            verified.add(counts);
            if let RangePart::Pieces(mut pieces) = range.read(&bytes)? {
                // An object of many terabytes may consist of the same few pieces again and again, so
                // known pieces are skipped. Most pieces are leaves. To save memory, only the leaves of
                // the current index are remembered.
                let mut leaves = BTreeSet::new();
                pieces.retain(|piece| {
                    let known = if piece.is_leaf() { &mut leaves } else { &mut seen };
                    known.insert(piece.clone())
                });
                pieces.into_iter().rev().for_each(|piece| next.push_front(piece));
            }
        }
    }
    Ok(verified)
}

/// Verifies every copy of one piece. Returns the bytes of the piece.
async fn verify_piece(
    objects: &LargeObjects,
    id: ObjectId,
    upload: UploadId,
) -> Result<(Arc<[u8]>, VerifiedObject), LargeObjectError> {
    let (node, piece) = (&objects.node, objects.piece(id));
    let places = places(node, &piece);
    let copies = places.holders.iter().map(|holder| {
        node.machines.begin_operation(PieceOperation::Read { piece: piece.clone(), from: vec![*holder] })
    });
    let copies = join_all(copies).await;
    let intact = copies.iter().find_map(|copy| match copy {
        Ok(PieceOutcome::Found(bytes)) => Some(Arc::clone(bytes)),
        _ => None,
    });
    let bytes = match intact {
        Some(bytes) => bytes,
        None => objects.read(id).finish().await.map_err(|error| match error {
            // The read says this only if all members have answered, also those that held the piece before.
            LargeObjectError::Missing { .. } => LargeObjectError::Lost { piece: id },
            _ => LargeObjectError::Unavailable { piece: id },
        })?,
    };
    let unverified = (places.all - places.holders.len()) as u64;
    let mut counts = VerifiedObject { pieces: 1, unverified, ..VerifiedObject::default() };
    for (holder, copy) in places.holders.iter().zip(copies) {
        match copy {
            Ok(PieceOutcome::Found(_)) => counts.copies += 1,
            Ok(PieceOutcome::Failed(ExchangeError::Missing)) => {
                let claim = Claim { piece: piece.clone(), upload };
                let bytes = Arc::clone(&bytes);
                let write = PieceOperation::Write { claim, bytes, to: vec![*holder], quorum: 1 };
                let is_written = node.machines.begin_operation(write).await == Ok(PieceOutcome::Written);
                counts.repaired += u64::from(is_written);
                counts.copies += u64::from(is_written);
                counts.unverified += u64::from(!is_written);
            }
            _ => counts.unverified += 1,
        }
    }
    Ok((bytes, counts))
}

impl VerifiedObject {
    fn add(&mut self, other: Self) {
        self.pieces += other.pieces;
        self.copies += other.copies;
        self.repaired += other.repaired;
        self.unverified += other.unverified;
    }
}
