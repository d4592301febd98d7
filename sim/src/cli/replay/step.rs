//! `gritmesh sim replay --step`: goes through the events of a run, forwards and backwards.
//!
//! The run is not paused. It is performed once to record its events, and again for each state that the user asks for:
//! the same seed gives the same run, so the state at any event can be captured later. A step back is therefore as easy
//! as a step forward.
//!
//! Commands come from the standard input, one on each line, from a person or from another program.

use std::io::{self, IsTerminal};

use gritmesh_runtime::Instant;

use super::moment::{FINDING, Moments};
use crate::cli::context::{CliContext, refused};
use crate::cluster::ClusterState;
use crate::options::TraceOptions;
use crate::run::{RunOptions, Verdict, run, run_cluster};
use crate::space_time::LINES_MAX;
use crate::trace::{Kind, Line};
use crate::world::NodeIndex;

const HELP: &str = "\
next [NODE]          the next event, of one node or of any: next n2
back [NODE]          the previous event
continue [TEXT]      the next event with this text; without a text, the first finding
state [NODE] [TEXT]  the state of the nodes at this event, or its lines with this text: state n2 shard 3
quit                 ends
The first letter of a command is enough. An empty line repeats the last command.
";

/// A command of the user, which moves through the events or shows one.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Command {
    Next(Option<NodeIndex>),
    Back(Option<NodeIndex>),
    Continue(String),
    State(Option<NodeIndex>, String),
    Help,
    Quit,
}

/// Shows the event that the arguments select, and performs commands until the input ends.
pub(super) fn step(options: &RunOptions, moments: &Moments, context: &mut CliContext<'_>) -> io::Result<u8> {
    let (mut steps, first) = match Steps::new(options, moments, LINES_MAX) {
        Ok(begun) => begun,
        Err(error) => return refused(error, context),
    };
    context.out.write_all(first.as_bytes())?;
    let is_interactive = io::stdin().is_terminal();
    let mut last = Command::Next(None);
    loop {
        if is_interactive {
            write!(context.log, "next, back, continue, state, help or quit> ")?;
            context.log.flush()?;
        }
        let mut typed = String::new();
        if context.input.read_line(&mut typed)? == 0 {
            return Ok(Verdict::Clean.exit_code());
        }
        let performed = match typed.trim() {
            "" => Ok(last.clone()),
            typed => parse(typed),
        };
        match performed.and_then(|command| Ok((steps.perform(&command)?, command))) {
            Ok((_, Command::Quit)) => return Ok(Verdict::Clean.exit_code()),
            Ok((shown, command)) => {
                context.out.write_all(shown.as_bytes())?;
                last = command;
            }
            Err(error) => writeln!(context.log, "error: {error}")?,
        }
    }
}

/// Parses a command: its name or the beginning of its name, and its arguments.
fn parse(typed: &str) -> Result<Command, String> {
    let (name, arguments) = typed.split_once(' ').map_or((typed, ""), |(name, rest)| (name, rest.trim()));
    let (first, rest) = arguments.split_once(' ').unwrap_or((arguments, ""));
    let number = first.strip_prefix('n').and_then(|number| number.parse().ok());
    let node = number.map(NodeIndex);
    let only_node = || match node.is_some() || arguments.is_empty() {
        true if rest.is_empty() => Ok(node),
        _ => Err(format!("{arguments:?} is no node, such as n2")),
    };
    let names = ["next", "back", "continue", "state", "help", "quit"];
    match names.into_iter().find(|known| known.starts_with(name)) {
        Some("next") => Ok(Command::Next(only_node()?)),
        Some("back") => Ok(Command::Back(only_node()?)),
        Some("continue") => Ok(Command::Continue(arguments.to_owned())),
        Some("state") => {
            let text = if node.is_some() { rest } else { arguments };
            Ok(Command::State(node, text.trim().to_owned()))
        }
        Some("help") => Ok(Command::Help),
        Some("quit") => Ok(Command::Quit),
        _ => Err(format!("there is no command {name:?}, only {}", names.join(", "))),
    }
}

/// The events of a run, and the current one.
struct Steps<'a> {
    options: &'a RunOptions,
    lines: Vec<Line>,
    /// The index of the current event.
    at: usize,
    /// The time and the text of the first violation that the run has found.
    finding: Option<(Instant, String)>,
}

impl<'a> Steps<'a> {
    /// Performs the run, and goes to the event that the arguments select. Also returns the text that shows this event.
    /// Keeps only the last `lines_kept` lines of the trace.
    fn new(options: &'a RunOptions, moments: &Moments, lines_kept: usize) -> Result<(Self, String), String> {
        let node = moments.node(options)?;
        let trace = TraceOptions { lines_kept, ..TraceOptions::default() };
        let report = run(options.again(trace));
        let finding = report.findings.first().map(|finding| (finding.at, finding.to_string()));
        let mut lines = report.last_lines;
        let note = match lines.first().filter(|_| lines.len() >= lines_kept) {
            Some(first) => format!(
                "note: the run is too long, so the events before {} are left out; `--trace` writes all events\n",
                first.record.at
            ),
            None => String::new(),
        };
        lines.retain(|line| {
            // Events of tasks are left out, because there may be a thousand of them between two other events.
            let is_of_task =
                matches!(line.record.kind, Kind::Spawned | Kind::Polled | Kind::Ended | Kind::Woken);
            !is_of_task && is_of(line, node)
        });
        let from = moments.until.unwrap_or(Instant::ZERO);
        let at = lines.partition_point(|line| line.record.at < from);
        if at == lines.len() {
            return Err(format!("there is no event after {from}"));
        }
        let mut steps = Self { options, lines, at, finding };
        let first = match moments.text.as_deref() {
            Some(FINDING) => steps.go_to_finding()?,
            Some(text) if !steps.lines[at].to_string().contains(text) => steps.go_to(text)?,
            _ => steps.current(),
        };
        Ok((steps, note + &first))
    }

