//! The mailbox of an activation. It holds the queued calls and messages, and the state while the actor is
//! idle.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;

use gritmesh_runtime::Instant;

use crate::activation::erased::{ActivationPhase, ActivationStatus};
use crate::activation::pending_commits::PendingCommits;
use crate::call::chain::Chain;
use crate::call::header::Header;

/// A call or message that can be queued.
pub(crate) trait Queued {
    /// The header, which contains the deadline and the call chain.
    fn header(&self) -> &Header;

    /// Whether this is a query that can run while a handler of the actor waits.
    fn is_query(&self) -> bool {
        false
    }
}

/// The phase of an activation and its queued calls and messages, of type `J`. The activation keeps its
/// mailbox behind a lock.
pub(crate) struct Mailbox<S, J: ?Sized> {
    phase: Phase<S>,
    queue: Jobs<J>,
    /// The size of the encoded arguments of all queued jobs. It saturates at 4 GiB, far above its limit. The counters
    /// are narrow, because one more word moves every activation into the allocator's next size class.
    queued_bytes: u32,
    last_used_s: u32,
    /// The number of calls that found the actor idle since the node last read this counter.
    direct_calls: u32,
    /// The number of queries that began while a handler waited, and that now wait in their own tasks.
    waiting_queries: u16,
    /// Whether the activation closes as soon as the current turn has ended.
    closing: bool,
    /// Whether the state was rolled back. Such a state is dropped without `deactivate`.
    rolled_back: bool,
    /// The pending commits, shared with every answer that waits for a commit. Created when the first answer
    /// has to wait.
    commits: Option<Arc<PendingCommits>>,
    /// The time at which the task of the current turn next checks deadlines, and the task's waker. Waking the
    /// task makes it check earlier.
    alarm: Option<(Instant, Waker)>,
}

/// Queued calls and messages, in the order in which they run.
pub(crate) type Jobs<J> = VecDeque<Box<J>>;

enum Phase<S> {
    /// The activation exists, but is not loading yet.
    New,
    /// The mailbox holds the state, and no turn runs.
    Idle(Box<S>),
    /// A thread or a task holds the state or loads it.
    Running,
    /// The activation has left memory and the directory, and never returns. A new activation of the same
    /// actor may exist.
    Closed,
}

/// The phase of an activation when it starts to close.
pub(crate) enum PhaseAtClose<S> {
    /// The activation was idle. Its state has to be deactivated or dropped.
    Idle(Box<S>),
    /// The activation was never loaded.
    New,
    /// A turn is running, and the activation closes after it.
    Running,
}

impl<S, J: Queued + ?Sized> Mailbox<S, J> {
    pub(crate) const fn new(last_used_s: u32) -> Self {
        Self {
            phase: Phase::New,
            queue: VecDeque::new(),
            queued_bytes: 0,
            last_used_s,
            direct_calls: 0,
            waiting_queries: 0,
            closing: false,
            rolled_back: false,
            commits: None,
            alarm: None,
        }
    }

    /// Takes the state if the actor is idle.
    pub(crate) fn take_idle(&mut self) -> Option<Box<S>> {
        match std::mem::replace(&mut self.phase, Phase::Running) {
            Phase::Idle(state) => {
                self.direct_calls = self.direct_calls.saturating_add(1);
                Some(state)
            }
            other => {
                self.phase = other;
                None
            }
        }
    }

    /// Queues a job. Returns the waker of the current turn's task in two cases: the job is a query, which the task
    /// can run while the turn waits, or the job's deadline is earlier than the task's next check.
    pub(crate) fn push(&mut self, job: Box<J>) -> Option<Waker> {
        let (deadline, is_query) = (job.header().deadline, job.is_query());
        self.queued_bytes = self.queued_bytes.saturating_add(job.header().argument_bytes);
        self.queue.push_back(job);
        let (alarm, waker) = self.alarm.as_mut().filter(|(alarm, _)| deadline < *alarm || is_query)?;
        *alarm = deadline.min(*alarm);
        Some(waker.clone())
    }

    /// Whether a query is queued.
    pub(crate) fn has_query(&self) -> bool {
        self.queue.iter().any(|job| job.is_query())
    }

    /// Whether queries may run while the current turn waits. They may not after a rollback, because another node may
    /// have made newer steps. They also may not if `waiting_max` queries already wait in their own tasks.
    pub(crate) fn may_run_queries(&self, waiting_max: u16) -> bool {
        !self.rolled_back && self.waiting_queries < waiting_max
    }

    /// Removes and returns the first query that is allowed to run now.
    pub(crate) fn take_query(&mut self, is_allowed: impl Fn(&Header) -> bool) -> Option<Box<J>> {
        let at = self.queue.iter().position(|job| job.is_query() && is_allowed(job.header()))?;
        let job = self.queue.remove(at)?;
        self.release_bytes(&job);
        Some(job)
    }

    /// Records that a query waits in its own task.
    pub(crate) fn begin_waiting_query(&mut self) {
        self.waiting_queries += 1;
    }

    /// Records that a query in its own task has ended. Returns a waker if the task of the current turn can now
    /// run another query.
    pub(crate) fn end_waiting_query(&mut self) -> Option<Waker> {
        self.waiting_queries -= 1;
        let (_, waker) = self.alarm.as_ref().filter(|_| self.has_query())?;
        Some(waker.clone())
    }

