//! The stock `gritmesh` binary: nodes with the sample actors, the administrative command line, and the simulator.
//!
//! An application with its own actors gets the same command line from `gritmesh::main`. This binary is such an
//! application. It adds `sim`, which runs the same nodes in virtual time.

mod allocator;

use std::process::ExitCode;
use std::time::Instant;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use gritmesh::cli::{App, Extra};
use gritmesh_sim::cli::{CliContext, SimArgs};

fn main() -> ExitCode {
    allocator::configure();
    let sim = Extra { command: SimArgs::augment_args(Command::new("sim")), run: simulate };
    let register = |node| gritmesh::samples::register(node).version(env!("CARGO_PKG_VERSION"));
    App::new(register).with(sim).run(std::env::args_os())
}

fn simulate(matches: &ArgMatches) -> ExitCode {
    let arguments = match SimArgs::from_arg_matches(matches) {
        Ok(arguments) => arguments,
        Err(error) => error.exit(),
    };
    let begun = Instant::now();
    let mut context = CliContext {
        input: &mut std::io::BufReader::new(std::io::stdin()),
        out: &mut std::io::stdout().lock(),
        log: &mut std::io::stderr(),
        elapsed: &|| begun.elapsed(),
    };
    match arguments.run(&mut context) {
        Ok(code) => ExitCode::from(code),
        // The reader has closed the output, so the error cannot be printed either.
        Err(_) => ExitCode::from(1),
    }
}
