//! Logs each change of a member in one line, up to a limit.

use std::collections::BTreeSet;
use std::time::Duration;

use gritmesh_membership::ClusterEvent;
use gritmesh_runtime::{Instant, NodeId};

use super::record::{Change, Record};

/// The maximum number of lines about members within [`WINDOW`]. More changes mean a flapping network, or a cluster
/// that starts or fails as a whole. Then a count of the changes is more useful than a line for each.
const LINES_MAX: usize = 16;
const WINDOW: Duration = Duration::from_secs(10);

/// The maximum number of members that are remembered as down. If a member that is not remembered returns, it is
/// logged as a new one.
const DOWN_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Members {
    down: BTreeSet<NodeId>,
    /// When the current period of length [`WINDOW`] began, and how many log lines were written in it.
    window: Option<(Instant, usize)>,
    /// The number of changes that were not logged, because the period already had [`LINES_MAX`] lines.
    suppressed: usize,
}

impl Members {
    pub(super) fn changed(&mut self, now: Instant, event: &ClusterEvent, out: &mut Vec<Record>) {
        self.update(now, out);
        let (info, change) = match event {
            ClusterEvent::NodeUp(info) => {
                (info, if self.down.remove(&info.node_id) { Change::Back } else { Change::Up })
            }
            ClusterEvent::NodeReachable(info) => (info, Change::Reachable),
            ClusterEvent::NodeUnreachable(info) => (info, Change::Unreachable),
            ClusterEvent::NodeDown(info) => {
                if self.down.len() < DOWN_MAX {
                    self.down.insert(info.node_id);
                }
                (info, Change::Down)
            }
            ClusterEvent::NodeLeft(info) => {
                self.down.remove(&info.node_id);
                (info, Change::Left)
            }
            // Each change of a member also arrives as a separate event, so this summary needs no log line.
            ClusterEvent::MembershipChanged { .. } => return,
        };
        let (_, lines) = self.window.get_or_insert((now, 0));
        if *lines >= LINES_MAX {
            self.suppressed += 1;
            return;
        }
        *lines += 1;
        out.push(Record::Member { info: Box::new(info.clone()), change });
    }

    pub(super) fn update(&mut self, now: Instant, out: &mut Vec<Record>) {
        if self.window.is_some_and(|(began, _)| now.saturating_since(began) >= WINDOW) {
            self.window = None;
            match std::mem::take(&mut self.suppressed) {
                0 => {}
                changes => out.push(Record::MembersSuppressed { changes }),
            }
        }
    }
}
