//! The context of a running handler: its access to time, randomness and other actors.

use std::any::Any;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use crate::api::objects::Attachments;
use crate::call::address::ActorAddress;
use crate::call::caller::Caller;
use crate::call::time::{Instant, UnixTime};
use crate::frames::{CallerFrame, InvocationFrame, OperationFrame, milliseconds};
use crate::node;
use crate::operation::Operation;

/// Gives a running handler access to time, randomness and other actors.
pub struct Context<'a> {
    turn: &'a Turn,
}

/// One run of a handler: the data from the node, and the handler's decisions about retry and deletion.
pub(crate) struct Turn {
    address: ActorAddress,
    caller: Caller,
    deadline: Option<Instant>,
    /// Identifies the run and all its retries. `None` for a volatile actor.
    invocation: Option<Vec<u8>>,
    pub(crate) is_durable: bool,
    pub(crate) is_query: bool,
    now_ns: AtomicU64,
    now_unix_ms: AtomicU64,
    no_retry: AtomicBool,
    deletes: AtomicBool,
}

impl Turn {
    pub(crate) fn new(frame: &InvocationFrame<'_>, is_durable: bool) -> Self {
        let CallerFrame { kind, actor_type, id, principal } = frame.caller;
        let now = Instant::from_nanos(frame.now_ns);
        Self {
            address: ActorAddress::from_node(frame.tenant, frame.actor_type, frame.id),
            caller: match kind {
                "actor" => Caller::Actor(ActorAddress::from_node(frame.tenant, actor_type, id)),
                "outside" => Caller::of_client(principal.and_then(|name| name.parse().ok())),
                _ => Caller::Node,
            },
            deadline: frame.deadline_ms.map(|left| now + Duration::from_millis(left)),
            invocation: frame.invocation.map(|invocation| invocation.0.to_vec()),
            is_durable,
            is_query: frame.query,
            now_ns: AtomicU64::new(frame.now_ns),
            now_unix_ms: AtomicU64::new(frame.now_unix_ms),
            no_retry: AtomicBool::new(false),
            deletes: AtomicBool::new(false),
        }
    }

    /// Sets the current time. The time advances only while the handler waits.
    pub(crate) fn set_time(&self, now_ns: u64, now_unix_ms: u64) {
        self.now_ns.store(now_ns, Relaxed);
        self.now_unix_ms.store(now_unix_ms, Relaxed);
    }

    /// Whether a retry of the message is useless.
    pub(crate) fn is_final(&self) -> bool {
        self.no_retry.load(Relaxed)
    }

    /// Whether the handler deletes its actor.
    pub(crate) fn deletes(&self) -> bool {
        self.deletes.load(Relaxed)
    }
}

impl<'a> Context<'a> {
    pub(crate) const fn new(turn: &'a Turn) -> Self {
        Self { turn }
    }

    pub(crate) const fn turn(&self) -> &'a Turn {
        self.turn
    }
}

impl Context<'_> {
    /// The address of this actor.
    pub const fn address(&self) -> &ActorAddress {
        &self.turn.address
    }

    /// Who made the call or sent the message. In `activate`, this is the caller for whom the actor is loaded.
    pub fn caller(&self) -> Caller {
        self.turn.caller.clone()
    }

    /// Monotonic time of the node. It passes only while the handler waits.
    pub fn now(&self) -> Instant {
        Instant::from_nanos(self.turn.now_ns.load(Relaxed))
    }

    /// Wall-clock time of the node; may jump. It passes only while the handler waits.
    pub fn unix_time(&self) -> UnixTime {
        UnixTime(self.turn.now_unix_ms.load(Relaxed))
    }

    /// The caller's deadline; `None` if no caller waits.
    pub const fn deadline(&self) -> Option<Instant> {
        self.turn.deadline
    }

    /// Returns 32 bytes that identify this invocation of the handler in the whole cluster. A retry of a
    /// message, a reminder or a call with an idempotency key has the same identifier. `None` in a volatile
    /// actor, which has no retries.
    pub fn invocation(&self) -> Option<&[u8]> {
        self.turn.invocation.as_deref()
    }

    /// Declares that a retry of the current message or reminder is useless. If the handler then returns
    /// `Err`, the message or reminder becomes a dead letter at once.
    pub fn do_not_retry(&self) {
        self.turn.no_retry.store(true, Relaxed);
    }

    /// Deletes this actor when the handler returns `Ok`: its state, its reminders and its history. This has
    /// no effect in a query or in a volatile actor.
    pub fn delete_self(&self) {
        self.turn.deletes.store(true, Relaxed);
    }

    /// The large objects that belong to this actor.
    pub fn objects(&self) -> Attachments {
        Attachments::new(self.turn.is_durable, self.turn.is_query)
    }

    /// 64 random bits.
    pub fn random(&self) -> u64 {
        node::random()
    }

    /// Always `None`: the resources that an application gives to its node are outside of the guest.
    pub fn resource<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        None
    }

    /// Waits for this duration. During this time, the actor runs no other handler, except queries of a
    /// durable actor.
    pub fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let operation = Operation::new(&OperationFrame::Sleep { ms: milliseconds(duration) });
        Box::pin(async move {
            if let Err(failure) = operation.await {
                node::abort(&format!("the node cannot wait: {}", failure.detail));
            }
        })
    }

    /// A variable of the bundle, or a secret that its `gritmesh.toml` names. `None` outside of a node.
    pub fn env(&self, name: &str) -> Option<String> {
        node::variable(name)
    }

    /// An asset of the bundle, by its path. `None` outside of a node.
    pub fn asset(&self, path: &str) -> Option<Arc<[u8]>> {
        node::asset(path).map(Arc::from)
    }
}

impl fmt::Debug for Context<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").field("address", &self.turn.address).finish_non_exhaustive()
    }
}
