//! Counts how often rare events happened in a sweep.
//!
//! Runs find a bug in a rare situation, such as joint consensus, only if they reach that situation. Therefore
//! a sweep shows in how many runs each rare event happened. A long sweep fails if some rare event never happened.
//! The rare events are the `Mark`s and `ObjectMark`s of the nodes and the `BuildMark`s of the load.

use std::collections::BTreeMap;
use std::fmt;

use gritmesh_core::{Mark, ObjectMark};

use crate::history::BuildMark;

/// The exit code of a sweep in which no run failed, but some rare event never happened.
pub(super) const NEVER_REACHED: u8 = 14;

/// Number of runs after which every rare event must have happened.
const RUNS_THAT_REACH_ALL: u64 = 1000;

/// Number of rare events on a line of the output.
const COLUMNS: usize = 3;

/// For each rare event, the number of runs in which it happened, and how often it happened in total.
#[derive(Debug, Default)]
pub(super) struct Marks {
    reached: BTreeMap<String, (u64, u64)>,
}

/// The names of all rare events.
fn names() -> impl Iterator<Item = String> {
    let of_builds = BuildMark::ALL.into_iter().map(|mark| format!("{mark:?}"));
    let of_objects = ObjectMark::ALL.into_iter().map(|mark| format!("{mark:?}"));
    Mark::ALL.into_iter().map(|mark| format!("{mark:?}")).chain(of_builds).chain(of_objects)
}

impl Marks {
    /// Adds the rare events of one run.
    pub(super) fn add(&mut self, run: &BTreeMap<impl fmt::Debug, u64>) {
        for (mark, count) in run {
            let (runs, all) = self.reached.entry(format!("{mark:?}")).or_default();
            (*runs, *all) = (*runs + 1, *all + count);
        }
    }

    /// The rare events that never happened. The list is empty if the sweep had too few runs to expect every event.
    pub(super) fn never_reached(&self, runs: u64) -> Vec<String> {
        match runs >= RUNS_THAT_REACH_ALL {
            true => names().filter(|mark| !self.reached.contains_key(mark)).collect(),
            false => Vec::new(),
        }
    }
}

impl fmt::Display for Marks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "marks      runs that reached it, times in all runs")?;
        for marks in names().collect::<Vec<_>>().chunks(COLUMNS) {
            let line = marks.iter().map(|mark| {
                let (runs, all) = self.reached.get(mark).copied().unwrap_or_default();
                format!("{mark:20} {runs:>6} {all:>8}")
            });
            writeln!(f, "           {}", line.collect::<Vec<_>>().join("   "))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_that_many_runs_never_reach_is_named() {
        let mut marks = Marks::default();
        marks.add(&Mark::ALL.into_iter().skip(1).map(|mark| (mark, 2)).collect::<BTreeMap<_, _>>());
        marks.add(&BTreeMap::from(BuildMark::ALL.map(|mark| (mark, 1))));
        marks.add(&BTreeMap::from(ObjectMark::ALL.map(|mark| (mark, 1))));
        assert_eq!(marks.never_reached(RUNS_THAT_REACH_ALL), [format!("{:?}", Mark::ALL[0])]);
        assert_eq!(marks.never_reached(RUNS_THAT_REACH_ALL - 1), Vec::<String>::new());
        assert!(marks.to_string().contains(&format!("{:20}      1        2", format!("{:?}", Mark::ALL[1]))));
    }
}
