//! Every errand has the outcome that its variant of `Errand` describes. An *errand* is a message that a *courier*
//! sends, or a reminder that it sets. Couriers are actors of the load.
//!
//! A call that a message's handler makes runs only once, even if the message is retried, because all attempts
//! share one identifier. A refused attempt changes nothing. A message becomes a dead letter only after the
//! number of attempts that its method declares.

use std::collections::BTreeSet;

use gritmesh_core::disk_tables;
use gritmesh_shard::DeadLetterRow;

use super::found::Found;
use crate::history::{Errand, ErrandReports, FinalState, History};
use crate::workload::{FAIL, FAIL_ATTEMPTS, FIRINGS, RELAY_CALLS};

const CODE: &str = "errands_done";

pub(crate) fn check(history: &History, found: Found<'_>) {
    // If some calls still failed after all faults had ended, messages may still be on their way, so nothing is checked.
    let Some(final_state) = history.final_state.as_ref().filter(|_| history.not_served.is_empty()) else {
        return;
    };
    let Some((errands, reports)) = history.errands.as_ref().and_then(|it| Some((it, it.reports.as_ref()?)))
    else {
        return;
    };
    let mut wrong = |what: String| found(CODE, final_state.at, what);
    for number in errands.acknowledged.iter().chain(reports.handled.keys()) {
        if !reports.begun.contains_key(number) {
            wrong(format!("errand {number} was acknowledged or handled, but no courier has begun it"));
        }
    }
    // If answers under idempotency keys expire during the run, a retry may run its calls again, which is then no bug.
    let keeps_answers = final_state.at.as_nanos() < history.answers_kept.as_nanos() as u64;
    for (number, errand) in &reports.begun {
        let invocations = errands.invocations.get(number).map_or(&[][..], Vec::as_slice);
        let problem = check_attempts(*errand, invocations)
            .or_else(|| check_effects(*number, *errand, reports, keeps_answers));
        problem.into_iter().for_each(|problem| wrong(format!("errand {number}, {errand:?}, {problem}")));
    }
    let (failed, letters) =
        (reports.begun.values().filter(|it| **it == Errand::Fail).count(), letters(final_state));
    if failed != letters {
        wrong(format!("{failed} errands have failed, and {letters} are dead letters"));
    }
}

fn check_attempts(errand: Errand, invocations: &[(Vec<u8>, u32)]) -> Option<String> {
    match (errand, invocations) {
        (Errand::Fail, [(_, attempts @ ..FAIL_ATTEMPTS)]) => Some(format!("was tried only {attempts} times")),
        (Errand::Chime | Errand::Beat, _) | (_, [_]) => None,
        _ => Some(format!("had {} invocations instead of one", invocations.len())),
    }
}

fn check_effects(
    number: u64,
    errand: Errand,
    reports: &ErrandReports,
    keeps_answers: bool,
) -> Option<String> {
    let (runs, calls) = match errand {
        Errand::Relay => (1, RELAY_CALLS),
        Errand::Wait => (1, 0),
        Errand::Decline | Errand::Fail => (0, 0),
        Errand::Chime => (FIRINGS, FIRINGS),
        Errand::Beat => (FIRINGS, 0),
    };
    let handled = reports.handled.get(&number).copied().unwrap_or(0);
    if handled != runs {
        return Some(format!("took effect {handled} times instead of {runs}"));
    }
    (0..calls).find_map(|call| {
        let counted = reports.counted.get(&(number, call)).copied().unwrap_or(0);
        (counted == 0 || counted > 1 && keeps_answers).then(|| format!("ran its call {call} {counted} times"))
    })
}

/// The number of dead letters of errands.
fn letters(final_state: &FinalState) -> usize {
    let rows = final_state
        .replicas
        .iter()
        .filter_map(|replica| replica.tables.get(&disk_tables::DEAD_LETTER))
        .flatten();
    rows.filter(|(_, row)| is_expected(row)).map(|(key, _)| key).collect::<BTreeSet<_>>().len()
}

/// Whether a row is the dead letter of an errand that must fail.
pub(crate) fn is_expected(row: &[u8]) -> bool {
    DeadLetterRow::decode(row.to_vec()).is_ok_and(|letter| letter.method == FAIL)
}

#[cfg(test)]
mod tests {
    use super::super::testing::Story;
    use super::*;
    use crate::history::Errands;

    /// A history with one errand. `attempts` has the number of attempts of each invocation. The errand has taken
    /// effect `handled` times, and each of its calls has run `counted` times.
    fn story(errand: Errand, attempts: &[u32], (handled, counted): (u32, u32)) -> Story {
        let mut story = Story::new();
        story.final_state_of("k0");
        story.history.answers_kept = std::time::Duration::from_secs(3600);
        let reports = ErrandReports {
            begun: [(1, errand)].into(),
            handled: [(1, handled)].into(),
            counted: (0..FIRINGS).map(|call| ((1, call), counted)).collect(),
        };
        let invocations =
            [(1, (0..).zip(attempts).map(|(id, attempts)| (vec![id], *attempts)).collect())].into();
        story.history.errands = Some(Errands { invocations, reports: Some(reports), ..Errands::default() });
        story
    }

    #[test]
    fn errands_that_end_as_promised_are_clean() {
        story(Errand::Relay, &[2], (1, 1)).is_clean(check);
        story(Errand::Decline, &[1], (0, 0)).is_clean(check);
        story(Errand::Chime, &[1, 1, 1], (FIRINGS, 1)).is_clean(check);
    }

    #[test]
    fn each_broken_promise_is_found() {
        story(Errand::Relay, &[1, 1], (1, 1)).is_broken(check, "had 2 invocations");
        story(Errand::Relay, &[2], (1, 2)).is_broken(check, "ran its call 0 2 times");
        story(Errand::Decline, &[1], (1, 0)).is_broken(check, "took effect 1 times instead of 0");
        story(Errand::Chime, &[1], (1, 1)).is_broken(check, "took effect 1 times instead of 3");
        story(Errand::Fail, &[3], (0, 0)).is_broken(check, "1 errands have failed, and 0 are dead letters");
        assert!(check_attempts(Errand::Fail, &[(Vec::new(), 2)]).is_some());
        let mut lost = story(Errand::Wait, &[1], (1, 0));
        lost.history.errands.as_mut().unwrap().acknowledged.insert(2);
        lost.is_broken(check, "errand 2 was acknowledged");
    }
}
