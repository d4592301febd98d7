//! Simulates one durable actor whose handlers change its large objects at random.
//!
//! **Problem.** An object that is released too early, or never, shows only a day later. And the actors of a simulated
//! cluster seldom move an object within their state, or have it twice.
//!
//! **Design.** Each turn creates, copies, moves, replaces and removes a few objects: under names, in a plain field, in
//! two maps and in a list. Some turns fail, and some delete the actor. A model says which objects the state has after
//! each turn. The turn must release all objects that the state has lost, and none that it still has. The actor must
//! name exactly these remaining objects when a node asks for them. The store fails at random moments. Some runs end
//! at the limit of objects, and all end with a guest whose handlers are stopped.
//!
//! The other worlds of this package are modules below: for collections, schemas, described types, migrations, the
//! parts of calls, turns, stored states, methods and `TestActor`.
//!
//! **Deliberately absent.** The catalog, which has its own world. Late commits.

mod album;
mod application_faults;
mod builds;
mod calls;
mod changes;
mod collections;
mod diary;
mod faults;
mod guest_effects;
mod guest_rules;
mod guest_turns;
mod guest_uploads;
mod guests;
mod inner_host;
mod keys_across_builds;
mod mailboxes;
mod methods;
mod migrations;
mod model;
mod node;
mod object_faults;
mod planned_host;
mod puppet;
mod recording_host;
mod routing_host;
mod schemas;
mod scripted_guest;
mod shape_change;
mod stored_states;
mod successive_builds;
mod turn_model;
mod turns;
mod typed_calls;
mod types;
mod volatile_turns;

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;

use gritmesh_runtime::{BoxFuture, Failure, FailureCode, Rng, Seed};

use self::album::{
    Album, Change, DEFAULT_KEY, ENTRIES, Ending, ONLY_ID, ONLY_KEY, ONLY_LENGTH, Seen, WITHOUT_KEY,
};
pub use self::calls::play_call_parts;
pub use self::collections::play_collections;
pub use self::diary::play_tested_actor;
use self::faults::FAULT;
pub use self::guest_rules::play_guest_rules;
pub use self::guests::play_guests;
pub use self::methods::play_methods;
pub use self::migrations::play_migrations;
use self::model::Model;
use self::node::LoneNode;
pub use self::schemas::play_schemas;
use self::scripted_guest::describe;
pub use self::stored_states::play_stored_states;
pub use self::turns::play_turns;
pub use self::types::play_actor_types;
use crate::activation::host::objects::ATTACHMENTS;
use crate::activation::host::step::SENDS_PER_STEP_MAX;
use crate::api::described::access::GuestAccess;
use crate::api::described::program::{GuestCall, GuestProgram, GuestProgress};
use crate::api::registry::Registry;
use crate::call::codec;
use crate::durable::attachments::ATTACHMENTS_MAX;
use crate::durable::migration::DELETE;

const TURNS: u32 = 60;

/// The key of a blob of another actor. The node numbers its attachments from 1.
const ALIEN_KEY: u64 = 0;

struct World {
    rng: Rng,
    node: LoneNode,
    model: Model,
    /// The key of the newest attachment.
    last_key: u64,
    /// The keys of all blobs so far, including those that the actor has released or has never had.
    all_blobs: Vec<u64>,
}

/// The changes of one turn.
struct Script {
    changes: Vec<Change>,
    /// The blobs that the turn may put into the state: those of the state before, and those that the turn creates.
    own_blobs: Vec<u64>,
}

/// A guest whose handlers are all stopped.
struct Trapping;

impl GuestProgram for Trapping {
    fn start(&self, _: GuestCall, access: GuestAccess) -> BoxFuture<GuestProgress> {
        Box::pin(ready(GuestProgress::Ended(Err(Failure::new(FailureCode::Trapped, FAULT)), access)))
    }
}

/// Simulates the large objects of one actor.
///
/// # Errors
/// The first broken promise.
pub fn play_attachments(seed: u64) -> Result<(), String> {
    let (rng, node) = (Seed::from_number(seed).rng(), LoneNode::new());
    let mut world = World { rng, node, model: Model::default(), last_key: 0, all_blobs: vec![ALIEN_KEY] };
    (0..TURNS).try_for_each(|turn| world.play_turn().map_err(|wrong| format!("turn {turn}: {wrong}")))?;
    if world.rng.chance(0.06) {
        world.reach_limit().map_err(|wrong| format!("at the limit of objects: {wrong}"))?;
    }
    if world.rng.chance(0.3) {
        world.fill_step().map_err(|wrong| format!("at the limit of messages: {wrong}"))?;
    }
    world.trap().map_err(|wrong| format!("with a guest: {wrong}"))
}

