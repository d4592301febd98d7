//! Rewrites encoded arguments without knowing their types: to compare them, or to make them small.

use std::borrow::Cow;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::value::{DEPTH_MAX, decode, encode};

/// The maximum number of bytes that [`abridged`] keeps of a text or of binary data.
const KEPT_BYTES: u8 = 64;

/// [`abridged`] shortens a list or map only if it has more parts than this. A smaller list or map may be a tuple or a
/// struct, which needs all its parts.
const FIXED_PARTS: usize = 64;

/// The number of parts to which [`abridged`] shortens a long list or map.
const KEPT_PARTS: usize = 4;

/// The same value with the entries of all maps and structs sorted by key. Two callers that send the same arguments
/// get the same bytes, whatever the order of their hash maps or fields. Returns malformed bytes unchanged.
pub fn canonical(bytes: &[u8]) -> Cow<'_, [u8]> {
    let may_have_map = bytes.iter().any(|byte| matches!(byte, 0x80..=0x8f | 0xde | 0xdf));
    let sorted = may_have_map.then(|| rewrite_whole(bytes, Rewrite::Sort)).flatten();
    sorted.map_or(Cow::Borrowed(bytes), Cow::Owned)
}

/// Shortens the long texts, lists and maps in a value to their beginning. The value keeps its shape, so most
/// types that can decode the original can also decode the result. `None` if the bytes are malformed.
pub fn abridged(bytes: &[u8]) -> Option<Vec<u8>> {
    rewrite_whole(bytes, Rewrite::Abridge)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Rewrite {
    Sort,
    Abridge,
}

fn rewrite_whole(mut bytes: &[u8], how: Rewrite) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    rewrite(&mut bytes, how, DEPTH_MAX, &mut out)?;
    bytes.is_empty().then_some(out)
}

/// Takes one value from `rest`, and appends its new form to `out`.
fn rewrite(rest: &mut &[u8], how: Rewrite, depth_left: usize, out: &mut Vec<u8>) -> Option<()> {
    let Some((is_map, count, parts)) = container(rest) else { return rewrite_scalar(rest, how, out) };
    let depth_left = depth_left.checked_sub(1)?;
    let kept = if how == Rewrite::Abridge && count > FIXED_PARTS { KEPT_PARTS } else { count };
    match kept < count {
        true => out.push(if is_map { 0x80 } else { 0x90 } | KEPT_PARTS as u8),
        false => out.extend_from_slice(&rest[..rest.len() - parts.len()]),
    }
    *rest = parts;
    let (start, mut entries) = (out.len(), Vec::new());
    for index in 0..count {
        let begin = out.len();
        rewrite(rest, how, depth_left, out)?;
        if is_map {
            let key_end = out.len();
            rewrite(rest, how, depth_left, out)?;
            if how == Rewrite::Sort {
                // String keys sort by their content, as in a JSON object, and not by their length prefix.
                let text = decode::<String>(&out[begin..key_end]).ok();
                entries.push((text, out[begin..].to_vec()));
            }
        }
        if index >= kept {
            out.truncate(begin);
        }
    }
    if !entries.is_empty() {
        entries.sort_unstable();
        out.truncate(start);
        entries.iter().for_each(|(_, entry)| out.extend_from_slice(entry));
    }
    Some(())
}

/// Whether the value is a map, the number of its elements or entries, and the bytes after its header. `None` if it is
/// neither a list nor a map.
fn container(bytes: &[u8]) -> Option<(bool, usize, &[u8])> {
    Some(match bytes {
        [first @ 0x80..=0x9f, rest @ ..] => (*first < 0x90, usize::from(first & 0x0f), rest),
        [first @ (0xdc | 0xde), high, low, rest @ ..] => {
            (*first == 0xde, usize::from(u16::from_be_bytes([*high, *low])), rest)
        }
        [first @ (0xdd | 0xdf), rest @ ..] => {
            let (count, rest) = rest.split_first_chunk()?;
            (*first == 0xdf, u32::from_be_bytes(*count) as usize, rest)
        }
        _ => return None,
    })
}

