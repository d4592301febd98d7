//! Runs the turns of an actor, on a caller's stack or in a task.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};

use futures::FutureExt;
use gritmesh_runtime::{BoxFuture, Instant};

use crate::activation::behaviour::{Job, Turn, TurnEnd, poll_turn};
use crate::activation::queries::Queries;
use crate::activation::{Activation, Next};

/// Holds an actor's state, and runs turns until the mailbox is empty.
///
/// The first poll may happen on a caller's stack, before a task takes over. The task polls at least once, so
/// a wake-up that was sent to the caller's waker is not lost.
pub(crate) struct TurnRunner<S> {
    activation: Arc<Activation<S>>,
    /// The running turn. `None` until the first turn starts.
    turn: Option<Box<dyn Turn<S>>>,
    /// What the runner does at its next poll, such as starting a queued job. That poll may be much later, so
    /// the runner first checks the deadline of the job.
    next: Option<Next<S>>,
    /// The queries that run while the turn waits.
    queries: Queries<S>,
    alarm: Option<(Instant, BoxFuture<()>)>,
    turns_at_once: u32,
    /// Whether this runner runs as a task. Only a task watches deadlines, because that needs a timer, and a caller's
    /// thread may belong to another executor or to none. So a turn that has to wait moves immediately from the caller's
    /// stack to a task.
    is_task: bool,
    finished: bool,
}

impl<S: Send + 'static> TurnRunner<S> {
    /// Creates a runner that begins with the action `next`.
    pub(crate) fn begin(activation: &Arc<Activation<S>>, next: Next<S>) -> Self {
        Self::new(activation, None, Some(next))
    }

    /// Creates a runner that continues a turn, which has already begun.
    pub(crate) fn resume(activation: &Arc<Activation<S>>, turn: Box<dyn Turn<S>>) -> Self {
        Self::new(activation, Some(turn), None)
    }

    fn new(activation: &Arc<Activation<S>>, turn: Option<Box<dyn Turn<S>>>, next: Option<Next<S>>) -> Self {
        let (activation, queries) = (Arc::clone(activation), Queries::new());
        Self {
            activation,
            turn,
            next,
            queries,
            alarm: None,
            turns_at_once: 1,
            is_task: false,
            finished: false,
        }
    }

    /// Runs up to `turns` turns on this thread, until one has to wait. The rest runs in a task.
    pub(crate) fn run_here(mut self, turns: u32, cx: &mut TaskContext<'_>) {
        self.turns_at_once = turns;
        if self.poll_unpin(cx).is_pending() {
            self.run_in_background();
        }
    }

    pub(crate) fn run_in_background(mut self) {
        self.turns_at_once = self.activation.limits().turns_at_once;
        self.is_task = true;
        self.activation.leave_stack();
        let host = Arc::clone(&self.activation.info.host);
        host.spawn().spawn(Box::pin(self));
    }

    /// Whether this task must drop its handler. The executor may outlive the node, so the task has to check.
    fn has_node_stopped(&self) -> bool {
        self.is_task && self.activation.is_closed()
    }

    fn poll_turn(&mut self, cx: &mut TaskContext<'_>) -> Poll<TurnEnd<S>> {
        let turn = self.turn.as_mut().expect("a turn has begun before it is polled");
        poll_turn(turn.as_mut(), &self.activation, cx)
    }

    /// Runs the queued queries while the current turn waits.
    fn run_queries(&mut self, cx: &mut TaskContext<'_>) {
        if let Some(turn) = &self.turn {
            self.queries.run(turn.as_ref(), &self.activation, cx);
        }
    }

    /// Expires the calls whose deadline has passed, and sets a timer for the next deadline. Returns true if that timer
    /// has already fired, so that the deadlines must be checked again.
    fn watch_deadlines(&mut self, cx: &mut TaskContext<'_>) -> bool {
        let host = &self.activation.info.host;
        let now = host.clock().now();
        if let Some(late) = self.turn.as_mut().filter(|turn| turn.deadline().is_some_and(|at| at <= now)) {
            late.expire();
        }
        let running = self.turn.as_ref().and_then(|turn| turn.deadline());
        let Some(next) = self.activation.expire(now, running, cx.waker()) else {
            self.alarm = None;
            return false;
        };
        if self.alarm.as_ref().is_none_or(|(at, _)| *at != next) {
            self.alarm = Some((next, host.spawn().sleep_until(next)));
        }
        self.alarm.as_mut().is_some_and(|(_, sleep)| sleep.poll_unpin(cx).is_ready())
    }
}

