//! Computes the lists and counts of the index again from its entries.

use std::collections::BTreeMap;

use gritmesh_testkit::{Audit, Checked, require_all};

use super::{EntryState, FiringSlots, ReminderIndex};

impl Audit for ReminderIndex {
    fn audit(&self) -> Checked {
        let Self {
            entries,
            letters,
            failed,
            outside_bytes,
            due,
            ready,
            next_ticket,
            timers,
            slots,
            shard: _,
            limits: _,
            backoff: _,
            gone: _,
        } = self;
        let (mut dead, mut waiting, mut backing_off) = (Vec::new(), 0_usize, 0_usize);
        let mut tickets = BTreeMap::new();
        let mut firings = FiringSlots::default();
        for (name, entry) in entries {
            match entry.state {
                EntryState::Waiting { .. } if entry.reminder.is_dead_letter() => dead.push(name),
                EntryState::Waiting { .. } => waiting += 1,
                EntryState::Ready { ticket } => {
                    tickets.insert(ticket, name);
                }
                EntryState::BackingOff { .. } => backing_off += 1,
                EntryState::Firing { retry, .. } => firings.take(&name.actor, retry),
            }
        }
        let are_due_waiting = due.iter().all(|(at, name)| {
            entries.get(name).is_some_and(|entry| {
                let earliest = entry.reminder.earliest_unix_ms();
                let fits = if entry.reminder.is_from_outside() { *at == earliest } else { *at >= earliest };
                fits && matches!(entry.state, EntryState::Waiting { place } if place == *at)
            })
        });
        let with_failure = entries.iter().filter(|(_, entry)| entry.failure.is_some()).map(|(name, _)| name);
        let rules = [
            ("exactly the dead letters are listed", letters.iter().eq(dead)),
            ("exactly the reminders with a failure are listed", failed.iter().eq(with_failure)),
            (
                "the size of the messages from outside is counted",
                *outside_bytes
                    == entries.values().map(|it| it.reminder.waiting_outside_bytes()).sum::<usize>(),
            ),
            (
                "exactly the waiting reminders are listed by their times",
                are_due_waiting && due.len() == waiting,
            ),
            (
                "exactly the ready reminders are queued",
                ready.iter().map(|(at, name)| (*at, name)).eq(tickets),
            ),
            ("the next ticket is unused", ready.keys().all(|ticket| ticket < next_ticket)),
            ("each firing and each backoff has one timer", timers.len() == firings.in_use() + backing_off),
            ("exactly the firings in flight hold slots", *slots == firings),
        ];
        require_all("the index of reminders", &rules)
    }
}
