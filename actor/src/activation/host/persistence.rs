//! The interface between durable actors and the store of their node.
//!
//! **Problem.** Handlers, state and mailboxes belong to this crate; steps, heads, logs and disks belong to
//! the node. If either side used the types of the other, neither could be tested alone.
//!
//! **Design.** Only bytes cross this interface. An activation that loads asks its [`Host`](crate::Host) to
//! open the actor's [`Persistence`], and owns it until the activation leaves memory. No effect of a turn is
//! visible before its step is committed. Messages and reminders are part of the step. The answer waits until
//! the store calls the turn's [`OnCommit`].
//!
//! **Deliberately absent.** Objects, trees, logs, leases and retries: a [`Persistence`] hides them.

use std::fmt;
use std::sync::Arc;

use gritmesh_runtime::Failure;

use crate::activation::host::collection::Collection;
use crate::activation::host::step::{Draft, Outgoing};
use crate::activation::reminder_info::ReminderInfo;
use crate::call::invocation_source::InvocationSource;

/// Receives the outcome of a commit. On `Ok`, the callback sends the answer that waited for the commit. On
/// `Err`, the failure says whether the step was refused or its outcome is unknown. The store must not hold a
/// lock when it runs the callback, because the callback may answer callers and submit calls to the host.
pub type OnCommit = Box<dyn FnOnce(Result<(), Failure>) + Send>;

/// Whether a call or message was processed before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DedupResult {
    /// The call or message is new, and runs.
    Run,
    /// The call ran before, with this answer. The step of that run may still be uncommitted. So the activation calls
    /// [`Persistence::commit`] without a step to wait for all earlier steps, and then answers.
    CachedReply(Result<Vec<u8>, Failure>),
    /// The message was processed before, and no caller needs the answer.
    Duplicate,
    /// An earlier message of the same sender has not been processed yet. This message does not run now, and
    /// is retried.
    OutOfOrder,
}

/// The stored data of one durable actor after its newest step. That step may still be uncommitted. The
/// activation owns this value.
pub trait Persistence: Send {
    /// The plain fields as MessagePack. These are all fields that are not collections. `None` before the
    /// first step that contains them.
    fn load(&self) -> Option<Arc<[u8]>>;

    /// Opens a collection field. The collection is empty if it was never changed.
    ///
    /// # Errors
    /// If the collection cannot be read.
    fn read(&self, field: &str) -> Result<Box<dyn Collection>, Failure>;

    /// The reminders that are set.
    fn reminders(&self) -> Vec<ReminderInfo>;

    /// A view of the data after the newest step. Later steps do not change the view, and the view makes no steps.
    /// Queries use it while a handler waits. `None` if queries must run after the handler.
    fn snapshot(&self) -> Option<Box<dyn Persistence>> {
        None
    }

    /// The failure that all calls, messages and reminders of a paused method get. `None` if the method is not paused.
    fn why_paused(&self, _method: &str) -> Option<Failure> {
        None
    }

    /// Checks whether a call or message was processed before.
    fn deduplicate(&mut self, origin: &InvocationSource) -> DedupResult;

    /// Checks in advance whether the store would refuse a step that sends these messages, and returns the reason. With
    /// this early check, the activation undoes only the current turn. If [`Self::commit`] refused the step later, all
    /// following turns would be undone, too.
    fn refusal(&mut self, _origin: &InvocationSource, _sends: &[Outgoing]) -> Option<Failure> {
        None
    }

    /// Returns the reason why the current message or reminder cannot become a dead letter now, or `None` if it can. A
    /// message that cannot become a dead letter waits and is retried, so that it is not lost.
    fn why_no_letter(&mut self, _origin: &InvocationSource) -> Option<Failure> {
        None
    }

    /// Makes the next step, and calls `on_commit` when the step is committed or refused, on this or any other
    /// thread. After a failure the store accepts no further step of this activation.
    ///
    /// If `step` is `None`, `on_commit` is called when all steps so far are committed and this node is
    /// confirmed as the leader. This may happen at once, on this thread.
    fn commit(&mut self, step: Option<Draft>, on_commit: OnCommit);
}

impl fmt::Debug for dyn Persistence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Persistence")
    }
}