impl World {
    fn play_turn(&mut self) -> Result<(), String> {
        let before = self.model.keys();
        if self.rng.chance(0.2) {
            self.node.unload();
        }
        match self.rng.below(32) {
            0 if self.ask_with_fault(DELETE)? => self.model = Model::default(),
            0 => {}
            1 => _ = self.ask_with_fault("look")?,
            2 | 3 => _ = self.ask_with_fault(ATTACHMENTS)?,
            _ => self.edit()?,
        }
        self.check_releases(&before)?;
        self.check_state()
    }

    /// Calls a method without arguments, which must succeed unless the store fails. Returns whether it has succeeded.
    fn ask_with_fault(&mut self, method: &'static str) -> Result<bool, String> {
        let answer = self.node.call_with_fault(&mut self.rng, method, codec::encode_no_arguments())?;
        Ok(answer.transpose().map_err(|failure| format!("`{method}` fails: {failure}"))?.is_some())
    }

    /// Each name and each place of a blob counts for the limit. A full actor may still replace its objects.
    fn reach_limit(&mut self) -> Result<(), String> {
        self.edit_if_fits(&[Change::Delete], true)?;
        let (name, blob) =
            (|name: &str, key| Change::Attach(name.to_owned(), key, false), self.node.take_key() + 1);
        let mut changes = vec![Change::Create(blob, false), name("first", blob + 1)];
        changes.extend((1..ATTACHMENTS_MAX).map(|_| Change::Push(vec![blob])));
        self.edit_if_fits(&changes, true)?;
        self.edit_if_fits(&[Change::Push(vec![blob])], false)?;
        for (added, fits) in [("second", false), ("first", true)] {
            let key = self.node.take_key() + 1;
            self.edit_if_fits(&[name(added, key)], fits)?;
        }
        self.edit_if_fits(&[Change::Pop, Change::SetField(vec![blob])], true)?;
        self.check_state()?;
        self.edit_if_fits(&[Change::Delete], true)
    }

    /// The release of objects counts as one message of its step. Adding an object needs none.
    fn fill_step(&mut self) -> Result<(), String> {
        self.edit_if_fits(&[Change::Delete], true)?;
        let attach = Change::Attach("first".to_owned(), self.node.take_key() + 1, false);
        self.edit_if_fits(&[attach, Change::Send(SENDS_PER_STEP_MAX)], true)?;
        for (sends, fits) in [(SENDS_PER_STEP_MAX, false), (SENDS_PER_STEP_MAX - 1, true)] {
            self.edit_if_fits(&[Change::Detach("first".to_owned()), Change::Send(sends)], fits)?;
        }
        self.check_state()
    }

    /// Runs a handler without faults, which must succeed if and only if it stays within the limits.
    fn edit_if_fits(&mut self, changes: &[Change], fits: bool) -> Result<(), String> {
        let arguments = codec::encode(&(changes, Ending::Reply)).expect("a script can be encoded");
        let (before, answer) = (self.model.keys(), self.node.call("edit", arguments));
        if answer.is_ok() != fits {
            return Err(format!("{:?} is answered with {answer:?}", changes.last()));
        }
        if fits {
            self.model = self.model.after(changes);
        }
        self.check_releases(&before)
    }

    /// A handler that is stopped counts as not run. So no step records its failure as the answer to a key.
    fn trap(&mut self) -> Result<(), String> {
        let (name, schema) =
            Registry::new().with::<Album>().schema().types.pop_first().expect("the type is registered");
        let mut registry = Registry::new();
        registry.add(describe(&name, schema, Arc::new(Trapping))).expect("the registry is empty");
        self.node.deploy(registry);
        let arguments = codec::encode(&([Change::Pop], Ending::Reply)).expect("a script can be encoded");
        match self.node.call_with_fault(&mut self.rng, "edit", arguments)? {
            Some(Err(Failure { code: FailureCode::Trapped, .. })) | None => Ok(()),
            Some(answer) => Err(format!("a stopped handler is answered with {answer:?}")),
        }
    }

