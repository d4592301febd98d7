//! The rows of pieces and claims. `docs/format.md` describes them.
//!
//! Claims have small rows of their own, so a node can list its pieces without reading their content.

use crate::disk_tables;
use std::ops::Range;
use std::sync::Arc;

use gritmesh_runtime::Change;
use gritmesh_store::ObjectId;
use gritmesh_store::exchange::{Claim, Piece, UploadId};

/// The first byte of the key of a piece.
const PIECE: u8 = 0;
/// The first byte of the key of a claim.
const CLAIM: u8 = 1;

/// The key of a piece. The value is the canonical encoding of the blob.
pub(crate) fn piece_key(piece: &Piece) -> Vec<u8> {
    [&[PIECE][..], piece.id.as_bytes(), piece.tenant.as_bytes()].concat()
}

pub(super) fn put_piece(piece: &Piece, bytes: Arc<[u8]>) -> Change {
    Change::Put { table: disk_tables::PIECE, key: piece_key(piece), value: bytes }
}

pub(super) fn delete_piece(piece: &Piece) -> Change {
    Change::delete(disk_tables::PIECE, piece_key(piece))
}

/// The key of a claim. The value is empty.
pub(crate) fn claim_key(claim: &Claim) -> Vec<u8> {
    [claims_prefix(&claim.piece, 0), claim.upload.to_bytes().to_vec()].concat()
}

pub(super) fn put_claim(claim: &Claim) -> Change {
    Change::put(disk_tables::PIECE, claim_key(claim), [0_u8; 0])
}

pub(super) fn delete_claim(claim: &Claim) -> Change {
    Change::delete(disk_tables::PIECE, claim_key(claim))
}

/// The keys of all claims of a piece.
pub(crate) fn claims_of(piece: &Piece) -> Range<Vec<u8>> {
    claims_prefix(piece, 0)..claims_prefix(piece, 1)
}

/// The keys of all claims after a key, or of all claims if there is none.
pub(crate) fn claims_after(key: Option<&[u8]>) -> Range<Vec<u8>> {
    let from = key.map_or_else(|| vec![CLAIM], |key| [key, &[0]].concat());
    from..vec![CLAIM + 1]
}

/// Reads the key of a claim. `None` if the key is malformed.
pub(crate) fn read_claim(key: &[u8]) -> Option<Claim> {
    let (id, rest) = key.strip_prefix(&[CLAIM])?.split_first_chunk::<32>()?;
    let (tenant, upload) = rest.split_last_chunk::<16>()?;
    let tenant = std::str::from_utf8(tenant.strip_suffix(&[0])?).ok()?;
    let piece = Piece { id: ObjectId::from_bytes(*id), tenant: tenant.into() };
    Some(Claim { piece, upload: UploadId::from_bytes(*upload) })
}

/// Returns a bound of the key range that contains a piece's claims. `end` is the byte after the tenant's name. With 0,
/// the result is the common prefix of the claims' keys, because a name never contains a zero byte. With 1, the result
/// sorts after all these keys.
fn claims_prefix(piece: &Piece, end: u8) -> Vec<u8> {
    [&[CLAIM][..], piece.id.as_bytes(), piece.tenant.as_bytes(), &[end]].concat()
}

#[cfg(test)]
mod tests {
    use gritmesh_runtime::UnixTime;
    use proptest::prelude::*;

    use super::*;

    fn claim(byte: u8, tenant: &str, random: u64) -> Claim {
        let piece = Piece { id: ObjectId::from_bytes([byte; 32]), tenant: tenant.into() };
        Claim { piece, upload: UploadId::new(UnixTime(5), random) }
    }

    #[test]
    fn the_claims_of_a_piece_are_one_range_without_those_of_other_tenants() {
        let own = claim(7, "a", 0);
        let range = claims_of(&own.piece);
        assert!(range.contains(&claim_key(&own)) && range.contains(&claim_key(&claim(7, "a", u64::MAX))));
        for other in [claim(7, "ab", 0), claim(7, "b", 0), claim(8, "a", 0), claim(6, "a", 0)] {
            assert!(!range.contains(&claim_key(&other)), "{other:?}");
        }
        assert!(!range.contains(&piece_key(&own.piece)));
    }

    proptest! {
        #[test]
        fn keys_round_trip(byte in any::<u8>(), tenant in "[a-z.]{1,20}", random in any::<u64>()) {
            let claim = claim(byte, &tenant, random);
            let key = claim_key(&claim);
            prop_assert!(claims_after(None).contains(&key) && !claims_after(Some(&key)).contains(&key));
            prop_assert_eq!(read_claim(&key), Some(claim));
        }

        #[test]
        fn no_key_panics(key in prop::collection::vec(any::<u8>(), 0..80)) {
            drop(read_claim(&key));
        }
    }
}
