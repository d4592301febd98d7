//! The arguments of all commands.

mod actor;
mod cluster;
mod compat;
mod connection;
mod deploy;
mod disk;
mod grit;
mod new;
mod node;
mod reminder;
mod settings;
mod stuck;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;
use gritmesh_actor::KEY_BYTES_MAX;

use super::exit::EXIT_HELP;
use super::output::Format;
use crate::config::{Layers, LogFilter, LogFormat, parse_duration};

pub(super) use actor::{
    ActorArguments, ActorVerb, LetterArguments, LettersVerb, LogArguments, MigrateArguments, PauseArguments,
    PauseTypeArguments, ReplayArguments, ShowArguments, Subject, SubjectArguments, TypeArguments,
    VerifyArguments,
};
pub(super) use cluster::{ClusterVerb, FinalizeArguments};
pub(super) use compat::{CompareArguments, CompatVerb};
pub(super) use connection::ConnectionArguments;
pub(super) use deploy::{BuildArguments, DeployVerb, LogsArguments, PruneArguments, PushArguments};
pub(super) use disk::{DiskArguments, Grouping};
pub(super) use grit::{
    FsckArguments, GetArguments, GritVerb, ListArguments, ListRefsArguments, ObjectArguments, PutArguments,
    RefArguments, RefVerb, RemoveRefArguments, SetRefArguments,
};
pub(super) use new::NewArguments;
pub(super) use node::{DrainArguments, NodeVerb, ReplaceArguments, TargetArguments};
pub(super) use reminder::{ReminderArguments, ReminderVerb};
pub(super) use settings::{CheckArguments, ConfigVerb, SecretVerb};
pub(super) use stuck::{
    BulkArguments, ReplayAllArguments, SkipAllArguments, StuckArguments, StuckFilter, StuckVerb,
};

/// Virtual actors on identical nodes: start some nodes, and call any actor through any of them.
#[derive(Debug, Parser)]
#[command(
    version,
    arg_required_else_help = true,
    subcommand_required = true,
    after_help = format!("\
Examples:
  gritmesh dev                           three nodes in one process, to try things
  gritmesh up --name a                   one node, here
  gritmesh call counter/alice add 5      a call through the node on 127.0.0.1:8080
  gritmesh cluster status                who is there
{EXIT_HELP}")
)]
pub(super) struct Cli {
    #[command(subcommand)]
    pub(super) verb: Verb,
}

#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// Start a node
    Up(Box<UpArguments>),
    /// Start several nodes in one process, with temporary data
    Dev(DevArguments),
    /// Call an actor and print its answer as JSON
    Call(CallArguments),
    /// Send an actor a message without waiting for its result
    Send(SendArguments),
    /// The cluster as a whole
    #[command(subcommand, after_help = "Examples:\n  gritmesh cluster status")]
    Cluster(ClusterVerb),
    /// Nodes
    #[command(subcommand, after_help = "Examples:\n  gritmesh node ls\n  gritmesh node drain node-2 --wait")]
    Node(NodeVerb),
    /// Shards, and the location of actors
    #[command(
        subcommand,
        after_help = "Examples:\n  gritmesh shard ls\n  gritmesh shard where counter/alice"
    )]
    Shard(ShardVerb),
    /// Actors in memory, and the history of durable actors
    #[command(
        subcommand,
        after_help = "Examples:\n  gritmesh actor ls --all\n  gritmesh actor log account/alice\n  gritmesh actor verify account/alice"
    )]
    Actor(ActorVerb),
    /// Reminders: calls that durable actors have scheduled for themselves
    #[command(
        subcommand,
        after_help = "Examples:\n  gritmesh reminder ls\n  gritmesh reminder ls --type order"
    )]
    Reminder(ReminderVerb),
    /// Large objects, which are spread over the nodes
    #[command(subcommand, after_help = "Examples:\n  gritmesh grit put notes.txt\n  gritmesh grit ls")]
    Grit(GritVerb),
    /// Actor types that are added while the cluster runs
    #[command(
        subcommand,
        after_help = "Examples:\n  gritmesh deploy push ./cart\n  gritmesh deploy ls\n  gritmesh deploy rollback cart"
    )]
    Deploy(DeployVerb),
    /// Actors, messages and reminders that make no progress, and why
    Stuck(StuckArguments),
    /// What takes how much space on the disk of each node, by tenant and actor type
    Disk(DiskArguments),
    /// Check whether another build can read the states and messages of this one
    #[command(
        subcommand,
        after_help = "Examples:\n  gritmesh compat schema > schema.json\n  gritmesh compat check schema.json"
    )]
    Compat(CompatVerb),
    /// Create a project with a first actor
    New(NewArguments),
    /// Secrets of clusters
    #[command(subcommand, after_help = "Examples:\n  gritmesh secret new > cluster.secret")]
    Secret(SecretVerb),
    /// Settings
    #[command(subcommand, after_help = "Examples:\n  gritmesh config check --config node.toml")]
    Config(ConfigVerb),
    /// Print a script that completes commands in a shell
    #[command(
        after_help = "Examples:\n  gritmesh completions bash > ~/.local/share/bash-completion/completions/gritmesh\n  gritmesh completions zsh\n  gritmesh completions fish"
    )]
    Completions {
        /// Which shell
        shell: Shell,
    },
}

