//! Checks after a batch that the parts of an engine agree, and that its agenda covers their deadlines.

use gritmesh_runtime::Instant;
use gritmesh_testkit::{Audit, Checked, require_all};

use crate::engine::Engine;
use crate::machine::Machine;
use crate::shard::{Shards, audit};

impl Audit for Engine {
    fn audit(&self) -> Checked {
        let Self { quarantine, receivers, shared, shards: _, router: _, last_expired: _, stopped: _ } = self;
        let Some(shards) = running_shards(self) else { return Ok(()) };
        let wakes_at = shared.agenda.next_deadline();
        let is_awaited = |due: Instant| wakes_at.is_some_and(|at| at <= due);
        let receiving = shards.keys().filter(|id| receivers.is_receiving(**id)).count();
        let mut paused =
            [receivers.next_load_deadline(), shared.writer.next_deadline(), shared.recovery.next_deadline()]
                .into_iter()
                .flatten();
        let has_tick = |due: Instant| self.next_deadline().is_some_and(|at| at <= due);
        let rules = [
            ("a tick continues each paused read and write", paused.all(has_tick)),
            ("the deadlines of transfers are on the agenda", receivers.deadlines().all(is_awaited)),
            (
                "the deadlines of damaged replicas are on the agenda",
                quarantine.next_deadline().is_none_or(is_awaited),
            ),
            ("each transfer has a replica", receivers.deadlines().count() == receiving),
            ("no running replica is in quarantine", shards.keys().all(|id| !quarantine.holds(*id))),
            ("the effects of delivery are performed", shared.deliveries.is_empty()),
            ("the effects of reminders are performed", shared.reminders.is_empty()),
        ];
        require_all("the engine", &rules)?;
        shared.writer.audit()?;
        shards.iter().try_for_each(|(id, shard)| {
            audit::check(shard, shared, wakes_at).map_err(|wrong| format!("shard {id}: {wrong}"))
        })
    }

    fn leftover(&self) -> Option<&'static str> {
        let parts = [
            ("reads of pending messages", self.shared.recovery.next_deadline().is_none()),
            ("paused writes of a snapshot", self.receivers.next_load_deadline().is_none()),
        ];
        let own = parts.into_iter().find(|(_, is_done)| !is_done).map(|(what, _)| what);
        own.or_else(|| self.shards.values().find_map(audit::leftover))
    }
}

/// The shards of an engine. `None` if it has stopped or halted, because it then abandons its work.
pub(crate) fn running_shards(engine: &Engine) -> Option<&Shards> {
    (!engine.stopped && !engine.shared.writer.is_halted()).then_some(&engine.shards)
}
