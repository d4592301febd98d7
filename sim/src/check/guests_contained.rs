//! Guests cannot escape the limits of their sandbox. A handler ends when its points are used up. No
//! handler reuses the WebAssembly instance in which a query or a stopped handler has run. The changes
//! of a guest are kept or undone like those of any actor.

use gritmesh_runtime::{FailureCode, Instant};

use super::found::Found;
use crate::history::{GuestAnswer, GuestCallRecord, GuestMethod, History};

const CODE: &str = "guests_contained";

pub(crate) fn check(history: &History, found: Found<'_>) {
    let Some(calls) = &history.guests else { return };
    for (number, call) in calls.iter().enumerate() {
        let Some((by, outcome)) = call.end else { continue };
        let wrong = match outcome {
            Ok(_) if call.method == GuestMethod::Spin => Some("uses more points than it has".to_owned()),
            Ok(answer) if answer.was_stained => Some("runs in an instance that must be dropped".to_owned()),
            Ok(answer) => wrong_count(calls, number, (by, answer)),
            Err(FailureCode::FuelExhausted) if call.method != GuestMethod::Spin => {
                Some("is stopped, although it needs few points".to_owned())
            }
            Err(_) => None,
        };
        if let Some(wrong) = wrong {
            found(CODE, by, format!("call {number}, `{}` of g{}, {wrong}", call.method.name(), call.actor));
        }
    }
}

/// Checks the number of entries in a call's answer against the other calls to the same actor. Returns a
/// description of the contradiction, if there is one.
fn wrong_count(
    calls: &[GuestCallRecord],
    number: usize,
    (by, answer): (Instant, GuestAnswer),
) -> Option<String> {
    let (call, entries) = (&calls[number], answer.entries);
    let adds = |call: &GuestCallRecord| call.method == GuestMethod::Add;
    let mut may_have_added = u64::from(adds(call));
    for (_, other) in
        calls.iter().enumerate().filter(|(at, other)| *at != number && other.actor == call.actor)
    {
        let is_refused = matches!(other.end, Some((_, Err(code))) if code.is_not_executed());
        may_have_added += u64::from(adds(other) && other.from <= by && !is_refused);
        let Some((ended, Ok(seen))) = other.end else { continue };
        if ended < call.from && entries < seen.entries + u64::from(adds(call)) {
            return Some(format!(
                "counts {entries} entries, after another call has counted {}",
                seen.entries
            ));
        }
        if adds(call) && adds(other) && seen.entries == entries {
            return Some(format!("adds entry {entries}, like another call"));
        }
    }
    (entries > may_have_added)
        .then(|| format!("counts {entries} entries, of at most {may_have_added} that were added"))
}

#[cfg(test)]
mod tests {
    use GuestMethod::{Add, Look, Spin};

    use super::super::testing::{Story, at};
    use super::*;

    /// Calls to one actor, each with the time at which it begins, and its outcome 10 ms later.
    fn story(calls: &[(GuestMethod, u64, Result<u64, FailureCode>)]) -> Story {
        let record = |&(method, from, outcome): &(GuestMethod, u64, Result<u64, FailureCode>)| {
            let outcome = outcome.map(|entries| GuestAnswer { was_stained: false, entries });
            GuestCallRecord { actor: 0, method, from: at(from), end: Some((at(from + 10), outcome)) }
        };
        let mut story = Story::new();
        story.history.guests = Some(calls.iter().map(record).collect());
        story
    }

    #[test]
    fn a_handler_that_escapes_its_limits_is_found() {
        let stopped = Err(FailureCode::FuelExhausted);
        story(&[(Add, 0, Ok(1)), (Spin, 20, stopped), (Look, 40, Ok(1))]).is_clean(check);
        story(&[(Spin, 0, Ok(1))]).is_broken(check, "more points than it has");
        story(&[(Add, 0, stopped)]).is_broken(check, "needs few points");
        let mut stained = story(&[(Add, 0, Ok(1))]);
        let end = Some((at(10), Ok(GuestAnswer { was_stained: true, entries: 1 })));
        stained.history.guests.as_mut().unwrap()[0].end = end;
        stained.is_broken(check, "an instance that must be dropped");
    }

    #[test]
    fn lost_and_surplus_entries_are_found() {
        story(&[(Add, 0, Err(FailureCode::Unknown)), (Add, 20, Ok(2))]).is_clean(check);
        story(&[(Add, 0, Err(FailureCode::NotDelivered)), (Add, 20, Ok(2))]).is_broken(check, "of at most 1");
        story(&[(Spin, 0, Err(FailureCode::FuelExhausted)), (Look, 20, Ok(1))])
            .is_broken(check, "of at most 0");
        story(&[(Add, 0, Ok(1)), (Look, 20, Ok(0))]).is_broken(check, "after another call has counted 1");
        story(&[(Add, 0, Ok(1)), (Add, 5, Ok(1))]).is_broken(check, "like another call");
    }
}