impl Verb {
    /// The output format of the result.
    pub(super) const fn format(&self) -> Format {
        match self {
            Self::Up(arguments) => arguments.format,
            Self::Dev(arguments) => arguments.format,
            Self::Call(arguments) => arguments.connection.format,
            Self::Send(arguments) => arguments.connection.format,
            Self::Cluster(verb) => verb.format(),
            Self::Node(verb) => verb.format(),
            Self::Shard(ShardVerb::Ls(connection)) => connection.format,
            Self::Shard(ShardVerb::Where(arguments)) => arguments.connection.format,
            Self::Actor(verb) => verb.format(),
            Self::Reminder(ReminderVerb::Ls(arguments)) => arguments.connection.format,
            Self::Grit(verb) => verb.format(),
            Self::Deploy(verb) => verb.format(),
            Self::Stuck(arguments) => arguments.format(),
            Self::Disk(arguments) => arguments.connection.format,
            Self::Compat(CompatVerb::Schema) => Format::Json,
            Self::Compat(CompatVerb::Check(arguments)) => arguments.format,
            Self::New(arguments) => arguments.format,
            Self::Config(ConfigVerb::Check(arguments)) => arguments.format,
            Self::Secret(SecretVerb::New(arguments)) => arguments.format,
            Self::Completions { .. } => Format::Table,
        }
    }

    /// The format of log lines and errors.
    pub(super) fn log_format(&self) -> LogFormat {
        match self {
            Self::Up(arguments) => arguments.layers().log_format(),
            Self::Dev(arguments) => arguments.log_format,
            _ => LogFormat::Pretty,
        }
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum ShardVerb {
    /// List the shards and their leaders
    #[command(after_help = "Examples:\n  gritmesh shard ls\n  gritmesh shard ls -o json")]
    Ls(ConnectionArguments),
    /// Show which node runs an actor, or would run it
    #[command(
        after_help = "Examples:\n  gritmesh shard where counter/alice\n  gritmesh shard where acme:counter/alice -o json"
    )]
    Where(WhereArguments),
}

#[derive(Debug, Args)]
#[command(after_help = "\
Settings come from the file, then from variables (GRITMESH_TIMEOUTS__CALL=5s sets `call` in `[timeouts]`), then
from flags. Ports are 7946 for peers and 8080 for HTTP; 0 picks a free one.

Examples:
  gritmesh up
  gritmesh up --name b --data b --listen 127.0.0.1:7947 --http 127.0.0.1:8081 --seeds 127.0.0.1:7946
  gritmesh up --listen 0.0.0.0:7946 --secret @cluster.secret --seeds a:7946,b:7946,c:7946
  gritmesh up --config node.toml --dump-config")]