    /// Performs a command. Returns the text to show.
    fn perform(&mut self, command: &Command) -> Result<String, String> {
        match command {
            Command::Next(node) => self.find(false, |line| is_of(line, *node)),
            Command::Back(node) => self.find(true, |line| is_of(line, *node)),
            Command::Continue(text) if text.is_empty() => self.go_to_finding(),
            Command::Continue(text) => self.go_to(text),
            Command::State(node, text) => self.state(*node, text),
            Command::Help => Ok(HELP.to_owned()),
            Command::Quit => Ok(String::new()),
        }
    }

    fn go_to(&mut self, text: &str) -> Result<String, String> {
        self.find(false, |line| line.to_string().contains(text))
    }

    /// Goes to the last event before the first finding.
    fn go_to_finding(&mut self) -> Result<String, String> {
        let (at, finding) = self.finding.clone().ok_or("the run is clean: it has no finding")?;
        self.at = self.lines.partition_point(|line| line.record.at <= at).saturating_sub(1);
        Ok(format!("{}{finding}\n", self.current()))
    }

    /// Goes to the next event that `is_wanted` accepts, or to the previous one if `back` is set.
    fn find(&mut self, back: bool, is_wanted: impl Fn(&Line) -> bool) -> Result<String, String> {
        let found = match back {
            true => self.lines[..self.at].iter().rposition(is_wanted),
            false => self.lines[self.at + 1..].iter().position(is_wanted).map(|after| self.at + 1 + after),
        };
        self.at = found.ok_or(if back {
            "there is no such event before this one"
        } else {
            "there is no such event after this one"
        })?;
        Ok(self.current())
    }

    /// The current event as text.
    fn current(&self) -> String {
        format!("{}\n", self.lines[self.at])
    }

    /// Performs the run again up to the current event, and describes the nodes after all events of this instant.
    fn state(&self, node: Option<NodeIndex>, text: &str) -> Result<String, String> {
        if let Some(node) = node.filter(|node| node.0 >= self.options.nodes) {
            return Err(format!("there is no node {node}: the run has {}", self.options.nodes));
        }
        let at = self.lines[self.at].record.at;
        let trace = TraceOptions { lines_kept: 0, ..TraceOptions::default() };
        let report = run_cluster(RunOptions { capture_at: vec![at], ..self.options.again(trace) });
        let state = report.captured_states.first().ok_or("the run ends before its nodes can be described")?;
        Ok(with_text(state, text).text(node))
    }
}

fn is_of(line: &Line, node: Option<NodeIndex>) -> bool {
    node.is_none() || line.record.node == node
}

/// Keeps only the lines of a state that contain `text`. Consecutive spaces in a line count as one space.
fn with_text(state: &ClusterState, text: &str) -> ClusterState {
    let has_text = |line: &(&String, &String)| {
        let words: Vec<&str> = line.0.split_whitespace().chain(line.1.split_whitespace()).collect();
        words.join(" ").contains(text)
    };
    let nodes = state.nodes.iter().map(|(node, lines)| {
        let lines = lines.iter().filter(has_text).map(|(key, value)| (key.clone(), value.clone()));
        (*node, lines.collect())
    });
    ClusterState { at: state.at, nodes: nodes.collect() }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::{Args, FromArgMatches};

    use super::*;

    #[test]
    fn a_note_says_which_events_are_left_out() {
        let matches = Moments::augment_args(clap::Command::new("replay")).get_matches_from(["replay"]);
        let moments = Moments::from_arg_matches(&matches).unwrap();
        let duration = Duration::from_secs(1);
        let options = RunOptions { nodes: 1, duration, only_cluster: true, ..RunOptions::of_seed("9") };
        let all =
            run(options.again(TraceOptions { lines_kept: LINES_MAX, ..TraceOptions::default() })).last_lines;

        let (steps, shown) = Steps::new(&options, &moments, LINES_MAX).unwrap();
        assert_eq!(shown, steps.current());

        let left_out = all.len() / 2;
        let (steps, shown) = Steps::new(&options, &moments, all.len() - left_out).unwrap();
        let (note, event) = shown.split_once('\n').unwrap();
        assert!(
            note.contains(&format!("the events before {} are left out", all[left_out].record.at)),
            "{note}"
        );
        assert_eq!(event, steps.current());
    }

    #[test]
    fn commands_are_parsed_with_their_arguments() {
        let node = Some(NodeIndex(2));
        for (typed, command) in [
            ("next", Command::Next(None)),
            ("n n2", Command::Next(node)),
            ("back n2", Command::Back(node)),
            ("c started life 2", Command::Continue("started life 2".to_owned())),
            ("state n2 shard 3", Command::State(node, "shard 3".to_owned())),
            ("s shard 3", Command::State(None, "shard 3".to_owned())),
            ("s", Command::State(None, String::new())),
            ("q", Command::Quit),
        ] {
            assert_eq!(parse(typed), Ok(command), "{typed}");
        }
        for (typed, said) in
            [("jump", "no command \"jump\""), ("next 2", "such as n2"), ("b n2 n3", "such as n2")]
        {
            assert!(parse(typed).unwrap_err().contains(said), "{typed}");
        }
    }
}
