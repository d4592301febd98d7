//! Parses the options in the parentheses of the attribute.

use std::ops::RangeInclusive;

use proc_macro2::{Ident, TokenStream};
use syn::meta::ParseNestedMeta;
use syn::parse::Parser;
use syn::punctuated::Punctuated;
use syn::{Error, Expr, LitInt, Result, Token, Type, parenthesized};

/// Default number of seeds for each test. It is large enough to cover most faults, and small enough for a test to end
/// within a few seconds.
const SEEDS: u64 = 20;

/// Default number of nodes.
const NODES: u16 = 3;

/// Default duration of the faults in virtual seconds. Half of the seeds of `gritmesh sim` have the same duration.
const SECONDS: u64 = 20;

/// Default limit on how long a test keeps calling beyond the duration of the faults, in virtual seconds. A cluster
/// recovers within a minute, so a call that still fails after an hour fails forever.
const PATIENCE: u64 = 60 * 60;

/// Classes of faults that tests of actors cannot select, because these faults test only the nodes.
const OF_NODES: [&str; 16] = [
    "flipped_bits",
    "lies",
    "names",
    "aims",
    "replaced_disks",
    "rotting_disks",
    "deletions",
    "deployments",
    "resets",
    "bursts",
    "inventories",
    "guests",
    "errands",
    "swapped_disks",
    "unreadable_messages",
    "founded_first",
];

pub(crate) struct Options {
    pub(crate) actors: Vec<Type>,
    pub(crate) registry: Option<Expr>,
    /// The registry of the next build.
    pub(crate) update: Option<Expr>,
    pub(crate) seeds: u64,
    pub(crate) nodes: u16,
    pub(crate) seconds: u64,
    pub(crate) patience: u64,
    /// The fields of `Classes` that are set to `true`. `None` if the seed chooses the classes.
    pub(crate) faults: Option<Vec<Ident>>,
    /// Whether the nodes store large objects.
    pub(crate) large_objects: bool,
}

impl Options {
    pub(crate) fn read(tokens: TokenStream) -> Result<Self> {
        let mut options = Self {
            actors: Vec::new(),
            registry: None,
            update: None,
            seeds: SEEDS,
            nodes: NODES,
            seconds: SECONDS,
            patience: PATIENCE,
            faults: None,
            large_objects: false,
        };
        let mut given: Vec<String> = Vec::new();
        let parser = syn::meta::parser(|meta| {
            let name = meta.path.get_ident().map(Ident::to_string).unwrap_or_default();
            if given.contains(&name) {
                return Err(meta.error("this option is given twice"));
            }
            options.set(&name, &meta)?;
            given.push(name);
            Ok(())
        });
        parser.parse2(tokens)?;
        Ok(options)
    }

    fn set(&mut self, name: &str, meta: &ParseNestedMeta<'_>) -> Result<()> {
        match name {
            "actors" => self.actors = list(meta)?,
            "registry" => self.registry = Some(meta.value()?.parse()?),
            "update" => self.update = Some(meta.value()?.parse()?),
            "seeds" => self.seeds = number(meta, 1..=u64::from(u32::MAX))?,
            "nodes" => self.nodes = number(meta, 1..=64)? as u16,
            "seconds" => self.seconds = number(meta, 1..=24 * 60 * 60)?,
            "patience" => self.patience = number(meta, 1..=u64::from(u32::MAX))?,
            "faults" => self.faults = Some(classes(list(meta)?)?),
            "large_objects" => self.large_objects = true,
            _ => {
                let known = "unknown option: `#[gritmesh_sim::test]` has `actors(..)`, `registry`, `update`, `seeds`, `nodes`, \
                             `seconds`, `patience`, `faults(..)` and `large_objects`";
                return Err(meta.error(known));
            }
        }
        Ok(())
    }
}

fn list<T: syn::parse::Parse>(meta: &ParseNestedMeta<'_>) -> Result<Vec<T>> {
    let content;
    parenthesized!(content in meta.input);
    Ok(Punctuated::<T, Token![,]>::parse_terminated(&content)?.into_iter().collect())
}

fn number(meta: &ParseNestedMeta<'_>, range: RangeInclusive<u64>) -> Result<u64> {
    let literal: LitInt = meta.value()?.parse()?;
    let value = literal.base10_parse()?;
    match range.contains(&value) {
        true => Ok(value),
        false => {
            let reason = format!("this must be a number from {} to {}", range.start(), range.end());
            Err(Error::new(literal.span(), reason))
        }
    }
}

/// Checks the arguments of `faults(..)`, and returns the classes of faults that they activate. `none`
/// activates no class and must be the only argument.
fn classes(names: Vec<Ident>) -> Result<Vec<Ident>> {
    if let Some(name) = names.iter().find(|name| OF_NODES.iter().any(|of_nodes| *name == of_nodes)) {
        let reason = "this fault tests only the nodes, not their actors: use `gritmesh sim` for it";
        return Err(Error::new(name.span(), reason));
    }
    if let Some(name) = names.iter().find(|name| *name == "updates") {
        return Err(Error::new(name.span(), "an update needs the next build: write `update = next_types()`"));
    }
    match &names[..] {
        [] => Err(Error::new(proc_macro2::Span::call_site(), "`faults()` is empty: write `faults(none)`")),
        [only] if only == "none" => Ok(Vec::new()),
        _ => match names.iter().find(|name| *name == "none") {
            Some(none) => Err(Error::new(none.span(), "`none` cannot be combined with other classes")),
            None => Ok(names),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Options> {
        Options::read(text.parse().unwrap())
    }

    #[test]
    fn options_are_read_and_have_defaults() {
        let options = read("actors(Hall, shop::Till), seeds = 7, nodes = 5, faults(crashes)").unwrap();
        assert_eq!((options.actors.len(), options.seeds, options.nodes, options.seconds), (2, 7, 5, SECONDS));
        assert_eq!(options.faults.unwrap(), ["crashes"]);
        assert!(read("").unwrap().faults.is_none() && !read("").unwrap().large_objects);
        assert!(read("large_objects, seeds = 7").unwrap().large_objects);
        assert_eq!((options.patience, read("patience = 9").unwrap().patience), (PATIENCE, 9));
        assert_eq!(read("faults(none)").unwrap().faults, Some(vec![]));
    }

    #[test]
    fn mistakes_are_named() {
        let mistakes = [
            ("seed = 7", "unknown option"),
            ("seeds = 0", "from 1 to"),
            ("nodes = 65", "from 1 to 64"),
            ("seeds = 1, seeds = 2", "twice"),
            ("large_objects = 7", "expected"),
            ("faults()", "faults(none)"),
            ("faults(crashes, lies)", "gritmesh sim"),
            ("faults(updates)", "update = "),
            ("faults(none, crashes)", "cannot be combined"),
        ];
        for (text, reason) in mistakes {
            let error = read(text).err().unwrap().to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
