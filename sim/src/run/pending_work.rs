//! Checks that pending work completes after the faults have ended: every message arrives, and every reminder
//! fires.
//!
//! The check looks for a leader that has forgotten some of its pending work. It must run before the phases that restart
//! nodes and move shards: a new leader reads the pending work from its disk and completes it, which would hide the bug.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use gritmesh_core::disk_tables;
use gritmesh_runtime::Table;

use super::disks;
use super::phases::Phases;
use super::quiesce::QUIESCE_LIMIT;
use super::unreadable::is_unreadable;
use crate::check::outside_messages_kept::complaint_in;
use crate::cluster::describe::causes;
use crate::history::ReplicaRows;

/// Interval between checks of the disks.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// The time limit grows by this much for each pending message or reminder. Receivers refuse some messages on purpose,
/// and all later messages of the pair wait for the backoff. Over slow links and with small limits, only two messages of
/// a long backlog arrive each second.
const TIME_PER_ROW: Duration = Duration::from_millis(500);

/// A row of pending work: its shard, table, key and value.
type Row = (u32, Table, Vec<u8>, Vec<u8>);

impl Phases<'_> {
    /// Waits until every message and reminder that is pending now has completed, or has at least changed.
    pub(super) fn finish_pending_work(&mut self) {
        // A reminder that was set by a clock one day ahead is due a day later, so reminders are not checked
        // if clocks jump.
        let tables: &[Table] = match self.history.lock().clocks_jump {
            true => &[disk_tables::OUTBOX],
            false => &[disk_tables::OUTBOX, disk_tables::REMINDER],
        };
        let mut left = under_way(&disks::rows(self.sim), tables);
        let limit = QUIESCE_LIMIT + TIME_PER_ROW * left.len() as u32;
        let until = self.sim.now() + limit;
        while let Some((shard, table, key, _)) = left.first() {
            if self.sim.now() >= until {
                let (count, table, key) = (left.len(), table.as_str(), key.escape_ascii());
                let wrong = format!(
                    "{count} rows have not changed for {limit:?} without faults, first of shard {shard}, table \
                     {table}, key {key}:{}",
                    causes(self.sim)
                );
                self.history.lock().not_served.push((self.sim.now(), wrong));
                return;
            }
            self.sim.advance(CHECK_EVERY);
            let now = under_way(&disks::rows(self.sim), tables);
            left.retain(|row| now.contains(row));
        }
    }
}

fn under_way(replicas: &[ReplicaRows], tables: &[Table]) -> BTreeSet<Row> {
    let of_table = |replica: &ReplicaRows, table: Table| -> Vec<Row> {
        let rows = replica.tables.get(&table).into_iter().flat_map(BTreeMap::iter);
        // Complaints do not count as pending work. They are messages that inventories refuse on purpose. A refused
        // complaint stays as a dead letter, or waits until its shard has room for another dead letter.
        let rows = rows.filter(|(_, row)| table != disk_tables::REMINDER || complaint_in(row).is_none());
        // Unreadable messages wait until an operator skips them at the end of the run.
        let rows = rows.filter(|(_, row)| table != disk_tables::OUTBOX || !is_unreadable(row));
        rows.map(|(key, value)| (replica.shard, table, key.to_vec(), value.to_vec())).collect()
    };
    replicas.iter().flat_map(|replica| tables.iter().flat_map(|table| of_table(replica, *table))).collect()
}
