//! Computes the lists and counts of the index again from its entries.

use std::collections::BTreeMap;

use gritmesh_runtime::ActorAddress;
use gritmesh_testkit::{Audit, Checked, require_all};

use super::{EntryState, ReminderIndex};

impl Audit for ReminderIndex {
    fn audit(&self) -> Checked {
        let Self {
            entries,
            letters,
            outside_bytes,
            due,
            ready,
            next_ticket,
            timers,
            firing,
            firing_of,
            retrying,
            shard: _,
            limits: _,
            backoff: _,
            gone: _,
        } = self;
        let (mut dead, mut waiting, mut backing_off, mut retries) = (0_usize, 0_usize, 0_usize, 0_usize);
        let mut tickets = BTreeMap::new();
        let mut firings: BTreeMap<&ActorAddress, usize> = BTreeMap::new();
        for (name, entry) in entries {
            match entry.state {
                EntryState::Waiting { .. } if entry.reminder.is_dead_letter() => dead += 1,
                EntryState::Waiting { .. } => waiting += 1,
                EntryState::Ready { ticket } => {
                    tickets.insert(ticket, name);
                }
                EntryState::BackingOff { .. } => backing_off += 1,
                EntryState::Firing { retry, .. } => {
                    *firings.entry(&name.actor).or_default() += 1;
                    retries += usize::from(retry);
                }
            }
        }
        let in_flight: usize = firings.values().sum();
        let are_due_waiting = due.iter().all(|(at, name)| {
            entries.get(name).is_some_and(|entry| {
                let earliest = entry.reminder.earliest_unix_ms();
                let fits = if entry.reminder.is_from_outside() { *at == earliest } else { *at >= earliest };
                fits && matches!(entry.state, EntryState::Waiting { place } if place == *at)
            })
        });
        let rules = [
            ("the dead letters are counted", *letters == dead),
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
            ("each firing and each backoff has one timer", timers.len() == in_flight + backing_off),
            ("the firings and retries are counted", (*firing, *retrying) == (in_flight, retries)),
            (
                "the firings of each actor are counted",
                firing_of.iter().map(|(of, count)| (of, *count)).eq(firings),
            ),
        ];
        require_all("the index of reminders", &rules)
    }
}
