//! Random choices that several simulated worlds make.
//!
//! Tests pin seeds. If a function here changes its draws or their order, these seeds mean other runs.

use gritmesh_runtime::{LimitSet, Rng, Seed};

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
/// It takes one number from `rng`, and each limit draws from a child seed of its name. So a new limit changes neither
/// the other limits nor the later draws of the world.
///
/// # Panics
/// If a limit does not accept its own small value.
pub fn shrink_limits(rng: &mut Rng, limits: &mut impl LimitSet, probability: f64) {
    let seed = Seed::from_number(rng.next_u64());
    limits.each(&mut |limit| {
        let mut rng = seed.child(&limit.name).rng();
        if rng.chance(probability) {
            let small = pick(&mut rng, limit.small);
            assert!(limit.value.read(small), "a small value of {} is valid", limit.name);
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    gritmesh_runtime::limits! {
        /// The limits of a queue.
        struct Before in "queue" {
            /// Any count.
            kept: usize = 100, small ["1", "2", "3"];
        }
    }

    gritmesh_runtime::limits! {
        /// The same limits, after a new one.
        struct After in "queue" {
            /// Any count.
            added: usize = 100, small ["1", "2"];
            /// Any count.
            kept: usize = 100, small ["1", "2", "3"];
        }
    }

    #[test]
    fn a_new_limit_leaves_the_other_limits_and_the_later_draws() {
        let mut values = std::collections::BTreeSet::new();
        for number in 0..100 {
            let [mut one, mut other] = [Seed::from_number(number); 2].map(|seed| seed.rng());
            let (mut before, mut after) = (Before::default(), After::default());
            shrink_limits(&mut one, &mut before, 0.7);
            shrink_limits(&mut other, &mut after, 0.7);
            assert_eq!((before.kept, one.next_u64()), (after.kept, other.next_u64()), "seed {number}");
            values.insert(before.kept);
        }
        assert_eq!(Vec::from_iter(values), [1, 2, 3, 100]);
    }
}
