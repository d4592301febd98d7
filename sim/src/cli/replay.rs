//! `gritmesh sim replay`: repeats a run, to show what happened in it.

mod moment;
mod step;

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use gritmesh_runtime::Instant;

use super::context::{CliContext, USAGE, check_distinct, exit_code, refused};
use super::edn::Edn;
use super::shape::OneRun;
use super::show;
use crate::options::TraceOptions;
use crate::run::{FINGERPRINT_DIGITS, Report, RunOptions, UNWRITTEN_TRACE, plan, run, run_and_inspect};
use crate::space_time::{LINES_MAX, SpaceTime};

/// How long the trace continues after the last event on the HTML page, so that the page can show which of the last
/// messages arrived. Most messages take a few milliseconds.
const ARRIVALS: Duration = Duration::from_secs(1);

/// The HTML page ends this long after the first violation that the run finds.
const AFTERMATH: Duration = Duration::from_millis(20);

/// The arguments that show one moment instead of the whole run. They conflict with the arguments that write files.
const MOMENTS: [&str; 4] = ["until", "text", "between", "node"];

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    run: OneRun,
    /// The first 12 digits of the trace's hash, as in the report of a failure. Warns if this run has others
    #[arg(long, value_name = "DIGITS", value_parser = fingerprint)]
    recorded: Option<String>,
    /// File for all events as text
    #[arg(long, value_name = "FILE", conflicts_with_all = MOMENTS)]
    trace: Option<PathBuf>,
    /// File for the clients' operations, in Jepsen format
    #[arg(long, value_name = "FILE", conflicts_with_all = MOMENTS)]
    edn: Option<PathBuf>,
    /// File for an HTML page that shows what led to the first finding
    #[arg(long, value_name = "FILE", conflicts_with_all = MOMENTS)]
    html: Option<PathBuf>,
    /// Shows one event after another, as the commands on the standard input request; `help` lists them. --until, --break
    /// and --node choose the first event
    #[arg(long, conflicts_with_all = ["between", "trace", "edn", "html"])]
    step: bool,
    #[command(flatten)]
    moments: moment::Moments,
}

fn fingerprint(text: &str) -> Result<String, String> {
    let is_valid = text.len() == FINGERPRINT_DIGITS && text.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_valid
        .then(|| text.to_ascii_lowercase())
        .ok_or_else(|| format!("{FINGERPRINT_DIGITS} hexadecimal digits are needed"))
}

pub(super) fn replay(arguments: &Arguments, context: &mut CliContext<'_>) -> io::Result<u8> {
    let (mut options, in_file) = match arguments.run.options() {
        Ok(options) => options,
        Err(error) => return refused(error, context),
    };
    let recorded = arguments.recorded.as_deref().or(in_file.as_deref());
    if recorded.is_some() && (arguments.step || arguments.moments.is_any()) {
        show::difference(&run(options.again(TraceOptions::default())), recorded, context.log)?;
    }
    if arguments.step {
        return step::step(&options, &arguments.moments, context);
    }
    if arguments.moments.is_any() {
        return arguments.moments.show(&options, context);
    }
    let [trace, edn, html] = [&arguments.trace, &arguments.edn, &arguments.html].map(Option::as_deref);
    check_distinct(&[options.file.as_deref().map(Path::new), trace, edn, html])?;
    let page = html.map(Page::create).transpose()?;
    if let Some(path) = trace {
        match File::create(path) {
            Ok(file) => {
                options.trace =
                    TraceOptions { sink: Some(Box::new(BufWriter::new(file))), ..TraceOptions::default() };
            }
            Err(error) => {
                let error = format!("the trace cannot be written to {}: {error}", path.display());
                return refused(error, context);
            }
        }
    }
    let Some(mut edn) = Edn::create(edn, context.log)? else { return Ok(USAGE) };
    write!(context.out, "{}", plan(&options))?;
    let again = options.again(TraceOptions::default());
    let (mut report, took) = timed(options, &mut edn, context);
    let unwritten = report.findings.extract_if(.., |finding| finding.code == UNWRITTEN_TRACE).next();
    let traced = unwritten.map_or(Ok(()), |finding| Err(io::Error::other(finding.detail)));
    show::report(&report, &again, context.out)?;
    if let (Some(path), Ok(())) = (trace, &traced) {
        writeln!(context.log, "{} events are in {}", report.events, path.display())?;
    }
    let drawn = page.map_or(Ok(()), |page| page.write(&report, &again, context.log));
    let written = edn.finish(context.log).and(drawn).and(traced);
    show::speed(report.virtual_time, took, context.log)?;
    show::difference(&report, recorded, context.log)?;
    exit_code(report.verdict(), written, context)
}

/// Performs a run and measures its real time.
fn timed(options: RunOptions, edn: &mut Edn, context: &CliContext<'_>) -> (Report, Duration) {
    let begun = (context.elapsed)();
    let report = run_and_inspect(options, |history| edn.write(history));
    (report, (context.elapsed)() - begun)
}

/// The file for an HTML page. It is created before the run, so that a wrong path costs no time.
struct Page<'a> {
    path: &'a Path,
    file: BufWriter<File>,
}

impl<'a> Page<'a> {
    fn create(path: &'a Path) -> io::Result<Self> {
        let file = File::create(path).map_err(|error| Self::unwritten(path, &error))?;
        Ok(Self { path, file: BufWriter::new(file) })
    }

    /// Writes the events before the first violation, or before the end of the run if there is none.
    fn write(mut self, report: &Report, options: &RunOptions, log: &mut dyn Write) -> io::Result<()> {
        let until = report.findings.first().map_or(Instant::MAX, |finding| finding.at + AFTERMATH);
        let keep_until = until + ARRIVALS;
        let trace = TraceOptions { lines_kept: LINES_MAX, keep_until, ..TraceOptions::default() };
        let again = run(options.again(trace));
        let written = SpaceTime { report, lines: &again.last_lines, until }.write(&mut self.file);
        written.and_then(|()| self.file.flush()).map_err(|error| Self::unwritten(self.path, &error))?;
        writeln!(log, "open {} in a browser", self.path.display())
    }

    fn unwritten(path: &Path, error: &io::Error) -> io::Error {
        io::Error::other(format!("the page cannot be written to {}: {error}", path.display()))
    }
}
