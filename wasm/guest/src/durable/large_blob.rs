//! A stub: guests cannot have large blobs in their state yet, but the collection code shared with nodes looks for them.

/// The keys of the large objects in an encoded value. Always empty in a guest.
pub(crate) const fn keys_in(_encoded: &[u8]) -> &'static [&'static str] {
    &[]
}
