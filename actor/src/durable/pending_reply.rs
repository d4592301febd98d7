//! A reply that is ready, but must not be visible before its step is committed.

use std::sync::Arc;

use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{Failure, FailureCode, Instant};

use crate::activation::commit_deadlines::{CommitDeadlines, DeadlineKey, Expire};
use crate::activation::host::DeadLetter;
use crate::activation::host::persistence::{DedupResult, OnCommit};
use crate::activation::host::step::Draft;
use crate::activation::info::{ActivationInfo, TurnOwner};
use crate::activation::pending_commits::{PendingCommit, PendingCommits};
use crate::call::invocation_source::InvocationSource;
use crate::call::replay::{answer_not_kept, mark_replay};
use crate::durable::deadline_task;
use crate::durable::state::DurableState;

/// Passes a reply to the store, which releases it when `step` is committed. Without a step, the store releases the
/// reply when the newest step is committed. While the reply waits, the caller's deadline is watched.
pub(crate) fn submit(
    activation: &Arc<dyn TurnOwner>,
    state: &mut DurableState,
    reply: OnCommit,
    step: Option<Draft>,
    deadline: Option<Instant>,
) {
    let (on_commit, pending) = PendingReply::new(activation, state.commits(), reply, step.is_some());
    let ActivationInfo { address, host, .. } = activation.details();
    // The report waits for the store even after the deadline, because only the store knows whether it keeps the letter.
    let on_commit = match step.as_ref().and_then(|step| DeadLetter::of_step(address, step)) {
        Some(letter) => letter.report_after_commit(host, on_commit),
        None => on_commit,
    };
    state.commit(step, on_commit);
    if let Some(deadline) = deadline
        && pending.expire_at(deadline, host.directory().deadlines())
    {
        deadline_task::ensure(host);
    }
}

/// The reply to a call or message that does not run, because it is a duplicate, was just refused, or is too early.
pub(crate) enum EarlyReply {
    /// The reply is sent at once.
    Immediate(Failure),
    /// The reply is sent when all steps so far are committed.
    AfterCommit(Result<Vec<u8>, Failure>),
}

impl EarlyReply {
    /// Returns the reply to a call or message that does not run. `None` if it runs.
    pub(crate) fn of(result: DedupResult, origin: &InvocationSource) -> Option<Self> {
        match result {
            DedupResult::Run => None,
            // No MessagePack value is empty, so the answer was dropped. A delivery needs only the outcome.
            DedupResult::CachedReply(Ok(answer)) if answer.is_empty() && !origin.is_delivery() => {
                Some(Self::AfterCommit(Err(answer_not_kept())))
            }
            DedupResult::CachedReply(result) => Some(Self::AfterCommit(result)),
            DedupResult::Duplicate => Some(Self::AfterCommit(Ok(Vec::new()))),
            DedupResult::OutOfOrder => {
                let detail = "an earlier message of the same sender has not been processed yet";
                Some(Self::Immediate(Failure::new(FailureCode::OutOfOrder, detail)))
            }
        }
    }

    /// Marks the reply for a caller from outside, so that the caller learns that the call did not run again.
    pub(crate) fn for_outside(self) -> Self {
        match self {
            Self::AfterCommit(answer) => Self::AfterCommit(mark_replay(answer)),
            Self::Immediate(failure) => Self::Immediate(failure),
        }
    }
}

/// A reply that waits for a commit. It is sent when the commit is decided, or when the caller's deadline
/// passes, whichever is first.
struct PendingReply(Mutex<Reply>);

enum Reply {
    Held(OnCommit),
    Watched(OnCommit, DeadlineKey, Arc<CommitDeadlines>),
    Taken,
}

impl PendingReply {
    /// Creates the reply, and the callback that the store calls with the outcome of the commit.
    fn new(
        activation: &Arc<dyn TurnOwner>,
        commits: &Arc<PendingCommits>,
        reply: OnCommit,
        has_step: bool,
    ) -> (OnCommit, Arc<Self>) {
        let pending = Arc::new(Self(Mutex::new(Reply::Held(reply))));
        let (decided, commit) = (Arc::clone(&pending), PendingCommit::new(commits));
        // Weak, to avoid a reference cycle: the host may hold the callback, and the activation holds the
        // host.
        let activation = Arc::downgrade(activation);
        let on_commit = move |result: Result<(), Failure>| {
            if result.is_err()
                && let Some(activation) = activation.upgrade()
            {
                // Roll back before answering: a caller that retries must not find the state of a refused
                // step.
                activation.roll_back();
            }
            if has_step && result.is_ok() {
                // The node holds back the calls of an actor whose steps are not on the disk. But it can admit a call
                // just before a step reaches it. If the step's activation ends meanwhile, that call loads the state
                // before the step. No query may read that state after an answer that shows the step.
                commit.evict_successor();
            }
            decided.decide(result);
            drop(commit);
        };
        (Box::new(on_commit), pending)
    }

    /// Watches the deadline of the caller if the commit is still pending. Returns false if the commit is
    /// already decided.
    fn expire_at(self: &Arc<Self>, deadline: Instant, deadlines: &Arc<CommitDeadlines>) -> bool {
        let mut reply = self.0.lock();
        match std::mem::replace(&mut *reply, Reply::Taken) {
            Reply::Held(held) => {
                let key = deadlines.insert(deadline, Arc::<Self>::clone(self));
                *reply = Reply::Watched(held, key, Arc::clone(deadlines));
                true
            }
            decided => {
                *reply = decided;
                false
            }
        }
    }

    fn decide(&self, result: Result<(), Failure>) {
        let reply = std::mem::replace(&mut *self.0.lock(), Reply::Taken);
        match reply {
            Reply::Held(reply) => reply(result),
            Reply::Watched(reply, key, deadlines) => {
                deadlines.remove(key);
                reply(result);
            }
            Reply::Taken => {}
        }
    }
}

impl Expire for PendingReply {
    fn expire(&self) {
        let detail = "the deadline passed while the step was being committed";
        self.decide(Err(Failure::new(FailureCode::Unknown, detail)));
    }
}
