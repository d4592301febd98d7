//! Counts the firings in flight, so that neither retries nor one slow actor can take all slots of a shard.

use std::collections::BTreeMap;

use gritmesh_runtime::ActorAddress;

use crate::reminders::limits::ReminderLimits;

/// The slots for firings that are in use.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct FiringSlots {
    firing: usize,
    /// The number of firings of each actor that has any.
    firing_of: BTreeMap<ActorAddress, usize>,
    /// The number of firings that are retries.
    retrying: usize,
}

impl FiringSlots {
    pub(super) fn take(&mut self, actor: &ActorAddress, retry: bool) {
        self.firing += 1;
        *self.firing_of.entry(actor.clone()).or_default() += 1;
        self.retrying += usize::from(retry);
    }

    pub(super) fn release(&mut self, actor: &ActorAddress, retry: bool) {
        self.firing -= 1;
        self.retrying -= usize::from(retry);
        let own = self.firing_of.get_mut(actor).expect("a firing is counted for its actor");
        *own -= 1;
        if *own == 0 {
            self.firing_of.remove(actor);
        }
    }

    pub(super) const fn in_use(&self) -> usize {
        self.firing
    }

    pub(super) const fn has_room(&self, limits: &ReminderLimits) -> bool {
        self.firing < limits.firings_per_shard
    }

    pub(super) const fn has_room_for_retry(&self, limits: &ReminderLimits) -> bool {
        self.retrying < limits.retries_per_shard
    }

    /// Whether the actor has its full share of firings in flight.
    pub(super) fn is_busy(&self, actor: &ActorAddress, limits: &ReminderLimits) -> bool {
        self.firing_of.get(actor).is_some_and(|own| *own >= limits.firings_per_actor)
    }
}
