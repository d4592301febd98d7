//! `gritmesh sim`: runs, repeats and shrinks simulations.

mod context;
mod edn;
mod marks;
mod part;
mod progress;
mod replay;
mod run;
mod scale;
mod shape;
mod show;
mod shrink;
mod sweep;
mod worlds;

use std::io;

use clap::{Args, Subcommand};

pub use context::CliContext;

/// Runs whole clusters in virtual time, with faults, from a seed
#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub struct SimArgs {
    #[command(subcommand)]
    command: Command,
}

const EXIT_CODES: &str = "Exit codes:
   0  clean
   1  the reader of the output has closed it
   2  the command or its options are invalid
  10  liveness: the cluster did not recover, or did not serve again
  11  safety: an invariant broke
  12  crash: a node panicked, or its tasks woke each other without end
  13  the same seed and options gave two different runs
  14  a sweep of 1,000 or more seeds never reached one of the marks that it lists at its end";

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs one simulation
    #[command(
        after_help = "Examples:\n  gritmesh sim run --seed 3\n  gritmesh sim run --seed $(git rev-parse HEAD) --nodes 7\n  gritmesh sim run --seed 3 --print-options > run.toml"
    )]
    Run(run::Arguments),
    /// Repeats a run, with its planned faults and its trace as text
    #[command(
        after_help = "Examples:\n  gritmesh sim replay --seed 3 --trace trace.txt\n  gritmesh sim replay --options run.toml\n  gritmesh sim replay --seed 3 --html run.html\n  gritmesh sim replay --seed 3 --break finding --node 2\n  gritmesh sim replay --seed 3 --between 12 12.5\n  gritmesh sim replay --seed 3 --step"
    )]
    Replay(replay::Arguments),
    /// Removes from a failing run all faults that the failure does not need
    #[command(after_help = "Example:\n  gritmesh sim shrink --seed 3 --minutes 5 --output shrunk.toml")]
    Shrink(shrink::Arguments),
    /// Runs many simulations, one for each seed
    #[command(
        after_help = "Examples:\n  gritmesh sim sweep --seeds 1000\n  gritmesh sim sweep --seeds 1000 --nodes 3 --jobs 4"
    )]
    Sweep(sweep::Arguments),
    /// Runs only the small worlds, which test single machines in milliseconds
    #[command(
        after_help = "Examples:\n  gritmesh sim worlds\n  gritmesh sim worlds replicas --seeds 10000\n  gritmesh sim worlds replicas --from 4711 --seeds 1"
    )]
    Worlds(worlds::Arguments),
    /// Runs one part of a default seed, for the tool that plants bugs
    #[command(hide = true)]
    Part(part::Arguments),
    /// Measures the behaviour of clusters of up to thousands of members
    Scale(scale::ScaleArgs),
}

impl SimArgs {
    /// Executes the command. Returns the exit code.
    ///
    /// # Errors
    /// If the reader of the output has closed it, or an error cannot be reported.
    pub fn run(self, context: &mut CliContext<'_>) -> io::Result<u8> {
        let ended = match self.command {
            Command::Run(arguments) => run::run_once(&arguments, context),
            Command::Replay(arguments) => replay::replay(&arguments, context),
            Command::Shrink(arguments) => shrink::shrink_run(&arguments, context),
            Command::Sweep(arguments) => sweep::sweep(&arguments, context),
            Command::Worlds(arguments) => worlds::play(&arguments, context),
            Command::Part(arguments) => part::run_part(&arguments, context),
            Command::Scale(arguments) => scale::scale(&arguments, context),
        };
        match ended {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => context::refused(error, context),
            ended => ended,
        }
    }
}

#[cfg(test)]
mod tests;
