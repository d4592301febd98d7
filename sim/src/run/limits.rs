//! Chooses, by the seed, which limits of the nodes are small in a run.
//!
//! A run of twenty seconds would never reach the production limits, so two thirds of the runs use small limits. For
//! each group of limits, the seed chooses whether none, few, some or most of them are small. Thus related limits are
//! often small together. No limit is small in every run, because a small limit can also hide a bug.
//!
//! Each group and each limit draws from a child seed of its name. So a new limit leaves the others as they were.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use gritmesh_core::NodeLimits;
use gritmesh_runtime::{Limit, LimitSet, Seed};

/// One in `PRODUCTION_ONE_OF` runs uses only production limits.
const PRODUCTION_ONE_OF: u64 = 3;

/// Possible values for the share of a group's limits that are small. A run with small limits draws one for each group.
const SMALL_SHARES: [f64; 6] = [0.0, 0.0, 0.0, 0.1, 0.4, 0.7];

/// In a run with small limits, each of these limits is small with a probability of 0.5. A run is too short to reach
/// their production values: no state fills a whole chunk, no log or history becomes so long that it is cut, and no
/// large object becomes old enough to expire.
const OFTEN_SMALL: [&str; 5] = [
    "engine.answers_kept_min",
    "objects.kept",
    "replica.kept_entries",
    "transfer.chunk_bytes",
    "cut.steps_kept",
];

/// Sets of limits that have little effect unless the whole set is small. In a run with small limits, each set is made
/// small with the probability [`TOGETHER_SHARE`].
const SMALL_TOGETHER: [&[&str]; 5] = [
    // Effect: replicas need snapshots, and each snapshot takes many requests and writes.
    &["replica.kept_entries", "replica.cut_entries", "transfer.window_heads", "pulls.load_bytes"],
    // Effect: a new leader makes steps before it has read its pending messages and reminders.
    &["engine.turn", "engine.turn_every", "engine.portion"],
    // Effect: pieces of large objects move and expire.
    &["objects.kept", "objects.settled_after", "objects.check_every", "objects.round_again"],
    // Effect: the log becomes full and refuses steps.
    &["replica.uncommitted_bytes", "engine.entry_bytes"],
    // Effect: actors forget their peers.
    &["forgetting.peers", "forgetting.steps", "forgetting.quiet"],
];
const TOGETHER_SHARE: f64 = 0.3;

/// A limit with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChosenLimit {
    /// The name as `group.limit`, for example `delivery.window`.
    pub name: String,
    /// The value, for example `8` or `250ms`.
    pub value: String,
}

impl fmt::Display for ChosenLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.value)
    }
}

impl FromStr for ChosenLimit {
    type Err = LimitError;

    fn from_str(text: &str) -> Result<Self, LimitError> {
        let (name, value) = text.split_once('=').ok_or_else(|| LimitError::Form { text: text.to_owned() })?;
        let limit = Self { name: name.to_owned(), value: value.to_owned() };
        limit.check().map(|()| limit)
    }
}

impl ChosenLimit {
    /// Checks a limit that a user has chosen. Its value must lie in the range that its small and production values
    /// span. Nodes rely on this range: with a window or a period of zero, they would never make progress.
    pub(crate) fn check(&self) -> Result<(), LimitError> {
        limits_with(std::slice::from_ref(self))?;
        let mut tested = Vec::new();
        NodeLimits::default().each(&mut |limit| {
            if limit.name == self.name {
                tested.extend(limit.small.iter().map(ToString::to_string).chain([limit.value.text()]));
            }
        });
        tested.sort_by_key(|value| magnitude(value));
        let (Some(least), Some(most)) = (tested.first(), tested.last()) else { return Ok(()) };
        if (magnitude(least)..=magnitude(most)).contains(&magnitude(&self.value)) {
            return Ok(());
        }
        Err(LimitError::Range { limit: self.clone(), least: least.clone(), most: most.clone() })
    }
}

/// A valid value as a number: a duration in microseconds, or a count.
fn magnitude(value: &str) -> u128 {
    let mut duration = Duration::ZERO;
    if duration.read(value) { duration.as_micros() } else { value.parse().unwrap_or(u128::MAX) }
}

/// The limits of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LimitChoice {
    /// The limits that the seed draws.
    #[default]
    Drawn,
    /// The production limits, except for these.
    Chosen(Vec<ChosenLimit>),
}

/// An error in the limits that a user has chosen.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    /// The text does not consist of a name and a value.
    #[error("{text} is not of the form NAME=VALUE, as delivery.window=1")]
    Form {
        /// The text from the command line.
        text: String,
    },
    /// No limit has that name.
    #[error("there is no limit with the name {name}; there are: {}", known.join(", "))]
    Unknown {
        /// The name that no limit has.
        name: String,
        /// The names of all limits.
        known: Vec<String>,
    },
    /// The value is not valid for the limit.
    #[error("{value} is no value for {name}, which is {production} in production")]
    Value {
        /// The name of the limit.
        name: String,
        /// The value that the limit cannot have.
        value: String,
        /// The value of the limit in production, as an example of the form.
        production: String,
    },
    /// The value is outside of the range that nodes support.
    #[error("{limit} is out of range: choose a value from {least} to {most}")]
    Range {
        /// The limit with its value.
        limit: ChosenLimit,
        /// The smallest allowed value.
        least: String,
        /// The largest allowed value.
        most: String,
    },
}

impl LimitChoice {
    /// The limits that differ from production.
    pub fn small(&self, seed: &Seed) -> Vec<ChosenLimit> {
        match self {
            Self::Drawn => drawn(seed, &mut NodeLimits::default()),
            Self::Chosen(chosen) => chosen.clone(),
        }
    }
}