fn rewrite_scalar(rest: &mut &[u8], how: Rewrite, out: &mut Vec<u8>) -> Option<()> {
    let mut reader = rmp_serde::Deserializer::new(*rest);
    IgnoredAny::deserialize(&mut reader).ok()?;
    let (value, after) = rest.split_at(rest.len() - reader.get_ref().len());
    *rest = after;
    let kept = usize::from(KEPT_BYTES);
    // `value` includes a MessagePack header of at most 5 bytes, so this length means more than `kept` bytes of content.
    let is_cut = how == Rewrite::Abridge && value.len() > kept + 5;
    match value[0] {
        0xd9..=0xdb if is_cut => {
            let text = decode::<String>(value).ok()?;
            out.extend(encode(&text[..text.floor_char_boundary(kept)]).ok()?);
        }
        0xc4..=0xc6 if is_cut => {
            let header = 1 + (1 << (value[0] - 0xc4));
            out.extend([0xc4, KEPT_BYTES].iter().chain(&value[header..header + kept]));
        }
        _ => out.extend_from_slice(value),
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde::Serialize;
    use serde_json::{Value, json};

    use super::*;

    #[derive(Serialize)]
    struct Line {
        pieces: u32,
        item: &'static str,
        additions: Vec<Self>,
    }

    #[test]
    fn a_struct_and_its_json_have_one_canonical_form() {
        let inner = Line { pieces: 130, item: "milk", additions: Vec::new() };
        let from_rust = encode(&(Line { pieces: 2, item: "tea", additions: vec![inner] }, 5)).unwrap();
        let inner = json!({ "additions": [], "item": "milk", "pieces": 130 });
        let from_json = encode(&json!([{ "additions": [inner], "item": "tea", "pieces": 2 }, 5])).unwrap();
        assert_ne!(from_rust, from_json);
        assert_eq!((&*canonical(&from_rust), &*canonical(&from_json)), (&from_json[..], &from_json[..]));
    }

    #[test]
    fn maps_are_sorted_by_any_key_and_lists_keep_their_order() {
        assert_eq!(*canonical(&[0x82, 2, 7, 1, 8]), [0x82, 1, 8, 2, 7]);
        assert_eq!(*canonical(&[0x93, 2, 1, 0x80]), [0x93, 2, 1, 0x80]);
    }

    #[test]
    fn long_texts_lists_and_maps_keep_their_beginning() {
        let map: serde_json::Map<String, Value> = (100..300).map(|key| (key.to_string(), json!(1))).collect();
        let long = json!([{ "note": "ä".repeat(9_000), "counts": vec![7; 9_000] }, map, vec![1; 32], "EUR"]);
        let short: Value = decode(&abridged(&encode(&long).unwrap()).unwrap()).unwrap();
        let map = json!({ "100": 1, "101": 1, "102": 1, "103": 1 });
        assert_eq!(short, json!([{ "note": "ä".repeat(32), "counts": vec![7; 4] }, map, vec![1; 32], "EUR"]));
        let binary = [&[0xc5, 1, 0][..], &[9; 256]].concat();
        assert_eq!(abridged(&binary), Some([&[0xc4, 64][..], &[9; 64]].concat()));
    }

    #[test]
    fn deep_or_incomplete_values_are_refused() {
        assert_eq!(abridged(&[0x91; 100_000]), None);
        assert_eq!(abridged(&[0xdd, 0xff, 0xff, 0xff, 0xff, 1]), None);
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            let sorted = canonical(&bytes);
            prop_assert_eq!(sorted.len(), bytes.len());
            prop_assert_eq!(canonical(&sorted), sorted.clone());
            prop_assert!(abridged(&bytes).is_none_or(|short| short.len() <= bytes.len()));
        }
    }
}
