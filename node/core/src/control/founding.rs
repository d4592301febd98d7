//! Founds a cluster: the founding node creates its shards. If the node crashes before all shards exist, it
//! creates the others after its restart.

use gritmesh_runtime::Instant;
use gritmesh_sharding as sharding;
use gritmesh_sharding::ShardTable;

use super::{Control, Effect, Effects, Persist, Persisting};
use crate::records;

impl Control {
    /// The shard table of a new cluster. It contains the token ranges, and no leaders, because no shard has a
    /// log yet.
    pub(super) fn initial_table(&self) -> ShardTable {
        ShardTable::initial(self.shards).expect("the number of shards was checked at start")
    }

    /// Makes the engines create the shards that do not exist yet.
    pub(super) fn found(&mut self, now: Instant, out: &mut Effects) {
        let table = self.stored_table.take().unwrap_or_else(|| self.initial_table());
        self.founding = self.engines;
        // Publish the routes before the engines create the shards, because a leader must know its shard's token range.
        self.tell_placement(now, sharding::Event::Table(table.clone()));
        self.exchange_effects(now, out);
        out.push(Effect::Found(table.shards().to_vec()));
    }

    /// Passes the stored shard table to placement, which uses it until newer information arrives.
    pub(super) fn restore_table(&mut self, now: Instant) {
        if let Some(table) = self.stored_table.take() {
            self.tell_placement(now, sharding::Event::Table(table));
        }
    }

    /// Counts an engine that has created all of its shards. After the last engine, records on disk that the
    /// founding is complete.
    pub(super) fn handle_founded(&mut self, out: &mut Effects) {
        self.founding = self.founding.saturating_sub(1);
        if self.founding == 0 {
            let changes = vec![records::founding(false)];
            out.persist(Persist { what: Persisting::Table, changes });
        }
    }
}
