//! One run of a handler: from the frame that begins it to the frame that ends it.

use std::pin::Pin;
use std::sync::Arc;

use crate::api::actor::Actor;
use crate::api::context::{Context, Turn};
use crate::api::method::Refusal;
use crate::api::volatile::VolatileCodec;
use crate::call::codec;
use crate::call::codec::wrapper::{NO_FIELDS, unwrapped, wrapped};
use crate::durable::state_codec::StateCodec;
use crate::frames::{Bytes, ErrorFrame, InvocationFrame, ResultFrame};
use crate::node;

/// The method with which a node migrates the state of an actor. It has no handler.
const MIGRATE: &str = "$migrate";

/// An invocation that is not matched with an actor type yet.
#[derive(Debug)]
pub struct Invocation<'a> {
    frame: InvocationFrame<'a>,
    running: Option<Running>,
}

/// A handler that runs. The future returns the frame that ends the invocation.
pub(crate) struct Running {
    pub(crate) turn: Arc<Turn>,
    pub(crate) future: Pin<Box<dyn Future<Output = Vec<u8>>>>,
}

/// What a handler needs from the frame that begins its invocation.
struct Request {
    method: String,
    arguments: Vec<u8>,
    /// The stored state, and the version that has written it.
    state: Option<Vec<u8>>,
    version: u32,
}

impl<'a> Invocation<'a> {
    pub(crate) const fn new(frame: InvocationFrame<'a>) -> Self {
        Self { frame, running: None }
    }

    /// Begins to run the handler if the invocation is for an actor of type `A`. `volatile` is the codec of a
    /// volatile actor with fields.
    pub fn begin<A: Actor>(&mut self, volatile: Option<VolatileCodec<A>>) {
        let frame = &self.frame;
        if self.running.is_some() || frame.actor_type != A::TYPE {
            return;
        }
        let turn = Arc::new(Turn::new(frame, A::DURABLE));
        let request = Request {
            method: frame.method.to_owned(),
            arguments: frame.arguments.0.to_vec(),
            state: frame.state.map(|state| state.0.to_vec()),
            version: frame.state_version,
        };
        let future = Box::pin(run::<A>(Arc::clone(&turn), request, volatile));
        self.running = Some(Running { turn, future });
    }

    /// The running handler. `Err` contains the name of the requested type if the guest has no such type.
    pub(crate) fn into_running(self) -> Result<Running, &'a str> {
        self.running.ok_or(self.frame.actor_type)
    }
}

impl std::fmt::Debug for Running {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Running")
    }
}

async fn run<A: Actor>(turn: Arc<Turn>, request: Request, volatile: Option<VolatileCodec<A>>) -> Vec<u8> {
    let Request { method, arguments, state: stored, version } = request;
    let mut context = Context::new(&turn);
    let mut state = match load(stored.as_deref(), version, volatile, &mut context).await {
        Ok(state) => state,
        Err(refusal) => return ended(&turn, Err(refusal), None),
    };
    let answer = handle(&mut state, &method, arguments, &mut context).await;
    // A query or a failed handler returns no state, so the actor keeps its former state.
    if turn.is_query || answer.is_err() {
        return ended(&turn, answer, None);
    }
    match save(&mut state, stored.as_deref().map(unwrapped), version, volatile) {
        Ok(new) => ended(&turn, answer, new.map(for_node::<A>)),
        Err(refusal) => ended(&turn, Err(refusal), None),
    }
}

