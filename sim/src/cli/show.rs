//! Prints the results of a run.

use std::io::{self, Write};
use std::time::Duration;

use crate::diagram::Diagram;
use crate::options::TraceOptions;
use crate::run::{Report, RunOptions, Verdict, run};

/// Maximum number of rows in the diagram after a failure.
const ROWS_MAX: usize = 40;

/// Prints the options of a run, so that a user can change them and run them again. Options from a file are not printed,
/// because the user has them already.
pub(super) fn options(options: &RunOptions, out: &mut dyn Write) -> io::Result<()> {
    match options.file {
        None => writeln!(out, "{}", options.to_short_toml()),
        Some(_) => Ok(()),
    }
}

/// Prints the report of a run with these options. After a failure, a diagram of the preceding events comes first.
pub(super) fn report(report: &Report, options: &RunOptions, out: &mut dyn Write) -> io::Result<()> {
    let first = report.findings.iter().map(|finding| finding.at).min();
    if let Some(at) = first {
        // The trace of the run no longer has the lines before the first finding, so the run is repeated.
        let trace = TraceOptions { keep_until: at, ..TraceOptions::default() };
        let again = run(options.again(trace));
        let gossip = report.verdict() == Verdict::Liveness;
        let diagram = Diagram { lines: &again.last_lines, rows_max: ROWS_MAX, gossip };
        writeln!(out, "\nbefore the first finding:\n\n{diagram}")?;
    }
    write!(out, "{report}")
}

/// Prints a warning if a run differs from the one whose fingerprint was recorded.
pub(super) fn difference(report: &Report, recorded: Option<&str>, log: &mut dyn Write) -> io::Result<()> {
    let fingerprint = report.fingerprint();
    let Some(recorded) = recorded.filter(|recorded| *recorded != fingerprint) else { return Ok(()) };
    writeln!(
        log,
        "warning: this is not the recorded run: its trace is {fingerprint}, and {recorded} was recorded. The build or \
         the options differ. To see the recorded run, use the build that recorded it, with the same options."
    )
}

/// Prints the speed of the simulation.
pub(super) fn speed(virtual_time: Duration, took: Duration, log: &mut dyn Write) -> io::Result<()> {
    let ratio = virtual_time.as_secs_f64() / took.as_secs_f64().max(f64::EPSILON);
    let (virtual_time, took) = (virtual_time.as_secs_f64(), took.as_secs_f64());
    writeln!(log, "{virtual_time:.1} s of virtual time in {took:.2} s: {ratio:.0} times real time")
}
