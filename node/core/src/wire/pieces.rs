//! The wire format of requests about pieces of large objects, and of their answers.

use std::sync::Arc;

use gritmesh_store::exchange::{Answer, Claim, Holding, Piece, Question, UploadId};
use gritmesh_store::{ObjectId, ObjectKind};
use rkyv::rancor::Fallible;
use rkyv::ser::{Allocator, Writer};
use rkyv::vec::{ArchivedVec, VecResolver};
use rkyv::with::{ArchiveWith, DeserializeWith, SerializeWith};
use rkyv::{Archive, Deserialize, Place, Serialize};

/// A [`Question`], as it is sent between nodes.
#[derive(Debug, PartialEq, Archive, Serialize, Deserialize)]
pub(crate) enum PieceQuestion {
    Store {
        claim: WireClaim,
        #[rkyv(with = AsBytes)]
        bytes: Arc<[u8]>,
    },
    Offer {
        claims: Vec<WireClaim>,
    },
    Read {
        id: [u8; 32],
        tenant: String,
    },
}

/// A [`Claim`], as it is sent between nodes.
#[derive(Debug, PartialEq, Archive, Serialize, Deserialize)]
pub(crate) struct WireClaim {
    id: [u8; 32],
    tenant: String,
    upload: [u8; 16],
}

/// An [`Answer`], as it is sent between nodes.
#[derive(Debug, PartialEq, Archive, Serialize, Deserialize)]
pub(crate) enum PieceAnswer {
    Stored,
    /// One [`Holding`] for each offered piece, encoded as its index in `HOLDINGS`.
    Offered(Vec<u8>),
    Found(#[rkyv(with = AsBytes)] Arc<[u8]>),
    Missing,
    Full,
    Busy,
}

/// The states of an offered piece, by their numbers.
const HOLDINGS: [Holding; 3] = [Holding::Has, Holding::Lacks, Holding::Expects];

impl PieceQuestion {
    /// An estimate of the encoded size, without the fixed part.
    pub(super) fn size_hint(&self) -> usize {
        /// The size of a claim whose tenant has a short name.
        const CLAIM_BYTES: usize = 64;
        match self {
            Self::Store { bytes, .. } => bytes.len() + CLAIM_BYTES,
            Self::Offer { claims } => claims.len() * CLAIM_BYTES,
            Self::Read { .. } => CLAIM_BYTES,
        }
    }
}

impl PieceAnswer {
    pub(super) fn size_hint(&self) -> usize {
        match self {
            Self::Offered(holdings) => holdings.len(),
            Self::Found(bytes) => bytes.len(),
            Self::Stored | Self::Missing | Self::Full | Self::Busy => 0,
        }
    }
}

impl From<&Claim> for WireClaim {
    fn from(claim: &Claim) -> Self {
        let Piece { id, tenant } = &claim.piece;
        Self { id: *id.as_bytes(), tenant: tenant.to_string(), upload: claim.upload.to_bytes() }
    }
}

impl From<WireClaim> for Claim {
    fn from(claim: WireClaim) -> Self {
        let WireClaim { id, tenant, upload } = claim;
        let piece = Piece { id: ObjectId::from_bytes(id), tenant: tenant.into() };
        Self { piece, upload: UploadId::from_bytes(upload) }
    }
}

impl From<&Question> for PieceQuestion {
    fn from(question: &Question) -> Self {
        match question {
            Question::Store { claim, bytes } => Self::Store { claim: claim.into(), bytes: Arc::clone(bytes) },
            Question::Offer { claims } => {
                Self::Offer { claims: claims.iter().map(WireClaim::from).collect() }
            }
            Question::Read { piece: Piece { id, tenant } } => {
                Self::Read { id: *id.as_bytes(), tenant: tenant.to_string() }
            }
        }
    }
}

impl From<PieceQuestion> for Question {
    fn from(question: PieceQuestion) -> Self {
        match question {
            PieceQuestion::Store { claim, bytes } => Self::Store { claim: claim.into(), bytes },
            PieceQuestion::Offer { claims } => {
                Self::Offer { claims: claims.into_iter().map(Claim::from).collect() }
            }
            PieceQuestion::Read { id, tenant } => {
                Self::Read { piece: Piece { id: ObjectId::from_bytes(id), tenant: tenant.into() } }
            }
        }
    }
}

impl From<&Answer> for PieceAnswer {
    fn from(answer: &Answer) -> Self {
        match answer {
            Answer::Stored => Self::Stored,
            Answer::Offered(holdings) => {
                let number = |holding: &Holding| {
                    HOLDINGS.iter().position(|known| known == holding).unwrap_or_default()
                };
                Self::Offered(holdings.iter().map(|holding| number(holding) as u8).collect())
            }
            Answer::Found { bytes, .. } => Self::Found(Arc::clone(bytes)),
            Answer::Missing => Self::Missing,
            Answer::Full => Self::Full,
            Answer::Busy => Self::Busy,
        }
    }
}

impl From<PieceAnswer> for Answer {
    /// Decodes an answer. If it contains a piece, computes the piece's id, which takes some microseconds.
    fn from(answer: PieceAnswer) -> Self {
        match answer {
            PieceAnswer::Stored => Self::Stored,
            PieceAnswer::Offered(numbers) => {
                // A state that this release does not know counts as `Expects`, so the piece is offered again
                // later.
                let holding =
                    |number: u8| HOLDINGS.get(usize::from(number)).copied().unwrap_or(Holding::Expects);
                Self::Offered(numbers.into_iter().map(holding).collect())
            }
            PieceAnswer::Found(bytes) => Self::Found { id: ObjectId::of(ObjectKind::Blob, &bytes), bytes },
            PieceAnswer::Missing => Self::Missing,
            PieceAnswer::Full => Self::Full,
            PieceAnswer::Busy => Self::Busy,
        }
    }
}

/// Encodes shared bytes like a `Vec<u8>`. So a piece is not copied into a vector and out of it on its way.
pub(crate) struct AsBytes;

impl ArchiveWith<Arc<[u8]>> for AsBytes {
    type Archived = ArchivedVec<u8>;
    type Resolver = VecResolver;

