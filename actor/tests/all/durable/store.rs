//! A simple store for durable actors, in memory.
//!
//! A [`Head`] is everything that the newest step of an actor refers to. New steps build on the newest head,
//! committed or not. The store keeps uncommitted steps in one queue, and the test commits or refuses them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use gritmesh_actor::{
    Collection, DedupResult, Draft, Entries, Flushed, FlushedObject, InvocationSource, OnCommit, Outgoing,
    Persistence, ReminderChange, ReminderInfo, codec,
};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode};

#[derive(Clone, Default)]
pub(crate) struct MemoryStore(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    /// The newest head of each actor, committed or not.
    newest: BTreeMap<ActorAddress, Head>,
    committed: BTreeMap<ActorAddress, Head>,
    pending: VecDeque<Pending>,
    holds: bool,
    /// The failure of every read, if set.
    unreadable: Option<Failure>,
    /// Messages of committed steps, ready for delivery.
    outbox: Vec<Outgoing>,
    /// Whether a step of the newest activation was refused, for each actor.
    broken: BTreeMap<ActorAddress, Arc<AtomicBool>>,
    /// Whether the store refuses further dead letters for all actors.
    letters_are_full: bool,
}

#[derive(Clone, Default)]
pub(crate) struct Head {
    pub(crate) state: Option<Arc<[u8]>>,
    pub(crate) collections: BTreeMap<String, BTreeMap<Vec<u8>, Vec<u8>>>,
    pub(crate) cursors: BTreeMap<ActorAddress, u64>,
    pub(crate) answers: BTreeMap<Arc<[u8]>, Result<Vec<u8>, Failure>>,
    pub(crate) reminders: BTreeMap<String, ReminderInfo>,
    pub(crate) fired: Vec<(String, u64)>,
    pub(crate) steps: Vec<Draft>,
}

struct Pending {
    actor: ActorAddress,
    /// The step to commit; `None` for an entry that only waits for the steps before it.
    step: Option<Head>,
    sends: Vec<Outgoing>,
    on_commit: OnCommit,
}

impl MemoryStore {
    /// Opens an actor, as the host does when its activation loads.
    pub(crate) fn open(&self, actor: &ActorAddress) -> Result<Box<dyn Persistence>, Failure> {
        let mut inner = self.0.lock().unwrap();
        if let Some(failure) = &inner.unreadable {
            return Err(failure.clone());
        }
        let broken = Arc::new(AtomicBool::new(false));
        inner.broken.insert(actor.clone(), Arc::clone(&broken));
        Ok(Box::new(MemoryPersistence { store: self.clone(), actor: actor.clone(), broken, snapshot: None }))
    }

    /// Holds back all commits until [`Self::release`].
    pub(crate) fn hold(&self) {
        self.0.lock().unwrap().holds = true;
    }

    /// Commits the oldest step, and releases the answers that waited only for it.
    pub(crate) fn release(&self) {
        let pending = self.0.lock().unwrap().pending.pop_front().expect("something is pending");
        self.complete(pending);
        while self.0.lock().unwrap().pending.front().is_some_and(|next| next.step.is_none()) {
            let next = self.0.lock().unwrap().pending.pop_front().expect("`front` has returned it");
            self.complete(next);
        }
    }

    /// Refuses the oldest step and all later steps of its actor.
    pub(crate) fn refuse(&self, code: FailureCode) {
        let mut inner = self.0.lock().unwrap();
        let actor = inner.pending.front().expect("something is pending").actor.clone();
        let pending = std::mem::take(&mut inner.pending);
        let (refused, kept): (VecDeque<_>, VecDeque<_>) =
            pending.into_iter().partition(|one| one.actor == actor);
        inner.pending = kept;
        let head = inner.committed.get(&actor).cloned().unwrap_or_default();
        inner.newest.insert(actor.clone(), head);
        inner.broken[&actor].store(true, Ordering::SeqCst);
        drop(inner);
        refused.into_iter().for_each(|one| (one.on_commit)(Err(Failure::new(code, "the step was refused"))));
    }

    /// Commits or refuses the oldest step, if there is one.
    #[cfg(feature = "shuttle")]
    pub(crate) fn end_one(&self, commits: bool) -> bool {
        let is_pending = self.is_pending();
        match commits {
            _ if !is_pending => {}
            true => self.release(),
            false => self.refuse(FailureCode::NotDelivered),
        }
        is_pending
    }

    pub(crate) fn is_pending(&self) -> bool {
        !self.0.lock().unwrap().pending.is_empty()
    }

    pub(crate) fn fail_reads(&self, failure: Option<Failure>) {
        self.0.lock().unwrap().unreadable = failure;
    }

