//! Looks for a shorter run with fewer faults and nodes in which the test fails in the same way.
//!
//! **Problem.** A failing run has dozens of faults, and the failure needs one or two of them.
//!
//! **Design.** The passes of [`shrink`](mod@crate::shrink) choose the smaller runs, and this module performs them. Two runs
//! fail in the same way if their first panics come from the same line of code, and if they break the same invariant.
//! The messages are not compared, because they contain values that differ between runs. The smallest run so far is
//! always in a file, so that nothing is lost if the developer stops the search.
//!
//! A smaller run may never end, for example because its test waits for a node that no longer exists. The virtual time
//! of each run is therefore limited, and the search gives up runs that block their threads.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread;
use std::time::{Duration, Instant as RealInstant};

use gritmesh_runtime::Instant;

use super::handlers::Handlers;
use super::seed::{Failure, try_out};
use super::silence::SilentThreads;
use super::{Trial, files, jobs, print};
use crate::faults::Intervention;
use crate::options::TraceOptions;
use crate::run::{RunOptions, plan};
use crate::shrink::{ShrinkProgress, smallest_failing};

/// The environment variable with the longest duration of the search, in seconds.
pub(super) const LIMIT_VARIABLE: &str = "GRITMESH_SHRINK_SECONDS";

/// How long the search waits, in real time, for parallel runs in which no virtual time passes.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// How much longer than the original run a smaller one may take, in virtual time. After the last fault, a test may wait
/// up to a minute for a condition to become true. This margin leaves time for that wait.
const LONGER_MAX: Duration = Duration::from_secs(120);

/// Returns the longest duration of the search, or `None` if the developer has not asked for a smaller run.
pub(super) fn time_limit() -> Option<Duration> {
    let text = std::env::var(LIMIT_VARIABLE).ok()?;
    match text.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => panic!("{LIMIT_VARIABLE} must be a number of seconds, not {text:?}"),
    }
}

/// Looks for a smaller run that fails, for a limited time. Returns the report of the smallest one.
#[expect(clippy::disallowed_methods, reason = "the developer limits the real time of the search")]
pub(super) fn report(trial: &Trial, options: &RunOptions, failure: &Failure, limit: Duration) -> String {
    let begun = RealInstant::now();
    let of_first =
        |why: &str| format!("{}\nThere is no smaller run: {why}.\n", trial.report(options, failure));
    let Some(attempts) = Attempts::new(trial, options) else {
        return of_first("this one does not fail when it is repeated");
    };
    let path = files::path(trial, &options.seed, "toml");
    let mut written = Ok(());
    let smallest = smallest_failing(
        options,
        jobs(),
        &|smaller| attempts.first_failing(smaller),
        &mut |ShrinkProgress { smallest, is_new, runs }| {
            if *is_new {
                written = files::write_options(&path, smallest);
                print(&format!("{:>4} s {runs:>5} runs: {}\n", begun.elapsed().as_secs(), size(smallest)));
            }
            written.is_ok() && begun.elapsed() < limit
        },
    );
    if let Err(error) = written {
        return of_first(&format!("{} cannot be written: {error}", path.display()));
    }
    let sizes = format!("reduced from {} to {}", size(options), size(&smallest));
    let file = Some(path.display().to_string());
    match trial.try_all([RunOptions { file, ..smallest }]).into_first_failure() {
        Some((smallest, failure)) => format!("{sizes}\n\n{}", trial.report(&smallest, &failure)),
        None => of_first(&format!("the one in {} does not fail when it is repeated", path.display())),
    }
}

/// Describes the size of a run.
fn size(options: &RunOptions) -> String {
    let RunOptions { nodes, shards, duration, .. } = options;
    let faults = plan(options).spans().len();
    format!("{faults} faults, {nodes} nodes, {shards} shards, {} s", duration.as_secs())
}

/// The builds that the nodes of a run have at its end.
fn last_builds(options: &RunOptions) -> BTreeSet<usize> {
    let mut builds: BTreeMap<_, _> = (0..options.nodes).map(|node| (node, 0)).collect();
    for planned in plan(options).schedule {
        if let Intervention::Update { node, build } = planned.intervention {
            builds.insert(node.0, build);
        }
    }
    builds.into_values().collect()
}

