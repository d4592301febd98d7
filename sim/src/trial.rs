//! Implements the attribute `test`: runs one test in many simulated clusters, until one of them fails.
//!
//! **Problem.** A bug that needs a crash at a bad moment may appear in only one of fifty runs. To fix it, a
//! developer must repeat exactly that run, see what happened in it, and know which of its faults matter.
//!
//! **Design.** Each seed runs in its own thread, and as many threads run at a time as the machine has cores.
//! Thread-local state, such as the keys of hash maps, is then the same in each run of a seed. Seeds start in order,
//! and none starts after a failure, so the report always shows the smallest failing seed. The report ends with the
//! command that repeats the run, and with the path of a [page](crate::SpaceTime) that shows it.
//!
//! A handler that blocks its thread cannot be stopped. Therefore the test's own thread waits for simulations with a
//! timeout. After the timeout, the test fails, and the blocked thread keeps running until the process ends.
//!
//! Environment variables select one seed, a run from a file, or the search for a [smaller] run that still
//! fails.

mod commits;
mod definition;
mod files;
mod handlers;
mod seed;
mod silence;
mod smaller;

use std::collections::BTreeMap;
use std::io::Write;
use std::num::NonZero;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant as RealInstant};

pub use definition::Trial;

use self::handlers::{Handlers, Watchdog};
use self::seed::{Ended, Failure};
use crate::faults::{Classes, Plan};
use crate::options::TraceOptions;
use crate::run::{LimitChoice, RunOptions, parse_seed, plan, quoted};

/// The environment variable that selects the only seed to run.
const SEED_VARIABLE: &str = "GRITMESH_SEED";

/// The environment variable with the path of a file that describes the only run.
const OPTIONS_VARIABLE: &str = "GRITMESH_OPTIONS";

/// Interval between checks for blocked handlers, in real time.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Number of shards: enough that every node leads some, and few enough that a run is fast.
const SHARDS: u32 = 8;

/// A run that has not ended.
struct Running {
    options: RunOptions,
    handlers: Arc<Handlers>,
    watchdog: Watchdog,
}

impl Trial {
    /// Runs the test with all seeds, or only the run that the environment selects.
    ///
    /// # Panics
    /// If the test fails in any run, or has no seeds.
    #[track_caller]
    pub fn run(&self) {
        assert!(self.seeds > 0, "`{}` has 0 seeds, so it would test nothing: give it at least 1", self.name);
        let results = match (std::env::var_os(OPTIONS_VARIABLE), std::env::var(SEED_VARIABLE)) {
            (Some(file), _) => self.try_only(OPTIONS_VARIABLE, options_in(self, Path::new(&file))),
            (None, Ok(text)) => match text.parse::<u64>() {
                Ok(seed) => self.try_only(SEED_VARIABLE, self.options(seed)),
                Err(_) => panic!("{SEED_VARIABLE} must be the number of a seed, not {text:?}"),
            },
            (None, Err(_)) => self.try_all((1..=self.seeds).map(|seed| self.options(seed))),
        };
        print(&results.warnings(self.name));
        if let Some((options, failure)) = results.into_first_failure() {
            // A run in which a handler has blocked its thread is not shrunk, because the handler would block every
            // smaller run, too. Such a failure has no HTML page.
            match smaller::time_limit().filter(|_| failure.page.is_some()) {
                None => panic!("{}", self.report(&options, &failure)),
                Some(limit) => panic!("{}", smaller::report(self, &options, &failure, limit)),
            }
        }
    }

    /// The options of the run of one seed.
    fn options(&self, seed: u64) -> RunOptions {
        let (seed, duration) = (seed.to_string(), Duration::from_secs(self.seconds));
        let of_plan = parse_seed(&seed).child("plan");
        let classes = self.faults.unwrap_or_else(|| Classes::from_seed(&of_plan));
        RunOptions {
            nodes: self.nodes,
            duration,
            engines: 1,
            shards: SHARDS,
            limits: LimitChoice::Chosen(Vec::new()),
            load_percent: 0,
            plan: Some(Plan::of_classes(&of_plan, of_actors(self, classes), self.nodes, duration)),
            ..RunOptions::of_seed(seed)
        }
    }

