//! Checks that limits are declared with `limits!`, so that simulated runs can lower them. The normal values
//! are so high that a simulated run would never reach them.
//!
//! A constant counts as a limit if its name contains one of `WORDS`, or if it is a duration. [`CONSTANTS`]
//! lists limits that are constants for a good reason.

use std::collections::BTreeSet;

use super::modules::{self, Part};
use super::source::{self, Source};
use super::{Finding, assert_excused};

mod constants;

use constants::{CONSTANTS, Constants};

/// The sources of the packages that the simulator runs.
const MACHINES: [&str; 9] = [
    "runtime/src/",
    "membership/src/",
    "sharding/src/",
    "store/src/",
    "deployment/src/",
    "actor/codec/src/",
    "actor/src/",
    "node/shard/src/",
    "node/core/src/",
];

/// Words in the names of limits, such as maximum amounts, frequencies and durations.
const WORDS: [&str; 12] = [
    "MAX", "MIN", "LIMIT", "CAPACITY", "WINDOW", "ONCE", "EVERY", "AFTER", "FOR", "PAUSE", "PERIOD",
    "PATIENCE",
];

#[test]
fn limits_of_machines_are_declared_as_limits() {
    let sources = source::all();
    let reached = modules::reached(&sources, &modules::crate_roots());
    let is_machine = |source: &&Source| {
        MACHINES.iter().any(|machine| source.path.starts_with(machine))
            && reached.get(&source.path) == Some(&Part::Product)
    };
    assert_excused("limits", &undeclared(sources.iter().filter(is_machine), CONSTANTS));
}

/// Finds limits that are constants but not in [`CONSTANTS`], and names in [`CONSTANTS`] that are not constant
/// limits.
fn undeclared<'a>(sources: impl Iterator<Item = &'a Source>, known: &[Constants]) -> Vec<Finding> {
    let mut unused: BTreeSet<(&str, &str)> = known.iter().flat_map(|group| group.names).copied().collect();
    let mut findings = Vec::new();
    for source in sources {
        for (line, name) in constants_of(source) {
            if !unused.remove(&(source.path.as_str(), name)) {
                let what =
                    format!("`{name}`: declare it with `limits!`, or add it to CONSTANTS with a reason");
                findings.push(Finding::new(&source.path, line, what));
            }
        }
    }
    let unused = unused.into_iter();
    findings.extend(unused.map(|(path, name)| {
        Finding::new(path, 0, format!("`{name}` is not a constant limit: remove it from CONSTANTS"))
    }));
    findings
}

/// Returns the constants of a file that are limits, with their lines. Ignores those of its tests.
fn constants_of(source: &Source) -> Vec<(usize, &str)> {
    let tests = source.text.find("#[cfg(test)]\nmod tests {").unwrap_or(source.text.len());
    let is_parameter = |at: usize| source.code[..at].trim_end().ends_with(['<', ',']);
    let of_product = source.words("const").filter(|at| *at < tests && !is_parameter(*at));
    let limits = of_product.filter_map(|at| {
        let name = source.name_after(at + "const".len());
        let declaration = source.code[at..].split(['=', ';', '{']).next().unwrap_or_default();
        let (_, kind) = declaration.split_once(&format!("{name}:"))?;
        let is_limit = name.split('_').any(|word| WORDS.contains(&word)) || kind.contains("Duration");
        (is_limit && !kind.trim_start().starts_with("Self")).then(|| (source.line_of(at), name))
    });
    limits.collect()
}

#[test]
fn limits_that_are_constants_are_found() {
    let sample = "const WAITING_MAX: usize = 3;\npub(crate) const QUIET: Duration = x;\n    const RETRY: (Duration, \
                  Duration) = y;\npub const LOOK_PAUSE: u64 = 1;";
    let source = Source::new("actor/src/a.rs", sample);
    let lines: Vec<usize> =
        undeclared([&source].into_iter(), &[]).iter().map(|finding| finding.line).collect();
    assert_eq!(lines, [1, 2, 3, 4]);
}

#[test]
fn other_constants_functions_declared_limits_and_tests_pass() {
    let sample = "const WORDS: usize = 3; pub const fn wait_max(a: Duration) {} const MAX: Self = Self(1);\n\
                  const FORMAT: u8 = 1; const MAXIMAL: u8 = 2; fn f<const N: usize>(x: [Duration; N]) {}\n\
                  limits! { struct A in \"a\" { waiting_max: usize = 3, small [\"1\"]; } }\n\
                  #[cfg(test)]\nmod tests { const WAITING_MAX: usize = 3; }";
    let source = Source::new("actor/src/a.rs", sample);
    assert_eq!(undeclared([&source].into_iter(), &[]), []);
}

#[test]
fn a_constant_with_a_reason_passes_and_a_reason_without_one_is_found() {
    let source = Source::new("actor/src/a.rs", "const WAITING_MAX: usize = 3;");
    let group = |names: &'static [(&str, &str)]| [Constants { reason: "because", names }];
    let known = group(&[("actor/src/a.rs", "WAITING_MAX")]);
    assert_eq!(undeclared([&source].into_iter(), &known), []);
    let gone = group(&[("actor/src/a.rs", "WAITING_MAX"), ("actor/src/a.rs", "GONE_MAX")]);
    assert_eq!(undeclared([&source].into_iter(), &gone).len(), 1);
    let elsewhere = group(&[("actor/src/b.rs", "WAITING_MAX")]);
    assert_eq!(undeclared([&source].into_iter(), &elsewhere).len(), 2);
}

#[test]
fn every_group_of_constants_has_a_reason() {
    for group in CONSTANTS {
        assert!(group.reason.len() > 20 && !group.names.is_empty(), "{group:?}");
    }
}
