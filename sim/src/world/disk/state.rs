//! The state of one computer's disk: its contents, and the batches that have not yet reached it.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use gritmesh_runtime::{Batch, DiskError, DiskSpace, Instant, OnPersisted};

use super::tables::{Flip, Tables};
use crate::options::DiskFaults;

/// A batch that has not yet reached the disk.
pub(super) struct Write {
    pub(super) batch: Arc<Batch>,
    pub(super) flips: Vec<Flip>,
    pub(super) done: OnPersisted,
    pub(super) outcome: Outcome,
}

impl Write {
    pub(super) const fn reaches_the_disk(&self) -> bool {
        matches!(self.outcome, Outcome::Done | Outcome::FailsButDone)
    }
}

/// What happens to a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Done,
    FailsButDone,
    Fails,
    Full,
    Refused,
}

impl Outcome {
    /// The number of the outcome in the trace.
    pub(super) const fn number(self) -> u64 {
        match self {
            Self::Done => 0,
            Self::FailsButDone | Self::Fails => 1,
            Self::Full => 2,
            Self::Refused => 3,
        }
    }

    pub(super) fn result(self) -> Result<(), DiskError> {
        match self {
            Self::Done => Ok(()),
            Self::FailsButDone | Self::Fails => Err(io_error("writing to")),
            Self::Full => Err(DiskError::Full),
            Self::Refused => Err(DiskError::Overloaded),
        }
    }
}

/// The state of one computer's disk.
#[derive(Default)]
pub(crate) struct HostDisk {
    pub(super) tables: Tables,
    pub(super) writes: VecDeque<Write>,
    pub(super) last_due: Instant,
    pub(crate) faults: DiskFaults,
    pub(super) space: Option<DiskSpace>,
    /// Whether a damaged record gives an error of the device, and not a wrong checksum.
    pub(super) has_bad_sectors: bool,
}

impl HostDisk {
    pub(crate) fn with_faults(faults: DiskFaults) -> Self {
        Self { faults, ..Self::default() }
    }

    pub(crate) fn writes_waiting(&self) -> usize {
        self.writes.len()
    }
}

pub(super) fn io_error(operation: &'static str) -> DiskError {
    let source = Arc::new(io::ErrorKind::Other.into());
    DiskError::Io { operation, path: "the simulated disk".into(), source }
}
