//! One turn of a durable actor, from the check for duplicates to the commit that its answer waits for.

use std::borrow::Cow;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use gritmesh_runtime::{Failure, FailureCode, Instant};

use crate::activation::Activation;
use crate::activation::behaviour::{Turn, TurnEnd};
use crate::activation::host::persistence::DedupResult;
use crate::activation::host::step::Draft;
use crate::activation::info::ActivationInfo;
use crate::activation::panics::catch_panic;
use crate::call::header::Header;
use crate::call::invocation_source::InvocationSource;
use crate::call::message::OnError;
use crate::call::method_info::MethodInfo;
use crate::durable::erased_state::{ErasedState, TypedState};
use crate::durable::invocation::{HandlerReply, Invocation};
use crate::durable::pending_reply::EarlyReply;
use crate::durable::responder::Responder;
use crate::durable::state::{DurableState, SaveError, StateCell, StateChanges};
use crate::durable::state_codec::StateCodec;
use crate::durable::turn_context::{TurnContext, TurnEffects};
use crate::durable::turn_outcome::TurnOutcome;

/// The turn of one call or message. It detects duplicates, runs the handler and commits the step.
pub(crate) struct DurableTurn<A> {
    codec: StateCodec<A>,
    responder: Responder,
    /// The time since the handler first refused the message.
    refused_for: Duration,
    /// Whether the caller already has a failure, because its deadline has passed.
    is_expired: bool,
    stage: Stage<A>,
}

enum Stage<A> {
    /// The call or message is not checked for duplicates yet.
    New(New<A>),
    /// The handler runs. It holds the state, and the context holds the `DurableState`.
    Running(Box<dyn Invocation<A>>, Arc<TurnContext>),
    Ended,
}

struct New<A> {
    cell: Box<StateCell<A>>,
    call: Box<dyn Invocation<A>>,
    origin: InvocationSource,
    is_from_outside: bool,
}

impl<A: Send + 'static> DurableTurn<A> {
    /// Creates a turn that runs the handler of `call`.
    pub(crate) fn new(
        activation: &Arc<Activation<StateCell<A>>>,
        (codec, method): (StateCodec<A>, MethodInfo),
        cell: Box<StateCell<A>>,
        header: Header,
        call: Box<dyn Invocation<A>>,
    ) -> Self {
        let responder = Responder::new(activation.owner(), method, &header);
        let is_from_outside = header.chain.is_from_outside();
        let new = New { cell, call, origin: header.origin, is_from_outside };
        Self { codec, responder, refused_for: header.refused_for, is_expired: false, stage: Stage::New(new) }
    }

    fn begin(&mut self, new: New<A>) -> Result<(), Box<StateCell<A>>> {
        let New { mut cell, mut call, origin, is_from_outside } = new;
        if let Some(failure) = cell.durable().why_paused(self.responder.method.name) {
            self.responder.fail(&mut *call, failure);
            return Err(cell);
        }
        let query = self.responder.method.query;
        // A caller's query changes nothing, so it may run more than once and is not checked for duplicates.
        let result = match query && !origin.is_delivery() {
            true => DedupResult::Run,
            false => cell.durable().deduplicate(&origin),
        };
        let accepts = origin.is_delivery() && matches!(self.responder.method.on_error, OnError::Accept);
        let result = match result {
            // The key has a recorded refusal, with or without its error. The method accepts it, so the message is done.
            DedupResult::CachedReply(Err(Failure {
                code: FailureCode::ActorError | FailureCode::BadAnswer,
                ..
            })) if accepts => DedupResult::Duplicate,
            result => result,
        };
        let early = EarlyReply::of(result, &origin).or_else(|| {
            cell.durable().refusals.repeat(self.responder.info(), &origin).map(EarlyReply::Immediate)
        });
        if let Some(reply) = early {
            let reply = if is_from_outside { reply.for_outside() } else { reply };
            self.responder.answer_early(&mut *call, cell.durable(), reply);
            return Err(cell);
        }
        let state = cell.take_durable();
        let context = TurnContext::new(self.responder.info().address.clone(), origin, state, query);
        call.start(cell, Arc::clone(&context));
        self.stage = Stage::Running(call, context);
        Ok(())
    }

    /// Ends the turn after its handler. `ran` is the state, or the message of a panic.
    fn finish(
        &mut self,
        mut call: Box<dyn Invocation<A>>,
        ran: Result<Box<StateCell<A>>, String>,
        context: &TurnContext,
    ) -> TurnEnd<StateCell<A>> {
        let effects = context.close();
        self.responder.retry_repeats_calls = effects.retry_repeats_calls;
        let mut cell = match ran {
            Ok(cell) => cell,
            Err(panic) => {
                let _ = catch_panic(|| drop(effects));
                return self.panicked(&mut *call, &context.origin, panic);
            }
        };
        let ending = Ending { responder: &self.responder, refused_for: self.refused_for };
        let mut typed = TypedState { codec: &self.codec, state: &mut cell.state };
        let (state, ended) = ending.run(&mut *call, effects, &mut typed, &context.origin);
        let intact = match ended {
            Ok(intact) => intact,
            Err(panic) => {
                let _ = catch_panic(|| drop((cell, state)));
                return self.panicked(&mut *call, &context.origin, panic);
            }
        };
        if intact {
            cell.put_durable(state);
            return TurnEnd::State(cell);
        }
        // The actor was deleted, or its state could not be read. The activation closes.
        self.responder.info().discard(cell);
        TurnEnd::Panicked
    }

    fn panicked(
        &self,
        call: &mut dyn HandlerReply,
        origin: &InvocationSource,
        message: String,
    ) -> TurnEnd<StateCell<A>> {
        self.responder.info().panicked(&message);
        let failure = Failure::new(FailureCode::Panicked, message);
        if origin.is_delivery() {
            self.responder.info().refused(self.responder.method.name, &failure);
        }
        self.responder.fail(call, failure);
        TurnEnd::Panicked
    }
}

