//! Decodes the plain fields of a state, whether a native build or a guest has written them.

use gritmesh_runtime::Failure;

use super::{StateCodec, mismatch};
use crate::activation::panics::catch_panic;
use crate::call::codec::wrapper;
use crate::durable::stored_state::StoredState;
use crate::durable::version::Version;

impl<A> StateCodec<A> {
    /// Decodes or migrates the plain fields that `version` has written.
    pub(super) fn decode_fields(&self, version: Version, fields: &[u8]) -> Result<A, Failure> {
        let read = |fields: &[u8]| match self.migrates(version) {
            Some(migrate) => catch_panic(|| migrate(version.number, StoredState(fields)))
                .and_then(|migrated| migrated.map_err(|error| error.to_string()))
                .map_err(|reason| {
                    format!("the state cannot be migrated from version {}: {reason}", version.number)
                }),
            None => catch_panic(|| (self.decode)(fields))
                .and_then(|decoded| decoded.map_err(|error| error.to_string())),
        };
        let mut decoded = read(self.unwrapped(fields));
        if wrapper::has_prefix(fields) && self.migrates(version).is_some() {
            // The older version had another type, so only the migration knows whether these fields are a wrapper.
            let either = || read(fields).or_else(|_| read(wrapper::unwrapped(fields)));
            decoded = decoded.or_else(|reason| either().map_err(|_| reason));
        }
        decoded.map_err(|reason| mismatch(&reason))
    }

    /// The plain fields without the wrapper in which a guest stores a state that is no map.
    pub(super) fn unwrapped<'a>(&self, fields: &'a [u8]) -> &'a [u8] {
        let is_own = || wrapper::is_own_map(fields, self.decode, self.encode);
        let is_wrapped = wrapper::has_prefix(fields) && !catch_panic(is_own).unwrap_or_default();
        if is_wrapped { wrapper::unwrapped(fields) } else { fields }
    }
}
