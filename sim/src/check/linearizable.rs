//! Registers, counters and sets are linearizable: there is an order of all operations that explains every answer,
//! and that places each operation between its first call and its first answer.
//!
//! The checker works on *cells* that hold one number: a register's value, a counter's sum, or whether a set contains
//! one element. A set is linearizable if each of its elements is, because no operation concerns two elements.
//!
//! An operation with an unknown outcome may take effect at any later time or never. An operation that is known not
//! to have run has no place in the order. The search is the algorithm of Wing and Gong with Lowe's cache of visited
//! states. Four rules reduce the number of states without missing a valid order. First, an unknown write is left
//! out if no answer returned its value and no unknown comparison expects it. Second, unknown operations with the
//! same effect are ordered by the time of their first call. Third, a value that cannot be written again is not
//! overwritten until all operations that returned it are placed. Fourth, a write whose value nobody saw is placed
//! as early as possible, directly before a write that hides it.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::Instant;

use super::found::Found;
use crate::history::{Action, Fate, History, Operation};

const CODE: &str = "linearizable";

/// Maximum number of states that the search tries for one cell. If it needs more, the checker reports a violation. A
/// few hundred operations with little overlap need a few thousand states.
const STATES_MAX: usize = 500_000;

/// The initial value of a cell.
const INITIAL: u64 = 0;

/// An operation on a cell, with its time span.
struct Event {
    number: u64,
    from: Instant,
    /// The time of the answer. An operation without an answer may be left out of the order.
    by: Option<Instant>,
    effect: Effect,
    /// The value in the answer, if the checker uses it.
    returned: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Reads,
    Increments,
    Writes(u64),
    WritesIf { expected: u64, value: u64 },
}

pub(crate) fn check(history: &History, found: Found<'_>) {
    let mut cells: BTreeMap<(&str, Option<u64>), Vec<Event>> = BTreeMap::new();
    for (number, operation, fate) in history.operations_with_fates() {
        if let Some(event) = event(number, operation, fate) {
            cells.entry((&operation.actor, element(&operation.action))).or_default().push(event);
        }
    }
    for ((actor, element), events) in cells {
        if let Err((at, detail)) = explain(events) {
            let cell = element.map_or_else(String::new, |element| format!(", element {element}"));
            found(CODE, at, format!("{actor}{cell}: {detail}"));
        }
    }
}

/// The element of a set that an operation concerns.
const fn element(action: &Action) -> Option<u64> {
    match action {
        Action::Insert { element } | Action::Remove { element } | Action::Contains { element } => {
            Some(*element)
        }
        _ => None,
    }
}

/// Converts an operation to an event, if it concerns a cell and can affect the result.
fn event(number: u64, operation: &Operation, fate: Fate) -> Option<Event> {
    let value = Operation::written(number);
    let (effect, returns) = match operation.action {
        Action::Read | Action::Fetch | Action::Total | Action::Contains { .. } => (Effect::Reads, true),
        Action::Increment => (Effect::Increments, true),
        Action::Insert { .. } => (Effect::Writes(1), true),
        Action::Remove { .. } => (Effect::Writes(0), true),
        Action::Write => (Effect::Writes(value), false),
        Action::Swap => (Effect::Writes(value), true),
        Action::CompareAndSet { expected } => (Effect::WritesIf { expected, value }, true),
        _ => return None,
    };
    match fate {
        Fate::Done { from, by, value } => {
            Some(Event { number, from, by: Some(by), effect, returned: returns.then_some(value) })
        }
        Fate::Unknown { .. } if matches!(effect, Effect::Reads) => None,
        Fate::Unknown { from } => Some(Event { number, from, by: None, effect, returned: None }),
        Fate::Refused | Fate::NoEffect => None,
    }
}

impl Event {
    /// The cell's value after the event, if the event is possible when the cell holds `held`.
    fn follow(&self, held: u64) -> Option<u64> {
        if self.returned.is_some_and(|returned| returned != held) {
            return None;
        }
        match self.effect {
            Effect::Reads => Some(held),
            Effect::Increments => Some(held.wrapping_add(1)),
            Effect::Writes(value) => Some(value),
            Effect::WritesIf { expected, value } => Some(if held == expected { value } else { held }),
        }
    }

    /// The value that this event saw in the cell: the value in its answer. For a compare-and-set without an
    /// answer, it is the expected value.
    const fn saw(&self) -> Option<u64> {
        match self.effect {
            Effect::WritesIf { expected, .. } if self.returned.is_none() => Some(expected),
            _ => self.returned,
        }
    }

