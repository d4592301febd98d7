//! Parses values in readable form: `300s`, `64MiB`, a comma-separated list.
//!
//! The value of an environment variable or a flag is always a text: `GRITMESH_TOKEN=007` means three
//! characters, not the number 7. In a TOML file, a single value can also be a number, which is converted to
//! text first.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use humantime::DurationError;
use serde::de::{self, Deserializer, SeqAccess, Visitor};

/// A number of bytes, written `4096`, `64KiB`, `2GiB` or `1GB`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Size(pub u64);

const UNITS: [(&str, u64); 8] = [
    ("KIB", 1 << 10),
    ("MIB", 1 << 20),
    ("GIB", 1 << 30),
    ("TIB", 1 << 40),
    ("KB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("B", 1),
];

/// A text that is not a size.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not a size: write it as `512MiB` or `2GiB`")]
pub struct SizeError {
    text: String,
}

impl FromStr for Size {
    type Err = SizeError;

    fn from_str(text: &str) -> Result<Self, SizeError> {
        let wrong = || SizeError { text: text.to_owned() };
        let upper = text.trim().to_ascii_uppercase();
        let (digits, unit) = UNITS
            .iter()
            .find_map(|(name, bytes)| upper.strip_suffix(name).map(|rest| (rest, *bytes)))
            .unwrap_or((&upper, 1));
        let number: u64 = digits.trim().parse().map_err(|_| wrong())?;
        number.checked_mul(unit).map(Self).ok_or_else(wrong)
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fits = |unit: u64| self.0 >= unit && self.0.is_multiple_of(unit);
        match self.0 {
            bytes if fits(1 << 30) => write!(f, "{}GiB", bytes >> 30),
            bytes if fits(1 << 20) => write!(f, "{}MiB", bytes >> 20),
            bytes if fits(1 << 10) => write!(f, "{}KiB", bytes >> 10),
            bytes => write!(f, "{bytes}B"),
        }
    }
}

/// Deserializes a value from its text.
pub(super) fn text<'de, D: Deserializer<'de>, T: FromStr<Err: fmt::Display>>(
    deserializer: D,
) -> Result<T, D::Error> {
    deserializer.deserialize_any(Text)?.parse().map_err(de::Error::custom)
}

/// Deserializes a duration: `500ms`, `30s`, `5m`, `1h 30m`.
pub(super) fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    let text = deserializer.deserialize_any(Text)?;
    parse_duration(&text).map_err(de::Error::custom)
}

/// Deserializes a number, or `off`.
pub(super) fn number_or_off<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    or_off(deserializer, parse_number)
}

/// Deserializes a size, or `off`.
pub(super) fn size_or_off<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Size>, D::Error> {
    or_off(deserializer, |text| text.parse::<Size>().map_err(|error| error.to_string()))
}

/// Deserializes a duration, or `off`.
pub(super) fn duration_or_off<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Duration>, D::Error> {
    or_off(deserializer, parse_duration)
}

/// Reads `auto`, `off` or a size.
pub(super) fn auto_size_or_off<T>(
    text: &str,
    auto: T,
    of_size: impl FnOnce(Size) -> T,
    off: T,
) -> Result<T, String> {
    match text {
        "auto" => Ok(auto),
        "off" => Ok(off),
        size => size.parse().map(of_size).map_err(|error: SizeError| format!("{error}, or `auto`, or `off`")),
    }
}

fn or_off<'de, D: Deserializer<'de>, T>(
    deserializer: D,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<Option<T>, D::Error> {
    match deserializer.deserialize_any(Text)?.as_str() {
        "off" => Ok(None),
        text => parse(text).map(Some).map_err(|error| de::Error::custom(format!("{error}, or `off`"))),
    }
}

/// Deserializes a list: a TOML array, or a text with commas.
pub(super) fn list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    deserializer.deserialize_any(List)
}

/// Parses a duration. Actor attributes use the same parser, so settings and attributes accept the same units.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let wrong =
        |error| format!("`{text}` is not a duration ({error}): write it as `500ms`, `30s`, `5m` or `7d`");
    check_sum(text.trim()).and_then(|()| humantime::parse_duration(text.trim())).map_err(wrong)
}

