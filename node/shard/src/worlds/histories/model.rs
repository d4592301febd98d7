//! What a shard contains, as plain values. The model knows no packs, trees or caches.

use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use gritmesh_runtime::{ActorAddress, Table};
use gritmesh_store::ObjectId;

use crate::disk_tables;
use crate::{ActorKey, Command, CutCommand, ReminderRow, keys};

pub(super) const ACTORS: usize = 3;
/// The name of each collection, and the length of its keys. With long keys, few entries make a deep tree.
pub(super) const COLLECTIONS: [(&str, usize); 2] = [("short", 1), ("long", 500)];

pub(super) fn address(actor: usize) -> ActorAddress {
    ActorAddress::new("vault", ["a", "ab", "b"][actor]).expect("the names are valid")
}

pub(super) fn key(actor: usize) -> ActorKey {
    ActorKey::of(&address(actor))
}

/// A value that repeats one byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fill {
    pub(super) byte: u8,
    pub(super) length: usize,
}

impl Fill {
    pub(super) fn bytes(self) -> Vec<u8> {
        vec![self.byte; self.length]
    }
}

/// The data of an actor after a step.
#[derive(Clone, Debug, Default)]
pub(super) struct ActorData {
    pub(super) state: Option<Fill>,
    pub(super) collections: [BTreeMap<u8, Fill>; 2],
    /// The sequence number of the last message from each actor, and to each actor.
    pub(super) received: [u64; ACTORS],
    pub(super) sent: [u64; ACTORS],
    pub(super) reminders: BTreeMap<String, ReminderRow>,
}

impl ActorData {
    /// Whether a deletion would remove anything.
    pub(super) fn has_values(&self) -> bool {
        self.state.is_some() || self.collections.iter().any(|entries| !entries.is_empty())
    }

    /// The entries of a collection, from a key on.
    pub(super) fn entries(&self, field: usize, from: u8) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        self.collections[field].range(from..).map(move |(at, value)| (entry_key(field, *at), value.bytes()))
    }
}

pub(super) fn entry_key(field: usize, at: u8) -> Vec<u8> {
    vec![at; COLLECTIONS[field].1]
}

/// The table and the key of a row.
pub(super) type Place = (Table, Vec<u8>);

/// A step, committed or not.
#[derive(Debug)]
pub(super) struct ModelStep {
    pub(super) id: ObjectId,
    pub(super) previous: Option<ObjectId>,
    pub(super) time_unix_ms: u64,
    pub(super) deletes: bool,
    pub(super) data: ActorData,
    /// The rows that the step writes or deletes.
    pub(super) rows: Vec<(Place, Option<Bytes>)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct ModelHistory {
    /// All committed steps, including those that were cut.
    pub(super) steps: Vec<Rc<ModelStep>>,
    /// The number of steps that were cut.
    pub(super) cut: usize,
    /// The first page of the list of objects that the last cut has not deleted yet.
    pub(super) remainder: Option<ObjectId>,
}

impl ModelHistory {
    pub(super) fn kept(&self) -> &[Rc<ModelStep>] {
        &self.steps[self.cut..]
    }

    pub(super) fn was_cut(&self, id: ObjectId) -> bool {
        self.steps[..self.cut].iter().any(|step| step.id == id)
    }

    fn apply_cut(&mut self, cut: &CutCommand) -> bool {
        let knows_all_steps = self.steps.len() as u64 <= cut.newest;
        let is_next =
            knows_all_steps && cut.from == self.cut as u64 + 1 && cut.remainders.0 == self.remainder;
        if is_next {
            (self.cut, self.remainder) = (self.cut + cut.steps.len(), cut.remainders.1);
        }
        is_next
    }
}

/// The shard after a log entry.
#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    pub(super) histories: [ModelHistory; ACTORS],
    /// The rows of all tables except Head and Object. For a message, the model keeps only the arguments.
    pub(super) rows: BTreeMap<Place, Bytes>,
}

impl Model {
    /// Applies a step. Returns whether it is committed.
    pub(super) fn apply_step(&mut self, actor: usize, step: &Rc<ModelStep>) -> bool {
        let steps = &mut self.histories[actor].steps;
        if steps.last().map(|head| head.id) != step.previous {
            return false;
        }
        steps.push(Rc::clone(step));
        for (place, row) in &step.rows {
            match row {
                Some(row) => self.rows.insert(place.clone(), row.clone()),
                None => self.rows.remove(place),
            };
        }
        true
    }

    /// Applies a command that is not a step. Returns whether it is accepted.
    pub(super) fn apply(&mut self, actor: usize, command: &Command) -> bool {
        let (table, deleted) = match command {
            Command::CutHistory(cut) => return self.histories[actor].apply_cut(cut),
            Command::Pause { actor, row } => {
                self.rows.insert((disk_tables::PAUSED, actor.as_bytes().to_vec()), row.encode().into());
                return true;
            }
            Command::Resume { actor } => (disk_tables::PAUSED, vec![actor.as_bytes().to_vec()]),
            Command::Acknowledged { sender, receiver, up_to } => (
                disk_tables::OUTBOX,
                (1..=*up_to).map(|sequence| keys::outbox(sender, receiver, sequence)).collect(),
            ),
            Command::ExpireIdempotencyRecords { keys } => {
                (disk_tables::IDEMPOTENCY_RECORD, keys.iter().map(|key| key.to_vec()).collect())
            }
            Command::DropDeadLetter { receiver, sender, sequence } => {
                (disk_tables::DEAD_LETTER, vec![keys::dead_letter(receiver, sender, *sequence)])
            }
            Command::Step(_)
            | Command::OutsideMessage { .. }
            | Command::SetLevel { .. }
            | Command::Purge(_)
            | Command::Fence(_) => {
                unreachable!("steps have their own method, and the world proposes no other commands")
            }
        };
        deleted.into_iter().for_each(|key| drop(self.rows.remove(&(table, key))));
        true
    }

    pub(super) fn rows_of(&self, table: Table) -> impl Iterator<Item = (&Vec<u8>, &Bytes)> {
        self.rows.iter().filter(move |((of, _), _)| *of == table).map(|((_, key), row)| (key, row))
    }

    /// The keys of an actor's dead letters.
    pub(super) fn letters(&self, actor: usize) -> Vec<&Vec<u8>> {
        let (actor, letters) = (key(actor), self.rows_of(disk_tables::DEAD_LETTER));
        letters.map(|(key, _)| key).filter(|key| key.starts_with(actor.as_bytes())).collect()
    }
}
