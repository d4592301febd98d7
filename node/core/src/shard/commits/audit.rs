//! Computes the counts of commits again from the queued and the proposed commands.

use std::collections::BTreeMap;

use gritmesh_shard::ActorKey;
use gritmesh_testkit::{Audit, Checked, require_all};

use super::entry::{messages_of, stepping};
use super::{Commits, Queued, Waiting};

impl Audit for Commits {
    fn audit(&self) -> Checked {
        let Self {
            queued,
            waiting,
            further,
            unpersisted,
            persisted_to,
            refused,
            refused_order,
            refused_max,
            shard: _,
        } = self;
        let entries = || {
            waiting.iter().filter_map(|it| match it {
                Waiting::Proposed(entry) => Some(&entry.waiting),
                Waiting::Observer(_) => None,
            })
        };
        let unproposed = queued.iter().filter_map(|it| match it {
            Queued::Commit(commit, _) => Some((stepping(&commit.command)?, messages_of(&commit.command))),
            Queued::Observer(_) => None,
        });
        let proposed = entries().flatten().filter_map(|it| Some((it.actor.as_ref()?, it.messages)));
        let mut undecided: BTreeMap<&ActorKey, (u32, u64)> = BTreeMap::new();
        for (actor, messages) in unproposed.chain(proposed) {
            let sums = undecided.entry(actor).or_default();
            *sums = (sums.0 + 1, sums.1 + messages);
        }
        let counted = unpersisted.iter().map(|(actor, steps)| (actor, (steps.undecided, steps.messages)));
        let are_counted = counted.filter(|(_, sums)| *sums != (0, 0)).eq(undecided);
        let are_needed = unpersisted.values().all(|it| it.undecided > 0 || it.applied_at > *persisted_to);
        let are_ordered = refused
            .iter()
            .all(|(actor, (step, _))| refused_order.iter().any(|(of, it)| of == actor && it == step));
        let rules = [
            (
                "the proposed commands are counted",
                *further + entries().count() == entries().flatten().count(),
            ),
            ("the undecided steps and their messages are counted", are_counted),
            ("only actors with unwritten steps are listed", are_needed),
            ("each refused step can be forgotten", are_ordered),
            ("the refused steps are within their limit", refused.len() <= *refused_max),
        ];
        require_all("the commits", &rules)
    }

    fn leftover(&self) -> Option<&'static str> {
        (!self.is_empty() || !self.unpersisted.is_empty()).then_some("commits")
    }
}
