//! The messages and deletions that the logs have committed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::worlds::violation::{Checked, demand, same};
use crate::{ActorKey, Outcome, PairName, PendingMessage, keys};

#[derive(Default)]
pub(super) struct Model {
    pairs: BTreeMap<PairName, ModelPair>,
    /// The actors whose last step has deleted them.
    deleted: BTreeSet<ActorKey>,
    /// The keys of the packs that refused steps have left on the disk.
    pub(super) strays: BTreeSet<Vec<u8>>,
    /// The first violation that a callback has found.
    violation: Option<String>,
}

#[derive(Default)]
struct ModelPair {
    /// The messages that have not run yet.
    waiting: VecDeque<PendingMessage>,
    /// All sequence numbers, each with the index of the log entry that has removed its row.
    rows: BTreeMap<u64, Option<u64>>,
}

impl Model {
    /// Records the outcome of a command in the log entry `index`.
    pub(super) fn handle_outcome(&mut self, index: u64, outcome: &Outcome) -> Checked {
        match outcome {
            Outcome::Stepped(step) => {
                self.deleted.remove(&step.actor);
                self.deleted.extend(step.deletes.then(|| step.actor.clone()));
                for sent in &step.outbox {
                    let message = sent.pending(&step.actor, false)?;
                    let pair = self.pairs.entry(message.pair()).or_default();
                    let is_new = pair.rows.last_key_value().is_none_or(|(last, _)| *last < sent.sequence);
                    demand(is_new, || format!("{message:?} repeats a sequence number"))?;
                    pair.rows.insert(sent.sequence, None);
                    pair.waiting.push_back(message);
                }
            }
            Outcome::Refused { actor, step, .. } => self.strays.extend([keys::object(actor.token(), step)]),
            Outcome::Acknowledged { sender, receiver, up_to } => {
                let pair = PairName { sender: sender.address()?, receiver: receiver.address()? };
                for (_, removed) in self.pairs.entry(pair).or_default().rows.range_mut(..=up_to) {
                    removed.get_or_insert(index);
                }
            }
            Outcome::Purged { actor, is_done: true } => {
                demand(self.deleted.remove(actor), || format!("{actor:?} is purged, but not deleted"))?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Records that the receiver acknowledges a message, which it `has_run` or has taken for a duplicate.
    pub(super) fn handle_acknowledged(&mut self, message: &PendingMessage, has_run: bool) {
        let waiting = &mut self.pairs.entry(message.pair()).or_default().waiting;
        let wrong = match has_run {
            true => waiting
                .pop_front()
                .is_none_or(|next| next != *message)
                .then_some("runs twice or out of order"),
            false => waiting.contains(message).then_some("is acknowledged, but has not run"),
        };
        if let Some(wrong) = wrong {
            self.violation.get_or_insert_with(|| format!("{message:?} {wrong}"));
        }
    }

    /// Checks that a message was in the outbox after the log entry `log_index`, or has entered it since.
    pub(super) fn check_sent(&self, message: &PendingMessage, log_index: u64) -> Checked {
        let row = self.pairs.get(&message.pair()).and_then(|pair| pair.rows.get(&message.sequence));
        let is_held = row.is_some_and(|removed| removed.is_none_or(|index| log_index < index));
        demand(is_held, || format!("{message:?} is sent after entry {log_index}, but is not in the outbox"))
    }

    pub(super) fn check_all_run(&self) -> Checked {
        same("a message that never runs", self.pairs.values().find_map(|pair| pair.waiting.front()), None)
    }

    pub(super) fn result(&self) -> Checked {
        self.violation.clone().map_or(Ok(()), |wrong| Err(wrong.into()))
    }
}
