//! Checks what surrounds the turns of a volatile actor: relayed failures, the stack of a caller, and deactivation.

use std::panic::resume_unwind;
use std::sync::Arc;

use futures::FutureExt;
use futures::channel::oneshot;
use gritmesh_actor_macros::{actor, handlers};
use gritmesh_runtime::{Failure, FailureCode, Rng};

use super::faults::FAULT;
use super::puppet::{Puppet, address, pick};
use crate::activation::encoded_payload::EncodedPayload;
use crate::activation::erased::AnyActivation;
use crate::activation::host::Host;
use crate::api::context::Context;
use crate::api::reference::ActorRef;
use crate::api::registry::Registry;
use crate::call::chain::Chain;
use crate::call::codec;
use crate::call::envelope::Payload;
use crate::call::reply_to::ReplyTo;

#[actor(name = "puppet", volatile, crate = crate)]
#[derive(Default)]
struct Candle {
    panics_in_hook: bool,
    panics_in_drop: bool,
}

#[handlers(crate = crate)]
impl Candle {
    fn light(&mut self, panics_in_hook: bool, panics_in_drop: bool) {
        (self.panics_in_hook, self.panics_in_drop) = (panics_in_hook, panics_in_drop);
    }

    async fn deactivate(&mut self, ctx: &mut Context<'_>) {
        ctx.sleep(std::time::Duration::ZERO).await;
        if std::mem::take(&mut self.panics_in_hook) {
            resume_unwind(Box::new(FAULT));
        }
    }
}

impl Drop for Candle {
    fn drop(&mut self) {
        if self.panics_in_drop {
            resume_unwind(Box::new(FAULT));
        }
    }
}

pub(super) fn check_volatile_turns(rng: &mut Rng) {
    let puppet = &mut Puppet::new(false);
    check_relayed_failure(rng, puppet);
    let (registry, host) = (Registry::new().with::<Candle>(), Arc::clone(&puppet.host) as Arc<dyn Host>);
    let activation = registry.get("puppet").expect("the type is registered").create(address("1"), host);
    let panics = [rng.chance(0.5), rng.chance(0.5)];
    light(puppet, panics, ReplyTo::None)
        .deliver(puppet.header("light"), Arc::<dyn AnyActivation>::clone(&activation));
    Arc::clone(&activation).start(true);
    puppet.pass(0);
    check_nested_call(puppet, &activation, panics);
    activation.close(None);
    puppet.pass(1_000);
    let expected = panics.into_iter().filter(|panics| *panics).count();
    assert_eq!(
        puppet.record().panics,
        expected,
        "the reports of panics in `deactivate` and `drop`: {panics:?}"
    );
}

fn light(puppet: &Puppet, panics: [bool; 2], reply_to: ReplyTo) -> Box<EncodedPayload> {
    let arguments = codec::encode(&panics[..]).expect("flags can be encoded");
    Box::new(EncodedPayload::new(arguments, reply_to, Arc::clone(&puppet.host) as Arc<dyn Host>))
}

/// A failure reaches its caller unchanged, with the wait before a retry, whether the arguments were encoded or typed.
fn check_relayed_failure(rng: &mut Rng, puppet: &Puppet) {
    let retry_after_ms = pick(rng, &[0, 1, 700, 60_000]);
    let failure = Failure { retry_after_ms, ..Failure::new(FailureCode::Overloaded, FAULT) };
    let (sender, mut answer) = oneshot::channel();
    light(puppet, [false; 2], ReplyTo::Local(sender)).answer(Err(failure.clone()));
    assert_eq!(answer.try_recv(), Ok(Some(Err(failure.clone()))), "the failure of an encoded call");
    puppet.record().refusal = Some(failure.clone());
    let host = Arc::clone(&puppet.host) as Arc<dyn Host>;
    let candle: CandleRef = ActorRef::<Candle>::new(host, address("2"), Chain::EMPTY).into();
    let answer = candle.light(false, false).into_future().now_or_never().expect("the node answers at once");
    assert_eq!(answer.map_err(|error| error.to_failure()), Err(failure), "the failure of a typed call");
}

/// A handler that calls an idle actor waits only for its own call, and not for one that arrives during that turn.
fn check_nested_call(puppet: &mut Puppet, activation: &Arc<dyn AnyActivation>, panics: [bool; 2]) {
    let ((own, mut own_answer), (other, mut other_answer)) = (oneshot::channel(), oneshot::channel());
    let (unrelated, header) = (light(puppet, panics, ReplyTo::Local(other)), puppet.header("light"));
    let recipient = Arc::<dyn AnyActivation>::clone(activation);
    // The answer is sent within the turn, so the actor is still busy.
    let reply_to = ReplyTo::Callback(Box::new(move |answer: Result<Vec<u8>, Failure>| {
        unrelated.deliver(header, recipient);
        own.send(answer.is_ok()).expect("the world waits for the answer");
    }));
    let nested = puppet.header("light").with_chain(Chain::EMPTY.then(address("2")));
    light(puppet, panics, reply_to).deliver(nested, Arc::<dyn AnyActivation>::clone(activation));
    assert_eq!(own_answer.try_recv(), Ok(Some(true)), "an idle actor answers a handler at once");
    assert_eq!(other_answer.try_recv(), Ok(None), "an unrelated call runs on the stack of a handler");
    puppet.pass(0);
    assert!(matches!(other_answer.try_recv(), Ok(Some(Ok(_)))), "the unrelated call never runs");
}
