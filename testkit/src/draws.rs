//! Random choices that several simulated worlds make.
//!
//! Tests pin seeds. If a function here changes its draws or their order, these seeds mean other runs.

use gritmesh_runtime::{LimitSet, Rng};

/// One of the values, each with the same probability. Repeat a value to make it more likely.
///
/// # Panics
/// If there are no values.
pub fn pick<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    values[rng.below(values.len() as u64) as usize]
}

/// Picks one of three weights for each event, and returns a list that repeats each event that often.
///
/// A run then takes its events from the list with [`pick`]. So an event can be frequent in one run and rare in another.
pub fn weighted_events<T: Copy>(rng: &mut Rng, weights: &[(T, [usize; 3])]) -> Vec<T> {
    weights.iter().flat_map(|(event, choices)| vec![*event; pick(rng, choices)]).collect()
}

/// Gives each limit, with the given probability, one of its small values for tests.
///
/// # Panics
/// If a limit does not accept its own small value.
pub fn shrink_limits(rng: &mut Rng, limits: &mut impl LimitSet, probability: f64) {
    limits.each(&mut |limit| {
        if rng.chance(probability) {
            assert!(limit.value.read(pick(rng, limit.small)), "a small value of {} is valid", limit.name);
        }
    });
}