    fn resolve_with(bytes: &Arc<[u8]>, resolver: VecResolver, out: Place<Self::Archived>) {
        ArchivedVec::resolve_from_slice(bytes, resolver, out);
    }
}

impl<S: Fallible + Allocator + Writer + ?Sized> SerializeWith<Arc<[u8]>, S> for AsBytes {
    fn serialize_with(bytes: &Arc<[u8]>, serializer: &mut S) -> Result<VecResolver, S::Error> {
        ArchivedVec::serialize_from_slice(bytes, serializer)
    }
}

impl<D: Fallible + ?Sized> DeserializeWith<ArchivedVec<u8>, Arc<[u8]>, D> for AsBytes {
    fn deserialize_with(bytes: &ArchivedVec<u8>, _: &mut D) -> Result<Arc<[u8]>, D::Error> {
        Ok(bytes.as_slice().into())
    }
}

#[cfg(test)]
mod tests {
    use gritmesh_runtime::UnixTime;

    use super::*;
    use crate::wire::Bulk;

    #[test]
    fn questions_and_answers_round_trip() {
        let bytes: Arc<[u8]> = [1, 2, 3].into();
        let id = ObjectId::of(ObjectKind::Blob, &bytes);
        let piece = Piece { id, tenant: "a tenant with a long name".into() };
        let claim = Claim { piece: piece.clone(), upload: UploadId::new(UnixTime(3), 4) };
        for question in [
            Question::Store { claim: claim.clone(), bytes: Arc::clone(&bytes) },
            Question::Offer { claims: [claim].into() },
            Question::Read { piece },
        ] {
            let body = Bulk::Ask { number: 7, question: Box::new((&question).into()) }.to_bytes();
            let Ok(Bulk::Ask { number: 7, question: read }) = Bulk::from_bytes(&body) else {
                panic!("a question")
            };
            assert_eq!(Question::from(*read), question);
        }
        for answer in [
            Answer::Stored,
            Answer::Offered(HOLDINGS.to_vec()),
            Answer::Found { id, bytes },
            Answer::Missing,
            Answer::Full,
            Answer::Busy,
        ] {
            let body = Bulk::Tell { number: 7, answer: Box::new((&answer).into()) }.to_bytes();
            let Ok(Bulk::Tell { number: 7, answer: read }) = Bulk::from_bytes(&body) else {
                panic!("an answer")
            };
            assert_eq!(Answer::from(*read), answer);
        }
    }

    /// Envelopes are read from their end. Earlier releases find the beginning by the size of the largest
    /// variant, so this size must not change.
    #[test]
    fn no_question_changes_the_size_of_an_envelope() {
        /// The number of the variant, and the fields of `Found`: shard, token, id, and the position and length
        /// of the pack.
        const FOUND_BYTES: usize = 1 + 4 + 8 + 32 + 8;
        assert_eq!(size_of::<rkyv::Archived<Bulk>>(), FOUND_BYTES);
    }
}
