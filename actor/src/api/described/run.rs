//! One run of a handler of a described type, from its start to its result.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{Either, select};
use gritmesh_runtime::{BoxFuture, Failure, FailureCode, Instant, panic_message};

use crate::activation::Activation;
use crate::activation::handler_watch::poll_watched;
use crate::api::described::access::GuestAccess;
use crate::api::described::definition::DescribedType;
use crate::api::described::operations::Operations;
use crate::api::described::program::{GuestCall, GuestProgress, GuestRefusal, GuestReply};
use crate::api::described::request::EndedOperation;
use crate::api::described::state::DescribedState;
use crate::api::described::uploads::Uploads;
use crate::call::chain::Chain;
use crate::call::codec;
use crate::call::method_info::MethodInfo;
use crate::durable::migration::MIGRATE;
use crate::durable::state::StateCell;
use crate::durable::turn_context::TurnContext;

/// How long a handler may continue after it first waits. A waiting handler blocks its actor and keeps the memory of its
/// WebAssembly instance. All guests of a node share a limited amount of this memory.
const WAIT_MAX: Duration = Duration::from_secs(300);

/// A handler that has not started yet.
pub(super) struct HandlerRun {
    pub(super) activation: Arc<Activation<StateCell<DescribedState>>>,
    pub(super) of: Arc<DescribedType>,
    pub(super) method: MethodInfo,
    pub(super) arguments: Vec<u8>,
    pub(super) chain: Chain,
    /// The caller's deadline, if a caller waits.
    pub(super) deadline: Option<Instant>,
}

/// The end of a handler: the state and the outcome, or the message of a panic after which the state is lost.
pub(super) type Ran = Result<(Box<StateCell<DescribedState>>, HandlerOutcome), String>;

/// The outcome of a handler.
pub(super) enum HandlerOutcome {
    /// The handler has returned this value, encoded as MessagePack.
    Answered(Vec<u8>),
    /// The handler has returned an error.
    Refused { failure: Failure, is_terminal: bool },
    /// The program has stopped the handler, so its changes must be undone.
    Stopped(Failure),
}

impl HandlerOutcome {
    pub(super) fn result(self) -> Result<Vec<u8>, Failure> {
        match self {
            Self::Answered(answer) => Ok(answer),
            Self::Refused { failure, .. } | Self::Stopped(failure) => Err(failure),
        }
    }
}

impl HandlerRun {
    /// Runs the handler to its end. `turn` records the effects of a durable actor.
    pub(super) async fn run(
        self,
        mut cell: Box<StateCell<DescribedState>>,
        turn: Option<Arc<TurnContext>>,
    ) -> Ran {
        let (activation, names) = (Arc::clone(&self.activation), (self.of.info.name, self.method.name));
        let state = std::mem::take(&mut cell.state);
        let mut handling = pin!(AssertUnwindSafe(self.handle(state, turn)).catch_unwind());
        let watch = activation.info.begin_handler(names.1);
        let ran = poll_fn(|cx| poll_watched(watch, names, handling.as_mut(), cx)).await;
        let (state, outcome) = ran.unwrap_or_else(|panic| Err(panic_message(panic.as_ref())))?;
        cell.state = state;
        Ok((cell, outcome))
    }

    async fn handle(
        self,
        state: DescribedState,
        turn: Option<Arc<TurnContext>>,
    ) -> Result<(DescribedState, HandlerOutcome), String> {
        let Self { activation, of, method, arguments, chain, deadline } = self;
        if method.name == MIGRATE && state.older_version.is_none() {
            return Ok((state, HandlerOutcome::Answered(migration_answer(false, &of))));
        }
        // A message makes a step even if its method is a query, and that step stores the state with this build's
        // version. So an older state must be migrated first. Migration changes the state, which a query must not do. So
        // in this case the handler runs as a normal method.
        let is_delivery = turn.as_ref().is_some_and(|turn| turn.origin.is_delivery());
        let is_query = method.query && !(is_delivery && state.older_version.is_some());
        let call = GuestCall {
            actor_type: of.info.name,
            method: method.name,
            is_query,
            arguments: match codec::argument_count(&arguments) {
                Some(0) => codec::encode_no_arguments(),
                _ => arguments,
            },
        };
        let access = GuestAccess {
            activation,
            chain,
            deadline,
            turn,
            is_query,
            declared: Arc::clone(&of.collections),
            state,
            operations: Operations::default(),
            uploads: Uploads::default(),
            sent: 0,
        };
        let mut progress = of.program.start(call, access).await;
        let mut limit = None;
        loop {
            match progress {
                GuestProgress::Panicked(message) => return Err(message),
                GuestProgress::Ended(result, access) => return Ok(finish(result, access, &of, method)),
                GuestProgress::Waiting(guest, mut access) => match wait(&mut access, &mut limit).await {
                    Ok(ended) => progress = guest.resume(ended, access).await,
                    Err(failure) => return Ok(finish(Err(failure), access, &of, method)),
                },
            }
        }
    }
}

