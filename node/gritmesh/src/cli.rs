//! The command line of the stock binary and of every application.
//!
//! Results go to standard output, everything else to standard error. The exit code says whether a retry can help;
//! `--help` and `docs/errors.md` list all codes.

mod actor;
mod arguments;
mod call;
mod cluster;
mod compat;
mod config;
mod deploy;
mod dev;
mod disk;
mod drain;
mod exit;
mod grit;
mod log;
mod new;
mod node_target;
mod output;
mod printable;
mod process;
mod quantities;
mod reminder;
mod replace;
mod requests;
mod secret;
mod stuck;
mod up;
mod upload;

use std::ffi::OsString;
use std::fmt;
use std::path::Path;
use std::process::ExitCode;

use clap::{ArgMatches, CommandFactory, FromArgMatches};

use crate::builder::NodeBuilder;
use crate::config::{Layers, LogFormat};
use arguments::{Cli, ClusterVerb, ConfigVerb, NodeVerb, ReminderVerb, SecretVerb, ShardVerb, Verb};
use output::{Format, Output};

const STOCK_NAME: &str = "gritmesh";

/// The call in the examples of the help, and its form in an application, which has other actor types. Both have the
/// same length, so that the explanations next to the examples stay aligned.
const STOCK_CALL: &str = "counter/alice add 5";
const ANY_CALL: &str = "TYPE/ID METHOD ARGS";

/// The command line of an application: `up`, `dev`, `call` and all other commands, with the application's own
/// actors.
///
/// `register` is called once for every node that starts. Settings that it changes override all other sources, also
/// after a reload, but `--dump-config` does not show them. It cannot change `log` or `log_format`. Help texts use
/// the program's name.
///
/// ```no_run
/// fn main() -> std::process::ExitCode {
///     gritmesh::main(gritmesh::samples::register)
/// }
/// ```
pub fn main(register: impl Fn(NodeBuilder) -> NodeBuilder) -> ExitCode {
    App::new(register).run(std::env::args_os())
}

/// A command that a program adds to the usual ones. For example, the stock binary adds the command `sim`.
#[derive(Clone, Debug)]
pub struct Extra {
    /// Name, arguments and help of the command.
    pub command: clap::Command,
    /// Runs the command.
    pub run: fn(&ArgMatches) -> ExitCode,
}

/// The command line of a program.
pub struct App<R> {
    register: R,
    extras: Vec<Extra>,
}

impl<R: Fn(NodeBuilder) -> NodeBuilder> App<R> {
    /// Creates the command line with the usual commands. `register` adds the actor types to each node that
    /// starts.
    pub const fn new(register: R) -> Self {
        Self { register, extras: Vec::new() }
    }

    /// Adds a command.
    #[must_use]
    pub fn with(mut self, extra: Extra) -> Self {
        self.extras.push(extra);
        self
    }

    /// Returns the definition of the whole command line, for documentation and shell completions. `name` is
    /// the program's name in the help texts.
    pub fn command(&self, name: &str) -> clap::Command {
        command(name, &self.extras)
    }

    /// Parses the arguments and runs the command. The first argument is the program's name.
    pub fn run(self, arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
        let arguments: Vec<OsString> = arguments.into_iter().collect();
        let name = program_name(arguments.first());
        let command = self.command(&name);
        let matches = match command.clone().try_get_matches_from(&arguments) {
            Ok(matches) => matches,
            Err(error) => return misused(&error, &arguments),
        };
        if let Some((verb, matches)) = matches.subcommand()
            && let Some(extra) = self.extras.iter().find(|extra| extra.command.get_name() == verb)
        {
            return (extra.run)(matches);
        }
        match Cli::from_arg_matches(&matches) {
            Ok(cli) => run(cli, command, &name, &self.register),
            Err(error) => misused(&error, &arguments),
        }
    }
}

/// Reports a wrong command line, or prints the help that the user requested.
fn misused(error: &clap::Error, arguments: &[OsString]) -> ExitCode {
    if error.use_stderr() && asks_for_json(arguments) {
        output::wrong_usage(&error.to_string());
    }
    if error.use_stderr() && wants_json_lines(arguments) {
        let text = error.to_string();
        let reason = text.strip_prefix("error: ").unwrap_or(&text);
        Output::new(Format::Table, LogFormat::Json).error(reason);
    } else {
        // If printing fails, the output is closed, so the error cannot be reported either.
        let _ = error.print();
    }
    ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2))
}

/// Whether an invalid command line requests JSON log lines.
fn wants_json_lines(arguments: &[OsString]) -> bool {
    let texts: Vec<&str> = arguments.iter().filter_map(|text| text.to_str()).collect();
    let by_flag =
        texts.contains(&"--log-format=json") || texts.windows(2).any(|pair| pair == ["--log-format", "json"]);
    match texts.get(1) {
        Some(&"up") => {
            by_flag || Layers::new().environment(std::env::vars_os()).log_format() == LogFormat::Json
        }
        Some(&"dev") => by_flag,
        _ => false,
    }
}

