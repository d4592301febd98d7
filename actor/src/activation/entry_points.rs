//! The entry points of an activation: for callers in this process, for calls with encoded arguments, and for
//! the node.

use std::any::Any;
use std::sync::Arc;
use std::task::{Context as TaskContext, Waker};

use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Token};

use crate::activation::behaviour::{Job, Turn, TurnEnd};
use crate::activation::erased::{ActivationPhase, ActivationStatus, AnyActivation};
use crate::activation::info::{ActivationInfo, TurnOwner};
use crate::activation::pending_commits::ReleaseGuard;
use crate::activation::turn_runner::TurnRunner;
use crate::activation::type_info::TypeInfo;
use crate::activation::{Activation, Entered, Next, Start};
use crate::call::envelope::{EncodedCall, Envelope, Recipient};
use crate::call::header::Header;

impl<S: Send + 'static> Activation<S> {
    /// Runs or queues a call or message. Refuses it if the mailbox is full, and returns it to the host if the
    /// actor has left memory. The call or message may run on this thread only if the flag `here` is true.
    pub(crate) fn accept(self: &Arc<Self>, job: impl Job<S> + 'static, here: bool) {
        self.accept_any(&mut Some(job), here);
    }

    /// Does the work of [`Self::accept`]. The type of the job is erased, because the compiler would otherwise build
    /// this function for each method of each actor.
    fn accept_any(self: &Arc<Self>, job: &mut dyn Accepted<S>, here: bool) {
        // If the caller is itself a handler, this thread runs only one turn, so the handler waits for no other call.
        let turns = if job.header().chain.is_empty() { self.limits().turns_at_once } else { 1 };
        let entered = self.enter(&mut || job.take_boxed());
        match entered {
            Entered::Queued => {}
            // A rerouted call may arrive after its deadline. It then takes the next branch, whose task refuses it.
            Entered::Took(state) if here && self.info.host.may_begin(job.header().deadline) => {
                let turn = job.begin(state, self);
                self.run_here(turn, turns, &mut TaskContext::from_waker(Waker::noop()));
            }
            Entered::Took(state) => self.begin_in_background(job.take_boxed(), state),
            Entered::Full => self.info.refuse(job.take_boxed().into_envelope(), self.overloaded()),
            Entered::Closed => Arc::clone(&self.info.host).submit(job.take_boxed().into_envelope()),
        }
    }

    /// The activation without the type of its state.
    pub(crate) fn owner(self: &Arc<Self>) -> Arc<dyn TurnOwner> {
        Arc::<Self>::clone(self)
    }

    /// Runs a turn and the queued jobs after it on this thread, up to `turns` turns in total. If a turn has
    /// to wait, the rest runs in a task.
    pub(crate) fn run_here(self: &Arc<Self>, turn: Box<dyn Turn<S>>, turns: u32, cx: &mut TaskContext<'_>) {
        TurnRunner::resume(self, turn).run_here(turns, cx);
    }

    /// Runs the rest of a turn and the queued jobs after it in a task.
    pub(crate) fn run_in_background(self: &Arc<Self>, turn: Box<dyn Turn<S>>) {
        TurnRunner::resume(self, turn).run_in_background();
    }

    /// Runs a job and the queued jobs after it in a task. If the job's deadline has passed when the task
    /// starts, the job is refused.
    pub(crate) fn begin_in_background(self: &Arc<Self>, job: Box<dyn Job<S>>, state: Box<S>) {
        TurnRunner::begin(self, Next::Run(job, state)).run_in_background();
    }

    /// Puts the state back after a turn on the caller's thread, and runs the jobs that were queued during the
    /// turn. They run on the same thread, unless the caller is itself a handler (`nested`). Then they run in
    /// a task, because the calling handler must not wait for unrelated calls, and the stack must not grow.
    pub(crate) fn finish(self: &Arc<Self>, end: TurnEnd<S>, nested: bool, cx: &mut TaskContext<'_>) {
        match self.next(end) {
            Next::Done => {}
            next if nested => TurnRunner::begin(self, next).run_in_background(),
            next => TurnRunner::begin(self, next).run_here(self.limits().turns_at_once, cx),
        }
    }

    fn close_if(
        self: &Arc<Self>,
        guard: Option<Arc<ReleaseGuard>>,
        rolled_back: bool,
        allowed: &dyn Fn(&ActivationStatus) -> bool,
    ) -> bool {
        let next = self.begin_to_close(guard, rolled_back, allowed);
        let closes = next.is_some();
        if let Some(next @ Next::Deactivate(_)) = next {
            let mut cx = TaskContext::from_waker(Waker::noop());
            TurnRunner::begin(self, next).run_here(self.limits().turns_at_once, &mut cx);
        }
        closes
    }
}

