//! Sends the outcome of a call to its caller, either as a typed value or as bytes.

use std::error::Error;
use std::sync::Arc;

use futures::channel::oneshot;
use gritmesh_runtime::{Failure, FailureCode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::activation::host::Host;
use crate::activation::host::persistence::OnCommit;
use crate::activation::panics::catch_panic;
use crate::call::codec::{self, CodecError};
use crate::call::envelope::{EncodedCall, Envelope, Recipient};
use crate::call::error::CallError;
use crate::call::header::Header;
use crate::call::message::Message;
use crate::call::reply_to::ReplyTo;

/// The reply channel for the method with the arguments `M`.
pub(crate) type SinkOf<M> = Sink<<M as Message>::Reply, <M as Message>::Error>;

/// The reply channel to the caller of one call. It does not name the method, so all methods with the reply `R` and the
/// error `E` share its compiled code.
pub(crate) enum Sink<R, E> {
    /// No caller waits.
    None,
    /// A caller in this process, which gets a typed value.
    Typed(oneshot::Sender<Result<R, CallError<E>>>),
    /// A caller that sent encoded arguments. The answer is encoded, too.
    Encoded(EncodedSink),
}

impl<R, E> Sink<R, E>
where
    R: Serialize + DeserializeOwned + Send + 'static,
    E: Error + Serialize + DeserializeOwned + Send + 'static,
{
    /// Sends the outcome of a handler that ran on this node.
    pub(crate) fn finish(self, outcome: Result<R, CallError<E>>) {
        match self {
            Self::None => {}
            // Sending fails if the caller has stopped waiting.
            Self::Typed(caller) => drop(caller.send(outcome)),
            Self::Encoded(sink) if sink.has_caller() => sink.answer(encode_outcome(&outcome)),
            Self::Encoded(_) => {}
        }
    }

    /// Forwards an encoded result: the result of a call that ran on another node, or the failure of a call that
    /// did not run or did not end in time.
    pub(crate) fn relay(self, result: Result<Vec<u8>, Failure>) {
        match self {
            Self::None => {}
            Self::Typed(caller) => drop(caller.send(decode_outcome(result))),
            Self::Encoded(sink) => sink.answer(result),
        }
    }

    /// Returns a callback that forwards `result` after the commit.
    pub(crate) fn relay_on_commit(self, result: Result<Vec<u8>, Failure>) -> OnCommit {
        Box::new(move |committed| self.relay(committed.and(result)))
    }

    /// Passes a call to `recipient` as bytes, and forwards its result.
    pub(crate) fn call_encoded(
        self,
        recipient: Arc<dyn Recipient>,
        header: Header,
        arguments: Result<Vec<u8>, Failure>,
    ) {
        match arguments {
            Ok(arguments) => {
                let reply_to = ReplyTo::Callback(Box::new(move |result| self.relay(result)));
                recipient
                    .receive(Envelope { header, payload: EncodedCall { arguments: &arguments, reply_to } });
            }
            Err(failure) => self.relay(Err(failure)),
        }
    }

    /// Prepares the outcome of a handler that ran on this node, and returns the callback that sends it after
    /// the commit. `encoded` is the outcome as bytes, if it was already encoded for another purpose.
    pub(crate) fn on_commit(
        self,
        outcome: Result<R, CallError<E>>,
        encoded: Option<Result<Vec<u8>, Failure>>,
    ) -> OnCommit {
        match self {
            Self::Typed(caller) => Box::new(move |committed| {
                drop(caller.send(committed.map_err(CallError::from).and(outcome)));
            }),
            Self::Encoded(sink) if sink.has_caller() => {
                sink.on_commit(encoded.unwrap_or_else(|| encode_outcome(&outcome)))
            }
            Self::None | Self::Encoded(_) => Box::new(|_| ()),
        }
    }
}

/// Answers a caller that sent encoded arguments.
pub(crate) struct EncodedSink {
    host: Arc<dyn Host>,
    reply_to: ReplyTo,
}

impl EncodedSink {
    pub(crate) fn new(host: Arc<dyn Host>, reply_to: ReplyTo) -> Self {
        Self { host, reply_to }
    }

    const fn has_caller(&self) -> bool {
        !matches!(self.reply_to, ReplyTo::None)
    }

    fn answer(self, result: Result<Vec<u8>, Failure>) {
        self.host.answer(self.reply_to, result);
    }

    fn on_commit(self, result: Result<Vec<u8>, Failure>) -> OnCommit {
        Box::new(move |committed| self.answer(committed.and(result)))
    }
}

pub(crate) fn encode_outcome<R: Serialize, E: Error + Serialize>(
    outcome: &Result<R, CallError<E>>,
) -> Result<Vec<u8>, Failure> {
    match outcome {
        Ok(reply) => run_serde(|| codec::encode(reply)),
        Err(CallError::Failed(error)) => {
            let (data, detail) = run_serde(|| Ok((codec::encode(error)?, error.to_string())))?;
            Err(Failure { data, ..Failure::new(FailureCode::ActorError, detail) })
        }
        Err(error) => Err(error.to_failure()),
    }
}

fn decode_outcome<R: DeserializeOwned, E: DeserializeOwned>(
    result: Result<Vec<u8>, Failure>,
) -> Result<R, CallError<E>> {
    match result {
        Ok(bytes) => run_serde(|| codec::decode(&bytes)).map_err(CallError::from),
        Err(failure) if failure.code == FailureCode::ActorError => {
            Err(run_serde(|| codec::decode(&failure.data)).map_or_else(CallError::from, CallError::Failed))
        }
        Err(failure) => Err(failure.into()),
    }
}

/// Runs serde code of the application, which may fail or panic.
fn run_serde<T>(code: impl FnOnce() -> Result<T, CodecError>) -> Result<T, Failure> {
    let result = catch_panic(|| code().map_err(|error| error.to_string()));
    result.and_then(|value| value).map_err(|reason| {
        Failure::new(FailureCode::BadAnswer, format!("the answer does not fit its type: {reason}"))
    })
}
