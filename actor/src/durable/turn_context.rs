//! The effects of a durable handler while it runs. They are recorded, and either become part of the handler's
//! step or are discarded.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

use futures::channel::oneshot;
use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{ActorAddress, Failure, FailureCode};

use crate::activation::host::Host;
use crate::activation::host::collection::Flushed;
use crate::activation::host::objects::ATTACHMENTS;
use crate::activation::host::step::{
    Outgoing, REMINDERS_MAX, ReminderChange, SENDS_PER_STEP_MAX, cancel_all,
};
use crate::activation::reminder_info::ReminderInfo;
use crate::call::invocation_source::{InvocationId, InvocationSource};
use crate::call::retried_firing::RetriedFiring;
use crate::durable::attachments::AttachmentList;
use crate::durable::contents::StoredCollection;
use crate::durable::large_blob::ChangedBlobs;
use crate::durable::state::{DurableState, SaveError, StateCell};
use crate::durable::state_codec::{CollectionInfo, StateCodec};

/// One turn of a durable actor, shared by the handler's context and the references that the handler made. It
/// is closed when the turn ends: a reference that outlives the turn can no longer send.
pub(crate) struct TurnContext {
    pub(crate) address: ActorAddress,
    pub(crate) origin: InvocationSource,
    invocation: OnceLock<InvocationId>,
    effects: Mutex<Option<TurnEffects>>,
}

/// The effects that the running handler has had since the start of its turn.
pub(crate) struct TurnEffects {
    pub(crate) state: Box<DurableState>,
    pub(crate) sends: Vec<Outgoing>,
    pub(crate) reminders: Vec<ReminderChange>,
    /// The first limit that the handler exceeded, even if it ignored the error.
    pub(crate) exceeded: Option<Failure>,
    /// Whether the message must not be retried if the handler refuses it.
    pub(crate) no_retry: bool,
    /// Whether the handler has asked to delete its actor.
    pub(crate) deletes: bool,
    /// The collection with the actor's attachments, if the turn has changed it. Set when the turn ends.
    pub(crate) attached: Option<(&'static str, Flushed)>,
    /// The first error that makes the turn fail: a store error for the attachments, or a failure of the guest program.
    pub(crate) failure: Option<Failure>,
    /// The points that the handler has used, see [`Draft::cost`](crate::Draft::cost).
    pub(crate) cost: u64,
    /// Whether the handler has made a call that may have changed something, and that a retry would run again.
    pub(crate) retry_repeats_calls: bool,
    query: bool,
    /// The number of calls that the handler has made to each method of each durable actor, by the prefix of their keys.
    calls: BTreeMap<[u8; 32], u32>,
    /// All reminders of the actor, including the handler's changes. Read when they are first needed.
    listed: Option<BTreeMap<String, ReminderInfo>>,
    /// The attachments of the actor, including the handler's changes. Opened when they are first needed.
    attachments: Option<AttachmentList>,
}

/// A call that a durable handler makes.
pub(crate) struct PendingCall {
    /// The idempotency key, if the receiver is durable.
    pub(crate) key: Option<Arc<[u8]>>,
    /// Resolves when all earlier steps of the actor are committed. Until then, the call must not be sent,
    /// because it may reveal their effects.
    pub(crate) committed: oneshot::Receiver<Result<(), Failure>>,
}

impl TurnContext {
    pub(crate) fn new(
        address: ActorAddress,
        origin: InvocationSource,
        state: Box<DurableState>,
        query: bool,
    ) -> Arc<Self> {
        let effects = TurnEffects {
            state,
            sends: Vec::new(),
            reminders: Vec::new(),
            exceeded: None,
            no_retry: false,
            deletes: false,
            attached: None,
            failure: None,
            cost: 0,
            retry_repeats_calls: false,
            query,
            calls: BTreeMap::new(),
            listed: None,
            attachments: None,
        };
        Arc::new(Self { address, origin, invocation: OnceLock::new(), effects: Mutex::new(Some(effects)) })
    }

    /// Ends the turn, and returns its effects.
    pub(crate) fn close(&self) -> TurnEffects {
        let mut effects = self.effects.lock().take().expect("a turn ends once");
        if effects.deletes {
            effects.reminders = cancel_all(effects.state.reminders());
        }
        effects
    }

    /// The actor's state from before the turn. `None` if it cannot be read, or if the turn has ended.
    pub(crate) fn state_before<A>(&self, codec: &StateCodec<A>) -> Option<Box<StateCell<A>>> {
        let snapshot = self.effects.lock().as_ref()?.state.snapshot()?;
        StateCell::of_snapshot(codec, snapshot).map(Box::new)
    }

    /// Whether the handler only reads.
    pub(crate) fn is_query(&self) -> bool {
        self.effects.lock().as_ref().is_some_and(|effects| effects.query)
    }

