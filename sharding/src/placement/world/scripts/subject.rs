//! The placement machine that a script tests, with its view and its clock.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_runtime::{Epoch, Instant, NodeId, Rng, Seed, ShardId};

use crate::placement::{Candidate, Effect, Event, Options, Placement};
use crate::table::{Descriptor, ShardTable, Version};

pub(super) const ME: NodeId = node(0);

/// The voters of every shard when a script begins.
pub(super) const VOTERS: [NodeId; 3] = [ME, node(1), node(2)];

pub(super) const fn node(number: u8) -> NodeId {
    NodeId([number; 32])
}

pub(super) fn candidate(number: u8) -> Candidate {
    Candidate { node: node(number), weight: 1, zone: String::new(), alive: true, stops: false }
}

pub(super) fn report(shard: ShardId, term: u64, leader: NodeId) -> Descriptor {
    let version = Version { term, epoch: Epoch(1) };
    Descriptor { shard, version, leader: Some(leader), replicas: VOTERS.to_vec() }
}

/// A node that leads all shards.
pub(super) struct Subject {
    pub(super) machine: Placement,
    pub(super) now: Instant,
    pub(super) view: BTreeMap<u8, Candidate>,
    pub(super) effects: Vec<(Instant, Effect)>,
}

impl Subject {
    pub(super) fn new(rng: &mut Rng, options: &Options, shards: u32, nodes: u8) -> Self {
        let mut it = Self {
            machine: Placement::new(ME, options.clone(), Seed::from_number(rng.next_u64()).rng()),
            now: Instant::ZERO + Duration::from_secs(rng.below(100)),
            view: (0..nodes).map(|number| (number, candidate(number))).collect(),
            effects: Vec::new(),
        };
        it.handle(Event::Table(
            ShardTable::initial(shards).expect("the number of shards is within the limit"),
        ));
        it.show_view();
        for shard in (0..shards).map(ShardId) {
            it.handle(Event::Holds { shard, holds: true });
            it.handle(Event::OwnReport(report(shard, 5, ME)));
        }
        it
    }

    pub(super) fn handle(&mut self, event: Event) {
        let (now, mut out) = (self.now, Vec::new());
        self.machine.handle(now, event, &mut out);
        assert!(self.machine.next_deadline().is_none_or(|due| due > now), "the next deadline is in the past");
        self.effects.extend(out.into_iter().map(|effect| (now, effect)));
    }

    pub(super) fn show_view(&mut self) {
        self.handle(Event::Candidates(self.view.values().cloned().collect()));
    }

    pub(super) fn wait(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(due) = self.machine.next_deadline().filter(|due| *due <= end) {
            self.now = due;
            self.handle(Event::Tick);
        }
        self.now = end;
    }

    /// The effects since the last call, without their times.
    pub(super) fn take(&mut self) -> Vec<Effect> {
        self.effects.drain(..).map(|(_, effect)| effect).collect()
    }

    pub(super) fn table(&self) -> &ShardTable {
        self.machine.table().expect("the node has a table")
    }

    pub(super) fn leader_of(&self, shard: ShardId) -> Option<NodeId> {
        self.table().shard(shard)?.leader
    }
}
