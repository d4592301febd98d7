//! A node whose decisions are planned, and which records all that a turn does.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Spawn};

use super::faults::{FAULT, Threads};
use super::inner_host::delegate_to_inner;
use crate::activation::host::collection::Collection;
use crate::activation::host::persistence::{DedupResult, OnCommit, Persistence};
use crate::activation::host::step::Draft;
use crate::activation::host::{DeadLetter, Host};
use crate::activation::reminder_info::ReminderInfo;
use crate::api::testing::host::TestHost;
use crate::call::envelope::Envelope;
use crate::call::header::Header;
use crate::call::invocation_source::InvocationSource;
use crate::call::replay::take_replay_mark;
use crate::call::reply_to::ReplyTo;

/// What the node decides. The default lets every turn succeed.
#[derive(Clone, Debug, Default)]
pub(super) struct Plan {
    pub(super) known: Option<DedupResult>,
    pub(super) is_paused: bool,
    pub(super) is_skipped: bool,
    pub(super) refuses_letters: bool,
    pub(super) has_other_build: bool,
    pub(super) commit_failure: Option<FailureCode>,
    pub(super) holds_commit: bool,
}

/// One thing that a turn does.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Effect {
    /// An answer, whether it has the mark of a recorded one, and the wait before a retry.
    Answer(Result<Vec<u8>, FailureCode>, bool, u32),
    Step {
        has_state: bool,
        sends: usize,
        cost: u64,
    },
    StoredAnswer(Result<Vec<u8>, FailureCode>),
    StoredLetter(FailureCode),
    ReportedLetter(FailureCode),
    ReportedRefusal(FailureCode),
    ReportedPanic,
    /// A message leaves without a step.
    Posted,
    Forwarded,
}

pub(super) struct PlannedHost {
    pub(super) inner: Arc<TestHost>,
    pub(super) threads: Threads,
    pub(super) plan: Mutex<Plan>,
    pub(super) effects: Mutex<Vec<Effect>>,
    pub(super) held: Mutex<Option<OnCommit>>,
}

impl PlannedHost {
    pub(super) fn new() -> Arc<Self> {
        let inner = Arc::new(TestHost::new());
        let threads = Threads::new(Arc::<TestHost>::clone(&inner));
        let (plan, effects, held) = Default::default();
        Arc::new(Self { inner, threads, plan, effects, held })
    }

    /// Lets exactly this much time pass, and then polls all tasks.
    pub(super) fn pass(&self, seconds: u64) {
        self.inner.pass(Duration::from_secs(seconds), 2);
    }
}

impl Host for PlannedHost {
    delegate_to_inner!();

    fn spawn(&self) -> &dyn Spawn {
        &self.threads
    }

    fn submit(self: Arc<Self>, _: Envelope) {
        self.effects.lock().push(Effect::Posted);
    }

    fn answer(&self, reply_to: ReplyTo, mut result: Result<Vec<u8>, Failure>) {
        if !matches!(reply_to, ReplyTo::None) {
            let is_marked = take_replay_mark(&mut result);
            let wait_ms = result.as_ref().err().map_or(0, |failure| failure.retry_after_ms);
            self.effects.lock().push(Effect::Answer(result.map_err(|it| it.code), is_marked, wait_ms));
        }
    }

    fn panicked(&self, _: &ActorAddress, _: &str) {
        self.effects.lock().push(Effect::ReportedPanic);
    }

    fn dead_letter(&self, letter: DeadLetter<'_>) {
        self.effects.lock().push(Effect::ReportedLetter(letter.failure.code));
    }

    fn refused(&self, _: &ActorAddress, _: &str, failure: &Failure) {
        self.effects.lock().push(Effect::ReportedRefusal(failure.code));
    }

    fn is_skipped(&self, _: &Header) -> bool {
        self.plan.lock().is_skipped
    }

    fn cannot_run(&self, _: &Header, _: &[u8], _: &Failure) -> bool {
        self.plan.lock().is_skipped
    }

    fn find_build(self: Arc<Self>, message: Envelope, failure: Failure) -> Option<(Envelope, Failure)> {
        let forwards = self.plan.lock().has_other_build;
        self.effects.lock().extend(forwards.then_some(Effect::Forwarded));
        (!forwards).then_some((message, failure))
    }

    fn open(self: Arc<Self>, _: &ActorAddress) -> Result<Box<dyn Persistence>, Failure> {
        Ok(Box::new(self))
    }
}

/// Steps are only recorded, so each activation loads a new actor.
impl Persistence for Arc<PlannedHost> {
    fn load(&self) -> Option<Arc<[u8]>> {
        None
    }

    fn read(&self, field: &str) -> Result<Box<dyn Collection>, Failure> {
        self.inner.store().read(field)
    }

    fn reminders(&self) -> Vec<ReminderInfo> {
        Vec::new()
    }

    fn why_paused(&self, _: &str) -> Option<Failure> {
        self.plan.lock().is_paused.then(|| Failure::new(FailureCode::Paused, FAULT))
    }

    fn deduplicate(&mut self, _: &InvocationSource) -> DedupResult {
        self.plan.lock().known.clone().unwrap_or(DedupResult::Run)
    }

    fn why_no_letter(&mut self, _: &InvocationSource) -> Option<Failure> {
        self.plan.lock().refuses_letters.then(|| Failure::new(FailureCode::Overloaded, FAULT))
    }

    fn commit(&mut self, step: Option<Draft>, on_commit: OnCommit) {
        if let Some(Draft { state, sends, answer, dead_letter, cost, .. }) = step {
            let mut effects = self.effects.lock();
            effects.push(Effect::Step { has_state: state.is_some(), sends: sends.len(), cost });
            effects.extend(answer.map(|answer| Effect::StoredAnswer(answer.map_err(|it| it.code))));
            effects.extend(dead_letter.map(|failure| Effect::StoredLetter(failure.code)));
        }
        let plan = self.plan.lock().clone();
        if plan.holds_commit {
            *self.held.lock() = Some(on_commit);
        } else {
            on_commit(plan.commit_failure.map_or(Ok(()), |code| Err(Failure::new(code, FAULT))));
        }
    }
}
