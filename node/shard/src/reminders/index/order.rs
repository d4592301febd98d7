//! Keeps reminders for times far in the past from starving the others.
//!
//! The waiting reminder with the earliest time fires first. A reminder that catches up with years would always
//! be that one. So a reminder that a step sets waits as if it were only slightly late.

use super::{EntryState, ReminderIndex};
use crate::reminders::reminder::ReminderName;

/// A reminder that a step sets goes ahead only of reminders that are late by less than this. Without a head
/// start, a reminder with a short period would never catch up on a busy shard.
const HEAD_START_MAX_MS: u64 = 2_000;

impl ReminderIndex {
    /// Limits the head start of a waiting reminder. Messages from outside keep their order.
    pub(in crate::reminders) fn limit_head_start(&mut self, name: &ReminderName, unix_ms: u64) {
        let entry = self.entry(name);
        if !matches!(entry.state, EntryState::Waiting { .. }) || entry.reminder.is_from_outside() {
            return;
        }
        let place = entry.reminder.earliest_unix_ms().max(unix_ms.saturating_sub(HEAD_START_MAX_MS));
        self.leave_list(name);
        self.entry(name).state = EntryState::Waiting { place };
        self.due.insert((place, name.clone()));
    }

    /// Handles a new report of the wall clock. If the clock was set back, the place of a reminder that is due
    /// may now be in the future. The reminder must not wait for that time.
    pub(in crate::reminders) fn handle_clock_change(&mut self, old_unix_ms: u64, unix_ms: u64) {
        // The start of a range needs a name. Any name will do, because only later places matter.
        let Some((_, any)) = self.due.first() else { return };
        let ahead = self.due.range((unix_ms, any.clone())..).take_while(|(place, _)| *place <= old_unix_ms);
        let names: Vec<ReminderName> = ahead.map(|(_, name)| name.clone()).collect();
        for name in &names {
            self.limit_head_start(name, unix_ms);
        }
    }
}
