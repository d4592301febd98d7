//! An actor's history: how an activation reads its past and makes its next step.
//!
//! **Problem.** The next message should run before the last step is committed. The newest state is then not on
//! disk yet, and the step may still be refused.
//!
//! **Design.** [`Histories`] opens an [`ActorHistory`] for an activation. It loads the newest committed step
//! with its core (the actor's state). Mailboxes, collections and reminders are loaded on first use. A new
//! step builds on the newest one, committed or not; its objects stay in the history's [`ObjectPool`] until
//! they can be read from disk. The step goes to the [`Proposer`] with its callback. If any step is refused,
//! all later ones would build on it, so the history is marked as broken and makes no further steps.
//!
//! ```text
//!   Draft ─► state, core, mailboxes, messages, step ─► pack ─► Command::Step ─► Proposer ─► log
//!                             the history keeps their ids         on_commit ◄── committed, or refused
//! ```
//!
//! While a handler waits, queries read a snapshot of the newest step. A snapshot makes no steps.
//!
//! **Deliberately absent.** Two concurrent histories of one actor. All steps of the previous history must be
//! decided and on disk before the next one opens; the engine delays calls until then.

mod actor;
mod collection;
mod letters;
mod limits;
mod mailbox;
mod pool;
mod proposer;
mod reminder_changes;
mod step_builder;

use std::sync::Arc;

use gritmesh_actor::Persistence;
use gritmesh_runtime::{ActorAddress, Failure, Reads};

use crate::keys::ActorKey;
use actor::ActorHistory;
use pool::ObjectPool;

pub(crate) use actor::{FIELD, STATE};
pub use limits::HistoryLimits;
pub use proposer::{Damage, Proposal, Proposer};

/// Opens the histories of actors.
#[derive(Clone)]
pub struct Histories {
    reads: Arc<dyn Reads>,
    proposer: Arc<dyn Proposer>,
    limits: HistoryLimits,
}

impl Histories {
    /// Creates histories that read from this disk.
    pub fn new(reads: Arc<dyn Reads>, proposer: Arc<dyn Proposer>, limits: HistoryLimits) -> Self {
        Self { reads, proposer, limits }
    }

    /// Opens the history of an actor that this node leads.
    ///
    /// # Errors
    /// If the history cannot be read. Damage has already been reported to the [`Proposer`].
    pub fn open(&self, address: &ActorAddress) -> Result<Box<dyn Persistence>, Failure> {
        let actor = ActorKey::of(address);
        let pool = ObjectPool::new(Arc::clone(&self.reads), Arc::clone(&self.proposer), actor, self.limits);
        let pool = Arc::new(pool);
        match ActorHistory::open(address, Arc::clone(&pool)) {
            Ok(history) => Ok(Box::new(history)),
            Err(error) => Err(pool.failed(error)),
        }
    }
}

impl std::fmt::Debug for Histories {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Histories")
    }
}

#[cfg(test)]
mod tests;
