//! Finds the objects that a step adds to the objects of the previous step.
//!
//! A replica that has all objects of one step needs only the added objects for the next step. The search
//! follows steps, nodes of trees and mailboxes, blobs with their pieces, and sent messages. It leaves out
//! received messages, which are stored with their senders, and the ids of builds, which name no objects.

use std::collections::BTreeSet;

use crate::chunks;
use crate::error::{GritError, ObjectError, ReadError};
use crate::id::{ObjectId, ObjectKind};
use crate::map::{self, MapKind, SortedMap, Value};
use crate::message::Message;
use crate::objects::{Objects, read_checked};
use crate::step::Step;

/// Maximum depth of trees that contain other trees.
pub const TREE_DEPTH_MAX: usize = 32;

/// Maximum number of objects in one result: about the number that a change of a million entries creates.
pub const COLLECT_OBJECTS_MAX: usize = 1 << 20;

/// The ids of all objects that are reachable from a step but not from the previous step, including the step
/// itself. If the previous step is not known, for example after the history was cut, the result contains all
/// objects of the step's state.
///
/// # Errors
/// If an object cannot be read, trees are nested too deeply, or there are more than [`COLLECT_OBJECTS_MAX`].
pub fn collect_step(
    objects: &dyn Objects,
    step: ObjectId,
    previous_is_known: bool,
) -> Result<BTreeSet<(ObjectId, ObjectKind)>, GritError> {
    let mut collector = Collector { objects, found: BTreeSet::new() };
    let after = collector.step(&step)?;
    let before = match after.previous.filter(|_| previous_is_known) {
        Some(previous) => Some(collector.step(&previous)?),
        None => None,
    };
    let before = before.as_ref();
    collector.add(step, ObjectKind::Step)?;
    collector.tree(before.map(|step| step.core), Some(after.core), TREE_DEPTH_MAX)?;
    collector.mailbox(before.and_then(|step| step.inbox), after.inbox)?;
    let sent = collector.mailbox(before.and_then(|step| step.outbox), after.outbox)?;
    for difference in sent {
        collector.messages(difference.before, difference.after)?;
    }
    if let Some(journal) = after.journal {
        collector.blob(&journal)?;
    }
    Ok(collector.found)
}

/// The ids of all objects that are reachable from the value `after` but not from the value `before`. Both are
/// values in a tree.
///
/// # Errors
/// Like [`collect_step`].
pub fn collect_value(
    objects: &dyn Objects,
    before: Option<&Value>,
    after: &Value,
) -> Result<BTreeSet<(ObjectId, ObjectKind)>, GritError> {
    let mut collector = Collector { objects, found: BTreeSet::new() };
    collector.value(before, after, TREE_DEPTH_MAX)?;
    Ok(collector.found)
}

struct Collector<'a> {
    objects: &'a dyn Objects,
    found: BTreeSet<(ObjectId, ObjectKind)>,
}

