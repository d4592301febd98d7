//! `disk --would-cut`: how many old steps would be deleted now, and how much space they take.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use gritmesh_core::ExcessStatus;
use gritmesh_runtime::ActorAddress;
use indicatif::ProgressBar;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::ALL;
use crate::cli::arguments::{DiskArguments, Grouping};
use crate::cli::output::{CommandError, Output};
use crate::cli::quantities::size;
use crate::cli::requests::read;
use crate::cli::stuck::note_missing;
use crate::http_client::{HttpClient, percent_encode};

/// The answer of `/v1/disk/excess`.
#[derive(Debug, Deserialize)]
struct ExcessList {
    actors: Vec<ExcessStatus>,
    next: Option<String>,
    unreachable: Vec<String>,
    shards_without_leader: u64,
}

/// The totals for a group of actors whose histories would be cut: the number of actors, the number of deleted
/// steps, and the size of these steps.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct Sum {
    actors: u64,
    steps: u64,
    bytes: u64,
}

impl Sum {
    fn add(&mut self, other: &Self) {
        self.actors += other.actors;
        self.steps += other.steps;
        self.bytes += other.bytes;
    }
}

/// The steps that would be deleted, by tenant and actor type.
type Sums = BTreeMap<(String, String), Sum>;

pub(super) fn run(arguments: &DiskArguments, output: &Output) -> Result<(), CommandError> {
    let client = arguments.connection.client()?;
    let (sums, unreachable, leaderless) = add_all(&client, arguments.by)?;
    let mut all = Sum::default();
    sums.values().for_each(|sum| all.add(sum));
    if output.is_json() {
        let owners: Vec<_> = sums
            .iter()
            .map(|((tenant, actor_type), sum)| json!({ "tenant": tenant, "actor_type": actor_type, "sum": sum }))
            .collect();
        output.json(&json!({
            "would_cut": all, "owners": owners, "unreachable": unreachable, "shards_without_leader": leaderless,
        }));
        return Ok(());
    }
    let mut sums: Vec<_> = sums.into_iter().collect();
    sums.sort_by_key(|(_, sum)| Reverse(sum.bytes));
    let row = |((tenant, actor_type), sum): ((String, String), Sum)| {
        [tenant, actor_type, sum.actors.to_string(), sum.steps.to_string(), size(sum.bytes)]
    };
    let rows: Vec<_> = sums.into_iter().take(usize::from(arguments.limit)).map(row).collect();
    if !rows.is_empty() {
        output.table(["tenant", "type", "actors", "steps", "size"], rows);
    }
    output.line(&format!("would cut {} steps, {} on each replica", all.steps, size(all.bytes)));
    note_missing(&unreachable, leaderless, output);
    Ok(())
}

/// Requests all pages, and adds up the steps.
fn add_all(client: &HttpClient, by: Option<Grouping>) -> Result<(Sums, Vec<String>, u64), CommandError> {
    let (mut sums, mut unreachable, mut leaderless) = (Sums::new(), Vec::new(), 0);
    let (bar, mut path) = (ProgressBar::new_spinner(), "/v1/disk/excess".to_owned());
    loop {
        let (_, page) = read::<ExcessList>(client, &path)?;
        page.actors.iter().for_each(|status| add(&mut sums, status, by));
        unreachable.extend(page.unreachable);
        leaderless = leaderless.max(page.shards_without_leader);
        let Some(next) = page.next else { break };
        bar.set_message(format!("up to {next}"));
        bar.tick();
        path = format!("/v1/disk/excess?after={}", percent_encode(&next));
    }
    bar.finish_and_clear();
    unreachable.sort_unstable();
    unreachable.dedup();
    Ok((sums, unreachable, leaderless))
}

fn add(sums: &mut Sums, status: &ExcessStatus, by: Option<Grouping>) {
    let address = status.actor.parse::<ActorAddress>();
    let (tenant, actor_type) = match &address {
        Ok(address) => (address.tenant(), address.actor_type()),
        Err(_) => ("?", "?"),
    };
    let owner = match by {
        None => (tenant, actor_type),
        Some(Grouping::Tenant) => (tenant, ALL),
        Some(Grouping::Type) => (ALL, actor_type),
    };
    let sum = Sum { actors: 1, steps: status.steps, bytes: status.bytes };
    sums.entry((owner.0.to_owned(), owner.1.to_owned())).or_default().add(&sum);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_added_up_by_tenant_and_type() {
        let status = |actor: &str, steps| {
            let (actor, node) = (actor.to_owned(), "a".to_owned());
            ExcessStatus { actor, steps, bytes: 100 * steps, node }
        };
        let all = [status("acme:order/1", 3), status("acme:order/2", 4), status("cart/1", 5)];
        let sums = |by| {
            let mut sums = Sums::new();
            all.iter().for_each(|status| add(&mut sums, status, by));
            let shown = |((tenant, actor_type), Sum { actors, steps, bytes }): ((String, String), Sum)| {
                format!("{tenant} {actor_type} {actors} {steps} {bytes}")
            };
            sums.into_iter().map(shown).collect::<Vec<_>>()
        };
        assert_eq!(sums(None), ["acme order 2 7 700", "default cart 1 5 500"]);
        assert_eq!(sums(Some(Grouping::Type)), ["(all) cart 1 5 500", "(all) order 2 7 700"]);
    }
}
