//! Pieces of large objects, and the uploads that claim them.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use gritmesh_runtime::{Token, UnixTime};

use crate::id::ObjectId;

/// A piece of a large object: a leaf or an index, as one tenant has stored it. Tenants share no pieces.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Piece {
    /// The id of the blob.
    pub id: ObjectId,
    /// The tenant that has stored the piece.
    pub tenant: Arc<str>,
}

impl Piece {
    /// The token of the piece. The replicas of the shard at this token hold the piece.
    pub fn token(&self) -> Token {
        let first = self.id.as_bytes().first_chunk().expect("a hash has more than eight bytes");
        Token(u64::from_be_bytes(*first))
    }
}

/// The id of an upload of a large object. It consists of the time at which the upload began, and a random
/// number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UploadId(u128);

impl UploadId {
    /// The id of an upload that begins now.
    pub const fn new(begun: UnixTime, random: u64) -> Self {
        Self((begun.0 as u128) << 64 | random as u128)
    }

    /// When the upload began.
    pub const fn begun(self) -> UnixTime {
        UnixTime((self.0 >> 64) as u64)
    }

    /// The id as bytes. The id of an earlier upload sorts before the id of a later upload.
    pub const fn to_bytes(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    /// The id with these bytes.
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(u128::from_be_bytes(bytes))
    }
}

impl fmt::Display for UploadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for UploadId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl FromStr for UploadId {
    type Err = ParseUploadIdError;

    fn from_str(text: &str) -> Result<Self, ParseUploadIdError> {
        let is_hex = text.len() == 32 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        let number = u128::from_str_radix(text, 16).ok().filter(|_| is_hex);
        number.map(Self).ok_or(ParseUploadIdError)
    }
}

/// The error for a text that is not the id of an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the id of an upload has 32 hexadecimal digits")]
pub struct ParseUploadIdError;

/// The record that an upload needs a piece: the upload has stored the piece on a node, or has found it there.
/// A node deletes a piece that has no claim.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Claim {
    /// The piece that the upload needs.
    pub piece: Piece,
    /// The upload that has stored the piece, or has found it.
    pub upload: UploadId,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_an_upload_has_its_time_and_round_trips() {
        let id = UploadId::new(UnixTime(1_767_225_600_000), u64::MAX);
        assert_eq!(id.begun(), UnixTime(1_767_225_600_000));
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!(UploadId::from_bytes(id.to_bytes()), id);
        for text in ["", "+123456789012345678901234567890a", &"é".repeat(16), &"0".repeat(33)] {
            assert_eq!(text.parse::<UploadId>(), Err(ParseUploadIdError), "{text}");
        }
    }

    #[test]
    fn the_token_is_the_beginning_of_the_hash() {
        let mut hash = [0; 32];
        hash[..9].copy_from_slice(&[1, 2, 3, 4, 5, 6, 7, 8, 9]);
        let piece = Piece { id: ObjectId::from_bytes(hash), tenant: "default".into() };
        assert_eq!(piece.token(), Token(0x0102_0304_0506_0708));
    }
}
