//! Arguments of commands about actors.

use std::str::FromStr;

use clap::{Args, Subcommand};
use gritmesh_actor::codec;
use gritmesh_runtime::ActorAddress;

use super::connection::ConnectionArguments;
use crate::cli::output::{CommandError, Format};

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum ActorVerb {
    /// List actors in memory on one node or on all, or all durable actors that have a state
    #[command(
        after_help = "Examples:\n  gritmesh actor ls\n  gritmesh actor ls --type counter --all --limit 1000\n  gritmesh actor ls --stored --type order --prefix 2026-\n  gritmesh actor ls --stored --type order --where 'state.total > 100 && state.status == \"open\"'"
    )]
    Ls(ActorArguments),
    /// Show the steps of a durable actor, newest first
    #[command(
        after_help = "Examples:\n  gritmesh actor log counter/alice\n  gritmesh actor log account/alice --limit 5 --from 120\n  gritmesh actor log account/alice -o json"
    )]
    Log(LogArguments),
    /// Show the state of a durable actor after a step
    #[command(
        after_help = "Examples:\n  gritmesh actor show counter/alice\n  gritmesh actor show account/alice --step 120\n  gritmesh actor show account/alice --step 3f9a12c4d0b7"
    )]
    Show(ShowArguments),
    /// Verify the history of a durable actor: every step, every object, every hash
    #[command(
        after_help = "Examples:\n  gritmesh actor verify counter/alice\n  gritmesh actor verify counter/alice --limit 1000"
    )]
    Verify(VerifyArguments),
    /// Pause a durable actor; calls fail, and messages wait
    #[command(
        after_help = "Examples:\n  gritmesh actor pause account/alice\n  gritmesh actor pause account/alice \"the books are being checked\""
    )]
    Pause(PauseArguments),
    /// Resume a paused actor
    #[command(after_help = "Examples:\n  gritmesh actor resume account/alice")]
    Resume(SubjectArguments),
    /// Pause all actors of a type in the whole cluster, or one of their methods; calls fail, and messages wait
    #[command(
        after_help = "Examples:\n  gritmesh actor pause-type account \"the books are being checked\"\n  gritmesh actor pause-type account --method transfer"
    )]
    PauseType(PauseTypeArguments),
    /// Resume a paused type with all its methods, or one method
    #[command(
        after_help = "Examples:\n  gritmesh actor resume-type account\n  gritmesh actor resume-type account --method transfer"
    )]
    ResumeType(TypeArguments),
    /// Delete a durable actor: its state, its reminders and its history
    #[command(after_help = "Examples:\n  gritmesh actor delete account/alice")]
    Delete(SubjectArguments),
    /// Store the states of all actors of a type in the form of its newest version
    #[command(
        after_help = "Examples:\n  gritmesh actor migrate order --dry-run\n  gritmesh actor migrate order\n  gritmesh actor migrate order --tenant acme"
    )]
    Migrate(MigrateArguments),
    /// Dead letters: messages that an actor has refused or could not read
    #[command(
        subcommand,
        after_help = "Examples:\n  gritmesh actor letters ls account/bob\n  gritmesh actor letters replay account/bob account/alice 7"
    )]
    Letters(LettersVerb),
    /// Show the messages in an actor's outbox, which the receivers have not acknowledged
    #[command(after_help = "Examples:\n  gritmesh actor outbox account/alice")]
    Outbox(SubjectArguments),
}

