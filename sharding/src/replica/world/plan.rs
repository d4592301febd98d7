//! The settings of a simulated run.

use std::time::Duration;

use crate::replica::{ReplicaLimits, ReplicaOptions};

/// The settings of a run.
#[derive(Clone, Debug)]
pub(in crate::replica) struct Plan {
    pub(in crate::replica) options: ReplicaOptions,
    pub(in crate::replica) limits: ReplicaLimits,
    /// Whether the disk reports batches as durable before they are.
    pub(in crate::replica) lying_disk: bool,
    pub(in crate::replica) chaos: bool,
    pub(in crate::replica) proposals: bool,
    /// Whether there are periods without proposals. During such a period, a cut-off or stalled replica misses no
    /// entries, so it can still win an election at the worst moment. Runs with these periods also have fewer faults.
    pub(in crate::replica) idles: bool,
    /// Whether isolated leaders get many commands at once.
    pub(in crate::replica) floods: bool,
    /// Whether nodes report full disks while there are faults.
    pub(in crate::replica) full_disks: bool,
    /// Whether requests wake the replicas, as on a real node. There are none in the periods without proposals.
    pub(in crate::replica) wakes: bool,
    /// Maximum number of commands that are proposed in one burst.
    pub(in crate::replica) burst: u64,
    /// Maximum difference in speed between clocks, in millionths.
    pub(in crate::replica) drift_ppm: i64,
    pub(in crate::replica) loss: f64,
    /// Maximum latency of a link, in addition to that of a local network. Each direction of a link has its
    /// own random latency.
    pub(in crate::replica) latency: Duration,
    /// If set, it replaces `latency` while there are faults.
    pub(in crate::replica) latency_in_chaos: Option<Duration>,
    /// Maximum time that a replica takes to fetch a snapshot.
    pub(in crate::replica) fetch: Duration,
    /// The only node whose disk damages records. If it is set, the run never shrinks the shard to a single
    /// voter, because a shard cannot recover from damage on its only voter.
    pub(in crate::replica) bad_disk: Option<usize>,
}

impl Default for Plan {
    fn default() -> Self {
        let limits = ReplicaLimits { kept_entries: 40, hibernate_after: Duration::MAX, ..Default::default() };
        Self {
            options: ReplicaOptions::default(),
            limits,
            lying_disk: false,
            chaos: true,
            proposals: true,
            idles: false,
            floods: false,
            full_disks: false,
            wakes: false,
            burst: 3,
            drift_ppm: 500,
            loss: 0.01,
            latency: Duration::ZERO,
            latency_in_chaos: None,
            fetch: Duration::from_millis(200),
            bad_disk: None,
        }
    }
}
