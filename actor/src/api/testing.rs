//! Tests of single handlers, without a node.
//!
//! **Problem.** A handler changes its actor, sends messages, sets reminders and calls other actors. A test
//! that calls it as a plain function has no [`Context`](crate::Context) for it. A test with a cluster needs
//! all other actors, and does not see the messages and reminders of the handler.
//!
//! **Design.** A [`TestActor`] runs each call as one turn, with the same code as a node. So the changes of a
//! handler that fails are rolled back, and its messages are not sent. Only the node is replaced: steps are
//! committed at once, time passes only while the handler sleeps, and the test prepares the answers of other
//! actors.
//!
//! ```
//! use gritmesh_actor::testing::{Request, TestActor};
//! use gritmesh_actor::{CallError, Context, actor, handlers};
//! use serde::{Deserialize, Serialize};
//!
//! #[actor(crate = gritmesh_actor)]
//! #[derive(Default, Serialize, Deserialize)]
//! struct Order {
//!     pieces: u64,
//! }
//!
//! #[handlers(crate = gritmesh_actor)]
//! impl Order {
//!     async fn add(&mut self, pieces: u64, ctx: &mut Context<'_>) -> Result<(), CallError> {
//!         self.pieces += pieces;
//!         let stock = ctx.actor::<Stock>("tea");
//!         let reserved = stock.reserve(pieces).await?;
//!         stock.ship(reserved).send()
//!     }
//! }
//! #
//! # #[actor(crate = gritmesh_actor)]
//! # #[derive(Default, Serialize, Deserialize)]
//! # struct Stock {
//! #     reserved: u64,
//! # }
//! #
//! # #[handlers(crate = gritmesh_actor)]
//! # impl Stock {
//! #     fn reserve(&mut self, pieces: u64) -> u64 {
//! #         self.reserved += pieces;
//! #         pieces
//! #     }
//! #
//! #     fn ship(&mut self, pieces: u64) {
//! #         self.reserved -= pieces;
//! #     }
//! # }
//!
//! let mut order = TestActor::<Order>::new("17");
//! let stock = order.actor::<Stock>("tea");
//! order.answer(stock.reserve(5), Ok(3));
//! assert_eq!(order.call(|order| order.add(5)), Ok(()));
//! assert_eq!(order.sent(), [Request::of(stock.ship(3))]);
//! assert_eq!(order.state().pieces, 5);
//!
//! // The handler returns the error of the call, so its change is rolled back.
//! order.answer(stock.reserve(2), Err(CallError::NotDelivered { detail: "no leader".into() }));
//! assert!(order.call(|order| order.add(2)).is_err());
//! assert_eq!(order.state().pieces, 5);
//! ```
//!
//! **Deliberately absent.** Several actors, failures and retries. No message is delivered, and no reminder
//! fires. Tests of these belong in the simulator.

mod host;
mod objects;
mod request;
mod store;
mod time;
mod untyped;
#[cfg(any(test, feature = "worlds"))]
#[doc(hidden)]
pub mod worlds;

use std::any::Any;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, UnixTime};

use self::host::TestHost;
pub use self::request::Request;
pub use self::untyped::UntypedTestActor;
use crate::activation::Activation;
use crate::activation::behaviour::{Behaviour, Job, TurnEnd};
use crate::activation::host::Host;
use crate::activation::host::persistence::Persistence;
use crate::activation::host::step::Draft;
use crate::activation::info::ActivationInfo;
use crate::activation::reminder_info::ReminderInfo;
use crate::activation::sink::{Sink, encode_outcome};
use crate::api::actor::{Actor, Handler};
use crate::api::actor_type::TypeEntry;
use crate::api::call::Call;
use crate::api::reference::ActorRef;
use crate::api::typed_call::TypedPayload;
use crate::call::chain::Chain;
use crate::call::envelope::Envelope;
use crate::call::error::CallError;
use crate::call::invocation_source::InvocationSource;
use crate::call::message::Message;
use crate::durable::state::{SaveError, StateCell, StateChanges};
use crate::durable::state_codec::StateCodec;

