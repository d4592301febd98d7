//! Plants bugs, one at a time, in a copy of the code, and reports which test finds each.
//!
//! **Problem.** Nobody knows how many bugs the checkers of the simulator miss. The author of a checker had
//! only certain bugs in mind.
//!
//! **Design.** The folder `bugs/` describes each bug as a replacement of text in one source file; [`rules`] generate
//! further bugs from the code. A copy of all tracked files, under the target directory, includes all bugs, each behind
//! a switch that a process reads at startup. For each bug, the tool runs the copy's simulator with the default seeds
//! and the unit tests of the machines, with only this bug active, until one of them finds it. It skips
//! those that never run the changed code. The result is a table in
//! Markdown. The tool removes the copy at the end, unless `--keep` is given.
//!
//! **Deliberately absent.** Bugs in code that the simulator does not run: the network, the storage engine, the
//! public interfaces.

mod bug;
mod check;
mod copy;
mod edit;
mod process;
mod programs;
mod rules;
mod sample;
mod table;
mod trial;

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Parser;

use bug::Bug;
use copy::SourceCopy;
use trial::{TestRunner, Trial};

/// Plants bugs in a copy of the code and reports which tests find them
#[derive(Debug, Parser)]
#[command(
    after_help = "Examples:\n  mutants                        all bugs; this takes long\n  mutants --bug lease_counts_learners --keep\n  mutants --report docs/mutants.md\n  mutants --changes 50 --minutes 20 --seeds 30"
)]
struct Arguments {
    /// Only this bug; can be repeated
    #[arg(long = "bug", value_name = "NAME")]
    bugs: Vec<String>,
    /// Only bugs of this kind; can be repeated
    #[arg(long = "kind", value_name = "KIND")]
    kinds: Vec<String>,
    /// Instead of the bugs of the folder, try this many generated changes in each package of the machines
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    changes: Option<u64>,
    /// Number of seeds that the simulator tries for each bug
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Start no further bug after this time
    #[arg(long)]
    minutes: Option<u64>,
    /// Skip the unit tests
    #[arg(long)]
    only_simulator: bool,
    /// File for the table in Markdown
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Keep the copy and its build for the next time
    #[arg(long)]
    keep: bool,
    /// List all bugs, and plant none
    #[arg(long)]
    list: bool,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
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
    let copy = SourceCopy::make(&all, arguments.keep)?;
    let runner = TestRunner::open(copy, &mut all, arguments.seeds, !arguments.only_simulator)?;
    let trials = Mutex::new(Vec::new());
    let chosen: Vec<(usize, &Bug)> = arguments.chosen(&all)?.into_iter().enumerate().collect();
    let ends = arguments.minutes.map(|minutes| Instant::now() + Duration::from_secs(60 * minutes));
    process::on_all_cores(&chosen, |&(place, bug)| {
        let begun = Instant::now();
        if ends.is_some_and(|ends| begun >= ends) {
            return Ok(());
        }
        let trial = Trial { found: runner.find(bug)?, bug: bug.clone() };
        let took = begun.elapsed().as_secs();
        let mut trials = trials.lock().unwrap_or_else(PoisonError::into_inner);
        trials.push((place, trial));
        arguments.report(&trials, took)
    })?;
    let trials = trials.into_inner().unwrap_or_else(PoisonError::into_inner);
    let trials: Vec<Trial> = trials.into_iter().map(|(_, trial)| trial).collect();
    writeln!(io::stdout(), "\n{}", table::summary(&trials))?;
    Ok(())
}

impl Arguments {
    /// The selected bugs.
    fn chosen<'a>(&self, all: &'a [Bug]) -> Result<Vec<&'a Bug>> {
        if let Some(name) = self.bugs.iter().find(|name| all.iter().all(|bug| bug.name != **name)) {
            bail!("there is no bug with the name {name}; --list shows all names");
        }
        let is_asked_for = |bug: &&Bug| {
            (self.bugs.is_empty() || self.bugs.contains(&bug.name))
                && (self.kinds.is_empty() || self.kinds.contains(&bug.kind))
        };
        Ok(all.iter().filter(is_asked_for).collect())
    }

    /// Prints the result of the last trial, and writes the table to the report file. This happens after each
    /// trial, because the program may be interrupted.
    fn report(&self, trials: &[(usize, Trial)], took: u64) -> Result<()> {
        let Some((_, Trial { bug, found })) = trials.last() else { return Ok(()) };
        let (count, Bug { file, name, .. }) = (trials.len(), bug);
        let place = if bug.is_by_rule() { format!("{file} ") } else { String::new() };
        writeln!(io::stdout(), "{count:3} {place}{name:44} {found} ({took} s){}", bug.excused_mark())?;
        let Some(path) = &self.report else { return Ok(()) };
        let mut sorted: Vec<&(usize, Trial)> = trials.iter().collect();
        sorted.sort_by_key(|(place, _)| *place);
        let sorted: Vec<&Trial> = sorted.into_iter().map(|(_, trial)| trial).collect();
        let write = if self.changes.is_some() { table::changes } else { table::bugs };
        let text = write(&sorted, self.seeds);
        fs::write(path, &text).with_context(|| format!("{} cannot be written", path.display()))
    }
}
