//! Compares the versions and the migrations of a type in two builds.

use std::collections::BTreeMap;

use super::aliases::{has_any_name_of, repeated, unknown_stored_name};
use super::findings::{Findings, Impact};
use super::shapes::{are_same_keys, ignored_field, incompatibility, is_needed, lost_field, parent_of};
use super::state::{Builds, collection_of, lists_fields_of};
use crate::api::schema::Shape;

pub(super) fn of_migrations(found: &mut Findings<'_>, builds: Builds<'_>) {
    of_newer_version(found, builds);
    of_lost_migrations(found, builds);
    of_migrated_collections(found, builds);
    of_migrated_inner_fields(found, builds);
    of_migrated_plain_fields(found, builds);
}

fn of_newer_version(found: &mut Findings<'_>, builds: Builds<'_>) {
    let Builds { old, new } = builds;
    if old.migrates && new.migrates && builds.is_version_newer() {
        let detail = format!(
            "`migrate` now also gets states of version {}, which it has already converted: it must check `from`",
            old.version
        );
        found.add(Impact::Note, "", detail);
    }
    if !builds.share_states() {
        let waits = "the old build cannot read states of the new one: such actors run only on nodes \
                     with the new build";
        // A type without a version cannot read a versioned state, so `readable_from` would not help.
        let detail = match old.version {
            0 => waits.to_owned(),
            old => format!("{waits}. If version {old} can read them, declare `readable_from = {old}`"),
        };
        found.add(Impact::Waits, "", detail);
    } else if let Some(older_form) = new.older_form.as_ref().filter(|_| builds.is_version_newer()) {
        of_older_form(found, builds, older_form);
    } else if builds.is_version_newer() && new.migrates {
        let detail = format!(
            "after each step of the old build, `migrate` runs again, and the fields of version {} that it does not copy \
             are lost: begin with `let stored: Self = old.read()?`",
            new.version
        );
        found.add(Impact::Note, "", detail);
    }
}

/// Compares the result of `migrate_back` with the plain fields of the old build.
fn of_older_form(
    found: &mut Findings<'_>,
    Builds { old, new }: Builds<'_>,
    older_form: &BTreeMap<String, Shape>,
) {
    for name in new.migrated_collections.iter().filter(|name| old.state.contains_key(*name)) {
        let detail = "`migrate_back` does not convert the values of a collection, so the old build would read their new \
                      form as its own: copy the entries to a new collection, or remove `readable_from`";
        found.add(Impact::Breaks, name, detail);
    }
    // `migrate_back` writes the form of the version `readable_from`. An old build with a higher version than that
    // runs its own `migrate` on this form. So its fields need not match the form, and are not compared.
    if old.version > new.readable_from && old.migrates {
        return;
    }
    let is_plain =
        |name: &str| parent_of(name, &old.state).is_none() && collection_of(name, &old.state).is_none();
    for (name, was) in old.state.iter().filter(|(name, _)| is_plain(name)) {
        let Some(is) = older_form.get(name) else {
            if !has_any_name_of(name, &old.state, older_form) {
                let detail = "the result of `migrate_back` lacks the field, so the old build loses its value";
                found.add(Impact::Breaks, name, detail);
            }
            continue;
        };
        if let Some(stored) = unknown_stored_name(name, &old.state, older_form) {
            let detail = format!(
                "the result of `migrate_back` may have the field under the name `{stored}`, where the old build does \
                 not find it: use the name of the old build, without an alias"
            );
            found.add(Impact::Breaks, name, detail);
        } else if let Some(reason) =
            incompatibility(is, was).or_else(|| repeated(name, &old.state, older_form))
        {
            let detail = format!("for the old build, {reason}: it cannot load the result of `migrate_back`");
            found.add(Impact::Waits, name, detail);
        } else if let Some(field) = lost_field(is, was).filter(|_| !lists_fields_of(name, &old.state)) {
            let detail = format!("steps of the old build delete `{field}` from the result of `migrate_back`");
            found.add(Impact::Breaks, name, detail);
        }
    }
}

