//! Methods whose arguments have a known Rust type.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use gritmesh_runtime::{Failure, FailureCode};

use crate::activation::Activation;
use crate::activation::panics::catch_panic;
use crate::activation::sink::{EncodedSink, Sink};
use crate::api::actor::{Actor, Handler};
use crate::api::method::{ErasedMethod, Method};
use crate::api::typed_call::TypedPayload;
use crate::call::envelope::{EncodedCall, Envelope};
use crate::call::message::Message;
use crate::durable::state::StateCell;
use crate::durable::unhandled;

impl<A: Actor> Method<A> {
    /// The method whose arguments are `M`.
    pub fn of<M: Message>() -> Self
    where
        A: Handler<M>,
    {
        Self::new(M::METHOD, M::QUERY, Box::new(TypedMethod::<A, M>(PhantomData)))
    }
}

impl<A: Actor> fmt::Debug for Method<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}::{}", A::TYPE, self.name())
    }
}

struct TypedMethod<A, M>(PhantomData<fn(A, M)>);

impl<A: Handler<M>, M: Message> TypedMethod<A, M> {
    fn read(arguments: &[u8]) -> Result<M, Failure> {
        let decoded = catch_panic(|| M::decode(arguments).map_err(|error| error.to_string()));
        decoded.and_then(|message| message).map_err(|reason| mismatch(A::TYPE, M::METHOD, &reason))
    }
}

fn mismatch(actor_type: &str, method: &str, reason: &str) -> Failure {
    let detail = format!("the arguments of `{actor_type}::{method}` do not fit: {reason}");
    Failure::new(FailureCode::BadArguments, detail)
}

impl<A: Handler<M>, M: Message> ErasedMethod<A> for TypedMethod<A, M> {
    fn check(&self, arguments: &[u8]) -> Result<(), Failure> {
        Self::read(arguments).map(drop)
    }

    fn receive(&self, activation: &Arc<Activation<StateCell<A>>>, call: Envelope<EncodedCall<'_>>) {
        let message = match Self::read(call.payload.arguments) {
            Ok(message) => message,
            Err(failure) => return unhandled::refuse(activation, call, failure),
        };
        if let Some(reason) = unhandled::why_skipped(activation, &call.header) {
            return unhandled::accept(activation, call, Some(reason));
        }
        let Envelope { mut header, payload: EncodedCall { reply_to, arguments } } = call;
        if A::DURABLE {
            header.bind_key(M::METHOD, || activation.behaviour.first_alias(M::METHOD), || Some(arguments));
        }
        header.method = Cow::Borrowed(M::METHOD);
        let here = header.runs_inline(activation.limits());
        let sink = Sink::Encoded(EncodedSink::new(Arc::clone(&activation.info.host), reply_to));
        activation.accept(Envelope { header, payload: TypedPayload::<A, M>::new(message, sink) }, here);
    }
}
