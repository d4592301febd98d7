//! One actor's history, as its activation uses it.

use std::cell::OnceCell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use gritmesh_actor::{
    Collection, DedupResult, Draft, FORGET_PEERS, InvocationSource, OnCommit, Outgoing, Persistence,
    ReminderInfo,
};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode};
use gritmesh_store::{Object, ObjectId, SortedMap, Value};

use super::collection::TreeCollection;
use super::letters::ActorLetters;
use super::mailbox::Mailbox;
use super::pool::ObjectPool;
use super::proposer::Proposal;
use super::reminder_changes::{self, ReminderRows};
use crate::command::Command;
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::forgetting::is_deleted;
use crate::keys::{self, ActorKey, IDEMPOTENCY_KEY_BYTES_MAX};
use crate::objects::StepObjects;
use crate::outside::letters_full;
use crate::replay::{ReplayedLetter, split_key};
use crate::rows::IdempotencyRow;
use crate::state::read_head;

/// The key under which the core stores the actor's plain fields. An empty value means that no step has set them.
pub(crate) const STATE: &[u8] = b"state";
/// The prefix of a collection's name in the core.
pub(crate) const FIELD: &[u8] = b"fields/";

/// An activation checks for room in the outbox before each step, until this many checks have succeeded. Later
/// turns omit the check to save time. If the shard then refuses an unchecked step, the activation ends, and
/// the next activation checks again.
const CHECKED_TURNS: u32 = 256;

/// The newest step, committed or not.
#[derive(Clone, Copy, Debug)]
pub(super) struct Newest {
    pub(super) id: ObjectId,
    pub(super) number: u64,
    /// Whether the step is known to have deleted the actor.
    pub(super) deletes: bool,
}

/// The history of one activation.
pub(super) struct ActorHistory {
    pub(super) pool: Arc<ObjectPool>,
    pub(super) address: ActorAddress,
    pub(super) actor: ActorKey,
    pub(super) newest: Option<Newest>,
    /// The entries of the newest step's core.
    pub(super) core: BTreeMap<Vec<u8>, Value>,
    pub(super) state: Option<Arc<[u8]>>,
    pub(super) inbox: Mailbox,
    pub(super) outbox: Mailbox,
    pub(super) reminders: OnceCell<ReminderRows>,
    /// The answers to calls with an idempotency key, while these answers may not be on disk yet.
    pub(super) answers: BTreeMap<Vec<u8>, IdempotencyRow>,
    /// The keys of `answers`, oldest first, each with the number of the step that made the answer.
    pub(super) answered: VecDeque<(u64, Vec<u8>)>,
    /// Why the history can make no further steps: a step was refused, or could not be built. The first reason
    /// is kept.
    pub(super) broken: Arc<OnceLock<FailureCode>>,
    /// The number of steps that are neither committed nor refused yet.
    undecided: Arc<AtomicU32>,
    /// How many more successful checks for room in the outbox are needed before turns omit the check.
    unchecked: u32,
    pub(super) letters: ActorLetters,
}

impl ActorHistory {
    pub(super) fn open(address: &ActorAddress, pool: Arc<ObjectPool>) -> Result<Self, ShardStateError> {
        let mut history = Self {
            address: address.clone(),
            newest: None,
            core: BTreeMap::new(),
            state: None,
            inbox: Mailbox::default(),
            outbox: Mailbox::default(),
            reminders: OnceCell::new(),
            answers: BTreeMap::new(),
            answered: VecDeque::new(),
            broken: Arc::default(),
            undecided: Arc::default(),
            unchecked: CHECKED_TURNS,
            letters: ActorLetters::default(),
            actor: pool.actor.clone(),
            pool,
        };
        if let Some(head) = read_head(&history.actor, &*history.pool.reads)? {
            let pool = Arc::clone(&history.pool);
            let objects = StepObjects::of_head(&*pool.reads, &history.actor, &head)?;
            let step = objects.step();
            step.build().into_iter().for_each(|build| pool.proposer.found_build(build));
            history.newest = Some(Newest { id: head.id, number: head.number, deletes: is_deleted(&head) });
            history.inbox.root = step.inbox();
            history.outbox.root = step.outbox();
            let core = SortedMap::tree(&objects, Some(step.core()));
            let entries: Result<_, _> = core.iter().collect();
            history.core = entries.map_err(|error| objects.explain(error))?;
            let state = core.get_bytes(STATE).map_err(|error| objects.explain(error))?;
            history.state = state.filter(|state| !state.is_empty()).map(Arc::from);
        }
        Ok(history)
    }

