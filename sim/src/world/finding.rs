//! Findings: violations that a run has detected.

use std::fmt;

use gritmesh_runtime::Instant;

use super::node::NodeIndex;

/// The finding code for a panic in a node.
pub const PANIC: &str = "panic";
/// The finding code for tasks of a node that woke each other for a second without waiting for anything.
pub const SPIN: &str = "spin";

/// Something that must never happen, but did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunFinding {
    /// The virtual time of the violation.
    pub at: Instant,
    /// The node, if the finding concerns only one.
    pub node: Option<NodeIndex>,
    /// The kind: [`PANIC`], [`SPIN`] or the name of a broken invariant.
    pub code: &'static str,
    /// What was observed, as text for the report.
    pub detail: String,
}

impl fmt::Display for RunFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ", self.at)?;
        if let Some(node) = self.node {
            write!(f, "{node} ")?;
        }
        write!(f, "{}: {}", self.code, self.detail)
    }
}