/// One actor whose handlers a test calls, see [the module](self).
///
/// It needs no async runtime. In a `#[tokio::test]`, a handler can wait for sockets and tasks of tokio if the
/// test has `flavor = "multi_thread"`, because [`Self::call`] blocks its thread.
pub struct TestActor<A: Actor> {
    host: Arc<TestHost>,
    activation: Arc<Activation<StateCell<A>>>,
    /// The state between two calls. `None` before the first call and after a panic.
    cell: Option<Box<StateCell<A>>>,
}

impl<A: Actor> TestActor<A> {
    /// An actor that has not run yet. The first call activates it as on a node.
    ///
    /// # Panics
    /// If `id` is not a valid id.
    #[must_use]
    pub fn new(id: &str) -> Self {
        let (host, address) = (Arc::new(TestHost::new()), address_of::<A>(id));
        let info = ActivationInfo { address, host: Arc::clone(&host) as Arc<dyn Host> };
        let behaviour: Arc<dyn Behaviour<StateCell<A>>> = Arc::new(TypeEntry::<A>::new());
        Self { host, activation: Arc::new(Activation::new(info, behaviour, 0)), cell: None }
    }

    /// Sets the actor's state. A durable actor also commits it as a step.
    ///
    /// # Panics
    /// If the state cannot be stored.
    #[must_use]
    #[track_caller]
    pub fn with_state(mut self, state: A) -> Self {
        self.cell = Some(match A::STATE_CODEC {
            Some(codec) => self.store_state(&codec, state),
            None => Box::new(StateCell::volatile(state)),
        });
        self
    }

    /// Provides a resource to the handlers, which find it by its type.
    #[must_use]
    pub fn provide<T: Any + Send + Sync>(self, resource: Arc<T>) -> Self {
        self.host.provide(resource);
        self
    }

    /// A reference to another actor, for [`Self::answer`] and [`Request::of`].
    ///
    /// # Panics
    /// If `id` is not a valid id.
    pub fn actor<B: Actor>(&self, id: &str) -> B::Ref {
        self.reference::<B>(address_of::<B>(id)).into()
    }

    /// Prepares the answer to a call that a handler makes. From now on, each equal call gets this answer.
    pub fn answer<B: Handler<M>, M: Message>(
        &mut self,
        call: Call<'_, B, M>,
        answer: Result<M::Reply, CallError<M::Error>>,
    ) {
        self.host.prepare(Request::of(call), encode_outcome(&answer));
    }

    /// Stores a large object, as a client does, and returns its id. Handlers can attach it.
    pub fn store_object(&self, content: &[u8]) -> String {
        self.host.store_object(content)
    }

    /// Runs a handler to its end, and returns its answer.
    ///
    /// # Errors
    /// The error that a caller gets from a node. If the handler has failed, a durable actor has the same state
    /// as before the call. A volatile actor keeps its changes. After a panic, the actor is activated again.
    ///
    /// # Panics
    /// If the handler calls an actor without a prepared answer, or waits for something that does not happen.
    #[track_caller]
    pub fn call<M: Message>(
        &mut self,
        call: impl FnOnce(&A::Ref) -> Call<'_, A, M>,
    ) -> Result<M::Reply, CallError<M::Error>>
    where
        A: Handler<M>,
    {
        self.host.forget_requests();
        let cell = self.take_cell()?;
        let own: A::Ref = self.reference::<A>(self.activation.info.address.clone()).into();
        let Call { reference, message, deadline, key } = call(&own);
        let header = reference.header(M::METHOD.into(), reference.deadline(deadline), false, key);
        let (sink, mut answer) = oneshot::channel();
        let payload = TypedPayload::<A, M>::new(message, Sink::Typed(sink));
        let mut turn = Envelope { header, payload }.begin(cell, &self.activation);
        let end = self.host.run(|cx| {
            if turn.deadline().is_some_and(|deadline| deadline <= self.host.clock().now()) {
                turn.expire();
            }
            turn.poll_turn(cx)
        });
        if let TurnEnd::State(cell) = end {
            self.cell = Some(cell);
        }
        answer.try_recv().ok().flatten().expect("a turn answers its caller before it ends")
    }

