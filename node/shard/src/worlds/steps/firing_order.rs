//! A shard with one slot for firings. The earliest reminder gets it, but a step cannot jump the queue by much.

use std::collections::BTreeMap;
use std::sync::Arc;

use gritmesh_actor::{InvocationSource, MisfirePolicy, RetriedFiring};
use gritmesh_runtime::{Instant, Rng, ShardId};
use gritmesh_store::ObjectId;
use gritmesh_testkit::pick;

use crate::reminders::scenario::reminder;
use crate::worlds::violation::{Checked, same};
use crate::{
    BackoffLimits, PendingReminder, ReminderEffect, ReminderLimits, ReminderName, Reminders, WallClock,
};

/// A reminder that a step sets counts as at most this late.
const HEAD_START_MS: u64 = 2_000;

pub(super) fn play(rng: &mut Rng) -> Checked {
    let limits = ReminderLimits { firings_per_shard: 1, ..ReminderLimits::PRODUCTION };
    let (now, mut wall, mut out) = (Instant::ZERO, 1_000_000_u64, Vec::new());
    let mut leader =
        Reminders::new(ShardId(0), limits, BackoffLimits::PRODUCTION, Some(WallClock::new(now, wall)));
    // Each waiting reminder has the time by which it is ordered.
    let mut waiting: BTreeMap<ReminderName, (u64, PendingReminder)> = BTreeMap::new();
    let mut firing: Option<Arc<PendingReminder>> = None;
    for number in 1..60 {
        // The last digits keep the times of different events apart.
        let time = (wall / 1_000 + rng.below(11) - 6) * 1_000 + number;
        match rng.below(8) {
            0 => {
                let row = draw(rng, number, time);
                waiting.insert(row.key(), (row.earliest_unix_ms(), row.clone()));
                leader.add_rows(now, [row], &mut out);
            }
            1..4 => {
                let row = draw(rng, number, time - 3_000);
                waiting.insert(row.key(), (place(&row, wall), row.clone()));
                leader.set(now, row, &mut out);
            }
            4 => {
                wall = time;
                leader.handle_time(now, WallClock::new(now, wall), &mut out);
                for (at, row) in waiting.values_mut().filter(|(at, _)| *at > wall) {
                    *at = place(row, wall);
                }
                if let Some(row) = firing.take_if(|row| row.earliest_unix_ms() > wall) {
                    leader.handle_not_due(now, &row.key(), row.row.due_unix_ms, &mut out);
                    waiting.insert(row.key(), (row.earliest_unix_ms(), (*row).clone()));
                }
            }
            _ => firing.take().into_iter().for_each(|row| leader.handle_cancelled(now, &row.key(), &mut out)),
        }
        let first = waiting.values().map(|(at, _)| *at).min().filter(|at| *at <= wall && firing.is_none());
        same("the number of firings", out.len(), usize::from(first.is_some()))?;
        if let Some(ReminderEffect::Fire { reminder, late_by_ms, .. }) = out.pop() {
            same("the place of a firing", waiting.remove(&reminder.key()).map(|(at, _)| at), first)?;
            same("the delay of a firing", late_by_ms, wall.saturating_sub(reminder.row.due_unix_ms))?;
            check_origin(&reminder, rng.chance(0.5), number as u32)?;
            firing = Some(reminder);
        }
    }
    Ok(())
}

/// A reminder, the retry of a firing, or a message from outside.
fn draw(rng: &mut Rng, number: u64, due_unix_ms: u64) -> PendingReminder {
    let (name, set_by) = match rng.below(4) {
        0 => (format!("\0{number:016x}key"), 0),
        1 => (RetriedFiring { reminder: "tick", due_unix_ms, delay_ms: 3_000 }.name(), 7),
        _ => (number.to_string(), 7),
    };
    let mut drawn = reminder(rng.below(3), &name, due_unix_ms);
    drawn.row.misfire = pick(rng, &[MisfirePolicy::Once, MisfirePolicy::CatchUp]);
    drawn.row.set_by = ObjectId::from_bytes([set_by; 32]);
    drawn
}

fn place(row: &PendingReminder, wall: u64) -> u64 {
    row.earliest_unix_ms().max(if row.is_from_outside() { 0 } else { wall - HEAD_START_MS })
}

fn check_origin(fired: &PendingReminder, skip: bool, refusals: u32) -> Checked {
    let (name, due_unix_ms, key) = (Arc::clone(&fired.name), fired.row.due_unix_ms, b"key".as_slice().into());
    let expected = match fired.is_from_outside() {
        true => InvocationSource::Outside { name, key, request: None, refusals, principal: None },
        false => InvocationSource::Reminder { name, due_unix_ms, set_by: [7; 32], skip, refusals },
    };
    same("the origin of a firing", fired.origin(skip, refusals), expected)
}
