//! A turn that runs no handler, but may make a step.

use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};

use gritmesh_runtime::Instant;

use crate::activation::Activation;
use crate::activation::behaviour::{Job, Turn, TurnEnd};
use crate::activation::info::TurnOwner;
use crate::durable::state::StateCell;

/// Does all the work of a turn at once.
type Run<A, J> = fn(&Arc<dyn TurnOwner>, J, Box<StateCell<A>>) -> TurnEnd<StateCell<A>>;

/// Waits until the actor may make another step, and then runs its job. Refuses the job if the deadline passes first.
pub(super) struct TurnWithoutHandler<A, J> {
    activation: Arc<dyn TurnOwner>,
    /// `None` after the job was refused or has run.
    job: Option<J>,
    /// `None` after the turn has finished.
    cell: Option<Box<StateCell<A>>>,
    run: Run<A, J>,
}

impl<A: Send + 'static, J> TurnWithoutHandler<A, J> {
    pub(super) fn new(
        activation: &Arc<Activation<StateCell<A>>>,
        job: J,
        cell: Box<StateCell<A>>,
        run: Run<A, J>,
    ) -> Self {
        Self { activation: activation.owner(), job: Some(job), cell: Some(cell), run }
    }
}

impl<A: Send + 'static, J: Job<StateCell<A>>> Turn<StateCell<A>> for TurnWithoutHandler<A, J> {
    fn poll_turn(&mut self, cx: &mut TaskContext<'_>) -> Poll<TurnEnd<StateCell<A>>> {
        let host = &self.activation.details().host;
        let (now, outstanding_max) = (host.clock().now(), host.limits().outstanding);
        // A commit may wake this turn before the timer for its deadline does.
        if self.deadline().is_some_and(|deadline| deadline <= now) {
            self.expire();
        }
        let cell = self.cell.take().expect("a finished turn is not polled again");
        let Some(job) = self.job.take() else { return Poll::Ready(TurnEnd::State(cell)) };
        if cell.commits().is_full(outstanding_max, cx.waker()) {
            (self.job, self.cell) = (Some(job), Some(cell));
            return Poll::Pending;
        }
        Poll::Ready((self.run)(&self.activation, job, cell))
    }

    fn deadline(&self) -> Option<Instant> {
        self.job.as_ref()?.header().awaited_until()
    }

    fn expire(&mut self) {
        if let Some(job) = self.job.take() {
            self.activation.details().refuse_late(Box::new(job).into_envelope());
        }
    }
}
