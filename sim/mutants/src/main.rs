//! Plants bugs in a copy of the code, and reports which test finds each.
//!
//! **Problem.** Nobody knows how many bugs the checkers of the simulator miss. The author of a checker had
//! only certain bugs in mind.
//!
//! **Design.** The folder `bugs/` describes each bug as a replacement of text in one source file; [`rules`] generate
//! further bugs from the code. A copy of all tracked files, under the target directory, includes all bugs, each behind
//! a switch that a process reads at startup. The copy's simulator tries the default seeds with
//! groups of bugs ([`search`]), and the unit tests of the machines try the remaining bugs one at a time. Generated
//! changes always run one at a time. The tool skips tests that never run the changed code. The result is a table in
//! Markdown. The tool removes the copy at the end, unless `--keep` is given. With a kept copy, or after an
//! interruption, the seeds continue where they were.
//!
//! **Deliberately absent.** Bugs in code that the simulator does not run: the network, the storage engine, the
//! public interfaces.

mod bug;
mod check;
mod copy;
mod edit;
mod journal;
mod lot;
mod part;
mod process;
mod programs;
mod rules;
mod sample;
mod search;
mod table;
mod trial;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Parser;

use bug::Bug;
use copy::SourceCopy;
use journal::Journal;
use part::Part;
use programs::Tests;
use search::Search;
use trial::{Found, TestRunner, Trial, Tried};

/// The shortest time between two writes of the table of planted bugs during the search.
const REPORT_EVERY: Duration = Duration::from_secs(20);

/// Plants bugs in a copy of the code and reports which tests find them
#[derive(Debug, Parser)]
#[command(
    after_help = "Examples:\n  mutants                        all bugs; this takes long\n  mutants --bug lease_counts_learners --keep\n  mutants --report docs/mutants.md\n  mutants --quick-build --only-simulator --minutes 30 --keep\n  mutants --changes 50 --minutes 60 --seeds 30\n  mutants --draw 300 --trial 21  the functions for a blind trial\n  mutants --trial 20             only the bugs of that trial"
)]
struct Arguments {
    /// Only this bug; can be repeated
    #[arg(long = "bug", value_name = "NAME")]
    bugs: Vec<String>,
    /// Only bugs of this kind; can be repeated
    #[arg(long = "kind", value_name = "KIND")]
    kinds: Vec<String>,
    /// Only the bugs of this blind trial
    #[arg(long, value_name = "NUMBER", conflicts_with = "changes")]
    trial: Option<u64>,
    /// Print this many functions, drawn by lot, in which the author of a new trial plants bugs
    #[arg(long, value_name = "COUNT", requires = "trial")]
    draw: Option<usize>,
    /// Instead of the bugs of the folder, try this many generated changes in each package of the machines
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    changes: Option<u64>,
    /// Number of seeds that the simulator tries for each bug
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Start no further trial after this time, which includes the build
    #[arg(long)]
    minutes: Option<u64>,
    /// Skip the unit tests
    #[arg(long)]
    only_simulator: bool,
    /// At the end, give each bug that the seeds have missed in a group a sweep of its own
    #[arg(long)]
    alone: bool,
    /// Reuse the dependencies of the workspace's development build; the build is shorter, and the runs are slower
    #[arg(long)]
    quick_build: bool,
    /// File for the table in Markdown
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Keep the copy, its build and the results of the seeds for the next time
    #[arg(long)]
    keep: bool,
    /// List all bugs, and plant none
    #[arg(long)]
    list: bool,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if let (Some(trial), Some(count)) = (arguments.trial, arguments.draw) {
        let drawn = lot::draw(trial, count)?;
        return Ok(drawn.iter().try_for_each(|function| writeln!(io::stdout(), "{function}"))?);
    }
    let ends = arguments.minutes.map(|minutes| Instant::now() + Duration::from_secs(60 * minutes));
    let mut all = match arguments.changes {
        Some(count) => sample::sample(usize::try_from(count)?)?,
        None => Bug::all()?,
    };
    if arguments.list {
        let mut out = io::stdout();
        for bug in arguments.chosen(&all)? {
            let Bug { name, kind, file, breaks, .. } = bug;
            let what = if bug.is_by_rule() { file } else { breaks };
            writeln!(out, "{name:44} {kind:14} {what}{}", bug.excused_mark())?;
        }
        return Ok(());
    }
    // The result is not needed yet. The call rejects an unknown name before the slow build starts.
    arguments.chosen(&all)?;
    let copy = SourceCopy::make(&all, arguments.keep, arguments.quick_build)?;
    let tests = programs::build(&copy, &mut all, !arguments.only_simulator)?;
    let try_all = if arguments.changes.is_some() { try_changes } else { try_bugs };
    let trials = try_all(&arguments, &copy, &tests, &arguments.chosen(&all)?, ends)?;
    writeln!(io::stdout(), "\n{}", table::summary(&trials))?;
    Ok(())
}

