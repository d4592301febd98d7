//! Methods that can be called by name, with encoded arguments.

use std::pin::Pin;

use crate::api::context::Context;
use crate::api::schema::Parameter;
use crate::call::failure::Failure;
use crate::call::message::OnError;

/// One method of a type, callable by name with encoded arguments.
pub struct Method<A> {
    pub(crate) name: &'static str,
    pub(crate) query: bool,
    pub(crate) on_error: OnError,
    /// Names of the method in earlier builds.
    pub(crate) aliases: &'static [&'static str],
    pub(crate) internal: bool,
    pub(crate) parameters: fn() -> Vec<Parameter>,
    pub(crate) run: Run<A>,
}

/// Decodes the arguments, runs the handler, and encodes its answer.
pub(crate) type Run<A> = for<'a> fn(&'a mut A, Vec<u8>, &'a mut Context<'_>) -> Handling<'a>;

/// The future of a running handler.
pub(crate) type Handling<'a> = Pin<Box<dyn Future<Output = Result<Vec<u8>, Refusal>> + 'a>>;

/// The reason why an invocation has no answer.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// The handler has returned an error.
    Error {
        message: String,
        /// The error as MessagePack.
        data: Vec<u8>,
        /// Whether a retry is useless.
        is_terminal: bool,
    },
    /// The arguments do not fit the method, so the handler has not run.
    BadArguments(String),
    /// The invocation fails without an answer, for example because the stored state does not fit the
    /// type.
    Failed(String),
}

impl From<Failure> for Refusal {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure.detail)
    }
}

impl<A> Method<A> {
    /// The same method, with a description of its parameters.
    #[must_use]
    pub fn parameters(self, parameters: fn() -> Vec<Parameter>) -> Self {
        Self { parameters, ..self }
    }

    /// The same method, also found by its former names.
    #[must_use]
    pub fn aliases(self, aliases: &'static [&'static str]) -> Self {
        Self { aliases, ..self }
    }

    /// The same method, but calls from outside (over HTTP or from the command line) are refused.
    #[must_use]
    pub fn internal(self) -> Self {
        Self { internal: true, ..self }
    }
}
