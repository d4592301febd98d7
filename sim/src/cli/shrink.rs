//! `gritmesh sim shrink`: shrinks a failing run.
//!
//! The output file always has the smallest run found so far, so that the command can be interrupted at any time.

use std::io;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use clap::Args;

use super::context::{CliContext, refused};
use super::shape::OneRun;
use crate::options::TraceOptions;
use crate::options_file::save;
use crate::run::{LimitChoice, RunOptions, Verdict, flag, plan, run};
use crate::shrink::{ShrinkProgress, shrink};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    run: OneRun,
    /// Longest duration of the search in minutes
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    minutes: u64,
    /// Number of parallel runs; by default the number of cores
    #[arg(long)]
    jobs: Option<NonZero<u16>>,
    /// File for the smallest run, updated whenever a smaller one is found
    #[arg(long, value_name = "FILE", default_value = "shrunk.toml")]
    output: PathBuf,
}

pub(super) fn shrink_run(arguments: &Arguments, context: &mut CliContext<'_>) -> io::Result<u8> {
    let options = match arguments.run.options() {
        Ok((options, _)) => options,
        Err(error) => return refused(error, context),
    };
    let cores = thread::available_parallelism().unwrap_or(NonZero::<usize>::MIN);
    let jobs = arguments.jobs.map_or(cores, NonZero::from);
    let begun = (context.elapsed)();
    let limit = Duration::from_secs(60 * arguments.minutes);
    let mut failed: Option<io::Error> = None;
    let smallest = shrink(&options, jobs, &mut |ShrinkProgress { smallest, is_new, runs }| {
        let took = (context.elapsed)() - begun;
        let told = match is_new {
            true => save(smallest, None, &arguments.output).and_then(|()| {
                writeln!(context.log, "{:>4} s {runs:>5} runs: {}", took.as_secs(), size(smallest))
            }),
            false => Ok(()),
        };
        failed = told.err();
        failed.is_none() && took < limit
    });
    let failed = failed.or_else(|| record(smallest.as_ref()?, &arguments.output).err());
    let file = arguments.output.display();
    if let Some(error) = failed {
        return refused(format!("the run cannot be written to {file}: {error}"), context);
    }
    let Some(smallest) = smallest else {
        return refused("the run is clean: there is no failure to shrink", context);
    };
    writeln!(context.out, "from       {}\nto         {}", size(&options), size(&smallest))?;
    write!(context.out, "{}", plan(&smallest))?;
    writeln!(context.out, "replay     gritmesh sim replay {}", flag("options", &file.to_string()))?;
    Ok(Verdict::Clean.exit_code())
}

/// Performs a run, and writes its options with its fingerprint.
pub(super) fn record(options: &RunOptions, path: &Path) -> io::Result<()> {
    let report = run(options.again(TraceOptions::default()));
    save(options, Some(&report.fingerprint()), path)
}

/// Describes the size of a run.
fn size(options: &RunOptions) -> String {
    let plan = plan(options);
    let limits = match &options.limits {
        LimitChoice::Drawn => options.resolved().limits,
        chosen @ LimitChoice::Chosen(_) => chosen.clone(),
    };
    let LimitChoice::Chosen(limits) = limits else { unreachable!("resolved limits are always chosen") };
    format!(
        "{} faults, {} aims, {} small limits, {} nodes, {} shards, {} engines, {} s, {} % of the load",
        plan.spans().len(),
        plan.aims.len(),
        limits.len(),
        options.nodes,
        options.shards,
        options.engines,
        options.duration.as_secs(),
        options.load_percent,
    )
}
