//! Checks what a new leader tells its index of reminders and its delivery.

use bytes::Bytes;
use gritmesh_actor::MisfirePolicy;
use gritmesh_runtime::{ActorAddress, Change, Failure, FailureCode, Instant, Rng, ShardId};
use gritmesh_shard::{
    ActorKey, DeliveryEffect, PendingMessage, PendingReminder, ReminderRow, WallClock, keys,
};
use gritmesh_store::ObjectId;
use gritmesh_testkit::{MemoryDisk, pick};

use super::Outputs;
use crate::disk_tables::REMINDER;
use crate::engine::Effects;
use crate::engine::context::Context;
use crate::engine::context::world::{output_deadline, shared_of_one_shard, shared_with};
use crate::engine::recovery::world::slice_goes_on;
use crate::limits::NodeLimits;

/// After the recovery, a removed reminder leaves no trace. Each failed firing is listed with its failure.
pub(crate) fn check_recovered_reminders() {
    use FailureCode::{ActorError, NotDelivered, Overloaded, Panicked, Paused, Unknown};
    let mut shared = shared_of_one_shard(&NodeLimits::default(), &MemoryDisk::read_only());
    let (mut out, now) = (Effects::new(), Instant::ZERO);
    shared.clock = Some(WallClock::new(now, 1_000));
    let context = &mut Context { now, shared: &mut shared, out: &mut out };
    let mut outputs = Outputs::recover(ShardId(0), 0, context);
    for _ in 0..2 {
        outputs.recover_some(context).expect("an empty disk is readable");
    }
    let reminder = PendingReminder { actor: address("1"), name: "alarm".into(), row: reminder_row(0) };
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

/// A new leader reads all reminders, in slices that end after their share of rows or of bytes.
pub(crate) fn check_slices_of_reminders(rng: &mut Rng) {
    const ROWS: usize = 16;
    let (mut limits, disk, size) =
        (NodeLimits::default(), MemoryDisk::read_only(), pick(rng, &[1, 30_000, 60_000]));
    (limits.engine.turn, limits.engine.portion) = (pick(rng, &[9, 40, 100]), pick(rng, &[1, 2, 5]));
    let row = reminder_row(size).encode();
    for number in 0..ROWS {
        let key = keys::reminder(&ActorKey::of(&address(&number.to_string())), "alarm");
        disk.apply(&[Change::put(REMINDER, key, row.as_slice())]);
    }
    let (mut shared, mut out) = (shared_of_one_shard(&limits, &disk), Effects::new());
    shared.clock = Some(WallClock::new(Instant::ZERO, 0));
    let context = &mut Context { now: Instant::ZERO, shared: &mut shared, out: &mut out };
    let mut outputs = Outputs::recover(ShardId(0), 0, context);
    // Each slice reads at least one page. The first and the last page may be empty.
    for _ in 0..ROWS + 2 {
        context.now += limits.engine.turn_every;
        let (before, mut rows) = (outputs.reminders.pending(), 0);
        while slice_goes_on(&mut context.shared.recovery, context.now, rows, rows * size) {
            outputs.recover_some(context).expect("the rows are intact");
            rows = outputs.reminders.pending() - before;
        }
    }
    assert_eq!(
        (outputs.is_read(), outputs.reminders.pending()),
        (true, ROWS),
        "the reminders of a new leader"
    );
}

/// Each attempt carries the number of attempts that the handler has refused, however many copies of them it answers.
pub(crate) fn check_counted_refusals(rng: &mut Rng) {
    let (mut shared, mut out) = (shared_with(&NodeLimits::default()), Effects::new());
    let context = &mut Context { now: Instant::ZERO, shared: &mut shared, out: &mut out };
    let (mut outputs, mut refused) = (Outputs::recover(ShardId(0), 0, context), 0_u32);
    let message = first_message(rng);
    outputs.delivery.handle_committed(context.now, message.clone(), &mut context.shared.deliveries);
    for _ in 0..10 {
        let carried = context.shared.deliveries.drain(..).filter_map(|effect| match effect {
            DeliveryEffect::Send { refusals, .. } => Some(refusals.count),
            _ => None,
        });
        assert_eq!(carried.collect::<Vec<_>>(), [refused], "the refusals that an attempt carries");
        for earlier in (0..refused).filter(|_| rng.chance(0.5)) {
            outputs.handle_delivered(
                &message,
                earlier,
                Err(Failure::new(FailureCode::ActorError, "late")),
                context,
            );
        }
        let code = pick(rng, &[FailureCode::ActorError, FailureCode::NotDelivered]);
        for _ in 0..=rng.below(2) {
            outputs.handle_delivered(&message, refused, Err(Failure::new(code, "no")), context);
        }
        refused += u32::from(code == FailureCode::ActorError);
        context.now = outputs.next_deadline().expect("a failed message is sent again");
        outputs.handle_tick(context);
        outputs.handle_loaded(&message.pair(), vec![message.clone()], context);
    }
}

/// After each event, the engine knows when a message is sent next. New routes may change that time.
pub(crate) fn check_recorded_deadlines(rng: &mut Rng) {
    let limits = NodeLimits::default();
    let (mut shared, mut out) = (shared_with(&limits), Effects::new());
    let context = &mut Context { now: Instant::ZERO, shared: &mut shared, out: &mut out };
    let (mut outputs, message) = (Outputs::recover(ShardId(0), 0, context), first_message(rng));
    outputs.delivery.handle_committed(context.now, message.clone(), &mut context.shared.deliveries);
    outputs.handle_tick(context);
    for _ in 0..30 {
        match rng.below(4) {
            0 => {
                let failure = Failure::new(FailureCode::NotDelivered, "no route");
                outputs.handle_delivered(&message, 0, Err(failure), context);
            }
            1 => {
                let mut unrouted = limits.shard.delivery.route_burst * rng.below(3) as usize;
                outputs.handle_routes(&mut unrouted, context);
            }
            2 => outputs.handle_loaded(&message.pair(), vec![message.clone()], context),
            _ => {
                context.now = outputs.next_deadline().map_or(context.now, |due| due.max(context.now));
                outputs.handle_tick(context);
            }
        }
        assert_eq!(output_deadline(context.shared), outputs.next_deadline(), "the next tick for a message");
    }
}

fn first_message(rng: &mut Rng) -> PendingMessage {
    PendingMessage {
        sender: address("1"),
        receiver: address("2"),
        sequence: 1 + rng.below(3),
        id: [0; 32],
        method: "take".into(),
        arguments: vec![0x90_u8].into(),
    }
}

fn address(key: &str) -> ActorAddress {
    ActorAddress::new("counter", key).expect("the name is valid")
}

fn reminder_row(argument_bytes: usize) -> ReminderRow {
    ReminderRow {
        due_unix_ms: 1,
        every_ms: None,
        misfire: MisfirePolicy::Once,
        set_by: ObjectId::from_bytes([1; 32]),
        method: "ring".into(),
        arguments: Bytes::from(vec![0_u8; argument_bytes]),
    }
}
