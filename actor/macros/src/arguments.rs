//! Parses the arguments of `#[actor]`, `#[handlers]` and `#[fields]`.

use std::panic::catch_unwind;
use std::time::Duration;

use humantime::DurationError;
use proc_macro2::TokenStream;
use syn::meta::ParseNestedMeta;
use syn::parse::Parser;
use syn::punctuated::Punctuated;
use syn::{Attribute, Error, LitInt, LitStr, Path, Result, Token, parenthesized, parse_quote};

/// Maximum length of a type name in bytes, as in addresses.
const NAME_BYTES_MAX: usize = 255;

pub(crate) struct ActorArguments {
    pub(crate) library: Path,
    pub(crate) volatile: bool,
    pub(crate) name: Option<String>,
    pub(crate) idle_after_s: Option<u64>,
    pub(crate) mailbox_capacity: Option<usize>,
    /// How much of its history an actor of the type keeps.
    pub(crate) history: Option<HistoryArguments>,
    /// Names of fields that older builds stored and that this build drops.
    pub(crate) removed: Vec<String>,
    /// The version that is written into each stored state.
    pub(crate) version: Option<u32>,
    /// The oldest version that can read states of this version.
    pub(crate) readable_from: Option<u32>,
}

/// The arguments of `history`. Without any of them, every step stays forever.
#[derive(Default)]
pub(crate) struct HistoryArguments {
    pub(crate) steps: Option<u64>,
    pub(crate) age_s: Option<u64>,
}

impl ActorArguments {
    /// Reads the arguments up to the first error. All arguments after the error keep their defaults.
    pub(crate) fn read(tokens: TokenStream) -> (Self, Option<Error>) {
        let mut read = Self {
            library: default_library(),
            volatile: false,
            name: None,
            idle_after_s: None,
            mailbox_capacity: None,
            history: None,
            removed: Vec::new(),
            version: None,
            readable_from: None,
        };
        let parser = syn::meta::parser(|meta| read.set(&meta));
        let error = parser.parse2(tokens).err();
        (read, error)
    }

    fn set(&mut self, meta: &ParseNestedMeta<'_>) -> Result<()> {
        if meta.path.is_ident("volatile") {
            return match std::mem::replace(&mut self.volatile, true) {
                false => Ok(()),
                true => Err(twice(meta)),
            };
        }
        if meta.path.is_ident("name") {
            return fill(&mut self.name, meta, |value: LitStr| type_name(&value));
        }
        if meta.path.is_ident("idle_after") {
            return fill(&mut self.idle_after_s, meta, |value: LitStr| seconds(&value));
        }
        if meta.path.is_ident("mailbox_capacity") {
            return fill(&mut self.mailbox_capacity, meta, |value: LitInt| capacity(&value));
        }
        if meta.path.is_ident("history") {
            return match self.history.replace(history(meta)?) {
                None => Ok(()),
                Some(_) => Err(twice(meta)),
            };
        }
        if meta.path.is_ident("removed") {
            let names;
            parenthesized!(names in meta.input);
            let names = Punctuated::<LitStr, Token![,]>::parse_terminated(&names)?;
            self.removed.extend(names.iter().map(LitStr::value));
            return Ok(());
        }
        if meta.path.is_ident("version") {
            return fill(&mut self.version, meta, |value: LitInt| version(&value));
        }
        if meta.path.is_ident("readable_from") {
            return fill(&mut self.readable_from, meta, |value: LitInt| version(&value));
        }
        if meta.path.is_ident("crate") {
            self.library = meta.value()?.parse()?;
            return Ok(());
        }
        Err(meta.error(
            "`#[actor]` accepts `volatile`, `name`, `idle_after`, `mailbox_capacity`, `history`, `removed`, `version`, \
             `readable_from` and `crate`",
        ))
    }
}

/// Reads the arguments of `#[handlers]`, whose only argument is `crate`, the path of the actor crate.
pub(crate) fn handlers_library(tokens: TokenStream) -> (Path, Option<Error>) {
    let mut library = default_library();
    let parser = syn::meta::parser(|meta| {
        if !meta.path.is_ident("crate") {
            return Err(meta.error("`#[handlers]` accepts only `crate`; options belong to `#[actor]`"));
        }
        library = meta.value()?.parse()?;
        Ok(())
    });
    let error = parser.parse2(tokens).err();
    (library, error)
}

/// Reads the path of the actor crate from `#[fields(crate = path)]`.
pub(crate) fn fields_library(attributes: &[Attribute]) -> Result<Path> {
    let mut library = default_library();
    for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("fields")) {
        attribute.parse_nested_meta(|meta| {
            if !meta.path.is_ident("crate") {
                return Err(meta.error("`#[fields]` accepts only `crate`"));
            }
            library = meta.value()?.parse()?;
            Ok(())
        })?;
    }
    Ok(library)
}

fn default_library() -> Path {
    parse_quote!(::gritmesh::actor)
}

