//! Records which leases the nodes claim to hold, and which shards they claim to lead.

use std::sync::{Arc, OnceLock, Weak};

use gritmesh_core::{Mark, Node, ObjectMark, Watcher};
use gritmesh_runtime::{ActorAddress, Instant, ShardId};
use parking_lot::Mutex;

use super::{History, Lead, LeaseSpan, Violation};
use crate::world::{NodeIndex, TraceWriter};

/// The function that is called when a rare event happens on a node.
type Reached = dyn Fn(NodeIndex, Mark, &TraceWriter) + Send + Sync;

/// Records when one process holds leases and which shards it leads. The process drops this value when it
/// ends, and the drop ends its leases in the history.
pub(crate) struct Claims {
    history: Arc<Mutex<History>>,
    node: NodeIndex,
    notes: TraceWriter,
    /// The node of the process, once it has started.
    started: Arc<OnceLock<Weak<Node>>>,
    /// The function that is called when a rare event happens in the process.
    reached: Box<Reached>,
    /// For each shard, the index of its newest lease in the history.
    spans: Mutex<std::collections::BTreeMap<u32, usize>>,
}

impl Claims {
    pub(crate) fn new(
        history: &Arc<Mutex<History>>,
        (node, notes): (NodeIndex, TraceWriter),
        started: Arc<OnceLock<Weak<Node>>>,
        reached: Box<Reached>,
    ) -> Self {
        history.lock().fired_unix_ms.remove(&node);
        Self { history: Arc::clone(history), node, notes, started, reached, spans: Mutex::default() }
    }

    fn report_violation(&self, violation: Violation, detail: String) {
        let at = self.notes.note(&detail);
        self.history.lock().violations.push((at, violation, detail));
    }

    /// Records the node's time at a firing. The clock may be set back before the reminder's handler can read it.
    fn record_firing(&self) {
        let Some(node) = self.started.get().and_then(Weak::upgrade) else { return };
        let now_unix_ms = node.unix_time().0;
        let fired = &mut self.history.lock().fired_unix_ms;
        let highest = fired.entry(self.node).or_default();
        *highest = now_unix_ms.max(*highest);
    }

    /// Records that a lease is held until an instant. Returns whether the lease is new and not a renewal.
    fn begins_lease(&self, shard: ShardId, now: Instant, until: Instant) -> bool {
        let (mut history, mut spans) = (self.history.lock(), self.spans.lock());
        let newest = spans.get(&shard.0).map(|at| &mut history.leases[*at]);
        if let Some(span) = newest.filter(|span| span.until >= now) {
            span.until = until.max(now);
            return false;
        }
        if until > now {
            spans.insert(shard.0, history.leases.len());
            history.leases.push(LeaseSpan { shard: shard.0, node: self.node, from: now, until });
        }
        until > now
    }
}

impl Watcher for Claims {
    fn holds_lease(&self, shard: ShardId, until: Instant) {
        let (now, until) = (self.notes.now(), self.notes.world_time(until));
        if self.begins_lease(shard, now, until) {
            self.notes.note(&format!("HoldsLease, shard {}", shard.0));
        }
    }

    fn leads(&self, shard: ShardId, term: u64) {
        let (node, at) = (self.node, self.notes.now());
        let mut history = self.history.lock();
        let is_known = |lead: &Lead| (lead.shard, lead.term, lead.node) == (shard.0, term, node);
        if !history.leads.iter().any(is_known) {
            history.leads.push(Lead { shard: shard.0, term, node, at });
        }
    }

    fn commits(&self, shard: ShardId, index: u64) {
        self.notes.note_commit(shard, index);
    }

    fn refuses_steps(&self, actors: &[ActorAddress]) {
        for actor in actors {
            self.report_violation(Violation::Refused, format!("{} refuses a step of {actor}", self.node));
        }
    }

    fn reaches(&self, shard: Option<ShardId>, mark: Mark) {
        let shard = shard.map_or_else(String::new, |shard| format!(", shard {}", shard.0));
        let now = self.notes.note(&format!("{mark:?}{shard}"));
        let (bits_flip, answers_kept) = {
            let history = self.history.lock();
            (history.bits_flip, history.answers_kept)
        };
        match mark {
            Mark::Fires => self.record_firing(),
            Mark::FindsDamage if !bits_flip => {
                let detail = format!("{} finds damage, although no bit has flipped{shard}", self.node);
                self.report_violation(Violation::Damage, detail);
            }
            // Clocks drift by less than one percent, so removing answers before 99 % of their retention is a bug.
            Mark::ForgetsAnswers if now - Instant::ZERO < answers_kept * 99 / 100 => {
                let detail = format!(
                    "{} removes answers before their retention of {answers_kept:?} has ended{shard}",
                    self.node
                );
                self.report_violation(Violation::Forgotten, detail);
            }
            _ => {}
        }
        (self.reached)(self.node, mark, &self.notes);
    }

    fn reaches_object(&self, mark: ObjectMark) {
        self.notes.note(&format!("{mark:?}"));
        *self.history.lock().object_marks.entry(mark).or_default() += 1;
    }
}

impl Drop for Claims {
    fn drop(&mut self) {
        let now = self.notes.now();
        let mut history = self.history.lock();
        for at in std::mem::take(&mut *self.spans.lock()).into_values() {
            let span = &mut history.leases[at];
            span.until = span.until.min(now);
        }
    }
}
