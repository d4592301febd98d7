//! Explains why the arguments of a call do not fit: which argument, its value, and the expected type. This
//! runs only after decoding has failed, so it need not be fast.

use std::fmt::Write;
use std::vec;

use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, SeqAccess, Visitor};
use serde_json::{Error, Value};

use super::error::CodecError;
use super::value::decode;

/// Maximum length of an explanation, which may quote the caller's input.
const SHOWN_CHARS_MAX: usize = 120;

/// Returns the explanation. `None` if the arguments are not plain JSON, or if their JSON form can be decoded.
/// In both cases the original error is the best explanation.
pub(super) fn explain<T: DeserializeOwned>(bytes: &[u8]) -> Option<CodecError> {
    explain_refusal(bytes, |reader| T::deserialize(reader).err())
}

/// Explains why the arguments do not fit. `refusal` tries to decode them, and returns the decoder's error.
fn explain_refusal(bytes: &[u8], refusal: fn(&mut ArgumentReader) -> Option<Error>) -> Option<CodecError> {
    let Ok(Value::Array(given)) = decode(bytes) else { return None };
    let count = given.len();
    let mut reader = ArgumentReader { given: given.into_iter(), read: 0, expected_count: None };
    let error = refusal(&mut reader);
    let ArgumentReader { read, expected_count, .. } = reader;
    if let Some(expected_count) = expected_count.filter(|expected_count| *expected_count != count) {
        return Some(CodecError::new(format_args!(
            "the method takes {}, and {count} {} given",
            counted(expected_count),
            if count == 1 { "was" } else { "were" },
        )));
    }
    Some(CodecError::new(format_args!("argument {read}: {}", rephrase(&error?))))
}

fn counted(arguments: usize) -> String {
    match arguments {
        1 => "1 argument".to_owned(),
        more => format!("{more} arguments"),
    }
}

/// Rephrases `invalid type: integer 5, expected a string` with the expected type first.
fn rephrase(error: &Error) -> String {
    let text = error.to_string();
    let typed = text.strip_prefix("invalid type: ").or_else(|| text.strip_prefix("invalid value: "));
    let said = match typed.and_then(|typed| typed.rsplit_once(", expected ")) {
        Some((found, expected)) => format!("{expected} is expected, not {found}"),
        None => text,
    };
    let mut short: String = said.chars().take(SHOWN_CHARS_MAX).collect();
    if short.len() < said.len() {
        write!(short, "…").expect("writing to a string does not fail");
    }
    short
}

/// Reads arguments one by one, to find the one that does not fit.
struct ArgumentReader {
    given: vec::IntoIter<Value>,
    read: usize,
    expected_count: Option<usize>,
}

impl<'de> Deserializer<'de> for &mut ArgumentReader {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        self.expected_count = Some(len);
        visitor.visit_seq(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple_struct map struct enum identifier ignored_any
    }
}

impl<'de> SeqAccess<'de> for ArgumentReader {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some(value) = self.given.next() else { return Ok(None) };
        self.read += 1;
        seed.deserialize(value).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::super::{arguments_from_json, decode_arguments};
    use super::*;

    #[derive(Debug, PartialEq, Deserialize)]
    enum Colour {
        #[serde(rename = "red")]
        Red,
    }

    fn why<T: DeserializeOwned + std::fmt::Debug>(json: &str) -> String {
        let bytes = arguments_from_json(json.as_bytes()).unwrap();
        decode_arguments::<T>(&bytes).unwrap_err().to_string()
    }

    #[test]
    fn the_error_names_the_argument_and_its_expected_type() {
        type Transfer = (String, u64);
        for (json, says) in [
            ("[1002, 5]", "argument 1: a string is expected, not integer `1002`"),
            (r#"["bob", "5"]"#, "argument 2: u64 is expected, not string \"5\""),
            (r#"["bob", -5]"#, "argument 2: u64 is expected, not integer `-5`"),
            (r#"["bob"]"#, "the method takes 2 arguments, and 1 was given"),
            (r#"["bob", 5, 6]"#, "the method takes 2 arguments, and 3 were given"),
            ("", "the method takes 2 arguments, and 0 were given"),
        ] {
            assert_eq!(why::<Transfer>(json), says, "{json}");
        }
        assert_eq!(why::<(u8,)>("300"), "argument 1: u8 is expected, not integer `300`");
        assert_eq!(why::<(bool,)>("null"), "argument 1: a boolean is expected, not null");
        assert!(why::<(Colour,)>(r#""blue""#).contains("unknown variant `blue`, expected `red`"));
        let red = decode_arguments::<(Colour,)>(&arguments_from_json(b"\"red\"").unwrap());
        assert_eq!(red, Ok((Colour::Red,)));
        let long = why::<(u8,)>(&format!("\"{}\"", "x".repeat(10_000)));
        assert!(long.len() < 200 && long.ends_with('…'), "{long}");
    }

    /// The explanation reads no bytes, so the error does not name the argument.
    #[test]
    fn an_error_without_a_json_form_has_no_messagepack_terms() {
        let error = decode_arguments::<(String,)>(&[0x91, 0xc4, 1, 0xff]).unwrap_err().to_string();
        assert!(!error.contains("marker") && !error.is_empty(), "{error}");
        for bytes in [&[0x91, 0xd9][..], &[0x91, 0xa5, b'a'], &[0x92, 1], &[]] {
            let error = decode_arguments::<(u64,)>(bytes).unwrap_err().to_string();
            assert!(!error.contains("marker") && !error.contains("fill whole"), "{error}");
        }
    }
}
