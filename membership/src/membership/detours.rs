//! Detours: the paths to members that answer other nodes, but not this one.
//!
//! **Problem.** The link between two nodes may be cut while both reach a third node. Then neither of them is
//! declared down, because the third node forwards their answers to probes. But all other messages between the
//! two are lost.
//!
//! **Design.** This node probes every member. If only forwarded answers arrive from a member for some time,
//! this node uses a detour through the members that forwarded the answers (the relays). A member that is
//! only slow also answers directly within that time, because a connected stream loses no messages. The next
//! direct answer to a probe ends the detour. Other messages from the member do not end it, because the link
//! may be cut in one direction only.
//!
//! A detour passes through one relay only. If no other node can relay to a member, the member counts as down.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{Instant, NodeId};

use super::alarm::Alarm;
use super::context::Context;

/// How long this node waits for a direct answer after a forwarded one, in probe periods.
const PATIENCE_PERIODS: u32 = 3;

/// Maximum number of relays that are stored for each member. The latest ones are kept.
const RELAYS_MAX: usize = 3;

/// Whether each member answers this node directly, and the relays: the members that forward its answers.
#[derive(Debug)]
pub(super) struct Detours {
    probe_period: Duration,
    members: BTreeMap<NodeId, Reach>,
    /// The version of the view that was last checked for removed members.
    version: u64,
}

#[derive(Debug, Default)]
struct Reach {
    /// When the member last answered directly.
    answered: Instant,
    /// The arrival time of the first forwarded answer since the last direct answer.
    missed: Option<Instant>,
    is_detour: bool,
    relays: Vec<NodeId>,
}

impl Detours {
    pub(super) const fn new(probe_period: Duration) -> Self {
        Self { probe_period, members: BTreeMap::new(), version: 0 }
    }

    fn patience(&self) -> Duration {
        self.probe_period * PATIENCE_PERIODS
    }

    /// Handles a member's answer to a probe, which may have been forwarded by a relay. Returns whether the
    /// detours have changed.
    pub(super) fn handle_answer(
        &mut self,
        member: NodeId,
        relay: Option<NodeId>,
        context: &mut Context,
    ) -> bool {
        let Some(relay) = relay else { return self.handle_direct_answer(context.now, member) };
        let (is_new, waits) = self.handle_forwarded_answer(context.now, member, relay);
        if waits {
            context.set_alarm(self.patience(), Alarm::DirectAnswerDue(member));
        }
        is_new
    }

    /// Handles a member's direct answer. Returns whether this ends a detour.
    fn handle_direct_answer(&mut self, now: Instant, member: NodeId) -> bool {
        let before = self.members.insert(member, Reach { answered: now, ..Reach::default() });
        before.is_some_and(|reach| reach.is_detour)
    }

    /// Handles a member's answer that another member forwarded. Returns whether this adds a relay to a
    /// detour, and whether the caller must start to wait for a direct answer.
    fn handle_forwarded_answer(&mut self, now: Instant, member: NodeId, relay: NodeId) -> (bool, bool) {
        let reach = self.members.entry(member).or_default();
        if now - reach.answered < self.probe_period && reach.answered > Instant::ZERO {
            // The member has answered this probe directly too, so it needs no detour.
            return (false, false);
        }
        let waits = reach.missed.is_none();
        reach.missed.get_or_insert(now);
        let is_new = !reach.relays.contains(&relay);
        if is_new {
            reach.relays.insert(0, relay);
            reach.relays.truncate(RELAYS_MAX);
        }
        (reach.is_detour && is_new, waits)
    }

    /// Starts a detour to a member if no direct answer has followed its first forwarded answer in time. Returns whether
    /// the detour is new.
    pub(super) fn is_missing(&mut self, now: Instant, member: NodeId) -> bool {
        let patience = self.patience();
        let Some(reach) = self.members.get_mut(&member) else { return false };
        let is_missing = reach.missed.is_some_and(|missed| now - missed >= patience);
        let changed = is_missing && !reach.is_detour;
        reach.is_detour |= is_missing;
        changed
    }

    /// Removes members and relays that are no longer active, if the view has changed. Returns whether a
    /// detour may have changed.
    pub(super) fn handle_view(&mut self, version: u64, is_active: impl Fn(&NodeId) -> bool) -> bool {
        if std::mem::replace(&mut self.version, version) == version {
            return false;
        }
        // A detour may change even if nothing is removed, because a relay may have begun to stop.
        let has_detour = self.members.values().any(|reach| reach.is_detour);
        self.members.retain(|member, reach| {
            reach.relays.retain(&is_active);
            is_active(member)
        });
        has_detour
    }

