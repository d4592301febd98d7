//! Checks the effects of one placement machine against the events that it has got.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::{Instant, NodeId, ShardId};

use crate::placement::{Candidate, Effect, Event, Options};
use crate::table::ShardTable;

/// What one process knows from its events and effects.
pub(super) struct Observer {
    me: NodeId,
    options: Options,
    started: Instant,
    candidates: BTreeMap<NodeId, Candidate>,
    /// When each node was last alive in the view.
    last_alive: BTreeMap<NodeId, Instant>,
    /// The nodes that were alive, or had stopped on purpose, in the last view that listed them.
    may_have_left: BTreeSet<NodeId>,
    /// The additional voters that a shard has ever needed.
    needed: BTreeSet<(ShardId, NodeId)>,
    led: BTreeSet<ShardId>,
    held: BTreeSet<ShardId>,
    is_draining: bool,
    /// Whether the machine has reported the end of the drain.
    pub(super) is_drained: bool,
    table: Option<ShardTable>,
    tables_sent: BTreeMap<NodeId, Instant>,
}

impl Observer {
    pub(super) const fn new(me: NodeId, options: Options, now: Instant) -> Self {
        Self {
            me,
            options,
            started: now,
            candidates: BTreeMap::new(),
            last_alive: BTreeMap::new(),
            may_have_left: BTreeSet::new(),
            needed: BTreeSet::new(),
            led: BTreeSet::new(),
            held: BTreeSet::new(),
            is_draining: false,
            is_drained: false,
            table: None,
            tables_sent: BTreeMap::new(),
        }
    }

    pub(super) fn handle_event(&mut self, now: Instant, event: &Event) {
        match event {
            Event::Candidates(candidates) => {
                self.last_alive
                    .extend(self.candidates.values().filter(|it| it.alive).map(|it| (it.node, now)));
                self.candidates = candidates.iter().map(|it| (it.node, it.clone())).collect();
                self.may_have_left.retain(|node| !self.candidates.contains_key(node));
                self.may_have_left
                    .extend(candidates.iter().filter(|it| it.alive || it.stops).map(|it| it.node));
            }
            Event::Needed { shard, node } => drop(self.needed.insert((*shard, *node))),
            Event::OwnReport(report) => drop(self.led.insert(report.shard)),
            Event::LostLeadership(shard) => drop(self.led.remove(shard)),
            Event::Holds { shard, holds: true } => drop(self.held.insert(*shard)),
            Event::Holds { shard, holds: false } => drop(self.held.remove(shard)),
            Event::Drain => self.is_draining = true,
            Event::Undrain => (self.is_draining, self.is_drained) = (false, false),
            _ => {}
        }
    }

    /// Checks the effects of an event. `table` is the machine's table after the event.
    pub(super) fn check(&mut self, now: Instant, table: Option<&ShardTable>, effects: &[Effect]) {
        if self.table.as_ref() != table {
            assert_eq!(effects.last(), Some(&Effect::TableChanged), "a changed table is not announced");
            self.table = table.cloned();
        }
        for effect in effects {
            match effect {
                Effect::SetTarget { shard, voters, leader } => {
                    let wrong = self.wrong_target(now, *shard, voters, *leader);
                    assert_eq!(wrong, None, "{effect:?} at {now} in the view {:?}", self.candidates);
                }
                Effect::SendTable { to, .. } => {
                    let last = self.tables_sent.insert(*to, now);
                    let is_early = last.is_some_and(|last| now - last < self.options.limits.table_interval);
                    assert!(!is_early, "a peer gets tables too often");
                }
                Effect::Drained => self.check_drained(),
                _ => {}
            }
        }
        self.tables_sent.retain(|peer, _| self.candidates.contains_key(peer));
    }

    /// The rule that a requested move breaks, if any.
    fn wrong_target(
        &self,
        now: Instant,
        shard: ShardId,
        voters: &[NodeId],
        leader: NodeId,
    ) -> Option<&'static str> {
        let before = &self.table.as_ref()?.shard(shard)?.replicas;
        let known = || before.iter().filter_map(|node| self.candidates.get(node));
        let removed = || known().filter(|it| !voters.contains(&it.node));
        let is_awaited = |node: &&NodeId| {
            let down_since = self.last_alive.get(*node).unwrap_or(&self.started);
            !self.may_have_left.contains(*node) && now - *down_since < self.options.replace_after
        };
        let awaited = || before.iter().filter(is_awaited);
        let is_newcomer = |node: &NodeId| !before.contains(node) && !self.needed.contains(&(shard, *node));
        let leaves = |it: &Candidate| it.stops || it.weight == 0 || it.node == self.me && self.is_draining;
        let staying = known().filter(|it| !leaves(it)).count();
        let has_majority = 2 * before.iter().filter(|node| self.takes_shards(node)).count() > before.len();
        let is_alive = |node: &NodeId| self.candidates.get(node).is_some_and(|it| it.alive);
        let rules = [
            ("the node does not lead the shard", self.led.contains(&shard)),
            (
                "a new voter takes no shards",
                voters.iter().all(|it| before.contains(it) || self.takes_shards(it)),
            ),
            ("a dead voter is replaced early", awaited().all(|node| voters.contains(node))),
            (
                "a living voter is replaced while a dead one may return",
                awaited().next().is_none()
                    || !voters.iter().any(is_newcomer)
                    || removed().all(|it| !it.alive || leaves(it)),
            ),
            (
                "a stopping voter is replaced early",
                !has_majority || !removed().any(|it| it.alive && it.stops),
            ),
            ("the shard loses a voter", voters.len() >= staying.min(self.options.replication)),
            ("the next leader is dead", is_alive(&leader) || !voters.iter().any(|it| self.takes_shards(it))),
        ];
        rules.into_iter().find(|(_, holds)| !holds).map(|(broken, _)| broken)
    }

    fn check_drained(&mut self) {
        assert!(self.is_draining && !self.is_drained, "a drain ends that is not in progress");
        self.is_drained = true;
        let has_taker = self.candidates.keys().any(|node| *node != self.me && self.takes_shards(node));
        let stops = self.candidates.get(&self.me).is_some_and(|it| it.stops);
        let is_free = self.led.is_empty() && (self.held.is_empty() || stops);
        assert!(is_free || !has_taker, "a drained node leads {:?} and holds {:?}", self.led, self.held);
    }

    fn takes_shards(&self, node: &NodeId) -> bool {
        self.candidates.get(node).is_some_and(|it| it.alive && !it.stops && it.weight > 0)
    }
}
