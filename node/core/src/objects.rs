//! Large objects: the machine that writes and reads their pieces, and holds those that belong to this node.
//!
//! **Problem.** An object of a gigabyte fits neither into a log entry nor into memory, and every node must be able to
//! read it after any node has failed.
//!
//! **Design.** An object is cut into pieces of 64 KiB. The hash of a piece is its id, and also determines a
//! token: the nodes that hold the shard at this token hold the piece. Pieces never change, so they need no
//! log. One machine is both client and server. [`Exchange`] sends requests to the holders of a piece,
//! which may include this node. [`Holder`] answers them. It collects the pieces that arrive during a write,
//! and stores them with the next write.
//!
//! ```text
//!   uploads, downloads ─► Exchange ── questions ──► peers
//!                            ▲  └── to itself ─┐      │
//!                         answers              ▼      ▼
//!                            └───────────────  Holder ─► disk
//! ```
//!
//! A piece is kept while an upload claims it. [`Catalog`], a durable actor of each tenant, knows which uploads are still
//! needed. It lists the objects, and the pins, refs and attachments that keep them.
//!
//! **Deliberately absent.** The choice of the holders, and work that takes hours: the node offers pieces to
//! new holders and asks the catalogs in separate tasks.

mod cache;
pub(crate) mod catalog;
mod claim_pages;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod client_world;
mod error;
mod holder;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod request_world;
mod rows;
#[cfg(test)]
mod tests;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::channel::oneshot;
use gritmesh_runtime::{Batch, Disk, DiskError, Incarnation, Instant, NodeId};
use gritmesh_store::exchange::{
    self, Answer, Claim, Exchange, Piece, PieceOperation, PieceOutcome, Question,
};

pub(crate) use cache::PieceCache;
pub use catalog::{CATALOG_ID, Catalog, CatalogEntry, CatalogError, CatalogRef, ExpectedRef, RefChange};
pub(crate) use claim_pages::{ClaimPage, claim_page};
pub use error::LargeObjectError;
pub(crate) use rows::{claim_key, claims_after, claims_of, piece_key, read_claim};

use crate::limits::NodeLimits;
use crate::machine::{self, Machine};
use holder::{Done, Holder};

/// An operation's number has the incarnation in its high bits, and a counter in this many low bits.
const OPERATION_BITS: u32 = 40;

/// Events of the machine.
pub(crate) enum Event {
    /// Begin an operation. Its outcome goes to the caller.
    Begin { operation: PieceOperation, caller: oneshot::Sender<PieceOutcome> },
    /// A node, possibly this one, asks to store a piece.
    Store { from: NodeId, number: u64, claim: Claim, bytes: Arc<[u8]> },
    /// A node, possibly this one, offers pieces. The pieces in `unreadable` count as missing here even if this node has
    /// claims for them, because it has no intact copy.
    Offer { from: NodeId, number: u64, claims: Arc<[Claim]>, unreadable: BTreeSet<Piece> },
    /// A node, possibly this one, has answered a request.
    Answered { from: NodeId, number: u64, answer: Answer },
    /// The connection to a peer is lost.
    Lost(NodeId),
    /// Delete claims, and the pieces that have no other claim.
    Release { claims: Vec<Claim>, done: oneshot::Sender<usize> },
    /// The result of a [`Persist`].
    Persisted { number: u64, result: Result<(), DiskError> },
    /// A deadline of the machine has passed.
    Tick,
}

/// A write to the disk. [`Event::Persisted`] reports the result.
pub(crate) struct Persist {
    pub(crate) number: u64,
    pub(crate) batch: Batch,
}

/// The effects of the machine, except for writes to the disk.
pub(crate) enum Effect {
    /// Ask a node, possibly this one.
    Ask { to: NodeId, number: u64, question: Question },
    /// Answer a node, possibly this one.
    Answer { to: NodeId, number: u64, answer: Answer },
    /// Give the outcome of an operation to its caller.
    Finish { caller: oneshot::Sender<PieceOutcome>, outcome: PieceOutcome },
    /// Report how many pieces were deleted.
    Released { done: oneshot::Sender<usize>, pieces: usize },
}

pub(crate) type Effects = machine::Effects<Persist, Effect>;

/// Writes and reads the pieces of large objects, and holds those of this node.
pub(crate) struct Objects {
    exchange: Exchange,
    holder: Holder,
    /// The callers of the running operations.
    callers: BTreeMap<u64, oneshot::Sender<PieceOutcome>>,
    /// The number of the last operation. Its high bits contain the incarnation, so a late answer to an operation from
    /// before a restart never matches a new operation.
    last: u64,
}

impl Objects {
    pub(crate) fn new(incarnation: Incarnation, disk: Arc<dyn Disk>, limits: &NodeLimits) -> Self {
        Self {
            exchange: Exchange::new(limits.exchange),
            holder: Holder::new(disk, limits.objects),
            callers: BTreeMap::new(),
            last: incarnation.0 << OPERATION_BITS,
        }
    }

    fn tell_exchange(&mut self, now: Instant, event: exchange::Event, out: &mut Effects) {
        let mut effects = Vec::new();
        self.exchange.handle(now, event, &mut effects);
        for effect in effects {
            match effect {
                exchange::Effect::Ask { to, number, question } => {
                    out.push(Effect::Ask { to, number, question });
                }
                exchange::Effect::Done { number, outcome } => {
                    let caller = self.callers.remove(&number);
                    out.extend(caller.map(|caller| Effect::Finish { caller, outcome }));
                }
            }
        }
    }

    fn handle_persisted(&mut self, number: u64, result: &Result<(), DiskError>, out: &mut Effects) {
        let done = self.holder.handle_persisted(number, result);
        out.extend(done.into_iter().map(|done| match done {
            Done::Answered { to, number, answer } => Effect::Answer { to, number, answer },
            Done::Released { done, pieces } => Effect::Released { done, pieces },
        }));
    }
}

impl Machine for Objects {
    type Event = Event;
    type Persist = Persist;
    type Effect = Effect;

    fn handle(&mut self, now: Instant, event: Event, out: &mut Effects) {
        match event {
            Event::Begin { operation, caller } => {
                self.last += 1;
                self.callers.insert(self.last, caller);
                let event = exchange::Event::Begin { number: self.last, operation };
                self.tell_exchange(now, event, out);
            }
            Event::Store { from, number, claim, bytes } => {
                let refused = self.holder.store(from, number, claim, bytes);
                out.extend(refused.map(|answer| Effect::Answer { to: from, number, answer }));
            }
            Event::Offer { from, number, claims, unreadable } => {
                let answer = self.holder.offer(now, from, number, (&claims, &unreadable));
                out.extend(answer.map(|answer| Effect::Answer { to: from, number, answer }));
            }
            Event::Answered { from, number, answer } => {
                self.tell_exchange(now, exchange::Event::Answered { from, number, answer }, out);
            }
            Event::Lost(peer) => self.tell_exchange(now, exchange::Event::Lost(peer), out),
            Event::Release { claims, done } => self.holder.release(claims, done),
            Event::Persisted { number, result } => self.handle_persisted(number, &result, out),
            Event::Tick => self.tell_exchange(now, exchange::Event::Tick, out),
        }
    }

    /// Writes the changes that this batch of events has caused.
    fn flush(&mut self, _now: Instant, out: &mut Effects) {
        while let Some(write) = self.holder.next_write() {
            out.persist(write);
        }
    }

    fn next_deadline(&self) -> Option<Instant> {
        self.exchange.next_deadline()
    }

    fn tick() -> Event {
        Event::Tick
    }
}
