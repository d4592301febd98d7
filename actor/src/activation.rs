//! An activation: an actor in memory on one node, with its state and its mailbox.
//!
//! **Problem.** A million actors must be cheap while idle, and an actor must run one turn at a time without
//! holding a lock for the whole turn.
//!
//! **Design.** At any time, only one thread or task holds the state. This holder takes the state out of the
//! mailbox, runs handlers, and puts the state back. The mailbox has a lock, which is held only for a few
//! nanoseconds while the state is taken or put back. Lock order: first an activation's lock, then the lock of
//! a directory partition. The directory calls no activation while it holds a lock.
//!
//! **Deliberately absent.** The content of the state and its persistence: the layers above provide both
//! through a [`Behaviour`].

pub(crate) mod behaviour;
pub(crate) mod commit_deadlines;
pub(crate) mod directory;
pub(crate) mod encoded_payload;
pub(crate) mod entry_points;
pub(crate) mod erased;
pub(crate) mod handler_watch;
pub(crate) mod host;
pub(crate) mod info;
pub(crate) mod mailbox;
mod on_stack;
pub(crate) mod options;
pub(crate) mod panics;
pub(crate) mod pending_commits;
mod queries;
mod queue_progress;
pub(crate) mod reminder_info;
pub(crate) mod sink;
pub(crate) mod turn;
mod turn_runner;
pub(crate) mod type_info;

use std::fmt;
use std::sync::Arc;
use std::task::Waker;

use gritmesh_runtime::sync::{Mutex, MutexGuard};
use gritmesh_runtime::{Failure, FailureCode, Instant};

use crate::activation::behaviour::{Behaviour, Job, TurnEnd};
use crate::activation::erased::ActivationStatus;
use crate::activation::info::ActivationInfo;
use crate::activation::mailbox::{Jobs, PhaseAtClose};
use crate::activation::on_stack::{OnStack, SpinWait};
use crate::activation::pending_commits::{PendingCommits, ReleaseGuard};
use crate::activation::queue_progress::QueueProgress;
use crate::call::chain::Chain;
use crate::call::limits::ActorLimits;

/// The maximum number of turns that a new activation runs on its caller's thread if the caller is a handler.
/// One turn loads the state, the other runs the call.
const TURNS_TO_START: u32 = 2;

/// One actor in memory, with a state `S`. An idle activation has no task, and takes only a few hundred bytes.
pub struct Activation<S> {
    pub(crate) info: ActivationInfo,
    pub(crate) behaviour: Arc<dyn Behaviour<S>>,
    mailbox: Mutex<Mailbox<S>>,
    on_stack: OnStack,
    progress: QueueProgress,
}

type Mailbox<S> = mailbox::Mailbox<S, dyn Job<S>>;

/// The result of a caller's attempt to run a call or message.
pub(crate) enum Entered<S> {
    /// The actor was idle, and the caller now holds its state. The caller must run the call or message, then
    /// call [`Activation::next`].
    Took(Box<S>),
    /// The call or message is in the mailbox.
    Queued,
    /// The mailbox is full, so the caller must refuse the call or message.
    Full,
    /// The actor has left memory.
    Closed,
}

/// What the task or thread that holds the actor's state does after a turn.
pub(crate) enum Next<S> {
    Run(Box<dyn Job<S>>, Box<S>),
    /// Load the state. The value is the call chain of the first queued call, which waits for the load.
    Load(Chain),
    Deactivate(Box<S>),
    Done,
}

/// How to load a new activation.
pub(crate) struct Start {
    /// The actors that wait until the activation is loaded.
    pub(crate) chain: Chain,
    /// Whether the activation may load on its first caller's thread. If so, it may run up to `turns` turns on that
    /// thread.
    pub(crate) here: bool,
    pub(crate) turns: u32,
}

impl<S> Activation<S> {
    pub(crate) const fn new(
        info: ActivationInfo,
        behaviour: Arc<dyn Behaviour<S>>,
        last_used_s: u32,
    ) -> Self {
        let mailbox = Mutex::new(Mailbox::new(last_used_s));
        Self { info, behaviour, mailbox, on_stack: OnStack::new(), progress: QueueProgress::new() }
    }

    pub(crate) fn limits(&self) -> &ActorLimits {
        self.info.host.limits()
    }

    /// The maximum number of queued calls and messages.
    pub(crate) fn mailbox_capacity(&self) -> usize {
        self.behaviour.info().options.mailbox_capacity.min(self.limits().mailbox)
    }

    /// The failure of a call that finds the mailbox full.
    pub(crate) fn overloaded(&self) -> Failure {
        self.info.overloaded(self.mailbox_capacity(), self.limits().mailbox_bytes)
    }

    /// The answers of this activation that wait for a commit.
    pub(crate) fn commits(&self) -> Arc<PendingCommits> {
        Arc::clone(self.mailbox.lock().commits())
    }

