//! The memory budget of one shard's outbox.

use super::limits::DeliveryLimits;

#[derive(Debug)]
pub(super) struct Budget {
    pub(super) limits: DeliveryLimits,
    bodies: usize,
    bytes: usize,
    /// Number of message bodies that the running reads from disk may return.
    reserved: usize,
    loads: usize,
}

impl Budget {
    pub(super) const fn new(limits: DeliveryLimits) -> Self {
        Self { limits, bodies: 0, bytes: 0, reserved: 0, loads: 0 }
    }

    /// Whether there is room for one more message body.
    pub(super) const fn has_room(&self) -> bool {
        self.bodies + self.reserved < self.limits.bodies_per_shard
            && self.bytes < self.limits.body_bytes_per_shard
    }

    pub(super) const fn take(&mut self, bytes: usize) {
        self.bodies += 1;
        self.bytes += bytes;
    }

    pub(super) const fn give_back(&mut self, bytes: usize) {
        self.bodies -= 1;
        self.bytes -= bytes;
    }

    /// Reserves room to read up to `wanted` message bodies from disk. Returns the granted number, or `None`
    /// if the read has to wait.
    pub(super) fn reserve(&mut self, wanted: usize) -> Option<usize> {
        if !self.has_room() || self.loads >= self.limits.loads_per_shard {
            return None;
        }
        let granted = wanted.min(self.limits.bodies_per_shard - self.bodies - self.reserved);
        self.reserved += granted;
        self.loads += 1;
        Some(granted)
    }

    /// Releases the room that was reserved for a read.
    pub(super) const fn release(&mut self, granted: usize) {
        self.reserved -= granted;
        self.loads -= 1;
    }

    pub(super) const fn bodies(&self) -> usize {
        self.bodies
    }

    /// The bodies in memory, their bytes, the reserved bodies, and the running reads.
    #[cfg(any(test, feature = "worlds"))]
    pub(super) const fn totals(&self) -> [usize; 4] {
        [self.bodies, self.bytes, self.reserved, self.loads]
    }
}
