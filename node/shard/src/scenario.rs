//! Fixtures of unit tests: a replica on an in-memory disk, and a node that collects the proposals of
//! histories.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use gritmesh_actor::{
    Draft, InvocationSource, KeptHistory, MisfirePolicy, OnCommit, Outgoing, Persistence, ReminderChange,
    ReminderInfo,
};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Reads, Token};
use gritmesh_testkit::MemoryDisk;
use parking_lot::Mutex;

use crate::{
    ActorKey, Applied, Command, Commands, CutLimits, CutPlanner, Damage, Histories, Outcome, PausedRow,
    PlannedCut, Proposal, Proposer, ShardStateMachine, detach_packs, stored_actors,
};

/// All tokens.
pub(crate) const ALL: (Token, Token) = (Token(0), Token(u64::MAX));

/// A replica that writes all applied changes at once.
#[derive(Debug)]
pub(crate) struct Replica {
    pub(crate) tables: Arc<MemoryDisk>,
    pub(crate) state: ShardStateMachine,
    /// The commands of each entry that was committed.
    pub(crate) log: Vec<Vec<Command>>,
}

impl Replica {
    pub(crate) fn new() -> Self {
        Self::on(Arc::default(), 0)
    }

    /// A replica whose tables contain the state after this entry.
    pub(crate) fn on(tables: Arc<MemoryDisk>, applied: u64) -> Self {
        Self {
            tables,
            state: ShardStateMachine::at(applied, crate::StateLimits::PRODUCTION),
            log: Vec::new(),
        }
    }

    /// Appends an entry: writes its objects and returns the stub, which is applied later.
    pub(crate) fn append(&self, commands: &[Command]) -> Bytes {
        let entry = Bytes::from(Commands::encode(commands));
        let (stub, objects) = detach_packs(&entry).unwrap();
        self.tables.apply(&objects);
        stub.into()
    }

    /// Applies a stub without writing the changes.
    pub(crate) fn apply(&mut self, stub: &Bytes) -> Applied {
        let index = self.state.applied();
        self.state.apply(index + 1, Commands::decode(stub).unwrap(), &*self.tables).unwrap()
    }

    pub(crate) fn commit(&mut self, commands: &[Command]) -> Vec<Outcome> {
        self.log.push(commands.to_vec());
        let stub = self.append(commands);
        let applied = self.apply(&stub);
        self.tables.apply(&applied.changes);
        self.state.handle_persisted(self.state.applied());
        applied.outcomes
    }
}

/// A node that leads and commits on request.
#[derive(Default)]
pub(crate) struct Node {
    pub(crate) queue: Mutex<Vec<Proposal>>,
    pub(crate) damages: Mutex<Vec<Damage>>,
    pub(crate) now: AtomicU64,
}

impl Proposer for Node {
    fn propose(&self, proposal: Proposal) {
        self.queue.lock().push(proposal);
    }

    fn observe(&self, _: Token, _: &ActorKey, on_commit: OnCommit) {
        on_commit(Ok(()));
    }

    fn holds_lease(&self, _: Token) -> bool {
        false
    }

    fn now_unix_ms(&self) -> u64 {
        self.now.load(Ordering::Relaxed)
    }

    fn epoch(&self, _: Token) -> u64 {
        3
    }

    fn snapshot_epoch(&self) -> u64 {
        1
    }

    fn found_damage(&self, _: Token, _: &str) {}

    fn damaged(&self, damage: Damage) {
        self.damages.lock().push(damage);
    }
}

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
        Histories::new(reads, proposer, crate::HistoryLimits::PRODUCTION).open(&address, address.token())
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

    /// Commits a step with one kind of output, chosen by its number.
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

pub(crate) type CommitResult = Arc<Mutex<Option<Result<(), Failure>>>>;

/// A callback, and the result that it received.
pub(crate) fn on_commit() -> (OnCommit, CommitResult) {
    let result = CommitResult::default();
    let received = Arc::clone(&result);
    (Box::new(move |outcome| *received.lock() = Some(outcome)), result)
}
