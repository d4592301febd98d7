//! Answers the caller of a turn, and reports the messages that fail.

use std::sync::Arc;

use gritmesh_runtime::{Failure, FailureCode, Instant};

use crate::activation::host::DeadLetter;
use crate::activation::host::persistence::OnCommit;
use crate::activation::host::step::{Draft, Outgoing};
use crate::activation::info::{ActivationInfo, TurnOwner};
use crate::call::header::Header;
use crate::call::invocation_source::InvocationSource;
use crate::call::method_info::MethodInfo;
use crate::durable::at_most_once::send;
use crate::durable::invocation::HandlerReply;
use crate::durable::pending_reply::{EarlyReply, submit};
use crate::durable::retry_apart::retry_apart;
use crate::durable::state::DurableState;
use crate::durable::turn_outcome::{record_of_outside, reply_to_outside};

/// Answers the caller of one turn. It knows neither the state of the actor nor the types of the method.
pub(crate) struct Responder {
    activation: Arc<dyn TurnOwner>,
    pub(crate) method: MethodInfo,
    /// The caller's deadline, if a caller waits.
    pub(crate) deadline: Option<Instant>,
    one_way: bool,
    /// Whether a retry would run the handler's calls again. No failure may then say that nothing has changed.
    pub(crate) retry_repeats_calls: bool,
}

impl Responder {
    pub(crate) fn new(activation: Arc<dyn TurnOwner>, method: MethodInfo, header: &Header) -> Self {
        let (deadline, one_way) = (header.awaited_until(), header.one_way);
        Self { activation, method, deadline, one_way, retry_repeats_calls: false }
    }

    pub(crate) fn info(&self) -> &ActivationInfo {
        self.activation.details()
    }

