//! Checks after a batch that the writer has started every write for which something waits.

use gritmesh_testkit::{Audit, Checked, require_all};

use super::{Durable, Pending, Writer};

impl Audit for Writer {
    fn audit(&self) -> Checked {
        let Pending { batch, urgent, durable, deleted: _, without_packs: _ } = &self.next;
        let Durable { numbers, installed, promises: _, applied: _, founded: _ } = durable;
        let is_awaited =
            batch.sync || *urgent || self.founding || !numbers.is_empty() || !installed.is_empty();
        let has_deadline = batch.changes.is_empty() || self.next_deadline().is_some();
        let is_synced = self.writing.as_ref().is_none_or(|it| it.batch.sync || !needs_sync(&it.pending));
        let rules = [
            ("a needed batch waits only for the disk", self.is_writing() || !is_awaited),
            ("proposals wait only for the disk", self.is_writing() || self.proposing.is_empty()),
            ("delayed records have a deadline", self.is_writing() || has_deadline),
            ("deletions and promises are synced", is_synced && (batch.sync || !needs_sync(&self.next))),
        ];
        require_all("the writer", &rules)
    }
}

fn needs_sync(pending: &Pending) -> bool {
    !pending.deleted.is_empty() || !pending.without_packs.is_empty() || !pending.durable.promises.is_empty()
}
