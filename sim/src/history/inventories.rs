//! What clients saw of the *inventories*: actors of the load whose whole state is in collections.

use std::collections::{BTreeMap, BTreeSet};

/// The calls to inventories, and what the inventories report in the end.
#[derive(Clone, Debug, Default)]
pub struct Inventories {
    /// The number of calls and messages so far. Each has its own number.
    pub calls: u64,
    /// The complaints that the cluster has accepted, each with the id of its inventory. A complaint is a message from
    /// outside.
    pub complaints: BTreeMap<u64, String>,
    /// Whether the faults have ended. Until then, inventories refuse every complaint.
    pub accept_complaints: bool,
    /// The numbers of the calls and messages that have run, as reported by the inventories that got
    /// complaints. `None` if one of these inventories did not report.
    pub receipts: Option<BTreeSet<u64>>,
}
