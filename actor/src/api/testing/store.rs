//! The store of a tested actor. It holds one actor in memory, and commits each step at once.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{Failure, FailureCode};

use super::request::Request;
use crate::activation::host::collection::{Collection, Entries, Flushed, FlushedObject};
use crate::activation::host::persistence::{DedupResult, OnCommit, Persistence};
use crate::activation::host::step::{Draft, Outgoing, ReminderChange};
use crate::activation::reminder_info::ReminderInfo;
use crate::call::codec;
use crate::call::invocation_source::{InvocationSource, RequestHash, is_same_request};

#[derive(Clone, Default)]
pub(super) struct TestStore(Arc<Mutex<Stored>>);

/// The actor's data after all its steps.
#[derive(Default)]
struct Stored {
    state: Option<Arc<[u8]>>,
    collections: BTreeMap<&'static str, Pairs>,
    reminders: BTreeMap<String, ReminderInfo>,
    /// The answers to calls with an idempotency key.
    answers: BTreeMap<Arc<[u8]>, Answered>,
    /// The messages that the actor has sent since the last [`TestStore::forget_sent`].
    sent: Vec<Request>,
}

type Pairs = BTreeMap<Vec<u8>, Vec<u8>>;

struct Answered {
    request: Option<RequestHash>,
    answer: Result<Vec<u8>, Failure>,
}

impl TestStore {
    pub(super) fn sent(&self) -> Vec<Request> {
        self.0.lock().sent.clone()
    }

    /// Records a message that is not part of a step.
    pub(super) fn send(&self, message: Request) {
        self.0.lock().sent.push(message);
    }

    pub(super) fn forget_sent(&self) {
        self.0.lock().sent.clear();
    }
}

impl Persistence for TestStore {
    fn load(&self) -> Option<Arc<[u8]>> {
        self.0.lock().state.clone()
    }

    fn read(&self, field: &str) -> Result<Box<dyn Collection>, Failure> {
        let pairs = self.0.lock().collections.get(field).cloned().unwrap_or_default();
        Ok(Box::new(Sorted { pairs, changed: false }))
    }

    fn reminders(&self) -> Vec<ReminderInfo> {
        self.0.lock().reminders.values().cloned().collect()
    }

    fn deduplicate(&mut self, origin: &InvocationSource) -> DedupResult {
        let InvocationSource::Keyed { key, request } = origin else { return DedupResult::Run };
        match self.0.lock().answers.get(key) {
            None => DedupResult::Run,
            Some(first) if first.request.zip(*request).is_some_and(|(a, b)| !is_same_request(&a, &b)) => {
                let detail = "the idempotency key was used before for another method or other arguments";
                DedupResult::CachedReply(Err(Failure::new(FailureCode::KeyReused, detail)))
            }
            Some(first) => DedupResult::CachedReply(first.answer.clone()),
        }
    }

    fn commit(&mut self, step: Option<Draft>, on_commit: OnCommit) {
        if let Some(step) = step {
            self.0.lock().apply(step);
        }
        on_commit(Ok(()));
    }
}

impl Stored {
    fn apply(&mut self, step: Draft) {
        let Draft { origin, state, collections, sends, reminders, answer, deletes, .. } = step;
        if deletes {
            self.state = None;
            self.collections.clear();
        }
        if let Some(state) = state {
            self.state = Some(state.into());
        }
        for (name, flushed) in collections {
            let pairs = flushed.objects.iter().flat_map(|object| {
                codec::decode::<Entries>(&object.bytes).expect("the collection has encoded them")
            });
            self.collections.insert(name, pairs.collect());
        }
        if let (InvocationSource::Keyed { key, request }, Some(answer)) = (origin, answer) {
            self.answers.insert(key, Answered { request, answer });
        }
        let request = |Outgoing { to, method, arguments, .. }| Request::new(to, method, arguments);
        self.sent.extend(sends.into_iter().map(request));
        for change in reminders {
            match change {
                ReminderChange::Set { reminder, .. } => {
                    self.reminders.insert(reminder.name.clone(), reminder);
                }
                ReminderChange::Cancel { name } => drop(self.reminders.remove(&name)),
                // Reminders never fire in these tests, so there is no firing to retry.
                ReminderChange::RetryFiring { .. } => {}
            }
        }
    }
}

/// A collection in memory. A flush writes all its entries as one object.
struct Sorted {
    pairs: Pairs,
    changed: bool,
}

impl Collection for Sorted {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
        Ok(self.pairs.get(key).cloned())
    }

    fn put(&mut self, key: &[u8], value: Vec<u8>) {
        self.changed = true;
        self.pairs.insert(key.to_vec(), value);
    }

    fn remove(&mut self, key: &[u8]) {
        self.changed |= self.pairs.remove(key).is_some();
    }

    fn len(&self) -> u64 {
        self.pairs.len() as u64
    }

    fn range(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Entries, Failure> {
        let end = to.map_or(Bound::Unbounded, Bound::Excluded);
        let found = self.pairs.range::<[u8], _>((Bound::Included(from), end)).take(limit);
        Ok(found.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn is_changed(&self) -> bool {
        self.changed
    }

    fn flush(&mut self) -> Result<Flushed, Failure> {
        self.changed = false;
        let entries: Entries = self.pairs.clone().into_iter().collect();
        let bytes = codec::encode(&entries).expect("bytes can be encoded").into();
        let objects = vec![FlushedObject { id: [0; 32], kind: 0, bytes }];
        Ok(Flushed { root: None, entries: self.len(), objects })
    }
}
