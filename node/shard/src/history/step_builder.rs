//! Turns a draft into a step: builds its objects, and the command that makes it the head.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use gritmesh_actor::{Draft, Flushed, InvocationSource, Outgoing, RetriedFiring, SENDS_PER_STEP_MAX};
use gritmesh_runtime::{Failure, FailureCode, NAME_BYTES_MAX, UnixTime};
use gritmesh_store::{
    CONTENT_BYTES_MAX, Changes, Content, INLINE_VALUE_BYTES_MAX, MemoryObjects, Message, Object, ObjectId,
    ObjectKind, Pack, PackError, SortedMap, Step, Value, blob_of,
};

use super::actor::{ActorHistory, Newest, STATE, field};
use super::mailbox::LastMessage;
use super::reminder_changes::ChangedReminders;
use crate::command::{DeadLetterEntry, OutboxEntry, ReminderEntry, StepCommand};
use crate::keys::{self, ActorKey};
use crate::objects::located;
use crate::replay::{LetterDeletion, split_key};
use crate::rows::{DeadLetterRow, IdempotencyRow, OutboxRow};

/// Size limit of a step in a log entry. It covers the pack and the table rows, so the step's messages count twice. A
/// dead letter is not counted, because its message has already passed this limit in an earlier step.
const STEP_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The command of a step, and its messages to volatile actors.
type BuiltStep = (StepCommand, Vec<Outgoing>);

/// A step under construction.
struct StepBuilder {
    objects: Vec<Object>,
    outbox: Vec<OutboxEntry>,
    time_unix_ms: u64,
    epoch: u64,
    snapshot_epoch: u64,
}

impl ActorHistory {
    /// Builds the next step from a draft. The new step becomes the history's newest step immediately, before it is
    /// committed. `objects` are the new objects that it has so far.
    pub(super) fn build_step(&mut self, draft: Draft, objects: Vec<Object>) -> Result<BuiltStep, Failure> {
        let proposer = &self.pool.proposer;
        let mut builder = StepBuilder {
            objects,
            outbox: Vec::new(),
            time_unix_ms: proposer.now_unix_ms(),
            epoch: proposer.epoch(self.pool.token),
            snapshot_epoch: proposer.snapshot_epoch(),
        };
        if draft.deletes {
            self.core.clear();
            self.state = None;
        }
        self.set_state(draft.state, &mut builder);
        self.set_collections(draft.collections, &mut builder)?;
        let core = self.core(&mut builder)?;
        let (durable, volatile): (Vec<_>, Vec<_>) = draft.sends.into_iter().partition(|sent| sent.durable);
        self.add_messages(durable, &mut builder)?;
        self.move_cursor(&draft.origin, &mut builder)?;
        let reminders = self.changed_reminders(&draft.origin, draft.reminders, &builder)?;
        let (previous, number) = self.newest.map_or((None, 1), |newest| (Some(newest.id), newest.number + 1));
        let step = Step {
            previous,
            number,
            actor: self.address.clone(),
            inbox: self.inbox.root,
            outbox: self.outbox.root,
            core,
            build: self.pool.proposer.build_of(&self.address),
            epoch: builder.epoch,
            snapshot_epoch: builder.snapshot_epoch,
            time: UnixTime(builder.time_unix_ms),
            method: method_name(&draft.method).to_owned(),
            journal: None,
            cost: draft.cost,
        };
        let step = Object::new(ObjectKind::Step, step.encode());
        let head = step.id();
        builder.objects.push(step);
        let pack = Pack::encode(&builder.objects).map_err(too_large)?;
        let located = self.keep_objects(head, core, &builder.objects);
        self.newest = Some(Newest { id: head, number, deletes: draft.deletes });
        let refused = (&*draft.method, draft.dead_letter);
        let (dead_letter, outside) = self.change_letters(&draft.origin, &draft.answer, refused, &builder)?;
        let mut reminders = match (reminders, self.reminders.get_mut()) {
            (Some(changed), Some(reminders)) => changed.apply(head, reminders),
            _ => Vec::new(),
        };
        reminders.extend(outside);
        let command = StepCommand {
            actor: self.actor.clone(),
            expected: previous,
            number,
            head,
            time_unix_ms: builder.time_unix_ms,
            epoch: builder.epoch,
            located,
            outbox: builder.outbox,
            reminders,
            answer: self.recorded_answer(number, &draft.origin, draft.answer, builder.time_unix_ms),
            dead_letter,
            deletes: draft.deletes,
            pack: Bytes::from_owner(Arc::clone(pack.bytes())),
        };
        if command.size_hint() - letter_bytes(&command) > STEP_BYTES_MAX {
            return Err(Failure::new(FailureCode::TooLarge, "the step's messages or answer are too large"));
        }
        Ok((command, volatile))
    }