impl ActorVerb {
    pub(in crate::cli) const fn format(&self) -> Format {
        match self {
            Self::Ls(arguments) => arguments.connection.format,
            Self::Log(arguments) => arguments.subject.connection.format,
            Self::Show(arguments) => arguments.subject.connection.format,
            Self::Verify(arguments) => arguments.subject.connection.format,
            Self::Pause(arguments) => arguments.subject.connection.format,
            Self::PauseType(arguments) => arguments.which.connection.format,
            Self::ResumeType(arguments) => arguments.connection.format,
            Self::Migrate(arguments) => arguments.connection.format,
            Self::Letters(LettersVerb::Ls(arguments))
            | Self::Outbox(arguments)
            | Self::Resume(arguments)
            | Self::Delete(arguments) => arguments.connection.format,
            Self::Letters(LettersVerb::Replay(arguments)) => arguments.letter.subject.connection.format,
            Self::Letters(LettersVerb::Drop(arguments) | LettersVerb::Skip(arguments)) => {
                arguments.subject.connection.format
            }
        }
    }
}

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum LettersVerb {
    /// List the dead letters of an actor
    #[command(after_help = "Examples:\n  gritmesh actor letters ls account/bob")]
    Ls(SubjectArguments),
    /// Run a dead letter again
    #[command(
        after_help = "Examples:\n  gritmesh actor letters replay account/bob account/alice 7\n  gritmesh actor letters replay account/bob account/alice 7 --attempt 2\n  gritmesh actor letters replay account/bob account/alice 7 --with 12\n  gritmesh actor letters replay account/bob outside 1767225600000000"
    )]
    Replay(ReplayArguments),
    /// Delete a dead letter
    #[command(after_help = "Examples:\n  gritmesh actor letters drop account/bob account/alice 7")]
    Drop(LetterArguments),
    /// Turn a message that is retried into a dead letter, so that those behind it continue
    #[command(
        after_help = "Examples:\n  gritmesh actor outbox account/alice\n  gritmesh actor letters skip account/bob account/alice 7"
    )]
    Skip(LetterArguments),
}

/// The actor that a command is about.
#[derive(Clone, Debug, Args)]
pub(in crate::cli) struct Subject {
    /// The actor: `type/id`, or `tenant:type/id`
    #[arg(value_name = "ACTOR")]
    address: TypedAddress,
    /// The actor's tenant, if the address has none
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
}

/// An address as the user has typed it. `default:counter/a` and `counter/a` differ only if `--tenant` is given.
#[derive(Clone, Debug)]
struct TypedAddress {
    address: ActorAddress,
    has_tenant: bool,
}

impl FromStr for TypedAddress {
    type Err = <ActorAddress as FromStr>::Err;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let has_tenant = text.split_once('/').is_some_and(|(head, _)| head.contains(':'));
        Ok(Self { address: text.parse()?, has_tenant })
    }
}

impl Subject {
    /// The full address, with the tenant of `--tenant`.
    pub(in crate::cli) fn address(&self) -> Result<ActorAddress, CommandError> {
        let TypedAddress { address, has_tenant } = &self.address;
        let Some(tenant) = &self.tenant else { return Ok(address.clone()) };
        if *has_tenant && address.tenant() != tenant {
            let named = address.tenant();
            let reason = format!("the address names the tenant `{named}`; `--tenant {tenant}` names another");
            return Err(CommandError::Usage(reason));
        }
        let address = ActorAddress::in_tenant(tenant, address.actor_type(), address.id());
        address.map_err(|error| CommandError::Usage(error.to_string()))
    }
}

