//! One node whose peers all lie about a shard, from the first table on. Meanwhile the node gains and loses the
//! shard's leadership. Whatever the order of these events, the leader must be able to correct its table.

use std::time::Duration;

use gritmesh_runtime::{Epoch, Instant, NodeId, Rng, Seed, ShardId};
use gritmesh_testkit::pick;

use crate::placement::{Event, Options, Placement};
use crate::table::{Descriptor, EPOCH_MAX, ShardTable, TERM_MAX, Version};

const ME: NodeId = NodeId([1; 32]);
const PEER: NodeId = NodeId([2; 32]);
const SHARD: ShardId = ShardId(0);

struct DeceivedNode {
    machine: Placement,
    rng: Rng,
    elapsed: Duration,
    /// The true version of the shard.
    version: Version,
    leads: bool,
}

/// Plays many short lives of a node, because each has only one first table.
pub(super) fn leader_among_liars(seed: u64) {
    let mut seeds = Seed::from_number(seed).child("lies").rng();
    for _ in 0..16 {
        let seed = Seed::from_number(seeds.next_u64());
        let mut node = DeceivedNode {
            machine: Placement::new(ME, Options::default(), seed.child("machine").rng()),
            rng: seed.child("events").rng(),
            elapsed: Duration::ZERO,
            version: Version::ZERO,
            leads: false,
        };
        for _ in 0..seeds.below(16) {
            node.act();
        }
        // The node may not have a table yet.
        node.false_table();
        let own = node.report_own();
        node.wait(Duration::from_secs(5));
        let entry = node.entry().expect("the node has a table");
        assert!(entry.agrees_with(&own), "the leader reports {own:?}, but its table keeps {entry:?}");
    }
}

impl DeceivedNode {
    fn act(&mut self) {
        match self.rng.below(8) {
            0..2 => self.false_table(),
            2 => {
                let lie = self.lie();
                self.handle(Event::Descriptor(lie));
            }
            3 => {
                self.leads = false;
                self.handle(Event::LostLeadership(SHARD));
            }
            4 => {
                let millis = self.rng.below(2_000);
                self.wait(Duration::from_millis(millis));
            }
            _ => drop(self.report_own()),
        }
    }

    fn false_table(&mut self) {
        let mut table = ShardTable::initial(1).expect("the number of shards is within the limit");
        table.update_own(self.lie());
        self.handle(Event::TableFrom { from: PEER, table });
    }

    /// A false report. It may name this node as the leader, and have the greatest version that a decoder accepts.
    fn lie(&mut self) -> Descriptor {
        let Version { term, epoch } = self.version;
        let term = pick(&mut self.rng, &[term, term + 1, term + 5, term + 3_000, TERM_MAX]);
        let epoch = pick(&mut self.rng, &[Epoch(0), epoch, Epoch(epoch.0 + 5), EPOCH_MAX]);
        let leader = pick(&mut self.rng, &[ME, PEER]);
        Descriptor {
            shard: SHARD,
            version: Version { term, epoch },
            leader: Some(leader),
            replicas: vec![leader],
        }
    }

    /// The node wins an election, or changes the voters as the leader. Returns its report.
    fn report_own(&mut self) -> Descriptor {
        let led = std::mem::replace(&mut self.leads, true);
        if led && self.rng.chance(0.5) {
            self.version.epoch = Epoch(self.version.epoch.0 + 1);
        } else {
            self.version.term += 1;
        }
        let own =
            Descriptor { shard: SHARD, version: self.version, leader: Some(ME), replicas: vec![ME, PEER] };
        self.handle(Event::OwnReport(own.clone()));
        // An entry that names the acting leader is no sign of a successor, so the leader has no reason to wait.
        if let Some(entry) = self.entry().filter(|entry| led && entry.leader == Some(ME)) {
            assert!(entry.agrees_with(&own), "the new report {own:?} loses against {entry:?}");
        }
        own
    }

    fn wait(&mut self, duration: Duration) {
        self.elapsed += duration;
        self.handle(Event::Tick);
    }

    fn handle(&mut self, event: Event) {
        self.machine.handle(Instant::default() + self.elapsed, event, &mut Vec::new());
    }

    /// The shard's entry in the node's table.
    fn entry(&self) -> Option<Descriptor> {
        Some(self.machine.table()?.shard(SHARD)?.descriptor())
    }
}
