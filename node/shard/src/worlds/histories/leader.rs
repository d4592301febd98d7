//! The leader: its proposals, the log, and a disk that lags behind the log.

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use gritmesh_actor::OnCommit;
use gritmesh_runtime::{Change, Failure, FailureCode};
use gritmesh_store::ObjectId;

use super::disk_checks::{StoredShard, check_actor};
use super::model::{Model, ModelStep};
use crate::fixtures::Node;
use crate::worlds::violation::{Checked, same};
use crate::{Command, Outcome, ShardStateMachine, StateLimits};

/// A step that is neither committed nor refused yet.
pub(super) struct ProposedStep {
    pub(super) model: Rc<ModelStep>,
    pub(super) on_commit: OnCommit,
    /// Whether a step of the same activation was refused.
    pub(super) is_broken: Rc<Cell<bool>>,
}

impl ProposedStep {
    fn decide(self, is_committed: bool) {
        self.is_broken.set(self.is_broken.get() || !is_committed);
        (self.on_commit)(if is_committed {
            Ok(())
        } else {
            Err(Failure::new(FailureCode::Overloaded, "no"))
        });
    }
}

/// A command that waits to be committed, or a callback that waits for all earlier commands.
enum Queued {
    Command { actor: usize, command: Command, step: Option<ProposedStep> },
    Observer(OnCommit),
}

/// A committed entry.
#[derive(Default)]
pub(super) struct LogEntry {
    pub(super) commands: Vec<Command>,
    pub(super) stub: Bytes,
    /// Whether each command takes effect.
    pub(super) accepted: Vec<bool>,
    /// The shard after the entry.
    pub(super) model: Model,
}

impl LogEntry {
    /// The ids of the entry's steps, including refused ones.
    pub(super) fn steps(&self) -> impl Iterator<Item = ObjectId> {
        self.commands.iter().filter_map(|command| match command {
            Command::Step(step) => Some(step.head),
            _ => None,
        })
    }

    /// Checks the outcomes on a replica, and notes the packs that refused steps leave on its disk.
    pub(super) fn check(&self, outcomes: &[Outcome], store: &mut StoredShard) -> Checked {
        let mut accepted = Vec::new();
        for outcome in outcomes {
            if let Outcome::Refused { step, .. } = outcome {
                store.strays.insert(*step);
            }
            accepted
                .push(!matches!(outcome, Outcome::Refused { .. } | Outcome::HistoryCut { steps: None, .. }));
        }
        same("the commands that take effect", &accepted, &self.accepted)
    }
}

pub(super) struct Leader {
    pub(super) store: StoredShard,
    pub(super) node: Arc<Node>,
    queue: VecDeque<Queued>,
    /// The entries by their index. Entry 0 stands for the empty shard.
    pub(super) log: Vec<LogEntry>,
    /// The first entry that this leader has appended itself.
    pub(super) first_own: usize,
    /// The changes of the entries that are applied, but not on disk yet.
    unwritten: VecDeque<Vec<Change>>,
}

impl Leader {
    pub(super) fn new(limits: StateLimits) -> Self {
        Self {
            store: StoredShard::new(limits),
            node: Arc::new(Node { observers: Some(Vec::new()).into(), ..Node::default() }),
            queue: VecDeque::new(),
            log: vec![LogEntry::default()],
            first_own: 1,
            unwritten: VecDeque::new(),
        }
    }

    pub(super) fn now_unix_ms(&self) -> u64 {
        self.node.now.load(Ordering::Relaxed)
    }

    pub(super) fn committed(&self) -> &Model {
        &self.log[self.log.len() - 1].model
    }

    /// The index of the last entry that is on disk.
    pub(super) fn written_index(&self) -> usize {
        self.log.len() - 1 - self.unwritten.len()
    }

    pub(super) fn written(&self) -> &Model {
        &self.log[self.written_index()].model
    }

