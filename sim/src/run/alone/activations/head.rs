//! All that the shard stores for one durable actor after one step.

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_actor::{DedupResult, Draft, InvocationSource, ReminderChange, ReminderInfo, codec};
use gritmesh_runtime::{ActorAddress, Failure};

use super::script::Data;

#[derive(Clone, Default)]
pub(super) struct Head {
    /// Unique among all steps of a run, and greater than the version on which the step builds.
    pub(super) version: u64,
    /// The version of the newest step that has deleted the actor.
    pub(super) deleted: u64,
    /// The state according to the model. Activations read only the bytes that they have stored.
    pub(super) data: Data,
    pub(super) fields: Option<Arc<[u8]>>,
    pub(super) roots: BTreeMap<&'static str, Option<[u8; 32]>>,
    pub(super) reminders: BTreeMap<String, Reminder>,
    cursors: BTreeMap<ActorAddress, u64>,
    answers: BTreeMap<Arc<[u8]>, Arc<Recorded>>,
}

type Recorded = Result<Vec<u8>, Failure>;

#[derive(Clone)]
pub(super) struct Reminder {
    pub(super) info: ReminderInfo,
    pub(super) ticket: usize,
    pub(super) set_by: [u8; 32],
}

impl Head {
    pub(super) fn deduplicate(&self, origin: &InvocationSource) -> DedupResult {
        match origin {
            InvocationSource::Call => DedupResult::Run,
            InvocationSource::Keyed { key, .. } | InvocationSource::Outside { key, .. } => {
                let recorded = self.answers.get(key);
                recorded.map_or(DedupResult::Run, |answer| DedupResult::CachedReply(Recorded::clone(answer)))
            }
            InvocationSource::Message { from, sequence, .. } => {
                match sequence.saturating_sub(self.cursors.get(from).copied().unwrap_or(0)) {
                    0 => DedupResult::Duplicate,
                    1 => DedupResult::Run,
                    _ => DedupResult::OutOfOrder,
                }
            }
            InvocationSource::Reminder { name, due_unix_ms, set_by, .. } => match self.reminders.get(&**name)
            {
                Some(it) if it.info.due_unix_ms == *due_unix_ms && it.set_by == *set_by => DedupResult::Run,
                _ => DedupResult::Duplicate,
            },
        }
    }

    pub(super) fn has_processed(&self, origin: &InvocationSource) -> bool {
        matches!(self.deduplicate(origin), DedupResult::Duplicate | DedupResult::CachedReply(_))
    }

    /// The first half of a step: it records that the call, message or reminder is processed.
    pub(super) fn record_origin(&mut self, draft: &Draft) {
        match &draft.origin {
            InvocationSource::Call => {}
            InvocationSource::Keyed { key, .. } | InvocationSource::Outside { key, .. } => {
                self.answers.extend(draft.answer.clone().map(|answer| (Arc::clone(key), Arc::new(answer))));
            }
            InvocationSource::Message { from, sequence, .. } => {
                self.cursors.insert(from.clone(), *sequence);
            }
            InvocationSource::Reminder { name, .. } => {
                let Some(mut fired) = self.reminders.remove(&**name) else { return };
                if let [ReminderChange::RetryFiring { name }] = &draft.reminders[..] {
                    let info = ReminderInfo { name: name.clone(), every_ms: None, ..fired.info.clone() };
                    self.reminders.insert(name.clone(), Reminder { info, ..fired });
                }
                if let Some(every_ms) = fired.info.every_ms {
                    fired.info.due_unix_ms += every_ms;
                    self.reminders.insert(fired.info.name.clone(), fired);
                }
            }
        }
    }

    /// The second half of a step: the changes that the handler has made.
    pub(super) fn store(&mut self, draft: &Draft) {
        if draft.deletes {
            (self.deleted, self.data, self.fields) = (self.version, Data::default(), None);
            self.roots.clear();
        }
        if let Some(fields) = &draft.state {
            self.fields = Some(fields[..].into());
        }
        self.roots.extend(draft.collections.iter().map(|(name, flushed)| (*name, flushed.root)));
        for change in &draft.reminders {
            match change {
                ReminderChange::Set { reminder, arguments } => {
                    let (info, ticket) = (reminder.clone(), ticket_in(arguments));
                    self.reminders
                        .insert(info.name.clone(), Reminder { info, ticket, set_by: id(self.version) });
                }
                ReminderChange::Cancel { name } => drop(self.reminders.remove(name)),
                ReminderChange::RetryFiring { .. } => {}
            }
        }
    }

    /// The ticket of each reminder, by its name.
    pub(super) fn reminder_tickets(&self) -> BTreeMap<String, usize> {
        self.reminders.iter().map(|(name, reminder)| (name.clone(), reminder.ticket)).collect()
    }
}

/// A number in the place of a hash.
pub(super) fn id(number: u64) -> [u8; 32] {
    let mut id = [0; 32];
    id[..8].copy_from_slice(&number.to_le_bytes());
    id
}

pub(super) fn ticket_in(arguments: &[u8]) -> usize {
    codec::decode_arguments::<(usize,)>(arguments).expect("the only argument is a ticket").0
}
