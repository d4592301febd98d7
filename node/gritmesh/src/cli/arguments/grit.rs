//! Arguments of commands about large objects.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};

use super::connection::ConnectionArguments;
use crate::cli::output::{CommandError, Format};
use crate::http_client::HttpClient;

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum GritVerb {
    /// Store a file of any size, and print the id of the object
    #[command(
        after_help = "Examples:\n  gritmesh grit put notes.txt\n  gritmesh grit put notes.txt --pin\n  gritmesh grit put - < notes.txt"
    )]
    Put(PutArguments),
    /// Write the content of an object to a file, or to standard output
    // `--output` is the file here, so the output format has another long name.
    #[command(
        visible_alias = "cat",
        mut_arg("format", |format| format.long("format")),
        after_help = "Examples:\n  gritmesh grit get 3f9a12c4 --output notes.txt\n  gritmesh grit cat 3f9a12c4"
    )]
    Get(GetArguments),
    /// List the objects
    #[command(after_help = "Examples:\n  gritmesh grit ls\n  gritmesh grit ls --limit 1000 -o json")]
    Ls(ListArguments),
    /// Show the size of an object, and what keeps it
    #[command(after_help = "Examples:\n  gritmesh grit stat 3f9a12c4")]
    Stat(ObjectArguments),
    /// Pin an object, so that it does not expire
    #[command(after_help = "Examples:\n  gritmesh grit pin 3f9a12c4")]
    Pin(ObjectArguments),
    /// Remove the pin of an object, which then expires after a day
    #[command(after_help = "Examples:\n  gritmesh grit rm 3f9a12c4")]
    Rm(ObjectArguments),
    /// Refs: names that stand for objects, which then do not expire
    #[command(
        subcommand,
        after_help = "Examples:\n  gritmesh grit ref set releases/latest 3f9a12c4\n  gritmesh grit ref ls"
    )]
    Ref(RefVerb),
    /// Verify every copy of an object, or of all objects, and replace those that are missing or damaged
    #[command(after_help = "Examples:\n  gritmesh grit fsck\n  gritmesh grit fsck 3f9a12c4")]
    Fsck(FsckArguments),
}

impl GritVerb {
    pub(in crate::cli) const fn format(&self) -> Format {
        match self {
            Self::Put(PutArguments { access, .. })
            | Self::Get(GetArguments { object: ObjectArguments { access, .. }, .. })
            | Self::Ls(ListArguments { access, .. })
            | Self::Stat(ObjectArguments { access, .. })
            | Self::Pin(ObjectArguments { access, .. })
            | Self::Rm(ObjectArguments { access, .. })
            | Self::Ref(
                RefVerb::Ls(ListRefsArguments { access, .. })
                | RefVerb::Get(RefArguments { access, .. })
                | RefVerb::Set(SetRefArguments { access, .. })
                | RefVerb::Rm(RemoveRefArguments { access, .. })
                | RefVerb::Log(RefArguments { access, .. }),
            )
            | Self::Fsck(FsckArguments { access, .. }) => access.connection.format,
        }
    }
}

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum RefVerb {
    /// List the refs
    #[command(after_help = "Examples:\n  gritmesh grit ref ls\n  gritmesh grit ref ls releases/ -o json")]
    Ls(ListRefsArguments),
    /// Print the id of the object that a ref names
    #[command(after_help = "Examples:\n  gritmesh grit ref get releases/latest")]
    Get(RefArguments),
    /// Let a ref name an object
    #[command(
        after_help = "Examples:\n  gritmesh grit ref set releases/latest 3f9a12c4\n  gritmesh grit ref set releases/latest 3f9a12c4 --if-match 77b0e5d1"
    )]
    Set(SetRefArguments),
    /// Delete a ref; its object expires after a day if nothing else keeps it
    #[command(after_help = "Examples:\n  gritmesh grit ref rm releases/latest")]
    Rm(RemoveRefArguments),
    /// List the last objects that a ref has named
    #[command(after_help = "Examples:\n  gritmesh grit ref log releases/latest")]
    Log(RefArguments),
}

/// The tenant, and the nodes.
#[derive(Debug, Args)]
pub(in crate::cli) struct Access {
    /// The tenant of the objects [default: default]
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    tenant: Option<String>,
    #[command(flatten)]
    connection: ConnectionArguments,
}

