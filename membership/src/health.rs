//! Detects that this node itself is the cause of failed probes.
//!
//! Foca counts every unanswered probe against the other member. But often the problem is this node: its
//! process was suspended, the machine swaps, or the network cable is unplugged. There are two signs. If this
//! node handles a deadline much too late, its process was suspended. The node then postpones all its deadlines.
//! If its probes of most members fail, its own network has a problem. The node then gives all members more time
//! to answer.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{Instant, NodeId};

/// How long a failed probe of a member is remembered.
const WINDOW: Duration = Duration::from_secs(5);

/// The maximum factor by which a suspected member gets more time before it is declared down. Lifeguard, HashiCorp's
/// extension of SWIM, uses the same value.
const STRETCH_MAX: u32 = 8;

#[derive(Debug, Default)]
pub(crate) struct Health {
    failed: BTreeMap<NodeId, Instant>,
}

impl Health {
    pub(crate) fn handle_failed_probe(&mut self, now: Instant, node: NodeId) {
        self.failed.retain(|_, at| now - *at <= WINDOW);
        self.failed.insert(node, now);
    }

    /// The factor by which a suspected member gets more time before it is declared down. It is greater
    /// than 1 only if the probes of at least two members failed, and these members are the majority of
    /// those that this node has probed recently.
    pub(crate) fn stretch(&self, now: Instant, others: usize, probe_period: Duration) -> u32 {
        let failed = self.failed.values().filter(|at| now - **at <= WINDOW).count();
        let probes = WINDOW.as_nanos() / probe_period.as_nanos().max(1);
        let probed = others.min(usize::try_from(probes).unwrap_or(usize::MAX));
        if failed >= 2 && failed * 2 > probed { STRETCH_MAX.min(failed as u32) } else { 1 }
    }
}

/// The factor by which some timeouts grow with the cluster, because gossip takes longer to reach all members.
/// It is 1 for up to ten members, and 3 for a thousand.
pub(crate) fn growth(members: usize) -> f64 {
    (members.max(1) as f64).log10().max(1.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failed_probes_of_most_members_stretch_times() {
        let period = Duration::from_millis(250);
        let mut health = Health::default();
        let now = Instant::from_nanos(1_000_000_000);
        let mut stretch_after = |node: u8, others| {
            health.handle_failed_probe(now, NodeId([node; 32]));
            health.stretch(now, others, period)
        };
        assert_eq!(stretch_after(1, 1), 1, "the only other member may be dead");
        assert_eq!(stretch_after(1, 4), 1, "two failed probes of one member count once");
        assert_eq!(stretch_after(2, 4), 1, "two of four may be dead");
        assert_eq!(stretch_after(3, 4), 3);
        assert_eq!((4..=20).map(|node| stretch_after(node, 1000)).max(), Some(8));
        assert_eq!(
            health.stretch(now + Duration::from_secs(6), 4, period),
            1,
            "old failures no longer count"
        );
    }

    #[test]
    fn time_grows_slowly() {
        assert_eq!((growth(0), growth(10)), (1.0, 1.0));
        assert!((growth(1000) - 3.0).abs() < 1e-9);
    }
}