/// Waits until an operation of the handler ends. `limit` is the timer for `WAIT_MAX`, and starts at the first wait.
async fn wait(
    access: &mut GuestAccess,
    limit: &mut Option<BoxFuture<()>>,
) -> Result<EndedOperation, Failure> {
    let host = &access.activation.info.host;
    let limit = limit.get_or_insert_with(|| host.spawn().sleep_until(host.clock().now() + WAIT_MAX));
    let detail = match select(limit, pin!(access.next_operation())).await {
        Either::Right((Some(ended), _)) => return Ok(ended),
        Either::Right((None, _)) => {
            "the handler waits, but has started no operation that could end".to_owned()
        }
        Either::Left(_) => {
            format!("the handler has waited for {WAIT_MAX:?}: use a reminder for longer times")
        }
    };
    Err(Failure::new(FailureCode::Trapped, detail))
}

/// Applies the result of a handler to the state and the turn.
fn finish(
    result: Result<GuestReply, Failure>,
    access: GuestAccess,
    of: &DescribedType,
    method: MethodInfo,
) -> (DescribedState, HandlerOutcome) {
    let GuestReply { answer, fields, no_retry, deletes } = match result {
        Ok(reply) => reply,
        Err(failure) => return stop(access, failure),
    };
    if no_retry {
        access.context().do_not_retry();
    }
    let answer = match answer {
        Ok(answer) => answer,
        Err(GuestRefusal { message, data, is_terminal }) => {
            let failure = Failure { data, ..Failure::new(FailureCode::ActorError, message) };
            return (access.state, HandlerOutcome::Refused { failure, is_terminal });
        }
    };
    if access.is_query {
        return (access.state, HandlerOutcome::Answered(answer));
    }
    // An actor without plain fields has none to convert, so its program need not return any.
    if fields.is_none() && access.state.older_version.is_some() && access.state.fields().is_some() {
        let detail = "the handler has not returned the migrated state";
        return stop(access, Failure::new(FailureCode::Trapped, detail));
    }
    if fields.as_ref().is_some_and(|fields| !is_state(fields)) {
        let detail = "the handler has returned a state that is no map, or whose first field begins with `#`";
        return stop(access, Failure::new(FailureCode::Trapped, detail));
    }
    if deletes {
        access.context().delete_self();
    }
    let mut state = access.state;
    if let Some(fields) = fields {
        state.replace_fields(fields, &of.schema);
    }
    state.older_version = None;
    let answer = if method.name == MIGRATE { migration_answer(true, of) } else { answer };
    (state, HandlerOutcome::Answered(answer))
}

/// Whether the bytes are a valid state: a struct whose first field name does not begin with `#`. A first field
/// with `#` could be mistaken for the version of the state.
fn is_state(fields: &[u8]) -> bool {
    codec::header(fields).is_some_and(|(_, fields)| !matches!(fields, [0xa1..=0xbf, b'#', ..]))
}

/// Ends a handler that the program has stopped, as if it had not run.
fn stop(access: GuestAccess, failure: Failure) -> (DescribedState, HandlerOutcome) {
    if let Some(turn) = &access.turn {
        turn.fail(failure.clone());
    }
    (access.state, HandlerOutcome::Stopped(failure))
}

/// The answer to [`MIGRATE`]: whether the call has migrated anything, and the version of the state.
fn migration_answer(has_migrated: bool, of: &DescribedType) -> Vec<u8> {
    codec::encode(&(has_migrated, of.schema.version)).expect("a flag and a number can be encoded")
}
