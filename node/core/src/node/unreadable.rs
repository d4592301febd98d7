//! Durable actors that refuse all calls, because no available build can read their state.
//!
//! The list is for operators. An actor is on it from the first failure until it is loaded again. It is kept
//! in memory only: if the node restarts or another node takes over, the next call to the actor adds it again.

use std::collections::BTreeMap;

use gritmesh_runtime::{ActorAddress, Failure};

/// The maximum number of actors in the list. At the limit, a new entry replaces the oldest entry. If the
/// replaced actor is called again, it returns to the list.
const LISTED_MAX: usize = 1000;

/// The failure of an actor that cannot be loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Unreadable {
    /// The time of the first failure.
    pub(super) since_unix_ms: u64,
    /// The failure of the last attempt to load the actor.
    pub(super) failure: Failure,
}

/// The actors that this node could not load.
#[derive(Debug, Default)]
pub(super) struct UnreadableActors(BTreeMap<ActorAddress, Unreadable>);

impl UnreadableActors {
    /// Adds an actor that could not be loaded, or updates its failure.
    pub(super) fn add(&mut self, now_unix_ms: u64, actor: &ActorAddress, failure: Failure) {
        if let Some(known) = self.0.get_mut(actor) {
            known.failure = failure;
            return;
        }
        if self.0.len() >= LISTED_MAX {
            let first = self.0.iter().min_by_key(|(_, known)| known.since_unix_ms);
            let first = first.map(|(actor, _)| actor.clone());
            first.and_then(|actor| self.0.remove(&actor));
        }
        self.0.insert(actor.clone(), Unreadable { since_unix_ms: now_unix_ms, failure });
    }

    /// Removes an actor, because it was loaded.
    pub(super) fn remove(&mut self, actor: &ActorAddress) {
        self.0.remove(actor);
    }

    /// All actors in the list.
    pub(super) fn list(&self) -> Vec<(ActorAddress, Unreadable)> {
        self.0.iter().map(|(actor, unreadable)| (actor.clone(), unreadable.clone())).collect()
    }
}
