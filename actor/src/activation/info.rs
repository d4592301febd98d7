//! The constant data of an activation, and its reports of failed messages to the node.

use std::sync::Arc;

use gritmesh_runtime::{ActorAddress, Failure, FailureCode};

use crate::activation::erased::AnyActivation;
use crate::activation::handler_watch::HandlerWatch;
use crate::activation::host::{DeadLetter, Host};
use crate::activation::panics::catch_panic;
use crate::call::envelope::Envelope;

/// The constant data of an activation.
pub(crate) struct ActivationInfo {
    /// The actor's address, together with its token.
    pub(crate) address: ActorAddress,
    pub(crate) host: Arc<dyn Host>,
}

/// The interface through which a turn uses its activation. It hides the type of the actor's state.
pub(crate) trait TurnOwner: AnyActivation {
    /// The constant data of the activation.
    fn details(&self) -> &ActivationInfo;
}

impl ActivationInfo {
    /// Reports the start of a handler to the node's [`HandlerWatch`], and returns the watch. `None` if the
    /// node has none.
    pub(crate) fn begin_handler(&self, method: &'static str) -> Option<&dyn HandlerWatch> {
        let watch = self.host.handler_watch();
        if let Some(watch) = watch {
            watch.begins(&self.address, method);
        }
        watch
    }

    /// Reports a panic of application code to the node.
    pub(crate) fn panicked(&self, message: &str) {
        self.host.panicked(&self.address, message);
    }

    /// Drops a value of the application, and reports a panic of its destructor.
    pub(crate) fn discard<T>(&self, value: T) {
        if let Err(message) = catch_panic(|| drop(value)) {
            self.panicked(&message);
        }
    }

    /// Refuses a call or message that did not run.
    pub(crate) fn refuse(&self, envelope: Envelope, failure: Failure) {
        let Envelope { header, payload } = &envelope;
        if header.one_way {
            self.dead_letter(&header.method, payload.encode().ok().as_deref(), &failure);
        }
        envelope.refuse(failure);
    }

    /// Handles a call or message to a durable actor that cannot run on this node. Passes it on to a node
    /// whose build can run it, or refuses it if there is none.
    pub(crate) fn refuse_here(&self, envelope: Envelope, failure: Failure) {
        if let Some((envelope, failure)) = Arc::clone(&self.host).find_build(envelope, failure) {
            self.refuse(envelope, failure);
        }
    }

    /// Refuses a call or message whose deadline passed before it ran.
    pub(crate) fn refuse_late(&self, envelope: Envelope) {
        let detail = format!("the deadline passed while {} was busy", self.address);
        self.refuse(envelope, Failure::new(FailureCode::NotDelivered, detail));
    }

    /// Reports to the node that a message has failed.
    pub(crate) fn dead_letter(&self, method: &str, arguments: Option<&[u8]>, failure: &Failure) {
        let address = &self.address;
        self.host.dead_letter(DeadLetter { address, method, arguments, failure });
    }

    /// Reports to the node that a handler refused a message that will be retried.
    pub(crate) fn refused(&self, method: &str, failure: &Failure) {
        self.host.refused(&self.address, method, failure);
    }

    /// The failure of a call that finds the mailbox full.
    pub(crate) fn overloaded(&self, capacity: usize, bytes: u32) -> Failure {
        /// The time after which a refused caller may try again. With fast handlers, a full mailbox is empty
        /// by then. With slow handlers, the caller is refused again, and should wait longer each time.
        const RETRY_AFTER_MS: u32 = 50;
        let address = &self.address;
        let detail =
            format!("the mailbox of {address} is full: it takes {capacity} messages or {bytes} bytes");
        Failure { retry_after_ms: RETRY_AFTER_MS, ..Failure::new(FailureCode::Overloaded, detail) }
    }
}
