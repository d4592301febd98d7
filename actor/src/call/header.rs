//! The header of every call and message.

use std::borrow::Cow;
use std::time::Duration;

use gritmesh_runtime::{ActorAddress, Instant};

use crate::call::caller::Caller;
use crate::call::chain::Chain;
use crate::call::invocation_source::InvocationSource;
use crate::call::limits::ActorLimits;

/// The part of a call that routing reads.
///
/// Only [`Header::new`] creates a header, so a new field needs a default value in only one place.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Header {
    /// The actor that runs the call or message.
    pub address: ActorAddress,
    /// The method to run. Names that begin with `$` belong to Gritmesh.
    pub method: Cow<'static, str>,
    /// When the caller stops waiting.
    pub deadline: Instant,
    /// The call chain. If no actor waits for the call, the chain only says who made the call.
    pub chain: Chain,
    /// Whether no caller waits for an answer.
    pub one_way: bool,
    /// What caused the call: a caller, a message or a reminder.
    pub origin: InvocationSource,
    /// The time since the handler first refused this message or reminder. Zero if it has not.
    pub refused_for: Duration,
    /// The size of the encoded arguments, which counts towards the limit of a mailbox. Zero until they reach an
    /// activation, and for arguments that were never encoded.
    pub(crate) argument_bytes: u32,
}

impl Header {
    /// Creates the header of a call from code in a node's process. The call has no idempotency key, and its
    /// caller waits for the answer.
    pub fn new(address: ActorAddress, method: Cow<'static, str>, deadline: Instant) -> Self {
        // Routing reads the token several times, so it is computed once and cached in the address.
        let token = address.token();
        Self {
            address: address.with_token(token),
            method,
            deadline,
            chain: Chain::EMPTY,
            one_way: false,
            origin: InvocationSource::Call,
            refused_for: Duration::ZERO,
            argument_bytes: 0,
        }
    }

    /// The same header with another call chain. The chain names the waiting actors or, if no actor waits, the sender.
    #[must_use]
    pub fn with_chain(self, chain: Chain) -> Self {
        Self { chain, ..self }
    }

    /// The same header, with or without a caller who waits for the answer.
    #[must_use]
    pub fn one_way(self, one_way: bool) -> Self {
        Self { one_way, ..self }
    }

    /// The same header with another origin. Also sets the caller: to the sender for a message, and to the actor
    /// itself for a reminder.
    #[must_use]
    pub fn with_origin(self, origin: InvocationSource) -> Self {
        let chain = match &origin {
            InvocationSource::Outside { principal, .. } => {
                Chain::sent_by(Caller::of_client(principal.clone()))
            }
            InvocationSource::Message { from, .. } => Chain::sent_by(Caller::Actor(from.clone())),
            InvocationSource::Reminder { .. } => Chain::sent_by(Caller::Actor(self.address.clone())),
            InvocationSource::Call | InvocationSource::Keyed { .. } => self.chain,
        };
        Self { chain, origin, ..self }
    }

    /// The same header, with the time since the handler first refused this message or reminder.
    #[must_use]
    pub fn with_refused_for(self, refused_for: Duration) -> Self {
        Self { refused_for, ..self }
    }

    /// Binds the idempotency key to this request: its client, method and arguments. A later request with the same key
    /// is refused if it differs in any of them. If an actor's handler makes the call, the key is bound only to the
    /// method, because a retried handler must get the first answer even if it now calls with other arguments. `method`
    /// and `first_alias` are the method's names in this build, whichever name the caller has used.
    pub(crate) fn bind_key<'a, B: AsRef<[u8]>>(
        &mut self,
        method: &str,
        first_alias: impl FnOnce() -> Option<&'a str>,
        arguments: impl FnOnce() -> Option<B>,
    ) {
        if self.chain.is_empty()
            && self.origin.has_unbound_key()
            && let Some(arguments) = arguments()
        {
            let client = self.chain.sender().and_then(Caller::principal);
            self.origin.bind(client, &self.method, arguments.as_ref());
        }
        if !self.chain.is_empty() {
            self.origin.bind_to_method(method, first_alias);
        }
    }

    /// The caller's deadline, if a caller waits.
    pub(crate) fn awaited_until(&self) -> Option<Instant> {
        (!self.one_way).then_some(self.deadline)
    }

    /// The deadline that the handler sees and passes on to its calls. A message or reminder has none: the deadline of a
    /// delivery ends only the node's wait. Otherwise, the calls of a slow handler would fail in every attempt.
    pub(crate) fn handler_deadline(&self) -> Option<Instant> {
        self.awaited_until().filter(|_| !self.origin.is_delivery())
    }

    /// Whether the call may run on the stack of its caller.
    pub fn runs_inline(&self, limits: &ActorLimits) -> bool {
        !self.one_way && self.chain.len() < limits.inline_links
    }
}
