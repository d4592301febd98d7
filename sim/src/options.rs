//! The options of a simulated world: the speed and the faults of its tasks, network, disks and clocks.
//!
//! All options are plain data that can be printed and read back, so that a run can show its options. Probabilities
//! range from 0 to 1 and apply each time that a fault could occur.

use std::fmt;
use std::io::Write;

use gritmesh_runtime::Instant;
use serde::{Deserialize, Serialize};

/// Number of trace lines kept by default: enough to see what led to a failure.
const LINES_KEPT: usize = 4096;

/// Faults of tasks and timers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SchedulingFaults {
    /// Whether the executor often asks tasks to yield.
    pub yields: bool,
    /// Probability that a woken task runs late.
    pub late: f64,
    /// Longest delay of a late task, in microseconds.
    pub late_micros_max: u32,
    /// Longest delay of a timer, in microseconds.
    pub timers_late_micros_max: u32,
}

/// Latency and faults of links.
///
/// The last three fields break the promise of [`gritmesh_runtime::Network`] that envelopes of one class arrive in
/// order and without gaps while the connection lasts. Protocols must survive even that.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NetworkFaults {
    /// Least one-way latency of a link, in microseconds. Each link has its own latency, up to `latency_micros_max`.
    pub latency_micros_min: u32,
    /// Greatest one-way latency of a link, in microseconds.
    pub latency_micros_max: u32,
    /// Scale of the jitter between envelopes, in microseconds. In rare cases the jitter is 32 times as large.
    pub jitter_micros: u32,
    /// Probability that a write is lost and retransmitted. All later writes of the connection in the same direction
    /// wait for it.
    pub retransmit: f64,
    /// Probability that an envelope is lost.
    pub vanish: f64,
    /// Probability that an envelope arrives twice.
    pub duplicate: f64,
    /// Probability that later envelopes overtake an envelope.
    pub overtake: f64,
}

impl NetworkFaults {
    /// Whether envelopes may be lost, duplicated or reordered.
    pub const fn breaks_order(&self) -> bool {
        self.vanish > 0.0 || self.duplicate > 0.0 || self.overtake > 0.0
    }
}

impl Default for NetworkFaults {
    fn default() -> Self {
        Self {
            latency_micros_min: 200,
            latency_micros_max: 500,
            jitter_micros: 50,
            retransmit: 0.0,
            vanish: 0.0,
            duplicate: 0.0,
            overtake: 0.0,
        }
    }
}

/// Latency and faults of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskFaults {
    /// Least latency of a synced batch, in microseconds. An unsynced batch takes an eighth of the time.
    pub latency_micros_min: u32,
    /// Greatest latency of an ordinary synced batch, in microseconds.
    pub latency_micros_max: u32,
    /// Probability that a sync is slow.
    pub slow: f64,
    /// Greatest additional latency of a slow sync, in microseconds.
    pub slow_micros_max: u32,
    /// Probability that a batch fails. Half of the failed batches reach the disk anyway.
    pub write_error: f64,
    /// Probability that a read fails.
    pub read_error: f64,
    /// Whether the disk is full: all batches fail, except those that only remove records.
    pub full: bool,
    /// Probability that a bit flips when the value of an object, a piece, a log entry or a field of a replica is
    /// written.
    #[serde(default)]
    pub flipped_bits: f64,
}

impl Default for DiskFaults {
    fn default() -> Self {
        Self {
            latency_micros_min: 200,
            latency_micros_max: 1000,
            slow: 0.0,
            slow_micros_max: 0,
            write_error: 0.0,
            read_error: 0.0,
            full: false,
            flipped_bits: 0.0,
        }
    }
}

/// What the trace keeps in addition to its hash.
pub struct TraceOptions {
    /// Number of lines kept in memory. The trace keeps the last ones.
    pub lines_kept: usize,
    /// The trace keeps no lines after this instant, so that later lines do not displace earlier ones.
    pub keep_until: Instant,
    /// Destination of all lines as text. Writing them costs more than the simulation itself.
    pub sink: Option<Box<dyn Write + Send>>,
}

impl Default for TraceOptions {
    fn default() -> Self {
        Self { lines_kept: LINES_KEPT, keep_until: Instant::MAX, sink: None }
    }
}

impl fmt::Debug for TraceOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TraceOptions").field("lines_kept", &self.lines_kept).finish_non_exhaustive()
    }
}

/// All options of a world. The default is a healthy local network.
#[derive(Debug, Default)]
pub struct WorldOptions {
    /// Faults of tasks and timers.
    pub scheduling: SchedulingFaults,
    /// Latency and faults of links.
    pub network: NetworkFaults,
    /// Latency and faults of the disk of each added node.
    pub disk: DiskFaults,
    /// Greatest drift of a clock in either direction, in millionths.
    pub drift_ppm_max: u32,
    /// Options of the trace.
    pub trace: TraceOptions,
}
