//! Performs many runs in parallel, and reports them in the order of their seeds.

use std::collections::BTreeMap;
use std::io;
use std::num::NonZero;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use clap::Args;
use parking_lot::Mutex;

use super::marks::{Marks, NEVER_REACHED};
use super::progress::Progress;
use super::shape::Shape;
use super::{CliContext, show};
use crate::options::TraceOptions;
use crate::run::{Report, RunOptions, Verdict, run};

/// For each worker thread, the maximum number of seeds that have begun but are not reported yet. Reports appear in the
/// order of the seeds, so those after a slow seed wait in memory. At this limit, the workers begin no further seed.
const BEGUN_PER_JOB: usize = 16;

/// If no report arrives for this long, the sweep prints which seed it is waiting for. Most runs take a
/// second. But if a node has a deadlock, the run never ends, and its thread cannot be stopped.
const HANG_AFTER: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Number of seeds
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    seeds: u64,
    /// Number of parallel runs; by default the number of cores
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Number of failing seeds after which the sweep ends
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    failures: u16,
    /// The first seed
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(..=u64::MAX / 2))]
    from: u64,
    #[command(flatten)]
    shape: Shape,
}

pub(super) fn sweep(arguments: &Arguments, context: &mut CliContext<'_>) -> io::Result<u8> {
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    let jobs = arguments.jobs.map_or(cores, usize::from);
    let seeds = arguments.from..arguments.from + arguments.seeds;
    let begun_max = jobs * BEGUN_PER_JOB;
    let mut upcoming = Upcoming { seeds: seeds.clone(), begun_max: begun_max as u64 };
    let begun = (context.elapsed)();
    let mut swept = Swept::new(seeds.clone(), usize::from(arguments.failures));
    thread::scope(|scope| {
        // When this closure ends, both channels close, and the workers stop after at most one more run.
        let (seed_sender, seed_receiver) = sync_channel(begun_max);
        let (report_sender, reports) = sync_channel(begun_max);
        let seed_receiver = Arc::new(Mutex::new(seed_receiver));
        for _ in 0..jobs {
            let (seeds, sender) = (Arc::clone(&seed_receiver), report_sender.clone());
            scope.spawn(move || work(arguments, &seeds, &sender));
        }
        drop(report_sender);
        while swept.turn < seeds.end && !swept.has_enough() {
            for seed in upcoming.release(swept.turn) {
                seed_sender.send(seed).expect("this closure holds the receiver");
            }
            let (seed, ended) = receive(&reports, HANG_AFTER, || swept.warn_of_hang(context))?;
            swept.take(seed, ended, &arguments.shape, context)?;
        }
        io::Result::Ok(())
    })?;
    swept.finish((context.elapsed)() - begun, context)
}

/// Waits for the next report, and calls `warn` each time that `timeout` passes without one.
fn receive<T>(
    reports: &Receiver<T>,
    timeout: Duration,
    mut warn: impl FnMut() -> io::Result<()>,
) -> io::Result<T> {
    loop {
        match reports.recv_timeout(timeout) {
            Err(RecvTimeoutError::Timeout) => warn()?,
            received => return Ok(received.expect("the workers report every seed")),
        }
    }
}

/// The report of a run, or `Err` if the simulator itself panicked. The panic of a node is a finding in the report.
type Ended = thread::Result<Report>;

/// Runs one seed after another, until a channel is closed.
fn work(arguments: &Arguments, seeds: &Mutex<Receiver<u64>>, reports: &SyncSender<(u64, Ended)>) {
    loop {
        let next = seeds.lock().recv();
        let Ok(seed) = next else { return };
        // The run keeps no trace lines. If it fails, the sweep repeats it to show what led to the failure.
        let trace = TraceOptions { lines_kept: 0, ..TraceOptions::default() };
        let options = RunOptions { trace, ..arguments.shape.options(seed.to_string()) };
        let ended = catch_unwind(AssertUnwindSafe(|| run(options)));
        if reports.send((seed, ended)).is_err() {
            return;
        }
    }
}

/// The seeds that have not begun.
struct Upcoming {
    seeds: Range<u64>,
    /// Maximum number of seeds that have begun and are not reported.
    begun_max: u64,
}

impl Upcoming {
    /// Removes and returns the seeds that may begin now. `turn` is the next seed to report.
    fn release(&mut self, turn: u64) -> Range<u64> {
        let end = self.seeds.end.min(turn + self.begun_max);
        std::mem::replace(&mut self.seeds.start, end)..end
    }
}

/// The results of the seeds so far.
struct Swept {
    /// Reports that wait for those of earlier seeds.
    waiting: BTreeMap<u64, Ended>,
    /// The next seed to report.
    turn: u64,
    failures: Vec<(u64, Verdict)>,
    failures_max: usize,
    virtual_time: Duration,
    marks: Marks,
    progress: Progress,
}

