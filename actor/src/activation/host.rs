//! The interface that a node provides to its activations.

pub(crate) mod collection;
pub(crate) mod objects;
pub(crate) mod persistence;
pub(crate) mod step;

use std::any::{Any, TypeId};
use std::sync::Arc;

use gritmesh_runtime::{ActorAddress, Clock, Failure, FailureCode, Instant, Spawn};

use crate::activation::directory::Directory;
use crate::activation::handler_watch::HandlerWatch;
use crate::activation::host::objects::ObjectAccess;
use crate::activation::host::persistence::{OnCommit, Persistence};
use crate::activation::host::step::{Draft, Outgoing};
use crate::call::chain::Chain;
use crate::call::envelope::Envelope;
use crate::call::header::Header;
use crate::call::invocation_source::InvocationSource;
use crate::call::limits::ActorLimits;
use crate::call::reply_to::ReplyTo;

/// A message that failed. No caller waits for its outcome.
#[derive(Clone, Copy, Debug)]
pub struct DeadLetter<'a> {
    /// The actor for which the message was meant.
    pub address: &'a ActorAddress,
    /// The method that the message calls.
    pub method: &'a str,
    /// The arguments, unless a handler has consumed their only copy.
    pub arguments: Option<&'a [u8]>,
    /// Why the message failed.
    pub failure: &'a Failure,
}

impl<'a> DeadLetter<'a> {
    /// The letter that a step of the actor at `address` stores, if any. A step stores none for a message from outside:
    /// the shard does that afterwards, in a commit of its own.
    pub fn of_step(address: &'a ActorAddress, step: &'a Draft) -> Option<Self> {
        let failure = step.dead_letter.as_ref()?;
        let arguments = match &step.origin {
            InvocationSource::Outside { .. } => return None,
            InvocationSource::Message { arguments, .. } => arguments.as_deref(),
            _ => None,
        };
        Some(Self { address, method: &step.method, arguments, failure })
    }

    /// Returns a callback for the commit that stores this letter. It reports the letter to `host`, and then calls `next`.
    ///
    /// It reports nothing if the shard has refused the commit, for example because the disks are full. The message is
    /// then tried again, and is no dead letter yet. A commit in doubt counts, because the retry of a stored message is a
    /// duplicate, and reports nothing.
    pub fn report_after_commit(self, host: &Arc<impl Host + ?Sized>, next: OnCommit) -> OnCommit {
        // The host is weak, because it holds the callback.
        let host = Arc::downgrade(host);
        let (address, method, failure) = (self.address.clone(), self.method.to_owned(), self.failure.clone());
        let arguments = self.arguments.map(<[u8]>::to_vec);
        Box::new(move |committed| {
            let is_refused = committed.as_ref().is_err_and(|refusal| refusal.code != FailureCode::Unknown);
            if let Some(host) = host.upgrade().filter(|_| !is_refused) {
                let (address, method, arguments) = (&address, &*method, arguments.as_deref());
                host.dead_letter(DeadLetter { address, method, arguments, failure: &failure });
            }
            next(committed);
        })
    }
}

/// The node that hosts actors.
pub trait Host: Send + Sync + 'static {
    /// The clock to which the deadlines of calls refer.
    fn clock(&self) -> &dyn Clock;

    /// Whether a call with this deadline may still begin on the thread of its caller.
    fn may_begin(&self, deadline: Instant) -> bool {
        self.clock().now() < deadline
    }

    /// The executor for handlers that wait.
    fn spawn(&self) -> &dyn Spawn;

    /// The actors in memory on this node.
    fn directory(&self) -> &Directory;

    /// Routes a call to its actor, and activates the actor if necessary.
    fn submit(self: Arc<Self>, envelope: Envelope);

    /// Sends the answer of a call whose arguments came as bytes.
    fn answer(&self, reply_to: ReplyTo, result: Result<Vec<u8>, Failure>);

    /// 64 random bits.
    fn random(&self) -> u64;

    /// The monotonic time in seconds. The value is updated only about once a second, so reading it is cheap.
    fn coarse_seconds(&self) -> u32;

    /// The timeout of a call whose caller set no deadline.
    fn default_deadline(&self) -> std::time::Duration;

    /// The limits of the node's actors.
    fn limits(&self) -> &ActorLimits {
        &ActorLimits::PRODUCTION
    }

    /// A resource that the application provides to its actors, by type.
    fn resource(&self, _type: TypeId) -> Option<Arc<dyn Any + Send + Sync>> {
        None
    }

    /// Access to the large objects of an actor's tenant. `chain` contains the actor itself and all actors that wait for
    /// its handler. `None` if the host does not support large objects.
    fn object_access(self: Arc<Self>, _actor: &ActorAddress, _chain: Chain) -> Option<Arc<dyn ObjectAccess>> {
        None
    }

    /// Returns the messages that an actor sends to release large objects. `attachments` are the keys of the attachments
    /// that the actor's state no longer contains. Empty if the host needs no such messages.
    fn detach(&self, _actor: &ActorAddress, _attachments: Vec<String>) -> Vec<Outgoing> {
        Vec::new()
    }

    /// Called when an actor has left memory.
    fn deactivated(&self, address: &ActorAddress);

    /// The observer of every handler poll, if there is one.
    fn handler_watch(&self) -> Option<&dyn HandlerWatch> {
        None
    }

    /// Called when a handler has panicked.
    fn panicked(&self, address: &ActorAddress, message: &str);

    /// Called when a message has failed. No caller waits for it, so only the node can report the failure.
    fn dead_letter(&self, _letter: DeadLetter<'_>) {}

    /// Called when a durable actor's handler refuses a message or reminder, or panics, and a retry will follow.
    fn refused(&self, _address: &ActorAddress, _method: &str, _failure: &Failure) {}

    /// Whether an operator has decided to skip this message to a durable actor. If so, the message's handler
    /// does not run, and [`Self::cannot_run`] is called.
    fn is_skipped(&self, _message: &Header) -> bool {
        false
    }

    /// Called when a durable actor has received a message or reminder that does not run: this node's build lacks
    /// the method, the arguments do not fit, or an operator has skipped the message. Returns whether the actor
    /// turns the message into a dead letter. If not, the actor makes no step, and the node either retries the
    /// message or makes the dead letter itself.
    fn cannot_run(&self, _message: &Header, _arguments: &[u8], _failure: &Failure) -> bool {
        false
    }

    /// Called when a call or message to a durable actor cannot run on this node: the method is unknown, the
    /// arguments do not fit, or the actor does not load. If the build of another node may be able to run the
    /// message, this node forwards the message and returns `None`. Otherwise, this function returns the message
    /// and its failure, and the caller must refuse the message.
    fn find_build(self: Arc<Self>, message: Envelope, failure: Failure) -> Option<(Envelope, Failure)> {
        Some((message, failure))
    }

    /// Called when this node's build cannot read a durable actor's state. The stored state does not change,
    /// and the actor waits for a node with a suitable build.
    fn cannot_load(&self, _address: &ActorAddress, _failure: &Failure) {}

    /// Called when a durable actor's state was loaded.
    fn loaded(&self, _address: &ActorAddress) {}

    /// Opens the state of a durable actor whose shard this node leads. Called while its activation loads.
    ///
    /// # Errors
    /// If this node does not lead the actor's shard, cannot read its state, or has no store.
    fn open(self: Arc<Self>, address: &ActorAddress) -> Result<Box<dyn Persistence>, Failure> {
        let detail = format!("{address} is durable, but this node has no store");
        Err(Failure::new(FailureCode::ActivationFailed, detail))
    }
}