    /// Performs the only run that a variable of the environment selects. It says so, because a forgotten variable
    /// would let tests pass that have tried almost nothing.
    fn try_only(&self, variable: &str, options: RunOptions) -> Results {
        let (name, seed, seeds) = (self.name, &options.seed, self.seeds);
        print(&format!(
            "\nnote: {variable} is set, so {name} runs only seed {seed} instead of 1 to {seeds}\n"
        ));
        self.try_all([options])
    }

    /// Performs runs in order, several at a time, until one fails.
    fn try_all(&self, runs: impl IntoIterator<Item = RunOptions>) -> Results {
        let jobs = jobs().get();
        let (sender, receiver) = sync_channel(jobs);
        let (mut runs, mut running) = (runs.into_iter().enumerate(), BTreeMap::new());
        let (mut results, mut until_check) = (Results::default(), CHECK_EVERY);
        loop {
            while running.len() < jobs
                && results.failures.is_empty()
                && let Some((number, options)) = runs.next()
            {
                running.insert(number, self.begin(number, options, &sender));
            }
            if running.is_empty() {
                return results;
            }
            wait(&receiver, &mut until_check, &mut running, &mut results);
        }
    }

    /// Performs a run in its own thread.
    fn begin(&self, number: usize, options: RunOptions, ended: &SyncSender<(usize, Ended)>) -> Running {
        let handlers = Arc::new(Handlers::default());
        let (trial, ended, seen) = (*self, ended.clone(), Arc::clone(&handlers));
        let thread = thread::Builder::new().name(format!("{} with seed {}", self.name, options.seed));
        let own = options.again(TraceOptions::default());
        let run = move || {
            // The receiver no longer exists if the test has failed already because another seed blocked its
            // thread.
            let _ = ended.send((number, seed::run(&trial, &own, &seen)));
        };
        thread.spawn(run).expect("the system can start a thread for each core");
        Running { options, handlers, watchdog: Watchdog::default() }
    }

    /// Describes a failure, and how to see, repeat and shrink its run.
    fn report(&self, options: &RunOptions, failure: &Failure) -> String {
        let (seed, command) = (&options.seed, self.command());
        let select = match &options.file {
            Some(file) => format!("{OPTIONS_VARIABLE}={}", quoted(file)),
            None => format!("{SEED_VARIABLE}={seed}"),
        };
        let mut text = format!("seed {seed} fails: {}", failure.report);
        let mut add = |what: &str, how: &str| text.push_str(&format!("\n{what}:\n\n    {how}\n"));
        if let Some(page) = &failure.page {
            match files::write_page(self, seed, page) {
                Ok(path) => add("To see all events, open this page in a browser", &path.to_string_lossy()),
                Err(error) => add("The page with all events cannot be written", &error.to_string()),
            }
        }
        add("To run it again", &format!("{select} {command}"));
        if failure.page.is_some() {
            let limited = format!("{select} {}=60 {command}", smaller::LIMIT_VARIABLE);
            add("To look for a smaller run that fails, for a minute", &limited);
        }
        text
    }

    /// The command that runs only this test, from any folder of its workspace, even if the test is ignored.
    fn command(&self) -> String {
        // The test harness leaves the crate out of the names of tests.
        let path: Vec<&str> = self.module.split("::").skip(1).chain([self.name]).collect();
        let Self { package, features, .. } = self;
        format!("cargo test -p {package}{features} -- --exact --include-ignored {}", path.join("::"))
    }
}

/// Reads the options of a run from a file, and removes the faults that test the nodes and not the application.
fn options_in(trial: &Trial, path: &Path) -> RunOptions {
    match files::read_options(path) {
        Ok(options) => {
            let plan = plan(&options);
            let classes = of_actors(trial, plan.classes);
            RunOptions { load_percent: 0, plan: Some(plan.restricted_to(classes)), ..options }
        }
        Err(error) => panic!("{OPTIONS_VARIABLE}: {} cannot be used: {error}", path.display()),
    }
}

