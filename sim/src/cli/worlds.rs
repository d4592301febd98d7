//! `gritmesh sim worlds`: runs small worlds without a cluster, to repeat a violation or to try many seeds.

use std::io;

use clap::Args;
use clap::builder::PossibleValuesParser;
use gritmesh_runtime::Seed;

use super::context::CliContext;
use crate::run::Verdict;
use crate::run::alone::{self, SmallWorld};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// The worlds and drills to run; by default all
    #[arg(value_name = "WORLD", value_parser = PossibleValuesParser::new(alone::all().map(|world| world.name)))]
    names: Vec<String>,
    /// Number of seeds for each world; by default 100, and 10 for a drill
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    seeds: Option<u32>,
    /// The first seed; the other seeds are drawn from it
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
    for world in alone::all().filter(is_chosen) {
        failed += play_one(world, arguments, context)?;
    }
    Ok(if failed == 0 { Verdict::Clean } else { Verdict::Safety }.exit_code())
}

/// Runs the seeds of one world, and prints each violation. Returns their number.
fn play_one(world: &SmallWorld, arguments: &Arguments, context: &mut CliContext<'_>) -> io::Result<u32> {
    let begun = (context.elapsed)();
    // Some worlds take their plan from the high bits of the seed, so consecutive numbers would miss variants. The
    // first seed is used as it is, so that `--from` can repeat a violation.
    let (mut seed, mut rng) = (arguments.from, Seed::from_number(arguments.from).child(world.name).rng());
    let (mut run, mut failed) = (0_u32, 0);
    let seeds = arguments.seeds.unwrap_or_else(|| world.runs_per_hundred.min(100));
    while run < seeds && failed < arguments.failures {
        if let Err(violation) = world.run(seed) {
            writeln!(context.out, "finding      {violation}")?;
            failed += 1;
        }
        seed = rng.next_u64();
        run += 1;
    }
    let each_ms = ((context.elapsed)() - begun).as_secs_f64() * 1000.0 / f64::from(run);
    writeln!(context.out, "{:12} {run} run, {failed} failed", world.name)?;
    writeln!(context.log, "{:12} {each_ms:.1} ms for each seed", world.name)?;
    Ok(failed)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The first finding in a world that fails only if the highest bit of its seed is set.
    fn first_finding(from: u64, seeds: u32) -> Option<String> {
        let world = SmallWorld::toy(|seed| if seed >> 63 == 0 { Ok(()) } else { Err(seed.to_string()) });
        let arguments = Arguments { names: Vec::new(), seeds: Some(seeds), from, failures: 1 };
        let (mut input, mut out, mut log) = ("".as_bytes(), Vec::new(), Vec::new());
        let elapsed = || Duration::ZERO;
        let mut context = CliContext { input: &mut input, out: &mut out, log: &mut log, elapsed: &elapsed };
        play_one(&world, &arguments, &mut context).unwrap();
        String::from_utf8(out).unwrap().lines().find(|line| line.starts_with("finding")).map(str::to_owned)
    }

    #[test]
    fn a_small_first_seed_reaches_high_bits_and_the_printed_command_repeats_the_finding() {
        let finding = first_finding(1, 100).expect("some seed has its highest bit set");
        let (_, options) = finding.split_once("--from ").unwrap();
        let from = options.strip_suffix(" --seeds 1`").unwrap().parse().unwrap();
        assert_eq!(first_finding(from, 1), Some(finding));
    }
}
