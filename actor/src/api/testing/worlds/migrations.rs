//! Simulates one durable actor through four builds of its type, and through a rollback of the last one.
//!
//! **Problem.** A state is migrated in pieces: when it loads, when a handler reads or moves a value, and in the steps
//! that an operator requests. A value that is migrated twice, or never, is wrong without any error.
//!
//! **Design.** The model migrates everything at once when a build is deployed, and no handler may see a difference.
//! Edits, migration steps and failures of the store occur in any order. The large objects that a migration drops must
//! be released at the latest when the stored state has the new version.
//!
//! **Deliberately absent.** Renamed collections, and the migrations of described types.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::{FailureCode, Rng, Seed};

use super::album::blobs;
use super::builds::{Change, Edit, Item, Seen, registry};
use super::node::LoneNode;
use crate::activation::host::objects::ATTACHMENTS;
use crate::call::codec;
use crate::durable::large_blob::keys_in;
use crate::durable::migration::{DELETE, FORGET_PEERS, MIGRATE};

/// The most values and bytes of one migration step. A larger value gets a step of its own.
const STEP_VALUES: usize = 100;
const STEP_BYTES: usize = 128 << 10;

struct World {
    rng: Rng,
    node: LoneNode,
    build: u32,
    model: Seen,
    /// The last digit of build 3's `total`, while build 2 runs.
    rest: u64,
    /// The attachments that the actor has listed last.
    listed: BTreeSet<String>,
}

/// Simulates the migrations of one actor.
///
/// # Errors
/// The first broken promise.
pub fn play_migrations(seed: u64) -> Result<(), String> {
    let (rng, node) = (Seed::from_number(seed).rng(), LoneNode::new());
    let mut world = World { rng, node, build: 0, model: Seen::default(), rest: 0, listed: BTreeSet::new() };
    world.play().map_err(|wrong| format!("build {}: {wrong}", world.build))
}

impl World {
    fn play(&mut self) -> Result<(), String> {
        self.node.deploy(registry(0));
        // Large values take time, so runs with them are rare and short.
        if self.rng.chance(0.06) {
            let (keys, bytes) = if self.rng.chance(0.5) { (3, 50_000) } else { (2, 132_000) };
            let item = Item { amount: 1, blobs: Vec::new(), padding: "x".repeat(bytes) };
            let changes = vec![Change::Insert(self.rng.below(2) as usize, (0..keys).collect(), item)];
            self.edit(&Edit { changes, ..Edit::default() })?;
            self.deploy(1)?;
            self.deploy(2)?;
            return self.migrate_all().and_then(|()| self.check());
        }
        for build in [0, 1, 2, 3, 2, 3] {
            self.deploy(build)?;
            for _ in 0..self.rng.below(12) {
                self.play_event()?;
                self.check()?;
            }
        }
        Ok(())
    }

    fn play_event(&mut self) -> Result<(), String> {
        if self.rng.chance(0.15) {
            self.node.unload();
        }
        match self.rng.below(40) {
            0 => {
                if self.make_step(DELETE)? {
                    let notes = (self.build >= 2).then_some(0).into_iter().collect();
                    (self.model, self.rest) = (Seen { notes, ..Seen::default() }, 0);
                }
                Ok(())
            }
            1 => self.make_step(FORGET_PEERS).map(drop),
            2..10 => match self.node.call_with_fault(&mut self.rng, MIGRATE, codec::encode_no_arguments())? {
                Some(Ok(answer)) => {
                    self.check_migration(codec::decode(&answer).map_err(|error| error.to_string())?).map(drop)
                }
                Some(Err(failure)) => Err(format!("a migration fails: {failure}")),
                None => Ok(()),
            },
            10..12 => self.migrate_all(),
            12..14 => self.try_older_build(),
            _ => {
                let edit = self.draw_edit();
                self.edit(&edit)
            }
        }
    }

