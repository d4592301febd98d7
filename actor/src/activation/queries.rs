//! Runs queries of an actor while its handler waits.
//!
//! **Problem.** A handler that waits for another actor holds the state, perhaps for seconds. Queries behind it
//! would wait equally long. If the other actor made one of these queries, both actors would wait forever.
//!
//! **Design.** The waiting turn provides a copy of the state from before the turn. The task of the turn runs the
//! queued queries on this copy, one after the other. A query that has to wait takes the copy along, and
//! continues in its own task. The next query gets a new copy.
//!
//! **Deliberately absent.** Queries of volatile actors. Without a store, there is only one copy of the state.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, ready};

use futures::FutureExt;
use gritmesh_runtime::{BoxFuture, Failure, FailureCode};

use crate::activation::Activation;
use crate::activation::behaviour::{Job, Turn, TurnEnd, poll_turn};
use crate::activation::info::ActivationInfo;

/// Runs queries while one turn waits.
pub(super) struct Queries<S> {
    /// The state from before the turn. `None` until a query needs it.
    state: Option<Box<S>>,
}

impl<S: Send + 'static> Queries<S> {
    pub(super) const fn new() -> Self {
        Self { state: None }
    }

    /// Runs the queued queries. Called while `turn` waits.
    pub(super) fn run(
        &mut self,
        turn: &dyn Turn<S>,
        activation: &Arc<Activation<S>>,
        cx: &mut TaskContext<'_>,
    ) {
        for _ in 0..activation.limits().turns_at_once {
            if !self.run_next(turn, activation, cx) {
                return;
            }
        }
        // Yields to other tasks. The remaining queries run at the next poll.
        cx.waker().wake_by_ref();
    }

    /// Runs the next query. Returns false if no query can run now.
    fn run_next(
        &mut self,
        turn: &dyn Turn<S>,
        activation: &Arc<Activation<S>>,
        cx: &mut TaskContext<'_>,
    ) -> bool {
        let may_run = {
            let mailbox = activation.mailbox.lock();
            if !mailbox.has_query() {
                return false;
            }
            mailbox.may_run_queries(activation.limits().waiting_queries)
        };
        if !may_run {
            // After a rollback, this copy of the state may be outdated.
            self.clear(&activation.info);
        }
        let state = self.state.take().or_else(|| if may_run { turn.state_before() } else { None });
        // Without a copy of the state, a query must wait until the turn ends. If the turn itself waits for the
        // query, that would be a deadlock, so such a query is refused.
        let actor = &activation.info.address;
        let query =
            activation.mailbox.lock().take_query(|header| state.is_some() || header.chain.contains(actor));
        match (query, state) {
            (Some(query), Some(state)) => self.state = run_query(query, state, activation, cx),
            (Some(query), None) => {
                let detail = format!("{actor} waits for this query, and cannot run it now");
                let failure = Failure::new(FailureCode::NotDelivered, detail);
                activation.info.refuse(query.into_envelope(), failure);
            }
            (None, state) => {
                self.state = state;
                return false;
            }
        }
        true
    }

    /// Drops the copy of the state. Called when the turn has ended, because the next turn begins with another
    /// state.
    pub(super) fn clear(&mut self, info: &ActivationInfo) {
        info.discard(self.state.take());
    }
}

/// Runs a query on a copy of the state. Returns the copy, unless the query still uses it or has panicked.
fn run_query<S: Send + 'static>(
    query: Box<dyn Job<S>>,
    state: Box<S>,
    activation: &Arc<Activation<S>>,
    cx: &mut TaskContext<'_>,
) -> Option<Box<S>> {
    let mut turn = query.begin_boxed(state, activation);
    match poll_turn(turn.as_mut(), activation, cx) {
        Poll::Ready(TurnEnd::State(state)) => Some(state),
        Poll::Ready(_) => None,
        Poll::Pending => {
            WaitingQuery::spawn(turn, activation);
            None
        }
    }
}

/// The task of a query that waits, for example for another actor. Meanwhile, the actor's next turns can run.
struct WaitingQuery<S> {
    activation: Arc<Activation<S>>,
    turn: Box<dyn Turn<S>>,
    /// Completes at the caller's deadline. `None` if the caller no longer waits.
    alarm: Option<BoxFuture<()>>,
}

impl<S: Send + 'static> WaitingQuery<S> {
    fn spawn(turn: Box<dyn Turn<S>>, activation: &Arc<Activation<S>>) {
        activation.mailbox.lock().begin_waiting_query();
        let activation = Arc::clone(activation);
        let host = Arc::clone(&activation.info.host);
        let alarm = turn.deadline().map(|deadline| host.spawn().sleep_until(deadline));
        host.spawn().spawn(Box::pin(Self { activation, turn, alarm }));
    }
}

impl<S: Send + 'static> Future for WaitingQuery<S> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<()> {
        let this = self.get_mut();
        loop {
            if let Poll::Ready(end) = poll_turn(this.turn.as_mut(), &this.activation, cx) {
                this.activation.info.discard(end);
                return Poll::Ready(());
            }
            let Some(alarm) = &mut this.alarm else { return Poll::Pending };
            ready!(alarm.poll_unpin(cx));
            this.alarm = None;
            this.turn.expire();
        }
    }
}

impl<S> Drop for WaitingQuery<S> {
    /// Lowers the number of waiting queries, so that another one may begin.
    fn drop(&mut self) {
        let waker = self.activation.mailbox.lock().end_waiting_query();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}