    /// The state after the last call.
    ///
    /// # Panics
    /// If the actor cannot be activated.
    #[track_caller]
    pub fn state(&mut self) -> &A {
        match self.take_cell() {
            Ok(cell) => &self.cell.insert(cell).state,
            Err(failure) => panic!("{failure}"),
        }
    }

    /// The messages that the last call has sent, in order.
    pub fn sent(&self) -> Vec<Request> {
        self.host.sent()
    }

    /// The calls that the handler awaited during the last call to this actor, in order.
    pub fn called(&self) -> Vec<Request> {
        self.host.called()
    }

    /// The reminders that are set, sorted by name. They never fire in a test, so the test must call their methods.
    pub fn reminders(&self) -> Vec<ReminderInfo> {
        self.host.store().reminders()
    }

    /// Lets time pass between two calls.
    pub fn advance(&mut self, duration: Duration) {
        self.host.advance(duration);
    }

    /// The wall-clock time of the next call. A test begins at the start of 2026.
    pub fn unix_time(&self) -> UnixTime {
        self.host.clock().unix_time()
    }

    fn reference<B: Actor>(&self, address: ActorAddress) -> ActorRef<B> {
        ActorRef::new(Arc::clone(&self.host) as Arc<dyn Host>, address, Chain::EMPTY)
    }

    /// Takes the state for a turn, and loads it first if necessary.
    #[track_caller]
    fn take_cell(&mut self) -> Result<Box<StateCell<A>>, Failure> {
        match self.cell.take() {
            Some(cell) => Ok(cell),
            None => self.load(),
        }
    }

    #[track_caller]
    fn load(&self) -> Result<Box<StateCell<A>>, Failure> {
        let mut loading = self.activation.behaviour.load(&self.activation, Chain::EMPTY);
        match self.host.run(|cx| loading.as_mut().poll(cx)) {
            TurnEnd::State(cell) => Ok(cell),
            TurnEnd::ActivationFailed(error) => {
                let detail = format!("{} could not be activated: {error}", self.activation.info.address);
                Err(Failure::new(FailureCode::ActivationFailed, detail))
            }
            TurnEnd::OpenFailed(failure) => Err(failure),
            TurnEnd::Panicked | TurnEnd::Deactivated => unreachable!("loading ends with a state or an error"),
        }
    }

    /// Commits a state as a separate step. If a handler fails later, the actor returns to this state.
    #[track_caller]
    fn store_state(&self, codec: &StateCodec<A>, state: A) -> Box<StateCell<A>> {
        let mut cell = match self.load() {
            Ok(cell) => cell,
            Err(failure) => panic!("{failure}"),
        };
        cell.state = state;
        let mut durable = cell.take_durable();
        let StateChanges { state, collections, .. } = match durable.save(codec, &mut cell.state) {
            Ok(changes) => changes,
            Err(SaveError::Refused(failure) | SaveError::Store(failure)) => panic!("{failure}"),
            Err(SaveError::Code(reason)) => panic!("the state cannot be encoded: {reason}"),
        };
        let step = Draft { state, collections, ..Draft::new("with_state".into(), InvocationSource::Call) };
        durable.commit(Some(step), Box::new(|_| ()));
        cell.put_durable(durable);
        cell
    }
}

impl<A: Actor> fmt::Debug for TestActor<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TestActor({})", self.activation.info.address)
    }
}

fn address_of<A: Actor>(id: &str) -> ActorAddress {
    ActorAddress::new(A::TYPE, id).expect("an actor id written in code is valid")
}