    /// Whether the event can restore the earlier value `value`. An increment cannot, because a counter only grows.
    const fn may_write(&self, value: u64) -> bool {
        match self.effect {
            Effect::Reads | Effect::Increments => false,
            Effect::Writes(written) | Effect::WritesIf { value: written, .. } => written == value,
        }
    }

    /// Whether the event overwrites the cell unconditionally, and its answer does not reveal the old value.
    const fn is_blind_write(&self) -> bool {
        matches!(self.effect, Effect::Writes(_)) && self.returned.is_none()
    }

    /// Whether a valid order may need this event, whose outcome is unknown. `seen` holds the values that the events
    /// depend on. A write matters only if its value is among them.
    fn may_matter(&self, seen: &BTreeSet<u64>) -> bool {
        match self.effect {
            Effect::Reads => false,
            Effect::Increments => true,
            Effect::Writes(value) | Effect::WritesIf { value, .. } => seen.contains(&value),
        }
    }
}

/// A state of the search: the events already placed, and the value of the cell.
type State = (Vec<u64>, u64);

/// Searches for a valid order of the events. If there is none, returns the first unexplained answer and its time.
fn explain(mut events: Vec<Event>) -> Result<(), (Instant, String)> {
    let seen: BTreeSet<u64> = events.iter().filter_map(Event::saw).collect();
    events.retain(|event| event.by.is_some() || event.may_matter(&seen));
    events.sort_by_key(|event| (event.from, event.number));
    let mut tried: BTreeSet<State> = BTreeSet::new();
    let mut open: Vec<State> = vec![(vec![0; events.len().div_ceil(64)], INITIAL)];
    let mut furthest: (usize, Vec<u64>, u64) = (0, Vec::new(), INITIAL);
    while let Some((taken, held)) = open.pop() {
        let has = |at: usize| taken[at / 64] >> (at % 64) & 1 == 1;
        let waiting = || events.iter().enumerate().filter(|(at, _)| !has(*at));
        // `limit` is the time of the earliest answer among the events that are not placed yet. An event that began
        // after this answer cannot come next.
        let Some(limit) = waiting().filter_map(|(_, event)| event.by).min() else { return Ok(()) };
        let count = taken.iter().map(|word| word.count_ones() as usize).sum();
        if count >= furthest.0 {
            furthest = (count, taken.clone(), held);
        }
        let begun = || waiting().take_while(|(_, event)| event.from <= limit);
        let unseen = || begun().filter(|(_, event)| event.is_blind_write() && !event.may_matter(&seen));
        for (at, after) in candidates(begun(), held) {
            let mut then = taken.clone();
            let mut place = |at: usize| then[at / 64] |= 1 << (at % 64);
            place(at);
            if events[at].is_blind_write() {
                unseen().for_each(|(hidden, _)| place(hidden));
            }
            let others = || waiting().filter(|(other, _)| *other != at).map(|(_, event)| event);
            if after != held && is_awaited(others, held) {
                if count >= furthest.0 {
                    furthest = (count + 1, then, after);
                }
                continue;
            }
            let state = (then, after);
            if tried.insert(state.clone()) {
                open.push(state);
            }
        }
        if tried.len() > STATES_MAX {
            let at = events.last().map_or(Instant::ZERO, |event| event.from);
            return Err((
                at,
                format!("no order was found in {STATES_MAX} states; it is unknown whether one exists"),
            ));
        }
    }
    Err(describe_violation(&events, &furthest.1, furthest.2))
}

/// The events that may come next when the cell holds `held`, with the cell's new value. The most likely event
/// is last, because the search tries the last one first.
fn candidates<'a>(
    waiting: impl Iterator<Item = (usize, &'a Event)>,
    held: u64,
) -> impl Iterator<Item = (usize, u64)> {
    let (mut answered, mut unknown) = (Vec::new(), Vec::new());
    let mut effects: Vec<Effect> = Vec::new();
    for (at, event) in waiting {
        let Some(after) = event.follow(held) else { continue };
        match event.by {
            // An answered event that changes nothing becomes the only candidate: if any valid order exists, then one
            // exists with this event next.
            Some(_) if after == held => {
                (answered, unknown) = (vec![(at, after)], Vec::new());
                break;
            }
            Some(_) => answered.push((at, after)),
            // An event with an unknown outcome is a candidate only if it changes the value.
            None if after != held && !effects.contains(&event.effect) => {
                effects.push(event.effect);
                unknown.push((at, after));
            }
            None => {}
        }
    }
    unknown.into_iter().chain(answered)
}

