//! During a planned departure and return of one node, with no other fault active, no call through another node
//! ends as `Unknown`. During planned moves of shards between running nodes or to a new machine, no call at all does.
//!
//! After an unknown outcome, a client must find out whether its call ran. Nodes are replaced at every
//! deployment, so a planned departure must not force clients to do that. A call may still be refused,
//! because the client can simply retry it.

use gritmesh_runtime::FailureCode;

use super::found::Found;
use crate::history::History;

const CODE: &str = "leaves_quietly";

pub(crate) fn check(history: &History, found: Found<'_>) {
    for departure in history.departures.iter().filter(|departure| departure.in_time) {
        let made = |at| departure.from <= at && at < departure.until;
        let calls = history.calls.iter().enumerate().filter(|(_, call)| made(call.at));
        for (number, call) in calls.filter(|(_, call)| call.through != departure.node) {
            for end in call.ends.iter().filter(|end| end.outcome == Err(FailureCode::Unknown)) {
                let (through, actor, node) = (call.through, &call.actor, departure.node);
                let detail = format!(
                    "call {number} of {actor} through {through} ended with an unknown outcome while {node} left as planned"
                );
                found(CODE, end.at, detail);
            }
        }
    }
    let is_in_move = |at| history.moves.iter().any(|period| period.contains(&at));
    for (number, call) in history.calls.iter().enumerate().filter(|(_, call)| is_in_move(call.at)) {
        for end in call.ends.iter().filter(|end| end.outcome == Err(FailureCode::Unknown)) {
            let (through, actor) = (call.through, &call.actor);
            let detail = format!(
                "call {number} of {actor} through {through} ended with an unknown outcome in a planned move"
            );
            found(CODE, end.at, detail);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Story, at};
    use super::*;
    use crate::history::{Action, Departure};
    use crate::world::NodeIndex;

    const DEPOSIT: Action = Action::Deposit { amount: 1 };

    fn story(node: u16) -> Story {
        let mut story = Story::new();
        let (from, until) = (at(1_000), at(5_000));
        story.history.departures.push(Departure { node: NodeIndex(node), from, until, in_time: true });
        story
    }

    #[test]
    fn refusals_and_doubts_of_another_time_or_of_the_leaver_are_clean() {
        let mut story = story(1);
        story.failed("v0", DEPOSIT, 900, 1_400, FailureCode::Unknown);
        story.failed("v0", DEPOSIT, 1_200, 1_400, FailureCode::NotDelivered);
        story.done("v0", DEPOSIT, 1_200, 1_300, 1);
        story.is_clean(check);
        let mut story = self::story(0);
        story.failed("v0", DEPOSIT, 1_200, 1_400, FailureCode::Unknown);
        story.is_clean(check);
        let mut story = self::story(1);
        story.history.departures[0].in_time = false;
        story.failed("v0", DEPOSIT, 1_200, 1_400, FailureCode::Unknown);
        story.is_clean(check);
    }

    #[test]
    fn a_doubt_during_a_planned_move_is_found() {
        let mut story = Story::new();
        story.history.moves.push(at(1_000)..at(5_000));
        story.failed("v0", DEPOSIT, 900, 1_400, FailureCode::Unknown);
        story.failed("v0", DEPOSIT, 1_200, 1_400, FailureCode::NotDelivered);
        story.is_clean(check);
        story.failed("v0", DEPOSIT, 1_200, 1_400, FailureCode::Unknown);
        story.is_broken(check, "call 2 of v0 through n0 ended with an unknown outcome in a planned move");
    }

    #[test]
    fn a_call_that_ends_in_doubt_meanwhile_is_found() {
        let mut story = story(1);
        story.failed("v0", DEPOSIT, 1_200, 1_400, FailureCode::Unknown);
        story.is_broken(
            check,
            "call 0 of v0 through n0 ended with an unknown outcome while n1 left as planned",
        );
    }
}
