//! Compares the stored states of a type in two builds.

use std::collections::BTreeMap;

use super::shapes::{incompatibility, lost_field};
use super::{Findings, Impact};
use crate::api::schema::{Shape, TypeSchema};

/// A durable type in the old and in the new build.
#[derive(Clone, Copy)]
struct Builds<'a> {
    old: &'a TypeSchema,
    new: &'a TypeSchema,
}

impl Builds<'_> {
    fn is_version_newer(self) -> bool {
        self.new.version > self.old.version
    }

    /// Whether the old build reads states of the new one, and changes them.
    fn share_states(self) -> bool {
        !self.is_version_newer() || (1..=self.old.version).contains(&self.new.readable_from)
    }

    /// Whether the old build reads a part of the state in the form that the new build uses.
    fn share_form(self, part: &str) -> bool {
        let has_older_form = self.is_version_newer() && self.new.older_form.is_some();
        self.share_states() && (!has_older_form || collection_of(part, &self.old.state).is_some())
    }

    /// Whether the new build migrates a part of the stored state.
    fn migrates(self, part: &str) -> bool {
        let migrates = match collection_of(part, &self.old.state) {
            Some(collection) => self.new.migrated_collections.iter().any(|migrated| migrated == collection),
            None => self.new.migrates,
        };
        migrates && self.is_version_newer()
    }
}