    /// The members to which there is a detour, with their relays. A relay that `stays` rejects counts only if there is
    /// no other: it waits only some seconds for the answers to its last calls, whose outcome is otherwise unknown.
    pub(super) fn all(&self, stays: impl Fn(&NodeId) -> bool) -> BTreeMap<NodeId, Vec<NodeId>> {
        let best = |relays: &[NodeId]| match relays.iter().any(&stays) {
            true => relays.iter().copied().filter(&stays).collect(),
            false => relays.to_vec(),
        };
        let detours = self.members.iter().filter(|(_, reach)| reach.is_detour && !reach.relays.is_empty());
        detours.map(|(member, reach)| (*member, best(&reach.relays))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: NodeId = NodeId([1; 32]);
    const B: NodeId = NodeId([2; 32]);
    const C: NodeId = NodeId([3; 32]);

    fn at(millis: u64) -> Instant {
        Instant::from_nanos(millis * 1_000_000)
    }

    fn detours() -> Detours {
        let mut detours = Detours::new(Duration::from_millis(200));
        assert!(!detours.handle_direct_answer(at(1_000), A));
        detours
    }

    #[test]
    fn a_member_with_only_forwarded_answers_gets_a_detour_until_it_answers_directly() {
        let mut detours = detours();
        assert_eq!(detours.handle_forwarded_answer(at(1_800), A, B), (false, true));
        assert_eq!(detours.handle_forwarded_answer(at(1_801), A, C), (false, false), "the same probe");
        assert!(!detours.is_missing(at(2_399), A));
        assert!(detours.all(|_| true).is_empty());
        assert!(detours.is_missing(at(2_400), A));
        assert_eq!(detours.all(|_| true), [(A, vec![C, B])].into());
        assert!(!detours.is_missing(at(2_401), A), "nothing new");
        assert_eq!(detours.handle_forwarded_answer(at(2_500), A, B), (false, false), "nothing new");
        assert!(detours.handle_direct_answer(at(2_600), A));
        assert!(detours.all(|_| true).is_empty());
        assert_eq!(detours.handle_forwarded_answer(at(2_700), A, B), (false, false), "the same probe");
        assert_eq!(detours.handle_forwarded_answer(at(2_800), A, B), (false, true));
    }

    #[test]
    fn a_forwarded_answer_counts_at_any_time_if_the_member_has_never_answered_directly() {
        assert_eq!(detours().handle_forwarded_answer(at(100), B, C), (false, true));
    }

    #[test]
    fn a_slow_member_that_answers_directly_gets_no_detour() {
        let mut detours = detours();
        for probe in 0..20 {
            let now = 2_000 + probe * 800;
            assert_eq!(detours.handle_forwarded_answer(at(now), A, B), (false, true));
            assert!(!detours.handle_direct_answer(at(now + 550), A));
            assert!(!detours.is_missing(at(now + 600), A));
        }
        // The check for an earlier probe does not apply to the latest probe.
        detours.handle_forwarded_answer(at(30_000), A, B);
        assert!(!detours.is_missing(at(30_500), A));
        assert!(detours.all(|_| true).is_empty());
    }

    #[test]
    fn inactive_members_are_neither_relays_nor_targets() {
        let mut detours = detours();
        detours.handle_forwarded_answer(at(3_000), A, B);
        detours.handle_forwarded_answer(at(3_200), A, C);
        assert!(detours.is_missing(at(3_600), A));
        assert_eq!(detours.all(|_| true), [(A, vec![C, B])].into());
        assert!(detours.handle_view(1, |member| *member != C));
        assert!(!detours.handle_view(1, |_| false), "the same view");
        assert_eq!(detours.all(|_| true), [(A, vec![B])].into());
        assert!(detours.handle_view(2, |member| *member == A), "the last relay is gone");
        assert!(detours.all(|_| true).is_empty());
        assert!(detours.handle_view(3, |_| false));
        assert!(!detours.handle_view(4, |_| false), "no detour is left");
        assert!(detours.members.is_empty() && !detours.is_missing(at(9_000), A));
    }
}