/// Tries the bugs of the folder: the seeds with groups, then the unit tests, and last the seeds with single bugs.
fn try_bugs(
    arguments: &Arguments,
    copy: &SourceCopy,
    tests: &[Tests],
    bugs: &[&Bug],
    ends: Option<Instant>,
) -> Result<Vec<Trial>> {
    let (names, seeds) = (part::names(copy)?, arguments.seeds);
    let parts: Vec<Part> =
        (1..=seeds).flat_map(|seed| names.iter().map(move |name| Part::new(name, seed))).collect();
    let numbers: Vec<usize> = bugs.iter().map(|bug| bug.number).collect();
    let earlier = fs::read_to_string(bug::root().join("docs/mutants.md")).unwrap_or_default();
    let hints: Vec<(usize, Part)> =
        bugs.iter().filter_map(|bug| Some((bug.number, table::hint(&earlier, &bug.name)?))).collect();
    let run = |part: &Part, active: &[usize], limit: Duration| part.run(copy, active, limit);
    let search = Search::new(run, Journal::open(&copy.journal(), seeds)?, ends);
    let report =
        |by_tests: &BTreeMap<usize, Found>| arguments.report_bugs(bugs, &parts, &search.journal(), by_tests);
    let reported = Mutex::new(Instant::now());
    let sweep = |is_alone: bool, by_tests: &BTreeMap<usize, Found>| -> Result<Vec<Trial>> {
        process::on_all_cores(&search::jobs(&parts, &numbers, &hints, is_alone), |job| {
            search.work(job)?;
            let mut reported = reported.lock().unwrap_or_else(PoisonError::into_inner);
            if reported.elapsed() >= REPORT_EVERY {
                writeln!(io::stdout(), "{}: {}", job.part, table::summary(&report(by_tests)?))?;
                *reported = Instant::now();
            }
            Ok(())
        })?;
        report(by_tests)
    };
    let mut by_tests = BTreeMap::new();
    let mut missed = sweep(false, &by_tests)?;
    missed.retain(|trial| matches!(trial.found, Found::NoTest { .. }));
    if !missed.is_empty() && !tests.is_empty() && !search.is_late() {
        let runner = TestRunner::open(copy, tests, 0)?;
        let found = process::on_all_cores(&missed, |trial| {
            Ok(if search.is_late() { None } else { Some((trial.bug.number, runner.find(&trial.bug)?)) })
        })?;
        by_tests.extend(found.into_iter().flatten());
    }
    let mut trials = report(&by_tests)?;
    if arguments.alone {
        trials = sweep(true, &by_tests)?;
    }
    for trial in &trials {
        writeln!(io::stdout(), "{:44} {}", trial.bug.name, table::found_by(trial))?;
    }
    for part in search.journal().broken() {
        writeln!(io::stdout(), "warning: {part} fails without a bug")?;
    }
    Ok(trials)
}