/// Removes the classes of faults that test the nodes and not the application. The simulator's own runs cover them.
fn of_actors(trial: &Trial, classes: Classes) -> Classes {
    Classes {
        flipped_bits: false,
        replaced_disks: false,
        rotting_disks: false,
        lies: false,
        names: false,
        aims: false,
        updates: trial.update.is_some(),
        // Only the simulator's own load has actors that this class can delete.
        deletions: false,
        // Only the simulator's own load has builds to deploy.
        deployments: false,
        guests: false,
        resets: false,
        bursts: false,
        inventories: false,
        errands: false,
        swapped_disks: false,
        unreadable_messages: false,
        founded_first: false,
        ..classes
    }
}

/// The number of runs at a time.
fn jobs() -> NonZero<usize> {
    thread::available_parallelism().unwrap_or(NonZero::<usize>::MIN)
}

/// Prints a text, although the test harness hides the output of tests that pass.
fn print(text: &str) {
    // Errors are ignored, because the standard error may be closed.
    let _ = std::io::stderr().write_all(text.as_bytes());
}

/// Waits until a run has ended, or until the next check for blocked runs is due. A run that ends does not delay the
/// check. Otherwise a blocked run would stay unnoticed until all other seeds have ended.
#[expect(clippy::disallowed_methods, reason = "only real time shows that a run is blocked")]
fn wait(
    ended: &Receiver<(usize, Ended)>,
    until_check: &mut Duration,
    running: &mut BTreeMap<usize, Running>,
    results: &mut Results,
) {
    let begun = RealInstant::now();
    if let Ok((number, ended)) = ended.recv_timeout(*until_check)
        && let Some(Running { options, .. }) = running.remove(&number)
    {
        results.add(number, options, ended);
    }
    *until_check = until_check.saturating_sub(begun.elapsed());
    if !until_check.is_zero() {
        return;
    }
    *until_check = CHECK_EVERY;
    running.retain(|number, run| {
        let hang = run.watchdog.check(&run.handlers);
        if let Some(note) = run.watchdog.note(&run.handlers) {
            print(&format!(
                "{}, seed {}: {note}",
                thread::current().name().unwrap_or("a test"),
                run.options.seed
            ));
        }
        let Some(report) = hang else { return true };
        let options = run.options.again(TraceOptions::default());
        results.failures.insert(*number, (options, Failure { report, ..Failure::default() }));
        false
    });
}

/// The results of the runs.
#[derive(Default)]
struct Results {
    /// The failed runs, in the order in which they started.
    failures: BTreeMap<usize, (RunOptions, Failure)>,
    /// The non-deterministic functions that handlers used, each with the number and seed of the first run that used it.
    uses: BTreeMap<String, (usize, String)>,
}

impl Results {
    fn add(&mut self, number: usize, options: RunOptions, ended: Ended) {
        for noted in ended.uses {
            let this = (number, options.seed.clone());
            let first = self.uses.entry(noted).or_insert_with(|| this.clone());
            *first = this.min(std::mem::take(first));
        }
        if let Some(failure) = ended.failure {
            self.failures.insert(number, (options, failure));
        }
    }

    fn into_first_failure(mut self) -> Option<(RunOptions, Failure)> {
        self.failures.pop_first().map(|(_, failed)| failed)
    }

    fn warnings(&self, name: &str) -> String {
        let mut text = String::new();
        for (noted, (_, seed)) in &self.uses {
            text.push_str(&format!("\nwarning: {name}, seed {seed}: {noted}\n"));
        }
        if !text.is_empty() {
            text.push_str("         The simulator does not control these calls, so a seed that fails may pass next time.\n");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocked_run_is_found_while_other_runs_keep_ending() {
        let begun = || Running {
            options: RunOptions::of_seed("1"),
            handlers: Arc::default(),
            watchdog: Watchdog::default(),
        };
        let (sender, receiver) = sync_channel(1);
        let (mut running, mut results) = (BTreeMap::from([(0, begun())]), Results::default());
        for number in 1..1000 {
            running.insert(number, begun());
            assert!(sender.send((number, Ended { failure: None, uses: Vec::new() })).is_ok());
            let mut until_check = Duration::ZERO;
            wait(&receiver, &mut until_check, &mut running, &mut results);
        }
        assert!(running.is_empty());
        assert_eq!(results.failures.into_keys().collect::<Vec<_>>(), [0]);
    }
}