impl Swept {
    fn new(seeds: Range<u64>, failures_max: usize) -> Self {
        Self {
            waiting: BTreeMap::new(),
            turn: seeds.start,
            failures: Vec::new(),
            failures_max,
            virtual_time: Duration::ZERO,
            marks: Marks::default(),
            progress: Progress::new(seeds.end - seeds.start),
        }
    }

    fn warn_of_hang(&self, context: &mut CliContext<'_>) -> io::Result<()> {
        let (seed, seconds) = (self.turn, HANG_AFTER.as_secs());
        let warning = format!(
            "warning: no run has ended for {seconds} s; seed {seed} is slow, or a node has a deadlock"
        );
        self.progress.suspend(|| writeln!(context.log, "{warning}"))
    }

    fn take(
        &mut self,
        seed: u64,
        ended: Ended,
        shape: &Shape,
        context: &mut CliContext<'_>,
    ) -> io::Result<()> {
        self.waiting.insert(seed, ended);
        while !self.has_enough()
            && let Some(ended) = self.waiting.remove(&self.turn)
        {
            let report = match ended {
                Ok(report) => report,
                Err(panic) => {
                    let error = format!("error: the simulator itself has panicked in seed {}", self.turn);
                    self.progress.suspend(|| writeln!(context.log, "{error}"))?;
                    resume_unwind(panic)
                }
            };
            self.virtual_time += report.virtual_time;
            self.marks.add(&report.marks.in_nodes);
            self.marks.add(&report.marks.of_builds);
            self.marks.add(&report.marks.of_objects);
            if report.verdict() != Verdict::Clean {
                self.failures.push((self.turn, report.verdict()));
                let (out, options) = (&mut *context.out, shape.options(report.seed.clone()));
                self.progress.suspend(|| {
                    show::report(&report, &options, out)?;
                    show::options(&options, out)
                })?;
            }
            self.turn += 1;
            self.progress.advance(self.failures.len(), context.log)?;
        }
        Ok(())
    }

    /// Whether enough seeds have failed to end the sweep.
    fn has_enough(&self) -> bool {
        self.failures.len() >= self.failures_max
    }

    fn finish(self, took: Duration, context: &mut CliContext<'_>) -> io::Result<u8> {
        self.progress.finish();
        let seeds: Vec<String> = self.failures.iter().map(|(seed, _)| seed.to_string()).collect();
        let list = if seeds.is_empty() { "none".to_owned() } else { seeds.join(", ") };
        writeln!(context.out, "seeds      {} run, failed: {list}", self.progress.done())?;
        write!(context.out, "{}", self.marks)?;
        show::speed(self.virtual_time, took, context.log)?;
        let worst = self.failures.iter().map(|(_, verdict)| *verdict).max().unwrap_or(Verdict::Clean);
        let never = self.marks.never_reached(self.progress.done());
        if worst == Verdict::Clean && !never.is_empty() {
            writeln!(context.out, "never      {}", never.join(", "))?;
            return Ok(NEVER_REACHED);
        }
        Ok(worst.exit_code())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sweep_warns_while_no_report_comes() {
        let (sender, reports) = sync_channel(1);
        let mut warnings = 0;
        let warn = || {
            warnings += 1;
            if warnings == 2 {
                sender.send("late").unwrap();
            }
            Ok(())
        };
        assert_eq!(receive(&reports, Duration::from_millis(1), warn).unwrap(), "late");
        assert_eq!(warnings, 2);
    }

    #[test]
    fn a_panic_of_the_simulator_names_its_seed() {
        use clap::{Command, FromArgMatches};
        let matches = Shape::augment_args(Command::new("sweep")).get_matches_from(["sweep"]);
        let shape = Shape::from_arg_matches(&matches).unwrap();
        let (mut input, mut out, mut log) = (io::empty(), Vec::new(), Vec::new());
        let mut context =
            CliContext { input: &mut input, out: &mut out, log: &mut log, elapsed: &|| Duration::ZERO };
        let take = || Swept::new(7..9, 1).take(7, Err(Box::new("a fault")), &shape, &mut context);
        assert!(catch_unwind(AssertUnwindSafe(take)).is_err());
        assert_eq!(log, b"error: the simulator itself has panicked in seed 7\n");
    }

    #[test]
    fn a_slow_seed_holds_back_those_far_behind_it() {
        let mut upcoming = Upcoming { seeds: 1..10, begun_max: 4 };
        assert_eq!(upcoming.release(1), 1..5);
        assert!(upcoming.release(1).is_empty(), "seed 1 is slow, and the reports of 2, 3 and 4 wait for it");
        assert_eq!(upcoming.release(3), 5..7);
        assert_eq!(upcoming.release(7), 7..10);
        assert!(upcoming.release(10).is_empty());
    }
}
