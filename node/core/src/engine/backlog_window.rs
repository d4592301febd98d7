//! Limits how many messages of a backlog an engine delivers at once.
//!
//! **Problem.** New messages come at the pace of the steps that send them. A backlog has no such pace: when its
//! receivers return, thousands of pairs can send a full window each. These messages share all queues with calls,
//! heartbeats and probes, which then wait for seconds. Shards lose their leaders, and calls fail.
//!
//! **Design.** Delivery keeps no backlog in memory, so every message of a backlog is read from the disk first. The
//! engine counts the messages that it has read and that have no answer yet. While the count is at its limit, the
//! next read waits. So the receivers' answers set the pace, as in a TCP window. A read stops counting after a
//! timeout, so that slow or unreachable receivers cannot block the others.
//!
//! **Deliberately absent.** A limit for messages that were never read from the disk.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use gritmesh_runtime::Instant;
use gritmesh_shard::PairName;

/// The messages that were read from the disk recently and have no answer yet.
#[derive(Debug)]
pub(super) struct BacklogWindow {
    pairs: BTreeMap<PairName, Unanswered>,
    /// The number of messages in `pairs`.
    messages: u64,
    /// No entry of `pairs` expires before this time.
    next_expiry: Instant,
    size: u64,
    timeout: Duration,
}

#[derive(Debug)]
struct Unanswered {
    sequences: Range<u64>,
    expires: Instant,
}

impl BacklogWindow {
    /// A window for `size` messages, each of which counts for at most `timeout`.
    pub(super) const fn new(size: u64, timeout: Duration) -> Self {
        Self { pairs: BTreeMap::new(), messages: 0, next_expiry: Instant::ZERO, size, timeout }
    }

    /// Whether the next read has to wait. A read is never split, so the last read may take the count above `size`.
    pub(super) const fn is_full(&self) -> bool {
        self.messages >= self.size
    }

    /// When a full window may have room again, even if no answer arrives.
    pub(super) const fn next_expiry(&self) -> Instant {
        self.next_expiry
    }

    /// Counts the messages that were just read for a pair. The pair's earlier unanswered messages stay in the count.
    pub(super) fn handle_read(&mut self, now: Instant, pair: &PairName, sequences: Range<u64>) {
        if sequences.is_empty() {
            return;
        }
        let first = self.remove(pair).map_or(sequences.start, |earlier| earlier.start.min(sequences.start));
        self.messages += sequences.end - first;
        let unanswered = Unanswered { sequences: first..sequences.end, expires: now + self.timeout };
        self.next_expiry = self.next_expiry.min(unanswered.expires);
        self.pairs.insert(pair.clone(), unanswered);
    }

    /// Stops counting the messages of a pair up to `sequence`, which the receiver has processed.
    pub(super) fn handle_acknowledged(&mut self, pair: &PairName, sequence: u64) {
        let Some(Unanswered { sequences, .. }) = self.pairs.get_mut(pair) else { return };
        let first = sequence.saturating_add(1).clamp(sequences.start, sequences.end);
        self.messages -= first - sequences.start;
        sequences.start = first;
        if first == sequences.end {
            self.pairs.remove(pair);
        }
    }

    /// Stops counting all messages of a pair whose delivery has failed, because delivery drops them
    /// from memory and waits.
    pub(super) fn handle_failed(&mut self, pair: &PairName) {
        self.remove(pair);
    }

    /// Stops counting the reads whose timeout has passed.
    pub(super) fn expire(&mut self, now: Instant) {
        if now < self.next_expiry {
            return;
        }
        self.pairs.retain(|_, unanswered| unanswered.expires > now);
        self.messages = self.pairs.values().map(|it| it.sequences.end - it.sequences.start).sum();
        self.next_expiry = self.pairs.values().map(|it| it.expires).min().unwrap_or(now + self.timeout);
    }

    fn remove(&mut self, pair: &PairName) -> Option<Range<u64>> {
        let sequences = self.pairs.remove(pair)?.sequences;
        self.messages -= sequences.end - sequences.start;
        Some(sequences)
    }
}