    /// Runs a handler with a random script. The model changes only if the handler must succeed.
    fn edit(&mut self) -> Result<(), String> {
        // A turn that has failed may have created fewer attachments than its script says.
        let last_key = self.node.take_key();
        self.last_key = last_key;
        self.all_blobs.retain(|key| *key <= last_key);
        let mut script = Script { changes: Vec::new(), own_blobs: self.model.blobs().collect() };
        for _ in 0..=self.rng.below(4) {
            let change = self.draw_change(&mut script);
            script.changes.push(change);
        }
        let Script { changes, own_blobs } = script;
        let ending = match self.rng.below(16) {
            0 => Ending::Panic,
            1 | 2 => Ending::Refuse,
            _ => Ending::Reply,
        };
        let arguments = codec::encode(&(&changes, ending)).expect("a script can be encoded");
        let is_full = self.rng.chance(0.1);
        self.node.outbox().is_full = is_full;
        let answer = match is_full {
            true => Some(self.node.call("edit", arguments)),
            false => self.node.call_with_fault(&mut self.rng, "edit", arguments)?,
        };
        let Some(answer) = answer else { return Ok(()) };
        let mut outbox = self.node.outbox();
        if std::mem::take(&mut outbox.is_full) && !outbox.released.is_empty() {
            return Err(format!("{changes:?} sends a message although the outbox is full"));
        }
        let has_refused = std::mem::take(&mut outbox.has_refused);
        drop(outbox);
        let after = self.model.after(&changes);
        let is_valid = after.blobs().all(|key| own_blobs.contains(&key));
        let succeeds = ending == Ending::Reply && is_valid && !has_refused;
        if answer.is_ok() != succeeds {
            return Err(format!(
                "{changes:?} with {ending:?} on {:?} is answered with {answer:?}",
                self.model
            ));
        }
        if succeeds {
            self.model = after;
        }
        Ok(())
    }

    /// Draws a change. The changes that create its blobs are added to the script.
    fn draw_change(&mut self, script: &mut Script) -> Change {
        let (map, entry) = (self.rng.below(2) as usize, self.rng.below(ENTRIES as u64));
        let name = format!("picture {}", self.rng.below(2));
        match self.rng.below(40) {
            0..6 => {
                self.last_key += 1;
                Change::Attach(name, self.last_key, self.rng.chance(0.5))
            }
            6..9 => Change::Detach(name),
            9..13 => Change::SetField(self.draw_blobs(script)),
            13..22 => Change::Insert(map, entry, self.draw_blobs(script)),
            22..26 => Change::Remove(map, entry),
            26 => Change::Clear(map),
            27 => Change::Replace(map),
            28..31 => Change::Swap,
            31..34 => Change::Push(self.draw_blobs(script)),
            34..37 => Change::Pop,
            37 => Change::ClearList,
            38 => Change::Reset,
            _ => Change::Delete,
        }
    }

    /// Draws the blobs of one value: new ones, copies of the actor's own, and rarely the default value or one that
    /// the actor may not have.
    fn draw_blobs(&mut self, script: &mut Script) -> Vec<u64> {
        let mut keys = Vec::new();
        for _ in 0..self.rng.below(3) {
            if self.rng.chance(0.06) {
                let unattached = [DEFAULT_KEY, ONLY_ID, ONLY_LENGTH, ONLY_KEY, WITHOUT_KEY];
                keys.push(unattached[self.rng.below(unattached.len() as u64) as usize]);
            } else if script.own_blobs.is_empty() || self.rng.chance(0.4) {
                self.last_key += 1;
                script.changes.push(Change::Create(self.last_key, self.rng.chance(0.5)));
                script.own_blobs.push(self.last_key);
                self.all_blobs.push(self.last_key);
                keys.push(self.last_key);
            } else {
                let known = if self.rng.chance(0.1) { &self.all_blobs } else { &script.own_blobs };
                keys.push(known[self.rng.below(known.len() as u64) as usize]);
            }
        }
        keys
    }

    /// Checks the messages of the last turn. An object that no step has contained need not be released: the catalog
    /// asks the actor about it later.
    fn check_releases(&self, before: &BTreeSet<String>) -> Result<(), String> {
        let released = std::mem::take(&mut self.node.outbox().released);
        let (model, kept) = (&self.model, self.model.keys());
        if let Some(key) = released.intersection(&kept).next() {
            return Err(format!("the attachment {key} is released, but the state has it: {model:?}"));
        }
        match before.difference(&kept).find(|key| !released.contains(*key)) {
            Some(key) => {
                Err(format!("the attachment {key} is not released, but the state has lost it: {model:?}"))
            }
            None => Ok(()),
        }
    }

    /// Checks what a handler sees, and which attachments the actor names when a node asks.
    fn check_state(&mut self) -> Result<(), String> {
        let seen: Seen = self.node.ask("look")?;
        if seen != self.model.seen() {
            return Err(format!("a handler sees {seen:?} instead of {:?}", self.model));
        }
        let listed: BTreeSet<String> = self.node.ask(ATTACHMENTS)?;
        if listed != self.model.keys() {
            return Err(format!("the actor lists the attachments {listed:?} for the state {:?}", self.model));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_actor_releases_exactly_the_objects_that_its_state_loses() {
        for seed in 0..50 {
            assert_eq!(play_attachments(seed), Ok(()), "seed {seed}");
        }
    }
}
