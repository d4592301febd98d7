//! Tries many bugs in one run, and names those that make the run fail.
//!
//! **Problem.** Most seeds find none of the bugs that the first seeds have missed. A sweep for each of them takes hours.
//!
//! **Design.** A part of a seed runs with a group of bugs. If it fails, bisection finds the shortest prefix of the group
//! that still fails, and the last bug of this prefix runs alone. Only that run can find the bug. If it passes, the
//! failure needs several bugs, and the bug moves to another group. The first seeds find many bugs, so their groups are
//! small. Bugs can also mask each other, so the [`Journal`] knows whether a bug has passed alone or only in a group.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Result;

use crate::check::{RUN_TIME_MAX, time_with_bugs};
use crate::copy::NO_BUG;
use crate::journal::Journal;
use crate::part::{CLUSTER, Part, PartResult};
use crate::trial::Tried;

/// Limit of the processor time for a group, if the part has not run without bugs. Exceeding it only starts a bisection.
const GROUP_TIME_MAX: Duration = Duration::from_secs(20);

/// The worlds are cheap and find most bugs. So they run this many seeds for each seed of the cluster.
const WORLD_SEEDS_PER_CLUSTER: u64 = 5;

/// A part, and the bugs that it must try.
#[derive(Debug)]
pub(crate) struct Job<'a> {
    pub(crate) part: Part,
    pub(crate) bugs: &'a [usize],
    /// Whether each bug runs alone, also if the part has missed it in a group.
    pub(crate) is_alone: bool,
}

/// The jobs for all `parts`, in the order that finds bugs soonest. A hint is a part that has found a bug before.
pub(crate) fn jobs<'a>(
    parts: &[Part],
    bugs: &'a [usize],
    hints: &'a [(usize, Part)],
    is_alone: bool,
) -> Vec<Job<'a>> {
    let turn = |part: &Part| {
        if part.name == CLUSTER { (part.seed + 1) * WORLD_SEEDS_PER_CLUSTER } else { part.seed }
    };
    let hinted = hints.iter().filter(|(_, part)| parts.contains(part)).map(|(bug, part)| {
        let first_turn = turn(&Part::new(&part.name, 1));
        (first_turn, Job { part: part.clone(), bugs: std::slice::from_ref(bug), is_alone: true })
    });
    let all = parts.iter().map(|part| (turn(part), Job { part: part.clone(), bugs, is_alone }));
    let mut sorted: Vec<(u64, Job<'a>)> = hinted.chain(all).collect();
    sorted.sort_by_key(|(turn, _)| *turn);
    sorted.into_iter().map(|(_, job)| job).collect()
}

/// The state of a search, which several threads share. `R` runs a part with some bugs and a limit of processor time.
pub(crate) struct Search<R> {
    run: R,
    journal: Mutex<Journal>,
    /// The number of each bug's group in an [`era`]. It is 0 if it is missing.
    groups: Mutex<BTreeMap<(Part, usize), usize>>,
    ends: Option<Instant>,
}

/// Bugs that fail together stay apart in one kind of part, until the seed has doubled. By then, many are found.
fn era(part: &Part) -> Part {
    Part::new(&part.name, part.seed.next_power_of_two())
}

impl<R: Fn(&Part, &[usize], Duration) -> Result<PartResult>> Search<R> {
    pub(crate) const fn new(run: R, journal: Journal, ends: Option<Instant>) -> Self {
        Self { run, journal: Mutex::new(journal), groups: Mutex::new(BTreeMap::new()), ends }
    }

    pub(crate) fn journal(&self) -> MutexGuard<'_, Journal> {
        self.journal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_late(&self) -> bool {
        self.ends.is_some_and(|ends| Instant::now() >= ends)
    }

    /// Runs a part until it has found or missed each bug of the job, or until the time is over.
    pub(crate) fn work(&self, job: &Job<'_>) -> Result<()> {
        let part = &job.part;
        let size = if job.is_alone { 1 } else { usize::try_from(part.seed.saturating_pow(2))? };
        while !self.is_late() {
            let open = self.open(job);
            if open.is_empty() {
                break;
            }
            // The run without bugs tells which bugs the part reaches. For one group, it is needed only after a failure.
            let needs_baseline = open.len() == 1 || open.len() > size;
            if needs_baseline && self.journal().baseline(part).is_none() {
                self.is_clean(part)?;
                continue;
            }
            let group = self.next_group(part, &open, size);
            if self.fails(part, &group)? && self.is_clean(part)? {
                self.bisect(part, &group)?;
            }
        }
        Ok(())
    }

    /// The bugs that the job must still try.
    fn open(&self, job: &Job<'_>) -> Vec<usize> {
        let journal = self.journal();
        let is_open = |bug: &usize| {
            journal.found(*bug).is_none()
                && journal.missed(&job.part, *bug).is_none_or(|tried| job.is_alone && tried != Tried::Alone)
        };
        let mut open: Vec<usize> = job.bugs.iter().copied().filter(is_open).collect();
        // Two threads with neighbouring seeds would otherwise find the same bugs at the same time.
        if job.part.seed.is_multiple_of(2) {
            open.reverse();
        }
        open
    }