    fn set_state(&mut self, state: Option<Vec<u8>>, builder: &mut StepBuilder) {
        let Some(state) = state else {
            // Even a step without any state has a core.
            self.core.entry(STATE.to_vec()).or_insert_with(|| Value::Bytes(Vec::new()));
            return;
        };
        let value = if state.len() > INLINE_VALUE_BYTES_MAX {
            let (id, objects) = blob_of(&state);
            builder.objects.extend(objects);
            Value::Blob(id)
        } else {
            Value::Bytes(state.clone())
        };
        self.core.insert(STATE.to_vec(), value);
        self.state = Some(state.into());
    }

    fn set_collections(
        &mut self,
        collections: Vec<(&'static str, Flushed)>,
        builder: &mut StepBuilder,
    ) -> Result<(), Failure> {
        for (name, flushed) in collections {
            match flushed.root {
                Some(root) => self.core.insert(field(name), Value::Tree(ObjectId::from_bytes(root))),
                None => self.core.remove(&field(name)),
            };
            for object in flushed.objects {
                // The pool usually has this object from the flush, with its hash, so the hash need not be
                // computed again.
                let own = self.pool.flushed(&ObjectId::from_bytes(object.id));
                builder.objects.push(match own {
                    Some(own) => own,
                    None => checked(object.kind, object.bytes)?,
                });
            }
        }
        Ok(())
    }

    /// Builds the core, which is part of every pack.
    fn core(&self, builder: &mut StepBuilder) -> Result<ObjectId, Failure> {
        let nothing = MemoryObjects::new();
        let entries: Changes =
            self.core.iter().map(|(name, value)| (name.clone(), Some(value.clone()))).collect();
        let edited = SortedMap::tree(&nothing, None).edit(entries).map_err(|it| self.pool.read_failed(it))?;
        builder.objects.extend(edited.new);
        Ok(edited.root.expect("a core always contains the state"))
    }

    /// Builds the messages to durable actors, each with the next sequence number of its pair.
    fn add_messages(&mut self, sends: Vec<Outgoing>, builder: &mut StepBuilder) -> Result<(), Failure> {
        if sends.is_empty() {
            return Ok(());
        }
        if sends.len() > SENDS_PER_STEP_MAX {
            let detail = format!("a step sends at most {SENDS_PER_STEP_MAX} messages");
            return Err(Failure::new(FailureCode::BadArguments, detail));
        }
        // An empty or overlong method name is refused here. Replicas could not decode it, and would report damage.
        if sends.iter().any(|sent| !(1..=NAME_BYTES_MAX).contains(&sent.method.len())) {
            let detail = format!("a message's method has 1 to {NAME_BYTES_MAX} bytes");
            return Err(Failure::new(FailureCode::BadArguments, detail));
        }
        let mut changes = Changes::new();
        for sent in sends {
            let peer = sent.to.as_key().as_bytes();
            let last = match changes.get(peer) {
                Some(Some(Value::Message { sequence, id })) => Some((*sequence, *id)),
                _ => self.outbox.last(&self.pool, &sent.to)?,
            };
            let (sequence, previous) = match last {
                Some((sequence, id)) => (sequence + 1, Some(id)),
                None => (self.pool.first_sequence()?, None),
            };
            let (content, row_content) = if sent.arguments.len() > CONTENT_BYTES_MAX {
                let (id, objects) = blob_of(&sent.arguments);
                builder.objects.extend(objects);
                (Content::Blob(id), Some(Bytes::from(sent.arguments)))
            } else {
                (Content::Bytes(sent.arguments), None)
            };
            let message = Message {
                sender: self.address.clone(),
                receiver: sent.to.clone(),
                sequence,
                previous,
                method: sent.method.into_owned(),
                snapshot_epoch: builder.snapshot_epoch,
                headers: Vec::new(),
                content,
            };
            let message = Object::new(ObjectKind::Message, message.encode());
            let id = message.id();
            let bytes = Bytes::from_owner(Arc::clone(message.bytes()));
            let row = OutboxRow { id, message: bytes, content: row_content };
            let receiver = ActorKey::of(&sent.to);
            builder.outbox.push(OutboxEntry { receiver, sequence, row: row.encode().into() });
            builder.objects.push(message);
            changes.insert(peer.to_vec(), Some(Value::Message { sequence, id }));
        }
        let lasts = lasts(&changes);
        self.outbox.root = self.edit_mailbox(self.outbox.root, changes, builder)?;
        self.outbox.keep_all(lasts, &self.pool.limits);
        Ok(())
    }

    /// Stores the processed message as the last one from its sender, so that it is not processed again.
    fn move_cursor(&mut self, origin: &InvocationSource, builder: &mut StepBuilder) -> Result<(), Failure> {
        let InvocationSource::Message { from, sequence, id, .. } = origin else { return Ok(()) };
        let (peer, id) = (from.as_key().as_bytes(), ObjectId::from_bytes(*id));
        let value = Value::Message { sequence: *sequence, id };
        let changes = BTreeMap::from([(peer.to_vec(), Some(value))]);
        let lasts = lasts(&changes);
        self.inbox.root = self.edit_mailbox(self.inbox.root, changes, builder)?;
        self.inbox.keep_all(lasts, &self.pool.limits);
        Ok(())
    }

    fn edit_mailbox(
        &self,
        root: Option<ObjectId>,
        changes: Changes,
        builder: &mut StepBuilder,
    ) -> Result<Option<ObjectId>, Failure> {
        let edited = self.pool.edit_mailbox(root, changes)?;
        builder.objects.extend(edited.new);
        Ok(edited.root)
    }

    fn changed_reminders(
        &self,
        origin: &InvocationSource,
        requested: Vec<gritmesh_actor::ReminderChange>,
        builder: &StepBuilder,
    ) -> Result<Option<ChangedReminders>, Failure> {
        let mut changed = ChangedReminders::default();
        if let InvocationSource::Reminder { name, .. } = origin {
            changed.reschedule(self.reminders(), name, builder.time_unix_ms);
        }
        changed.add_requested(requested)?;
        if changed.is_empty() {
            return Ok(None);
        }
        changed.check_count(self.reminders())?;
        match self.broken.get().is_some() {
            true => Err(Failure::new(FailureCode::ActivationFailed, "the actor's reminders cannot be read")),
            false => Ok(Some(changed)),
        }
    }

    /// Keeps the objects that later steps may need, and returns their ids.
    fn keep_objects(&self, step: ObjectId, core: ObjectId, objects: &[Object]) -> Vec<ObjectId> {
        let mut kept: Vec<ObjectId> =
            located(core, objects.iter().map(|object| (object.kind(), object.id()))).collect();
        // Equal parts of a value are the same object, so an id may occur twice.
        kept.sort_unstable();
        kept.dedup();
        let bytes = |id: &ObjectId| {
            let object = objects.iter().find(|object| object.id() == *id);
            (*id, Arc::clone(object.expect("the ids were taken from these objects").bytes()))
        };
        self.pool.add_step(step, kept.iter().map(bytes));
        kept
    }

    fn recorded_answer(
        &mut self,
        step: u64,
        origin: &InvocationSource,
        answer: Option<Result<Vec<u8>, Failure>>,
        time_unix_ms: u64,
    ) -> Option<(Bytes, Bytes)> {
        let (
            InvocationSource::Keyed { key, request } | InvocationSource::Outside { key, request, .. },
            Some(answer),
        ) = (origin, answer)
        else {
            return None;
        };
        let suffix = keys::idempotency_suffix(split_key(key).1);
        let answer = IdempotencyRow { time_unix_ms, request: *request, answer };
        let row = answer.encode();
        self.keep_answer(step, suffix.clone(), answer);
        Some((suffix.into(), row.into()))
    }

    /// Returns the entries of the step that delete or add a dead letter, or delete a message from outside. If
    /// the message that the step processes becomes a dead letter, `refused` contains the failure.
    fn change_letters(
        &mut self,
        origin: &InvocationSource,
        answer: &Option<Result<Vec<u8>, Failure>>,
        refused: (&str, Option<Failure>),
        builder: &StepBuilder,
    ) -> Result<(Option<DeadLetterEntry>, Option<ReminderEntry>), Failure> {
        let step = self.newest.expect("the new step is already the newest one");
        let (method, failure) = refused;
        match (origin, failure) {
            (InvocationSource::Outside { name, .. }, None) => {
                let name = Bytes::copy_from_slice(name.as_bytes());
                Ok((None, Some(ReminderEntry { name, row: None })))
            }
            (InvocationSource::Keyed { key, .. }, None) if matches!(answer, Some(Ok(_))) => {
                let Some(letter) = split_key(key).0 else { return Ok((None, None)) };
                let found = self.letters.find(&letter, &self.address, &self.pool);
                let Some(found) = found.map_err(|error| self.pool.failed(error))? else {
                    return Ok((None, None));
                };
                self.letters.delete(step.number, found.clone(), &self.pool);
                Ok(match found {
                    LetterDeletion::FromActor(letter) => (Some(letter), None),
                    LetterDeletion::FromOutside(letter) => (None, Some(letter)),
                })
            }
            (_, None) => Ok((None, None)),
            (_, Some(failure)) => {
                let time_unix_ms = builder.time_unix_ms;
                Ok((self.dead_letter(origin, step, (method, failure), time_unix_ms), None))
            }
        }
    }

    /// Builds the dead letter of the message or reminder that the step processes. A message from outside gets no letter
    /// here, because the shard makes that letter itself.
    fn dead_letter(
        &mut self,
        origin: &InvocationSource,
        step: Newest,
        (method, failure): (&str, Failure),
        time_unix_ms: u64,
    ) -> Option<DeadLetterEntry> {
        let (sender, sequence, id, arguments, reminder) = match origin {
            InvocationSource::Message { from, sequence, id, arguments, .. } => {
                let arguments = arguments.as_ref().map(|bytes| Bytes::from_owner(Arc::clone(bytes)));
                (ActorKey::of(from), *sequence, ObjectId::from_bytes(*id), arguments, None)
            }
            InvocationSource::Reminder { name, .. } => {
                let arguments = self.reminders().get(&**name)?.arguments.clone();
                let sequence = keys::letter_of_reminder(step.number);
                let name = RetriedFiring::read(name).map_or(&**name, |firing| firing.reminder);
                (self.actor.clone(), sequence, step.id, Some(arguments), Some(name.to_owned()))
            }
            InvocationSource::Call | InvocationSource::Keyed { .. } | InvocationSource::Outside { .. } => {
                return None;
            }
        };
        let method = method_name(method).to_owned();
        // The letter omits the application's data: no operator sees it, and it may not fit into a log entry.
        let failure = Failure { data: Vec::new(), ..failure };
        let row = DeadLetterRow { id, time_unix_ms, method, failure, arguments, reminder }.encode();
        self.letters.add(step.number, row.len());
        Some(DeadLetterEntry { sender, sequence, row: Some(row.into()) })
    }
}

/// The size of the dead letter that a step makes.
fn letter_bytes(step: &StepCommand) -> usize {
    step.dead_letter.as_ref().and_then(|letter| letter.row.as_ref()).map_or(0, Bytes::len)
}

/// The last message to or from each other actor in these changes.
fn lasts(changes: &Changes) -> Vec<(Vec<u8>, LastMessage)> {
    let last = |(peer, value): (&Vec<u8>, &Option<Value>)| match value {
        Some(Value::Message { sequence, id }) => Some((peer.clone(), (*sequence, *id))),
        _ => None,
    };
    changes.iter().filter_map(last).collect()
}

/// Truncates a method name to the maximum length, or returns `?` if it is empty. A sender can give any name.
fn method_name(method: &str) -> &str {
    match &method[..method.floor_char_boundary(NAME_BYTES_MAX)] {
        "" => "?",
        name => name,
    }
}

fn checked(kind: u8, bytes: Arc<[u8]>) -> Result<Object, Failure> {
    let object = ObjectKind::from_number(kind).and_then(|kind| Object::check(kind, bytes).ok());
    object
        .ok_or_else(|| Failure::new(FailureCode::ActivationFailed, "a collection returned an invalid object"))
}

fn too_large(error: PackError) -> Failure {
    Failure::new(FailureCode::TooLarge, format!("the step cannot be written: {error}"))
}
