//! The state of all nodes at one moment, as text that can be compared.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

use gritmesh_runtime::Instant;

use crate::world::NodeIndex;

/// The state of all nodes at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterState {
    /// The virtual time at which the state was captured.
    pub at: Instant,
    /// The description of each node: the names of its properties, with their values.
    pub nodes: BTreeMap<NodeIndex, BTreeMap<String, String>>,
}

impl ClusterState {
    /// Describes the differences between this state and a later one, for one node or for all.
    pub fn changes(&self, later: &Self, only: Option<NodeIndex>) -> String {
        let mut text = format!("from {} to {}\n", self.at, later.at);
        let nothing = BTreeMap::new();
        for (node, after) in &later.nodes {
            if only.is_some_and(|only| only != *node) {
                continue;
            }
            text.push_str(&format!("\n{node}\n"));
            let before = self.nodes.get(node).unwrap_or(&nothing);
            let keys: std::collections::BTreeSet<&String> = before.keys().chain(after.keys()).collect();
            for key in keys {
                let (old, new) = (before.get(key), after.get(key));
                if old != new {
                    text.push_str(&format!("  {key}\n"));
                    text.extend(old.map(|old| format!("    - {old}\n")));
                    text.extend(new.map(|new| format!("    + {new}\n")));
                }
            }
        }
        text
    }

    /// The state as text, for one node or for all.
    pub fn text(&self, only: Option<NodeIndex>) -> String {
        let mut text = format!("at {}\n", self.at);
        for (node, lines) in self.nodes.iter().filter(|(node, _)| only.is_none_or(|only| only == **node)) {
            text.push_str(&format!("\n{node}\n"));
            let width = lines.keys().map(String::len).max().unwrap_or(0);
            text.extend(lines.iter().map(|(key, value)| format!("  {key:width$}  {value}\n")));
        }
        text
    }
}

impl fmt::Display for ClusterState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text(None))
    }
}

/// The moments at which to capture the state of all nodes, and the states captured so far.
#[derive(Debug, Default)]
pub(super) struct StateCaptures {
    /// The future moments, earliest first.
    pub(super) due: VecDeque<Instant>,
    pub(super) captured: Vec<ClusterState>,
}