    /// The first open bug, and further ones of its group.
    fn next_group(&self, part: &Part, open: &[usize], size: usize) -> Vec<usize> {
        let groups = self.groups.lock().unwrap_or_else(PoisonError::into_inner);
        let group_of = |bug: usize| groups.get(&(era(part), bug)).copied();
        let first = group_of(open[0]);
        open.iter().copied().filter(|bug| group_of(*bug) == first).take(size).collect()
    }

    /// Settles at least one bug of a group that fails.
    fn bisect(&self, part: &Part, group: &[usize]) -> Result<()> {
        let (mut passing, mut failing) = (0, group.len());
        while failing - passing > 1 {
            let middle = usize::midpoint(passing, failing);
            if self.fails(part, &group[..middle])? {
                failing = middle;
            } else {
                passing = middle;
            }
        }
        let suspect = group[passing];
        let is_found = self.journal().found(suspect).is_some();
        if !is_found && !self.fails(part, &[suspect])? {
            let mut groups = self.groups.lock().unwrap_or_else(PoisonError::into_inner);
            *groups.entry((era(part), suspect)).or_default() += 1;
        }
        Ok(())
    }

    /// Whether the part passes without bugs. It runs only if that is unknown.
    fn is_clean(&self, part: &Part) -> Result<bool> {
        let known = self.journal().baseline(part).map(|baseline| baseline.failure.is_none());
        match known {
            Some(is_clean) => Ok(is_clean),
            None => Ok(!self.fails(part, NO_BUG)?),
        }
    }

    /// Runs a part, and adds the run to the journal.
    fn fails(&self, part: &Part, bugs: &[usize]) -> Result<bool> {
        let took = self.journal().baseline(part).map(|baseline| baseline.took);
        let limit = if bugs.is_empty() { RUN_TIME_MAX } else { took.map_or(GROUP_TIME_MAX, time_with_bugs) };
        let result = (self.run)(part, bugs, limit)?;
        let has_failed = result.failure.is_some();
        self.journal().add(part, bugs, result)?;
        Ok(has_failed)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::trial::Found;

    /// Searches for the bugs 1 to 40 with 50 seeds. Returns the journal and the number of runs.
    fn search(journal: Journal, is_alone: bool, fails: fn(u64, &[usize]) -> bool) -> (Journal, usize) {
        let (bugs, runs) = ((1..=40).collect::<Vec<usize>>(), Cell::new(0));
        let run = |part: &Part, active: &[usize], _: Duration| -> Result<PartResult> {
            runs.set(runs.get() + 1);
            let failure = fails(part.seed, active).then(|| "broken".to_owned());
            Ok(PartResult { failure, reached: (1..40).collect(), took: Duration::ZERO })
        };
        let search = Search::new(run, journal, None);
        for job in jobs(&parts(), &bugs, &[], is_alone) {
            search.work(&job).unwrap();
        }
        (search.journal.into_inner().unwrap(), runs.get())
    }

    fn parts() -> Vec<Part> {
        (1..=50).map(|seed| Part::new(CLUSTER, seed)).collect()
    }

    /// Each bug that was found, with its seed.
    fn found(journal: &Journal) -> Vec<(usize, u64)> {
        let with_seed = |bug: usize| match journal.found(bug) {
            Some(Found::Simulator { seed, .. }) => Some((bug, *seed)),
            _ => None,
        };
        (1..=40).filter_map(with_seed).collect()
    }

    #[test]
    fn a_group_names_all_its_culprits_in_few_runs() {
        let (journal, runs) = search(Journal::default(), false, |seed, bugs| {
            seed == 30 && (bugs.contains(&7) || bugs.contains(&8))
        });
        assert_eq!(found(&journal), [(7, 30), (8, 30)]);
        assert!(runs < 150, "{runs}");
    }

    #[test]
    fn failures_without_bugs_or_with_two_bugs_find_nothing() {
        let (journal, runs) = search(Journal::default(), false, |seed, bugs| {
            seed == 9 || (bugs.contains(&3) && bugs.contains(&30))
        });
        assert!(found(&journal).is_empty());
        assert_eq!(journal.broken(), ["cluster of seed 9"]);
        assert!(runs < 250, "{runs}");
    }

    #[test]
    fn a_masked_bug_is_missed_in_a_group_and_found_by_its_own_sweep() {
        let masked = |seed: u64, bugs: &[usize]| seed == 20 && bugs.contains(&5) && !bugs.contains(&6);
        let (journal, _) = search(Journal::default(), false, masked);
        assert!(found(&journal).is_empty());
        assert_eq!(journal.tried(&parts(), 5), Tried::InGroup);
        let (journal, _) = search(journal, true, masked);
        assert_eq!(found(&journal), [(5, 20)]);
        assert_eq!(journal.tried(&parts(), 6), Tried::Alone);
    }

    #[test]
    fn a_search_continues_from_its_file() {
        let path = std::env::temp_dir().join(format!("gritmesh-journal-{}", std::process::id()));
        std::fs::write(&path, "{\"part\":\n").unwrap();
        let fails = |seed: u64, bugs: &[usize]| seed == 30 && bugs.contains(&7);
        search(Journal::open(&path, 50).unwrap(), false, fails);
        assert_eq!(Journal::open(&path, 10).unwrap().tried(&parts(), 7), Tried::Partly(10));
        let (journal, runs) = search(Journal::open(&path, 50).unwrap(), false, fails);
        std::fs::remove_file(&path).unwrap();
        assert_eq!((found(&journal), runs), (vec![(7, 30)], 0));
    }
}
