//! Checks that a pair has done all that it can, and will wake up for the rest.

use gritmesh_testkit::{Checked, require_all};

use super::Pair;
use crate::delivery::limits::DeliveryLimits;
use crate::delivery::retry_state::Wait;

pub(in crate::delivery) fn check(pair: &Pair, limits: &DeliveryLimits) -> Checked {
    let window = if pair.probing { 1 } else { limits.window as u64 };
    let may_send =
        pair.wait == Wait::No && pair.next < pair.bodies_end().min(pair.first.saturating_add(window));
    let are_in_order = pair.bodies.iter().zip(pair.first..).all(|(body, at)| body.message.sequence == at);
    let has_timeout = pair.waits_until().or(pair.resend_at).is_some();
    let rules = [
        ("only pending messages are in flight", (pair.first..=pair.end).contains(&pair.next)),
        ("the bodies are those of the first pending messages", are_in_order && pair.bodies_end() <= pair.end),
        ("all messages are sent that may be sent", !may_send),
        ("messages in flight have a timeout", pair.next == pair.first || has_timeout),
        ("the timer is set to the deadline", pair.timer.map(|(due, _)| due) == pair.deadline()),
        ("a needed read is queued", pair.load_ticket.is_some() || pair.needed_rows(limits).is_none()),
        ("the pending messages are counted", pair.counted == pair.pending()),
        ("work is left", !pair.is_idle()),
    ];
    require_all("a pair in memory", &rules)
}

/// The pair's share of each total of the budget.
pub(in crate::delivery) fn share(pair: &Pair) -> [usize; 4] {
    let bytes: usize = pair.bodies.iter().map(|body| body.message.body_bytes()).sum();
    let reserved = pair.loading.map_or(0, |loading| loading.limit);
    [pair.bodies.len(), bytes, reserved, usize::from(pair.loading.is_some())]
}