/// Whether the cell must keep `value` for now: one of these events returned the value, and none of them
/// can write it again. If the value is overwritten now, no order can explain that event's answer.
fn is_awaited<'a, I: Iterator<Item = &'a Event>>(events: impl Fn() -> I, value: u64) -> bool {
    events().any(|event| event.returned == Some(value)) && !events().any(|event| event.may_write(value))
}

/// Describes the violation: the first answer that is missing in the longest order found.
fn describe_violation(events: &[Event], taken: &[u64], held: u64) -> (Instant, String) {
    let waits = |at: &usize| taken.get(at / 64).is_none_or(|word| word >> (at % 64) & 1 == 0);
    let missing = (0..events.len()).filter(waits).filter(|at| events[*at].by.is_some());
    let first = missing.min_by_key(|at| events[*at].by).expect("an answer is missing, or there was an order");
    let event = &events[first];
    let returned =
        event.returned.map_or_else(String::new, |returned| format!(", which returned {returned},"));
    let by = event.by.expect("it was answered");
    let number = event.number;
    let detail = format!(
        "no order explains operation {number}{returned} called at {} and answered at {by}; the longest order found \
         ends with the value {held}, after {} operations",
        event.from,
        taken.iter().map(|word| word.count_ones()).sum::<u32>()
    );
    (by, detail)
}

#[cfg(test)]
mod reference;

#[cfg(test)]
mod tests {
    use gritmesh_runtime::FailureCode;

    use super::super::testing::Story;
    use super::*;

    #[test]
    fn one_after_another_is_an_order() {
        let mut story = Story::new();
        story.done("r0", Action::Read, 0, 1, 0);
        let write = story.done("r0", Action::Write, 2, 3, 0);
        story.done("r0", Action::Fetch, 4, 5, Operation::written(write));
        let swap = story.done("r0", Action::Swap, 6, 7, Operation::written(write));
        let set = Action::CompareAndSet { expected: Operation::written(swap) };
        let set = story.done("r0", set, 8, 9, Operation::written(swap));
        let unset = Action::CompareAndSet { expected: 0 };
        story.done("r0", unset, 10, 11, Operation::written(set));
        story.done("r0", Action::Read, 12, 13, Operation::written(set));
        // Registers are independent of each other.
        story.done("r1", Action::Read, 14, 15, 0);
        story.is_clean(check);
    }

    #[test]
    fn what_overlaps_may_take_either_order() {
        let mut story = Story::new();
        let one = story.done("r0", Action::Write, 0, 10, 0);
        let two = story.done("r0", Action::Write, 0, 10, 0);
        story.done("r0", Action::Read, 1, 2, Operation::written(two));
        story.done("r0", Action::Read, 3, 4, Operation::written(one));
        story.is_clean(check);
        // A third read contradicts the order that the first two reads require.
        story.done("r0", Action::Read, 5, 6, Operation::written(two));
        story.is_broken(check, "r0: no order explains");
    }

    #[test]
    fn a_stale_read_is_found() {
        let mut story = Story::new();
        story.done("r0", Action::Write, 0, 1, 0);
        story.done("r0", Action::Read, 2, 3, 0);
        story.is_broken(check, "operation 1, which returned 0,");
    }

    #[test]
    fn an_unknown_write_happens_late_or_never_but_once() {
        let mut story = Story::new();
        let lost = story.failed("r0", Action::Write, 0, 1, FailureCode::Unknown);
        story.done("r0", Action::Read, 2, 3, 0);
        story.is_clean(check);
        story.done("r0", Action::Read, 4, 5, Operation::written(lost));
        story.is_clean(check);
        let after = story.done("r0", Action::Swap, 6, 7, Operation::written(lost));
        story.done("r0", Action::Read, 8, 9, Operation::written(after));
        story.is_clean(check);
        story.done("r0", Action::Read, 10, 11, Operation::written(lost));
        story.is_broken(check, "no order");
    }

    #[test]
    fn an_unknown_write_may_be_seen_by_an_unknown_comparison_alone() {
        let mut story = Story::new();
        let lost = story.failed("r0", Action::Write, 0, 1, FailureCode::Unknown);
        let set = Action::CompareAndSet { expected: Operation::written(lost) };
        let set = story.failed("r0", set, 2, 3, FailureCode::Unknown);
        story.done("r0", Action::Read, 4, 5, Operation::written(set));
        story.is_clean(check);
        story.done("r0", Action::Read, 6, 7, Operation::written(lost));
        story.is_broken(check, "no order");
    }

