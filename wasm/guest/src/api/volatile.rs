//! How the state of a volatile actor survives between two calls.
//!
//! A node may drop a guest's instance between two calls, and may run the next call in another instance. So
//! the node keeps the encoded state in its own memory. An actor without fields needs no state, so it need not
//! implement serde's traits.
//!
//! The macro [`export!`](crate::export) uses autoref specialization to detect whether an actor implements serde's
//! traits. If it does, method resolution picks the method of [`WithState`], whose receiver needs one reference less.

use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::api::generated::FieldType;
use crate::call::codec::{self, CodecError};

/// Encodes and decodes the state of a volatile actor.
pub struct VolatileCodec<A> {
    pub(crate) encode: fn(&A) -> Result<Vec<u8>, CodecError>,
    pub(crate) decode: fn(&[u8]) -> Result<A, CodecError>,
}

impl<A> Clone for VolatileCodec<A> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<A> Copy for VolatileCodec<A> {}

impl<A> fmt::Debug for VolatileCodec<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("VolatileCodec")
    }
}

/// An actor whose state can be encoded.
pub trait WithState {
    /// The type of the actor.
    type Actor;

    /// The codec of the state.
    fn volatile_codec(&self) -> Option<VolatileCodec<Self::Actor>>;
}

impl<A: Serialize + DeserializeOwned> WithState for FieldType<A> {
    type Actor = A;

    fn volatile_codec(&self) -> Option<VolatileCodec<A>> {
        Some(VolatileCodec { encode: codec::encode, decode: codec::decode })
    }
}

/// An actor without fields.
pub trait WithoutState {
    /// The type of the actor.
    type Actor;

    /// Returns `None`, because there is no state. If the actor has fields, the call fails to compile.
    fn volatile_codec(&self) -> Option<VolatileCodec<Self::Actor>>;
}

impl<A> WithoutState for &FieldType<A> {
    type Actor = A;

    fn volatile_codec(&self) -> Option<VolatileCodec<A>> {
        const {
            assert!(
                size_of::<A>() == 0,
                "derive `Serialize` and `Deserialize` for this volatile actor: the node keeps its state between two \
                 calls"
            );
        }
        None
    }
}
