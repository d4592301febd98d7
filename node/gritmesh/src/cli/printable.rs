//! Escapes untrusted text for terminals. A name, a reason or an error must not move the cursor, change colours or
//! change the direction of text.

use std::fmt::Write;

/// Escapes a text of several lines.
pub(super) fn printable(text: &str) -> String {
    escaped(text, |c| is_control(c) && c != '\n')
}

/// Escapes a text for one line or one table cell.
pub(super) fn one_row(text: &str) -> String {
    escaped(text, is_control)
}

/// Escapes control characters in JSON text. The serializer has already escaped the line breaks inside values.
/// So the remaining line breaks are between values, and stay.
pub(super) fn printable_json(json: &str) -> String {
    let mut printed = String::with_capacity(json.len());
    for c in json.chars() {
        match is_control(c) && c != '\n' {
            // Every control character has a code of at most four hexadecimal digits.
            true => write!(printed, "\\u{:04x}", u32::from(c)).expect("writing to a string does not fail"),
            false => printed.push(c),
        }
    }
    printed
}

fn escaped(text: &str, is_bad: impl Fn(char) -> bool) -> String {
    let mut printed = String::with_capacity(text.len());
    for c in text.chars() {
        match is_bad(c) {
            true => printed.extend(c.escape_default()),
            false => printed.push(c),
        }
    }
    printed
}

/// Whether `c` is a control character, or a character that changes the layout of the text around it.
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        let bad = "a\u{1b}[31m\nb\u{9b}2J\u{202e}c\u{7f}é\t";
        assert_eq!(printable(bad), "a\\u{1b}[31m\nb\\u{9b}2J\\u{202e}c\\u{7f}é\\t");
        assert_eq!(one_row(bad), "a\\u{1b}[31m\\nb\\u{9b}2J\\u{202e}c\\u{7f}é\\t");
        let json = format!("{:#}", serde_json::json!({ "a": bad }));
        let printed = printable_json(&json);
        assert!(!printed.chars().any(|c| is_control(c) && c != '\n'), "{printed:?}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&printed).unwrap()["a"], bad);
    }
}
