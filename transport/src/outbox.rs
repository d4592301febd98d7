//! The send queue of one traffic class to one peer. It is not the outbox of a durable actor.
//!
//! Senders append to one buffer under a short lock while the link, which is the task of the stream, writes
//! another buffer. So a burst of envelopes becomes one write, and an envelope needs no allocation of its own.
//! A sender wakes the link only if the link sleeps. A running link checks the queue before it sleeps.

use std::task::Waker;

use gritmesh_runtime::frame::{self, Frames, HEADER_BYTES};
use gritmesh_runtime::{SendError, Tag};
use parking_lot::Mutex;

/// Maximum capacity that an empty buffer keeps. A buffer that grew larger during a burst is freed.
const CAPACITY_KEPT: usize = 1024 * 1024;

/// Envelopes in their wire format.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    bytes: Vec<u8>,
    /// The tags of envelopes whose loss must be reported, each with the position of its frame in `bytes`.
    tags: Vec<(Tag, usize)>,
    envelopes: usize,
    /// Number of bytes that the stream has accepted.
    written: usize,
}

impl Batch {
    pub(crate) fn rest(&self) -> &[u8] {
        &self.bytes[self.written..]
    }

    pub(crate) const fn advance(&mut self, written: usize) {
        self.written += written;
    }

    pub(crate) const fn envelopes(&self) -> usize {
        self.envelopes
    }

    pub(crate) const fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the tags of envelopes of which the stream has accepted no byte.
    pub(crate) fn unsent(&self) -> impl Iterator<Item = Tag> {
        let written = self.written;
        self.tags.iter().filter(move |(_, start)| *start >= written).map(|(tag, _)| *tag)
    }

    fn clear(&mut self) {
        if self.bytes.capacity() > CAPACITY_KEPT {
            *self = Self::default();
        }
        self.bytes.clear();
        self.tags.clear();
        self.envelopes = 0;
        self.written = 0;
    }

    /// Removes the envelopes whose tags match, and returns their tags. Call this only before the first byte of
    /// the batch is written.
    fn withdraw(&mut self, chosen: &dyn Fn(Tag) -> bool) -> Vec<Tag> {
        if !self.tags.iter().any(|(tag, _)| chosen(*tag)) {
            return Vec::new();
        }
        let whole = std::mem::take(self);
        let (frames, _) = Frames::split(&whole.bytes).expect("a queue contains whole frames");
        let (mut tags, mut start, mut withdrawn) = (whole.tags.into_iter().peekable(), 0, Vec::new());
        for body in frames {
            let tag = tags.next_if(|(_, at)| *at == start).map_or_else(Tag::default, |(tag, _)| tag);
            start += HEADER_BYTES + body.len();
            match tag != Tag::default() && chosen(tag) {
                true => withdrawn.push(tag),
                false => self.append(tag, body),
            }
        }
        withdrawn
    }

    fn append(&mut self, tag: Tag, body: &[u8]) {
        if tag != Tag::default() {
            self.tags.push((tag, self.bytes.len()));
        }
        frame::append(&mut self.bytes, body);
        self.envelopes += 1;
    }
}

/// Tells a link whether to keep running, to drain its queue, or to stop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LinkCommand {
    /// Transfer envelopes.
    #[default]
    Run,
    /// Write the queue, then only read.
    Drain,
    /// End now.
    Stop,
}

/// What a link does after it has asked [`Outbox::refill`] for envelopes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refill {
    /// The batch has envelopes to write.
    Ready,
    /// Nothing is queued.
    Empty,
    /// The queue is empty, and nothing more will be written.
    Drained,
    /// This node has told the link to end, so it must not write any more.
    Stopped,
}

/// The limits of one queue of envelopes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) bytes: usize,
    pub(crate) envelopes: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    queued: Batch,
    /// The size of the batch that the link is writing. It counts against the limits until the link has
    /// written it.
    in_flight_bytes: usize,
    in_flight_envelopes: usize,
    command: LinkCommand,
    /// Set while the link sleeps.
    parked: Option<Waker>,
    /// Whether the link sleeps because the queue is empty. Then a new envelope wakes it. If the link sleeps
    /// because the stream accepts no more bytes, a new envelope does not wake it.
    idle: bool,
    generation: Generation,
}

/// Counts the ends of connections. An aborted link still completes its poll, perhaps after the next connection has begun.
/// It must then leave the envelopes and the waker of the new link alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Generation(u64);