/// Finds migrations that the new build lacks. Actors that have not changed for a long time may still need them.
fn of_lost_migrations(found: &mut Findings<'_>, Builds { old, new }: Builds<'_>) {
    let is_lost = |name: &&String| new.state.contains_key(*name) && !new.migrated_collections.contains(name);
    let collections = old.migrated_collections.iter().filter(is_lost).map(String::as_str);
    for part in (old.migrates && !new.migrates).then_some("").into_iter().chain(collections) {
        let detail = format!(
            "the migration is gone, so the new build reads data of older versions as its own: run `gritmesh actor \
             migrate {}` to its end before you deploy. It does not convert collection values of WebAssembly types",
            found.place
        );
        found.add(Impact::Note, part, detail);
    }
}

/// Checks what a migration of values does not cover: the keys, and the steps of the old build.
fn of_migrated_collections(found: &mut Findings<'_>, builds: Builds<'_>) {
    for (name, was) in builds.old.state.iter().filter(|(name, _)| builds.migrates(name)) {
        let is = builds.new.state.get(name).map(Shape::value);
        if let (was @ (Shape::Value(_) | Shape::Blob), Some(is @ Shape::Entries(..))) = (was.value(), is) {
            let detail = format!(
                "{was} became {is}, and `#[migrate]` would get its bytes in pieces: copy it to a field with another name"
            );
            found.add(Impact::Breaks, name, detail);
        }
        let (Shape::Entries(was, _), Some(Shape::Entries(is, _))) = (was.value(), is) else { continue };
        if !are_same_keys(was, is) {
            let detail = format!(
                "the keys were {was} and are now {is}, and `#[migrate]` converts only values: copy the entries to a \
                 new collection"
            );
            found.add(Impact::Breaks, name, detail);
        } else if builds.share_states() && builds.new.older_form.is_none() {
            let detail = "the old build reads migrated values as its own, and those that it changes are migrated \
                          again: remove `readable_from`, unless both are harmless";
            found.add(Impact::Note, name, detail);
        }
    }
}

/// Finds new inner fields of migrated parts that the old build deletes. A migration runs only afterwards, so it
/// cannot copy them.
fn of_migrated_inner_fields(found: &mut Findings<'_>, builds: Builds<'_>) {
    let Builds { old, new } = builds;
    if !builds.share_states() || new.older_form.is_some() {
        return;
    }
    for (name, was) in old.state.iter().filter(|(name, _)| builds.migrates(name)) {
        let ignored = new.state.get(name).and_then(|is| ignored_field(is, was));
        if let Some(field) = ignored.filter(|_| !lists_fields_of(name, &old.state)) {
            let detail = format!(
                "steps of the old build delete the new field `{field}`, so the migration cannot copy it. Remove \
                 `readable_from`, so that the old build does not change such states"
            );
            found.add(Impact::Breaks, name, detail);
        }
    }
}

/// Finds migrated plain fields whose new form the old build gets, but cannot load.
fn of_migrated_plain_fields(found: &mut Findings<'_>, builds: Builds<'_>) {
    let (old, new) = (&builds.old.state, &builds.new.state);
    for (name, was) in old {
        let is_own_field = parent_of(name, old).is_none() && collection_of(name, old).is_none();
        if !(is_own_field && builds.migrates(name) && builds.share_form(name)) {
            continue;
        }
        let reason = match new.get(name) {
            Some(is) => incompatibility(is, was),
            None => is_needed(name, old, new).then(|| "a required field is missing".to_owned()),
        };
        if let Some(reason) = reason {
            let detail = format!(
                "for the old build, {reason}: it cannot load migrated states, although `readable_from` says so. \
                 Write `migrate_back`, or remove `readable_from`"
            );
            found.add(Impact::Waits, name, detail);
        }
    }
}
