//! `gritmesh sim worlds`: runs small worlds without a cluster, to repeat a violation or to try many seeds.

use std::io;

use clap::Args;
use clap::builder::PossibleValuesParser;

use super::context::CliContext;
use crate::run::Verdict;
use crate::run::alone::{SmallWorld, WORLDS};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// The worlds to run; by default all
    #[arg(value_name = "WORLD", value_parser = PossibleValuesParser::new(WORLDS.iter().map(|world| world.name)))]
    names: Vec<String>,
    /// Number of seeds for each world
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    seeds: u32,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Number of failing seeds after which a world ends
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    failures: u32,
}

pub(super) fn play(arguments: &Arguments, context: &mut CliContext<'_>) -> io::Result<u8> {
    let is_chosen = |world: &&SmallWorld| {
        arguments.names.is_empty() || arguments.names.iter().any(|name| name == world.name)
    };
    let mut failed = 0;
    for world in WORLDS.iter().filter(is_chosen) {
        failed += play_one(world, arguments, context)?;
    }
    Ok(if failed == 0 { Verdict::Clean } else { Verdict::Safety }.exit_code())
}

/// Runs the seeds of one world, and prints each violation. Returns their number.
fn play_one(world: &SmallWorld, arguments: &Arguments, context: &mut CliContext<'_>) -> io::Result<u32> {
    let begun = (context.elapsed)();
    let (mut run, mut failed) = (0, 0);
    while run < arguments.seeds && failed < arguments.failures {
        if let Err(violation) = world.run(arguments.from.wrapping_add(run.into())) {
            writeln!(context.out, "finding      {violation}")?;
            failed += 1;
        }
        run += 1;
    }
    let each_ms = ((context.elapsed)() - begun).as_secs_f64() * 1000.0 / f64::from(run);
    writeln!(context.out, "{:12} {run} run, {failed} failed", world.name)?;
    writeln!(context.log, "{:12} {each_ms:.1} ms for each seed", world.name)?;
    Ok(failed)
}