fn drawn(seed: &Seed, limits: &mut impl LimitSet) -> Vec<ChosenLimit> {
    let (of_limits, of_groups) = (seed.child("limits"), seed.child("groups of limits"));
    let has_small = of_limits.rng().below(PRODUCTION_ONE_OF) > 0;
    let mut sets = seed.child("limits together").rng();
    let together: Vec<&str> =
        SMALL_TOGETHER.into_iter().filter(|_| sets.chance(TOGETHER_SHARE)).flatten().copied().collect();
    let mut small = Vec::new();
    limits.each(&mut |limit| {
        let group = limit.name.split('.').next().unwrap_or_default();
        let share = SMALL_SHARES[of_groups.child(group).rng().below(SMALL_SHARES.len() as u64) as usize];
        let mut rng = of_limits.child(&limit.name).rng();
        let is_often = OFTEN_SMALL.contains(&limit.name.as_str());
        let is_small = rng.chance(if is_often { 0.5 } else { share });
        let value = limit.small[rng.below(limit.small.len() as u64) as usize];
        if has_small && (is_small || together.contains(&limit.name.as_str())) {
            small.push(ChosenLimit { name: limit.name, value: value.to_owned() });
        }
    });
    small
}

/// Returns the production limits, with the `chosen` values in place of the production values.
///
/// # Errors
/// If a name is unknown or a value is invalid.
pub fn limits_with(chosen: &[ChosenLimit]) -> Result<NodeLimits, LimitError> {
    let mut limits = NodeLimits::default();
    for ChosenLimit { name, value } in chosen {
        let (mut found, mut known) = (None, Vec::new());
        limits.each(&mut |limit| {
            if limit.name == *name {
                let production = limit.value.text();
                found = Some(limit.value.read(value).then_some(()).ok_or(production));
            }
            known.push(limit.name);
        });
        match found {
            Some(Ok(())) => {}
            None => return Err(LimitError::Unknown { name: name.clone(), known }),
            Some(Err(production)) => {
                return Err(LimitError::Value { name: name.clone(), value: value.clone(), production });
            }
        }
    }
    Ok(limits)
}

/// Makes the scrubbers of the nodes so fast that they find rotten data within a run.
pub(super) fn scrub_often(limits: &mut NodeLimits) {
    let scrub = &mut limits.scrub;
    (scrub.round_every, scrub.look_every) = (Duration::from_secs(5), Duration::from_secs(1));
    (scrub.page_pause, scrub.repair_time) = (Duration::from_millis(1), Duration::from_secs(1));
    // The removal of packs then races with the newest steps, and spares no history.
    (scrub.recent, scrub.searched_steps, scrub.searched_bytes) = (Duration::ZERO, u64::MAX, u64::MAX);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn small(number: u64) -> Vec<ChosenLimit> {
        LimitChoice::Drawn.small(&Seed::from_number(number))
    }

    #[test]
    fn every_limit_is_small_in_some_run_and_many_runs_have_none() {
        let mut never = std::collections::BTreeSet::new();
        NodeLimits::default().each(&mut |limit| never.extend([limit.name]));
        let all = never.len();
        let without = (0..200).filter(|number| {
            let small = small(*number);
            never.retain(|name| small.iter().all(|limit| limit.name != *name));
            small.is_empty()
        });
        let without = without.count();
        assert!((50..100).contains(&without), "{without} of 200");
        assert!(never.is_empty(), "{never:?} of {all}");
    }

    gritmesh_runtime::limits! {
        /// A new limit of an old group.
        struct NewLimit in "engine" {
            /// Any count.
            added: usize = 100, small ["1", "2"];
        }
    }

    /// The limits of a node, after a new one.
    struct WithNewLimit;

    impl LimitSet for WithNewLimit {
        fn each(&mut self, visit: &mut dyn FnMut(gritmesh_runtime::NamedLimit<'_>)) {
            NewLimit::default().each(visit);
            NodeLimits::default().each(visit);
        }
    }

    #[test]
    fn a_new_limit_leaves_the_values_of_the_others() {
        for number in 0..50 {
            let mut others = drawn(&Seed::from_number(number), &mut WithNewLimit);
            others.retain(|limit| limit.name != "engine.added");
            assert_eq!(others, small(number), "seed {number}");
        }
    }

    #[test]
    fn all_named_limits_exist() {
        let mut known = Vec::new();
        NodeLimits::default().each(&mut |limit| known.push(limit.name));
        for name in SMALL_TOGETHER.into_iter().flatten().chain(&OFTEN_SMALL) {
            assert!(known.iter().any(|known| known == name), "{name}");
        }
    }

    #[test]
    fn what_is_drawn_can_be_set_and_differs_from_production() {
        for number in 0..200 {
            for limit in small(number) {
                let set = limits_with(std::slice::from_ref(&limit)).unwrap_or_else(|error| panic!("{error}"));
                assert_ne!(set, NodeLimits::default(), "{limit}");
                assert_eq!(limit.check(), Ok(()));
            }
        }
    }

    #[test]
    fn names_and_values_that_do_not_fit_are_named() {
        let chosen = |name: &str, value: &str| ChosenLimit { name: name.into(), value: value.into() };
        let error = limits_with(&[chosen("delivery.windows", "1")]).unwrap_err().to_string();
        assert!(error.contains("delivery.windows") && error.contains("delivery.window,"), "{error}");
        let error = limits_with(&[chosen("delivery.window", "1s")]).unwrap_err().to_string();
        assert_eq!(error, "1s is no value for delivery.window, which is 50 in production");
    }
}
