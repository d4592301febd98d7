//! Compares the stored states of a type in two builds.

use std::collections::BTreeMap;

use super::findings::{Findings, Impact};
use super::shapes::{
    are_same_keys, ignored_field, incompatibility, is_needed, lost_default, lost_field, parent_of,
    rounded_integer,
};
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

    /// Whether the old build can load, and therefore change, the states that the new build writes.
    fn share_states(self) -> bool {
        !self.is_version_newer() || (1..=self.old.version).contains(&self.new.readable_from)
    }

    /// Whether the old build reads `part` of the state in the new build's own form. False if the old build cannot load
    /// the new build's states at all, or if it reads this part from the older form that `migrate_back` writes.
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
            let loads = if (1..=is).contains(&old.readable_from) { "load" } else { "do not load" };
            let detail = format!(
                "the version was {was} and is now {is}, and states of version {was} {loads}. To check a rollback, \
                 compare the older build with the newer one: that covers both directions"
            );
            return self.add(Impact::Breaks, "", detail);
        }
        self.of_newer_version(builds);
        self.of_lost_migrations(builds);
        self.of_migrated_collections(builds);
        self.of_migrated_inner_fields(builds);
        self.of_migrated_plain_fields(builds);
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

    /// Checks what a migration of values does not cover: the keys, and the steps of the old build.
    fn of_migrated_collections(&mut self, builds: Builds<'_>) {
        for (name, was) in builds.old.state.iter().filter(|(name, _)| builds.migrates(name)) {
            let is = builds.new.state.get(name).map(Shape::value);
            let (Shape::Entries(was, _), Some(Shape::Entries(is, _))) = (was.value(), is) else { continue };
            if !are_same_keys(was, is) {
                let detail = format!(
                    "the keys were {was} and are now {is}, and `#[migrate]` converts only values: copy the entries to a \
                     new collection"
                );
                self.add(Impact::Breaks, name, detail);
            } else if builds.share_states() && builds.new.older_form.is_none() {
                let detail = "the old build reads migrated values as its own, and those that it changes are migrated \
                              again: remove `readable_from`, unless both are harmless";
                self.add(Impact::Note, name, detail);
            }
        }
    }

    /// Finds new inner fields of migrated parts that the old build deletes. A migration runs only afterwards, so it
    /// cannot copy them.
    fn of_migrated_inner_fields(&mut self, builds: Builds<'_>) {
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
                self.add(Impact::Breaks, name, detail);
            }
        }
    }

    /// Finds migrated plain fields whose new form the old build gets, but cannot load.
    fn of_migrated_plain_fields(&mut self, builds: Builds<'_>) {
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
                self.add(Impact::Waits, name, detail);
            }
        }
    }

    /// Finds migrations that the new build lacks. Actors that have not changed for a long time may still need them.
    fn of_lost_migrations(&mut self, Builds { old, new }: Builds<'_>) {
        let is_lost =
            |name: &&String| new.state.contains_key(*name) && !new.migrated_collections.contains(name);
        let collections = old.migrated_collections.iter().filter(is_lost).map(String::as_str);
        for part in (old.migrates && !new.migrates).then_some("").into_iter().chain(collections) {
            let detail = format!(
                "the migration is gone, so the new build reads data of older versions as its own: run `gritmesh actor \
                 migrate {}` to its end before you deploy. It does not convert collection values of WebAssembly types",
                self.place
            );
            self.add(Impact::Note, part, detail);
        }
    }

    fn of_newer_version(&mut self, builds: Builds<'_>) {
        let Builds { old, new } = builds;
        if old.migrates && new.migrates && builds.is_version_newer() {
            let detail = format!(
                "`migrate` now also gets states of version {}, which it has already converted: it must check `from`",
                old.version
            );
            self.add(Impact::Note, "", detail);
        }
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
        // `migrate_back` writes the form of the version `readable_from`. An old build with a higher version than that
        // runs its own `migrate` on this form. So its fields need not match the form, and are not compared.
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
                    "for the old build, {reason}: it cannot load states of the new build with such a value. Increase \
                     `version`, so that such actors move to nodes with the new build"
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
fn collection_of<'a>(part: &'a str, state: &BTreeMap<String, Shape>) -> Option<&'a str> {
    let field = part.split_once('.').map_or(part, |(field, _)| field);
    state.get(field).is_some_and(Shape::is_collection).then_some(field)
}

/// Whether the schema lists the inner fields of the field `name`, which is a struct or a collection of structs. If so,
/// the build also preserves the unknown fields of these structs.
fn lists_fields_of(name: &str, state: &BTreeMap<String, Shape>) -> bool {
    state.keys().any(|field| parent_of(field, state) == Some(name))
}
