//! Output of commands, and their errors.

use std::error::Error;
use std::io::{ErrorKind, Write};
use std::process::ExitCode;
use std::sync::OnceLock;

use clap::ValueEnum;
use comfy_table::Table;
use comfy_table::presets::NOTHING;
use serde_json::{Value, json};

use super::exit::Exit;
use super::printable::{one_row, printable, printable_json};
use crate::config::{ConfigError, LogFormat};
use crate::http_client::ApiError;
use crate::start_error::StartError;

/// The output format of a result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum Format {
    /// For people
    #[default]
    Table,
    /// For programs
    Json,
}

/// Why a command failed.
#[derive(Debug)]
pub(super) enum CommandError {
    /// A node refused the request, or no node answered. The second value is a hint for the user, which
    /// depends on the command's arguments.
    Refused(ApiError, Option<String>),
    /// The command cannot run with these arguments.
    Usage(String),
    /// A setting is wrong.
    Setting(String),
    /// The node cannot start.
    NotStarted(String),
    /// The command failed after its start.
    Broken(String),
}

impl CommandError {
    pub(super) fn exit(&self) -> Exit {
        match self {
            Self::Refused(api_error, _) => Exit::of(api_error),
            Self::Usage(_) | Self::Setting(_) | Self::NotStarted(_) => Exit::Usage,
            Self::Broken(_) => Exit::Refused,
        }
    }

    /// Puts the name of this program into the commands that a node suggests. The node does not know which program
    /// has called it, so it names the stock binary.
    pub(super) fn renamed(mut self, stock_name: &str, name: &str) -> Self {
        if let Self::Refused(ApiError(document), _) = &mut self
            && let Some(Value::String(detail)) = document.get_mut("detail")
        {
            *detail = detail.replace(&format!("`{stock_name} "), &format!("`{name} "));
        }
        self
    }

    /// Returns the error as one JSON document: the one that the node sent, or one with the same fields. Adds
    /// the exit code, and a hint if there is one.
    fn document(&self) -> Value {
        let (ApiError(mut document), hint) = match self {
            Self::Refused(api_error, hint) => {
                (api_error.clone(), hint.as_deref().or_else(|| hint_of(api_error.code())))
            }
            Self::Usage(reason) => (ApiError::new("usage", reason), None),
            Self::Setting(reason) => (ApiError::new("bad_setting", reason), None),
            Self::NotStarted(reason) => (ApiError::new("cannot_start", reason), None),
            Self::Broken(reason) => (ApiError::new("failed", reason), None),
        };
        document["message"] = document["detail"].clone();
        document["exit"] = self.exit().code().into();
        if let Some(hint) = hint {
            document["hint"] = hint.into();
        }
        document
    }
}

impl From<ApiError> for CommandError {
    fn from(api_error: ApiError) -> Self {
        Self::Refused(api_error, None)
    }
}

impl From<StartError> for CommandError {
    fn from(error: StartError) -> Self {
        Self::NotStarted(one_line(&error))
    }
}

impl From<ConfigError> for CommandError {
    fn from(error: ConfigError) -> Self {
        Self::Setting(one_line(&error))
    }
}

/// Returns an error with its causes, on one line. Leaves out a cause whose text is already in the line.
pub(super) fn one_line(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let detail = error.to_string();
        if !text.ends_with(&detail) {
            text = format!("{text}: {detail}");
        }
        cause = error.source();
    }
    text.replace('\n', " ")
}

/// Writes results and messages.
#[derive(Debug)]
pub(super) struct Output {
    format: Format,
    /// The format of lines on standard error.
    log_format: LogFormat,
    /// The first error of standard output.
    unwritten: OnceLock<std::io::Error>,
}

impl Output {
    pub(super) const fn new(format: Format, log_format: LogFormat) -> Self {
        Self { format, log_format, unwritten: OnceLock::new() }
    }

    pub(super) fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Prints lines of the result.
    pub(super) fn line(&self, text: &str) {
        self.print(&printable(text));
    }

    /// The command continues after an error, because its work may be half done. A closed pipe is no error: the reader has
    /// seen enough.
    fn print(&self, line: &str) {
        if let Err(error) = writeln!(std::io::stdout().lock(), "{line}")
            && error.kind() != ErrorKind::BrokenPipe
        {
            self.unwritten.get_or_init(|| error);
        }
    }

    /// Fails if a part of the result is lost, for example because standard output is a file on a full disk.
    pub(super) fn check_written(&self) -> Result<(), CommandError> {
        self.unwritten.get().map_or(Ok(()), |error| {
            Err(CommandError::Broken(format!(
                "the command is done, but its result cannot be written: {error}"
            )))
        })
    }

    /// Prints a line on standard error.
    pub(super) fn note(&self, text: &str) {
        self.log("INFO", text, text);
    }

    /// Reports an error.
    pub(super) fn error(&self, reason: &str) {
        self.log("ERROR", reason, &format!("error: {}", one_row(reason)));
    }

