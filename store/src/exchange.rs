//! The exchange of pieces of large objects between nodes.
//!
//! **Problem.** A large object does not fit into the log of a shard. Its pieces are spread over the nodes by their
//! hashes. A writer must know when enough nodes have a piece on disk, and a reader must find an intact copy, while nodes
//! and connections fail.
//!
//! **Design.** A piece never changes, so its copies need no consensus. Every operation names the nodes to ask:
//!
//! ```text
//!   write ─► all holders at once ─► done when a majority has the piece on disk
//!   read  ─► the first holder ─► no piece, no answer ─► the next one
//!   offer ─► "I have these" ─► "I want those": how copies reach a node that lacks them
//! ```
//!
//! [`Exchange`] runs the operations of one node as a machine. A node may also ask itself.
//!
//! **Deliberately absent.** The choice of holders, disk access, and the wire encoding of requests and answers. The node
//! provides them.

mod context;
mod event;
mod limits;
mod offer;
mod operation;
mod piece;
mod question;
mod read;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod scenario;
mod write;

use std::collections::{BTreeMap, VecDeque};

use gritmesh_runtime::{Instant, NodeId};

pub use event::{Effect, Event};
pub use limits::ExchangeLimits;
pub use operation::{ExchangeError, PieceOperation, PieceOutcome};
pub use piece::{Claim, ParseUploadIdError, Piece, UploadId};
pub use question::{Answer, Holding, Question};

use context::{Context, Progress};
use offer::Offer;
use read::Read;
use write::Write;

/// Runs the operations of one node.
#[derive(Debug)]
pub struct Exchange {
    limits: ExchangeLimits,
    running: BTreeMap<u64, Running>,
    /// The number of writes among the running operations.
    writes: usize,
    /// Writes that wait because the limit of concurrent writes is reached.
    waiting: VecDeque<(u64, Write)>,
}

#[derive(Debug)]
enum Running {
    Write(Write),
    Read(Read),
    Offer(Offer),
}

impl Exchange {
    /// Creates an exchange that has no operations yet.
    pub const fn new(limits: ExchangeLimits) -> Self {
        Self { limits, running: BTreeMap::new(), writes: 0, waiting: VecDeque::new() }
    }

    /// Handles one event.
    pub fn handle(&mut self, now: Instant, event: Event, out: &mut Vec<Effect>) {
        match event {
            Event::Begin { number, operation } => self.begin(now, number, operation, out),
            Event::Answered { from, number, answer } => {
                self.step(now, number, out, |running, context| running.handle_answer(from, answer, context));
            }
            Event::Lost(peer) => {
                self.step_all(now, out, |running, context| running.handle_lost(peer, context));
            }
            Event::Tick => self.step_all(now, out, Running::handle_tick),
        }
        let is_write = |running: &&Running| matches!(running, Running::Write(_));
        debug_assert_eq!(self.writes, self.running.values().filter(is_write).count(), "the count of writes");
    }

    /// The next deadline of any operation.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.running.values().map(Running::due).min()
    }

    fn begin(&mut self, now: Instant, number: u64, operation: PieceOperation, out: &mut Vec<Effect>) {
        let running = match operation {
            PieceOperation::Write { claim, bytes, to, quorum } => {
                let write = Write::new(Question::Store { claim, bytes }, to, quorum);
                self.waiting.push_back((number, write));
                return self.begin_writes(now, out);
            }
            PieceOperation::Read { piece, from } => Running::Read(Read::new(piece, from)),
            PieceOperation::Offer { claims, to } => Running::Offer(Offer::new(claims, to)),
        };
        self.running.insert(number, running);
        self.step(now, number, out, Running::begin);
    }

    /// Begins waiting writes until the limit of concurrent writes is reached.
    fn begin_writes(&mut self, now: Instant, out: &mut Vec<Effect>) {
        while self.writes < self.limits.writes
            && let Some((number, write)) = self.waiting.pop_front()
        {
            self.writes += 1;
            self.running.insert(number, Running::Write(write));
            let mut context = Context { now, number, limits: &self.limits, out };
            let running = self.running.get_mut(&number).expect("it was just inserted");
            if running.begin(&mut context) == Progress::Ended {
                self.running.remove(&number);
                self.writes -= 1;
            }
        }
    }

    /// Lets an operation handle an event, and removes the operation if it has ended.
    fn step(
        &mut self,
        now: Instant,
        number: u64,
        out: &mut Vec<Effect>,
        handle: impl FnOnce(&mut Running, &mut Context<'_>) -> Progress,
    ) {
        let Some(running) = self.running.get_mut(&number) else { return };
        let mut context = Context { now, number, limits: &self.limits, out };
        if handle(running, &mut context) == Progress::Runs {
            return;
        }
        if let Some(Running::Write(_)) = self.running.remove(&number) {
            self.writes -= 1;
            self.begin_writes(now, out);
        }
    }

    fn step_all(
        &mut self,
        now: Instant,
        out: &mut Vec<Effect>,
        handle: impl Fn(&mut Running, &mut Context<'_>) -> Progress,
    ) {
        for number in self.running.keys().copied().collect::<Vec<_>>() {
            self.step(now, number, out, &handle);
        }
    }
}

impl Running {
    fn begin(&mut self, context: &mut Context<'_>) -> Progress {
        match self {
            Self::Write(write) => write.begin(context),
            Self::Read(read) => read.ask_next(context),
            Self::Offer(offer) => offer.begin(context),
        }
    }

    fn handle_answer(&mut self, from: NodeId, answer: Answer, context: &mut Context<'_>) -> Progress {
        match self {
            Self::Write(write) => write.handle_answer(from, &answer, context),
            Self::Read(read) => read.handle_answer(from, answer, context),
            Self::Offer(offer) => offer.handle_answer(from, answer, context),
        }
    }

    fn handle_lost(&mut self, peer: NodeId, context: &mut Context<'_>) -> Progress {
        match self {
            Self::Write(write) => write.handle_lost(peer, context),
            Self::Read(read) => read.handle_lost(peer, context),
            // As after `Busy`, the offer stops waiting for this node and leaves it out of the outcome.
            Self::Offer(offer) => offer.handle_answer(peer, Answer::Busy, context),
        }
    }

    fn handle_tick(&mut self, context: &mut Context<'_>) -> Progress {
        match self {
            Self::Write(write) => write.handle_tick(context),
            Self::Read(read) => read.handle_tick(context),
            Self::Offer(offer) => offer.handle_tick(context),
        }
    }

    fn due(&self) -> Instant {
        match self {
            Self::Write(write) => write.due(),
            Self::Read(read) => read.due(),
            Self::Offer(offer) => offer.due(),
        }
    }
}

#[cfg(test)]
mod tests;