    /// Sets whether the store refuses further dead letters for all actors.
    pub(crate) fn fill_letters(&self, are_full: bool) {
        self.0.lock().unwrap().letters_are_full = are_full;
    }

    /// Removes the plain fields. Guests and earlier releases store none for an actor that has only collections.
    pub(crate) fn remove_state(&self, actor: &str) {
        let actor: ActorAddress = actor.parse().unwrap();
        let inner = &mut *self.0.lock().unwrap();
        for heads in [&mut inner.committed, &mut inner.newest] {
            heads.get_mut(&actor).unwrap().state = None;
        }
    }

    pub(crate) fn committed(&self, actor: &str) -> Head {
        let actor: ActorAddress = actor.parse().unwrap();
        self.0.lock().unwrap().committed.get(&actor).cloned().unwrap_or_default()
    }

    pub(crate) fn put_state(&self, actor: &str, state: &[u8]) {
        let actor: ActorAddress = actor.parse().unwrap();
        let head = Head { state: Some(state.into()), ..Head::default() };
        let mut inner = self.0.lock().unwrap();
        inner.newest.insert(actor.clone(), head.clone());
        inner.committed.insert(actor, head);
    }

    /// How many steps an actor has, committed or not.
    pub(crate) fn steps(&self, actor: &str) -> usize {
        let actor: ActorAddress = actor.parse().unwrap();
        self.0.lock().unwrap().newest.get(&actor).map_or(0, |head| head.steps.len())
    }

    /// Takes the messages of committed steps.
    pub(crate) fn take_outbox(&self) -> Vec<Outgoing> {
        std::mem::take(&mut self.0.lock().unwrap().outbox)
    }

    fn complete(&self, pending: Pending) {
        if let Some(step) = pending.step {
            let mut inner = self.0.lock().unwrap();
            inner.committed.insert(pending.actor, step);
            inner.outbox.extend(pending.sends);
        }
        // The lock must not be held during the callback, which may answer callers. These may then make new
        // calls, which need the lock.
        (pending.on_commit)(Ok(()));
    }
}

struct MemoryPersistence {
    store: MemoryStore,
    actor: ActorAddress,
    broken: Arc<AtomicBool>,
    /// The head that a snapshot reads.
    snapshot: Option<Head>,
}

impl MemoryPersistence {
    fn head(&self) -> Head {
        let newest = || self.store.0.lock().unwrap().newest.get(&self.actor).cloned().unwrap_or_default();
        self.snapshot.clone().unwrap_or_else(newest)
    }

    fn is_broken(&self) -> bool {
        self.broken.load(Ordering::SeqCst)
    }

    fn confirm(&self, on_commit: OnCommit) {
        let mut inner = self.store.0.lock().unwrap();
        if self.is_broken() {
            drop(inner);
            return on_commit(Err(broken()));
        }
        if !inner.pending.iter().any(|pending| pending.actor == self.actor) {
            drop(inner);
            return on_commit(Ok(()));
        }
        let (actor, sends) = (self.actor.clone(), Vec::new());
        inner.pending.push_back(Pending { actor, step: None, sends, on_commit });
    }
}

fn broken() -> Failure {
    Failure::new(FailureCode::NotDelivered, "a step before it was refused")
}

impl Persistence for MemoryPersistence {
    fn load(&self) -> Option<Arc<[u8]>> {
        self.head().state
    }

    fn read(&self, name: &str) -> Result<Box<dyn Collection>, Failure> {
        let entries = self.head().collections.remove(name).unwrap_or_default();
        Ok(Box::new(Sorted { store: self.store.clone(), entries, changed: false }))
    }

    fn deduplicate(&mut self, origin: &InvocationSource) -> DedupResult {
        let head = self.head();
        match origin {
            InvocationSource::Call => DedupResult::Run,
            InvocationSource::Keyed { key, .. } | InvocationSource::Outside { key, .. } => {
                match head.answers.get(key) {
                    Some(answer) => DedupResult::CachedReply(answer.clone()),
                    None => DedupResult::Run,
                }
            }
            InvocationSource::Message { from, sequence, .. } => {
                let cursor = head.cursors.get(from).copied().unwrap_or(0);
                match *sequence {
                    seen if seen <= cursor => DedupResult::Duplicate,
                    next if next == cursor + 1 => DedupResult::Run,
                    _ => DedupResult::OutOfOrder,
                }
            }
            InvocationSource::Reminder { name, due_unix_ms, .. } => {
                match head.fired.contains(&(name.to_string(), *due_unix_ms)) {
                    true => DedupResult::Duplicate,
                    false => DedupResult::Run,
                }
            }
        }
    }

    fn reminders(&self) -> Vec<ReminderInfo> {
        self.head().reminders.into_values().collect()
    }

