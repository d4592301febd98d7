//! Commands about members and shards.

use gritmesh_core::{
    ClusterStatus, DrainState, Location, NodeStatus, ReplicaCopy, ShardState, ShardStatus, UpgradeStatus,
};
use serde_json::{Value, json};

use super::arguments::{ConnectionArguments, FinalizeArguments, WhereArguments};
use super::output::{CommandError, Output, cell};
use super::printable::one_row;
use super::quantities::size;
use super::requests::{read, typed};
use crate::http_client::{ApiError, percent_encode};

/// Number of digits of a node's id that tables show.
const ID_DIGITS: usize = 8;

pub(super) fn status(connection: &ConnectionArguments, output: &Output) -> Result<(), CommandError> {
    let (value, status) = read::<ClusterStatus>(&connection.client()?, "/v1/cluster")?;
    if output.is_json() {
        output.json(&value);
        return Ok(());
    }
    let ready = match status.readiness.ready {
        true => "ready".to_owned(),
        false => format!("not ready, waits for {}", one_row(&status.readiness.waits_for.join("; "))),
    };
    let alive = status.members.iter().filter(|member| is_up(member)).count();
    output.line(&format!(
        "cluster  {}\nasked    {}, {ready}\nmembers  {alive} of {} up\nshards   {} of {} led\n",
        one_row(status.cluster_id.as_deref().unwrap_or("none yet")),
        one_row(&status.name),
        status.members.len(),
        status.shards_led,
        status.shards,
    ));
    print_members(&status.members, output);
    for note in &status.readiness.notes {
        output.line(&format!("\nnote: {}", one_row(note)));
    }
    Ok(())
}

pub(super) fn finalize_upgrade(arguments: &FinalizeArguments, output: &Output) -> Result<(), CommandError> {
    let client = arguments.connection.client()?;
    let value = client.post("/v1/cluster/finalize-upgrade", &json!({ "dry_run": arguments.dry_run }))?;
    let status: UpgradeStatus = typed(&value)?;
    let UpgradeStatus { format_level, shards, finalized, .. } = status;
    if !status.unreachable.is_empty() {
        output.note(&format!("no answer from: {}", one_row(&status.unreachable.join(", "))));
    }
    let text = format!("{finalized} of {shards} shards use format level {format_level}");
    if finalized < shards && !arguments.dry_run {
        return Err(ApiError::retryable("not_all", format!("{text}: repeat the command")).into());
    }
    output.answer(&value, &text);
    Ok(())
}

pub(super) fn nodes(connection: &ConnectionArguments, output: &Output) -> Result<(), CommandError> {
    let (value, status) = read::<ClusterStatus>(&connection.client()?, "/v1/cluster")?;
    match output.is_json() {
        true => output.json(&value["members"]),
        false => print_members(&status.members, output),
    }
    Ok(())
}

fn print_members(members: &[NodeStatus], output: &Output) {
    let row = |member: &NodeStatus| {
        [
            format!("{}{}", member.name, if member.this_node { " *" } else { "" }),
            short(&member.node_id),
            state(member),
            member.peer_address.clone(),
            member.http_address.clone().unwrap_or_else(|| "-".into()),
            cell(&Value::from(member.zone.as_str())),
            member.weight.to_string(),
            member.shards.to_string(),
            member.build.clone().unwrap_or_else(|| "-".into()),
        ]
    };
    let mut sorted: Vec<&NodeStatus> = members.iter().collect();
    sorted.sort_by(|a, b| (&a.name, &a.node_id).cmp(&(&b.name, &b.node_id)));
    let rows = sorted.into_iter().map(row).collect();
    output.table(["name", "id", "state", "peers", "http", "zone", "weight", "shards", "build"], rows);
}

/// The member's state, or the progress of its drain if it is alive.
fn state(member: &NodeStatus) -> String {
    match member.drain.filter(|_| member.state == "alive") {
        Some(DrainState::Draining) => "draining".to_owned(),
        Some(DrainState::Drained) => "drained".to_owned(),
        None => member.state.clone(),
    }
}

pub(super) fn shards(connection: &ConnectionArguments, output: &Output) -> Result<(), CommandError> {
    let (value, shards) = read::<Vec<ShardStatus>>(&connection.client()?, "/v1/shards")?;
    if output.is_json() {
        output.json(&value);
        return Ok(());
    }
    let row = |shard: &ShardStatus| {
        let state = match shard.state {
            ShardState::Serving => "serving",
            ShardState::Changing => "changing",
            ShardState::Remote => "remote",
            ShardState::Leaderless => "leaderless",
            ShardState::Damaged => "damaged",
        };
        [
            shard.shard.to_string(),
            shard.start.clone(),
            shard.end.clone(),
            shard.epoch.to_string(),
            shard.term.to_string(),
            shard.leader.clone().unwrap_or_else(|| "-".into()),
            replicas(shard),
            state.to_owned(),
            shard.moving.clone().unwrap_or_else(|| "-".into()),
            copying(&shard.copies),
        ]
    };
    let header =
        ["shard", "start", "end", "epoch", "term", "leader", "replicas", "here", "moving", "copying"];
    output.table(header, shards.iter().map(row).collect());
    let (led, whole) = shards.iter().fold((0, 0), |(led, whole), shard| {
        (led + usize::from(shard.leader.is_some()), whole.max(shard.replicas.len()))
    });
    let full = shards.iter().filter(|shard| shard.replicas.len() == whole && shard.down.is_empty()).count();
    output.note(&format!("{led} of {} led, {full} with {whole} replicas", shards.len()));
    Ok(())
}

/// Returns the table cell for the replicas of a shard, such as `node-1,node-2(down)`.
fn replicas(shard: &ShardStatus) -> String {
    let mut names = shard.replicas.clone();
    for down in &shard.down {
        // Marks only the first replica with this name: a new node may have the name of the node that it replaces.
        if let Some(name) = names.iter_mut().find(|name| *name == down) {
            name.push_str("(down)");
        }
    }
    cell(&Value::from(names.join(",")))
}

/// Returns the table cell for the replicas that other nodes lack, such as `node-3 42 %, 1.5 GiB left`.
fn copying(copies: &[ReplicaCopy]) -> String {
    let copy = |ReplicaCopy { node, percent, left_bytes }: &ReplicaCopy| {
        format!("{node} {percent} %, {} left", size(*left_bytes))
    };
    cell(&Value::from(copies.iter().map(copy).collect::<Vec<_>>().join("; ")))
}

pub(super) fn locate(arguments: &WhereArguments, output: &Output) -> Result<(), CommandError> {
    let address = arguments.subject.address()?;
    let path = format!("/v1/where/{}/{}", percent_encode(address.actor_type()), percent_encode(address.id()));
    let client = arguments.connection.client()?.with_tenant(address.tenant());
    let (value, location) = read::<Location>(&client, &path)?;
    if output.is_json() {
        output.json(&value);
        return Ok(());
    }
    let memory = match location.active {
        Some(true) => "yes",
        Some(false) => "no",
        None => "unknown: the node does not answer",
    };
    output.line(&format!(
        "actor      {address}\nnode       {}\nid         {}\nhttp       {}\nshard      {} (epoch {})\ntoken      {}\nin memory  {memory}",
        one_row(&location.name),
        location.node_id,
        location.http_address.as_deref().unwrap_or("-"),
        location.shard,
        location.epoch,
        location.token,
    ));
    Ok(())
}

pub(super) fn is_up(member: &NodeStatus) -> bool {
    matches!(member.state.as_str(), "alive" | "unreachable")
}

fn short(id: &str) -> String {
    id.chars().take(ID_DIGITS).collect()
}