    /// Identifies this run of the handler.
    pub(crate) fn invocation(&self, host: &dyn Host) -> &InvocationId {
        self.invocation.get_or_init(|| self.origin.invocation(&self.address, || host.random()))
    }

    /// Records that a retry of the message is useless.
    pub(crate) fn disable_retry(&self) {
        if let Some(effects) = &mut *self.effects.lock() {
            effects.no_retry = true;
        }
    }

    /// Adds to the points that the handler has used.
    pub(crate) fn add_cost(&self, points: u64) {
        if let Some(effects) = &mut *self.effects.lock() {
            effects.cost = effects.cost.saturating_add(points);
        }
    }

    /// Deletes the actor at the end of the turn. A query changes nothing, so it cannot delete either.
    pub(crate) fn delete(&self) {
        if let Some(effects) = &mut *self.effects.lock() {
            effects.deletes = !effects.query;
        }
    }

    /// Records a message.
    pub(crate) fn send(&self, message: Outgoing) -> Result<(), Failure> {
        let mut effects = self.effects.lock();
        let effects = effects.as_mut().ok_or_else(ended)?;
        if effects.sends.len() >= SENDS_PER_STEP_MAX {
            let detail = format!(
                "a handler of {} sends more than {SENDS_PER_STEP_MAX} messages in one step: send the rest in \
                 another step, for example from a message to the actor itself",
                self.address
            );
            return Err(effects.exceed(detail));
        }
        effects.sends.push(message);
        Ok(())
    }

    /// Starts a call. `durable` is the receiver and its method, if the receiver is durable.
    ///
    /// A retry of the handler must give the call the same key, even if it skips or adds other calls. So the key counts
    /// only the calls to this method of this receiver.
    pub(crate) fn begin_call(
        &self,
        host: &dyn Host,
        durable: Option<(&ActorAddress, &str)>,
    ) -> Result<PendingCall, Failure> {
        let mut effects = self.effects.lock();
        let effects = effects.as_mut().ok_or_else(ended)?;
        let key = durable.map(|(receiver, method)| {
            let mut hasher = blake3::Hasher::new();
            // An id has no zero byte, so this byte separates it from the method.
            hasher.update(self.invocation(host)).update(receiver.as_key().as_bytes()).update(&[0]);
            let prefix = *hasher.update(method.as_bytes()).finalize().as_bytes();
            let calls = effects.calls.entry(prefix).or_default();
            let key = [&prefix[..], &calls.to_le_bytes()].concat();
            *calls += 1;
            key.into()
        });
        let (sender, committed) = oneshot::channel();
        // Sending fails if the handler was dropped.
        effects.state.commit(None, Box::new(|result| drop(sender.send(result))));
        Ok(PendingCall { key, committed })
    }

    /// Records that a call leaves, and that its method is no query. A rollback of this turn does not undo the call.
    pub(crate) fn note_changing_call(&self) {
        if let Some(effects) = &mut *self.effects.lock() {
            effects.retry_repeats_calls = !effects.query && self.origin.is_retried_as_new();
        }
    }

    /// Records a change of a reminder.
    pub(crate) fn remind(&self, change: ReminderChange) -> Result<(), RemindFailure> {
        let mut effects = self.effects.lock();
        let effects = effects.as_mut().ok_or(RemindFailure::Ended)?;
        if effects.query {
            return Err(RemindFailure::Query);
        }
        let listed = effects.listed(&self.origin);
        let retries = match &change {
            ReminderChange::Set { reminder: ReminderInfo { name, .. }, .. }
            | ReminderChange::Cancel { name } => take_retries(listed, name),
            ReminderChange::RetryFiring { .. } => Vec::new(),
        };
        match &change {
            ReminderChange::Set { reminder, .. } => {
                if listed.len() >= REMINDERS_MAX && !listed.contains_key(&reminder.name) {
                    let detail = format!(
                        "{} would have more than {REMINDERS_MAX} reminders: keep later times in a `Map`, and set \
                         one reminder for the next of them",
                        self.address
                    );
                    return Err(RemindFailure::TooMany(effects.exceed(detail)));
                }
                listed.insert(reminder.name.clone(), reminder.clone());
            }
            ReminderChange::Cancel { name } => {
                // Cancelling a reminder that is not set changes nothing, so no change is recorded.
                if listed.remove(name).is_none() && retries.is_empty() {
                    return Ok(());
                }
            }
            ReminderChange::RetryFiring { .. } => {}
        }
        effects.reminders.extend(retries);
        effects.reminders.push(change);
        Ok(())
    }

    /// Opens a collection as of the newest step. Its values have no known type.
    pub(crate) fn collection(&self, collection: CollectionInfo) -> Result<StoredCollection, Failure> {
        self.effects.lock().as_ref().ok_or_else(ended)?.state.open_untyped(collection)
    }

    /// Makes the turn fail, as if the handler had not run.
    pub(crate) fn fail(&self, failure: Failure) {
        if let Some(effects) = &mut *self.effects.lock() {
            effects.failure.get_or_insert(failure);
        }
    }

