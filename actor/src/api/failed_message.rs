//! Failed messages, as the node reports them to the application.

use gritmesh_runtime::{ActorAddress, BoxFuture, Failure, FailureCode};

/// A message or reminder that has failed, see [`Registry::on_failed_message`](crate::Registry::on_failed_message).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailedMessage {
    /// The actor for which the message was meant, or whose reminder has fired.
    pub actor: ActorAddress,
    /// The method that the message or reminder calls.
    pub method: String,
    /// The stable code of the failure, for code that handles some failures in its own way.
    pub code: FailureCode,
    /// The details, such as the text of the handler's error.
    pub detail: String,
    /// What the node does next: retry the message, make a dead letter of it, or pause the actor.
    pub consequence: Consequence,
    /// The number of failed messages since the previous report that were not reported, because the application
    /// was still busy with earlier ones.
    pub not_reported: u64,
}

/// What a node does about a failed message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Consequence {
    /// The handler has refused the message or has panicked, and the node will retry the message.
    Retry,
    /// The message has become a dead letter.
    DeadLetter,
    /// The handler has panicked too often, so the node has paused the actor. The message waits until an operator
    /// resumes the actor.
    Pause,
}

/// The application's function that handles failed messages.
pub type FailedMessageHook = dyn Fn(FailedMessage) -> BoxFuture<()> + Send + Sync;

impl FailedMessage {
    /// Describes a failed message.
    pub fn new(actor: &ActorAddress, method: &str, failure: &Failure, consequence: Consequence) -> Self {
        Self {
            actor: actor.clone(),
            method: method.to_owned(),
            code: failure.code,
            detail: failure.detail.clone(),
            consequence,
            not_reported: 0,
        }
    }
}