    /// The reminders as of the newest step, read from disk on first use.
    pub(super) fn reminders(&self) -> &ReminderRows {
        self.reminders.get_or_init(|| match reminder_changes::load(&*self.pool.reads, &self.actor) {
            Ok(reminders) => reminders,
            Err(error) => {
                // If the reminders cannot be read, the list is empty, and no step may build on it.
                self.mark_broken(FailureCode::ActivationFailed);
                let _ = self.pool.failed(error);
                ReminderRows::new()
            }
        })
    }

    fn answer(&self, key: &[u8]) -> Result<Option<IdempotencyRow>, ShardStateError> {
        let suffix = keys::idempotency_suffix(key);
        if let Some(answer) = self.answers.get(&suffix) {
            return Ok(Some(answer.clone()));
        }
        let row = self.pool.reads.get(disk_tables::IDEMPOTENCY_RECORD, &self.actor.with(&suffix))?;
        row.map(IdempotencyRow::decode).transpose()
    }

    /// Keeps the answer of a step until it is on disk.
    pub(super) fn keep_answer(&mut self, step: u64, suffix: Vec<u8>, answer: IdempotencyRow) {
        if self.answered.len() >= self.pool.limits.answers_before_look {
            // The stored head shows whether an answer is on disk, because both are written in the same batch. The
            // answer's own row does not show it, because the row may already have expired.
            let head = read_head(&self.actor, &*self.pool.reads);
            let written = head.ok().flatten().map_or(0, |head| head.number);
            while let Some((_, oldest)) = self.answered.pop_front_if(|(step, _)| *step <= written) {
                self.answers.remove(&oldest);
            }
        }
        self.answered.push_back((step, suffix.clone()));
        self.answers.insert(suffix, answer);
    }

    fn dedup_result(&mut self, origin: &InvocationSource) -> DedupResult {
        match origin {
            InvocationSource::Call => DedupResult::Run,
            InvocationSource::Keyed { key, .. } if key.len() > IDEMPOTENCY_KEY_BYTES_MAX => {
                let detail = format!("an idempotency key has at most {IDEMPOTENCY_KEY_BYTES_MAX} bytes");
                DedupResult::CachedReply(Err(Failure::new(FailureCode::BadArguments, detail)))
            }
            InvocationSource::Keyed { key, request } | InvocationSource::Outside { key, request, .. } => {
                let (letter, key) = split_key(key);
                match self.answer(key) {
                    Ok(None) => letter.map_or(DedupResult::Run, |letter| self.dedup_replay(&letter)),
                    Ok(Some(answer)) => DedupResult::CachedReply(answer.answer_to(request.as_ref())),
                    Err(error) => DedupResult::CachedReply(Err(self.pool.failed(error))),
                }
            }
            InvocationSource::Message { .. } if self.pool.proposer.forgets_cursors() => DedupResult::Run,
            InvocationSource::Message { from, sequence, held_from, log_index, .. } => {
                let result = self.inbox.deduplicate(&self.pool, from, *sequence, (*held_from, *log_index));
                // If the mailbox cannot be read, the sender keeps the message. The mailbox may be repaired before
                // the next attempt.
                result.unwrap_or(DedupResult::OutOfOrder)
            }
            InvocationSource::Reminder { name, due_unix_ms, set_by, .. } => {
                match reminder_changes::is_due(self.reminders(), name, *due_unix_ms, set_by) {
                    true => DedupResult::Run,
                    false => DedupResult::Duplicate,
                }
            }
        }
    }

    /// Decides whether the replay of a dead letter runs. It runs only while the letter still exists.
    fn dedup_replay(&self, letter: &ReplayedLetter) -> DedupResult {
        match self.letters.find(letter, &self.address, &self.pool) {
            Ok(Some(_)) => DedupResult::Run,
            Ok(None) => {
                let detail = "the dead letter was already replayed or dropped";
                DedupResult::CachedReply(Err(Failure::new(FailureCode::NotFound, detail)))
            }
            Err(error) => DedupResult::CachedReply(Err(self.pool.failed(error))),
        }
    }