impl Findings<'_> {
    pub(super) fn of_state(&mut self, old: &TypeSchema, new: &TypeSchema) {
        let builds = Builds { old, new };
        if new.version < old.version {
            let (was, is) = (old.version, new.version);
            let detail =
                format!("the version was {was} and is now {is}: states of version {was} do not load");
            return self.add(Impact::Breaks, "", detail);
        }
        self.of_newer_version(builds);
        if old.older_form.is_some()
            && new.older_form.is_none()
            && (1..=old.readable_from).contains(&new.readable_from)
        {
            let detail = format!(
                "`migrate_back` is gone, so version {} would read the new form as its own: remove `readable_from`, too",
                new.readable_from
            );
            self.add(Impact::Breaks, "", detail);
        }
        for (name, was) in old.state.iter().filter(|(name, _)| !builds.migrates(name)) {
            if parent_of(name, &old.state).is_some_and(|parent| !lists_fields_of(parent, &new.state)) {
                // The new build lacks the struct or lists it as one field, so only the struct is reported.
                continue;
            }
            match new.state.get(name) {
                Some(is) => self.of_field(builds, name, (was, is)),
                None if new.removed.contains(name) => {}
                None => self.of_lost_field(builds, name, was),
            }
        }
        let was_struct = old.state.values().any(|was| !was.is_collection());
        for (name, is) in new.state.iter().filter(|(name, _)| !old.state.contains_key(*name)) {
            if name.is_empty() && was_struct && !builds.migrates(name) {
                let detail = format!("the state was a struct and is now {is}: stored states do not load");
                self.add(Impact::Breaks, name, detail);
            }
            let is_compared =
                parent_of(name, &new.state).is_none_or(|parent| lists_fields_of(parent, &old.state));
            if is_compared && matches!(is, Shape::Required(_)) && !builds.migrates(name) {
                let detail = "the new field has no default, so stored data without it does not load. Add \
                              `#[serde(default)]` to the field or its struct";
                self.add(Impact::Breaks, name, detail);
            }
        }
    }

    fn of_newer_version(&mut self, builds: Builds<'_>) {
        let Builds { old, new } = builds;
        if !builds.share_states() {
            let waits = "the old build cannot read states of the new one: such actors run only on nodes \
                         with the new build";
            // A type without a version cannot read a versioned state, so `readable_from` would not help.
            let detail = match old.version {
                0 => waits.to_owned(),
                old => format!("{waits}. If version {old} can read them, declare `readable_from = {old}`"),
            };
            self.add(Impact::Waits, "", detail);
        } else if let Some(older_form) = new.older_form.as_ref().filter(|_| builds.is_version_newer()) {
            self.of_older_form(builds, older_form);
        } else if builds.is_version_newer() && new.migrates {
            let detail = format!(
                "after each step of the old build, `migrate` runs again, and the fields of version {} that it does not copy \
                 are lost: begin with `let stored: Self = old.read()?`",
                new.version
            );
            self.add(Impact::Note, "", detail);
        }
    }

    /// Compares the result of `migrate_back` with the plain fields of the old build.
    fn of_older_form(&mut self, Builds { old, new }: Builds<'_>, older_form: &BTreeMap<String, Shape>) {
        for name in new.migrated_collections.iter().filter(|name| old.state.contains_key(*name)) {
            let detail = "`migrate_back` does not convert the values of a collection, so the old build would read their new \
                          form as its own: copy the entries to a new collection, or remove `readable_from`";
            self.add(Impact::Breaks, name, detail);
        }
        // A version between the two migrates the older form first, so it may have other fields.
        if old.version > new.readable_from && old.migrates {
            return;
        }
        let is_plain =
            |name: &str| parent_of(name, &old.state).is_none() && collection_of(name, &old.state).is_none();
        for (name, was) in old.state.iter().filter(|(name, _)| is_plain(name)) {
            let Some(is) = older_form.get(name) else {
                let detail = "the result of `migrate_back` lacks the field, so the old build loses its value";
                self.add(Impact::Breaks, name, detail);
                continue;
            };
            if let Some(reason) = incompatibility(is, was) {
                let detail =
                    format!("for the old build, {reason}: it cannot load the result of `migrate_back`");
                self.add(Impact::Waits, name, detail);
            } else if let Some(field) = lost_field(is, was).filter(|_| !lists_fields_of(name, &old.state)) {
                let detail =
                    format!("steps of the old build delete `{field}` from the result of `migrate_back`");
                self.add(Impact::Breaks, name, detail);
            }
        }
    }

    /// Compares a field that both builds have.
    fn of_field(&mut self, builds: Builds<'_>, name: &str, (was, is): (&Shape, &Shape)) {
        let old_keeps_fields = lists_fields_of(name, &builds.old.state);
        let new_keeps_fields = lists_fields_of(name, &builds.new.state);
        let (was, is) = match old_keeps_fields && new_keeps_fields {
            // The fields are compared one by one.
            true => (was.without_fields(), is.without_fields()),
            false => (was.clone(), is.clone()),
        };
        if let Some(reason) = incompatibility(&was, &is) {
            let remedy = match collection_of(name, &builds.old.state) {
                Some(_) => {
                    "values with such data do not load. Increase `version`, and convert the values with \
                     `#[migrate(..)]`, or copy the entries to a new collection"
                }
                None => {
                    "states with such a value do not load. Increase `version`, and write a `migrate` function"
                }
            };
            return self.add(Impact::Breaks, name, format!("{reason}: {remedy}"));
        }
        if builds.share_form(name) {
            if let Some(reason) = incompatibility(&is, &was) {
                let detail = format!(
                    "for the old build, {reason}: it cannot load states of the new build with such a value"
                );
                self.add(Impact::Waits, name, detail);
            }
            if let Some(field) = lost_field(&is, &was).filter(|_| !old_keeps_fields) {
                let detail = format!(
                    "steps of the old build delete the new field `{field}`. Increase `version`, so that the old build \
                     does not change such states"
                );
                self.add(Impact::Breaks, name, detail);
            }
        }
        if let Some(field) = lost_field(&was, &is).filter(|_| !new_keeps_fields) {
            let detail = format!(
                "`{field}` is gone: steps of the new build delete it, and a return to the old build does not bring \
                 it back"
            );
            self.add(Impact::Note, name, detail);
        }
    }

    fn of_lost_field(&mut self, builds: Builds<'_>, name: &str, was: &Shape) {
        let (old, new) = (&builds.old.state, &builds.new.state);
        if name.is_empty() {
            let detail = format!("the state was {was} and is now a struct: stored states do not load");
            return self.add(Impact::Breaks, name, detail);
        }
        let parent = parent_of(name, old);
        let renamed = new.iter().find(|(other, is)| {
            !old.contains_key(*other) && is.value() == was.value() && parent_of(other, new) == parent
        });
        let renamed = renamed.map_or_else(String::new, |(other, _)| {
            let stored = parent.map_or(name, |parent| &name[parent.len() + 1..]);
            format!(". If it was renamed to `{other}`, add `#[serde(rename = \"{stored}\")]` to that field")
        });
        let (impact, needed) = match was {
            Shape::Required(_) if builds.share_form(name) => {
                (Impact::Waits, ", and the old build cannot load new data without it")
            }
            _ => (Impact::Note, ""),
        };
        let detail = format!(
            "the field is gone{needed}: its values remain in the stored states, but are not read. Declare \
             `removed(\"{name}\")` once no node needs them{renamed}"
        );
        self.add(impact, name, detail);
    }
}

/// The collection to which a part of the stored state belongs. `None` for a plain field.
fn collection_of<'a>(part: &'a str, state: &BTreeMap<String, Shape>) -> Option<&'a str> {
    let field = part.split_once('.').map_or(part, |(field, _)| field);
    state.get(field).is_some_and(Shape::is_collection).then_some(field)
}

/// The struct or the collection to which a field belongs: `venue` for `venue.city`.
fn parent_of<'a>(field: &'a str, state: &BTreeMap<String, Shape>) -> Option<&'a str> {
    let (parent, _) = field.rsplit_once('.')?;
    state.contains_key(parent).then_some(parent)
}

/// Whether the schema lists the fields of a struct or of the values in a collection. If so, the build
/// preserves the fields of this struct, or of these values, that it does not know.
fn lists_fields_of(name: &str, state: &BTreeMap<String, Shape>) -> bool {
    state.keys().any(|field| parent_of(field, state) == Some(name))
}