    /// Starts another build, and migrates the model.
    fn deploy(&mut self, build: u32) -> Result<(), String> {
        if build == 3 {
            self.migrate_all()?;
        }
        let (before, model) = (std::mem::replace(&mut self.build, build), &mut self.model);
        match (before, build) {
            (0, 1) => model.maps[0].values_mut().for_each(Item::refine),
            (1, 2) => {
                model.maps[0].values_mut().for_each(|item| item.amount *= 10);
                model.maps[1].values_mut().for_each(Item::refine);
                (model.total, model.cover, model.notes) = (10 * model.total, Vec::new(), BTreeSet::from([0]));
            }
            (2, 3) => model.total = 10 * model.total + self.rest,
            (3, 2) => (model.total, self.rest) = (model.total / 10, model.total % 10),
            _ => {}
        }
        self.node.deploy(registry(build));
        if (before, build) == (1, 2) && self.node.stored_version().is_some() && self.rng.chance(0.3) {
            self.hang_migration()?;
        }
        self.check()
    }

    /// A migration that hangs makes calls fail, blocks only one thread, and does no harm after it has ended.
    fn hang_migration(&mut self) -> Result<(), String> {
        self.node.threads().hang();
        let began = self.node.now();
        let codes = [self.look_fails_with(), self.look_fails_with()];
        let (waited, threads) = (self.node.now() - began, self.node.threads().release());
        if codes != [Some(FailureCode::UnfitState); 2] || !(1..4).contains(&waited.as_secs()) || threads != 1
        {
            return Err(format!(
                "a migration that hangs gives {codes:?} after {waited:?} on {threads} threads"
            ));
        }
        Ok(())
    }

    /// A build that cannot read the stored state must leave it to a newer one.
    fn try_older_build(&mut self) -> Result<(), String> {
        let Some(older) = self.node.stored_version().and_then(|version| version.min(2).checked_sub(1)) else {
            return Ok(());
        };
        self.node.deploy(registry(older));
        let code = self.look_fails_with();
        self.node.deploy(registry(self.build));
        if code == Some(FailureCode::NewerState) {
            Ok(())
        } else {
            Err(format!("build {older} gives {code:?}"))
        }
    }

    /// The operator must learn of each state that cannot be loaded, and not only the caller.
    fn look_fails_with(&mut self) -> Option<FailureCode> {
        self.node.probe().unloadable = None;
        let code = self.node.call("look", codec::encode_no_arguments()).err().map(|failure| failure.code);
        assert_eq!(self.node.probe().unloadable, code, "the report of a state that cannot be loaded");
        code
    }

    /// Calls a built-in method that makes one step. Returns false if the store has failed.
    fn make_step(&mut self, method: &'static str) -> Result<bool, String> {
        let before = self.node.probe().steps;
        let answer = self.node.call_with_fault(&mut self.rng, method, codec::encode_no_arguments())?;
        let steps = self.node.probe().steps - before;
        match answer {
            Some(Ok(_)) if steps == 1 => Ok(true),
            Some(answer) => Err(format!("`{method}` makes {steps} steps, and is answered with {answer:?}")),
            None => Ok(false),
        }
    }

    fn draw_edit(&mut self) -> Edit {
        let (key, rng) = (self.node.take_key() + 1, &mut self.rng);
        let draw_blobs = |rng: &mut Rng| if rng.chance(0.5) { blobs(&[key]) } else { Vec::new() };
        let mut edit = Edit::default();
        for _ in 0..rng.below(4) {
            let (map, entry) = (rng.below(2) as usize, rng.below(4));
            let item = Item { amount: 1 + rng.below(1_000), ..Item::default() };
            edit.changes.push(match rng.below(24) {
                0 => Change::Insert(map, (0..90 + rng.below(30)).collect(), item),
                1 => Change::Replace(map),
                2..5 => Change::Swap,
                5..8 => Change::Remove(map, entry),
                _ => Change::Insert(map, vec![entry], Item { blobs: draw_blobs(rng), ..item }),
            });
        }
        edit.fields = (self.build >= 1 && rng.chance(0.3)).then(|| (rng.below(1_000), draw_blobs(rng)));
        edit.note = (self.build >= 2 && rng.chance(0.4)).then(|| rng.below(3) / 2);
        edit
    }

