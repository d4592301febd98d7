//! `actor ls --stored`: all durable actors that have a state, or those that match an expression.

use gritmesh_core::FoundStatus;
use indicatif::ProgressBar;
use serde::{Deserialize, Serialize};

use crate::cli::arguments::ActorArguments;
use crate::cli::output::{CommandError, Output};
use crate::cli::printable::one_row;
use crate::cli::requests::read;
use crate::cli::stuck::note_leaderless;
use crate::http_client::{ApiError, HttpClient, percent_encode};

/// The answer of `/v1/stored`.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct StoredList {
    pub(super) actors: Vec<FoundStatus>,
    pub(super) next: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) type_version: Option<u32>,
    pub(super) unreachable: Vec<String>,
    #[serde(default)]
    pub(super) shards_without_leader: u64,
}

pub(super) fn run(arguments: &ActorArguments, output: &Output) -> Result<(), CommandError> {
    let client = arguments.connection.client()?;
    let listed = search(&client, arguments)?;
    if output.is_json() {
        output.json(&serde_json::to_value(&listed).expect("a list has a JSON form"));
        return Ok(());
    }
    print(&listed, arguments.expression.is_some(), output);
    output.note(&match &listed.next {
        Some(next) => format!("{} shown; more: --after {}", listed.actors.len(), one_row(next)),
        None => format!("{} shown; there are no more", listed.actors.len()),
    });
    note_leaderless(listed.shards_without_leader, output);
    if !listed.unreachable.is_empty() {
        let names = one_row(&listed.unreachable.join(","));
        output
            .note(&format!("no answer from these nodes, so the actors that they lead are missing: {names}"));
    }
    Ok(())
}

fn print(listed: &StoredList, is_search: bool, output: &Output) {
    if !is_search {
        let row = |found: &FoundStatus| [found.actor.clone(), found.steps.to_string(), found.node.clone()];
        return output.table(["actor", "steps", "leader"], listed.actors.iter().map(row).collect());
    }
    let row = |found: &FoundStatus| {
        let version = found.version.map_or_else(|| "-".to_owned(), |version| version.to_string());
        let skipped = found.skipped.clone().unwrap_or_else(|| "-".to_owned());
        [found.actor.clone(), found.steps.to_string(), version, found.node.clone(), skipped]
    };
    let header = ["actor", "steps", "version", "leader", "not evaluated"];
    output.table(header, listed.actors.iter().map(row).collect());
}

/// Requests pages until there are enough actors. A page may have fewer actors than requested, even if it is
/// not the last page. After many deletions it may be empty, even without a filter.
fn search(client: &HttpClient, arguments: &ActorArguments) -> Result<StoredList, ApiError> {
    let bar = ProgressBar::new_spinner();
    let mut listed = fetch(client, arguments, arguments.after.as_deref(), arguments.limit)?;
    while let Some(next) = &listed.next
        && listed.actors.len() < arguments.limit
    {
        bar.set_message(format!("{} found, up to {next}", listed.actors.len()));
        let page = fetch(client, arguments, Some(next), arguments.limit - listed.actors.len())?;
        listed.add(page);
    }
    bar.finish_and_clear();
    Ok(listed)
}

fn fetch(
    client: &HttpClient,
    arguments: &ActorArguments,
    after: Option<&str>,
    limit: usize,
) -> Result<StoredList, ApiError> {
    let ActorArguments { actor_type, prefix, tenant, expression, .. } = arguments;
    let parameters = [("type", actor_type), ("prefix", prefix), ("tenant", tenant), ("where", expression)];
    let parameters = parameters.map(|(name, value)| (name, value.as_deref()));
    page(client, limit, parameters.into_iter().chain([("after", after)]))
}

/// Requests one page. Leaves out parameters that have no value.
pub(super) fn page<'a>(
    client: &HttpClient,
    limit: usize,
    parameters: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<StoredList, ApiError> {
    let mut path = format!("/v1/stored?limit={limit}");
    for (name, value) in parameters {
        if let Some(value) = value {
            path += &format!("&{name}={}", percent_encode(value));
        }
    }
    read(client, &path).map(|(_, listed)| listed)
}

impl StoredList {
    /// Adds the actors of the next page.
    fn add(&mut self, page: Self) {
        self.actors.extend(page.actors);
        self.next = page.next;
        self.type_version = self.type_version.max(page.type_version);
        self.unreachable.extend(page.unreachable);
        self.unreachable.sort_unstable();
        self.unreachable.dedup();
        self.shards_without_leader = self.shards_without_leader.max(page.shards_without_leader);
    }
}