    fn snapshot(&self) -> Option<Box<dyn Persistence>> {
        let (store, actor, broken) = (self.store.clone(), self.actor.clone(), Arc::clone(&self.broken));
        Some(Box::new(Self { store, actor, broken, snapshot: Some(self.head()) }))
    }

    fn why_no_letter(&mut self, _: &InvocationSource) -> Option<Failure> {
        let are_full = self.store.0.lock().unwrap().letters_are_full;
        are_full.then(|| Failure::new(FailureCode::Overloaded, "there is no room for a dead letter"))
    }

    fn commit(&mut self, step: Option<Draft>, on_commit: OnCommit) {
        let Some(draft) = step else { return self.confirm(on_commit) };
        assert!(self.snapshot.is_none(), "a snapshot makes no steps");
        let mut inner = self.store.0.lock().unwrap();
        if self.is_broken() {
            drop(inner);
            return on_commit(Err(broken()));
        }
        let mut head = inner.newest.get(&self.actor).cloned().unwrap_or_default();
        head.apply(&draft);
        let (actor, sends) = (self.actor.clone(), draft.sends);
        inner.newest.insert(actor.clone(), head.clone());
        inner.pending.push_back(Pending { actor, step: Some(head), sends, on_commit });
        let holds = inner.holds;
        drop(inner);
        if !holds {
            self.store.release();
        }
    }
}

impl Head {
    fn apply(&mut self, draft: &Draft) {
        if draft.deletes {
            self.state = None;
            self.collections.clear();
        }
        if let Some(state) = &draft.state {
            self.state = Some(state.as_slice().into());
        }
        for (name, flushed) in &draft.collections {
            let entries: Entries =
                flushed.objects.first().map_or_else(Vec::new, |object| codec::decode(&object.bytes).unwrap());
            assert_eq!(entries.len() as u64, flushed.entries);
            self.collections.insert((*name).to_owned(), entries.into_iter().collect());
        }
        match &draft.origin {
            InvocationSource::Call => assert!(draft.answer.is_none()),
            InvocationSource::Keyed { key, .. } | InvocationSource::Outside { key, .. } => {
                self.answers.insert(
                    Arc::clone(key),
                    draft.answer.clone().expect("a step with an idempotency key has an answer"),
                );
            }
            InvocationSource::Message { from, sequence, .. } => {
                self.cursors.insert(from.clone(), *sequence);
            }
            InvocationSource::Reminder { name, due_unix_ms, .. } => {
                self.fired.push((name.to_string(), *due_unix_ms))
            }
        }
        for change in &draft.reminders {
            match change.clone() {
                ReminderChange::Set { reminder, .. } => {
                    self.reminders.insert(reminder.name.clone(), reminder);
                }
                ReminderChange::Cancel { name } => drop(self.reminders.remove(&name)),
                ReminderChange::RetryFiring { name } => {
                    let InvocationSource::Reminder { name: fired, .. } = &draft.origin else {
                        panic!("only the step of a reminder retries its firing")
                    };
                    let repeated = ReminderInfo { name, every_ms: None, ..self.reminders[&**fired].clone() };
                    self.reminders.insert(repeated.name.clone(), repeated);
                }
            }
        }
        self.steps.push(draft.clone());
    }
}

/// A collection in memory. A flush writes all its entries as one object.
struct Sorted {
    store: MemoryStore,
    entries: BTreeMap<Vec<u8>, Vec<u8>>,
    changed: bool,
}

impl Sorted {
    fn check(&self) -> Result<(), Failure> {
        self.store.0.lock().unwrap().unreadable.clone().map_or(Ok(()), Err)
    }
}

impl Collection for Sorted {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
        self.check()?;
        Ok(self.entries.get(key).cloned())
    }

    fn put(&mut self, key: &[u8], value: Vec<u8>) {
        self.changed = true;
        self.entries.insert(key.to_vec(), value);
    }

    fn remove(&mut self, key: &[u8]) {
        self.changed |= self.entries.remove(key).is_some();
    }

    fn len(&self) -> u64 {
        self.entries.len() as u64
    }

    fn range(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Entries, Failure> {
        self.check()?;
        let inside = |key: &[u8]| from <= key && to.is_none_or(|to| key < to);
        let found = self.entries.iter().filter(|(key, _)| inside(key)).take(limit);
        Ok(found.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn is_changed(&self) -> bool {
        self.changed
    }

    fn flush(&mut self) -> Result<Flushed, Failure> {
        self.check()?;
        self.changed = false;
        let entries: Entries = self.entries.clone().into_iter().collect();
        let bytes = codec::encode(&entries).unwrap().into();
        let objects = vec![FlushedObject { id: [1; 32], kind: 0, bytes }];
        Ok(Flushed { root: Some([1; 32]), entries: entries.len() as u64, objects })
    }
}
