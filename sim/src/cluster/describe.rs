//! Describes why a cluster is not ready: what each node waits for, and where the nodes disagree.

use std::collections::{BTreeMap, BTreeSet};

use super::Sim;
use super::inspect::waiting;

/// Maximum number of causes listed for a cluster that is not ready. A few are enough: if a problem affects all shards,
/// they all have the same cause.
const CAUSES_MAX: usize = 12;

/// Describes what the nodes wait for, and where they disagree.
pub(crate) fn describe(sim: &Sim) -> String {
    let mut text = String::new();
    for number in 0..sim.len() {
        let Some(node) = sim.node(number) else {
            text.push_str(&format!(" n{number} does not run;"));
            continue;
        };
        let members = node.view().active().count();
        text.push_str(&format!(" n{number} sees {members}, waits for {:?};", node.readiness().waits_for));
        for shard in node.shard_statuses() {
            if let Some(moving) = shard.moving {
                text.push_str(&format!(" shard {}: {moving};", shard.shard));
            }
        }
    }
    text.push_str(&causes(sim));
    differences(&mut text, "shard", shards(sim));
    differences(&mut text, "member", members(sim));
    text
}

/// Lists what the replicas wait for (leaders, snapshot transfers, acknowledgements), from which nodes, and since when.
pub(crate) fn causes(sim: &Sim) -> String {
    let mut causes = Vec::new();
    for (number, node) in sim.running() {
        let notes = sim.world().notes(number);
        for replica in node.replicas() {
            let waits = waiting(&replica, &notes, &|id| sim.name_of(id));
            causes.extend(
                waits.into_iter().map(|wait| format!(" shard {} on {number} {wait};", replica.shard.0)),
            );
        }
    }
    let more = causes.len().saturating_sub(CAUSES_MAX);
    causes.truncate(CAUSES_MAX);
    if more > 0 {
        causes.push(format!(" and {more} more wait;"));
    }
    causes.concat()
}

/// Each node's description of each shard.
fn shards(sim: &Sim) -> BTreeMap<String, Vec<(String, String)>> {
    let mut said: BTreeMap<String, Vec<(String, String)>> = BTreeMap::new();
    for (number, node) in sim.running() {
        for it in node.shard_statuses() {
            let leader =
                it.leader.map_or_else(|| "no leader".to_owned(), |leader| format!("led by {leader}"));
            let words = format!("term {} epoch {} {leader} on {}", it.term, it.epoch, it.replicas.join(","));
            said.entry(it.shard.to_string()).or_default().push((number.to_string(), words));
        }
    }
    said
}

/// Each node's description of each member.
fn members(sim: &Sim) -> BTreeMap<String, Vec<(String, String)>> {
    let mut said: BTreeMap<String, Vec<(String, String)>> = BTreeMap::new();
    for (number, node) in sim.running() {
        for member in node.view().members.values() {
            let info = &member.info;
            let (name, state) = (info.name.clone(), member.state.as_str());
            let words = format!(
                "{state}, start {}, weight {}, at {}",
                info.incarnation.0, info.weight, info.peer_address
            );
            said.entry(name).or_default().push((number.to_string(), words));
        }
    }
    said
}

/// Appends all descriptions that differ between nodes, with the nodes that report them.
fn differences(text: &mut String, what: &str, said: BTreeMap<String, Vec<(String, String)>>) {
    for (name, said) in said {
        let ways: BTreeSet<&str> = said.iter().map(|(_, words)| words.as_str()).collect();
        if ways.len() < 2 {
            continue;
        }
        for way in ways {
            let who: Vec<&str> =
                said.iter().filter(|(_, words)| words == way).map(|(who, _)| who.as_str()).collect();
            text.push_str(&format!(" {what} {name} is {way} for {};", who.join(",")));
        }
    }
}