impl<R> fmt::Debug for App<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("App").field("extras", &self.extras).finish_non_exhaustive()
    }
}

/// Whether an invalid command line requests JSON output.
fn asks_for_json(arguments: &[OsString]) -> bool {
    let mut words =
        arguments.iter().filter_map(|word| word.to_str()).take_while(|word| *word != "--").peekable();
    while let Some(word) = words.next() {
        match word {
            "-o" | "--output" if words.peek() == Some(&"json") => return true,
            "-ojson" | "-o=json" | "--output=json" => return true,
            _ => {}
        }
    }
    false
}

fn program_name(first: Option<&OsString>) -> String {
    let name = first.and_then(|path| Path::new(path).file_name()).and_then(|name| name.to_str());
    name.unwrap_or(STOCK_NAME).to_owned()
}

/// Returns the definition of the whole command line. The examples in its help use the program's name.
fn command(name: &str, extras: &[Extra]) -> clap::Command {
    let command = Cli::command().display_name(name.to_owned()).bin_name(name.to_owned());
    let command = renamed(command, name);
    command.subcommands(extras.iter().map(|extra| extra.command.clone()))
}

fn renamed(mut command: clap::Command, name: &str) -> clap::Command {
    if let Some(help) = command.get_after_help().map(ToString::to_string) {
        let typed = |line: &str| match line.trim_start().strip_prefix(STOCK_NAME) {
            Some(rest) if name == STOCK_NAME => format!("  {name}{rest}"),
            Some(rest) => format!("  {name}{}", rest.replace(STOCK_CALL, ANY_CALL)),
            None => line.to_owned(),
        };
        command = command.after_help(help.lines().map(typed).collect::<Vec<_>>().join("\n"));
    }
    let verbs: Vec<String> = command.get_subcommands().map(|verb| verb.get_name().to_owned()).collect();
    verbs.into_iter().fold(command, |command, verb| command.mut_subcommand(verb, |verb| renamed(verb, name)))
}

fn run(
    cli: Cli,
    command: clap::Command,
    name: &str,
    register: &dyn Fn(NodeBuilder) -> NodeBuilder,
) -> ExitCode {
    let output = Output::new(cli.verb.format(), cli.verb.log_format());
    let done = match cli.verb {
        Verb::Up(arguments) => up::run(&arguments, &output, register),
        Verb::Dev(arguments) => dev::run(arguments, &output, name, register),
        Verb::Call(arguments) => call::call(arguments, &output),
        Verb::Send(arguments) => call::send(arguments, &output),
        Verb::Cluster(ClusterVerb::Status(connection)) => cluster::status(&connection, &output),
        Verb::Cluster(ClusterVerb::Redundancy(connection)) => replace::redundancy(&connection, &output),
        Verb::Cluster(ClusterVerb::FinalizeUpgrade(arguments)) => {
            cluster::finalize_upgrade(&arguments, &output)
        }
        Verb::Node(NodeVerb::Ls(connection)) => cluster::nodes(&connection, &output),
        Verb::Node(NodeVerb::Drain(arguments)) => drain::drain(&arguments, &output),
        Verb::Node(NodeVerb::Undrain(arguments)) => drain::undrain(&arguments, &output),
        Verb::Node(NodeVerb::Replace(arguments)) => replace::run(&arguments, &output),
        Verb::Node(NodeVerb::Forget(arguments)) => drain::forget(&arguments, &output),
        Verb::Shard(ShardVerb::Ls(connection)) => cluster::shards(&connection, &output),
        Verb::Shard(ShardVerb::Where(arguments)) => cluster::locate(&arguments, &output),
        Verb::Actor(verb) => actor::run(&verb, &output),
        Verb::Reminder(ReminderVerb::Ls(arguments)) => reminder::list(&arguments, &output),
        Verb::Grit(verb) => grit::run(&verb, &output),
        Verb::Deploy(verb) => deploy::run(&verb, &output),
        Verb::Stuck(arguments) => stuck::run(&arguments, &output),
        Verb::Disk(arguments) => disk::run(&arguments, &output),
        Verb::Compat(verb) => compat::run(&verb, &output, register),
        Verb::New(arguments) => new::create(&arguments, name, &output),
        Verb::Config(ConfigVerb::Check(arguments)) => config::check(&arguments, &output),
        Verb::Secret(SecretVerb::New(_)) => secret::new(&output),
        Verb::Completions { shell } => {
            let mut command = command;
            clap_complete::generate(shell, &mut command, name, &mut std::io::stdout());
            Ok(())
        }
    };
    match done.and_then(|()| output.check_written()) {
        Ok(()) => ExitCode::SUCCESS,
        // Programs get the error as the node has sent it.
        Err(failed) if output.is_json() => output.failed(&failed),
        Err(failed) => output.failed(&failed.renamed(STOCK_NAME, name)),
    }
}

#[cfg(test)]
mod tests;