#[derive(Debug, Args)]
pub(in crate::cli) struct SubjectArguments {
    #[command(flatten)]
    pub(in crate::cli) subject: Subject,
    #[command(flatten)]
    pub(in crate::cli) connection: ConnectionArguments,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct LogArguments {
    #[command(flatten)]
    pub(in crate::cli) subject: SubjectArguments,
    /// Maximum number of steps to show
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub(in crate::cli) limit: usize,
    /// Start with this step: its number, or the beginning of its id
    #[arg(long, value_name = "STEP")]
    pub(in crate::cli) from: Option<String>,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ShowArguments {
    #[command(flatten)]
    pub(in crate::cli) subject: SubjectArguments,
    /// The step: its number, or the beginning of its id [default: the newest]
    #[arg(long, value_name = "STEP")]
    pub(in crate::cli) step: Option<String>,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct VerifyArguments {
    #[command(flatten)]
    pub(in crate::cli) subject: SubjectArguments,
    /// Maximum number of steps to verify, from the newest [default: all]
    #[arg(long, value_name = "N")]
    pub(in crate::cli) limit: Option<u64>,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct PauseArguments {
    #[command(flatten)]
    pub(in crate::cli) subject: SubjectArguments,
    /// The reason; every caller gets it
    pub(in crate::cli) reason: Option<String>,
}

/// The type or the method that a command is about.
#[derive(Debug, Args)]
pub(in crate::cli) struct TypeArguments {
    /// The type of the actors
    #[arg(value_name = "TYPE")]
    pub(in crate::cli) actor_type: String,
    /// Only this method [default: all methods]
    #[arg(long, value_name = "NAME")]
    pub(in crate::cli) method: Option<String>,
    #[command(flatten)]
    pub(in crate::cli) connection: ConnectionArguments,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct PauseTypeArguments {
    #[command(flatten)]
    pub(in crate::cli) which: TypeArguments,
    /// The reason; every caller gets it
    pub(in crate::cli) reason: Option<String>,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct MigrateArguments {
    /// The type of the actors
    #[arg(value_name = "TYPE")]
    pub(in crate::cli) actor_type: String,
    /// Only actors of this tenant [default: all tenants]
    #[arg(long, value_name = "NAME")]
    pub(in crate::cli) tenant: Option<String>,
    /// Only print how many actors have a state of an older version
    #[arg(long)]
    pub(in crate::cli) dry_run: bool,
    #[command(flatten)]
    pub(in crate::cli) connection: ConnectionArguments,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ReplayArguments {
    #[command(flatten)]
    pub(in crate::cli) letter: LetterArguments,
    /// Number of the attempt: after a lost connection, use the same one, so that the message runs only once;
    /// after a refusal, use the next one
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub(in crate::cli) attempt: u32,
    /// Other arguments, instead of those of the message: a JSON array, or the only argument
    #[arg(long, value_name = "JSON", value_parser = json)]
    pub(in crate::cli) with: Option<serde_json::Value>,
}

fn json(text: &str) -> Result<serde_json::Value, String> {
    codec::read_json(text.as_bytes()).map_err(|error| error.to_string())
}

#[derive(Debug, Args)]
pub(in crate::cli) struct LetterArguments {
    #[command(flatten)]
    pub(in crate::cli) subject: SubjectArguments,
    /// The sender of the message; `outside` if a client has sent it
    pub(in crate::cli) sender: String,
    /// The number of the message, as `letters ls` and `stuck` show it; each sender has its own numbers
    pub(in crate::cli) sequence: u64,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ActorArguments {
    /// Only actors of this type
    #[arg(long = "type", value_name = "TYPE")]
    pub(in crate::cli) actor_type: Option<String>,
    /// Ask all nodes
    #[arg(long)]
    pub(in crate::cli) all: bool,
    /// Durable actors of the whole cluster that have a state, in memory or not
    #[arg(long, conflicts_with = "all")]
    pub(in crate::cli) stored: bool,
    /// Only stored actors whose id begins with this text
    #[arg(long, value_name = "TEXT", requires = "stored")]
    pub(in crate::cli) prefix: Option<String>,
    /// Only stored actors of this tenant
    #[arg(long, value_name = "NAME", requires = "stored")]
    pub(in crate::cli) tenant: Option<String>,
    /// Only stored actors for which this CEL expression is true; it reads `state`, `id`, `type` and `version`
    #[arg(long = "where", value_name = "EXPRESSION", requires = "stored")]
    pub(in crate::cli) expression: Option<String>,
    /// Continue after this stored actor, the last one of the previous list
    #[arg(long, value_name = "ACTOR", requires = "stored")]
    pub(in crate::cli) after: Option<String>,
    /// Maximum number of actors to list
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(in crate::cli) limit: usize,
    #[command(flatten)]
    pub(in crate::cli) connection: ConnectionArguments,
}
