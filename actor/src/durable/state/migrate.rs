//! Migrates a stored state to the version of this build, in steps of limited size. Also finds the collections that this
//! build has removed.

use std::collections::BTreeSet;

use gritmesh_runtime::Failure;

use super::{DurableState, SaveError, StateChanges};
use crate::activation::host::collection::Entries;
use crate::activation::host::objects::ATTACHMENTS;
use crate::activation::panics::catch_panic;
use crate::call::codec::has_empty_field;
use crate::durable::contents::Contents;
use crate::durable::erased_state::{ErasedCodec, ErasedState, TypedState};
use crate::durable::migration_budget::MigrationBudget;
use crate::durable::state_codec::{StateCodec, mismatch};
use crate::durable::stored_state::{conflicting_entries, have_same_keys};
use crate::durable::version::stored_version;

impl DurableState {
    /// Refuses a state in which `migrate` has given a stored collection entries that it lacks. Attaching it
    /// would drop the new entries, and the next step would delete the fields from which they came.
    pub(super) fn check_migrated_entries(
        &self,
        codec: &dyn ErasedCodec,
        state: &mut dyn ErasedState,
        fields: &[u8],
    ) -> Result<(), Failure> {
        if !codec.needs_migration(fields) {
            return Ok(());
        }
        state.visit(&mut |collection, contents| {
            let migrated = entries(contents);
            if migrated.is_empty() || have_same_keys(&migrated, &initial(codec, collection.names)?) {
                return Ok(());
            }
            let opened = self.open(codec, collection, Some(fields))?;
            if opened.stored.is_empty() {
                return Ok(());
            }
            // After a rollback, `migrate` runs again and may well produce what it has stored before.
            for (key, value) in migrated {
                if opened.stored.get(&key)? != Some(opened.values.with_version(value)) {
                    return Err(mismatch(&conflicting_entries(collection.name())));
                }
            }
            Ok(())
        })
    }

    /// Migrates the stored state. Returns its version after the migration, and the changes to write. There
    /// are no changes if the stored state has the version of this build or a later one. If not everything fits
    /// into one step, only a part is migrated, and the old version is returned.
    pub(crate) fn migrate<A>(
        &mut self,
        codec: &StateCodec<A>,
        state: &mut A,
    ) -> Result<(u32, Option<StateChanges>), SaveError> {
        self.migrate_erased(codec, &mut TypedState { codec, state })
    }

    fn migrate_erased(
        &mut self,
        codec: &dyn ErasedCodec,
        state: &mut dyn ErasedState,
    ) -> Result<(u32, Option<StateChanges>), SaveError> {
        let own = codec.version().number;
        let stored = self.persistence.load();
        let version = stored.as_deref().map_or(self.oldest_value, stored_version);
        if version >= own {
            return Ok((version, None));
        }
        // Clearing `initial` makes the first step store the plain fields, even if they still have their initial values.
        self.initial = None;
        let fields = self.encode(codec, state, stored.as_deref())?;
        let has_changed_fields = stored.as_deref() != Some(&fields[..]);
        if !codec.guest_collections().is_empty() {
            // A guest converts values only when it reads them, so `oldest_value` stays. The answer has this build's
            // version all the same, because another call could do no more.
            return Ok((own, has_changed_fields.then(|| self.save_erased(codec, state)).transpose()?));
        }
        let mut budget = MigrationBudget::default();
        if has_changed_fields {
            budget.add_bytes(fields.len());
        }
        let is_last_value = self.migrate_values(codec, state, &mut budget).map_err(SaveError::Store)?;
        // After the last value, raise `oldest_value` to this build's version. It is stored with the plain fields, so
        // they must fit into this step. If they do not, the next step raises it.
        if is_last_value && (has_changed_fields || budget.add_bytes(fields.len())) {
            self.oldest_value = own;
        }
        let changes = self.save_erased(codec, state)?;
        Ok((self.oldest_value, Some(changes)))
    }

    /// Migrates the next values in the collections, as many as fit into the step. Returns true if all values are now
    /// migrated.
    fn migrate_values(
        &mut self,
        codec: &dyn ErasedCodec,
        state: &mut dyn ErasedState,
        budget: &mut MigrationBudget,
    ) -> Result<bool, Failure> {
        if self.oldest_value == codec.version().number {
            return Ok(true);
        }
        if !codec.migrates_values() {
            let detail = format!(
                "its collections contain values of version {}, and this build has no `#[migrate]` for them",
                self.oldest_value
            );
            return Err(mismatch(&detail));
        }
        let (first, key) = std::mem::take(&mut self.next_value);
        let (mut number, mut next) = (0, None);
        state.visit(&mut |collection, contents| {
            let this = number;
            number += 1;
            if this < first || next.is_some() || contents.values().migrate.is_none() {
                return Ok(());
            }
            let from = if this == first { &key[..] } else { &[] };
            let migrated = catch_panic(|| contents.migrate_values(from, budget))
                .and_then(|migrated| migrated.map_err(|error| error.to_string()));
            let after = migrated.map_err(|reason| {
                let detail = format!("a value in `{}` cannot be migrated: {reason}", collection.name());
                contents.take_failure().unwrap_or_else(|| mismatch(&detail))
            })?;
            next = after.map(|key| (this, key));
            Ok(())
        })?;
        if let Some(next) = next {
            self.next_value = next;
            return Ok(false);
        }
        self.next_value = (number, Vec::new());
        Ok(true)
    }

    /// The collections that this build has declared as removed, and that still have entries in the store.
    pub(super) fn removed_collections(
        &mut self,
        codec: &dyn ErasedCodec,
        state: &mut dyn ErasedState,
    ) -> Result<Vec<&'static str>, Failure> {
        let mut found = Vec::new();
        if !self.may_have_removed {
            return Ok(found);
        }
        // A name with a dot is an inner field. The list of attachments does not belong to the type.
        let is_field = |name: &&str| !name.contains('.') && *name != ATTACHMENTS;
        let mut names: BTreeSet<&'static str> = codec.removed().iter().copied().filter(is_field).collect();
        // A collection that the type still has keeps its entries, also under a former name.
        state.visit(&mut |collection, _| {
            for name in collection.names {
                names.remove(name);
            }
            Ok(())
        })?;
        for name in names {
            if !self.persistence.read(name)?.is_empty() {
                found.push(name);
            }
        }
        // This turn may still be rolled back. So the search ends only when the store has none of them.
        self.may_have_removed = !found.is_empty();
        Ok(found)
    }
}

/// Removes the entries of `Default` from the collections that the stored actor already has. A migration or an older form
/// leaves collections at their `Default`, which would fill a collection again that the actor has emptied.
pub(super) fn remove_initial_entries(
    codec: &dyn ErasedCodec,
    state: &mut dyn ErasedState,
    stored: &[u8],
) -> Result<(), Failure> {
    state.visit(&mut |collection, contents| {
        let names = collection.names;
        if contents.len() > 0 && has_empty_field(stored, names) && initial(codec, names)? == entries(contents)
        {
            *contents = Contents::default();
        }
        Ok(())
    })
}

/// The entries that `Default` gives a collection.
fn initial(codec: &dyn ErasedCodec, names: &[&str]) -> Result<Entries, Failure> {
    let mut found = Entries::new();
    codec.visit_initial(&mut |collection, contents| {
        if collection.names == names {
            found = entries(contents);
        }
        Ok(())
    })?;
    Ok(found)
}

/// The entries of a collection that is not attached yet. They are in memory, so reading them cannot fail.
fn entries(contents: &Contents) -> Entries {
    contents.range(&[], None, usize::MAX).unwrap_or_default()
}