impl<A: Send + 'static> Turn<StateCell<A>> for DurableTurn<A> {
    fn poll_turn(&mut self, cx: &mut TaskContext<'_>) -> Poll<TurnEnd<StateCell<A>>> {
        let outstanding_max = self.responder.info().host.limits().outstanding;
        loop {
            match std::mem::replace(&mut self.stage, Stage::Ended) {
                Stage::New(new) if self.is_expired => return Poll::Ready(TurnEnd::State(new.cell)),
                Stage::New(new)
                    if !is_plain_query(&self.responder, &new.origin)
                        && new.cell.commits().is_full(outstanding_max, cx.waker()) =>
                {
                    self.stage = Stage::New(new);
                    return Poll::Pending;
                }
                Stage::New(new) if self.responder.is_late() => {
                    self.stage = Stage::New(new);
                    self.expire();
                }
                Stage::New(new) => {
                    if let Err(cell) = self.begin(new) {
                        return Poll::Ready(TurnEnd::State(cell));
                    }
                }
                Stage::Running(mut call, context) => match call.poll_handler(cx) {
                    Poll::Ready(ran) => return Poll::Ready(self.finish(call, ran, &context)),
                    Poll::Pending => {
                        self.stage = Stage::Running(call, context);
                        return Poll::Pending;
                    }
                },
                Stage::Ended => unreachable!("a finished turn is not polled again"),
            }
        }
    }

    fn deadline(&self) -> Option<Instant> {
        self.responder.deadline.filter(|_| !self.is_expired)
    }

    fn expire(&mut self) {
        if self.is_expired {
            return;
        }
        let (call, failure) = match &mut self.stage {
            Stage::New(new) => {
                let detail = "the deadline passed while the actor's earlier steps were being committed";
                (&mut new.call, Failure::new(FailureCode::NotDelivered, detail))
            }
            Stage::Running(call, _) => {
                let detail = "the deadline passed while the handler was running";
                (call, Failure::new(FailureCode::Unknown, detail))
            }
            Stage::Ended => return,
        };
        self.is_expired = true;
        call.relay(Err(failure))(Ok(()));
    }

    fn state_before(&self) -> Option<Box<StateCell<A>>> {
        match &self.stage {
            Stage::Running(_, context) => context.state_before(&self.codec),
            Stage::New(_) | Stage::Ended => None,
        }
    }
}

/// The end of a turn whose handler has returned. It is not generic, so that the compiler builds it only once.
struct Ending<'a> {
    responder: &'a Responder,
    refused_for: Duration,
}

