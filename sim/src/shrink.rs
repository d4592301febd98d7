//! Shrinks a failing run: removes the faults, nodes and limits that the failure does not need.
//!
//! **Problem.** A failing run has dozens of faults on seven nodes, and most are unrelated to the failure.
//!
//! **Design.** Several passes try smaller runs: shorter runs, runs without some classes of faults, single
//! planned faults, aimed faults or small limits, and runs with fewer nodes, shards, engines or calls. A pass
//! keeps a smaller run if its first finding has the same code. The passes repeat until none of them succeeds.
//! Sets are reduced by *delta debugging* ([`ddmin`]).
//!
//! Removing a fault changes the timing of everything after it. A failure that needs a rare coincidence may
//! then disappear. Therefore each smaller run is also tried with a few other seeds, with the same faults.
//!
//! Tests of users' actors are shrunk by the same passes. Only the way to perform a run differs ([`Fails`]).
//!
//! **Deliberately absent.** The smallest possible run: the result is only a run from which no single element can
//! be removed.

mod ddmin;
mod smaller;

use std::collections::BTreeSet;
use std::num::NonZero;
use std::thread;

use crate::options::TraceOptions;
use crate::run::{Report, RunOptions, alone, run, run_cluster};

/// Maximum number of seeds with which a smaller run is tried, including the seed that the run already has.
const SEEDS_TRIED: u64 = 3;

/// The progress of a search, reported after every few runs.
#[derive(Debug)]
pub struct ShrinkProgress<'a> {
    /// The smallest run that still fails.
    pub smallest: &'a RunOptions,
    /// Whether the smallest run has just been found.
    pub is_new: bool,
    /// The number of runs tried.
    pub runs: u64,
}

/// Receives the progress of the search. Returns whether to continue.
pub type OnProgress<'a> = dyn FnMut(&ShrinkProgress<'_>) -> bool + 'a;

/// Performs several smaller runs in parallel. Returns the index of the first one that fails in the same way as the
/// original run.
pub(crate) type Fails<'a> = dyn Fn(&[RunOptions]) -> Option<usize> + 'a;

/// Shrinks a failing run, with `jobs` runs in parallel. Returns `None` if the run does not fail.
pub fn shrink(
    options: &RunOptions,
    jobs: NonZero<usize>,
    on_progress: &mut OnProgress<'_>,
) -> Option<RunOptions> {
    let code = first_code(&run(quiet(options)))?;
    let fails = |smaller: &[RunOptions]| first_with(code, smaller);
    Some(smallest_failing(options, jobs, &fails, on_progress))
}

/// Shrinks a run that fails, with `jobs` runs in parallel.
pub(crate) fn smallest_failing(
    options: &RunOptions,
    jobs: NonZero<usize>,
    fails: &Fails<'_>,
    on_progress: &mut OnProgress<'_>,
) -> RunOptions {
    let mut search = Search {
        smallest: options.resolved(),
        first_seed: options.seed.clone(),
        fails,
        jobs: jobs.get(),
        runs: 1,
        tried: BTreeSet::new(),
        is_over: false,
        on_progress,
    };
    search.report_progress(true);
    while !search.is_over && search.round() {}
    search.smallest
}

/// Performs several runs in parallel. Returns the index of the first whose earliest violation has the kind `code`.
fn first_with(code: &str, smaller: &[RunOptions]) -> Option<usize> {
    let run = if code == alone::CODE { run } else { run_cluster };
    let codes: Vec<Option<&str>> = thread::scope(|scope| {
        let begin = |options: RunOptions| scope.spawn(move || first_code(&run(options)));
        let running: Vec<_> = smaller.iter().map(quiet).map(begin).collect();
        let ended = running.into_iter().map(|thread| thread.join());
        ended.map(|code| code.expect("a run turns panics into findings")).collect()
    });
    codes.into_iter().position(|found| found == Some(code))
}

/// The kind of the earliest violation in a report, such as the name of the broken invariant.
fn first_code(report: &Report) -> Option<&'static str> {
    report.findings.first().map(|finding| finding.code)
}

fn quiet(options: &RunOptions) -> RunOptions {
    options.again(TraceOptions { lines_kept: 0, ..TraceOptions::default() })
}

struct Search<'a, 'b> {
    smallest: RunOptions,
    /// The original seed, from which the others are derived.
    first_seed: String,
    fails: &'a Fails<'a>,
    jobs: usize,
    runs: u64,
    /// The runs that have been tried, as TOML. Passes and rounds often propose a run again, and it would end the same way.
    tried: BTreeSet<String>,
    is_over: bool,
    on_progress: &'a mut OnProgress<'b>,
}

impl Search<'_, '_> {
    /// Runs each pass once. Returns whether one of them found a smaller failing run.
    fn round(&mut self) -> bool {
        let passes = [
            Self::shorten,
            Self::remove_classes,
            Self::remove_faults,
            Self::remove_aims,
            Self::remove_limits,
            Self::remove_nodes,
            Self::reduce_sizes,
        ];
        let found: Vec<bool> = passes.into_iter().map(|pass| pass(self)).collect();
        found.contains(&true)
    }

    /// Runs the candidates in order until one fails in the same way. This candidate becomes the smallest
    /// run. Returns its index.
    fn first_failing(&mut self, candidates: &[RunOptions]) -> Option<usize> {
        for number in 0..SEEDS_TRIED {
            let seed = match number {
                0 => self.smallest.seed.clone(),
                _ => format!("{}-{number}", self.first_seed),
            };
            let seeded = |candidate: &RunOptions| RunOptions { seed: seed.clone(), ..quiet(candidate) };
            let mut remaining = candidates.iter().map(seeded).enumerate();
            while !self.is_over {
                let jobs = self.jobs;
                let untried =
                    remaining.by_ref().filter(|(_, candidate)| self.tried.insert(candidate.to_toml()));
                let (places, batch): (Vec<usize>, Vec<RunOptions>) = untried.take(jobs).unzip();
                if batch.is_empty() {
                    break;
                }
                self.runs += batch.len() as u64;
                let failing = (self.fails)(&batch);
                if let Some(at) = failing {
                    self.smallest = quiet(&batch[at]);
                    // Only the first failure is reported, so the results of the later runs are unknown.
                    for unknown in &batch[at + 1..] {
                        self.tried.remove(&unknown.to_toml());
                    }
                }
                self.report_progress(failing.is_some());
                if let Some(at) = failing {
                    return Some(places[at]);
                }
            }
        }
        None
    }

    fn report_progress(&mut self, is_new: bool) {
        let Self { smallest, runs, .. } = self;
        self.is_over |= !(self.on_progress)(&ShrinkProgress { smallest, is_new, runs: *runs });
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn no_run_is_tried_twice() {
        for jobs in [1, 3] {
            let tried = RefCell::new(BTreeSet::new());
            let fails = |batch: &[RunOptions]| {
                batch.iter().position(|options| {
                    let text = options.to_toml();
                    assert!(tried.borrow_mut().insert(text.clone()), "this run is repeated:\n{text}");
                    options.seed == "3-1" && options.nodes >= 3
                })
            };
            let jobs = NonZero::new(jobs).unwrap();
            let smallest = smallest_failing(&RunOptions::of_seed("3"), jobs, &fails, &mut |_| true);
            assert_eq!((smallest.seed.as_str(), smallest.nodes), ("3-1", 3));
        }
    }
}
