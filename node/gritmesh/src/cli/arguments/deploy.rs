//! Arguments of commands about deployments.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::connection::ConnectionArguments;
use crate::cli::output::Format;

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum DeployVerb {
    /// Send a bundle to the cluster, and run its actor types on all nodes
    #[command(after_help = "\
The bundle is a WebAssembly module, an archive (.tar or .tar.gz), or a folder with a file `gritmesh.toml`. The same
content under the same name and version is the same build, so the command can be repeated.

Examples:
  gritmesh deploy push ./cart
  gritmesh deploy push counter.wasm --name counter --version 2
  gritmesh deploy push ./cart --ramp 10
  gritmesh deploy push ./cart --watch")]
    Push(PushArguments),
    /// List the builds that were deployed
    #[command(after_help = "Examples:\n  gritmesh deploy ls\n  gritmesh deploy ls -o json")]
    Ls(ConnectionArguments),
    /// Show a build
    #[command(after_help = "Examples:\n  gritmesh deploy describe cart-2-1767225600000")]
    Describe(BuildArguments),
    /// Change the share of actors that a build runs
    #[command(after_help = "Examples:\n  gritmesh deploy ramp cart-2-1767225600000 --percent 50")]
    Ramp(RampArguments),
    /// Let a build run all actors
    #[command(after_help = "Examples:\n  gritmesh deploy promote cart-2-1767225600000")]
    Promote(BuildArguments),
    /// Return to the previous build
    #[command(after_help = "\
If a build still loads or runs a share of the actors, the command cancels it, and the current build stays. A loaded
build with a share of 0 does not count: the command would replace the current build. Remove such a build with
`deploy prune BUILD`.

Examples:
  gritmesh deploy rollback cart
  gritmesh deploy rollback cart --force")]
    Rollback(RollbackArguments),
    /// Remove builds that nothing needs; the nodes also do this by themselves
    #[command(after_help = "Examples:\n  gritmesh deploy prune --dry-run\n  gritmesh deploy prune")]
    Prune(PruneArguments),
    /// Show what keeps a build from being pruned
    #[command(after_help = "Examples:\n  gritmesh deploy why-not-pruned cart-1-1767139200000")]
    WhyNotPruned(BuildArguments),
    /// Show what happened to the builds, the newest first
    #[command(
        after_help = "Examples:\n  gritmesh deploy logs\n  gritmesh deploy logs cart-2-1767225600000 --limit 200"
    )]
    Logs(LogsArguments),
}

impl DeployVerb {
    pub(in crate::cli) const fn format(&self) -> Format {
        match self {
            Self::Push(PushArguments { connection, .. })
            | Self::Ls(connection)
            | Self::Describe(BuildArguments { connection, .. })
            | Self::Ramp(RampArguments { build: BuildArguments { connection, .. }, .. })
            | Self::Promote(BuildArguments { connection, .. })
            | Self::Rollback(RollbackArguments { connection, .. })
            | Self::Prune(PruneArguments { connection, .. })
            | Self::WhyNotPruned(BuildArguments { connection, .. })
            | Self::Logs(LogsArguments { connection, .. }) => connection.format,
        }
    }
}

#[derive(Debug, Args)]
pub(in crate::cli) struct PushArguments {
    /// A WebAssembly module, an archive, or a folder
    #[arg(value_name = "PATH")]
    pub(in crate::cli) path: PathBuf,
    /// The name that all versions share [default: that in gritmesh.toml, or that of the file or folder]
    #[arg(long)]
    pub(in crate::cli) name: Option<String>,
    /// The version [default: that in gritmesh.toml, or one derived from the content]
    #[arg(long, value_name = "TEXT")]
    pub(in crate::cli) version: Option<String>,
    /// The share of actors that the build runs; undo 0 with `deploy prune BUILD`, not `rollback` [default: all]
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(0..=100))]
    pub(in crate::cli) ramp: Option<u8>,
    /// Do nothing unless this build is current
    #[arg(long, value_name = "BUILD")]
    pub(in crate::cli) if_current: Option<String>,
    /// Replace actor types of the nodes themselves or of another bundle; only a ramp of this can be rolled back
    #[arg(long)]
    pub(in crate::cli) take_over: bool,
    /// Send the bundle again whenever it changes; versions are derived from the content
    #[arg(long, conflicts_with_all = ["version", "if_current"])]
    pub(in crate::cli) watch: bool,
    #[command(flatten)]
    pub(in crate::cli) connection: ConnectionArguments,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct BuildArguments {
    /// The build: its id, or its hash
    #[arg(value_name = "BUILD")]
    pub(in crate::cli) build: String,
    #[command(flatten)]
    pub(in crate::cli) connection: ConnectionArguments,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct RampArguments {
    #[command(flatten)]
    pub(in crate::cli) build: BuildArguments,
    /// The new share; it can only grow, because an actor that has moved to the build stays there
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(0..=100))]
    pub(in crate::cli) percent: u8,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct RollbackArguments {
    /// The name that all versions share
    #[arg(value_name = "NAME")]
    pub(in crate::cli) name: String,
    /// Roll back even if the earlier build cannot read the state of some actors, which then wait, or takes a
    /// type from another bundle
    #[arg(long)]
    pub(in crate::cli) force: bool,
    #[command(flatten)]
    pub(in crate::cli) connection: ConnectionArguments,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct PruneArguments {
    /// Only this build: its id, or its hash
    #[arg(value_name = "BUILD")]
    pub(in crate::cli) build: Option<String>,
    /// Only list the builds that would be removed
    #[arg(long)]
    pub(in crate::cli) dry_run: bool,
    #[command(flatten)]
    pub(in crate::cli) connection: ConnectionArguments,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct LogsArguments {
    /// Only this build, by its id
    #[arg(value_name = "BUILD")]
    pub(in crate::cli) build: Option<String>,
    /// Maximum number of decisions to read; those that change no build's state are not shown
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(in crate::cli) limit: u16,
    #[command(flatten)]
    pub(in crate::cli) connection: ConnectionArguments,
}