    /// Whether the caller's deadline has passed. This can happen while the call waits for earlier steps, or while the
    /// process is suspended.
    pub(crate) fn is_late(&self) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= self.info().host.clock().now())
    }

    /// Answers a call or message whose handler does not run.
    pub(crate) fn answer_early(
        &self,
        call: &mut dyn HandlerReply,
        state: &mut DurableState,
        reply: EarlyReply,
    ) {
        match reply {
            EarlyReply::Immediate(failure) => call.relay(Err(failure))(Ok(())),
            EarlyReply::AfterCommit(result) => {
                submit(&self.activation, state, call.relay(result), None, self.deadline);
            }
        }
    }

    /// Sends the answer after the commit of the step. If the turn makes no step, waits for the newest earlier step. The
    /// answer is the failure in `instead`, if any, and otherwise the outcome of the handler.
    pub(crate) fn answer(
        &self,
        call: &mut dyn HandlerReply,
        state: &mut DurableState,
        instead: Option<Failure>,
        mut step: Draft,
    ) {
        let plain_query = self.method.query && !step.origin.is_delivery();
        let encoded = match &step.origin {
            InvocationSource::Call => None,
            InvocationSource::Keyed { .. } if plain_query => None,
            InvocationSource::Keyed { .. } | InvocationSource::Outside { .. } => {
                Some(instead.clone().map_or_else(|| call.encode(), Err))
            }
            InvocationSource::Message { .. } | InvocationSource::Reminder { .. } => Some(Ok(Vec::new())),
        };
        // A success is recorded as one even if its answer cannot be encoded. Otherwise a message with the same key would
        // become a dead letter, and its replay would take effect a second time.
        let has_succeeded = instead.is_none() && !call.is_refused();
        let recorded = || encoded.clone().map(|it| if has_succeeded { it.or(Ok(Vec::new())) } else { it });
        match step.origin {
            InvocationSource::Keyed { .. } => step.answer = recorded(),
            InvocationSource::Outside { .. } => step.answer = recorded().as_ref().map(record_of_outside),
            _ => {}
        }
        let encoded = reply_to_outside(&step).or(encoded);
        let refused = match &instead {
            _ if !self.one_way => None,
            Some(failure) => Some(failure.clone()),
            None => call.is_refused().then(|| call.refusal()),
        };
        let mut reply = call.on_commit(instead, encoded);
        if self.retry_repeats_calls {
            let answer = reply;
            reply = Box::new(move |committed: Result<(), Failure>| answer(committed.map_err(after_calls)));
        }
        if self.one_way {
            reply = self.with_dead_letter(reply, refused);
        }
        let silent = matches!(step.origin, InvocationSource::Call) && step.is_empty();
        if plain_query {
            let sends = std::mem::take(&mut step.sends);
            if !sends.is_empty() {
                reply = self.with_sends(reply, sends);
            }
        }
        let step = (!plain_query && !silent).then_some(step);
        submit(&self.activation, state, reply, step, self.deadline);
    }

    /// Makes a dead letter of a message that its handler has refused.
    pub(crate) fn answer_with_letter(
        &self,
        call: &mut dyn HandlerReply,
        state: &mut DurableState,
        instead: Option<Failure>,
        mut step: Draft,
    ) {
        step.dead_letter = Some(instead.clone().unwrap_or_else(|| call.refusal()));
        self.answer(call, state, instead, step);
    }

    /// Ends the turn of a refused message or reminder, so that the node retries it. A recurring reminder may keep
    /// firing on schedule during the retries.
    pub(crate) fn retry(
        &self,
        call: &mut dyn HandlerReply,
        state: &mut DurableState,
        failure: Failure,
        mut step: Draft,
    ) {
        self.info().refused(self.method.name, &failure);
        let now = self.info().host.clock().unix_time();
        match retry_apart(self.method.on_error, &step.origin, &failure, now, || state.reminders()) {
            Some(repeat) => {
                step.reminders.push(repeat);
                // `repeat` sets a separate reminder that retries this firing after the delay. So the failure
                // needs no delay of its own, which would hold up the recurring reminder.
                let failure = Failure { retry_after_ms: 0, ..failure };
                self.answer(call, state, Some(failure), step);
            }
            None => {
                state.refusals.add(self.info(), &step.origin, &failure, self.is_late());
                self.fail(call, failure);
            }
        }
    }

    /// Reports to the caller, or to the host if no caller waits, that the handler's changes are undone.
    pub(crate) fn fail(&self, call: &mut dyn HandlerReply, failure: Failure) {
        if self.one_way {
            self.info().dead_letter(self.method.name, None, &failure);
        }
        let failure = if self.retry_repeats_calls { after_calls(failure) } else { failure };
        call.relay(Err(failure))(Ok(()));
    }

    /// Reports a message as a dead letter if its handler refused it or its step was not committed.
    fn with_dead_letter(&self, reply: OnCommit, refused: Option<Failure>) -> OnCommit {
        // A failed commit ends the activation before this callback runs. The host is weak, because it holds the callback.
        let host = Arc::downgrade(&self.info().host);
        let (address, method) = (self.info().address.clone(), self.method.name);
        Box::new(move |committed| {
            let failure = committed.as_ref().err().cloned().or(refused);
            reply(committed);
            if let (Some(failure), Some(host)) = (failure, host.upgrade()) {
                host.dead_letter(DeadLetter {
                    address: &address,
                    method,
                    arguments: None,
                    failure: &failure,
                });
            }
        })
    }

    /// Sends a query's messages together with its answer, at most once. A query has no step for them.
    fn with_sends(&self, reply: OnCommit, sends: Vec<Outgoing>) -> OnCommit {
        let host = Arc::clone(&self.info().host);
        Box::new(move |committed| {
            let deliver = committed.is_ok();
            reply(committed);
            if deliver {
                sends.into_iter().for_each(|message| send(&host, message));
            }
        })
    }
}

/// The failure of a turn whose calls may have changed other actors. It must not invite a retry.
fn after_calls(failure: Failure) -> Failure {
    if !failure.code.has_no_effect() {
        return failure;
    }
    let detail = format!("the handler's changes are undone, but its calls may have taken effect: {failure}");
    Failure::new(FailureCode::Unknown, detail)
}
