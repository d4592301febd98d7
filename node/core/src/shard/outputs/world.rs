//! Checks what a new leader tells its index of reminders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use gritmesh_actor::MisfirePolicy;
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, Instant, ShardId};
use gritmesh_shard::{PendingReminder, ReminderRow, WallClock};
use gritmesh_sharding::{Hosting, Routing, ShardTable};
use gritmesh_store::ObjectId;

use super::Outputs;
use crate::engine::context::Context;
use crate::engine::context::world::shared_with;
use crate::engine::{Effects, Routes};
use crate::limits::NodeLimits;

/// After the recovery, a removed reminder leaves no trace. Each failed firing is listed with its failure.
pub(crate) fn check_recovered_reminders() {
    use FailureCode::{ActorError, NotDelivered, Overloaded, Panicked, Paused, Unknown};
    let (mut shared, mut out, now) = (shared_with(&NodeLimits::default()), Effects::new(), Instant::ZERO);
    let table = ShardTable::initial(1).expect("one shard is a valid table");
    let routing = Routing::new(&table, Arc::new(Hosting::new([])));
    shared.routes =
        Some(Arc::new(Routes { routing, table, cut_off: BTreeSet::new(), detours: BTreeMap::new() }));
    shared.clock = Some(WallClock::new(now, 1_000));
    let context = &mut Context { now, shared: &mut shared, out: &mut out };
    let mut outputs = Outputs::recover(ShardId(0), 0, context);
    for _ in 0..2 {
        outputs.recover_some(context).expect("an empty disk is readable");
    }
    let row = ReminderRow {
        due_unix_ms: 1,
        every_ms: None,
        misfire: MisfirePolicy::Once,
        set_by: ObjectId::from_bytes([1; 32]),
        method: "ring".into(),
        arguments: Bytes::new(),
    };
    let actor = ActorAddress::new("counter", "1").expect("the name is valid");
    let reminder = PendingReminder { actor, name: "alarm".into(), row };
    for code in [NotDelivered, Unknown, Overloaded, Panicked, ActorError, Paused] {
        // An index that remembers the removal ignores the row.
        outputs.reminders.handle_cancelled(now, &reminder.key(), &mut context.shared.reminders);
        outputs.reminders.add_rows(now, [reminder.clone()], &mut context.shared.reminders);
        assert_eq!(outputs.reminders.pending(), 1, "a removal is remembered after the recovery");
        outputs.handle_fired(&reminder, Err(Failure::new(code, "no")), context);
        let listed: Vec<FailureCode> = outputs.refused().1.map(|it| it.failure.code).collect();
        assert_eq!(listed, [code], "the failures of stuck reminders");
    }
}