    /// Reads or changes the attachments of the actor. If the store fails, the turn fails, too, even if the handler
    /// ignores the error.
    pub(crate) fn attachments<T>(
        &self,
        access: impl FnOnce(&mut AttachmentList) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut effects = self.effects.lock();
        let effects = effects.as_mut().ok_or_else(ended)?;
        let result = effects.attachments().and_then(access);
        if let Err(failure) = &result {
            effects.failure.get_or_insert_with(|| failure.clone());
        }
        result
    }

    /// The reminders of the actor, including the handler's changes.
    pub(crate) fn reminders(&self) -> Vec<ReminderInfo> {
        let mut effects = self.effects.lock();
        let Some(effects) = effects.as_mut() else { return Vec::new() };
        effects.listed(&self.origin).values().cloned().collect()
    }
}

/// Why a reminder was not recorded.
pub(crate) enum RemindFailure {
    Ended,
    Query,
    TooMany(Failure),
}

impl TurnEffects {
    /// Leaves out a reminder that fires for its only time, because the step of this turn removes it. The retry of a
    /// firing stays listed: its name is reserved, so no handler can take it for one that it has set.
    fn listed(&mut self, origin: &InvocationSource) -> &mut BTreeMap<String, ReminderInfo> {
        let state = &self.state;
        let stays = |info: &ReminderInfo| match origin {
            InvocationSource::Reminder { name, due_unix_ms, .. } if info.every_ms.is_none() => {
                let is_firing = info.name == **name && info.due_unix_ms == *due_unix_ms;
                !is_firing || RetriedFiring::read(name).is_some()
            }
            _ => true,
        };
        self.listed.get_or_insert_with(|| {
            state.reminders().into_iter().filter(stays).map(|info| (info.name.clone(), info)).collect()
        })
    }

    fn attachments(&mut self) -> Result<&mut AttachmentList, Failure> {
        let attachments = match self.attachments.take() {
            Some(attachments) => attachments,
            None => AttachmentList::open(&self.state)?,
        };
        Ok(self.attachments.insert(attachments))
    }

    /// Writes the changed attachments, and adds the message that releases the objects of removed attachments.
    /// `blobs` are the large blobs in the parts of the state that the turn has changed.
    pub(crate) fn finish_attachments(
        &mut self,
        host: &dyn Host,
        actor: &ActorAddress,
        blobs: &[ChangedBlobs],
    ) -> Result<(), SaveError> {
        if self.deletes {
            self.attachments().and_then(AttachmentList::clear).map_err(SaveError::Store)?;
        } else if !blobs.is_empty() {
            self.attachments().map_err(SaveError::Store)?.keep_blobs(blobs)?;
        }
        let Some(attachments) = &mut self.attachments else { return Ok(()) };
        if !self.deletes {
            let flushed = attachments.flush().map_err(SaveError::Store)?;
            self.attached = flushed.map(|flushed| (ATTACHMENTS, flushed));
        }
        self.sends.extend(attachments.take_messages(host, actor));
        if self.sends.len() > SENDS_PER_STEP_MAX {
            let detail = format!(
                "a handler of {actor} sends many messages and removes large objects in one step, which needs more than \
                 {SENDS_PER_STEP_MAX} messages: do one of them in another step"
            );
            return Err(SaveError::Refused(Failure::new(FailureCode::TooLarge, detail)));
        }
        Ok(())
    }

    /// Records that the handler has exceeded a limit. The turn then fails, even if the handler ignores the
    /// error.
    fn exceed(&mut self, detail: String) -> Failure {
        let failure = Failure::new(FailureCode::TooLarge, detail);
        self.exceeded.get_or_insert_with(|| failure.clone());
        failure
    }
}

/// Removes the reminders that retry firings of `reminder`. Returns the changes that cancel them.
fn take_retries(listed: &mut BTreeMap<String, ReminderInfo>, reminder: &str) -> Vec<ReminderChange> {
    let first = RetriedFiring::names_begin_with(reminder);
    let retries = listed.range(first.clone()..).map(|(name, _)| name);
    let retries = retries.take_while(|name| name.starts_with(&first));
    // The prefix is not enough: an application's own reminder may have a name with the same prefix.
    let is_retry =
        |name: &&String| RetriedFiring::read(name).is_some_and(|firing| firing.reminder == reminder);
    let retries: Vec<String> = retries.filter(is_retry).cloned().collect();
    retries.iter().for_each(|name| drop(listed.remove(name)));
    retries.into_iter().map(|name| ReminderChange::Cancel { name }).collect()
}

fn ended() -> Failure {
    let detail = "the handler that made this reference has ended: make a new reference in each handler";
    Failure::new(FailureCode::NotDelivered, detail)
}

impl fmt::Debug for TurnContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TurnContext({})", self.address)
    }
}
