//! Calls to an actor succeed if the caller reaches the leader of the actor's shard, directly or through another node.
//!
//! The check applies while the link between two nodes is cut, in one or both directions, and no other fault is active.
//! After both nodes have had time to detect the cut, every call through them must succeed, wherever the actor is.

use std::time::Duration;

use gritmesh_runtime::FailureCode;

use super::found::Found;
use crate::history::{End, History, PairCut, RecordedCall};

const CODE: &str = "reached_is_served";

/// Longest time until two nodes detect that they cannot reach each other: several unanswered probes.
const DETECTION: Duration = Duration::from_millis(3_500);

pub(crate) fn check(history: &History, found: Found<'_>) {
    for (number, call) in history.calls.iter().enumerate() {
        for end in &call.ends {
            if let Some(code) = refusal(end, history)
                && let Some(cut) = history.pair_cuts.iter().find(|cut| is_within(cut, call, end))
            {
                let RecordedCall { through, actor, .. } = call;
                let [one, other] = cut.nodes;
                let detail = format!(
                    "call {number} of {actor} through {through} ended as {}, although only {one} and {other} are cut off \
                     from each other, since {}",
                    code.as_str(),
                    cut.from
                );
                found(CODE, end.at, detail);
            }
        }
    }
}

/// The error code of a call that was not served. If the limits of the run are small, `Overloaded` does not
/// count, because calls reach these limits even in a healthy cluster.
pub(super) fn refusal(end: &End, history: &History) -> Option<FailureCode> {
    use FailureCode::{NoQuorum, NotDelivered, Overloaded, Unknown};
    let code =
        end.outcome.err().filter(|code| matches!(code, NotDelivered | Unknown | NoQuorum | Overloaded));
    code.filter(|code| !(history.limits_are_small && *code == Overloaded))
}

fn is_within(cut: &PairCut, call: &RecordedCall, end: &End) -> bool {
    let lasts = cut.until.is_none_or(|until| end.at <= until);
    cut.nodes.contains(&call.through) && lasts && call.at >= cut.from + DETECTION && !call.one_way
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Story, at};
    use super::*;
    use crate::history::Action;
    use crate::world::NodeIndex;

    const DEPOSIT: Action = Action::Deposit { amount: 1 };

    /// n0 and n1 cannot reach each other from 1 s to 20 s.
    fn cut() -> Story {
        let mut story = Story::new();
        let nodes = [NodeIndex(0), NodeIndex(1)];
        story.history.pair_cuts.push(PairCut { from: at(1_000), until: Some(at(20_000)), nodes });
        story
    }

    #[test]
    fn answers_and_what_is_outside_of_it_are_clean() {
        let mut story = cut();
        story.done("v0", DEPOSIT, 6_000, 6_100, 1);
        story.failed("v0", DEPOSIT, 6_000, 6_100, FailureCode::ActorError);
        // One call begins before the nodes can detect the cut, and one ends after the cut.
        story.failed("v0", DEPOSIT, 2_000, 6_000, FailureCode::Unknown);
        story.failed("v0", DEPOSIT, 18_000, 20_001, FailureCode::Unknown);
        let other = story.operation("v0", DEPOSIT, false);
        story.call_through(2, other, 6_000, 6_001, Err(FailureCode::Unknown));
        story.is_clean(check);
    }

    #[test]
    fn a_call_that_is_not_served_is_found() {
        for code in [FailureCode::Unknown, FailureCode::NotDelivered, FailureCode::NoQuorum] {
            let mut story = cut();
            story.failed("v0", DEPOSIT, 5_000, 9_000, code);
            story.is_broken(check, "call 0 of v0 through n0 ended as");
        }
    }
}