    /// Waits briefly if another thread is about to empty the queue.
    pub(crate) fn wait_for_queue(&self) {
        self.progress.wait();
    }

    /// Takes the state if the actor is idle or will be idle very soon. Otherwise queues the job that `make`
    /// returns, unless the mailbox is full or closed.
    pub(crate) fn enter(&self, make: &mut dyn FnMut() -> Box<dyn Job<S>>) -> Entered<S> {
        let mut mailbox = self.lock_when_idle();
        if let Some(state) = mailbox.take_idle() {
            self.on_stack.set(true);
            return Entered::Took(state);
        }
        if mailbox.is_closed() {
            return Entered::Closed;
        }
        if mailbox.queued() >= self.mailbox_capacity() || mailbox.queued_bytes() > self.limits().mailbox_bytes
        {
            return Entered::Full;
        }
        let woken = mailbox.push(make());
        self.on_stack.set_queue(true);
        drop(mailbox);
        woken.iter().for_each(Waker::wake_by_ref);
        Entered::Queued
    }

    /// Locks the mailbox. If a turn on another thread is likely to end soon, first waits briefly for its end.
    fn lock_when_idle(&self) -> MutexGuard<'_, Mailbox<S>> {
        let mut spin = SpinWait::new();
        while !spin.is_over() {
            // Check `on_stack` before trying the lock. A read of `on_stack` does not slow down the thread that runs the
            // turn, but an attempt to lock the mailbox does.
            if !self.on_stack.is_about_to_end()
                && let Some(mailbox) = self.mailbox.try_lock()
                // Check again, because the next turn may have started while this thread took the lock.
                && !(mailbox.is_running() && self.on_stack.is_about_to_end())
            {
                return mailbox;
            }
            spin.pause();
        }
        self.mailbox.lock()
    }

    /// Records that this thread stops running turns, so that callers no longer expect the actor to be idle soon.
    pub(crate) fn leave_stack(&self) {
        self.progress.stop();
        self.on_stack.set(false);
    }

    /// Decides what the holder of the state does after a turn.
    pub(crate) fn next(&self, end: TurnEnd<S>) -> Next<S> {
        let mut mailbox = self.mailbox.lock();
        mailbox.drop_alarm();
        match end {
            // The node has stopped during the turn.
            _ if mailbox.is_closed() => Next::Done,
            TurnEnd::State(state) if mailbox.is_closing() => {
                if mailbox.is_rolled_back() && self.is_durable() {
                    self.discard(mailbox, state);
                    return Next::Done;
                }
                Next::Deactivate(state)
            }
            TurnEnd::State(state) => match mailbox.pop() {
                Some(job) => {
                    self.on_stack.set_queue(mailbox.queued() > 0);
                    self.progress.advance(mailbox.queued());
                    Next::Run(job, state)
                }
                None => {
                    self.on_stack.set_queue(false);
                    self.on_stack.set(false);
                    mailbox.rest(state, self.info.host.coarse_seconds());
                    Next::Done
                }
            },
            // After a panic, a volatile actor is loaded again at once to run its queued calls. A durable actor is not,
            // because another node may lead its shard by now. Its queued calls are rerouted instead.
            TurnEnd::Panicked if !self.is_durable() && !mailbox.is_closing() && mailbox.queued() > 0 => {
                Next::Load(mailbox.load_chain())
            }
            TurnEnd::ActivationFailed(error) if !mailbox.is_closing() => {
                let detail = format!("{} could not be activated: {error}", self.info.address);
                self.refuse_all(self.retire(mailbox), &Failure::new(FailureCode::ActivationFailed, detail));
                Next::Done
            }
            TurnEnd::OpenFailed(failure) if !mailbox.is_closing() => {
                let jobs = self.retire(mailbox);
                jobs.into_iter().for_each(|job| self.info.refuse_here(job.into_envelope(), failure.clone()));
                Next::Done
            }
            TurnEnd::Panicked
            | TurnEnd::ActivationFailed(_)
            | TurnEnd::OpenFailed(_)
            | TurnEnd::Deactivated => {
                self.resubmit(self.retire(mailbox));
                Next::Done
            }
        }
    }

    fn is_durable(&self) -> bool {
        self.behaviour.info().durable
    }

    /// Removes the activation from the directory and returns the queued jobs. The caller has already dropped
    /// the state.
    fn retire(&self, mut mailbox: MutexGuard<'_, Mailbox<S>>) -> Jobs<dyn Job<S>> {
        let ActivationInfo { address, host } = &self.info;
        if let Some(commits) = mailbox.undecided_commits() {
            // Weak, to avoid a reference cycle: the host holds the callbacks of the commits.
            let (address, host) = (address.clone(), Arc::downgrade(host));
            commits.outlive(move || {
                let successor = host.upgrade().and_then(|host| host.directory().get(&address));
                // A volatile actor of another build has not loaded the stored state.
                if let Some(successor) = successor.filter(|successor| successor.info().durable) {
                    successor.roll_back();
                }
            });
        }
        // The activation leaves the directory first, so that a rerouted call cannot find the closed
        // activation again.
        host.directory().remove(address, std::ptr::from_ref(self).cast());
        let (jobs, commits) = mailbox.close();
        self.leave_stack();
        drop(mailbox);
        host.deactivated(address);
        // `commits` holds the `ReleaseGuard`s, whose drop reports that the activation has left memory. Drop them before
        // the queued calls are rerouted. If commits are pending, the guards live until the last one is decided.
        drop(commits);
        jobs
    }

    /// Closes the activation without calling `deactivate`, because its state was rolled back.
    fn discard(&self, mailbox: MutexGuard<'_, Mailbox<S>>, state: Box<S>) {
        // The phase is still `Running`. So while this thread does not hold the lock, other threads can only
        // queue jobs.
        drop(mailbox);
        self.info.discard(state);
        self.resubmit(self.retire(self.mailbox.lock()));
    }

    fn resubmit(&self, jobs: Jobs<dyn Job<S>>) {
        for job in jobs {
            Arc::clone(&self.info.host).submit(job.into_envelope());
        }
    }

    fn refuse_all(&self, jobs: Jobs<dyn Job<S>>, failure: &Failure) {
        jobs.into_iter().for_each(|job| self.info.refuse(job.into_envelope(), failure.clone()));
    }

    /// Closes an activation whose state was dropped together with the task that held it, because the node
    /// stops.
    pub(crate) fn abandon(&self) {
        self.refuse_all(self.retire(self.mailbox.lock()), &stopped());
    }

    /// Closes the activation although a turn may be running, because the node stops. The caller has already
    /// removed it from the directory.
    pub(crate) fn close_at_once(&self) {
        let mut mailbox = self.mailbox.lock();
        let (phase, waiting) = (mailbox.begin_to_close(true), mailbox.drop_alarm());
        let (jobs, commits) = mailbox.close();
        self.leave_stack();
        drop(mailbox);
        self.info.discard(phase);
        drop(commits);
        // Wakes the task of a waiting turn. The task then finds the mailbox closed, and drops its handler.
        waiting.into_iter().for_each(Waker::wake);
        self.refuse_all(jobs, &stopped());
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.mailbox.lock().is_closed()
    }

    /// Refuses queued jobs whose deadline has passed. Returns the time of the next check, if one is needed.
    /// `running` is the deadline of the current turn.
    pub(crate) fn expire(&self, now: Instant, running: Option<Instant>, waker: &Waker) -> Option<Instant> {
        let (late, at) = self.mailbox.lock().expire(now, running, waker);
        late.into_iter().for_each(|job| self.info.refuse_late(job.into_envelope()));
        (at < Instant::MAX).then_some(at)
    }

    /// Starts to load a new activation. `None` if loading has already started, or if no call is queued.
    pub(crate) fn begin_to_load(&self, here: bool) -> Option<Start> {
        let mut mailbox = self.mailbox.lock();
        if !mailbox.is_new() {
            return None;
        }
        let Some(first) = mailbox.first() else {
            // The call that created the activation was refused before it was queued, so the activation is not
            // needed.
            self.retire(mailbox);
            return None;
        };
        let here = here && first.runs_inline(self.limits());
        let turns = if first.chain.is_empty() { self.limits().turns_at_once } else { TURNS_TO_START };
        let chain = mailbox.load_chain();
        mailbox.begin_to_load();
        Some(Start { chain, here, turns })
    }

    /// Closes the activation after the current turn, if `allowed` permits it. If `rolled_back` is true, the state is
    /// dropped without `deactivate`. Returns what the caller must do next, or `None` if the activation is already
    /// closed or `allowed` returns false.
    pub(crate) fn begin_to_close(
        &self,
        guard: Option<Arc<ReleaseGuard>>,
        rolled_back: bool,
        allowed: &dyn Fn(&ActivationStatus) -> bool,
    ) -> Option<Next<S>> {
        let mut mailbox = self.mailbox.lock();
        if mailbox.is_closed() || !allowed(&mailbox.status()) {
            return None;
        }
        if let Some(guard) = guard {
            mailbox.commits().hold(guard);
        }
        match mailbox.begin_to_close(rolled_back) {
            PhaseAtClose::Idle(state) if rolled_back => self.discard(mailbox, state),
            PhaseAtClose::Idle(state) => return Some(Next::Deactivate(state)),
            PhaseAtClose::New => self.resubmit(self.retire(mailbox)),
            // Queued calls and messages stay in the mailbox until the current turn has ended.
            PhaseAtClose::Running => {}
        }
        Some(Next::Done)
    }

    pub(crate) fn describe(&self) -> ActivationStatus {
        self.mailbox.lock().status()
    }
}

fn stopped() -> Failure {
    Failure::new(FailureCode::NotDelivered, "the node stopped before the call could run")
}

impl<S> fmt::Debug for Activation<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Activation({})", self.info.address)
    }
}