    /// Whether each step of an actor is either refused, or committed and on disk.
    pub(super) fn is_settled(&self, actor: usize) -> bool {
        let is_step =
            |it: &Queued| matches!(it, Queued::Command { actor: of, step: Some(_), .. } if *of == actor);
        let steps = |model: &Model| model.histories[actor].steps.len();
        !self.queue.iter().any(is_step) && steps(self.written()) == steps(self.committed())
    }

    pub(super) fn propose(&mut self, actor: usize, command: Command, step: Option<ProposedStep>) {
        self.queue.push_back(Queued::Command { actor, command, step });
    }

    /// Queues the callbacks that `Proposer::observe` has collected, behind all proposals so far.
    pub(super) fn queue_observers(&mut self) {
        let mut observers = self.node.observers.lock();
        self.queue.extend(observers.iter_mut().flat_map(std::mem::take).map(Queued::Observer));
    }

    /// Refuses the next proposal before it reaches the log. Later steps of its actor still reach the log.
    pub(super) fn refuse_next(&mut self) {
        match self.queue.pop_front() {
            Some(Queued::Command { step: Some(step), .. }) => step.decide(false),
            Some(Queued::Observer(observer)) => observer(Ok(())),
            Some(Queued::Command { .. }) | None => {}
        }
    }

    /// Commits and applies one entry with the next proposals.
    pub(super) fn commit(&mut self, proposals: usize) -> Checked {
        if self.queue.is_empty() {
            return Ok(());
        }
        let mut entry = LogEntry { model: self.committed().clone(), ..LogEntry::default() };
        for queued in self.queue.drain(..proposals.min(self.queue.len())) {
            match queued {
                Queued::Observer(observer) => observer(Ok(())),
                Queued::Command { actor, command, step } => {
                    let is_accepted = match &step {
                        Some(step) => entry.model.apply_step(actor, &step.model),
                        None => entry.model.apply(actor, &command),
                    };
                    step.into_iter().for_each(|step| step.decide(is_accepted));
                    entry.commands.push(command);
                    entry.accepted.push(is_accepted);
                }
            }
        }
        if entry.commands.is_empty() {
            return Ok(());
        }
        // A leader applies its own commands without decoding them.
        let replica = &mut self.store.replica;
        entry.stub = replica.append(&entry.commands);
        let applied = replica.state.apply(self.log.len() as u64, entry.commands.clone(), &*replica.tables)?;
        entry.check(&applied.outcomes, &mut self.store)?;
        self.unwritten.push_back(applied.changes);
        self.log.push(entry);
        Ok(())
    }

    /// Writes the changes of the next entries.
    pub(super) fn write(&mut self, entries: usize) {
        for changes in self.unwritten.drain(..entries.min(self.unwritten.len())) {
            self.store.replica.tables.apply(&changes);
        }
        let written = self.written_index() as u64;
        self.store.replica.state.handle_persisted(written);
    }

    /// Commits and writes everything.
    pub(super) fn settle(&mut self) -> Checked {
        self.commit(usize::MAX)?;
        self.write(usize::MAX);
        Ok(())
    }

    /// Exchanges the roles with a replica that has applied the whole log. The old leader loses its memory.
    pub(super) fn hand_over(&mut self, follower: &mut StoredShard) {
        while !self.queue.is_empty() {
            self.refuse_next();
        }
        self.store.replica.state = ShardStateMachine::at(self.written_index() as u64, self.store.limits);
        self.unwritten.clear();
        self.first_own = self.log.len();
        self.node.elections.fetch_add(1, Ordering::Relaxed);
        std::mem::swap(&mut self.store, follower);
    }

    /// Checks the disk for one actor. The disk already has the packs of entries whose other changes are
    /// not written yet.
    pub(super) fn check(&self, actor: usize) -> Checked {
        let mut strays = self.store.strays.clone();
        strays.extend(self.log[self.written_index() + 1..].iter().flat_map(LogEntry::steps));
        check_actor(self.store.reads(), &strays, self.written(), actor)
    }
}
