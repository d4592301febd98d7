//! `disk`: shows how much space each kind of data, tenant and actor type takes on the disk of each node.

mod would_cut;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use gritmesh_core::{CopyStatus, DiskUsage};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::arguments::{DiskArguments, Grouping};
use super::node_target::NodeTarget;
use super::output::{CommandError, Output, cell};
use super::quantities::size;
use super::requests::read;
use super::stuck::note_missing;
use crate::http_client::ApiError;

/// The text of a table cell in a row that adds up all tenants, all types or all kinds of data.
const ALL: &str = "(all)";

/// The answer of `/v1/disk`.
#[derive(Debug, Deserialize, Serialize)]
struct Disks {
    nodes: Vec<DiskUsage>,
    unreachable: Vec<String>,
}

pub(super) fn run(arguments: &DiskArguments, output: &Output) -> Result<(), CommandError> {
    if arguments.would_cut {
        return would_cut::run(arguments, output);
    }
    let (_, mut disks) = read::<Disks>(&arguments.connection.client()?, "/v1/disk")?;
    if let Some(target) = arguments.target.as_deref() {
        let names = disks.nodes.iter().map(|usage| &usage.node).chain(&disks.unreachable);
        let meant = NodeTarget::new(target, names);
        disks.nodes.retain(|usage| meant.means(&usage.node, &usage.node_id));
        if disks.nodes.is_empty() {
            let detail =
                format!("no node that answered has the name `{target}` or an id that begins with it");
            return Err(ApiError::new("unknown_node", detail).into());
        }
    }
    if output.is_json() {
        output.json(&serde_json::to_value(&disks).expect("the use of disks has a JSON form"));
        return Ok(());
    }
    output.table(["node", "data", "size", "share"], disks.nodes.iter().flat_map(data_rows).collect());
    let owners = disks.nodes.iter().flat_map(|usage| owner_rows(usage, arguments.by, arguments.limit));
    let owners: Vec<_> = owners.collect();
    if !owners.is_empty() {
        output.line("");
        output.table(["node", "tenant", "type", "data", "size", "share"], owners);
    }
    let margin = disks.nodes.iter().map(|usage| usage.margin_percent).max().unwrap_or_default();
    if margin > 0 {
        output.note(&format!(
            "the sizes of tenants and types are estimates: their shares may differ by {margin} percentage points"
        ));
    }
    disks.nodes.iter().filter_map(copy_note).for_each(|note| output.note(&note));
    for DiskUsage { node, scrub, .. } in disks.nodes.iter().filter(|usage| usage.scrub.unrepaired > 0) {
        let damaged = scrub.unrepaired;
        output.note(&format!("{node} has {damaged} damaged objects, and no other node had an intact copy"));
    }
    note_missing(&disks.unreachable, 0, output);
    Ok(())
}

/// Returns the table rows of a node: its kinds of data, the largest first, then the data that the scrubber
/// has checked, then the free space.
fn data_rows(usage: &DiskUsage) -> Vec<[String; 4]> {
    let row = |what: &str, bytes: u64, share: String| [usage.node.clone(), spaced(what), size(bytes), share];
    let total = total_bytes(usage);
    let mut data: Vec<_> = usage.data.iter().filter(|data| data.bytes > 0).collect();
    data.sort_by_key(|data| Reverse(data.bytes));
    let data = data.into_iter().map(|data| row(&data.kind, data.bytes, share(data.bytes, total)));
    let checked = usage.scrub.checked_bytes;
    let checked = checked.map(|bytes| row("checked for damage", bytes, share(bytes, total)));
    let free = [("free", usage.free_bytes), ("free, but reserved", usage.reserve_bytes)];
    let free = free.into_iter().filter_map(|(what, bytes)| Some(row(what, bytes?, "-".to_owned())));
    data.chain(checked).chain(free).collect()
}

/// Returns a note about the copies that a node must still send to others, if there are any.
fn copy_note(DiskUsage { node, copies, .. }: &DiskUsage) -> Option<String> {
    let CopyStatus { replicas, replica_bytes, pieces, piece_bytes, bytes_per_second, limit_per_second } =
        **copies;
    if replicas == 0 && pieces == 0 {
        return None;
    }
    let limit = limit_per_second.map_or_else(String::new, |limit| format!(", at most {}/s", size(limit)));
    Some(format!(
        "{node} must still copy about {} of {replicas} replicas and {} of {pieces} pieces of large objects to other \
         nodes: {}/s now{limit}",
        size(replica_bytes),
        size(piece_bytes),
        size(bytes_per_second),
    ))
}

