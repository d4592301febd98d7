//! The typed arguments and answers of a method, and what happens to a message that the method refuses.

use std::error::Error;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::call::codec::CodecError;
use crate::call::error::CallError;
use crate::call::retry_policy::RetryPolicy;

/// The arguments of one method, and its answer.
pub trait Message: Send + Sized + 'static {
    /// The name by which callers and stored messages refer to the method.
    const METHOD: &'static str;
    /// Whether the method only reads.
    const QUERY: bool = false;
    /// What a successful handler returns.
    type Reply: Serialize + DeserializeOwned + Send + 'static;
    /// What happens to a message or reminder that the method refuses.
    const ON_ERROR: OnError = OnError::Retry(RetryPolicy::DEFAULT);
    /// The method's error; [`NoError`](crate::NoError) if it never fails.
    type Error: Error + Serialize + DeserializeOwned + Send + 'static;

    /// Encodes the arguments as a MessagePack array.
    ///
    /// # Errors
    /// If a value has no MessagePack form.
    fn encode(&self) -> Result<Vec<u8>, CodecError>;

    /// Decodes arguments from [`Self::encode`] or from a caller in another language.
    ///
    /// # Errors
    /// If the arguments do not match the method's parameters.
    fn decode(arguments: &[u8]) -> Result<Self, CodecError>;

    /// Whether a retry is useless after this error, so that a refused message becomes a dead letter at once.
    fn is_terminal(_: &Self::Error) -> bool {
        false
    }
}

/// What happens to a message or reminder whose handler returns `Err`. If a caller waits for the answer, it
/// receives the error instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnError {
    /// The message is retried with growing backoff. After the last attempt it becomes a dead letter. Until
    /// then, later messages of the same sender wait.
    Retry(RetryPolicy),
    /// The message becomes a dead letter at once.
    DeadLetter,
    /// The error counts as an answer. The message is processed, and is not retried.
    Accept,
}

/// The answer of a handler, or why there is none.
pub(crate) type Outcome<M> = Result<<M as Message>::Reply, CallError<<M as Message>::Error>>;

/// Encodes arguments that a step stores. Serde writes some values that it cannot read. Such a message would wait
/// forever, and hold up the later messages of its sender, so it is refused.
pub(crate) fn encode_stored<M: Message>(message: &M) -> Result<Vec<u8>, CodecError> {
    let arguments = message.encode()?;
    M::decode(&arguments).map(|_| arguments)
}