    /// Removes the peers that the node has released from both mailboxes, and adds the new nodes to `objects`. Returns
    /// whether anything has changed. If so, the caller must make a step.
    fn forget_peers(&mut self, objects: &mut Vec<Object>) -> Result<bool, Failure> {
        let Some(peers) = self.pool.proposer.take_released(&self.address) else { return Ok(false) };
        // The next turn may need the record in place of the entries, and reads it from the disk.
        let is_covered = self.pool.purges()?.is_some_and(|it| it.covers(peers.sequence(), peers.fences()));
        // A step would make a deleted actor alive again.
        if !is_covered || self.newest.is_some_and(|newest| newest.deletes) {
            return Ok(false);
        }
        let forgets_senders = self.inbox.forget(&self.pool, peers.senders(), objects)?;
        let forgets_receivers = self.outbox.forget(&self.pool, peers.receivers(), objects)?;
        Ok(forgets_senders || forgets_receivers)
    }

    /// Whether the newest step has plain fields or collections.
    fn has_values(&self) -> bool {
        self.state.is_some() || self.core.len() > 1
    }

    /// Whether a step only records that a deleted actor has refused a call or message. Such a step must delete the
    /// actor again, or an empty actor would stay forever. The answer and the dead letter have rows of their own, which
    /// outlast the step and delay the purge. A step that succeeds begins a new actor, whose history must be kept.
    fn stays_deleted(&self, draft: &Draft) -> bool {
        let is_refusal = draft.dead_letter.is_some() || matches!(draft.answer, Some(Err(_)));
        let has_effects = draft.state.is_some()
            || !draft.collections.is_empty()
            || !draft.sends.is_empty()
            || !draft.reminders.is_empty();
        is_refusal && !has_effects && !self.has_values() && self.newest.is_some_and(|newest| newest.deletes)
    }

    /// Wraps `on_commit`, so that a refused step marks the history as broken.
    fn track_outcome(&self, on_commit: OnCommit) -> OnCommit {
        let (broken, undecided) = (Arc::clone(&self.broken), Arc::clone(&self.undecided));
        undecided.fetch_add(1, Ordering::Relaxed);
        Box::new(move |result| {
            undecided.fetch_sub(1, Ordering::Release);
            if let Err(failure) = &result {
                // Only the first reason is kept.
                let _ = broken.set(failure.code);
            }
            on_commit(result);
        })
    }

    /// Stops the history from making steps, because the activation's memory no longer matches any step.
    pub(super) fn mark_broken(&self, code: FailureCode) {
        let _ = self.broken.set(code);
    }

    /// Calls `on_commit` when all steps so far are committed and this node still holds the shard's lease.
    fn observe(&self, on_commit: OnCommit) {
        // If no step is in flight and the lease is valid, no round trip is needed. This is the usual case of
        // a query.
        if self.undecided.load(Ordering::Acquire) == 0 && self.pool.proposer.holds_lease(self.pool.token) {
            return on_commit(Ok(()));
        }
        // The answer may depend on a step that is refused before the answer is sent. Then the caller gets a
        // failure instead.
        let broken = Arc::clone(&self.broken);
        let on_commit: OnCommit = Box::new(move |result| match broken.get() {
            Some(code) => on_commit(result.and_then(|()| Err(aborted(*code)))),
            None => on_commit(result),
        });
        self.pool.proposer.observe(self.pool.token, &self.actor, on_commit);
    }
}

/// Returns the failure for work that depends on a refused step. Like that step, the work has no effect. `before` is the
/// failure code of the refused step. The result keeps that code if it tells callers when to retry.
fn aborted(before: FailureCode) -> Failure {
    let code = match before {
        FailureCode::Overloaded | FailureCode::NoQuorum | FailureCode::DiskFull => before,
        _ => FailureCode::NotDelivered,
    };
    Failure::new(code, "a step before this one was refused")
}

impl Persistence for ActorHistory {
    fn load(&self) -> Option<Arc<[u8]>> {
        self.state.clone()
    }

    fn read(&self, name: &str) -> Result<Box<dyn Collection>, Failure> {
        let root = match self.core.get(&field(name)) {
            Some(Value::Tree(root)) => Some(*root),
            Some(Value::Bytes(_) | Value::Blob(_) | Value::Message { .. }) | None => None,
        };
        Ok(Box::new(TreeCollection::open(Arc::clone(&self.pool), root)?))
    }

