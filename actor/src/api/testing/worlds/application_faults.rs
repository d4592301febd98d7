//! Checks faults of application code outside of handlers: in `activate`, in a destructor, and in the encoding of
//! arguments. None of them may unwind into the node, or leave a caller without an answer.

use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::FutureExt;
use gritmesh_actor_macros::{actor, handlers};
use gritmesh_runtime::FailureCode::{ActivationFailed, ActorError, BadArguments};
use gritmesh_runtime::Rng;
use serde::{Deserialize, Serialize, Serializer};

use super::faults::FAULT;
use super::puppet::{address, pick};
use super::routing_host::{RoutingHost, encoded, outcome};
use crate::activation::host::Host;
use crate::api::context::Context;
use crate::api::reference::ActorRef;
use crate::call::chain::Chain;
use crate::call::codec::encode_no_arguments;
use crate::call::error::{ActivationError, CallError};
use crate::call::limits::ActorLimits;
use crate::durable::migration::DELETE;

/// The duration of the turn in which a vase cracks.
const HOLD_MS: u64 = 10;

/// How the first activation of a lamp fails. Later ones succeed.
struct Ignition {
    panics: bool,
    millis: u64,
    has_failed: AtomicBool,
}

/// An argument whose encoding panics or fails.
#[derive(Deserialize)]
struct Unwritable {
    panics: bool,
}

impl Serialize for Unwritable {
    fn serialize<S: Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        if self.panics {
            resume_unwind(Box::new(FAULT));
        }
        Err(serde::ser::Error::custom(FAULT))
    }
}

#[actor(name = "puppet", volatile, crate = crate)]
struct Lamp {
    turns: u64,
}

#[handlers(crate = crate)]
impl Lamp {
    async fn activate(ctx: &mut Context<'_>) -> Result<Self, ActivationError> {
        let ignition = ctx.resource::<Ignition>().expect("the world provides it");
        ctx.sleep(Duration::from_millis(ignition.millis)).await;
        if ignition.has_failed.swap(true, Relaxed) {
            return Ok(Self { turns: 0 });
        }
        if ignition.panics {
            resume_unwind(Box::new(FAULT));
        }
        Err(ActivationError::new(FAULT))
    }

    fn shine(&mut self) -> u64 {
        self.turns += 1;
        self.turns
    }

    fn feed(&mut self, fuel: Unwritable) -> bool {
        self.turns += 1;
        fuel.panics
    }
}

/// Why the node drops a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Loss {
    Rollback,
    Passivation,
    Stop,
    Deletion,
    DeletionByHandler,
    Refusal,
    /// The state is the copy on which a query has run while a handler waited.
    Query,
}

/// A durable actor whose destructor panics once it is cracked. A state that is loaded again has no crack.
#[actor(name = "puppet", crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct Vase {
    turns: u64,
    #[serde(skip)]
    crack: Crack,
}

#[handlers(crate = crate)]
impl Vase {
    async fn hold(&mut self, loss: Loss, ctx: &mut Context<'_>) -> Result<(), CallError> {
        self.turns += 1;
        ctx.sleep(Duration::from_millis(HOLD_MS)).await;
        self.crack.0.store(loss != Loss::Query, Relaxed);
        if loss == Loss::DeletionByHandler {
            ctx.delete_self();
        }
        if loss == Loss::Refusal {
            return Err(CallError::NotDelivered { detail: FAULT.to_owned() });
        }
        Ok(())
    }

    #[query]
    async fn tap(&self, millis: u64, ctx: &mut Context<'_>) {
        ctx.sleep(Duration::from_millis(millis)).await;
        self.crack.0.store(true, Relaxed);
    }

    fn polish(&mut self) {
        self.turns += 1;
    }

    fn pour(&mut self, panics: bool, ctx: &mut Context<'_>) {
        self.turns += 1;
        let lamp = ctx.actor::<Lamp>("2");
        let sent = lamp.feed(Unwritable { panics }).send();
        assert_eq!(sent.map_err(|error| error.code()), Err(BadArguments));
    }
}

/// Its destructor panics if it is set. It is atomic, so that a query can set it, too.
#[derive(Default)]
struct Crack(AtomicBool);

impl Drop for Crack {
    fn drop(&mut self) {
        // A second panic would abort the process, and hide the violation.
        if self.0.load(Relaxed) && !std::thread::panicking() {
            resume_unwind(Box::new(FAULT));
        }
    }
}