impl Outbox {
    /// Appends an envelope and wakes the link if it is idle.
    pub(crate) fn push(&self, tag: Tag, body: &[u8], limits: Limits) -> Result<(), SendError> {
        let mut state = self.state.lock();
        let envelopes = state.queued.envelopes + state.in_flight_envelopes;
        let bytes = state.queued.bytes.len() + state.in_flight_bytes;
        let fits = bytes + HEADER_BYTES + body.len() <= limits.bytes && envelopes < limits.envelopes;
        if !fits && envelopes > 0 {
            return Err(SendError::QueueFull);
        }
        state.queued.append(tag, body);
        let parked = if state.idle { state.parked.take() } else { None };
        drop(state);
        if let Some(waker) = parked {
            waker.wake();
        }
        Ok(())
    }

    /// The generation of a link that begins now.
    pub(crate) fn generation(&self) -> Generation {
        self.state.lock().generation
    }

    /// Clears `batch`, which the link has written, and moves the queued envelopes into it. If nothing is queued and a
    /// waker is given, the link counts as sleeping, and the next envelope wakes it.
    pub(crate) fn refill(&self, link: Generation, batch: &mut Batch, park: Option<&Waker>) -> Refill {
        batch.clear();
        let mut state = self.state.lock();
        if link != state.generation {
            return Refill::Stopped;
        }
        state.parked = None;
        state.idle = false;
        std::mem::swap(&mut state.queued, batch);
        (state.in_flight_bytes, state.in_flight_envelopes) = (batch.bytes.len(), batch.envelopes);
        match (state.command, batch.envelopes) {
            (LinkCommand::Stop, _) => Refill::Stopped,
            (LinkCommand::Drain, 0) => Refill::Drained,
            (LinkCommand::Run, 0) => {
                state.parked = park.cloned();
                state.idle = true;
                Refill::Empty
            }
            (LinkCommand::Run | LinkCommand::Drain, _) => Refill::Ready,
        }
    }

    /// Marks a link as sleeping because it cannot write. Only a changed command wakes it. Returns the current
    /// command.
    pub(crate) fn park(&self, link: Generation, waker: &Waker) -> LinkCommand {
        let mut state = self.state.lock();
        if link != state.generation {
            return LinkCommand::Stop;
        }
        state.parked = Some(waker.clone());
        state.idle = false;
        state.command
    }

    /// Changes the link's command.
    pub(crate) fn set_command(&self, command: LinkCommand) {
        let mut state = self.state.lock();
        state.command = command;
        let parked = state.parked.take();
        drop(state);
        if let Some(waker) = parked {
            waker.wake();
        }
    }

    /// Empties the queue after the end of its link, and resets the state. Adds the tags of the queued
    /// envelopes to `unsent`.
    pub(crate) fn drain(&self, unsent: &mut Vec<Tag>) {
        let mut state = self.state.lock();
        unsent.extend(state.queued.unsent());
        *state = State { generation: Generation(state.generation.0 + 1), ..State::default() };
    }

