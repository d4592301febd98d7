//! Draws the functions in which a blind trial plants its bugs.
//!
//! **Problem.** People who choose freely plant their bugs in the same few lines, so the trial flatters the simulator.
//!
//! **Design.** Every line of the code that the simulator runs is one ticket of its function. The number of the trial
//! shuffles the tickets, and the first functions are drawn.

use std::collections::BTreeSet;
use std::{fmt, fs};

use anyhow::{Context, Result};
use gritmesh_runtime::Seed;
use syn::spanned::Spanned;
use syn::{Attribute, Block, ImplItem, Item, Signature};

use crate::bug::root;
use crate::copy::tracked;
use crate::rules::is_for_tests;
use crate::sample::{self, is_source_in};

/// The folders that the simulator runs, besides [those of generated changes](sample::FOLDERS).
const FOLDERS: [&str; 3] = ["actor/", "deployment/", "node/core/"];

/// A function that can take a bug.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Function {
    file: String,
    first_line: usize,
    lines: usize,
    name: String,
}

impl fmt::Display for Function {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{} {}", self.file, self.first_line, self.name)
    }
}

/// Draws up to `count` different functions for a trial, sorted by their places.
///
/// # Errors
/// If a file cannot be read, or is not valid Rust.
pub(crate) fn draw(trial: u64, count: usize) -> Result<Vec<Function>> {
    let folders = [&sample::FOLDERS[..], &FOLDERS].concat();
    let mut all = Vec::new();
    for file in tracked()?.iter().filter(|file| is_source_in(file, &folders)) {
        all.extend(functions(file, &fs::read_to_string(root().join(file))?)?);
    }
    all.sort();
    Ok(draw_from(all, trial, count))
}

fn draw_from(all: Vec<Function>, trial: u64, count: usize) -> Vec<Function> {
    let mut tickets: Vec<usize> = all.iter().enumerate().flat_map(|(at, of)| vec![at; of.lines]).collect();
    Seed::from_number(trial).rng().shuffle(&mut tickets);
    let mut seen = BTreeSet::new();
    let drawn: BTreeSet<usize> = tickets.into_iter().filter(|at| seen.insert(*at)).take(count).collect();
    all.into_iter().enumerate().filter_map(|(at, function)| drawn.contains(&at).then_some(function)).collect()
}

/// The functions and methods of a file, without those of tests. A `const fn` cannot read the switch of a bug.
fn functions(file: &str, text: &str) -> Result<Vec<Function>> {
    let mut found = Vec::new();
    let mut add = |attributes: &[Attribute], signature: &Signature, block: &Block| {
        if !is_for_tests(attributes) && signature.constness.is_none() {
            let first_line = signature.span().start().line;
            let lines = 1 + block.span().end().line - first_line;
            found.push(Function {
                file: file.to_owned(),
                first_line,
                lines,
                name: signature.ident.to_string(),
            });
        }
    };
    for item in syn::parse_file(text).with_context(|| file.to_owned())?.items {
        match item {
            Item::Fn(function) => add(&function.attrs, &function.sig, &function.block),
            Item::Impl(methods) if !is_for_tests(&methods.attrs) => {
                for member in methods.items {
                    if let ImplItem::Fn(method) = member {
                        add(&method.attrs, &method.sig, &method.block);
                    }
                }
            }
            _ => {}
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "fn short() {}\nconst fn fixed() {}\n#[cfg(test)]\nfn check() {}\n\
        impl A {\n/// Long.\nfn long() {\n\n\n\n\n\n\n\n}\n}\n#[cfg(test)]\nmod tests { fn inner() {} }";

    fn drawn(trial: u64, count: usize) -> Vec<String> {
        draw_from(functions("a.rs", TEXT).unwrap(), trial, count).iter().map(Function::to_string).collect()
    }

    #[test]
    fn each_function_that_can_take_a_bug_is_drawn_once() {
        assert_eq!(drawn(1, 10), ["a.rs:1 short", "a.rs:7 long"]);
    }

    #[test]
    fn a_function_is_drawn_in_proportion_to_its_lines() {
        let short = (0..1_000).filter(|trial| drawn(*trial, 1) == ["a.rs:1 short"]).count();
        assert!((70..130).contains(&short), "{short}");
    }
}