impl Access {
    pub(in crate::cli) fn client(&self, timeout: Duration) -> Result<HttpClient, CommandError> {
        let client = self.connection.client_with_timeout(timeout)?;
        Ok(client.with_tenant(self.tenant.as_deref().unwrap_or_default()))
    }
}

#[derive(Debug, Args)]
pub(in crate::cli) struct PutArguments {
    /// The file; `-` for standard input
    #[arg(value_name = "FILE")]
    pub(in crate::cli) file: PathBuf,
    /// Pin the object, so that it does not expire after a day
    #[arg(long)]
    pub(in crate::cli) pin: bool,
    #[command(flatten)]
    pub(in crate::cli) access: Access,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ObjectArguments {
    /// The object: its id, or the beginning of the id
    #[arg(value_name = "ID", value_parser = beginning_of_id)]
    pub(in crate::cli) id: String,
    #[command(flatten)]
    pub(in crate::cli) access: Access,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct GetArguments {
    #[command(flatten)]
    pub(in crate::cli) object: ObjectArguments,
    /// The file to write [default: standard output]
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// The same as `--output`
    #[arg(value_name = "FILE", conflicts_with = "output")]
    file: Option<PathBuf>,
}

impl GetArguments {
    /// The file to write; `None` or `-` for standard output.
    pub(in crate::cli) fn file(&self) -> Option<&Path> {
        self.output.as_deref().or(self.file.as_deref())
    }
}

#[derive(Debug, Args)]
pub(in crate::cli) struct RefArguments {
    /// The name of the ref
    #[arg(value_name = "NAME", value_parser = name_of_ref)]
    pub(in crate::cli) name: String,
    #[command(flatten)]
    pub(in crate::cli) access: Access,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct SetRefArguments {
    /// The name of the ref
    #[arg(value_name = "NAME", value_parser = name_of_ref)]
    pub(in crate::cli) name: String,
    /// The new object: its id, or the beginning of the id
    #[arg(value_name = "ID", value_parser = beginning_of_id)]
    pub(in crate::cli) id: String,
    /// Change the ref only if it still names this object
    #[arg(long, value_name = "ID", value_parser = beginning_of_id)]
    pub(in crate::cli) if_match: Option<String>,
    /// Create the ref only if there is none with this name
    #[arg(long, conflicts_with = "if_match")]
    pub(in crate::cli) if_absent: bool,
    #[command(flatten)]
    pub(in crate::cli) access: Access,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct RemoveRefArguments {
    /// The name of the ref
    #[arg(value_name = "NAME", value_parser = name_of_ref)]
    pub(in crate::cli) name: String,
    /// Delete the ref only if it still names this object
    #[arg(long, value_name = "ID", value_parser = beginning_of_id)]
    pub(in crate::cli) if_match: Option<String>,
    #[command(flatten)]
    pub(in crate::cli) access: Access,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ListRefsArguments {
    /// List only refs whose names begin with this text
    #[arg(value_name = "PREFIX")]
    pub(in crate::cli) prefix: Option<String>,
    /// Continue after this ref, the last one of the previous list
    #[arg(long, value_name = "NAME")]
    pub(in crate::cli) after: Option<String>,
    /// Maximum number of refs to list
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(in crate::cli) limit: u16,
    #[command(flatten)]
    pub(in crate::cli) access: Access,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct FsckArguments {
    /// The object: its id, or the beginning of the id [default: all objects]
    #[arg(value_name = "ID", value_parser = beginning_of_id)]
    pub(in crate::cli) id: Option<String>,
    #[command(flatten)]
    pub(in crate::cli) access: Access,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ListArguments {
    /// Continue after this object, or after all objects whose id begins with these digits
    #[arg(long, value_name = "ID", value_parser = beginning_of_id)]
    pub(in crate::cli) after: Option<String>,
    /// Maximum number of objects to list
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(in crate::cli) limit: u16,
    #[command(flatten)]
    pub(in crate::cli) access: Access,
}

fn name_of_ref(text: &str) -> Result<String, String> {
    match text.is_empty() {
        true => Err("the name of a ref cannot be empty".to_owned()),
        false => Ok(text.to_owned()),
    }
}

fn beginning_of_id(text: &str) -> Result<String, String> {
    let is_hexadecimal = text.bytes().all(|digit| digit.is_ascii_hexdigit());
    match is_hexadecimal && (1..=64).contains(&text.len()) {
        true => Ok(text.to_ascii_lowercase()),
        false => Err("an id has up to 64 hexadecimal digits; `grit ref get` prints that of a ref".to_owned()),
    }
}