    /// Removes queued envelopes whose tags match, and returns their tags. Envelopes that the link has already
    /// taken stay.
    pub(crate) fn withdraw(&self, chosen: &dyn Fn(Tag) -> bool) -> Vec<Tag> {
        self.state.lock().queued.withdraw(chosen)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.state.lock().queued.envelopes == 0
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use proptest::prelude::*;

    use super::*;

    const LIMITS: Limits = Limits { bytes: 100, envelopes: 4 };

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl std::task::Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_full_queue_refuses_envelopes_and_counts_those_in_flight() {
        let outbox = Outbox::default();
        for _ in 0..4 {
            outbox.push(Tag(1), b"body", LIMITS).unwrap();
        }
        assert_eq!(outbox.push(Tag(1), b"body", LIMITS), Err(SendError::QueueFull));
        let mut batch = Batch::default();
        assert_eq!(outbox.refill(outbox.generation(), &mut batch, None), Refill::Ready);
        assert_eq!(outbox.push(Tag(1), b"body", LIMITS), Err(SendError::QueueFull));
        assert_eq!(outbox.refill(outbox.generation(), &mut batch, None), Refill::Empty);
        assert_eq!(outbox.push(Tag(1), &[0; 90], LIMITS), Ok(()));
        assert_eq!(outbox.push(Tag(1), &[0; 90], LIMITS), Err(SendError::QueueFull));
    }

    #[test]
    fn one_large_envelope_fits_into_an_empty_queue() {
        let outbox = Outbox::default();
        assert_eq!(outbox.push(Tag(1), &[0; 200], LIMITS), Ok(()));
        assert_eq!(outbox.push(Tag(1), b"", LIMITS), Err(SendError::QueueFull));
    }

    #[test]
    fn a_sleeping_link_is_woken_once() {
        let (outbox, wakes) = (Outbox::default(), Arc::new(Wakes::default()));
        let waker = Waker::from(wakes.clone());
        let mut batch = Batch::default();
        let woken = || wakes.0.load(Ordering::Relaxed);
        assert_eq!(outbox.refill(outbox.generation(), &mut batch, None), Refill::Empty);
        outbox.push(Tag(0), b"", LIMITS).unwrap();
        assert_eq!(woken(), 0);
        assert_eq!(outbox.refill(outbox.generation(), &mut batch, Some(&waker)), Refill::Ready);
        assert_eq!(outbox.refill(outbox.generation(), &mut batch, Some(&waker)), Refill::Empty);
        outbox.push(Tag(0), b"", LIMITS).unwrap();
        outbox.push(Tag(0), b"", LIMITS).unwrap();
        assert_eq!(woken(), 1);
    }

    #[test]
    fn a_link_that_outlives_its_connection_leaves_the_next_one_alone() {
        let (outbox, wakes, mut batch) = (Outbox::default(), Arc::new(Wakes::default()), Batch::default());
        let old = outbox.generation();
        outbox.drain(&mut Vec::new());
        let (new, waker) = (outbox.generation(), Waker::from(Arc::clone(&wakes)));
        assert_eq!(outbox.refill(new, &mut batch, Some(&waker)), Refill::Empty);
        assert_eq!(outbox.refill(old, &mut batch, Some(Waker::noop())), Refill::Stopped);
        assert_eq!(outbox.park(old, Waker::noop()), LinkCommand::Stop);
        outbox.push(Tag(1), b"a", LIMITS).unwrap();
        assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
        assert_eq!(outbox.refill(old, &mut batch, None), Refill::Stopped);
        assert_eq!(outbox.refill(new, &mut batch, None), Refill::Ready);
    }

    #[test]
    fn a_draining_link_empties_its_queue_and_a_stopped_one_does_not() {
        let outbox = Outbox::default();
        let mut batch = Batch::default();
        outbox.push(Tag(1), b"a", LIMITS).unwrap();
        outbox.set_command(LinkCommand::Drain);
        assert_eq!(outbox.refill(outbox.generation(), &mut batch, None), Refill::Ready);
        assert_eq!(outbox.refill(outbox.generation(), &mut batch, None), Refill::Drained);
        outbox.push(Tag(2), b"b", LIMITS).unwrap();
        outbox.set_command(LinkCommand::Stop);
        assert_eq!(outbox.refill(outbox.generation(), &mut batch, None), Refill::Stopped);
        assert_eq!(batch.unsent().collect::<Vec<_>>(), [Tag(2)]);
    }

    #[test]
    fn only_queued_envelopes_can_be_withdrawn() {
        let outbox = Outbox::default();
        outbox.push(Tag(1), b"a", LIMITS).unwrap();
        let mut batch = Batch::default();
        assert_eq!(outbox.refill(outbox.generation(), &mut batch, None), Refill::Ready);
        for (tag, body) in [(2, &b"bb"[..]), (0, b"c"), (3, b"dd")] {
            outbox.push(Tag(tag), body, LIMITS).unwrap();
        }
        assert_eq!(outbox.withdraw(&|tag| tag.0 <= 2), [Tag(2)]);
        assert_eq!(outbox.withdraw(&|tag| tag.0 <= 2), []);
        assert_eq!(outbox.refill(outbox.generation(), &mut batch, None), Refill::Ready);
        let (frames, _) = Frames::split(batch.rest()).unwrap();
        assert_eq!(frames.collect::<Vec<_>>(), [b"c".as_slice(), b"dd"]);
        assert_eq!((batch.unsent().collect::<Vec<_>>(), batch.envelopes()), (vec![Tag(3)], 2));
    }

    proptest! {
        /// An envelope is reported as unsent if and only if the stream has accepted none of its bytes. This holds
        /// for any number of accepted bytes.
        #[test]
        fn unsent_is_exact(
            sizes in prop::collection::vec(0_usize..50, 1..20),
            taken in any::<prop::sample::Index>(),
        ) {
            let limits = Limits { bytes: usize::MAX, envelopes: usize::MAX };
            let outbox = Outbox::default();
            for (number, size) in sizes.iter().enumerate() {
                outbox.push(Tag(number as u64 + 1), &vec![0; *size], limits).unwrap();
            }
            let mut batch = Batch::default();
            outbox.refill(outbox.generation(), &mut batch, None);
            let written = taken.index(batch.len() + 1);
            let (whole, _) = Frames::split(&batch.rest()[..written]).unwrap();
            let arrived = whole.count();
            batch.advance(written);
            let unsent: Vec<Tag> = batch.unsent().collect();
            let starts = sizes.iter().scan(0, |at, size| {
                let start = *at;
                *at += size + HEADER_BYTES;
                Some(start)
            });
            let expected: Vec<Tag> = starts
                .enumerate()
                .filter(|(_, start)| *start >= written)
                .map(|(number, _)| Tag(number as u64 + 1))
                .collect();
            prop_assert!(unsent.len() + arrived <= sizes.len());
            prop_assert_eq!(unsent, expected);
        }
    }
}