/// Checks that the sum of a duration's parts, such as `1h` and `30m`, does not overflow. `humantime` 2.4 panics
/// if it is exactly 2^64 seconds. A single part never causes that panic.
fn check_sum(text: &str) -> Result<(), DurationError> {
    let (mut sum, mut start) = (Duration::ZERO, 0);
    while start < text.len() {
        let unit = text[start..].find(char::is_alphabetic).map_or(text.len(), |at| start + at);
        let end =
            text[unit..].find(|letter: char| letter.is_ascii_digit()).map_or(text.len(), |at| unit + at);
        let part = humantime::parse_duration(&text[start..end]).map_err(|error| match error {
            DurationError::InvalidCharacter(at) => DurationError::InvalidCharacter(start + at),
            DurationError::NumberExpected(at) => DurationError::NumberExpected(start + at),
            other => other,
        })?;
        sum = sum.checked_add(part).ok_or(DurationError::NumberOverflow)?;
        start = end;
    }
    Ok(())
}

pub(super) fn parse_number(text: &str) -> Result<u64, String> {
    text.parse::<u64>().map_err(|error| format!("`{text}` is not a number ({error})"))
}

fn split_list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

struct Text;

impl Visitor<'_> for Text {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string or a number")
    }

    fn visit_str<E>(self, text: &str) -> Result<String, E> {
        Ok(text.to_owned())
    }

    fn visit_bool<E>(self, value: bool) -> Result<String, E> {
        Ok(value.to_string())
    }

    fn visit_u64<E>(self, number: u64) -> Result<String, E> {
        Ok(number.to_string())
    }

    fn visit_i64<E>(self, number: i64) -> Result<String, E> {
        Ok(number.to_string())
    }

    fn visit_f64<E>(self, number: f64) -> Result<String, E> {
        Ok(number.to_string())
    }
}

struct List;

impl<'de> Visitor<'de> for List {
    type Value = Vec<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of strings, or a string with commas")
    }

    fn visit_str<E>(self, text: &str) -> Result<Vec<String>, E> {
        Ok(split_list(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<String>, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element::<String>()? {
            list.push(item);
        }
        Ok(list)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn sizes_in_human_form() {
        for (text, bytes) in [
            ("0", 0),
            ("4096", 4096),
            ("64MiB", 64 << 20),
            ("2 GiB", 2 << 30),
            ("1gb", 1_000_000_000),
            ("7B", 7),
        ] {
            assert_eq!(text.parse(), Ok(Size(bytes)), "{text}");
        }
        for text in ["", "MiB", "-1", "1.5GiB", "99999999999999TiB", "12 apples"] {
            assert!(text.parse::<Size>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_duration_needs_a_unit() {
        assert_eq!(parse_duration(" 1m 30s "), Ok(Duration::from_secs(90)));
        assert_eq!(parse_duration("1w 2d"), Ok(Duration::from_secs(9 * 24 * 60 * 60)));
        assert!(parse_duration("30").unwrap_err().contains("write it as"));
    }

    #[test]
    fn a_duration_that_overflows_is_an_error() {
        for text in ["18446744073709551615s 1000ms", "500ms18446744073709551615.5s"] {
            assert!(parse_duration(text).unwrap_err().contains("too large"), "{text}");
        }
        assert_eq!(parse_duration("18446744073709551615s 999999999ns"), Ok(Duration::MAX));
        assert!(parse_duration("1h 30m!").unwrap_err().contains("invalid character at 6"));
    }

    proptest! {
        #[test]
        fn a_size_reads_what_it_writes(bytes in any::<u64>(), shift in 0_u32..40) {
            let size = Size(bytes >> shift << shift);
            prop_assert_eq!(size.to_string().parse(), Ok(size));
        }

        #[test]
        fn no_text_panics(text in ".{0,40}") {
            let _ = text.parse::<Size>();
            let _ = parse_duration(&text);
        }
    }
}
