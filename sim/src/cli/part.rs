//! `gritmesh sim part`: runs only the cluster of a default seed, or only one of its small worlds.
//!
//! A seed of a sweep fails if one of its parts fails. The tool that plants bugs tries the cheap parts first. It needs no
//! diagram, so a failed run is not repeated.

use std::io;

use clap::Args;

use super::context::{CliContext, refused};
use crate::options::TraceOptions;
use crate::run::alone;
use crate::run::{RunOptions, Verdict, parse_seed, run_cluster};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// `cluster`, or the name of a small world; without it, the names of the worlds are printed
    name: Option<String>,
    /// The seed, as in a sweep
    #[arg(long, default_value = "1")]
    seed: String,
}

pub(super) fn run_part(arguments: &Arguments, context: &mut CliContext<'_>) -> io::Result<u8> {
    let Some(name) = arguments.name.as_deref() else {
        alone::all().try_for_each(|world| writeln!(context.out, "world {}", world.name))?;
        return Ok(Verdict::Clean.exit_code());
    };
    if name == "cluster" {
        let trace = TraceOptions { lines_kept: 0, ..TraceOptions::default() };
        let options = RunOptions { trace, ..RunOptions::drawn(arguments.seed.clone()) };
        let report = run_cluster(options);
        write!(context.out, "{report}")?;
        return Ok(report.verdict().exit_code());
    }
    let Some(world) = alone::all().find(|world| world.name == name) else {
        return refused(format!("a seed has no part with the name {name}"), context);
    };
    let violations = alone::play([world], &parse_seed(&arguments.seed));
    for violation in &violations {
        writeln!(context.out, "finding    {}: {violation}", alone::CODE)?;
    }
    Ok(if violations.is_empty() { Verdict::Clean } else { Verdict::Safety }.exit_code())
}
