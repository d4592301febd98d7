//! Faults that the HTML page shows as periods: nodes that are down or stalled, and blocked links.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::Instant;
use serde::Serialize;

use crate::trace::{Kind, Line};
use crate::world::NodeIndex;

/// A period with a fault: its kind, node, start and end, and the nodes to which that node cannot send.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Span(&'static str, u16, u64, u64, Vec<u16>);

impl Span {
    pub(super) const fn until(&self) -> u64 {
        self.3
    }
}

/// The faults that are active at one moment.
#[derive(Default)]
struct Lasting {
    /// The time since which each node is down or stalled, by kind of fault and node.
    nodes: BTreeMap<(&'static str, NodeIndex), u64>,
    /// Links that a partition blocks, and links that are cut individually.
    blocked: [BTreeSet<(NodeIndex, NodeIndex)>; 2],
    /// For each node, the nodes that it cannot reach, and since when.
    cut_off: BTreeMap<NodeIndex, (u64, Vec<u16>)>,
    ended: Vec<Span>,
}

/// Converts an instant to microseconds, the unit of all times on the page.
pub(super) const fn micros(at: Instant) -> u64 {
    at.as_nanos() / 1000
}

pub(super) fn spans(lines: &[Line], until: u64) -> Vec<Span> {
    let mut lasting = Lasting::default();
    for line in lines {
        lasting.follow(line);
    }
    for (kind, node) in lasting.nodes.keys().copied().collect::<Vec<_>>() {
        lasting.end(kind, node, until);
    }
    lasting.blocked = Default::default();
    lasting.compare_links(until);
    lasting.ended.sort_by_key(|span| span.2);
    lasting.ended
}

impl Lasting {
    fn follow(&mut self, Line { record, .. }: &Line) {
        let at = micros(record.at);
        match (record.kind, record.node, record.peer) {
            (Kind::Killed, Some(node), _) => {
                self.end("stalled", node, at);
                self.nodes.entry(("down", node)).or_insert(at);
            }
            (Kind::Started, Some(node), _) => self.end("down", node, at),
            (Kind::Stalled, Some(node), _) => drop(self.nodes.entry(("stalled", node)).or_insert(at)),
            (Kind::Resumed, Some(node), _) => self.end("stalled", node, at),
            (Kind::LinkBlocked, Some(from), Some(to)) => {
                self.blocked[usize::from(record.numbers[0] == 1)].insert((from, to));
                self.compare_links(at);
            }
            (Kind::Healed, Some(one), Some(other)) => {
                self.blocked[1].retain(|link| *link != (one, other) && *link != (other, one));
                self.compare_links(at);
            }
            (Kind::Healed, ..) => {
                self.blocked = Default::default();
                self.compare_links(at);
            }
            _ => {}
        }
    }

    fn end(&mut self, kind: &'static str, node: NodeIndex, at: u64) {
        if let Some(since) = self.nodes.remove(&(kind, node)) {
            self.ended.push(Span(kind, node.0, since, at, Vec::new()));
        }
    }

    /// Ends the span of each node whose set of unreachable nodes has changed, and begins a new one.
    fn compare_links(&mut self, at: u64) {
        let mut now: BTreeMap<NodeIndex, BTreeSet<u16>> = BTreeMap::new();
        for (from, to) in self.blocked.iter().flatten() {
            now.entry(*from).or_default().insert(to.0);
        }
        let nodes: BTreeSet<NodeIndex> = now.keys().chain(self.cut_off.keys()).copied().collect();
        for node in nodes {
            let whom: Vec<u16> = now.get(&node).into_iter().flatten().copied().collect();
            if self.cut_off.get(&node).is_some_and(|(_, before)| *before == whom) {
                continue;
            }
            // Links are blocked one by one at the same instant, so spans without duration are skipped.
            if let Some((since, before)) = self.cut_off.remove(&node).filter(|(since, _)| *since < at) {
                self.ended.push(Span("cut", node.0, since, at, before));
            }
            if !whom.is_empty() {
                self.cut_off.insert(node, (at, whom));
            }
        }
    }
}
