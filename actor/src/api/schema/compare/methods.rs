//! Compares the methods of a type in two builds.

use super::findings::{Findings, Impact};
use super::shapes::{ignored_field, incompatibility, lost_alias, lost_default, lost_field, rounded_integer};
use crate::api::schema::{MethodSchema, Parameter, TypeSchema};

pub(super) fn of_methods(found: &mut Findings<'_>, old: &TypeSchema, new: &TypeSchema) {
    for (name, was) in &old.methods {
        let Some((new_name, is)) = find(new, name) else {
            let detail = format!(
                "the method is gone: its messages and reminders wait forever, and calls are refused. If it was \
                 renamed, add `#[alias(\"{name}\")]` to the new method"
            );
            found.add(Impact::Breaks, name, detail);
            continue;
        };
        of_method(found, name, was, is);
        if find(old, new_name).is_some() {
            of_messages_to_old_build(found, name, was, is);
        }
        for alias in was.aliases.iter().filter(|alias| find(new, alias).is_none()) {
            let detail = format!(
                "the alias `{alias}` is gone, so reminders and messages that were stored under this name wait \
                 forever: look for them with `gritmesh reminder ls` and `gritmesh stuck` first"
            );
            found.add(Impact::Note, name, detail);
        }
        for alias in &was.aliases {
            if let Some((other, _)) = find(new, alias).filter(|(other, _)| *other != new_name) {
                let detail = format!(
                    "the alias `{alias}` now names the method `{other}`, so each build runs another method under this \
                     name: make sure that no caller, stored message or reminder uses it before the update has ended"
                );
                found.add(Impact::Note, name, detail);
            }
        }
    }
    for name in new.methods.keys().filter(|name| find(old, name).is_none()) {
        let detail = "the old build has no method of this name: its messages and reminders wait for a node with the \
                      new build";
        found.add(Impact::Waits, name, detail);
    }
}

/// The method with this name or alias.
fn find<'a>(of: &'a TypeSchema, name: &str) -> Option<(&'a String, &'a MethodSchema)> {
    of.methods
        .iter()
        .find(|(known, method)| *known == name || method.aliases.iter().any(|alias| alias == name))
}

/// Finds the messages of the old build that the new build cannot run, or reads differently.
fn of_method(found: &mut Findings<'_>, name: &str, old: &MethodSchema, new: &MethodSchema) {
    if new.internal && !old.internal {
        let detail = "the method is now internal: calls by HTTP and from the command line are refused";
        found.add(Impact::Breaks, name, detail);
    }
    if old.internal && !new.internal {
        let detail = "the method is no longer internal: a node with the old build makes a dead letter of a message from \
                      outside. Let clients send it only after the update has ended";
        found.add(Impact::Note, name, detail);
    }
    if new.query != old.query {
        let change = if new.query { "is now a query" } else { "is no longer a query" };
        let detail = format!(
            "the method {change}: a node that knows it as a query may report `no_answer`, which invites a retry, for a \
             change that the other build has committed. Give the method a new name, without an alias"
        );
        found.add(Impact::Note, name, detail);
    }
    if new.parameters.len() < old.parameters.len() {
        let (was, is) = (old.parameters.len(), new.parameters.len());
        let detail = format!(
            "the method took {was} arguments and now takes {is}: messages of the old build wait forever"
        );
        return found.add(Impact::Breaks, name, detail);
    }
    for (was, is) in old.parameters.iter().zip(&new.parameters) {
        if let Some((impact, detail)) = of_parameter(was, is, &new.parameters) {
            found.add(impact, name, detail);
        }
        if incompatibility(&was.shape, &is.shape).is_none() {
            of_lost_data(found, name, was, is);
        }
        if let Some(field) = lost_default(&is.name, &was.shape, &is.shape) {
            let detail = format!(
                "the field `{field}` of argument `{}` has lost its default: make sure that no caller omits it, and that \
                 no stored message or reminder lacks it",
                is.name
            );
            found.add(Impact::Note, name, detail);
        }
    }
    for added in new.parameters[old.parameters.len()..].iter().filter(|added| !added.optional) {
        let detail = format!(
            "messages of the old build lack `{}` and wait forever: add `#[default]` to the parameter",
            added.name
        );
        found.add(Impact::Breaks, name, detail);
    }
}

/// Compares the parameters at one position. `all` are the parameters in the new build.
fn of_parameter(was: &Parameter, is: &Parameter, all: &[Parameter]) -> Option<(Impact, String)> {
    let (old_name, name) = (&was.name, &is.name);
    if let Some(reason) = incompatibility(&was.shape, &is.shape) {
        let detail = format!("in argument `{name}`, {reason}: messages with such a value wait forever");
        return Some((Impact::Breaks, detail));
    }
    if was.optional && !is.optional {
        let detail =
            format!("`{name}` has lost its `#[default]`: messages without the argument wait forever");
        return Some((Impact::Breaks, detail));
    }
    if old_name == name {
        return None;
    }
    Some(match all.iter().any(|other| other.name == *old_name) {
        true => {
            let detail = format!(
                "`{old_name}` has moved, so its value in messages of the old build becomes `{name}`: keep the order"
            );
            (Impact::Breaks, detail)
        }
        false => {
            (Impact::Note, format!("`{old_name}` is now `{name}`: calls that name this argument must change"))
        }
    })
}

/// Finds the messages of the new build that the old build cannot run, or reads differently.
fn of_messages_to_old_build(found: &mut Findings<'_>, name: &str, old: &MethodSchema, new: &MethodSchema) {
    const WAIT: &str = "such messages wait for a node with the new build";
    let fits = |(was, is): &(&Parameter, &Parameter)| incompatibility(&was.shape, &is.shape).is_none();
    for (was, is) in old.parameters.iter().zip(&new.parameters).filter(fits) {
        if let Some(field) = ignored_field(&is.shape, &was.shape) {
            let detail = format!(
                "the old build ignores the field `{field}` of argument `{}`, and runs the message without it. Pass the \
                 value as a new parameter with `#[default]`, or rename the method and add `#[alias(\"{name}\")]`",
                is.name
            );
            found.add(Impact::Breaks, name, detail);
        } else if let Some(reason) = incompatibility(&is.shape, &was.shape) {
            found.add(
                Impact::Waits,
                name,
                format!("for the old build, in argument `{}`, {reason}: {WAIT}", is.name),
            );
        }
    }
    for added in new.parameters.iter().skip(old.parameters.len()).filter(|added| added.optional) {
        found.add(Impact::Waits, name, format!("the old build does not accept `{}`: {WAIT}", added.name));
    }
}

/// Reports what gets lost when the new build reads an argument of the old build.
fn of_lost_data(found: &mut Findings<'_>, method: &str, was: &Parameter, is: &Parameter) {
    let (argument, was, is) = (&is.name, &was.shape, &is.shape);
    let field = lost_field(was, is).map(|field| {
        format!(
            "the field `{field}` of argument `{argument}` is gone: messages and reminders of the old build run without it. \
             If it was renamed, add `#[serde(rename = \"{field}\")]` to the new field"
        )
    });
    let alias = lost_alias(was, is).map(|alias| {
        format!(
            "the field or alias `{alias}` of argument `{argument}` is gone: make sure that no caller, stored message or \
             reminder uses that name"
        )
    });
    let rounded = rounded_integer(was, is).map(|change| {
        format!("in argument `{argument}`, {change}: make sure that no caller sends such a value")
    });
    for detail in [field, alias, rounded].into_iter().flatten() {
        found.add(Impact::Note, method, detail);
    }
}
