//! Parked calls: those that cannot be delivered or sent yet, for example because their shard has no leader.

use std::fmt;

use gritmesh_runtime::{Instant, NodeId, ShardId};
use gritmesh_sharding::Version;

use crate::engine::routed_call::RoutedCall;
use crate::limits::CallLimits;

/// Why a call is parked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    NoCluster,
    NoLeader(ShardId),
    /// The shard is about to be served, here or on another node.
    Moving(ShardId, Version),
    /// The last steps of the actor are not on the disk yet.
    Unpersisted(ShardId),
    Unreachable(NodeId),
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoCluster => f.write_str("this node had not joined a cluster by the deadline"),
            Self::NoLeader(shard) => write!(f, "no node served shard {shard} by the deadline"),
            Self::Moving(shard, _) => write!(f, "shard {shard} was still moving at the deadline"),
            Self::Unpersisted(shard) => write!(f, "shard {shard} was still writing at the deadline"),
            Self::Unreachable(node) => {
                write!(f, "node {} could not be reached by the deadline", node.short())
            }
        }
    }
}

/// The parked calls, in the order of their arrival.
#[derive(Debug)]
pub(super) struct Parked {
    waiting: Vec<Waiting>,
    /// No parked call has a retry time or a deadline before this time.
    earliest: Instant,
    /// The total size of the arguments of the parked calls.
    bytes: usize,
}

#[derive(Debug)]
struct Waiting {
    call: RoutedCall,
    reason: Reason,
    retry_at: Instant,
}

impl Waiting {
    fn bytes(&self) -> usize {
        self.call.envelope.payload.bytes()
    }

    const fn is_unpersisted(&self) -> bool {
        matches!(self.reason, Reason::Unpersisted(_))
    }
}

impl Parked {
    pub(super) const fn new() -> Self {
        Self { waiting: Vec::new(), earliest: Instant::MAX, bytes: 0 }
    }

    pub(super) const fn len(&self) -> usize {
        self.waiting.len()
    }

    /// The reason why `call` cannot be parked. None if there is room.
    ///
    /// The size of the call itself counts. So the parked calls fit together, and each of them finds its room again
    /// after a retry. A single call always fits, because otherwise a call above the limit could never wait.
    pub(super) fn why_full(&self, call: &RoutedCall, limits: &CallLimits) -> Option<String> {
        if self.waiting.len() >= limits.parked {
            return Some(format!("{} calls already wait for their shard to be served", self.waiting.len()));
        }
        let bytes = self.bytes + call.envelope.payload.bytes();
        let full = !self.waiting.is_empty() && bytes > limits.parked_bytes;
        full.then(|| format!("calls with {} bytes already wait for their shard to be served", self.bytes))
    }

    pub(super) fn insert(&mut self, call: RoutedCall, reason: Reason, retry_at: Instant) {
        self.earliest = self.earliest.min(retry_at).min(call.envelope.header.deadline);
        let waiting = Waiting { call, reason, retry_at };
        self.bytes += waiting.bytes();
        self.waiting.push(waiting);
    }

    pub(super) fn take_all(&mut self) -> Vec<RoutedCall> {
        self.earliest = Instant::MAX;
        self.bytes = 0;
        self.waiting.drain(..).map(|waiting| waiting.call).collect()
    }

    /// Takes the calls that wait until the last steps of their actors are on the disk.
    pub(super) fn take_unpersisted(&mut self) -> Vec<RoutedCall> {
        if self.waiting.is_empty() {
            return Vec::new();
        }
        let unpersisted = self.take(Waiting::is_unpersisted);
        unpersisted.into_iter().map(|waiting| waiting.call).collect()
    }

    /// Takes the calls whose deadline has passed, and those whose backoff is over. The calls that wait for the disk are
    /// taken together. Otherwise an older one would be parked again behind a newer one, and run after it.
    pub(super) fn take_due(&mut self, now: Instant) -> (Vec<(RoutedCall, Reason)>, Vec<RoutedCall>) {
        if now < self.earliest {
            return (Vec::new(), Vec::new());
        }
        let late = self.take(|waiting| waiting.call.envelope.header.deadline <= now);
        let expired = late.into_iter().map(|waiting| (waiting.call, waiting.reason)).collect();
        let retries_disk =
            self.waiting.iter().any(|waiting| waiting.is_unpersisted() && waiting.retry_at <= now);
        let due = self.take(|waiting| waiting.retry_at <= now || (retries_disk && waiting.is_unpersisted()));
        let again = due.into_iter().map(|waiting| waiting.call).collect();
        let wakes = |waiting: &Waiting| waiting.retry_at.min(waiting.call.envelope.header.deadline);
        self.earliest = self.waiting.iter().map(wakes).min().unwrap_or(Instant::MAX);
        (expired, again)
    }

    fn take(&mut self, is_chosen: impl Fn(&Waiting) -> bool) -> Vec<Waiting> {
        let taken: Vec<Waiting> = self.waiting.extract_if(.., |waiting| is_chosen(waiting)).collect();
        self.bytes -= taken.iter().map(Waiting::bytes).sum::<usize>();
        taken
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        (self.earliest < Instant::MAX).then_some(self.earliest)
    }
}
