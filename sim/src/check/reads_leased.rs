//! A durable actor answers a read without any delay only while its node holds the lease of its shard.
//!
//! Without a lease, only a round trip to other replicas shows that a state is the newest one, and that takes time. A
//! read that skips the round trip is seldom stale, because a stale read needs a new leader and a write at the same
//! moment. This check finds the missing lease even if the read was not stale.

use super::found::Found;
use crate::history::{Action, History};

const CODE: &str = "reads_leased";

pub(crate) fn check(history: &History, found: Found<'_>) {
    for (number, call) in history.calls.iter().enumerate() {
        let Some(operation) = call.operation.map(|number| &history.operations[number as usize]) else {
            continue;
        };
        let reads = matches!(
            operation.action,
            Action::Read | Action::Fetch | Action::Total | Action::Contains { .. }
        );
        let Some(end) = call.ends.first().filter(|end| reads && end.outcome.is_ok() && end.at == call.at)
        else {
            continue;
        };
        // If the client's node did not know the shards yet, the operation has the shard `NO_SHARD` and is skipped.
        let is_known = history.leads.iter().any(|lead| lead.shard == operation.shard);
        let mut leases =
            history.leases.iter().filter(|span| (span.shard, span.node) == (operation.shard, call.through));
        if is_known && !leases.any(|span| (span.from..=span.until).contains(&end.at)) {
            let (actor, shard) = (&call.actor, operation.shard);
            found(
                CODE,
                end.at,
                format!("call {number} has read {actor} at once, without the lease of shard {shard}"),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Story, at};
    use super::*;
    use crate::history::{Lead, LeaseSpan};
    use crate::world::NodeIndex;

    /// A history with one successful call. Node 0 holds the lease from 100 ms to 200 ms.
    fn story(action: Action, begin: u64, end: u64) -> Story {
        let (mut story, node) = (Story::new(), NodeIndex(0));
        story.history.leads.push(Lead { shard: 0, term: 1, node, at: at(90) });
        story.history.leases.push(LeaseSpan { shard: 0, node, from: at(100), until: at(200) });
        story.done("r0", action, begin, end, 0);
        story
    }

    #[test]
    fn reads_with_a_lease_slow_reads_and_writes_are_clean() {
        story(Action::Read, 100, 100).is_clean(check);
        story(Action::Read, 201, 250).is_clean(check);
        story(Action::Write, 201, 201).is_clean(check);
    }

    #[test]
    fn a_read_without_a_lease_is_found() {
        story(Action::Read, 201, 201).is_broken(check, "call 0 has read r0 at once");
        story(Action::Total, 99, 99).is_broken(check, "the lease of shard 0");
    }
}