pub(super) fn check_application_faults(rng: &mut Rng) {
    for panics in [false, true] {
        check_activation(rng, panics);
        check_encoding(panics);
    }
    let losses = [
        Loss::Rollback,
        Loss::Passivation,
        Loss::Stop,
        Loss::Deletion,
        Loss::DeletionByHandler,
        Loss::Refusal,
        Loss::Query,
    ];
    for loss in losses {
        check_destructor(rng, loss);
    }
}

/// All callers that wait for a failed activation learn its reason. Only a later call activates the actor again.
fn check_activation(rng: &mut Rng, panics: bool) {
    let (host, millis) = (RoutingHost::new::<Lamp>(ActorLimits::PRODUCTION), rng.below(3));
    host.provide(Ignition { panics, millis, has_failed: AtomicBool::new(false) });
    // Further calls can only queue up if the activation takes time.
    let callers = if millis == 0 { 1 } else { 1 + rng.below(3) };
    let answers: Vec<_> = (0..callers).map(|_| host.call("shine", encode_no_arguments())).collect();
    host.pass(millis);
    for mut answer in answers {
        let answer = answer.try_recv();
        assert!(
            matches!(&answer, Ok(Some(Err(it))) if it.code == ActivationFailed && it.detail.contains(FAULT)),
            "a failed activation is answered with {answer:?}, panics: {panics}"
        );
    }
    let retry = host.call("shine", encode_no_arguments());
    host.pass(millis);
    assert_eq!(outcome(retry), Some(Ok(())), "the call after a failed activation, panics: {panics}");
    assert_eq!(host.record().panics, usize::from(panics), "the reported panics of `activate`");
    host.stop();
}

/// Arguments that cannot be encoded fail only their own call or message, wherever their bytes are needed.
fn check_encoding(panics: bool) {
    let host = RoutingHost::new::<Vase>(ActorLimits::PRODUCTION);
    for (id, receiver) in [("1", "of another Rust type"), ("2", "on another node")] {
        let node = Arc::clone(&host) as Arc<dyn Host>;
        let lamp: LampRef = ActorRef::<Lamp>::new(node, address(id), Chain::EMPTY).into();
        let answer = lamp.feed(Unwritable { panics }).into_future().now_or_never();
        assert_eq!(
            answer.map(|answer| answer.map_err(|error| error.code())),
            Some(Err(BadArguments)),
            "unwritable arguments for an actor {receiver}, panics: {panics}"
        );
    }
    let sender = host.call("pour", encoded(&(panics,)));
    host.pass(0);
    assert_eq!(outcome(sender), Some(Ok(())), "a handler that sends unwritable arguments, panics: {panics}");
    host.stop();
}

/// A panic in the destructor of a state is reported once, and changes the answer of no call.
fn check_destructor(rng: &mut Rng, loss: Loss) {
    let host = RoutingHost::new::<Vase>(ActorLimits::PRODUCTION);
    let first = host.call("hold", encoded(&(loss,)));
    let is_idle = match loss {
        Loss::Rollback | Loss::Passivation | Loss::Deletion => rng.chance(0.5),
        Loss::Stop => true,
        Loss::DeletionByHandler | Loss::Refusal | Loss::Query => false,
    };
    host.pass(if is_idle { HOLD_MS } else { 0 });
    let activation = host.directory().get(&address("1")).expect("the actor is in memory");
    let mut later = Vec::new();
    match loss {
        Loss::Rollback => activation.roll_back(),
        Loss::Passivation => activation.close(None),
        Loss::Stop => host.directory().clear(),
        Loss::Deletion => later.push(host.call(DELETE, encode_no_arguments())),
        Loss::Query => later.push(host.call("tap", encoded(&(pick(rng, &[0, HOLD_MS / 2]),)))),
        Loss::DeletionByHandler | Loss::Refusal => {}
    }
    later.push(host.call("polish", encode_no_arguments()));
    host.pass(0);
    host.pass(HOLD_MS);
    let case = format!("a destructor that panics at {loss:?}, idle: {is_idle}");
    let expected = if loss == Loss::Refusal { Err(ActorError) } else { Ok(()) };
    assert_eq!(outcome(first), Some(expected), "the call before {case}");
    for answer in later {
        assert_eq!(outcome(answer), Some(Ok(())), "a call after {case}");
    }
    assert_eq!(host.record().panics, 1, "the reports of {case}");
    host.stop();
}