/// How a run fails.
#[derive(Debug, Default, PartialEq, Eq)]
struct Cause {
    /// The source location of the first panic.
    place: Option<String>,
    /// The broken invariant.
    invariant: Option<String>,
}

/// Performs runs of a test to see whether they fail like the original run.
struct Attempts<'a> {
    trial: &'a Trial,
    threads: SilentThreads,
    /// The number of runs that the search has already performed.
    runs: Cell<u64>,
    /// How the original run fails.
    cause: Cause,
    /// The virtual time by which a run must end.
    until: Instant,
    /// The builds with which the original run ends.
    last_builds: BTreeSet<usize>,
}

impl<'a> Attempts<'a> {
    /// Repeats the original run. Returns `None` if it does not fail again.
    fn new(trial: &'a Trial, options: &RunOptions) -> Option<Self> {
        let threads = SilentThreads::named(format!("{}::{}, run ", trial.module, trial.name));
        let (cause, last_builds) = (Cause::default(), last_builds(options));
        let mut attempts =
            Self { trial, threads, runs: Cell::new(0), cause, until: Instant::MAX, last_builds };
        let (cause, at) = attempts.failures(std::slice::from_ref(options)).remove(&0)?;
        (attempts.cause, attempts.until) = (cause, at + LONGER_MAX);
        Some(attempts)
    }

    /// Performs several runs in parallel. Returns the index of the first one that fails like the original run.
    fn first_failing(&self, smaller: &[RunOptions]) -> Option<usize> {
        let mut failures = self.failures(smaller).into_iter();
        failures.find(|(_, (cause, _))| *cause == self.cause).map(|(number, _)| number)
    }

    /// Performs several runs in parallel. For each one that fails, returns how and when.
    fn failures(&self, runs: &[RunOptions]) -> BTreeMap<usize, (Cause, Instant)> {
        let (sender, receiver) = sync_channel(runs.len());
        let mut watched = Vec::new();
        // A test may rely on the end of the update. Without it, the test would fail in the same line for another reason.
        let is_valid = |(_, options): &(usize, &RunOptions)| last_builds(options) == self.last_builds;
        for (number, options) in runs.iter().enumerate().filter(is_valid) {
            let handlers = Arc::new(Handlers::default());
            watched.push(Arc::clone(&handlers));
            let name = self.threads.name(self.runs.replace(self.runs.get() + 1));
            let (trial, until, ended) = (*self.trial, self.until, sender.clone());
            let options = options.again(TraceOptions::default());
            let thread = thread::Builder::new().name(name.clone());
            let run = move || {
                // The send fails if the search has stopped waiting for this run. That error is ignored.
                let _ = ended.send((number, name, try_out(&trial, &options, until, &handlers)));
            };
            thread.spawn(run).expect("the system can start a thread for each core");
        }
        drop(sender);
        let mut failures = BTreeMap::new();
        let progress = || watched.iter().map(|handlers| handlers.nanos()).sum::<u64>();
        while let Some((number, thread, outcome)) = next_outcome(&receiver, WAIT_MAX, progress) {
            let place = self.threads.take_place(&thread);
            if outcome.has_failed {
                let cause = Cause { place, invariant: outcome.invariant };
                failures.insert(number, (cause, outcome.at));
            }
        }
        failures
    }
}

/// Waits for the outcome of a run, however long the run is. Returns `None` if all runs have ended, or if `progress`
/// has not changed for the time `limit`.
fn next_outcome<T>(ended: &Receiver<T>, limit: Duration, progress: impl Fn() -> u64) -> Option<T> {
    loop {
        let before = progress();
        match ended.recv_timeout(limit) {
            Err(RecvTimeoutError::Timeout) if progress() != before => {}
            received => return received.ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_waits_for_a_long_run_but_not_for_a_blocked_one() {
        let (sender, receiver) = sync_channel(1);
        let time = Cell::new(0_u64);
        let progress = || {
            time.set(time.get() + 1);
            if time.get() == 10 {
                sender.send("failed").unwrap();
            }
            time.get()
        };
        assert_eq!(next_outcome(&receiver, Duration::ZERO, progress), Some("failed"));
        assert_eq!(next_outcome(&receiver, Duration::ZERO, || 7), None);
    }
}
