//! No actor or observer has reported a violation.
//!
//! The actors of the load check their own data, the order of messages, the effects of rolled-back steps and
//! the deadlines of handlers. They record a violation at once, whether or not their step is committed. The
//! run itself also records violations that it observes from outside the nodes.

use super::found::Found;
use crate::history::{History, Violation};

/// The name of the invariant that this violation breaks.
const fn code(violation: Violation) -> &'static str {
    match violation {
        Violation::Collection => "collections_agree",
        Violation::Order => "delivered_in_order",
        Violation::RolledBack => "undone_is_undone",
        Violation::Deadline => "not_past_deadline",
        Violation::Early => "reminders_kept",
        Violation::ReminderCalls => "calls_run_once",
        Violation::FalseDeath => "nobody_slandered",
        Violation::Leak => "no_leak",
        Violation::Storm => "no_storm",
        Violation::Damage => "no_damage",
        Violation::Refused => "no_refused_step",
        Violation::Forgotten => "answers_kept",
        Violation::Clock => "clocks_steady",
        Violation::Deletion => "deleted_stay_deleted",
        Violation::Restart => "restarts_in_place",
        Violation::Paused => "paused_types_wait",
        Violation::Errand => "errands_done",
        Violation::Object => "objects_kept",
        Violation::Build => "updates_refuse_nothing",
    }
}

pub(crate) fn check(history: &History, found: Found<'_>) {
    for (at, violation, detail) in &history.violations {
        found(code(*violation), *at, detail.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Story, at};
    use super::*;

    #[test]
    fn a_complaint_is_a_finding() {
        let mut story = Story::new();
        story.is_clean(check);
        story.history.violations.push((at(7), Violation::Order, "message 3 after message 1".to_owned()));
        story.is_broken(check, "message 3 after message 1");
    }
}
