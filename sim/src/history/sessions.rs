//! The history of sessions, which are actors that are deleted again and again. It has the observations of their
//! clients and of the *desk*, an actor that counts the sessions' messages.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::Instant;

/// What clients and the desk saw of all sessions.
#[derive(Clone, Debug, Default)]
pub struct Sessions {
    /// The visits of clients, by number.
    pub visits: Vec<Visit>,
    /// The deletions that were confirmed to their operator.
    pub deletions: Vec<Deletion>,
    /// The final state of the desk. `None` if it did not answer.
    pub desk: Option<DeskState>,
}

/// A client's visit to a session.
#[derive(Clone, Debug)]
pub struct Visit {
    /// The id of the session.
    pub session: String,
    /// The time of the first attempt.
    pub from: Instant,
    /// The time of the answer. Without an answer, the visit may have taken place or not.
    pub by: Option<Instant>,
    /// Whether the visit deletes the session.
    pub is_last: bool,
    /// The numbers of the earlier visits that the session listed in its answer.
    pub earlier: BTreeSet<u64>,
}

/// The deletion of a session by an operator.
#[derive(Clone, Debug)]
pub struct Deletion {
    /// The id of the session.
    pub session: String,
    /// The time of the request.
    pub from: Instant,
    /// The time of the confirmation.
    pub by: Instant,
}

/// How many messages of each visit have reached the desk.
#[derive(Clone, Debug, Default)]
pub struct DeskState {
    /// For each visit, how often the session's first message has arrived. The desk answers this message.
    pub heard: BTreeMap<u64, u32>,
    /// For each visit, how often the session's confirmation of the desk's answer has arrived.
    pub confirmed: BTreeMap<u64, u32>,
}

impl Sessions {
    /// All confirmed deletions: by operators, and by visits that delete their session.
    pub(crate) fn all_deletions(&self) -> impl Iterator<Item = Deletion> {
        let last = self.visits.iter().filter(|visit| visit.is_last);
        let by_visits = last.filter_map(|visit| {
            Some(Deletion { session: visit.session.clone(), from: visit.from, by: visit.by? })
        });
        self.deletions.iter().cloned().chain(by_visits)
    }
}
