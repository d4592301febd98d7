//! Short cases, each of which passes events to [`Membership::handle`](super::Membership::handle) and checks one rule.
//!
//! In a cluster, several mechanisms lead to the same result, so a broken one is hidden by the others. A case lets only
//! one of them work. Each case is a test of its own, and the simulator plays them with further seeds.

/// Lists the cases of a file as `CASES`, and makes a test of each.
macro_rules! cases {
    ($($name:ident,)*) => {
        pub(super) const CASES: &[super::Case] = &[$((stringify!($name), $name)),*];

        #[cfg(test)]
        mod tests {
            $(
                #[test]
                fn $name() {
                    (1..=3).for_each(|number| super::$name(&gritmesh_runtime::Seed::from_number(number)));
                }
            )*
        }
    };
}

mod announcements;
pub(super) mod bench;
mod comparisons;
mod copies;
mod deadlines;
mod dials;
mod encodings;
mod exchanges;
mod failures;
mod false_reports;
mod joining;
mod names;
mod old_timers;
mod relays;
mod tables;
mod types;
mod versions;

use std::panic::catch_unwind;

use gritmesh_runtime::{Seed, panic_message};

/// The name of a case, and the function that panics if its rule is broken.
type Case = (&'static str, fn(&Seed));

const FILES: &[&[Case]] = &[
    announcements::CASES,
    comparisons::CASES,
    copies::CASES,
    deadlines::CASES,
    dials::CASES,
    encodings::CASES,
    exchanges::CASES,
    failures::CASES,
    false_reports::CASES,
    joining::CASES,
    names::CASES,
    old_timers::CASES,
    relays::CASES,
    tables::CASES,
    types::CASES,
    versions::CASES,
];

/// Plays about a third of the cases.
///
/// # Errors
/// The name of the first case that fails, and the reason.
pub fn play_cases(number: u64) -> Result<(), String> {
    let mut rng = Seed::from_number(number).child("cases of members").rng();
    for &(name, case) in FILES.iter().copied().flatten() {
        if rng.below(3) == 0 {
            catch_unwind(move || case(&Seed::from_number(number).child(name)))
                .map_err(|panic| format!("{name}: {}", panic_message(panic.as_ref())))?;
        }
    }
    Ok(())
}