impl Ending<'_> {
    /// Makes the step or rolls the state back, and answers the caller. Also returns whether the actor can stay in memory,
    /// or the message of a panic that the caller has yet to get.
    fn run(
        &self,
        call: &mut dyn HandlerReply,
        mut effects: TurnEffects,
        actor: &mut dyn TurnState,
        origin: &InvocationSource,
    ) -> (Box<DurableState>, Result<bool, String>) {
        let method = self.responder.method;
        let (failure, exceeded) = (effects.failure.take(), effects.exceeded.take());
        let outcome = match (effects.state.failure.take().or(failure), exceeded) {
            (Some(failure), _) => TurnOutcome::Fail(failure),
            (None, Some(exceeded)) => TurnOutcome::Refuse(Some(exceeded)),
            (None, None) if call.is_refused() => {
                TurnOutcome::of_refusal(&*call, method.on_error, origin, self.refused_for, effects.no_retry)
            }
            (None, None) => self.outcome_of_reply(&mut effects, actor, origin),
        };
        let TurnEffects { mut state, sends, reminders, attached, deletes, cost, .. } = effects;
        let outcome = outcome.of_delivery(origin, &mut state);
        let mut step = Draft { cost, ..Draft::new(Cow::Borrowed(method.name), origin.clone()) };
        let intact = match outcome {
            TurnOutcome::Keep(changes) => {
                let changes = if deletes { StateChanges::default() } else { changes };
                let StateChanges { state: plain, mut collections, .. } = changes;
                collections.extend(attached);
                step = Draft { state: plain, collections, sends, reminders, deletes, ..step };
                self.responder.answer(&mut *call, &mut state, None, step);
                // A deleted actor leaves memory. The next call loads the new, empty one.
                !deletes
            }
            TurnOutcome::Refuse(instead) => {
                self.responder.answer(&mut *call, &mut state, instead, step);
                self.roll_back(&state, actor)
            }
            TurnOutcome::DeadLetter(instead) => {
                self.responder.answer_with_letter(&mut *call, &mut state, instead, step);
                self.roll_back(&state, actor)
            }
            TurnOutcome::Retry(failure) => {
                self.responder.retry(&mut *call, &mut state, failure, step);
                self.roll_back(&state, actor)
            }
            TurnOutcome::Fail(failure) => {
                self.responder.fail(&mut *call, failure);
                self.roll_back(&state, actor)
            }
            TurnOutcome::Panic(panic) => return (state, Err(panic)),
        };
        (state, Ok(intact))
    }

    fn outcome_of_reply(
        &self,
        effects: &mut TurnEffects,
        actor: &mut dyn TurnState,
        origin: &InvocationSource,
    ) -> TurnOutcome {
        if is_plain_query(self.responder, origin) {
            return TurnOutcome::Keep(StateChanges::default());
        }
        let (info, checked) = (self.responder.info(), effects.sends.len());
        if let Some(failure) = effects.state.refusal(origin, &effects.sends) {
            return TurnOutcome::Fail(failure);
        }
        let saved = actor.save(&mut effects.state).and_then(|changes| {
            effects.finish_attachments(info.host.as_ref(), &info.address, &changes.blobs)?;
            Ok(changes)
        });
        // `finish_attachments` may have added a message that releases large objects, so the messages are checked again.
        if saved.is_ok()
            && effects.sends.len() > checked
            && let Some(failure) = effects.state.refusal(origin, &effects.sends)
        {
            return TurnOutcome::Fail(failure);
        }
        match saved {
            Ok(changes) => TurnOutcome::Keep(changes),
            Err(SaveError::Refused(failure)) => TurnOutcome::Refuse(Some(failure)),
            Err(SaveError::Store(failure)) => TurnOutcome::Fail(failure),
            Err(SaveError::Code(reason)) => {
                TurnOutcome::Panic(format!("the state cannot be encoded: {reason}"))
            }
        }
    }

    /// Restores the state from before this turn. Returns whether it could be read.
    fn roll_back(&self, durable: &DurableState, actor: &mut dyn TurnState) -> bool {
        match actor.restore(durable, self.responder.info()) {
            Ok(()) => true,
            Err(failure) => {
                tracing::warn!(actor = %self.responder.info().address, %failure, "rollback failed, so the actor is loaded again");
                false
            }
        }
    }
}

/// The state of an actor at the end of a turn.
trait TurnState: ErasedState {
    /// Returns the differences between the state and the newest step.
    fn save(&mut self, durable: &mut DurableState) -> Result<StateChanges, SaveError>;
    /// Replaces the state with that of the newest step.
    fn restore(&mut self, durable: &DurableState, info: &ActivationInfo) -> Result<(), Failure>;
}

impl<A> TurnState for TypedState<'_, A> {
    fn save(&mut self, durable: &mut DurableState) -> Result<StateChanges, SaveError> {
        durable.save(self.codec, self.state)
    }

    fn restore(&mut self, durable: &DurableState, info: &ActivationInfo) -> Result<(), Failure> {
        let restored = durable.restore(self.codec)?;
        info.discard(std::mem::replace(self.state, restored));
        Ok(())
    }
}

/// Whether a turn is a call to a query, which makes no step. Such a turn begins even if the maximum number of
/// commits is pending.
///
/// If queries waited for commits, they could use up the limit `waiting_queries`. The actor could then run no query
/// while a handler waits, and would have to refuse a query on which that handler depends.
fn is_plain_query(responder: &Responder, origin: &InvocationSource) -> bool {
    responder.method.query && !origin.is_delivery()
}