    /// Prints a line on standard error. If logs are in JSON, the line has the format of a log line, but the log filter
    /// never hides it.
    fn log(&self, level: &str, message: &str, plain: &str) {
        let line = match self.log_format {
            LogFormat::Pretty => printable(plain),
            LogFormat::Json => {
                let timestamp = humantime::format_rfc3339_micros(std::time::SystemTime::now()).to_string();
                let target = module_path!();
                let message = message.split_whitespace().collect::<Vec<_>>().join(" ");
                let line =
                    json!({ "timestamp": timestamp, "level": level, "message": message, "target": target });
                printable_json(&line.to_string())
            }
        };
        let _ = writeln!(std::io::stderr().lock(), "{line}");
    }

    /// Prints a value as indented JSON, which is readable for people, too.
    pub(super) fn json(&self, value: &Value) {
        self.print(&printable_json(&format!("{value:#}")));
    }

    /// Prints the result of a command: the value for programs, or the text for people.
    pub(super) fn answer(&self, value: &Value, text: &str) {
        match self.is_json() {
            true => self.json(value),
            false => self.line(text),
        }
    }

    /// Prints a value as one line of JSON, for output that may have several values.
    pub(super) fn json_line(&self, value: &Value) {
        self.print(&printable_json(&value.to_string()));
    }

    /// Prints rows under a header.
    pub(super) fn table<const N: usize>(&self, header: [&str; N], rows: Vec<[String; N]>) {
        let mut table = Table::new();
        table.load_style(NOTHING).set_header(header.map(str::to_uppercase));
        for row in rows {
            table.add_row(row.map(|cell| one_row(&cell)));
        }
        self.line(&table.trim_fmt());
    }

    /// Reports why a command failed, and returns its exit code.
    pub(super) fn failed(&self, failed: &CommandError) -> ExitCode {
        if self.is_json() {
            self.json_line(&failed.document());
        }
        match failed {
            CommandError::Refused(api_error, hint) => {
                self.note(&format!("error[{}]: {}", one_row(api_error.code()), one_row(api_error.detail())));
                if let Some(hint) = hint.as_deref().or_else(|| hint_of(api_error.code())) {
                    self.note(&format!("hint: {hint}"));
                }
            }
            CommandError::Usage(reason)
            | CommandError::Setting(reason)
            | CommandError::NotStarted(reason)
            | CommandError::Broken(reason) => self.error(reason),
        }
        failed.exit().into()
    }
}

/// Reports a wrong command line as JSON. clap prints the same error as text for people.
pub(super) fn wrong_usage(said: &str) {
    let first = said.split("\n\n").next().unwrap_or_default();
    let reason = first.trim_start_matches("error: ").split_whitespace().collect::<Vec<_>>().join(" ");
    Output::new(Format::Json, LogFormat::Pretty).json_line(&CommandError::Usage(reason).document());
}

/// A field of a JSON object as a table cell.
pub(super) fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::String(text) if text.is_empty() => "-".into(),
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

fn hint_of(code: &str) -> Option<&'static str> {
    Some(match code {
        "unreachable" => {
            "start a node with `up` or `dev`, or give the HTTP address of a node, with its port, as `--node HOST:PORT`"
        }
        "not_a_node" => {
            "`--node` takes the HTTP address of a node (default port 8080), not its address for peers"
        }
        "unknown_type" => "`cluster status -o json` lists the types that each node hosts",
        "bad_arguments" => {
            "arguments are parsed as JSON, or else taken as strings; quote them for your shell"
        }
        "not_delivered" | "no_leader" | "overloaded" | "busy" => "the call did not run; try again",
        "unknown_outcome" => {
            "the command may have taken effect; check before you retry, or give calls a `--key`"
        }
        "no_answer" => "the query changed nothing; try again",
        "misdirected" => "use the address of the node, or add the host to its setting `http_hosts`",
        "no_quorum" => "the call did not run; a majority of the actor's replicas cannot be reached",
        "disk_full" => "the change was not made; `disk` shows which nodes have no room",
        "newer_state" => {
            "the call did not run; start a node with the newer build of your application, or deploy that build again"
        }
        "broken_history" => {
            "other replicas may have the missing data; see the log of the node that leads the actor"
        }
        "last_node" => "start another node, or drain this one anyway with `--force`",
        "unauthorized" => "give the node's own token with `--token @FILE`, or in the variable GRITMESH_TOKEN",
        "forbidden" => {
            "start the node with `--token`, or reach it on its own machine through 127.0.0.1, if it listens there"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use gritmesh_runtime::DiskError;

    use super::*;

    #[test]
    fn a_local_failure_does_not_blame_the_node() {
        let document = CommandError::Broken("cannot write no/x".to_owned()).document();
        assert_eq!(document["title"], "The command failed");
    }

    #[test]
    fn a_suggested_command_has_the_name_of_the_program() {
        let refused = ApiError::new("failed", "`gritmesh.toml`: see `gritmesh deploy ls`");
        let document = CommandError::from(refused).renamed("gritmesh", "cart").document();
        assert_eq!(document["detail"], "`gritmesh.toml`: see `cart deploy ls`");
    }

    #[test]
    fn a_cause_is_named_once() {
        let source = std::io::Error::other("no such device").into();
        let error = DiskError::Io { operation: "reading", path: "data".into(), source };
        assert_eq!(one_line(&error), "reading `data` failed: no such device");
    }
}
