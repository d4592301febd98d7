//! The interface between all protocols and the driver.

use gritmesh_runtime::Instant;

/// A protocol as a synchronous value: it takes events and the time, and returns effects in order.
///
/// A machine has no clock and no threads, and its only randomness is the generator that it was created with. It
/// writes and sends only by effects. So a run can be repeated exactly.
///
/// A machine may read the node's own store inside [`handle`](Self::handle). The engines and the machine for large
/// objects do so. The store is embedded in the process, and the rows are usually cached. If reads were effects, each
/// read would delay a shard's log until a later event. But a read from the physical disk blocks the whole machine.
/// So a machine reads single rows and short pages, and [divides longer reads into slices](crate::engine).
/// `ARCHITECTURE.md` has the measured duration of a read.
pub(crate) trait Machine: Send {
    /// The input of the machine.
    type Event: Send;
    /// A request to write records to the disk.
    type Persist: Send;
    /// Any other effect.
    type Effect: Send;

    /// Handles one event.
    fn handle(&mut self, now: Instant, event: Self::Event, out: &mut Effects<Self::Persist, Self::Effect>);

    /// Called once after each batch of events, for work that is cheaper once per batch than once per event.
    fn flush(&mut self, _now: Instant, _out: &mut Effects<Self::Persist, Self::Effect>) {}

    /// The time at which the machine needs a tick, unless another event arrives first.
    fn next_deadline(&self) -> Option<Instant>;

    /// The event that reports the passage of time.
    fn tick() -> Self::Event;
}

/// The effects of a machine, in order. Disk writes have a separate list, because the driver starts them before it
/// performs any other effect of the batch.
#[derive(Debug)]
pub(crate) struct Effects<P, E> {
    for_disk: Vec<P>,
    others: Vec<E>,
}

impl<P, E> Effects<P, E> {
    pub(crate) const fn new() -> Self {
        Self { for_disk: Vec::new(), others: Vec::new() }
    }

    pub(crate) fn persist(&mut self, write: P) {
        self.for_disk.push(write);
    }

    pub(crate) fn push(&mut self, effect: impl Into<E>) {
        self.others.push(effect.into());
    }

    pub(crate) fn take_for_disk(&mut self) -> impl Iterator<Item = P> {
        self.for_disk.drain(..)
    }

    pub(crate) fn take_others(&mut self) -> impl Iterator<Item = E> {
        self.others.drain(..)
    }
}

impl<P, E> Extend<E> for Effects<P, E> {
    fn extend<I: IntoIterator<Item = E>>(&mut self, effects: I) {
        self.others.extend(effects);
    }
}
