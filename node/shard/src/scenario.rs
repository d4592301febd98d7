//! Fixtures of unit tests: a shard with one replica, and ready-made steps and cuts.

use std::sync::Arc;

use gritmesh_actor::{
    Draft, InvocationSource, KeptHistory, MisfirePolicy, Outgoing, Persistence, ReminderChange, ReminderInfo,
};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Reads};

pub(crate) use crate::fixtures::{ALL, Node, Replica, on_commit};
use crate::{
    ActorKey, Command, CutLimits, CutPlanner, Histories, Outcome, PausedRow, PlannedCut, Proposer,
    stored_actors,
};

/// A shard with one replica and its node.
pub(crate) struct Shard {
    pub(crate) replica: Replica,
    pub(crate) node: Arc<Node>,
}

impl Shard {
    pub(crate) fn new() -> Self {
        Self { replica: Replica::new(), node: Arc::default() }
    }

    pub(crate) fn try_open(&self, address: &str) -> Result<Box<dyn Persistence>, Failure> {
        let reads: Arc<dyn Reads> = self.replica.tables.clone();
        let proposer: Arc<dyn Proposer> = self.node.clone();
        let address: ActorAddress = address.parse().unwrap();
        Histories::new(reads, proposer, crate::HistoryLimits::PRODUCTION).open(&address)
    }

    pub(crate) fn open(&self, address: &str) -> Box<dyn Persistence> {
        self.try_open(address).unwrap()
    }

    /// Commits each proposal in its own entry and calls its callback.
    pub(crate) fn commit_proposals(&mut self) -> Vec<Outcome> {
        let proposals = std::mem::take(&mut *self.node.queue.lock());
        let mut outcomes = Vec::new();
        for proposal in proposals {
            let outcome = self.replica.commit(&[proposal.command]).pop().unwrap();
            let refused = matches!(outcome, Outcome::Refused { .. });
            let failure = || Failure::new(FailureCode::NotDelivered, "refused");
            (proposal.on_commit)(if refused { Err(failure()) } else { Ok(()) });
            outcomes.push(outcome);
        }
        outcomes
    }

    /// Commits one step that sets the state.
    pub(crate) fn step(&mut self, address: &str, state: &[u8]) {
        let mut history = self.open(address);
        let (on_commit, result) = on_commit();
        history.commit(Some(state_draft(state)), on_commit);
        self.commit_proposals();
        assert_eq!(*result.lock(), Some(Ok(())));
    }

    /// Cuts the history of every actor to this number of steps.
    pub(crate) fn cut(&mut self, steps: u64, limits: &CutLimits) {
        self.cut_partly(steps, limits, usize::MAX);
    }

    /// Like [`Self::cut`], with at most this number of commands for each actor.
    pub(crate) fn cut_partly(&mut self, steps: u64, limits: &CutLimits, commands: usize) {
        let actors = stored_actors(&*self.replica.tables, ALL, None, usize::MAX).unwrap();
        for (actor, ..) in actors {
            for _ in 0..commands {
                let Some(planned) = plan_cut(&*self.replica.tables, &actor, steps, limits) else { break };
                let outcomes = self.replica.commit(&[Command::CutHistory(Box::new(planned.command))]);
                assert!(matches!(outcomes[..], [Outcome::HistoryCut { steps: Some(_), .. }]));
            }
        }
    }

    /// Commits a step with one kind of output. `of` chooses the actor, and `seed` chooses the kind.
    pub(crate) fn varied_step(&mut self, of: u8, seed: u16) {
        let name = format!("tenant{}:account/{}", of % 2, of % 7);
        let mut history = self.open(&name);
        let (kind, state) = (seed % 6, vec![seed as u8; 20 + usize::from(seed % 1_500)]);
        let mut draft = Draft { state: Some(state), ..Draft::new("set".into(), InvocationSource::Call) };
        match kind {
            0 => {
                let (from, to) = (name.parse().unwrap(), format!("account/{}", seed % 5).parse().unwrap());
                let (method, arguments) = ("get".into(), vec![1; 9]);
                draft.sends = vec![Outgoing { from, to, method, arguments, durable: true }];
            }
            1 => {
                draft.origin =
                    InvocationSource::Keyed { key: seed.to_le_bytes().as_slice().into(), request: None };
                draft.answer = Some(Ok(vec![3]));
            }
            2 => {
                let (name, method) = (format!("r{}", seed % 3), "tick".into());
                let (due_unix_ms, every_ms, misfire) = (u64::from(seed), None, MisfirePolicy::Once);
                let reminder = ReminderInfo { name, due_unix_ms, every_ms, misfire, method };
                draft.reminders = vec![ReminderChange::Set { reminder, arguments: Vec::new() }];
            }
            3 => {
                let mut map = history.read("map").unwrap();
                (0..seed % 300).for_each(|at| map.put(&at.to_be_bytes(), vec![seed as u8; 30]));
                (0..seed % 500).step_by(3).for_each(|at| map.remove(&at.to_be_bytes()));
                draft.collections = vec![("map", map.flush().unwrap())];
            }
            4 => {
                draft.origin = InvocationSource::Message {
                    from: "account/x".parse().unwrap(),
                    sequence: seed.into(),
                    id: [1; 32],
                    refusals: 0,
                    held_from: 1,
                    log_index: 0,
                    arguments: Some(vec![seed as u8; usize::from(seed % 1_500)].into()),
                };
                draft.dead_letter = Some(Failure::new(FailureCode::BadArguments, "no"));
            }
            _ => {
                let actor = ActorKey::of(&name.parse().unwrap());
                let row = PausedRow { time_unix_ms: 1, reason: "panics".into() };
                let pause = seed.is_multiple_of(4);
                let command = if pause { Command::Pause { actor, row } } else { Command::Resume { actor } };
                self.replica.commit(&[command]);
            }
        }
        let (on_commit, result) = on_commit();
        history.commit(Some(draft), on_commit);
        self.commit_proposals();
        assert_eq!(*result.lock(), Some(Ok(())));
    }
}

/// Plans the next cut of a history.
pub(crate) fn plan_cut(
    reads: &dyn Reads,
    actor: &ActorKey,
    steps: u64,
    limits: &CutLimits,
) -> Option<PlannedCut> {
    let kept = KeptHistory { steps: Some(steps), age: None };
    let mut planner = CutPlanner::begin(reads, actor, &kept, 1_000, limits).unwrap()?;
    while planner.search(reads).unwrap() {}
    Some(planner.finish(reads).unwrap())
}

/// A draft that sets the state.
pub(crate) fn state_draft(state: &[u8]) -> Draft {
    Draft { state: Some(state.to_vec()), ..Draft::new("set".into(), InvocationSource::Call) }
}
