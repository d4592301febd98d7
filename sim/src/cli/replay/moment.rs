//! Shows the state of the nodes at one moment of a run, or the changes between two moments.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use gritmesh_runtime::Instant;
use parking_lot::Mutex;

use crate::cli::context::{CliContext, refused};
use crate::diagram::Diagram;
use crate::options::TraceOptions;
use crate::run::{RunOptions, Verdict, run, run_cluster};
use crate::world::NodeIndex;

/// Maximum number of rows in the diagram of the events before the moment.
const ROWS_MAX: usize = 25;

/// The value of `--break` that selects the first finding. Any other value is a text to search for in the
/// trace.
pub(super) const FINDING: &str = "finding";

#[derive(Debug, Args)]
pub(crate) struct Moments {
    /// Prints the state of the nodes at this time, in seconds as in the trace, instead of the report
    #[arg(long, value_name = "SECONDS", value_parser = parse_time)]
    pub(super) until: Option<Instant>,
    /// Prints the state of the nodes at the first trace line with this text, or at the first finding if the text
    /// is "finding"
    #[arg(long = "break", value_name = "TEXT", conflicts_with = "until")]
    pub(super) text: Option<String>,
    /// Prints the changes in the nodes between two times
    #[arg(long, num_args = 2, value_names = ["SECONDS", "SECONDS"], value_parser = parse_time, conflicts_with_all = ["until", "text"])]
    between: Vec<Instant>,
    /// Shows only this node
    #[arg(long, value_name = "NUMBER", value_parser = parse_node)]
    node: Option<u16>,
}

/// Parses a node as in the trace, for example n2, or its number.
fn parse_node(text: &str) -> Result<u16, String> {
    text.strip_prefix('n')
        .unwrap_or(text)
        .parse()
        .map_err(|_| "expected a node, for example 2 or n2".to_owned())
}

/// Parses a time as in the trace, for example 12.000317.
fn parse_time(text: &str) -> Result<Instant, String> {
    let seconds: f64 = text.parse().map_err(|_| "expected seconds, for example 12.000317".to_owned())?;
    let since = Duration::try_from_secs_f64(seconds).map_err(|error| error.to_string())?;
    Ok(Instant::ZERO + since)
}

impl Moments {
    /// Whether the user has given any argument that asks for the state of nodes.
    pub(super) const fn is_any(&self) -> bool {
        self.until.is_some() || self.text.is_some() || !self.between.is_empty() || self.node.is_some()
    }

    /// The only node to show, if the user selected one.
    pub(super) fn node(&self, options: &RunOptions) -> Result<Option<NodeIndex>, String> {
        match self.node {
            Some(node) if node >= options.nodes => {
                Err(format!("there is no node {node}: the run has {}", options.nodes))
            }
            node => Ok(node.map(NodeIndex)),
        }
    }

    /// Prints the selected states or changes.
    pub(super) fn show(&self, options: &RunOptions, context: &mut CliContext<'_>) -> io::Result<u8> {
        let node = match self.node(options) {
            Ok(node) => node,
            Err(error) => return refused(error, context),
        };
        let (moments, line) = match (&self.text, self.until) {
            (Some(text), _) => match first_with(text, options) {
                Some((at, line)) => (vec![at], Some(line)),
                None if text == FINDING => return refused("the run is clean: it has no finding", context),
                None => return refused(format!("no line of the trace has the text {text:?}"), context),
            },
            (None, Some(until)) => (vec![until], None),
            (None, None) => match self.between[..] {
                [before, after] if before <= after => (vec![before, after], None),
                [] => return refused("--node needs --until, --break, --between or --step", context),
                _ => return refused("--between needs two times, the earlier one first", context),
            },
        };
        let last = moments.iter().copied().max().unwrap_or(Instant::ZERO);
        let trace = TraceOptions { keep_until: last, ..TraceOptions::default() };
        let report = run_cluster(RunOptions { capture_at: moments.clone(), ..options.again(trace) });
        if report.captured_states.len() < moments.len() {
            let took = report.virtual_time.as_secs_f64();
            return refused(format!("the run ends at {took} s, before the requested time"), context);
        }
        if let [before, after] = &report.captured_states[..] {
            write!(context.out, "{}", before.changes(after, node))?;
            return Ok(Verdict::Clean.exit_code());
        }
        let diagram = Diagram { lines: &report.last_lines, rows_max: ROWS_MAX, gossip: false };
        writeln!(context.out, "{diagram}")?;
        if let Some(line) = line {
            writeln!(context.out, "{line}\n")?;
        }
        for state in &report.captured_states {
            write!(context.out, "{}", state.text(node))?;
        }
        Ok(Verdict::Clean.exit_code())
    }
}

/// Finds the first line of the trace that contains a text. Returns its time and the line.
fn first_with(text: &str, options: &RunOptions) -> Option<(Instant, String)> {
    if text == FINDING {
        let report = run(options.again(TraceOptions { lines_kept: 0, ..TraceOptions::default() }));
        return report.findings.first().map(|finding| (finding.at, finding.to_string()));
    }
    let found = Arc::new(Mutex::new(None));
    let search = Search { text: text.to_owned(), line: Vec::new(), found: Arc::clone(&found) };
    run(options.again(TraceOptions { sink: Some(Box::new(search)), ..TraceOptions::default() }));
    let line: String = found.lock().take()?;
    let at = line.split_whitespace().next().and_then(|time| parse_time(time).ok())?;
    Some((at, line.trim().to_owned()))
}

/// Searches for a text in a trace while it is written.
struct Search {
    text: String,
    line: Vec<u8>,
    found: Arc<Mutex<Option<String>>>,
}

impl Write for Search {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.line.extend_from_slice(bytes);
        if self.line.ends_with(b"\n") {
            let line = String::from_utf8_lossy(&self.line);
            if line.contains(&self.text) {
                self.found.lock().get_or_insert_with(|| line.into_owned());
            }
            self.line.clear();
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
