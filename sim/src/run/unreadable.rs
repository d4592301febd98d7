//! Messages that no build can decode wait in the outboxes of their senders through all faults. In the end, an operator
//! must find each of them in the list of stuck work. The operator skips it, so that it becomes a dead letter.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_core::admin::ActorCommand;
use gritmesh_core::{Node, StuckKind, StuckQuery, disk_tables};
use gritmesh_shard::OutboxRow;
use gritmesh_store::Message;

use super::disks;
use super::phases::Phases;
use super::quiesce::QUIESCE_LIMIT;
use crate::cluster::Sim;
use crate::cluster::describe::causes;
use crate::workload::UNREADABLE;

/// Interval between two rounds of the operator through all nodes.
const LIST_EVERY: Duration = Duration::from_millis(500);

/// Timeout of the request for a list.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of entries of a list: more than the load has senders. Only the first message of each sender is listed.
const LISTED_MAX: usize = 10;

impl Phases<'_> {
    /// Skips the listed unreadable messages until none waits. Records a finding if the number of those that wait stops
    /// falling.
    pub(super) fn skip_unreadable(&mut self) {
        let (mut fewest, mut until) = (usize::MAX, self.sim.now());
        while let left @ 1.. = waiting(self.sim) {
            if left < fewest {
                (fewest, until) = (left, self.sim.now() + QUIESCE_LIMIT);
            } else if self.sim.now() >= until {
                let wrong = format!(
                    "{left} rows of unreadable messages are not listed or cannot be skipped:{}",
                    causes(self.sim)
                );
                self.history.lock().not_served.push((self.sim.now(), wrong));
                return;
            }
            let nodes: Vec<Arc<Node>> = self.sim.running().map(|(_, node)| Arc::clone(node)).collect();
            for node in nodes {
                // The next round repeats a request that has failed.
                let _may_fail = self.sim.block_on(skip_listed(&node));
            }
            self.sim.advance(LIST_EVERY);
        }
    }
}

/// Whether a row of the table Outbox is an unreadable message.
pub(super) fn is_unreadable(row: &[u8]) -> bool {
    OutboxRow::decode(row.to_vec())
        .is_ok_and(|row| Message::view(&row.message).is_ok_and(|message| message.method() == UNREADABLE))
}

/// The number of rows of unreadable messages on all replicas.
fn waiting(sim: &Sim) -> usize {
    let replicas = disks::rows(sim);
    let rows = replicas.iter().filter_map(|replica| replica.tables.get(&disk_tables::OUTBOX)).flatten();
    rows.filter(|(_, row)| is_unreadable(row)).count()
}

/// Skips the unreadable messages that a node lists. Returns `None` at the first failure.
async fn skip_listed(node: &Arc<Node>) -> Option<()> {
    let (kind, method) = (Some(StuckKind::Message), Some(UNREADABLE.to_owned()));
    let query = StuckQuery { kind, method, ..StuckQuery::default() };
    let page = node.stuck_of(node.info().node_id, &query, LISTED_MAX, LIST_TIMEOUT).await.ok()?;
    for message in page.stuck {
        let sender = Some(message.sender?.parse().ok()?);
        let skip = ActorCommand::Skip { sender, sequence: message.sequence? };
        node.administer(&message.actor.parse().ok()?, skip).await.ok()?;
    }
    Some(())
}