    fn deduplicate(&mut self, origin: &InvocationSource) -> DedupResult {
        let result = self.dedup_result(origin);
        if matches!(result, DedupResult::CachedReply(Ok(_)) | DedupResult::Duplicate) {
            self.pool.proposer.answered_duplicate(self.pool.token);
        }
        result
    }

    fn refusal(&mut self, origin: &InvocationSource, sends: &[Outgoing]) -> Option<Failure> {
        // After `CHECKED_TURNS` successful checks, the check is omitted. It is also omitted for a step that handles a
        // message: that step has a higher outbox limit than `why_full` uses, so only the shard checks it.
        if self.unchecked == 0 || matches!(origin, InvocationSource::Message { .. }) {
            return None;
        }
        let to: Vec<&ActorAddress> = sends.iter().filter(|sent| sent.durable).map(|sent| &sent.to).collect();
        if to.is_empty() {
            return None;
        }
        let refusal = self.pool.proposer.why_full(self.pool.token, &self.address, &to);
        self.unchecked -= u32::from(refusal.is_none());
        refusal
    }

    fn reminders(&self) -> Vec<ReminderInfo> {
        reminder_changes::infos(self.reminders())
    }

    fn snapshot(&self) -> Option<Box<dyn Persistence>> {
        let pool = match self.newest {
            Some(newest) => Arc::new(self.pool.snapshot(newest.id)),
            None => Arc::clone(&self.pool),
        };
        Some(Box::new(Self {
            pool,
            address: self.address.clone(),
            actor: self.actor.clone(),
            newest: self.newest,
            core: self.core.clone(),
            state: self.state.clone(),
            // The snapshot loads the reminders now, because later steps may change the reminders' rows on disk.
            reminders: self.reminders().clone().into(),
            // The snapshot shares this flag, because the answer to a query must fail if an earlier step is refused.
            broken: Arc::clone(&self.broken),
            undecided: Arc::clone(&self.undecided),
            // A snapshot makes no steps, so it does not need the other fields.
            inbox: Mailbox::default(),
            outbox: Mailbox::default(),
            answers: BTreeMap::new(),
            answered: VecDeque::new(),
            unchecked: 0,
            letters: ActorLetters::default(),
        }))
    }

    fn why_no_letter(&mut self, origin: &InvocationSource) -> Option<Failure> {
        let is_limited_here = !matches!(origin, InvocationSource::Outside { .. });
        (is_limited_here && !self.letters.have_room(&self.pool)).then(|| letters_full(&self.address))
    }

    fn commit(&mut self, step: Option<Draft>, on_commit: OnCommit) {
        if let Some(code) = self.broken.get() {
            return on_commit(Err(aborted(*code)));
        }
        let Some(mut draft) = step else { return self.observe(on_commit) };
        draft.deletes |= self.stays_deleted(&draft);
        let mut objects = Vec::with_capacity(4);
        if draft.method == FORGET_PEERS && matches!(draft.origin, InvocationSource::Call) {
            match self.forget_peers(&mut objects) {
                Ok(true) => {}
                Ok(false) => return self.observe(on_commit),
                Err(unreadable) => {
                    // The inbox may already have nodes that are in no step.
                    self.mark_broken(unreadable.code);
                    return on_commit(Err(unreadable));
                }
            }
        }
        let caused_by = match &draft.origin {
            InvocationSource::Message { from, .. } if !draft.sends.is_empty() => Some(ActorKey::of(from)),
            _ => None,
        };
        let deletes_state = draft.deletes && self.has_values();
        let had_more = |name: &str, entries: u64| self.read(name).is_ok_and(|old| old.len() > entries);
        let shrinks = || draft.collections.iter().any(|(name, new)| had_more(name, new.entries));
        let frees_space =
            deletes_state || self.pool.proposer.frees_space(&self.address, &draft.method, &shrinks);
        match self.build_step(draft, objects) {
            Ok((step, volatile)) => {
                let (token, command) = (self.pool.token, Command::Step(Box::new(step)));
                let on_commit = self.track_outcome(on_commit);
                let proposal = Proposal { token, command, caused_by, volatile, frees_space, on_commit };
                self.pool.proposer.propose(proposal);
            }
            Err(failure) => {
                // The handler's changes are in the activation's memory but in no step, so no later step may
                // build on them.
                self.mark_broken(failure.code);
                on_commit(Err(failure));
            }
        }
    }
}

/// The name of a collection in the core.
pub(super) fn field(name: &str) -> Vec<u8> {
    [FIELD, name.as_bytes()].concat()
}