    #[test]
    fn what_surely_did_not_run_is_never_seen() {
        let mut story = Story::new();
        let denied = story.failed("r0", Action::Write, 0, 1, FailureCode::NotDelivered);
        story.done("r0", Action::Read, 2, 3, 0);
        story.is_clean(check);
        story.done("r0", Action::Read, 4, 5, Operation::written(denied));
        story.is_broken(check, "no order");
    }

    #[test]
    fn two_who_compare_with_the_same_do_not_both_set() {
        let mut story = Story::new();
        let set = Action::CompareAndSet { expected: 0 };
        story.done("r0", set.clone(), 0, 10, 0);
        story.done("r0", set, 0, 10, 0);
        story.is_broken(check, "no order");
    }

    #[test]
    fn one_key_has_one_effect_from_its_first_call_to_its_first_answer() {
        let mut story = Story::new();
        let write = story.operation("r0", Action::Write, true);
        story.call(write, 0, 5, Err(FailureCode::Unknown));
        story.done("r0", Action::Read, 6, 7, Operation::written(write));
        story.call(write, 8, 9, Ok(0));
        let other = story.done("r0", Action::Write, 10, 11, 0);
        story.call(write, 12, 13, Ok(0));
        story.done("r0", Action::Read, 14, 15, Operation::written(other));
        story.is_clean(check);
        story.done("r0", Action::Read, 16, 17, Operation::written(write));
        story.is_broken(check, "no order");
    }

    #[test]
    fn a_counter_counts_each_increment_once() {
        let mut story = Story::new();
        story.done("c0", Action::Increment, 0, 1, 0);
        story.failed("c0", Action::Increment, 2, 3, FailureCode::Unknown);
        story.done("c0", Action::Total, 4, 5, 1);
        story.done("c0", Action::Increment, 6, 7, 2);
        story.is_clean(check);
        story.done("c0", Action::Total, 8, 9, 4);
        story.is_broken(check, "c0: no order explains");
    }

    #[test]
    fn each_element_of_a_set_has_an_order() {
        let mut story = Story::new();
        story.done("c0", Action::Insert { element: 0 }, 0, 1, 0);
        story.done("c0", Action::Contains { element: 1 }, 2, 3, 0);
        story.failed("c0", Action::Remove { element: 0 }, 4, 5, FailureCode::Unknown);
        story.done("c0", Action::Contains { element: 0 }, 6, 7, 1);
        story.done("c0", Action::Insert { element: 0 }, 8, 9, 0);
        story.is_clean(check);
        // The removal with an unknown outcome explains one absence, not two.
        story.done("c0", Action::Contains { element: 0 }, 10, 11, 0);
        story.is_broken(check, "c0, element 0: no order explains");
    }

    #[test]
    fn many_unknown_increments_cost_little() {
        let mut story = Story::new();
        for _ in 0..100 {
            story.failed("c0", Action::Increment, 0, 1, FailureCode::Unknown);
        }
        for number in 1..=50 {
            story.done("c0", Action::Total, 2 * number, 2 * number + 1, 2 * number);
        }
        story.is_clean(check);
        story.done("c0", Action::Total, 200, 201, 101);
        story.is_broken(check, "no order");
    }

    #[test]
    fn many_writes_at_once_cost_little() {
        let mut story = Story::new();
        let writes: Vec<u64> = (0..40).map(|_| story.done("r0", Action::Write, 0, 100, 0)).collect();
        for write in &writes {
            story.done("r0", Action::Fetch, 0, 100, Operation::written(*write));
        }
        story.done("r0", Action::Read, 101, 102, Operation::written(writes[7]));
        story.is_clean(check);
    }

    #[test]
    fn many_answered_writes_that_nobody_saw_cost_little() {
        let mut story = Story::new();
        let first = story.done("r0", Action::Write, 0, 100, 0);
        let second = story.done("r0", Action::Write, 0, 100, 0);
        for _ in 0..40 {
            story.done("r0", Action::Write, 0, 100, 0);
        }
        story.done("r0", Action::Read, 101, 102, Operation::written(first));
        story.is_clean(check);
        // To prove a violation, the search must exclude every order of the 42 writes.
        story.done("r0", Action::Read, 103, 104, Operation::written(second));
        story.is_broken(check, "no order explains");
    }

    #[test]
    fn many_unknown_writes_that_nobody_saw_cost_nothing() {
        let mut story = Story::new();
        for _ in 0..200 {
            story.failed("r0", Action::Write, 0, 1, FailureCode::Unknown);
        }
        for at in 0..200 {
            story.done("r0", Action::Read, 2 * at, 2 * at + 3, 0);
        }
        story.is_clean(check);
    }
}
