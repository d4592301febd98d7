//! The version of a stored state: which version of its type wrote it, and which versions can read it.
//!
//! The numbers are stored as fields before the fields of the state, under names that no Rust field can have.
//! A type without a version stores none of them.

use std::borrow::Cow;

use gritmesh_runtime::{Failure, FailureCode};
use serde::Deserialize;

use crate::call::codec;
use crate::durable::older_form;

/// The field that holds [`Version::number`].
const NUMBER: &str = "#version";

/// The field that holds [`Version::readable_from`].
const READABLE_FROM: &str = "#readable_from";

/// The field that holds [`Version::oldest_value`].
const OLDEST_VALUE: &str = "#oldest_value";

/// The version of an actor type or of a stored state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Version {
    /// The number of the version; 0 if the type has none.
    pub(crate) number: u32,
    /// The oldest version that can read the state; 0 if no version before `number` can.
    pub(crate) readable_from: u32,
    /// The oldest version that may have written a value in one of the actor's collections. It is stored only if
    /// it is less than `number`.
    pub(crate) oldest_value: u32,
}

impl Version {
    /// The version of a state whose collections contain no values of older versions.
    pub(crate) const fn new(number: u32, readable_from: u32) -> Self {
        Self { number, readable_from, oldest_value: number }
    }

    /// Writes the version into an encoded state.
    pub(crate) fn put(self, state: Vec<u8>) -> Vec<u8> {
        if self.number == 0 {
            return state;
        }
        let Some((count, fields)) = codec::header(&state) else { return state };
        let mut version = vec![(NUMBER, self.number)];
        if self.readable_from > 0 {
            version.push((READABLE_FROM, self.readable_from));
        }
        if self.oldest_value < self.number {
            version.push((OLDEST_VALUE, self.oldest_value));
        }
        let Some(mut whole) = codec::start_of(count + version.len()) else { return state };
        for (name, number) in version {
            whole.extend(codec::encode(name).expect("a string can be encoded"));
            whole.extend(codec::encode(&number).expect("a number can be encoded"));
        }
        whole.extend_from_slice(fields);
        whole
    }

    /// Splits an encoded state into its version and its fields.
    pub(crate) fn take(state: &[u8]) -> (Self, Cow<'_, [u8]>) {
        let (version, _, fields) = Self::split(state);
        (version, fields)
    }

    /// Like [`Self::take`], but returns the older form of the state if this version can read only that form.
    pub(crate) fn take_readable(self, state: &[u8]) -> (Self, Cow<'_, [u8]>) {
        let (version, older, fields) = Self::split(state);
        let older = older.filter(|_| !self.reads(version)).map(Self::take);
        older.filter(|(older, _)| self.reads(*older)).unwrap_or((version, fields))
    }

    /// Splits an encoded state into its version, its older form and its fields.
    fn split(state: &[u8]) -> (Self, Option<&[u8]>, Cow<'_, [u8]>) {
        let mut version = Self::default();
        let Some((mut count, mut fields)) = codec::header(state) else {
            return (version, None, state.into());
        };
        let mut oldest_value = u32::MAX;
        for (name, place) in [
            (NUMBER, &mut version.number),
            (READABLE_FROM, &mut version.readable_from),
            (OLDEST_VALUE, &mut oldest_value),
        ] {
            if let Some(value) = after_name(name, fields)
                && let Some(left) = count.checked_sub(1)
            {
                let mut reader = rmp_serde::Deserializer::new(value);
                if let Ok(number) = u32::deserialize(&mut reader) {
                    *place = number;
                    (count, fields) = (left, *reader.get_ref());
                }
            }
        }
        version.oldest_value = oldest_value.min(version.number);
        let older = older_form::split(fields).filter(|_| count > 0);
        if let Some((_, rest)) = older {
            (count, fields) = (count - 1, rest);
        }
        match codec::start_of(count).filter(|_| version.number > 0) {
            Some(start) => (version, older.map(|(older, _)| older), [&start, fields].concat().into()),
            None => (version, None, state.into()),
        }
    }

    const fn reads(self, stored: Self) -> bool {
        stored.number <= self.number || (stored.readable_from > 0 && stored.readable_from <= self.number)
    }

    /// Checks whether a type of this version can read a state of the version `stored`.
    ///
    /// # Errors
    /// If a newer version wrote the state and does not declare it readable by this version.
    pub(crate) fn check(self, stored: Self) -> Result<(), Failure> {
        if self.reads(stored) {
            return Ok(());
        }
        let (theirs, ours) = (stored.number, self.number);
        let detail = format!(
            "version {theirs} of the actor type has written the state, but this build has version {ours}: the actor \
             waits for a node with the newer build"
        );
        Err(Failure::new(FailureCode::NewerState, detail))
    }
}

/// The oldest version of the actor type that may have written a part of an actor's stored state: its plain
/// fields or a value in a collection. 0 if the type had no version.
pub fn stored_version(state: &[u8]) -> u32 {
    Version::take(state).0.oldest_value
}

/// The bytes after the name of the first field, if this name is `name`. The name must have less than 32
/// bytes.
fn after_name<'a>(name: &str, fields: &'a [u8]) -> Option<&'a [u8]> {
    fields.strip_prefix(&[0xa0 | name.len() as u8])?.strip_prefix(name.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION: Version = Version::new(3, 2);

    #[test]
    fn a_version_round_trips() {
        for fields in [0_usize, 1, 14, 15, 300] {
            let state: std::collections::BTreeMap<String, usize> =
                (0..fields).map(|number| (format!("field {number}"), number)).collect();
            let state = codec::encode(&state).unwrap();
            let partly_migrated = Version { oldest_value: 0, ..VERSION };
            for version in [Version::default(), Version::new(3, 0), VERSION, partly_migrated] {
                let stored = version.put(state.clone());
                assert_eq!(Version::take(&stored), (version, state.clone().into()), "{fields}");
                assert_eq!(stored_version(&stored), version.oldest_value);
            }
        }
    }

    #[test]
    fn only_a_struct_has_a_version() {
        for bytes in [&[][..], &[0xc0], &[0x92, 1, 2], &[0xa8], &[0x81], &[0x81, 0xa8, b'#']] {
            assert_eq!(Version::take(bytes), (Version::default(), bytes.into()));
            assert!(VERSION.put(Vec::new()).is_empty());
        }
    }

    #[test]
    fn only_a_version_that_cannot_read_a_state_gets_its_older_form() {
        let fields = |name: &str| codec::encode(&std::collections::BTreeMap::from([(name, 1)])).unwrap();
        let (old, new) = (Version::new(2, 0), Version::new(4, 0));
        let stored = new.put(older_form::put(&old.put(fields("euros")), &fields("cents")).unwrap());
        let taken = |number| Version::new(number, 0).take_readable(&stored);
        assert_eq!([taken(4), taken(5), taken(1)], [(); 3].map(|()| (new, fields("cents").into())));
        assert_eq!([taken(2), taken(3)], [(); 2].map(|()| (old, fields("euros").into())));
        for cut in 0..stored.len() {
            old.take_readable(&stored[..cut]);
        }
    }
}