impl<S: Send + 'static> Future for TurnRunner<S> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<()> {
        if self.has_node_stopped() {
            return Poll::Ready(());
        }
        let mut turns = 0;
        loop {
            if let Some(next) = self.next.take() {
                self.turn = turn_for(next, &self.activation);
                if self.turn.is_none() {
                    self.finished = true;
                    return Poll::Ready(());
                }
            }
            match self.poll_turn(cx) {
                Poll::Pending => {
                    self.activation.leave_stack();
                    while self.is_task && self.watch_deadlines(cx) {
                        self.alarm = None;
                    }
                    // A stop wakes this task only after `watch_deadlines` has registered the waker.
                    if self.has_node_stopped() {
                        return Poll::Ready(());
                    }
                    // `watch_deadlines` runs first: it registers the waker, so any query queued later wakes this task.
                    if self.is_task {
                        self.run_queries(cx);
                    }
                    return Poll::Pending;
                }
                Poll::Ready(end) => {
                    let this = &mut *self;
                    this.queries.clear(&this.activation.info);
                    self.alarm = None;
                    let next = self.activation.next(end);
                    turns += 1;
                    let pauses = turns >= self.turns_at_once && !matches!(next, Next::Done);
                    self.next = Some(next);
                    if pauses {
                        self.activation.leave_stack();
                        cx.waker().wake_by_ref();
                        return Poll::Pending;
                    }
                }
            }
        }
    }
}

impl<S> Drop for TurnRunner<S> {
    /// Closes the activation if the executor dropped this task before its end. The state was dropped with the
    /// task, so the queued callers would wait forever otherwise.
    fn drop(&mut self) {
        if !self.finished {
            self.activation.abandon();
        }
    }
}

fn turn_for<S: Send + 'static>(next: Next<S>, activation: &Arc<Activation<S>>) -> Option<Box<dyn Turn<S>>> {
    match next {
        Next::Run(job, state) if job.header().deadline <= activation.info.host.clock().now() => {
            let activation = Arc::clone(activation);
            Some(Box::new(LateTurn { activation, job: Some(job), state: Some(state) }))
        }
        Next::Run(job, state) => Some(job.begin_boxed(state, activation)),
        Next::Load(chain) => Some(Box::new(LifecycleTurn(activation.behaviour.load(activation, chain)))),
        Next::Deactivate(state) => {
            // The runner may have yielded since this was decided. A rollback in the meantime discards the state.
            let Next::Deactivate(state) = activation.next(TurnEnd::State(state)) else { return None };
            Some(Box::new(LifecycleTurn(activation.behaviour.deactivate(activation, state))))
        }
        Next::Done => None,
    }
}

/// Loads or deactivates the state. No caller waits for the end of this turn.
struct LifecycleTurn<S>(BoxFuture<TurnEnd<S>>);

impl<S> Turn<S> for LifecycleTurn<S> {
    fn poll_turn(&mut self, cx: &mut TaskContext<'_>) -> Poll<TurnEnd<S>> {
        self.0.poll_unpin(cx)
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }

    fn expire(&mut self) {}
}

/// The turn of a call or message whose deadline passed before the turn began. It only refuses the job.
struct LateTurn<S> {
    activation: Arc<Activation<S>>,
    job: Option<Box<dyn Job<S>>>,
    state: Option<Box<S>>,
}

impl<S: Send> Turn<S> for LateTurn<S> {
    fn poll_turn(&mut self, _: &mut TaskContext<'_>) -> Poll<TurnEnd<S>> {
        if let Some(job) = self.job.take() {
            self.activation.info.refuse_late(job.into_envelope());
        }
        Poll::Ready(TurnEnd::State(self.state.take().expect("a finished turn is not polled again")))
    }

    fn deadline(&self) -> Option<Instant> {
        None
    }

    fn expire(&mut self) {}
}