    fn edit(&mut self, edit: &Edit) -> Result<(), String> {
        let arguments = codec::encode(&(edit,)).expect("an edit can be encoded");
        let Some(answer) = self.node.call_with_fault(&mut self.rng, "edit", arguments)? else {
            return Ok(());
        };
        answer.map_err(|failure| format!("{failure} is the answer to {edit:?}"))?;
        let model = &mut self.model;
        for change in &edit.changes {
            match change {
                Change::Insert(map, keys, item) => {
                    model.maps[*map].extend(keys.iter().map(|key| (*key, item.clone())));
                }
                Change::Remove(map, key) => drop(model.maps[*map].remove(key)),
                Change::Replace(map) => model.maps[*map].clear(),
                Change::Swap => model.maps.swap(0, 1),
            }
        }
        if let Some(fields) = edit.fields.clone() {
            (model.total, model.cover) = fields;
        }
        if let Some(note) = edit.note
            && !model.notes.remove(&note)
        {
            model.notes.insert(note);
        }
        Ok(())
    }

    /// Repeats the migration as an operator does. It must end soon, and then have nothing left to do.
    fn migrate_all(&mut self) -> Result<(), String> {
        for _ in 0..10 {
            let answer = self.node.ask(MIGRATE)?;
            if self.check_migration(answer)? {
                let steps = self.node.probe().steps;
                let (has_migrated, _): (bool, u32) = self.node.ask(MIGRATE)?;
                let is_over = !has_migrated && self.node.probe().steps == steps;
                return if is_over { Ok(()) } else { Err("a migrated state is migrated again".to_owned()) };
            }
        }
        Err("a migration does not end".to_owned())
    }

    /// Checks the answer and the step of the last call of `$migrate`. Returns whether the migration is complete.
    fn check_migration(&self, (has_migrated, version): (bool, u32)) -> Result<bool, String> {
        let (stored, is_complete) = (self.node.stored_version(), version >= self.build);
        let is_right = stored.map_or(is_complete && !has_migrated, |stored| stored == version);
        if !is_right || !(has_migrated || is_complete) {
            return Err(format!(
                "a migration answers ({has_migrated}, {version}), but has stored {stored:?}"
            ));
        }
        if has_migrated && is_complete && self.node.is_in_memory() {
            return Err("an actor stays in memory after its migration".to_owned());
        }
        let written = std::mem::take(&mut self.node.probe().written).into_iter();
        let sizes: Vec<usize> =
            written.filter(|(name, _)| name == "left" || name == "right").map(|(_, size)| size).collect();
        if sizes.len() > STEP_VALUES || (sizes.len() > 1 && sizes.iter().sum::<usize>() > STEP_BYTES) {
            return Err(format!("one step migrates values of the sizes {sizes:?}"));
        }
        Ok(is_complete)
    }

    /// Checks what a handler sees, and which large objects the actor keeps and releases.
    fn check(&mut self) -> Result<(), String> {
        let seen: Seen = self.node.ask("look")?;
        if seen != self.model {
            return Err(format!("a handler sees {seen:?} instead of {:?}", self.model));
        }
        let items = seen.maps.iter().flat_map(BTreeMap::values);
        let blobs: Vec<_> = items.flat_map(|item| &item.blobs).chain(&seen.cover).collect();
        let needed = keys_in(&codec::encode(&blobs).expect("blobs can be encoded"));
        let listed: BTreeSet<String> = self.node.ask(ATTACHMENTS)?;
        let is_migrated = self.node.stored_version().is_some_and(|version| version >= self.build);
        if !needed.is_subset(&listed) || (is_migrated && needed != listed) {
            return Err(format!("the actor lists the attachments {listed:?}, but needs {needed:?}"));
        }
        let released = std::mem::take(&mut self.node.outbox().released);
        let before = std::mem::replace(&mut self.listed, listed);
        let is_complete = before.difference(&self.listed).all(|key| released.contains(key));
        if !is_complete || !released.is_disjoint(&self.listed) {
            return Err(format!("{released:?} are released when {before:?} become {:?}", self.listed));
        }
        Ok(())
    }
}