/// Returns the table rows for the tenants and types with the most data on a node, the largest first.
fn owner_rows(usage: &DiskUsage, by: Option<Grouping>, limit: u16) -> Vec<[String; 6]> {
    let mut sums: BTreeMap<[&str; 3], u64> = BTreeMap::new();
    for owner in &usage.owners {
        let group = match by {
            None => [owner.tenant.as_str(), owner.actor_type.as_str(), owner.kind.as_str()],
            Some(Grouping::Tenant) => [owner.tenant.as_str(), ALL, ALL],
            Some(Grouping::Type) => [ALL, owner.actor_type.as_str(), ALL],
        };
        *sums.entry(group).or_default() += owner.bytes;
    }
    let mut sums: Vec<_> = sums.into_iter().collect();
    sums.sort_by_key(|(_, bytes)| Reverse(*bytes));
    let total = total_bytes(usage);
    let row = |([tenant, actor_type, kind], bytes): ([&str; 3], u64)| {
        let (tenant, actor_type) = (tenant.to_owned(), cell(&Value::from(actor_type)));
        [usage.node.clone(), tenant, actor_type, spaced(kind), size(bytes), share(bytes, total)]
    };
    sums.into_iter().take(usize::from(limit)).map(row).collect()
}

fn total_bytes(usage: &DiskUsage) -> u64 {
    usage.data.iter().map(|data| data.bytes).sum()
}

/// Returns the name of a kind of data with spaces instead of underscores.
fn spaced(kind: &str) -> String {
    kind.replace('_', " ")
}

fn share(bytes: u64, total: u64) -> String {
    match u128::from(bytes) * 100 / u128::from(total.max(1)) {
        0 => "< 1 %".to_owned(),
        percent => format!("{percent} %"),
    }
}

#[cfg(test)]
mod tests {
    use gritmesh_core::{DataUsage, OwnerUsage, ScrubStatus};

    use super::*;

    fn usage() -> DiskUsage {
        let owner = |tenant: &str, actor_type: &str, kind: &str, bytes| OwnerUsage {
            tenant: tenant.to_owned(),
            actor_type: actor_type.to_owned(),
            kind: kind.to_owned(),
            bytes,
        };
        let data = |kind: &str, bytes| DataUsage { kind: kind.to_owned(), bytes };
        DiskUsage {
            node: "a".to_owned(),
            node_id: "3f9a".to_owned(),
            free_bytes: Some(4096),
            reserve_bytes: None,
            data: vec![data("dead_letters", 5), data("history", 995), data("outboxes", 0)],
            owners: vec![
                owner("acme", "order", "history", 400),
                owner("acme", "user", "history", 300),
                owner("default", "order", "history", 290),
                owner("acme", "order", "dead_letters", 5),
            ],
            margin_percent: 5,
            scrub: Box::new(ScrubStatus { checked_bytes: Some(250), ..ScrubStatus::default() }),
            copies: Box::default(),
        }
    }

    #[test]
    fn kinds_of_data_are_listed_before_the_free_space() {
        let rows: Vec<String> = data_rows(&usage()).iter().map(|row| row.join("|")).collect();
        let expected = [
            "a|history|995 B|99 %",
            "a|dead letters|5 B|< 1 %",
            "a|checked for damage|250 B|25 %",
            "a|free|4.0 KiB|-",
        ];
        assert_eq!(rows, expected);
    }

    #[test]
    fn a_note_says_what_must_still_be_copied() {
        let mut usage = usage();
        assert_eq!(copy_note(&usage), None);
        *usage.copies = CopyStatus {
            replicas: 2,
            replica_bytes: 3 << 20,
            bytes_per_second: 512,
            limit_per_second: Some(8 << 20),
            ..CopyStatus::default()
        };
        let note = copy_note(&usage).unwrap();
        assert!(
            note.starts_with("a must still copy about 3.0 MiB of 2 replicas and 0 B of 0 pieces"),
            "{note}"
        );
        assert!(note.ends_with("512 B/s now, at most 8.0 MiB/s"), "{note}");
    }

    #[test]
    fn data_is_added_up_by_tenant_or_type() {
        let rows = |by, limit| {
            let rows = owner_rows(&usage(), by, limit).into_iter();
            rows.map(|[_, tenant, actor_type, kind, size, _]| [tenant, actor_type, kind, size].join("|"))
                .collect::<Vec<_>>()
        };
        assert_eq!(rows(None, 2), ["acme|order|history|400 B", "acme|user|history|300 B"]);
        assert_eq!(rows(Some(Grouping::Tenant), 9), ["acme|(all)|(all)|705 B", "default|(all)|(all)|290 B"]);
        assert_eq!(rows(Some(Grouping::Type), 1), ["(all)|order|(all)|695 B"]);
    }
}
