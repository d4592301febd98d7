//! Checks that the targets are current, and that the machine wakes up when they become outdated.

use gritmesh_runtime::Instant;
use gritmesh_testkit::{Checked, require_all};

use super::Targets;
use crate::placement::Placement;

pub(in crate::placement) fn check(machine: &Placement, now: Instant) -> Checked {
    let Placement { me, members, targets, .. } = machine;
    let Targets { needs, proposal, replication: _, limits: _ } = targets;
    let is_member = machine.table().is_some() && members.is_alive(me);
    let is_awaited = |due: Instant| now < due && machine.next_deadline().is_some_and(|next| next <= due);
    let grace_ends = proposal.as_ref().and_then(|proposal| members.next_due(proposal.at));
    let rules = [
        ("exactly a member with a table has a proposal", proposal.is_some() == is_member),
        ("the proposal is renewed at the end of a grace period", grace_ends.is_none_or(is_awaited)),
        ("a need is dropped when it expires", !is_member || needs.next_due().is_none_or(is_awaited)),
    ];
    require_all("the targets", &rules)
}
