//! Calls to other nodes that have no answer yet.

use gritmesh_runtime::{Instant, NodeId};

use crate::engine::routed_call::RoutedCall;
use crate::engine::slot::{engine_of, generation_of, index_of, slot};

#[derive(Debug)]
pub(crate) struct Sent {
    pub(crate) call: RoutedCall,
    pub(crate) to: NodeId,
    pub(crate) since: Instant,
}

/// The calls in flight, by slot. A slot number contains the engine, an index into `entries`, and the
/// generation of that entry. An entry gets a new generation for each call, so a duplicate or late answer
/// matches no call. One-way messages have slot 0, which is never reserved.
#[derive(Debug)]
pub(in crate::engine) struct Pending {
    engine: u8,
    entries: Vec<Entry>,
    free: Vec<u32>,
    used: usize,
    /// A lower bound of the deadlines of all calls in flight.
    earliest: Instant,
}

#[derive(Debug)]
struct Entry {
    generation: u32,
    sent: Option<Sent>,
}

impl Pending {
    pub(super) const fn new(engine: u8) -> Self {
        Self { engine, entries: Vec::new(), free: Vec::new(), used: 0, earliest: Instant::MAX }
    }

    pub(in crate::engine) const fn len(&self) -> usize {
        self.used
    }

    /// Reserves a slot, so that the envelope can contain it before the call is stored.
    pub(super) fn reserve(&mut self) -> u64 {
        let index = self.free.pop().unwrap_or_else(|| {
            self.entries.push(Entry { generation: 0, sent: None });
            u32::try_from(self.entries.len() - 1).expect("the number of pending calls is limited")
        });
        let entry = &mut self.entries[index as usize];
        entry.generation = entry.generation.wrapping_add(1).max(1);
        slot(self.engine, entry.generation, index)
    }

    /// Stores a call in its reserved slot.
    pub(super) fn put(&mut self, slot: u64, sent: Sent) {
        self.earliest = self.earliest.min(sent.call.envelope.header.deadline);
        self.used += 1;
        self.entries[index_of(slot)].sent = Some(sent);
    }

    /// Releases a reserved slot that was not used.
    pub(super) fn cancel(&mut self, slot: u64) {
        if slot != 0 {
            self.free.push(index_of(slot) as u32);
        }
    }

    pub(super) fn remove(&mut self, slot: u64) -> Option<Sent> {
        let index = index_of(slot);
        let generation = generation_of(slot);
        let entry = self.entries.get_mut(index)?;
        if entry.generation != generation || engine_of(slot) != self.engine {
            return None;
        }
        let sent = entry.sent.take()?;
        self.free.push(index as u32);
        self.used -= 1;
        Some(sent)
    }

    /// Whether `is_match` holds for any call in flight.
    pub(in crate::engine) fn any(&self, is_match: impl Fn(&Sent) -> bool) -> bool {
        self.entries.iter().filter_map(|entry| entry.sent.as_ref()).any(is_match)
    }

    /// Takes the calls to one peer.
    pub(super) fn remove_peer(&mut self, peer: NodeId) -> impl Iterator<Item = Sent> + use<> {
        self.remove_where(|sent| sent.to == peer).into_iter().map(|(_, sent)| sent)
    }

    pub(super) fn remove_all(&mut self) -> impl Iterator<Item = Sent> + use<> {
        self.remove_where(|_| true).into_iter().map(|(_, sent)| sent)
    }

    /// Takes the calls whose deadline has passed, with their slots.
    ///
    /// The earliest deadline is recomputed only after it has passed, not after each answer. So this function scans all
    /// calls only about once per default timeout.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<(u64, Sent)> {
        if now < self.earliest {
            return Vec::new();
        }
        let late = self.remove_where(|sent| sent.call.envelope.header.deadline <= now);
        let deadlines = self.entries.iter().filter_map(|entry| entry.sent.as_ref());
        let earliest = deadlines.map(|sent| sent.call.envelope.header.deadline).min();
        self.earliest = earliest.unwrap_or(Instant::MAX);
        late
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        (self.earliest < Instant::MAX).then_some(self.earliest)
    }

    fn remove_where(&mut self, matches: impl Fn(&Sent) -> bool) -> Vec<(u64, Sent)> {
        let mut removed = Vec::new();
        for (index, entry) in self.entries.iter_mut().enumerate() {
            if let Some(sent) = entry.sent.take_if(|sent| matches(sent)) {
                self.free.push(index as u32);
                self.used -= 1;
                removed.push((slot(self.engine, entry.generation, index as u32), sent));
            }
        }
        removed
    }
}