async fn load<A: Actor>(
    stored: Option<&[u8]>,
    version: u32,
    volatile: Option<VolatileCodec<A>>,
    context: &mut Context<'_>,
) -> Result<A, Refusal> {
    if let Some(codec) = A::STATE_CODEC {
        let is_query = context.turn().is_query;
        return Ok(match codec.load(stored.map(unwrapped), version, is_query) {
            Err(_) if stored.is_some_and(|stored| codec.is_own_map(stored)) => {
                codec.load(stored, version, is_query)?
            }
            loaded => loaded?,
        });
    }
    if let (Some(codec), Some(stored)) = (volatile, stored.map(unwrapped)) {
        return (codec.decode)(stored).map_err(|reason| Refusal::Failed(reason.to_string()));
    }
    let activated = A::activate(context).await;
    activated.map_err(|reason| Refusal::Failed(format!("the actor cannot be activated: {reason}")))
}

async fn handle<A: Actor>(
    state: &mut A,
    name: &str,
    arguments: Vec<u8>,
    context: &mut Context<'_>,
) -> Result<Vec<u8>, Refusal> {
    if name == MIGRATE {
        return Ok(codec::encode(&()).expect("nil can be encoded"));
    }
    let run = A::methods().iter().find(|method| method.name == name).map(|method| method.run);
    match run {
        Some(run) => run(state, arguments, context).await,
        None => Err(Refusal::Failed(format!("`{}` has no method `{name}`", A::TYPE))),
    }
}

/// The new state for the node. `None` if the node already has it.
fn save<A: Actor>(
    state: &mut A,
    stored: Option<&[u8]>,
    version: u32,
    volatile: Option<VolatileCodec<A>>,
) -> Result<Option<Vec<u8>>, Refusal> {
    let Some(codec) = A::STATE_CODEC else {
        let encoded = volatile.map(|codec| (codec.encode)(state)).transpose();
        let encoded = encoded.map_err(|reason| Refusal::Failed(reason.to_string()))?;
        return Ok(encoded.filter(|new| stored != Some(&new[..])));
    };
    // The node has to store a migrated state, even if only its version has changed.
    let is_migrated = stored.is_some() && codec.migrates(version);
    let encoded = codec.save(state, stored.filter(|_| !is_migrated))?;
    let is_known = match stored {
        Some(stored) => !is_migrated && stored == &encoded[..],
        // The node need not store the initial state until a collection changes. From then on, a later build must find
        // the fields: it may have other defaults, and its `migrate` would take missing fields for the old values.
        None => {
            let mut has_changes = false;
            codec.visit(state, &mut |_, contents| {
                has_changes |= contents.is_changed;
                Ok(())
            })?;
            !has_changes && codec.initial()?.is_some_and(|initial| initial == encoded)
        }
    };
    Ok((!is_known).then_some(encoded))
}

/// The frame that ends an invocation.
fn ended(turn: &Turn, answer: Result<Vec<u8>, Refusal>, state: Option<Vec<u8>>) -> Vec<u8> {
    let mut frame = ResultFrame {
        state: state.as_deref().map(Bytes),
        no_retry: turn.is_final(),
        deletes: turn.deletes(),
        ..ResultFrame::default()
    };
    match &answer {
        Ok(answer) => frame.answer = Some(Bytes(answer)),
        Err(Refusal::Error { message, data, is_terminal }) => {
            frame.error = Some(ErrorFrame { message, data: Bytes(data), terminal: *is_terminal });
        }
        Err(Refusal::BadArguments(reason)) => frame.bad_arguments = Some(reason),
        Err(Refusal::Failed(reason)) => node::abort(reason),
    }
    match node::encoded(&frame) {
        Ok(frame) => frame,
        Err(failure) => node::abort(&failure.detail),
    }
}

/// Returns a state as a map, which the node expects. The node takes an empty map for the initial state. So a struct that
/// omits all its fields needs a wrapper, unless its initial state does the same.
fn for_node<A: Actor>(state: Vec<u8>) -> Vec<u8> {
    let is_initial = |codec: StateCodec<A>| {
        codec.is_struct() && codec.initial().is_ok_and(|it| it.as_ref() == Some(&state))
    };
    match state == NO_FIELDS && A::STATE_CODEC.is_some_and(is_initial) {
        true => state,
        false => wrapped(state),
    }
}
