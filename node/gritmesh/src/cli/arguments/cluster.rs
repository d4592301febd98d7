//! Arguments of commands about the cluster as a whole.

use clap::{Args, Subcommand};

use super::connection::ConnectionArguments;
use crate::cli::output::Format;

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum ClusterVerb {
    /// Show all members, and whether the cluster is healthy
    #[command(
        after_help = "Examples:\n  gritmesh cluster status\n  gritmesh cluster status -o json --node 127.0.0.1:8081"
    )]
    Status(ConnectionArguments),
    /// Check that all shards and large objects have their copies; exits with 3 if some are missing
    #[command(after_help = "Examples:\n  gritmesh cluster redundancy\n  gritmesh cluster redundancy -o json")]
    Redundancy(ConnectionArguments),
    /// Let all shards use the data format of the release that all nodes run now; afterwards, no node can
    /// return to an older release
    #[command(
        after_help = "Examples:\n  gritmesh cluster finalize-upgrade --dry-run\n  gritmesh cluster finalize-upgrade"
    )]
    FinalizeUpgrade(FinalizeArguments),
}

impl ClusterVerb {
    pub(in crate::cli) const fn format(&self) -> Format {
        match self {
            Self::Status(connection) | Self::Redundancy(connection) => connection.format,
            Self::FinalizeUpgrade(arguments) => arguments.connection.format,
        }
    }
}

#[derive(Debug, Args)]
pub(in crate::cli) struct FinalizeArguments {
    /// Only print how many shards use the new format
    #[arg(long)]
    pub(in crate::cli) dry_run: bool,
    #[command(flatten)]
    pub(in crate::cli) connection: ConnectionArguments,
}