pub(super) struct UpArguments {
    /// The data directory; each node needs its own
    #[arg(long, value_name = "DIR")]
    data: Option<String>,
    /// Where to listen for peers
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Where to serve HTTP, or `off`
    #[arg(long, value_name = "HOST:PORT")]
    http: Option<String>,
    /// The host at which others reach this node, if it listens on all addresses
    #[arg(long, value_name = "HOST")]
    advertise: Option<String>,
    /// Addresses of nodes to join through; all nodes may have the same list
    #[arg(long, value_name = "HOST:PORT,...")]
    seeds: Option<String>,
    /// Number of nodes that found the cluster, if the seed is one DNS name for all of them
    #[arg(long, value_name = "N")]
    expect: Option<String>,
    /// The name of the cluster; nodes with different names refuse each other
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// The name that commands show for the node
    #[arg(long)]
    name: Option<String>,
    /// The failure zone
    #[arg(long)]
    zone: Option<String>,
    /// How many shards the node gets, relative to the weights of other nodes
    #[arg(long, value_name = "N")]
    weight: Option<String>,
    /// The secret that all nodes of the cluster share, at least 16 characters; without it, a node listens on
    /// loopback only. With several secrets (several flags or lines), the node uses the first one, and accepts
    /// nodes that use any of them
    #[arg(long, value_name = "TEXT|@FILE")]
    secret: Vec<String>,
    /// The token that allows administrative requests from other machines
    #[arg(long, value_name = "TEXT|@FILE")]
    token: Option<String>,
    /// Number of engines that share the node's shards; 0 means one for every four cores
    #[arg(long, value_name = "N")]
    engines: Option<String>,
    /// Which log lines to write [default: info]
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// Format of log lines [default: pretty]
    #[arg(long, value_enum, value_name = "FORMAT")]
    log_format: Option<LogFormat>,
    /// A TOML file with settings
    #[arg(long, value_name = "FILE", env = "GRITMESH_CONFIG")]
    pub(super) config: Option<PathBuf>,
    /// Print the resulting settings, and exit
    #[arg(long)]
    pub(super) dump_config: bool,
    /// How to print the addresses of the node
    #[arg(short = 'o', long = "output", value_enum, value_name = "FORMAT", default_value_t)]
    format: Format,
}

impl UpArguments {
    /// The settings from the file, the environment and the flags. Flags override the rest.
    pub(super) fn layers(&self) -> Layers {
        Layers::new()
            .file(self.config.as_deref())
            .environment(std::env::vars_os())
            .flag("data", self.data.as_ref())
            .flag("listen", self.listen.as_ref())
            .flag("http", self.http.as_ref())
            .flag("advertise", self.advertise.as_ref())
            .flag("seeds", self.seeds.as_ref())
            .flag("expect", self.expect.as_ref())
            .flag("cluster", self.cluster.as_ref())
            .flag("name", self.name.as_ref())
            .flag("zone", self.zone.as_ref())
            .flag("weight", self.weight.as_ref())
            .flag("secret", (!self.secret.is_empty()).then(|| self.secret.join("\n")))
            .flag("token", self.token.as_ref())
            .flag("engines", self.engines.as_ref())
            .flag("log", self.log.as_ref())
            .flag("log_format", self.log_format)
    }
}

#[derive(Debug, Args)]
#[command(after_help = "\
The first node serves HTTP on 127.0.0.1:8080 if that is free, so that other commands find it by default.

Examples:
  gritmesh dev
  gritmesh dev --nodes 5 --http-base 9000")]