/// Tries generated changes, one at a time.
fn try_changes(
    arguments: &Arguments,
    copy: &SourceCopy,
    tests: &[Tests],
    changes: &[&Bug],
    ends: Option<Instant>,
) -> Result<Vec<Trial>> {
    let runner = TestRunner::open(copy, tests, arguments.seeds)?;
    let trials = Mutex::new(Vec::new());
    process::on_all_cores(changes, |&bug| {
        let begun = Instant::now();
        if ends.is_some_and(|ends| begun >= ends) {
            return Ok(());
        }
        let trial = Trial { found: runner.find(bug)?, bug: bug.clone(), tried: Tried::Alone };
        let took = begun.elapsed().as_secs();
        let mut trials = trials.lock().unwrap_or_else(PoisonError::into_inner);
        trials.push(trial);
        arguments.report_change(&trials, took)
    })?;
    Ok(trials.into_inner().unwrap_or_else(PoisonError::into_inner))
}

impl Arguments {
    /// The selected bugs.
    fn chosen<'a>(&self, all: &'a [Bug]) -> Result<Vec<&'a Bug>> {
        if let Some(name) = self.bugs.iter().find(|name| all.iter().all(|bug| bug.name != **name)) {
            bail!("there is no bug with the name {name}; --list shows all names");
        }
        let of_trial = self.trial.map(bug::names_of_trial).transpose()?;
        let is_asked_for = |bug: &&Bug| {
            (self.bugs.is_empty() || self.bugs.contains(&bug.name))
                && (self.kinds.is_empty() || self.kinds.contains(&bug.kind))
                && of_trial.as_ref().is_none_or(|names| names.contains(&bug.name))
        };
        Ok(all.iter().filter(is_asked_for).collect())
    }

    /// Writes what is known about the bugs to the report file, and returns it. `by_tests` has the results of the unit
    /// tests.
    fn report_bugs(
        &self,
        bugs: &[&Bug],
        parts: &[Part],
        journal: &Journal,
        by_tests: &BTreeMap<usize, Found>,
    ) -> Result<Vec<Trial>> {
        let mut trials = Vec::new();
        for &bug in bugs {
            let found = journal.found(bug.number).or_else(|| by_tests.get(&bug.number));
            let found = found.cloned().unwrap_or(Found::NoTest { seeds: 0, unit_tests: 0 });
            trials.push(Trial { bug: bug.clone(), found, tried: journal.tried(parts, bug.number) });
        }
        let mut notes = String::new();
        if bugs.iter().any(|bug| journal.found(bug.number).is_none() && !by_tests.contains_key(&bug.number)) {
            notes.push_str(
                "\nThe unit tests have not run for some or all of the bugs that the seeds did not find.",
            );
        }
        let broken = journal.broken();
        if !broken.is_empty() {
            notes.push_str("\nThese runs fail without a bug, so they could find none: ");
            notes.push_str(&broken.join(", "));
            notes.push('.');
        }
        self.write(&table::bugs(&trials, self.seeds, &notes))?;
        Ok(trials)
    }

    /// Prints the result of the last change, and writes the table to the report file. This happens after each
    /// trial, because the program may be interrupted.
    fn report_change(&self, trials: &[Trial], took: u64) -> Result<()> {
        let Some(Trial { bug, found, .. }) = trials.last() else { return Ok(()) };
        let (count, Bug { file, name, .. }) = (trials.len(), bug);
        writeln!(io::stdout(), "{count:3} {file} {name:44} {found} ({took} s){}", bug.excused_mark())?;
        self.write(&table::changes(&trials.iter().collect::<Vec<_>>(), self.seeds))
    }

    fn write(&self, table: &str) -> Result<()> {
        let Some(path) = &self.report else { return Ok(()) };
        fs::write(path, table).with_context(|| format!("{} cannot be written", path.display()))
    }
}
