//! `gritmesh sim run`: performs one run and reports its result.

mod twice;

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;

use super::context::{CliContext, USAGE, check_distinct, exit_code, refused};
use super::edn::Edn;
use super::shape::OneRun;
use super::show;
use crate::options::TraceOptions;
use crate::run::{Verdict, run_and_inspect};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    run: OneRun,
    /// File for the clients' operations, in Jepsen format
    #[arg(long, value_name = "FILE")]
    edn: Option<PathBuf>,
    /// Prints the options of the run as TOML, including all values that the seed draws, and does not run it
    #[arg(long, conflicts_with = "edn")]
    print_options: bool,
    /// Runs the simulation twice in parallel, and compares the two traces line by line
    #[arg(long, conflicts_with_all = ["print_options", "edn"])]
    twice: bool,
}

/// The exit code if two runs of one seed differ.
const NOT_REPEATED: u8 = 13;

pub(super) fn run_once(arguments: &Arguments, context: &mut CliContext<'_>) -> io::Result<u8> {
    let (options, recorded) = match arguments.run.options() {
        Ok(options) => options,
        Err(error) => return refused(error, context),
    };
    if arguments.print_options {
        write!(context.out, "{}", options.to_toml())?;
        return Ok(Verdict::Clean.exit_code());
    }
    check_distinct(&[options.file.as_deref().map(Path::new), arguments.edn.as_deref()])?;
    let Some(mut edn) = Edn::create(arguments.edn.as_deref(), context.log)? else { return Ok(USAGE) };
    show::options(&options, context.out)?;
    let again = options.again(TraceOptions::default());
    let begun = (context.elapsed)();
    let report = match arguments.twice {
        false => run_and_inspect(options, |history| edn.write(history)),
        true => match twice::compared([again.again(TraceOptions::default()), options]) {
            (report, None) => report,
            (_, Some(twice::Difference { line, texts: [one, other] })) => {
                writeln!(context.out, "verdict    not repeatable")?;
                writeln!(context.out, "the traces differ at line {line}:\n- {one}\n+ {other}")?;
                return Ok(NOT_REPEATED);
            }
        },
    };
    let took = (context.elapsed)() - begun;
    if report.verdict() != Verdict::Clean {
        write!(context.out, "{}", report.plan)?;
    }
    show::report(&report, &again, context.out)?;
    let written = edn.finish(context.log);
    show::speed(report.virtual_time, took, context.log)?;
    show::difference(&report, recorded.as_deref(), context.log)?;
    exit_code(report.verdict(), written, context)
}
