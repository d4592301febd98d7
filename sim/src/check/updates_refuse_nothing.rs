//! During a rolling update, no call is refused because of the build of the node that receives it.
//!
//! The check applies only if every node has a replica of every actor. In a larger cluster, it can happen that
//! no node has both a replica of an actor and a build that can run the call.

use gritmesh_runtime::FailureCode;

use super::found::Found;
use crate::history::History;

const CODE: &str = "updates_refuse_nothing";

/// The number of voters of each shard.
pub(crate) const REPLICAS: usize = 3;

pub(crate) fn check(history: &History, found: Found<'_>) {
    if !history.is_updated || history.stopped.len() > REPLICAS {
        return;
    }
    for departure in history.departures.iter().filter(|departure| departure.in_time) {
        let made = |at| departure.from <= at && at < departure.until;
        for (number, call) in history.calls.iter().enumerate().filter(|(_, call)| made(call.at)) {
            for end in &call.ends {
                if let Err(code @ (FailureCode::NewerState | FailureCode::UnknownMethod)) = end.outcome {
                    let (through, actor, code) = (call.through, &call.actor, code.as_str());
                    let detail = format!("call {number} of {actor} through {through} ended as {code}");
                    found(CODE, end.at, detail);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Story, at};
    use super::*;
    use crate::history::{Action, Departure};
    use crate::world::NodeIndex;

    fn story(nodes: usize, code: FailureCode) -> Story {
        let mut story = Story::new();
        let (from, until) = (at(1_000), at(5_000));
        story.history.is_updated = true;
        story.history.stopped.resize(nodes, std::time::Duration::ZERO);
        story.history.departures.push(Departure { node: NodeIndex(1), from, until, in_time: true });
        story.failed("l0", Action::Increment, 1_200, 1_400, code);
        story
    }

    #[test]
    fn other_refusals_and_larger_clusters_are_clean() {
        story(3, FailureCode::NotDelivered).is_clean(check);
        story(5, FailureCode::NewerState).is_clean(check);
    }

    #[test]
    fn a_call_that_met_the_wrong_build_is_found() {
        story(3, FailureCode::NewerState).is_broken(check, "call 0 of l0 through n0 ended as newer_state");
    }
}
