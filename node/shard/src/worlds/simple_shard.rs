//! A shard with one replica, which commits and writes each step at once.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use gritmesh_actor::{
    Draft, InvocationSource, KeptHistory, MisfirePolicy, Persistence, ReminderChange, ReminderInfo,
};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Reads};

use super::violation::{Checked, demand};
use crate::fixtures::{Node, Replica, on_commit};
use crate::{ActorKey, Command, CutLimits, CutPlanner, Histories, HistoryLimits, Outcome, PURGE_LEVEL};

pub(super) struct SimpleShard {
    pub(super) replica: Replica,
    pub(super) node: Arc<Node>,
    limits: HistoryLimits,
}

impl SimpleShard {
    pub(super) fn new(limits: HistoryLimits) -> Self {
        let mut replica = Replica::new();
        replica.state.set_level(PURGE_LEVEL);
        Self { replica, node: Arc::default(), limits }
    }

    pub(super) fn reads(&self) -> &dyn Reads {
        &*self.replica.tables
    }

    /// Lets time pass, and returns the new time.
    pub(super) fn pass_ms(&self, ms: u64) -> u64 {
        self.node.now.fetch_add(ms, Ordering::Relaxed) + ms
    }

    pub(super) fn open(&self, actor: &ActorAddress) -> Result<Box<dyn Persistence>, Failure> {
        Histories::new(self.replica.tables.clone(), self.node.clone(), self.limits).open(actor)
    }

    /// Cuts the steps before the deletion of an actor.
    pub(super) fn cut_deleted(&mut self, actor: &ActorAddress) -> Checked {
        let is_cut = self.cut(actor, &KeptHistory { steps: None, age: None })?;
        demand(is_cut, || "the history of a deleted actor is not cut".into())
    }

    /// Cuts the steps that an actor need not keep. Returns false if there are none.
    pub(super) fn cut(&mut self, actor: &ActorAddress, kept: &KeptHistory) -> Checked<bool> {
        let reads = self.reads();
        let planner = CutPlanner::begin(reads, &ActorKey::of(actor), kept, 0, &CutLimits::PRODUCTION)?;
        let Some(mut planner) = planner else { return Ok(false) };
        while planner.search(reads)? {}
        let command = planner.finish(reads)?.command;
        self.replica.commit(&[Command::CutHistory(Box::new(command))]);
        Ok(true)
    }

    /// Ends a turn, and returns its result.
    pub(super) fn step(&mut self, history: &mut dyn Persistence, draft: Draft) -> Result<(), Failure> {
        let (on_commit, result) = on_commit();
        history.commit(Some(draft), on_commit);
        let proposals = std::mem::take(&mut *self.node.queue.lock());
        for proposal in proposals {
            let outcomes = self.replica.commit(&[proposal.command]);
            assert!(matches!(outcomes[..], [Outcome::Stepped(_)]), "a step has the outcome {outcomes:?}");
            (proposal.on_commit)(Ok(()));
        }
        let result = result.lock().take();
        result.expect("each turn gets a result")
    }
}

pub(super) fn address(id: &str) -> ActorAddress {
    ActorAddress::new("vault", id).expect("the name is valid")
}

/// The draft of a call that changes nothing.
pub(super) fn call() -> Draft {
    Draft::new("run".into(), InvocationSource::Call)
}

/// The cause of a turn that processes a message.
pub(super) fn message(from: &ActorAddress, sequence: u64, arguments: &[u8]) -> InvocationSource {
    let (from, arguments) = (from.clone(), Some(Arc::from(arguments)));
    InvocationSource::Message {
        from,
        sequence,
        id: [1; 32],
        refusals: 0,
        held_from: 1,
        log_index: 0,
        arguments,
    }
}

/// The change that sets a reminder. Its arguments are its name.
pub(super) fn remind(name: &str, method: &str, every_ms: Option<u64>) -> ReminderChange {
    let (misfire, method) = (MisfirePolicy::CatchUp, method.to_owned());
    let reminder = ReminderInfo { name: name.to_owned(), due_unix_ms: 5, every_ms, misfire, method };
    ReminderChange::Set { reminder, arguments: name.as_bytes().to_vec() }
}

/// The failure of a handler.
pub(super) fn refusal() -> Failure {
    Failure::new(FailureCode::ActorError, "no")
}
