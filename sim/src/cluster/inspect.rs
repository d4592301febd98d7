//! Describes the current state of each node.

use std::collections::BTreeMap;

use gritmesh_core::disk_tables;
use gritmesh_core::{Node, ReplicaReport};
use gritmesh_runtime::NodeId;
use gritmesh_sharding::Role;

use super::Sim;
use super::state::ClusterState;
use crate::world::{NodeIndex, TraceWriter};

/// Maximum number of actors listed for each node. A run of the simulator has a few dozen.
const ACTORS_MAX: usize = 1000;

/// Maximum number of rows counted in a table. A run creates fewer.
const ROWS_MAX: usize = 1_000_000;

impl Sim {
    /// The current state of all nodes.
    pub fn state(&self) -> ClusterState {
        let nodes = (0..self.len()).map(NodeIndex).map(|node| (node, self.state_of(node)));
        ClusterState { at: self.now(), nodes: nodes.collect() }
    }

    fn state_of(&self, number: NodeIndex) -> BTreeMap<String, String> {
        let mut lines = BTreeMap::new();
        self.describe_disk(number, &mut lines);
        let process = match self.node(number.0) {
            None if self.world.is_running(number) => "starts",
            None => "is down",
            Some(_) if self.world.is_stalled(number) => "is stopped",
            Some(_) => "runs",
        };
        lines.insert("process".to_owned(), process.to_owned());
        if let Some(node) = self.node(number.0) {
            describe_members(node, &mut lines);
            let notes = self.world.notes(number);
            for replica in node.replicas() {
                let name = |id: NodeId| self.name_of(id);
                let key = format!("shard {:>4} replica", replica.shard.0);
                lines.insert(key, describe_replica(&replica, &notes, &name));
            }
            describe_table(node, &mut lines);
            for actor in node.actors(None, ACTORS_MAX).0 {
                lines.insert(
                    format!("actor {}", actor.address),
                    format!("{}, {} queued", actor.phase, actor.queued),
                );
            }
        }
        lines
    }

    /// The name of the node with this id, such as `n3`. If the cluster has no such node, the shortened id.
    pub(super) fn name_of(&self, id: NodeId) -> String {
        let node = (0..self.len()).map(NodeIndex).find(|node| self.world.node_id(*node) == id);
        node.map_or_else(|| id.short(), |node| node.to_string())
    }

    fn describe_disk(&self, node: NodeIndex, lines: &mut BTreeMap<String, String>) {
        let contents = self.world.disk_contents(node);
        for table in disk_tables::ALL {
            let all: std::ops::Range<&[u8]> = &[]..&[u8::MAX; 64];
            let rows = match contents.scan(table, all, ROWS_MAX) {
                Ok(rows) if rows.is_empty() => continue,
                Ok(rows) => {
                    let bytes: usize = rows.iter().map(|(key, value)| key.len() + value.len()).sum();
                    format!("{} rows, {bytes} B", rows.len())
                }
                Err(error) => error.to_string(),
            };
            lines.insert(format!("disk {}", table.as_str()), rows);
        }
    }
}

fn describe_members(node: &Node, lines: &mut BTreeMap<String, String>) {
    let readiness = node.readiness();
    let ready = match readiness.ready {
        true => "is ready".to_owned(),
        false => format!("waits for {}", readiness.waits_for.join("; ")),
    };
    lines.insert("readiness".to_owned(), ready);
    for member in node.view().members.values() {
        let info = &member.info;
        let text = format!("{}, start {}, weight {}", member.state.as_str(), info.incarnation.0, info.weight);
        lines.insert(format!("member {}", info.name), text);
    }
}

/// Adds the shards as they are in the node's shard table.
fn describe_table(node: &Node, lines: &mut BTreeMap<String, String>) {
    for shard in node.shard_statuses() {
        let leader = shard.leader.map_or_else(|| "no leader".to_owned(), |leader| format!("led by {leader}"));
        let moving = shard.moving.map_or_else(String::new, |moving| format!(", moving: {moving}"));
        let replicas = shard.replicas.join(",");
        let text = format!("term {}, epoch {}, {leader}, on {replicas}{moving}", shard.term, shard.epoch);
        lines.insert(format!("shard {:>4} in the table", shard.shard), text);
    }
}

/// A replica's role and progress in consensus, and what it waits for.
fn describe_replica(replica: &ReplicaReport, notes: &TraceWriter, name: &dyn Fn(NodeId) -> String) -> String {
    let status = &replica.status;
    let role = match &status.role {
        Role::Leader { .. } => "leads".to_owned(),
        Role::Follower { leader: Some(leader) } => format!("follows {}", name(*leader)),
        Role::Follower { leader: None } => "knows no leader".to_owned(),
    };
    let mut text = format!(
        "{role}, {}, term {}, epoch {}, log {}..{}, committed {}, applied {}, on disk {}",
        replica.serving,
        status.term,
        status.config.epoch.0,
        status.truncated,
        status.last,
        status.commit,
        status.applied,
        replica.persisted
    );
    if let Some(lease) = replica.lease {
        text.push_str(&format!(", lease until {}", notes.world_time(lease)));
    }
    if replica.messages > 0 {
        text.push_str(&format!(", {} messages on their way", replica.messages));
    }
    for cause in waiting(replica, notes, name) {
        text.push_str(&format!(", {cause}"));
    }
    text
}

/// What a replica waits for, from which nodes, and since when.
pub(super) fn waiting(
    replica: &ReplicaReport,
    notes: &TraceWriter,
    name: &dyn Fn(NodeId) -> String,
) -> Vec<String> {
    let mut causes = Vec::new();
    if let Some(since) = replica.leaderless_since {
        let voters: Vec<String> = replica.status.config.voters().map(|voter| name(voter.node)).collect();
        let since = notes.world_time(since);
        causes.push(format!("has waited for a leader since {since}, to be elected by {}", voters.join(",")));
    }
    if let Some(pull) = &replica.pull {
        let (from, index, waits_for) = (name(pull.from), pull.index, pull.waits_for);
        let mut text = format!("fetches the state after entry {index} from {from} and waits for {waits_for}");
        if pull.asked > 0 {
            let again = notes.world_time(pull.asks_at);
            text.push_str(&format!(", {} requests failed, next one at {again}", pull.asked));
        }
        causes.push(text);
    }
    if let Some(message) = &replica.oldest_message {
        let (pair, since) = (&message.pair, notes.world_time(message.since));
        let (sender, receiver, waits_for) = (&pair.sender, &pair.receiver, message.waits_for);
        causes.push(format!("a message of {sender} to {receiver} has waited since {since} for {waits_for}"));
    }
    causes
}
