//! Finds the words that `words.txt` bans. The finding says what to write instead.
//!
//! Names of planted bugs and names on the wire cannot change, so they may contain banned words. Therefore,
//! outside of code, `a_name_like_this` counts as one word.

use std::collections::BTreeMap;

use super::source::Source;
use super::{Finding, assert_excused};
use crate::tree::{self, TextFile};

const LIST: &str = include_str!("words.txt");

/// The banned words, each with what to write instead.
#[derive(Debug, Default)]
struct Banned<'a> {
    /// Names of types and functions. They are banned only in exactly this spelling.
    names: BTreeMap<&'a str, &'a str>,
    /// All other words and phrases, in lower case. Each is a list of words.
    phrases: Vec<(Vec<&'a str>, &'a str)>,
}

impl<'a> Banned<'a> {
    /// Reads lines of the form `old -> new`. Empty lines and lines that begin with `#` are comments.
    fn read(list: &'a str) -> Self {
        let mut banned = Self::default();
        for line in list.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let (old, new) =
                line.split_once(" -> ").unwrap_or_else(|| panic!("`{line}`: write `old -> new`"));
            if old.contains(|c: char| c.is_uppercase() || c == '_') {
                banned.names.insert(old, new);
            } else {
                banned.phrases.push((words(old).collect(), new));
            }
        }
        banned
    }
}

#[test]
fn no_word_is_banned() {
    let banned = Banned::read(LIST);
    let files = tree::files(|name| [".rs", ".md", ".toml"].iter().any(|end| name.ends_with(end)));
    assert_excused("words", &files.iter().flat_map(|file| banned_words(file, &banned)).collect::<Vec<_>>());
}

fn banned_words(file: &TextFile, banned: &Banned<'_>) -> Vec<Finding> {
    let (code, prose) = if file.path.ends_with(".rs") {
        let source = Source::new(&file.path, &file.text);
        let prose = with_split_names(&source);
        (source.code, prose)
    } else {
        (String::new(), file.text.clone())
    };
    let found = old_names(&file.text, &code, &banned.names).into_iter();
    let found = found.chain(old_phrases(&prose.to_ascii_lowercase(), &banned.phrases));
    found.map(|(line, what)| Finding::new(&file.path, line, what)).collect()
}

/// Returns the text of a Rust file with each `_` in its code replaced by a space. Names in literals and
/// comments stay whole.
fn with_split_names(source: &Source) -> String {
    let bytes = source.text.bytes().zip(source.code.bytes());
    let bytes = bytes.map(|(text, code)| if code == b'_' { b' ' } else { text }).collect();
    String::from_utf8(bytes).expect("only `_` was replaced")
}

/// Finds old names in the code, and in code spans in comments and documents.
fn old_names(text: &str, code: &str, names: &BTreeMap<&str, &str>) -> Vec<(usize, String)> {
    let spans = text.lines().enumerate().flat_map(|(index, line)| {
        let spans = line.split('`').skip(1).step_by(2);
        spans.map(move |span| (index, span))
    });
    let mut found = Vec::new();
    for (index, part) in code.lines().enumerate().chain(spans) {
        for name in words(part) {
            if let Some(new) = names.get(name) {
                found.push((index + 1, report(name, new)));
            }
        }
    }
    found
}

/// Finds phrases in a text in lower case, even if a phrase begins on one line and ends on the next.
fn old_phrases(text: &str, phrases: &[(Vec<&str>, &str)]) -> Vec<(usize, String)> {
    let lines = text.lines().enumerate();
    let all: Vec<(usize, &str)> =
        lines.flat_map(|(index, line)| words(line).map(move |word| (index + 1, word))).collect();
    let mut found = Vec::new();
    for (phrase, new) in phrases {
        for part in all.windows(phrase.len()) {
            if part.iter().zip(phrase).all(|((_, word), old)| word == old) {
                found.push((part[0].0, report(&phrase.join(" "), new)));
            }
        }
    }
    found
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

fn report(old: &str, new: &str) -> String {
    format!("`{old}`: write instead: {new}")
}

/// Checks a sample against a short list of banned words. Returns the lines with findings.
fn found_lines(path: &str, text: &str) -> Vec<usize> {
    let banned =
        Banned::read("# why\n\nforsooth -> indeed\nin good-faith -> honestly\nOldThing -> NewThing\n");
    let file = TextFile { path: path.to_owned(), text: text.to_owned() };
    let mut lines: Vec<_> = banned_words(&file, &banned).iter().map(|finding| finding.line).collect();
    lines.sort_unstable();
    lines
}

#[test]
fn banned_words_are_found_in_comments_texts_and_names() {
    let text = "// Forsooth.\nlet a = \"forsooth\";\nfn is_forsooth() {}\n/// Made in\n/// good faith.\n\
                fn in_good_faith() {}\n";
    assert_eq!(found_lines("a.rs", text), [1, 2, 3, 4, 6]);
    assert_eq!(found_lines("a.md", "# A\n\n**Forsooth**, in good-faith.\n"), [3, 3]);
    assert_eq!(found_lines("a.toml", "# forsooth\n"), [1]);
}

#[test]
fn old_names_are_found_in_code_and_between_backticks() {
    let text =
        "use a::OldThing;\n/// An [`OldThing`].\n// OldThing\nlet a = \"OldThing\";\nstruct OldThings;\n";
    assert_eq!(found_lines("a.rs", text), [1, 2]);
    assert_eq!(found_lines("a.md", "The `OldThing::new` of OldThing, `oldthing`.\n"), [1]);
}

#[test]
fn names_outside_of_code_stay_whole() {
    let text = "let code = \"is_forsooth\"; // `was_forsooth`\n";
    assert!(found_lines("a.rs", text).is_empty());
    assert!(found_lines("bugs.toml", "name = \"commits_forsooth\"\n").is_empty());
    assert!(found_lines("a.md", "| `commits_forsooth` | forsoothly |\n").is_empty());
}

#[test]
#[should_panic(expected = "write `old -> new`")]
fn a_line_without_a_replacement_is_refused() {
    drop(Banned::read("forsooth\n"));
}