/// A call or message that an activation accepts. It is boxed only if it has to wait.
trait Accepted<S> {
    fn header(&self) -> &Header;
    fn take_boxed(&mut self) -> Box<dyn Job<S>>;
    fn begin(&mut self, state: Box<S>, activation: &Arc<Activation<S>>) -> Box<dyn Turn<S>>;
}

/// Wraps a job so that it can be taken out through a reference. The option is `None` after the job was taken.
impl<S, J: Job<S> + 'static> Accepted<S> for Option<J> {
    fn header(&self) -> &Header {
        self.as_ref().expect("the job is not taken yet").header()
    }

    fn take_boxed(&mut self) -> Box<dyn Job<S>> {
        Box::new(self.take().expect("the job is taken once"))
    }

    fn begin(&mut self, state: Box<S>, activation: &Arc<Activation<S>>) -> Box<dyn Turn<S>> {
        self.take().expect("the job is taken once").begin(state, activation)
    }
}

impl<S: Send + 'static> Recipient for Activation<S> {
    fn as_any(self: Arc<Self>) -> Arc<dyn Any + Send + Sync> {
        self
    }

    fn receive(self: Arc<Self>, mut call: Envelope<EncodedCall<'_>>) {
        // Stored work may have been queued for a durable activation that another build has replaced since. A volatile
        // actor makes no step, so the message would be lost, and the reminder would repeat.
        if call.header.origin.needs_durable_actor() && !self.behaviour.info().durable {
            let actor_type = self.info.address.actor_type();
            let detail =
                format!("type `{actor_type}` is volatile in this build: stored work needs a durable one");
            let failure = Failure::new(FailureCode::UnknownMethod, detail);
            return self.info.host.answer(call.payload.reply_to, Err(failure));
        }
        call.header.argument_bytes = u32::try_from(call.payload.arguments.len()).unwrap_or(u32::MAX);
        call.header.origin.keep_arguments(call.payload.arguments);
        self.behaviour.receive(&self, call);
    }
}

impl<S: Send + 'static> TurnOwner for Activation<S> {
    fn details(&self) -> &ActivationInfo {
        &self.info
    }
}

impl<S: Send + 'static> AnyActivation for Activation<S> {
    fn address(&self) -> &ActorAddress {
        &self.info.address
    }

    fn token(&self) -> Token {
        self.info.address.token()
    }

    fn info(&self) -> &TypeInfo {
        self.behaviour.info()
    }

    fn start(self: Arc<Self>, here: bool) {
        let Some(Start { chain, here, turns }) = self.begin_to_load(here) else { return };
        let loading = TurnRunner::begin(&self, Next::Load(chain));
        match here {
            true => loading.run_here(turns, &mut TaskContext::from_waker(Waker::noop())),
            false => loading.run_in_background(),
        }
    }

    fn close(self: Arc<Self>, guard: Option<Arc<ReleaseGuard>>) {
        self.close_if(guard, false, &|_| true);
    }

    fn close_if_unused(self: Arc<Self>, since_s: u32) -> bool {
        let unused = |status: &ActivationStatus| {
            let idle = status.phase == ActivationPhase::Idle && status.outstanding == 0;
            idle && status.last_used_s <= since_s
        };
        self.close_if(None, false, &unused)
    }

    fn roll_back(self: Arc<Self>) {
        self.close_if(None, true, &|_| true);
    }

    fn abort(&self) {
        self.close_at_once();
    }

    fn take_direct_calls(&self) -> u64 {
        self.mailbox.lock().take_direct_calls()
    }

    fn status(&self) -> ActivationStatus {
        self.describe()
    }
}
