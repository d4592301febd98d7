//! Arguments of commands about single nodes.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::connection::ConnectionArguments;
use crate::cli::output::Format;
use crate::config::parse_duration;

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum NodeVerb {
    /// List the nodes
    #[command(after_help = "Examples:\n  gritmesh node ls\n  gritmesh node ls -o json")]
    Ls(ConnectionArguments),
    /// Move all shards off a node, so that it can be stopped
    #[command(
        after_help = "Examples:\n  gritmesh node drain node-2\n  gritmesh node drain 3f9a12c4 --wait --timeout 2m"
    )]
    Drain(DrainArguments),
    /// Let a drained node take shards again
    #[command(after_help = "Examples:\n  gritmesh node undrain node-2")]
    Undrain(TargetArguments),
    /// Wait until other nodes have all data of a node that lost its disk, then remove it
    #[command(
        after_help = "Start the new node with an empty data directory, before or after this command. When the \
        command has succeeded, you can replace the next disk.\n\n\
        Examples:\n  gritmesh node replace node-2\n  gritmesh node replace 3f9a12c4 --timeout 1h"
    )]
    Replace(ReplaceArguments),
    /// Remove a node that is down or has left for good
    #[command(after_help = "Examples:\n  gritmesh node forget node-2\n  gritmesh node forget 3f9a12c4")]
    Forget(TargetArguments),
}

impl NodeVerb {
    pub(in crate::cli) const fn format(&self) -> Format {
        match self {
            Self::Ls(connection) => connection.format,
            Self::Drain(arguments) => arguments.connection.format,
            Self::Replace(arguments) => arguments.connection.format,
            Self::Undrain(arguments) | Self::Forget(arguments) => arguments.connection.format,
        }
    }
}

#[derive(Debug, Args)]
pub(in crate::cli) struct DrainArguments {
    /// The node: its name, or the beginning of its id
    pub(in crate::cli) target: String,
    /// Wait until the node has no shards left, and show the progress
    #[arg(long)]
    pub(in crate::cli) wait: bool,
    /// Longest time to wait; the drain continues afterwards
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, requires = "wait")]
    pub(in crate::cli) timeout: Option<Duration>,
    /// Drain the node even if no other node can take its shards
    #[arg(long)]
    pub(in crate::cli) force: bool,
    #[command(flatten)]
    pub(in crate::cli) connection: ConnectionArguments,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ReplaceArguments {
    /// The lost node: its name, or the beginning of its id
    pub(in crate::cli) target: String,
    /// Longest time to wait; the nodes continue to copy afterwards
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(in crate::cli) timeout: Option<Duration>,
    #[command(flatten)]
    pub(in crate::cli) connection: ConnectionArguments,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct TargetArguments {
    /// The node: its name, or the beginning of its id
    pub(in crate::cli) target: String,
    #[command(flatten)]
    pub(in crate::cli) connection: ConnectionArguments,
}