pub(super) struct DevArguments {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub(super) nodes: u16,
    /// Serve HTTP on this port and the ones after it; 0 picks free ports
    #[arg(long, value_name = "PORT")]
    pub(super) http_base: Option<u16>,
    /// Which log lines to write
    #[arg(long, value_name = "FILTER", default_value = "warn")]
    pub(super) log: LogFilter,
    /// Format of log lines
    #[arg(long, value_enum, value_name = "FORMAT", default_value_t = LogFormat::Pretty)]
    pub(super) log_format: LogFormat,
    /// How to print the addresses of the nodes
    #[arg(short = 'o', long = "output", value_enum, value_name = "FORMAT", default_value_t)]
    pub(super) format: Format,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Each argument is read as JSON, and taken as a text if it is none. A text of digits alone takes quotes that the shell
leaves: '\"1002\"'. Write -- before texts that begin with a dash.

Examples:
  gritmesh call counter/alice add 5
  gritmesh call account/alice transfer bob 30 --timeout 2s
  gritmesh call account/alice transfer --arg to=bob --arg n=30
  gritmesh call echo/x echo '{\"a\": [1, 2]}'
  gritmesh call acme:counter/alice get -o json --node 127.0.0.1:8081
  gritmesh call counter/alice get --node 127.0.0.1:8080,127.0.0.1:8081
  gritmesh call account/alice deposit 5 --tenant acme --key invoice-17")]
pub(super) struct CallArguments {
    #[command(flatten)]
    pub(super) message: MessageArguments,
    /// Timeout for the answer [default: that of the node, usually 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(super) timeout: Option<Duration>,
    /// Idempotency key: a durable actor runs a call with the same key only once within a day
    #[arg(long, value_name = "TEXT", value_parser = printable)]
    pub(super) key: Option<String>,
    #[command(flatten)]
    pub(super) connection: ConnectionArguments,
}

#[derive(Debug, Args)]
#[command(after_help = "\
A message to a durable actor is on the disks of a majority when this command ends, and runs once. One to a volatile actor
is in the memory of the node that took it, and is gone if that node is.

Examples:
  gritmesh send counter/alice add 5
  gritmesh send counter/alice add 5 --delay 10s
  gritmesh send counter/alice add 5 --key invoice-17")]
pub(super) struct SendArguments {
    #[command(flatten)]
    pub(super) message: MessageArguments,
    /// Delay before the message is delivered
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(super) delay: Option<Duration>,
    /// Idempotency key: a durable actor runs a message with the same key only once within a day
    #[arg(long, value_name = "TEXT", value_parser = printable)]
    pub(super) key: Option<String>,
    #[command(flatten)]
    pub(super) connection: ConnectionArguments,
}

/// An actor, one of its methods, and the arguments.
#[derive(Debug, Args)]
pub(super) struct MessageArguments {
    #[command(flatten)]
    pub(super) subject: Subject,
    /// The method
    pub(super) method: String,
    /// The arguments of the method
    #[arg(allow_negative_numbers = true)]
    pub(super) arguments: Vec<String>,
    /// An argument by the name of its parameter, instead of the arguments in order
    #[arg(long = "arg", value_name = "NAME=VALUE", value_parser = named, conflicts_with = "arguments")]
    pub(super) named: Vec<(String, String)>,
}

#[derive(Debug, Args)]
pub(super) struct WhereArguments {
    #[command(flatten)]
    pub(super) subject: Subject,
    #[command(flatten)]
    pub(super) connection: ConnectionArguments,
}

/// Splits `name=value`.
fn named(text: &str) -> Result<(String, String), String> {
    let parts = text.split_once('=').filter(|(name, _)| !name.is_empty());
    let (name, value) = parts.ok_or_else(|| "write `NAME=VALUE`, as in `n=5`".to_owned())?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Validates an idempotency key as a node does.
fn printable(text: &str) -> Result<String, String> {
    let fits =
        (1..=KEY_BYTES_MAX).contains(&text.len()) && text.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    match fits {
        true => Ok(text.to_owned()),
        false => Err(format!("a key has 1 to {KEY_BYTES_MAX} printable ASCII characters")),
    }
}
