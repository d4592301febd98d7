//! Secret settings, which are never printed: the token, and the secrets of the cluster, one on each line.

use std::fmt;
use std::str::FromStr;

use serde::de::{Deserializer, SeqAccess, Visitor};

/// Maximum size of a file with secrets. It is at least twice the size of all secrets that a node can have.
const SECRET_FILE_BYTES_MAX: u64 = 64 * 1024;

/// What is printed in the place of a secret text. It is long enough for a secret, so printed settings can be loaded again.
pub(crate) const REDACTED: &str = "<redacted: put it here>";

/// A secret text, which is never printed. The value is empty, the text itself, or `@FILE` for the content of
/// a file.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SecretString(String);

impl SecretString {
    /// Creates the secret from the text of a flag.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the text, or `None` if the setting names a file.
    pub(crate) fn inline(&self) -> Option<&str> {
        Some(self.0.as_str()).filter(|text| !text.starts_with('@'))
    }

    /// Whether the setting is empty.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the text of the setting, or the content of the file that it names. Removes trailing line
    /// breaks. Returns `None` if the setting is empty.
    ///
    /// # Errors
    /// If the file cannot be read, is empty, is too large, or is not a regular file.
    pub fn reveal(&self) -> std::io::Result<Option<String>> {
        let Some(path) = self.0.strip_prefix('@') else {
            return Ok(Some(self.0.clone()).filter(|text| !text.is_empty()));
        };
        let file = std::fs::metadata(path)?;
        // Reading a device or a pipe could block the node indefinitely.
        if !file.is_file() || file.len() > SECRET_FILE_BYTES_MAX {
            let problem = format!("it is not a regular file of at most {SECRET_FILE_BYTES_MAX} bytes");
            return Err(std::io::Error::other(problem));
        }
        let text = std::fs::read_to_string(path)?;
        match text.trim_end_matches(['\r', '\n']) {
            "" => Err(std::io::Error::other("the file is empty")),
            text => Ok(Some(text.to_owned())),
        }
    }

    /// Returns a printable form: the name of the file, or a placeholder for the secret text.
    pub(crate) fn redacted(&self) -> &str {
        match self.0.as_str() {
            "" => "",
            file if file.starts_with('@') => file,
            _ => REDACTED,
        }
    }
}

impl FromStr for SecretString {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self::new(text))
    }
}

impl fmt::Debug for SecretString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretString({})", self.redacted())
    }
}

/// Reads each line as a secret, or as the name of a file with secrets.
pub(crate) fn secret_lines(text: &str) -> Vec<SecretString> {
    lines(text).map(SecretString::new).collect()
}

/// The lines of a text that are not blank.
pub(crate) fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().map(str::trim).filter(|line| !line.is_empty())
}

/// Deserializes secrets: a TOML array, or a text with one secret on each line.
pub(super) fn list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<SecretString>, D::Error> {
    deserializer.deserialize_any(List)
}

struct List;

impl<'de> Visitor<'de> for List {
    type Value = Vec<SecretString>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string with one secret on each line, or a list of such strings")
    }

    fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
        Ok(secret_lines(text))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Self::Value, E> {
        Ok(secret_lines(&value.to_string()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Self::Value, E> {
        Ok(secret_lines(&number.to_string()))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Self::Value, E> {
        Ok(secret_lines(&number.to_string()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Self::Value, E> {
        Ok(secret_lines(&number.to_string()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let mut secrets = Vec::new();
        while let Some(item) = items.next_element::<String>()? {
            secrets.extend(secret_lines(&item));
        }
        Ok(secrets)
    }
}
