//! Checks that the machine wakes up for each move that it must repeat.

use gritmesh_runtime::Instant;
use gritmesh_testkit::{Checked, require_all};

use super::Review;
use crate::placement::Placement;

pub(in crate::placement) fn check(machine: &Placement, now: Instant) -> Checked {
    let repeat = machine.moves.pending.values().map(|pending| pending.repeat).filter(|due| *due > now).min();
    let is_awaited = |due: Instant| machine.next_deadline().is_some_and(|next| next <= due);
    let rules = [
        ("a requested review has run", machine.moves.review != Review::Now),
        ("a pending move is repeated in time", repeat.is_none_or(is_awaited)),
    ];
    require_all("the moves", &rules)
}
