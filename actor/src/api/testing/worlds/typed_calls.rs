//! Checks calls and messages through typed references, for both kinds of actors, with and without waiting actors.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use gritmesh_actor_macros::{actor, handlers};
use gritmesh_runtime::sync::Mutex;
use gritmesh_runtime::{BoxFuture, FailureCode, Rng};
use serde::{Deserialize, Serialize};

use super::node::Answer;
use super::puppet::{Puppet, address};
use crate::activation::encoded_payload::EncodedPayload;
use crate::activation::erased::AnyActivation;
use crate::activation::host::Host;
use crate::api::context::Context;
use crate::api::reference::ActorRef;
use crate::api::registry::Registry;
use crate::call::chain::Chain;
use crate::call::envelope::Payload;
use crate::call::reply_to::ReplyTo;

/// What happens during the next turn.
#[derive(Default)]
struct Meanwhile(Mutex<Option<Box<dyn FnOnce() + Send>>>);

#[actor(name = "puppet", volatile, crate = crate)]
#[derive(Default)]
struct Guest {
    turns: u64,
}

#[handlers(crate = crate)]
impl Guest {
    async fn doze(&mut self, millis: u64, ctx: &mut Context<'_>) {
        self.turns += 1;
        spend(millis, ctx).await;
    }
}

#[actor(name = "puppet", crate = crate)]
#[derive(Default, Serialize, Deserialize)]
struct Resident {
    turns: u64,
}

#[handlers(crate = crate)]
impl Resident {
    async fn rest(&mut self, millis: u64, ctx: &mut Context<'_>) {
        self.turns += 1;
        spend(millis, ctx).await;
    }
}

async fn spend(millis: u64, ctx: &Context<'_>) {
    let planned = ctx.resource::<Meanwhile>().expect("the world provides it").0.lock().take();
    if let Some(event) = planned {
        event();
    }
    if millis > 0 {
        ctx.sleep(Duration::from_millis(millis)).await;
    }
}

pub(super) fn check_typed_calls(rng: &mut Rng) {
    for links in [0, 1 + rng.below(4)] {
        let chain: Chain = (0..links).map(|link| address(&format!("caller{link}"))).collect();
        check_messages(rng, &chain);
        for durable in [false, true] {
            check_idle_actor(rng, &chain, durable);
        }
    }
}

/// A message has the deadline that its sender has chosen, or else that of the node. It names its sender, but no actor
/// waits for it.
fn check_messages(rng: &mut Rng, chain: &Chain) {
    let (puppet, timeout) = (Puppet::new(false), Duration::from_millis(1 + rng.below(60_000)));
    let host = Arc::clone(&puppet.host) as Arc<dyn Host>;
    let expected = [timeout, host.default_deadline()].map(|it| (puppet.after(0) + it, 0, chain.caller()));
    let receiver: GuestRef = ActorRef::<Guest>::new(host, address("1"), chain.clone()).into();
    assert_eq!([receiver.doze(0).deadline(timeout).send(), receiver.doze(0).send()], [Ok(()), Ok(())]);
    let submitted = std::mem::take(&mut puppet.record().submitted);
    let found: Vec<_> =
        submitted.iter().map(|(it, _)| (it.deadline, it.chain.len(), it.chain.caller())).collect();
    assert_eq!(found, expected, "the deadlines, waiting actors and senders of messages after {chain:?}");
}

/// An idle actor answers at once, and a handler runs no other caller's turn. Every caller is released at its deadline.
fn check_idle_actor(rng: &mut Rng, chain: &Chain, durable: bool) {
    let (mut puppet, meanwhile) = (Puppet::new(durable), Arc::<Meanwhile>::default());
    puppet.host.inner.provide(Arc::clone(&meanwhile));
    let registry = if durable { Registry::new().with::<Resident>() } else { Registry::new().with::<Guest>() };
    let (host, of) =
        (Arc::clone(&puppet.host) as Arc<dyn Host>, registry.get("puppet").expect("the type is registered"));
    let (activation, _) =
        host.directory().get_or_create(&address("1"), || of.create(address("1"), Arc::clone(&host)));
    let (load, _loaded) = prepare_call(&puppet, &activation);
    load();
    Arc::clone(&activation).start(true);
    puppet.pass(0);

    let (unrelated, mut other_answer) = prepare_call(&puppet, &activation);
    *meanwhile.0.lock() = Some(unrelated);
    let (timeout, case) = (1 + rng.below(500), format!("after {chain:?}, durable: {durable}"));
    assert_eq!(call(&puppet, chain, 0, timeout).now_or_never(), Some(Ok(())), "the call {case}");
    let mut has_run = || matches!(other_answer.try_recv(), Ok(Some(Ok(_))));
    let is_early = has_run();
    assert!(!is_early || chain.is_empty(), "an unrelated call runs on the stack of a handler {case}");
    puppet.pass(0);
    assert!(is_early || has_run(), "an unrelated call never runs {case}");

    let mut slow = call(&puppet, chain, 2 * timeout, timeout);
    for millis in [0, timeout - 1, 1] {
        assert_eq!(slow.as_mut().now_or_never(), None, "the answer before the deadline {case}");
        puppet.pass(millis);
    }
    assert_eq!(slow.now_or_never(), Some(Err(FailureCode::Unknown)), "the answer at the deadline {case}");
    puppet.pass(1_000);
    host.directory().clear();
}

/// Returns a function that makes an encoded call, and the answer to that call.
fn prepare_call(
    puppet: &Puppet,
    activation: &Arc<dyn AnyActivation>,
) -> (Box<dyn FnOnce() + Send>, oneshot::Receiver<Answer>) {
    let ((sender, answer), host) = (oneshot::channel(), Arc::clone(&puppet.host) as Arc<dyn Host>);
    let header = puppet.header(if puppet.schema.durable { "rest" } else { "doze" });
    let payload = Box::new(EncodedPayload::new(vec![0x91, 0], ReplyTo::Local(sender), host));
    let activation = Arc::<dyn AnyActivation>::clone(activation);
    (Box::new(move || payload.deliver(header, activation)), answer)
}

/// A typed call whose handler takes `millis`, and whose caller waits for `timeout` milliseconds.
fn call(puppet: &Puppet, chain: &Chain, millis: u64, timeout: u64) -> BoxFuture<Result<(), FailureCode>> {
    let (host, chain) = (Arc::clone(&puppet.host) as Arc<dyn Host>, chain.clone());
    let (durable, timeout) = (puppet.schema.durable, Duration::from_millis(timeout));
    Box::pin(async move {
        if durable {
            let resident: ResidentRef = ActorRef::<Resident>::new(host, address("1"), chain).into();
            resident.rest(millis).deadline(timeout).await.map_err(|error| error.to_failure().code)
        } else {
            let guest: GuestRef = ActorRef::<Guest>::new(host, address("1"), chain).into();
            guest.doze(millis).deadline(timeout).await.map_err(|error| error.to_failure().code)
        }
    })
}
