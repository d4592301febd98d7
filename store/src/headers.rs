//! Headers, which are name-value pairs of a blob or a message, and the validation of names.

use rkyv::with::InlineAsBox;
use rkyv::{Archive, Serialize};

use gritmesh_runtime::NAME_BYTES_MAX;

use crate::error::{ObjectError, at_most};

/// Name-value pairs, sorted by name. Each name occurs once.
pub type Headers = Vec<(String, String)>;

/// Limit of the total length of all names and values. Headers contain data for systems between sender and
/// receiver, such as a content type or a trace id. Longer data belongs in the content.
pub const HEADERS_BYTES_MAX: usize = 4 * 1024;

/// The encoded form of a header.
#[derive(Clone, Copy, Debug, Archive, Serialize)]
pub(crate) struct HeaderRecord<'a> {
    #[rkyv(with = InlineAsBox)]
    name: &'a str,
    #[rkyv(with = InlineAsBox)]
    text: &'a str,
}

/// Prepares headers for encoding.
pub(crate) fn records(headers: &Headers) -> Vec<HeaderRecord<'_>> {
    headers.iter().map(|(name, text)| HeaderRecord { name, text }).collect()
}

/// Approximate size of encoded headers, in bytes.
pub(crate) fn size_hint(headers: &Headers) -> usize {
    headers.iter().map(|(name, text)| name.len() + text.len() + size_of::<ArchivedHeaderRecord<'_>>()).sum()
}

/// The names and values of encoded headers.
pub(crate) fn pairs<'a>(
    archived: &'a [ArchivedHeaderRecord<'static>],
) -> impl Iterator<Item = (&'a str, &'a str)> + use<'a> {
    archived.iter().map(|header| (&*header.name, &*header.text))
}

/// Checks the order and size of headers.
pub(crate) fn check<'a>(headers: impl Iterator<Item = (&'a str, &'a str)>) -> Result<(), ObjectError> {
    let mut bytes = 0;
    let mut last: Option<&str> = None;
    for (name, text) in headers {
        bytes += name.len() + text.len();
        at_most("the headers", bytes as u64, HEADERS_BYTES_MAX as u64)?;
        check_name("a header's name", name)?;
        match last {
            Some(last) if last == name => return Err(ObjectError::Duplicate { what: "the headers" }),
            Some(last) if last > name => return Err(ObjectError::Unsorted { what: "the headers" }),
            _ => last = Some(name),
        }
    }
    Ok(())
}

/// Checks that a name is not empty and not too long.
pub(crate) fn check_name(what: &'static str, word: &str) -> Result<(), ObjectError> {
    if word.is_empty() {
        return Err(ObjectError::Invalid { what });
    }
    at_most(what, word.len() as u64, NAME_BYTES_MAX as u64)
}
