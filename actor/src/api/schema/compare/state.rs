//! Compares the stored states of a type in two builds.

use std::collections::BTreeMap;

use super::aliases::{is_renamed_without_default, misnamed, repeated};
use super::findings::{Findings, Impact};
use super::migrations::of_migrations;
use super::shapes::{
    ignored_field, incompatibility, is_needed, lost_alias, lost_default, lost_field, parent_of,
    rounded_integer,
};
use crate::api::schema::{Shape, TypeSchema};

/// A durable type in the old and in the new build.
#[derive(Clone, Copy)]
pub(super) struct Builds<'a> {
    pub(super) old: &'a TypeSchema,
    pub(super) new: &'a TypeSchema,
}

impl Builds<'_> {
    pub(super) fn is_version_newer(self) -> bool {
        self.new.version > self.old.version
    }

    /// Whether the old build can load, and therefore change, the states that the new build writes.
    pub(super) fn share_states(self) -> bool {
        !self.is_version_newer() || (1..=self.old.version).contains(&self.new.readable_from)
    }

    /// Whether the old build reads `part` of the state in the new build's own form. False if the old build cannot load
    /// the new build's states at all, or if it reads this part from the older form that `migrate_back` writes.
    pub(super) fn share_form(self, part: &str) -> bool {
        let has_older_form = self.is_version_newer() && self.new.older_form.is_some();
        self.share_states() && (!has_older_form || collection_of(part, &self.old.state).is_some())
    }

    /// Whether the new build migrates a part of the stored state.
    pub(super) fn migrates(self, part: &str) -> bool {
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
            let loads = if (1..=is).contains(&old.readable_from) { "load" } else { "do not load" };
            let detail = format!(
                "the version was {was} and is now {is}, and states of version {was} {loads}. To check a rollback, \
                 compare the older build with the newer one: that covers both directions"
            );
            return self.add(Impact::Breaks, "", detail);
        }
        of_migrations(self, builds);
        self.of_stored_names(builds);
        self.of_aliases(builds);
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
                // The new schema lacks the struct or collection that contains this field, or does not list its fields.
                // Skip the field: one finding about the parent replaces a finding for each of its fields.
                continue;
            }
            match new.state.get(name) {
                Some(is) => self.of_field(builds, name, (was, is)),
                None => self.of_lost_field(builds, name, was),
            }
        }
        for (name, is) in new.state.iter().filter(|(name, _)| !old.state.contains_key(*name)) {
            self.of_new_field(builds, name, is);
        }
    }

    /// Finds collections that the new build stores under an alias, where the old build does not look.
    fn of_stored_names(&mut self, builds: Builds<'_>) {
        let Builds { old, new } = builds;
        for (field, stored) in new.stored_as.iter().filter(|_| builds.share_states()) {
            if old.state.get(field).is_some_and(Shape::is_collection) && !old.state.contains_key(stored) {
                let detail = format!(
                    "new entries are stored under the first alias `{stored}`, where the old build does not find them. If \
                     it adds others, the new build cannot load the actor: remove the alias"
                );
                self.add(Impact::Breaks, field, detail);
            }
        }
    }

    /// Finds what aliases hide from a comparison of the fields by name.
    fn of_aliases(&mut self, builds: Builds<'_>) {
        let (old, new) = (&builds.old.state, &builds.new.state);
        for name in new.keys().filter(|name| !builds.migrates(name)) {
            if let Some(reason) = misnamed(name, new, old) {
                let detail = format!("{reason}: such data does not load. Keep the names of the old build");
                self.add(Impact::Breaks, name, detail);
            }
            if is_renamed_without_default(name, old, new) {
                let detail = format!("`{name}` has lost its default: make sure that no stored data lacks it");
                self.add(Impact::Note, name, detail);
            }
        }
        for name in old.keys().filter(|name| builds.share_form(name)) {
            if let Some(reason) = repeated(name, old, new) {
                let detail =
                    format!("for the old build, {reason}: it cannot load such data. Use another name");
                self.add(Impact::Waits, name, detail);
            }
        }
    }

    fn of_new_field(&mut self, builds: Builds<'_>, name: &str, is: &Shape) {
        let Builds { old, new } = builds;
        // The old build also reaches a new collection, which `migrate_back` does not hide.
        let is_reached = builds.share_form(name) || (builds.share_states() && is.value().is_collection());
        if is_reached && old.removed.iter().any(|removed| removed == name) {
            let detail = "the old build has declared this name as `removed`, so its steps delete the field: use another name";
            self.add(Impact::Breaks, name, detail);
        }
        let parent = parent_of(name, &new.state);
        let is_compared = parent.is_none_or(|parent| lists_fields_of(parent, &old.state));
        let is_former_name = |(other, shape): &(&String, &Shape)| {
            matches!(shape, Shape::Aliased(_))
                && shape.value() == is.value()
                && old.state.contains_key(*other)
                && parent_of(other, &new.state) == parent
        };
        if matches!(is, Shape::Aliased(_))
            && is_compared
            && builds.share_form(name)
            && let Some((former, _)) = new.state.iter().find(is_former_name)
        {
            let former = former.rsplit('.').next().unwrap_or_default();
            let detail = format!(
                "if the field is stored under this name, the old build does not find it, and writes `{former}` beside it. \
                 Then the new build cannot load the state: replace the alias by `#[serde(rename = \"{former}\")]`"
            );
            self.add(Impact::Breaks, name, detail);
        }
        if builds.migrates(name) {
            return;
        }
        if name.is_empty() && old.state.values().any(|was| !was.is_collection()) {
            let detail = format!("the state was a struct and is now {is}: stored states do not load");
            self.add(Impact::Breaks, name, detail);
        }
        if is_compared && is_needed(name, &new.state, &old.state) {
            let detail = "the new field has no default, so stored data without it does not load. Add \
                          `#[serde(default)]` to the field or its struct";
            self.add(Impact::Breaks, name, detail);
        }
    }

    /// Compares a field that both builds have.
    fn of_field(&mut self, builds: Builds<'_>, name: &str, (was, is): (&Shape, &Shape)) {
        if was.value().is_collection() != is.value().is_collection() {
            let detail = format!(
                "{was} became {is}, but collections and plain fields are stored apart, so the content is lost: copy it \
                 to a field with another name"
            );
            return self.add(Impact::Breaks, name, detail);
        }
        let old_keeps_fields = lists_fields_of(name, &builds.old.state);
        let new_keeps_fields = lists_fields_of(name, &builds.new.state);
        let are_listed = old_keeps_fields && new_keeps_fields;
        let now_required = lost_default(name, was, is).filter(|field| *field == name || !are_listed);
        let (was, is) = match are_listed {
            // Both schemas list the inner fields as entries of their own, so this comparison leaves them out.
            true => (was.without_fields(), is.without_fields()),
            false => (was.clone(), is.clone()),
        };
        if let Some(reason) = incompatibility(&was, &is) {
            let remedy = match collection_of(name, &builds.old.state) {
                Some(field) if matches!(builds.old.state.get(field), Some(Shape::Value(_))) => {
                    "such a value does not load, and a `Value` has no migration. Copy it to a new field"
                }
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
                    "for the old build, {reason}: it cannot load states of the new build with such a value, or rounds \
                     it if it is a float. Increase `version`, so that such actors move to nodes with the new build"
                );
                self.add(Impact::Waits, name, detail);
            }
            if let Some(field) = ignored_field(&is, &was).filter(|_| !old_keeps_fields) {
                let detail = format!(
                    "steps of the old build delete the new field `{field}`. Increase `version`, so that the old build \
                     does not change such states"
                );
                self.add(Impact::Breaks, name, detail);
            }
        }
        if let Some(field) = now_required {
            let detail = format!("`{field}` has lost its default: make sure that no stored data lacks it");
            self.add(Impact::Note, name, detail);
        }
        if let Some(alias) = lost_alias(&was, &is).filter(|_| !new_keeps_fields) {
            let detail =
                format!("the field or alias `{alias}` is gone: make sure that no stored data has that name");
            self.add(Impact::Note, name, detail);
        }
        if let Some(change) = rounded_integer(&was, &is) {
            let detail = format!("{change}: make sure that no stored value is that large");
            self.add(Impact::Note, name, detail);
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
        let is_stored_here =
            |(field, stored): &(&String, &String)| *stored == name && new.contains_key(*field);
        if let Some((field, _)) = builds.old.stored_as.iter().find(is_stored_here) {
            let detail = format!(
                "the entries of `{field}` are stored under this name, so the new build finds none: keep the alias, or \
                 replace it by `#[serde(rename = \"{name}\")]`"
            );
            return self.add(Impact::Breaks, name, detail);
        }
        if builds.new.removed.iter().any(|removed| removed == name) {
            return self.of_removed_field(builds, name);
        }
        let parent = parent_of(name, old);
        let renamed = new.iter().find(|(other, is)| {
            !old.contains_key(*other) && is.value() == was.value() && parent_of(other, new) == parent
        });
        let renamed = renamed.map_or_else(String::new, |(other, _)| {
            let stored = parent.map_or(name, |parent| &name[parent.len() + 1..]);
            format!(". If it was renamed to `{other}`, add `#[serde(rename = \"{stored}\")]` to that field")
        });
        let (impact, needed) = match is_needed(name, old, new) && builds.share_form(name) {
            true => (Impact::Waits, ", and the old build cannot load new data without it"),
            false => (Impact::Note, ""),
        };
        let detail = format!(
            "the field is gone{needed}: its values remain in the stored states, but are not read. Declare \
             `removed(\"{name}\")` once no node needs them{renamed}"
        );
        self.add(impact, name, detail);
    }

    /// Reports a field that the new build deletes, although the old build has it.
    fn of_removed_field(&mut self, builds: Builds<'_>, name: &str) {
        let (impact, effect) = match is_needed(name, &builds.old.state, &builds.new.state) {
            _ if !builds.share_form(name) => return,
            true => (Impact::Waits, "cannot load data without it"),
            false => (Impact::Note, "then reads its default"),
        };
        let detail = format!(
            "steps of the new build delete the field, and the old build {effect}. If a rollback needs the values, \
             declare `removed` one release later"
        );
        self.add(impact, name, detail);
    }
}

/// The collection to which a part of the stored state belongs. `None` for a plain field.
pub(super) fn collection_of<'a>(part: &'a str, state: &BTreeMap<String, Shape>) -> Option<&'a str> {
    let field = part.split_once('.').map_or(part, |(field, _)| field);
    state.get(field).is_some_and(Shape::is_collection).then_some(field)
}

/// Whether the schema lists the inner fields of the field `name`, which is a struct or a collection of structs. If so,
/// the build also preserves the unknown fields of these structs.
pub(super) fn lists_fields_of(name: &str, state: &BTreeMap<String, Shape>) -> bool {
    state.keys().any(|field| parent_of(field, state) == Some(name))
}
