//! Finds public types of different packages with the same name. Someone who reads two neighbouring packages
//! would confuse such types.
//!
//! A type that other packages only re-export is declared once, so it passes. The lint `unreachable_pub`
//! ensures that other packages can use every type that is `pub`.

use std::collections::BTreeMap;

use super::modules::{self, Part};
use super::source::{self, Source};
use super::types::{end_of_product, package};
use super::{Finding, assert_excused};

/// Folders of packages that may reuse type names, because people read them in isolation. An example
/// application names its types after its own subject. The guest library has the same types as the library for
/// native applications, so that both compile the same actors.
const READ_ALONE: [&str; 3] = ["examples/", "wasm/guest/", "wasm/fixtures/"];

#[test]
fn public_types_have_unique_names() {
    let sources = source::all();
    let reached = modules::reached(&sources, &modules::crate_roots());
    let is_product = |source: &&Source| {
        let is_read_alone = READ_ALONE.iter().any(|folder| source.path.starts_with(folder));
        reached.get(&source.path) == Some(&Part::Product) && !is_read_alone
    };
    assert_excused("public_types", &repeated(sources.iter().filter(is_product)));
}

fn repeated<'a>(sources: impl Iterator<Item = &'a Source>) -> Vec<Finding> {
    // For each name, the packages with such a type, and one file of each package that declares it.
    let mut declared: BTreeMap<&str, BTreeMap<&str, &str>> = BTreeMap::new();
    for source in sources {
        for name in public_types(source) {
            declared.entry(name).or_default().insert(package(&source.path), &source.path);
        }
    }
    let repeated = declared.into_iter().filter(|(_, packages)| packages.len() > 1);
    let finding = |(name, packages): (&str, BTreeMap<&str, &str>)| {
        let files = packages.into_values().collect::<Vec<_>>().join(", ");
        Finding::new(name, 0, format!("rename one of the public types with this name: {files}"))
    };
    repeated.map(finding).collect()
}

/// Returns the names of the public types that a file declares outside of its tests.
fn public_types(source: &Source) -> Vec<&str> {
    let end = end_of_product(source);
    let is_public =
        |at: &usize| *at < end && source.code[..*at].split_whitespace().next_back() == Some("pub");
    let mut names = Vec::new();
    for keyword in ["struct", "enum", "union", "trait", "type"] {
        let declared = source.words(keyword).filter(is_public);
        names.extend(declared.map(|at| source.name_after(at + keyword.len())));
    }
    // In a macro, `pub struct $name` yields an empty name.
    names.retain(|name| !name.is_empty());
    names
}

fn found(files: &[(&str, &str)]) -> Vec<String> {
    let sources: Vec<Source> = files.iter().map(|(path, text)| Source::new(path, text)).collect();
    repeated(sources.iter()).into_iter().map(|finding| finding.place).collect()
}

#[test]
fn public_types_of_two_packages_with_one_name_are_found() {
    let first = "pub struct Blob;\npub enum Kind {}\npub trait Read {}\npub type Id = u8;";
    let second =
        "#[derive(Debug)]\npub struct Blob<T>(T);\npub struct Kind;\npub type Read = u8;\npub struct Id;";
    assert_eq!(found(&[("a/src/lib.rs", first), ("b/c/src/d.rs", second)]), ["Blob", "Id", "Kind", "Read"]);
}

#[test]
fn other_types_with_one_name_pass() {
    let public = "pub struct Blob;\npub struct Node;";
    let private = "struct Blob;\npub(crate) struct Node;\npub use a::{Blob, Node};\n// pub struct Blob;\n\
                   macro_rules! a { () => { pub struct $name; } }\n#[cfg(test)]\nmod tests {\n    pub struct Blob;\n}";
    let files = [
        ("a/src/lib.rs", public),
        ("a/src/b.rs", public),
        ("b/src/lib.rs", private),
        ("c/src/lib.rs", private),
    ];
    assert_eq!(found(&files), Vec::<String>::new());
}
