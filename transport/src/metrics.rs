//! Counters for metrics.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use gritmesh_runtime::TrafficClass;
use gritmesh_runtime::admission::Refusal;
use parking_lot::Mutex;

/// The values of all counters. All except `connections` only grow.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransportCounters {
    /// Traffic by class, in the order of [`TrafficClass::ALL`].
    pub traffic: [Traffic; 4],
    /// Connections that this node refused, by the code of the refusal.
    pub refused: BTreeMap<&'static str, u64>,
    /// Connections that peers refused, by the code of the refusal.
    pub refused_by_peer: BTreeMap<&'static str, u64>,
    /// Protocol violations by admitted peers.
    pub malformed: u64,
    /// Envelopes refused because a queue was full.
    pub queue_full: u64,
    /// Current connections to peers.
    pub connections: u64,
    /// Peers admitted since the start.
    pub admitted: u64,
    /// Failed attempts to connect.
    pub dials_failed: u64,
    /// Attempts to connect that were dropped because too many were in progress.
    pub dials_dropped: u64,
    /// Inbound connections that ended before admission: wrong protocol, timeouts, eviction.
    pub inbound_rejected: u64,
}

impl TransportCounters {
    /// The traffic of one class.
    pub const fn of(&self, class: TrafficClass) -> &Traffic {
        &self.traffic[class as usize]
    }
}

/// The number of envelopes of one class, and their bytes including frame headers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Envelopes written to streams.
    pub envelopes_sent: u64,
    /// The bytes of these envelopes.
    pub bytes_sent: u64,
    /// Envelopes received.
    pub envelopes_received: u64,
    /// The bytes of these envelopes.
    pub bytes_received: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Metrics {
    traffic: [AtomicTraffic; 4],
    refused: Mutex<BTreeMap<&'static str, u64>>,
    refused_by_peer: Mutex<BTreeMap<&'static str, u64>>,
    pub(crate) malformed: AtomicU64,
    pub(crate) queue_full: AtomicU64,
    pub(crate) connections: AtomicU64,
    pub(crate) admitted: AtomicU64,
    pub(crate) dials_failed: AtomicU64,
    pub(crate) dials_dropped: AtomicU64,
    pub(crate) inbound_rejected: AtomicU64,
}

#[derive(Debug, Default)]
struct AtomicTraffic {
    envelopes_sent: AtomicU64,
    bytes_sent: AtomicU64,
    envelopes_received: AtomicU64,
    bytes_received: AtomicU64,
}

impl Metrics {
    pub(crate) fn sent(&self, class: TrafficClass, envelopes: usize, bytes: usize) {
        let traffic = &self.traffic[class as usize];
        traffic.envelopes_sent.fetch_add(envelopes as u64, Relaxed);
        traffic.bytes_sent.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn received(&self, class: TrafficClass, envelopes: usize, bytes: usize) {
        let traffic = &self.traffic[class as usize];
        traffic.envelopes_received.fetch_add(envelopes as u64, Relaxed);
        traffic.bytes_received.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn refused(&self, by_us: bool, refusal: &Refusal) {
        let by_code = if by_us { &self.refused } else { &self.refused_by_peer };
        *by_code.lock().entry(refusal.as_str()).or_default() += 1;
    }

    pub(crate) fn read(&self) -> TransportCounters {
        TransportCounters {
            traffic: self.traffic.each_ref().map(|traffic| Traffic {
                envelopes_sent: traffic.envelopes_sent.load(Relaxed),
                bytes_sent: traffic.bytes_sent.load(Relaxed),
                envelopes_received: traffic.envelopes_received.load(Relaxed),
                bytes_received: traffic.bytes_received.load(Relaxed),
            }),
            refused: self.refused.lock().clone(),
            refused_by_peer: self.refused_by_peer.lock().clone(),
            malformed: self.malformed.load(Relaxed),
            queue_full: self.queue_full.load(Relaxed),
            connections: self.connections.load(Relaxed),
            admitted: self.admitted.load(Relaxed),
            dials_failed: self.dials_failed.load(Relaxed),
            dials_dropped: self.dials_dropped.load(Relaxed),
            inbound_rejected: self.inbound_rejected.load(Relaxed),
        }
    }
}

/// Allows one log line in each period, so that unknown peers cannot fill the log. The counters still count
/// every event.
#[derive(Debug, Default)]
pub(crate) struct LogRateLimit {
    opened: Mutex<Option<Instant>>,
}

impl LogRateLimit {
    const PERIOD: Duration = Duration::from_secs(1);

    pub(crate) fn allows_line(&self) -> bool {
        let now = Instant::now();
        let mut opened = self.opened.lock();
        let open = opened.is_none_or(|last| now.duration_since(last) >= Self::PERIOD);
        if open {
            *opened = Some(now);
        }
        open
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_is_allowed_per_period() {
        let limit = LogRateLimit::default();
        assert!(limit.allows_line());
        assert!(!limit.allows_line());
        *limit.opened.lock() = Instant::now().checked_sub(LogRateLimit::PERIOD);
        assert!(limit.allows_line());
    }

    #[test]
    fn refusals_are_counted_by_side_and_code() {
        let metrics = Metrics::default();
        metrics.refused(true, &Refusal::WrongSecret);
        metrics.refused(true, &Refusal::WrongSecret);
        metrics.refused(false, &Refusal::DuplicateIdentity);
        let counters = metrics.read();
        assert_eq!(counters.refused, [("wrong_secret", 2)].into());
        assert_eq!(counters.refused_by_peer, [("duplicate_identity", 1)].into());
    }
}