/// Reads the value of an argument, which must not be given twice.
pub(crate) fn fill<L: syn::parse::Parse, T>(
    place: &mut Option<T>,
    meta: &ParseNestedMeta<'_>,
    read: impl FnOnce(L) -> Result<T>,
) -> Result<()> {
    let value = read(meta.value()?.parse()?)?;
    match place.replace(value) {
        None => Ok(()),
        Some(_) => Err(twice(meta)),
    }
}

/// Reads `history(steps = 100, days = 7)`, `history(age = "90m")` or `history(forever)`.
fn history(meta: &ParseNestedMeta<'_>) -> Result<HistoryArguments> {
    let (mut read, mut forever) = (HistoryArguments::default(), false);
    meta.parse_nested_meta(|inner| {
        if inner.path.is_ident("steps") {
            return fill(&mut read.steps, &inner, |value: LitInt| at_least_one(&value));
        }
        if inner.path.is_ident("days") {
            let age_s = |value: LitInt| at_least_one(&value).map(|days| days.saturating_mul(24 * 60 * 60));
            return fill(&mut read.age_s, &inner, age_s);
        }
        if inner.path.is_ident("age") {
            return fill(&mut read.age_s, &inner, |value: LitStr| match seconds(&value)? {
                0 => Err(Error::new(value.span(), "a step is kept for at least a second")),
                seconds => Ok(seconds),
            });
        }
        forever = inner.path.is_ident("forever");
        match forever {
            true => Ok(()),
            false => Err(inner.error("`history` accepts `steps`, `days`, `age` or `forever`")),
        }
    })?;
    match forever == (read.steps.is_none() && read.age_s.is_none()) {
        true => Ok(read),
        false => Err(meta.error("`history` needs `steps`, `days` or `age`, or only `forever`")),
    }
}

fn at_least_one(literal: &LitInt) -> Result<u64> {
    match literal.base10_parse()? {
        0 => {
            Err(Error::new(literal.span(), "the newest step always stays, so the number must be at least 1"))
        }
        number => Ok(number),
    }
}

fn twice(meta: &ParseNestedMeta<'_>) -> Error {
    meta.error("the argument is given twice")
}

fn type_name(literal: &LitStr) -> Result<String> {
    let name = literal.value();
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    match name.chars().all(fits) && (1..=NAME_BYTES_MAX).contains(&name.len()) {
        true => Ok(name),
        false => {
            let rule = "the name of a type has 1 to 255 letters, digits, `_`, `-` and `.`";
            Err(Error::new(literal.span(), rule))
        }
    }
}

fn seconds(literal: &LitStr) -> Result<u64> {
    let duration = duration(literal)?;
    match duration.subsec_nanos() {
        0 => Ok(duration.as_secs()),
        _ => Err(Error::new(literal.span(), "this duration must be a whole number of seconds")),
    }
}

/// Reads a duration that is not zero.
pub(crate) fn milliseconds(literal: &LitStr) -> Result<u64> {
    match u64::try_from(duration(literal)?.as_millis()) {
        Ok(ms @ 1..) => Ok(ms),
        Ok(0) => Err(Error::new(literal.span(), "this duration must be at least a millisecond")),
        Err(_) => Err(Error::new(literal.span(), "this duration is too long")),
    }
}

/// Reads a duration. The settings of a node and the command line use the same parser, so they accept the same
/// units as this attribute.
fn duration(literal: &LitStr) -> Result<Duration> {
    let text = literal.value();
    // `humantime` 2.4 panics if the parts add up to exactly 2^64 seconds.
    let parsed = catch_unwind(|| humantime::parse_duration(text.trim()));
    parsed.unwrap_or(Err(DurationError::NumberOverflow)).map_err(|error| {
        let wrong = format!("`{text}` is not a duration ({error}): write it as `500ms`, `30s`, `5m` or `7d`");
        Error::new(literal.span(), wrong)
    })
}

fn version(literal: &LitInt) -> Result<u32> {
    match literal.base10_parse()? {
        0 => Err(Error::new(literal.span(), "versions begin with 1; states without one count as version 0")),
        version => Ok(version),
    }
}

fn capacity(literal: &LitInt) -> Result<usize> {
    match literal.base10_parse()? {
        0 => Err(Error::new(
            literal.span(),
            "the capacity must be at least 1: the first message activates the actor",
        )),
        capacity => Ok(capacity),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_keeps_at_least_one_step_for_a_second() {
        let error = |text: &str| ActorArguments::read(text.parse().unwrap()).1.map(|error| error.to_string());
        for (arguments, reason) in [
            ("history(steps = 0)", "must be at least 1"),
            ("history(days = 0)", "must be at least 1"),
            (r#"history(age = "0s")"#, "at least a second"),
        ] {
            assert!(error(arguments).is_some_and(|error| error.contains(reason)), "{arguments}");
        }
        assert_eq!(error(r#"history(steps = 1, age = "1s")"#), None);
    }
}