    /// Removes and returns the next job. Called between turns, when no deadline check is scheduled.
    pub(crate) fn pop(&mut self) -> Option<Box<J>> {
        let job = self.queue.pop_front()?;
        self.release_bytes(&job);
        Some(job)
    }

    /// Puts the state back. The queue must be empty.
    pub(crate) fn rest(&mut self, state: Box<S>, now_s: u32) {
        self.phase = Phase::Idle(state);
        self.last_used_s = now_s;
    }

    /// Records that the state is being loaded.
    pub(crate) fn begin_to_load(&mut self) {
        self.phase = Phase::Running;
    }

    /// Makes the activation close after the current turn.
    pub(crate) fn begin_to_close(&mut self, rolled_back: bool) -> PhaseAtClose<S> {
        self.closing = true;
        self.rolled_back |= rolled_back;
        match std::mem::replace(&mut self.phase, Phase::Running) {
            Phase::Idle(state) => PhaseAtClose::Idle(state),
            Phase::New => PhaseAtClose::New,
            busy @ (Phase::Running | Phase::Closed) => {
                self.phase = busy;
                PhaseAtClose::Running
            }
        }
    }

    /// Closes the mailbox permanently. Returns the queued jobs and the pending commits.
    pub(crate) fn close(&mut self) -> (Jobs<J>, Option<Arc<PendingCommits>>) {
        self.phase = Phase::Closed;
        self.queued_bytes = 0;
        (std::mem::take(&mut self.queue), self.commits.take())
    }

    /// Removes and returns the jobs whose deadlines have passed. Also sets and returns the time of the next
    /// check: the earliest deadline of the queue and of the current turn (`running`).
    pub(crate) fn expire(
        &mut self,
        now: Instant,
        running: Option<Instant>,
        waker: &Waker,
    ) -> (Jobs<J>, Instant) {
        if let Some((at, known)) = &self.alarm
            && now < *at
            && known.will_wake(waker)
        {
            return (Jobs::new(), *at);
        }
        let late = self.remove_late(now);
        let at = self.queue.iter().map(|job| job.header().deadline).chain(running).min();
        // Store the waker even if there is no deadline, so that a job queued later can wake the task.
        let at = at.unwrap_or(Instant::MAX);
        self.alarm = Some((at, waker.clone()));
        (late, at)
    }

    fn remove_late(&mut self, now: Instant) -> Jobs<J> {
        if self.queue.iter().all(|job| job.header().deadline > now) {
            return Jobs::new();
        }
        let queue = std::mem::take(&mut self.queue);
        let (late, kept): (Jobs<J>, Jobs<J>) =
            queue.into_iter().partition(|job| job.header().deadline <= now);
        self.queue = kept;
        for job in &late {
            self.release_bytes(job);
        }
        late
    }

    fn release_bytes(&mut self, job: &J) {
        self.queued_bytes = self.queued_bytes.saturating_sub(job.header().argument_bytes);
    }

    /// Cancels the next check of deadlines. Returns the waker of the task whose turn waits, if there is one.
    pub(crate) fn drop_alarm(&mut self) -> Option<Waker> {
        self.alarm.take().map(|(_, waker)| waker)
    }

    pub(crate) fn commits(&mut self) -> &Arc<PendingCommits> {
        self.commits.get_or_insert_default()
    }

    /// The pending commits, if there is at least one.
    pub(crate) fn undecided_commits(&self) -> Option<&PendingCommits> {
        self.commits.as_deref().filter(|commits| commits.outstanding() > 0)
    }

    pub(crate) fn first(&self) -> Option<&Header> {
        self.queue.front().map(|job| job.header())
    }

    /// The call chain under which the actor loads: the chain of the first queued call, because that call waits for the
    /// load. If the actor calls other actors while it loads, these calls extend the chain. So a call back to the
    /// loading actor is detected as a deadlock.
    pub(crate) fn load_chain(&self) -> Chain {
        self.first().map_or(Chain::EMPTY, |header| header.chain.clone())
    }

    pub(crate) const fn is_new(&self) -> bool {
        matches!(self.phase, Phase::New)
    }

    pub(crate) const fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running)
    }

    pub(crate) const fn is_closed(&self) -> bool {
        matches!(self.phase, Phase::Closed)
    }

    pub(crate) const fn is_closing(&self) -> bool {
        self.closing
    }

    pub(crate) const fn is_rolled_back(&self) -> bool {
        self.rolled_back
    }

    pub(crate) fn queued(&self) -> usize {
        self.queue.len()
    }

    pub(crate) const fn queued_bytes(&self) -> u32 {
        self.queued_bytes
    }

    pub(crate) fn take_direct_calls(&mut self) -> u64 {
        u64::from(std::mem::take(&mut self.direct_calls))
    }

    pub(crate) fn status(&self) -> ActivationStatus {
        let phase = match self.phase {
            _ if self.closing => ActivationPhase::Closing,
            Phase::Idle(_) => ActivationPhase::Idle,
            Phase::New | Phase::Running => ActivationPhase::Busy,
            Phase::Closed => ActivationPhase::Closing,
        };
        let outstanding = self.commits.as_ref().map_or(0, |commits| commits.outstanding());
        ActivationStatus { phase, queued: self.queue.len(), outstanding, last_used_s: self.last_used_s }
    }
}