impl Collector<'_> {
    /// Adds an object. Returns whether it is new.
    fn add(&mut self, id: ObjectId, kind: ObjectKind) -> Result<bool, GritError> {
        let is_new = self.found.insert((id, kind));
        if self.found.len() > COLLECT_OBJECTS_MAX {
            let (size, limit) = (self.found.len() as u64, COLLECT_OBJECTS_MAX as u64);
            return Err(GritError::Argument(ObjectError::TooLarge { what: "a collection", size, limit }));
        }
        Ok(is_new)
    }

    fn step(&self, id: &ObjectId) -> Result<Step, GritError> {
        let bytes = read_checked(self.objects, ObjectKind::Step, id)?;
        Step::decode(&bytes).map_err(|error| GritError::Object { id: *id, error })
    }

    fn tree(
        &mut self,
        before: Option<ObjectId>,
        after: Option<ObjectId>,
        depth: usize,
    ) -> Result<(), GritError> {
        if before == after {
            return Ok(());
        }
        for difference in self.map(MapKind::Tree, before, after)? {
            if let Some(after) = difference.after {
                self.value(difference.before.as_ref(), &after, depth)?;
            }
        }
        Ok(())
    }

    fn mailbox(
        &mut self,
        before: Option<ObjectId>,
        after: Option<ObjectId>,
    ) -> Result<Vec<map::Difference>, GritError> {
        self.map(MapKind::Mailbox, before, after)
    }

    fn map(
        &mut self,
        kind: MapKind,
        before: Option<ObjectId>,
        after: Option<ObjectId>,
    ) -> Result<Vec<map::Difference>, GritError> {
        let before = SortedMap::new(self.objects, kind, before);
        let after = SortedMap::new(self.objects, kind, after);
        let compared = map::compare(&before, &after)?;
        for id in compared.new_nodes {
            self.add(id, kind.object_kind())?;
        }
        Ok(compared.differences)
    }

    fn value(&mut self, before: Option<&Value>, after: &Value, depth: usize) -> Result<(), GritError> {
        match (before, after) {
            (Some(before), after) if before == after => Ok(()),
            (_, Value::Bytes(_) | Value::Message { .. }) => Ok(()),
            (_, Value::Blob(id)) => self.blob(id),
            (before, Value::Tree(id)) => {
                let error = ObjectError::TooDeep { what: "a tree", limit: TREE_DEPTH_MAX };
                let depth = depth.checked_sub(1).ok_or(GritError::Object { id: *id, error })?;
                let before = match before {
                    Some(Value::Tree(before)) => Some(*before),
                    _ => None,
                };
                self.tree(before, Some(*id), depth)
            }
        }
    }

    /// Adds a blob with its pieces.
    fn blob(&mut self, id: &ObjectId) -> Result<(), GritError> {
        let mut waiting = vec![*id];
        while let Some(id) = waiting.pop() {
            // If a piece occurs twice, its own pieces are read only once.
            if self.add(id, ObjectKind::Blob)? {
                self.pieces(&id, &mut waiting)?;
            }
        }
        Ok(())
    }

    /// Adds the pieces of a blob. Leaves are listed but not read, because they contain most of the bytes.
    fn pieces(&mut self, id: &ObjectId, waiting: &mut Vec<ObjectId>) -> Result<(), GritError> {
        let (level, pieces) = chunks::pieces(self.objects, id)?;
        for piece in pieces {
            match level {
                1 => {
                    self.add(piece, ObjectKind::Blob)?;
                }
                _ => waiting.push(piece),
            }
        }
        Ok(())
    }

    /// Adds the messages that the actor has sent to one receiver since the previous step.
    fn messages(&mut self, before: Option<Value>, after: Option<Value>) -> Result<(), GritError> {
        let known = match before {
            Some(Value::Message { sequence, .. }) => sequence,
            _ => 0,
        };
        let Some(Value::Message { sequence, id }) = after else { return Ok(()) };
        let (mut expected, mut next) = (sequence, Some(id));
        while let Some(id) = next.filter(|_| expected > known) {
            let bytes = match read_checked(self.objects, ObjectKind::Message, &id) {
                Ok(bytes) => bytes,
                // Without an earlier message to stop at, the loop also reaches messages that older steps sent. A
                // missing one is not an error, because the history may have been cut.
                Err(GritError::Read(ReadError::Missing(_))) if known == 0 && expected < sequence => break,
                Err(error) => return Err(error),
            };
            let message = Message::view(&bytes).map_err(|error| GritError::Object { id, error })?;
            // The sequence numbers must decrease by one, so a cycle of messages fails here and cannot loop forever.
            if message.sequence() != expected {
                let error = ObjectError::BrokenLink { what: "an outbox" };
                return Err(GritError::Object { id, error });
            }
            self.add(id, ObjectKind::Message)?;
            if let Some(content) = message.content_blob() {
                self.blob(&content)?;
            }
            (expected, next) = (expected - 1, message.previous());
        }
        Ok(())
    }
}
