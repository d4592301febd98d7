//! Encodes the keys of a map as bytes, so that the bytes have the same order as the keys.
//!
//! | value | bytes |
//! |---|---|
//! | `bool`, unsigned numbers | big-endian |
//! | signed numbers | big-endian, the sign bit flipped |
//! | `char` | as `u32` |
//! | text, bytes | the bytes, with `00 FF` for each `00`; then `00 01` |
//! | `Option` | `00`, or `01` and the value |
//! | tuple, array, struct | its parts, one after the other |
//! | sequence | `01` before each element, then `00` |
//! | enum | the number of the variant as `u32`, then its content |
//!
//! This encoding is part of the stored format and never changes.

mod escape;
mod read;
mod write;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::CodecError;

/// Maximum length of an encoded key of a `Map`. The store's trees have the same limit, because their inner
/// nodes contain copies of keys.
pub const MAP_KEY_BYTES_MAX: usize = 1 << 10;

/// Encodes a key.
///
/// # Errors
/// If the key is too long, or contains a value without an order.
pub fn encode<K: Serialize + ?Sized>(key: &K) -> Result<Vec<u8>, CodecError> {
    let mut writer = write::Writer::default();
    key.serialize(&mut writer)?;
    match writer.bytes.len() {
        0..=MAP_KEY_BYTES_MAX => Ok(writer.bytes),
        long => Err(CodecError::new(format!("a key has {long} bytes, more than {MAP_KEY_BYTES_MAX}"))),
    }
}

/// Decodes a key.
///
/// # Errors
/// If the bytes are not exactly one key of this type.
pub fn decode<K: DeserializeOwned>(bytes: &[u8]) -> Result<K, CodecError> {
    let mut reader = read::Reader::new(bytes);
    let key = K::deserialize(&mut reader)?;
    match reader.is_empty() {
        true => Ok(key),
        false => Err(CodecError::new("bytes are left over after the key")),
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use proptest::prelude::*;
    use serde::Deserialize;

    use super::*;

    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    enum Kind {
        Unit,
        One(i16),
        Two(u8, String),
        Named { left: Option<char>, right: Vec<u16> },
    }

    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    struct Key {
        kind: Kind,
        id: [u8; 3],
        newtype: Newtype,
        flag: bool,
    }

    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    struct Newtype(i64);

    fn kinds() -> impl Strategy<Value = Kind> {
        prop_oneof![
            Just(Kind::Unit),
            any::<i16>().prop_map(Kind::One),
            (any::<u8>(), "[\0\u{1}ab]{0,3}").prop_map(|(number, text)| Kind::Two(number, text)),
            (any::<Option<char>>(), prop::collection::vec(any::<u16>(), 0..3))
                .prop_map(|(left, right)| Kind::Named { left, right }),
        ]
    }

    fn keys() -> impl Strategy<Value = Key> {
        (kinds(), any::<[u8; 3]>(), any::<i64>(), any::<bool>()).prop_map(|(kind, id, number, flag)| Key {
            kind,
            id,
            newtype: Newtype(number),
            flag,
        })
    }

    fn check<K: Serialize + DeserializeOwned + Ord + Debug>(left: &K, right: &K) {
        let (small, large) = (encode(left).unwrap(), encode(right).unwrap());
        assert_eq!(small.cmp(&large), left.cmp(right), "{left:?} {right:?}");
        assert_eq!(&decode::<K>(&small).unwrap(), left);
    }

    proptest! {
        #[test]
        fn bytes_have_the_order_of_values(left in keys(), right in keys()) {
            check(&left, &right);
        }

        #[test]
        fn texts_and_numbers_have_their_order(
            left in ("[\0\u{1}\u{ff}a]{0,4}", any::<i128>(), any::<u64>()),
            right in ("[\0\u{1}\u{ff}a]{0,4}", any::<i128>(), any::<u64>()),
        ) {
            check(&left, &right);
            check(&(left.0.clone(), right.1), &(left.0, right.1.wrapping_add(1)));
            check(&left.2, &right.2);
        }

        #[test]
        fn no_bytes_panic(bytes in prop::collection::vec(any::<u8>(), 0..32)) {
            drop(decode::<Key>(&bytes));
            drop(decode::<(String, Vec<u8>)>(&bytes));
        }
    }

    #[test]
    fn the_encoding_is_pinned() {
        assert_eq!(encode("a\0b").unwrap(), b"a\0\xffb\0\x01");
        assert_eq!(encode(&(-1i16, 258u16)).unwrap(), [0x7f, 0xff, 1, 2]);
        assert_eq!(encode(&Some(true)).unwrap(), [1, 1]);
        assert_eq!(encode(&vec![7u8]).unwrap(), [1, 7, 0]);
        assert_eq!(encode(&Kind::One(0)).unwrap(), [0, 0, 0, 1, 0x80, 0]);
    }

    #[test]
    fn unordered_and_long_keys_are_refused() {
        assert!(encode(&0.5f64).is_err());
        assert!(encode(&std::collections::BTreeMap::from([(1, 2)])).is_err());
        assert!(encode(&"x".repeat(MAP_KEY_BYTES_MAX)).is_err());
        assert!(decode::<u8>(&[1, 2]).is_err());
        assert!(decode::<String>(b"a\0").is_err());
    }

    #[test]
    fn a_key_cannot_omit_a_field() {
        #[derive(Serialize)]
        struct Owner {
            #[serde(skip_serializing_if = "Option::is_none")]
            user: Option<u64>,
            #[serde(skip_serializing_if = "Option::is_none")]
            team: Option<u64>,
        }
        assert!(encode(&Owner { user: Some(7), team: None }).is_err());
        assert!(encode(&Owner { user: None, team: Some(7) }).is_err());
        assert!(encode(&Owner { user: Some(7), team: Some(7) }).is_ok());
    }
}
