//! The follower of one shard. It applies the leader's entries, or skips some of them by a snapshot transfer.

use std::collections::BTreeSet;

use gritmesh_runtime::{ActorAddress, Reads, Rng};
use gritmesh_store::ObjectId;
use gritmesh_testkit::pick;

use super::leader::Leader;
use crate::fixtures::Replica;
use crate::worlds::histories::object_rows::{check_object_rows, stray_packs};
use crate::worlds::transfers::{LeaderSnapshot, RunningTransfer};
use crate::worlds::violation::{Checked, same};
use crate::{ActorKey, Outcome, PURGE_LEVEL, PurgeRecord, ShardStateMachine, StateLimits, disk_tables, keys};

pub(super) struct Follower {
    replica: Replica,
    /// The actors of the shard.
    actors: Vec<ActorKey>,
    /// The packs that may stay although no history names them.
    strays: BTreeSet<ObjectId>,
    transfer: Option<RunningTransfer>,
}

impl Follower {
    pub(super) fn new<'a>(limits: StateLimits, actors: impl Iterator<Item = &'a ActorAddress>) -> Self {
        let mut replica = Replica { state: ShardStateMachine::at(0, limits), ..Replica::new() };
        replica.state.set_level(PURGE_LEVEL);
        Self { replica, actors: actors.map(ActorKey::of).collect(), strays: BTreeSet::new(), transfer: None }
    }

    /// Abandons a running transfer, and applies the rest of the log.
    pub(super) fn follow(&mut self, leader: &mut Leader) -> Checked {
        self.transfer = None;
        for commands in &leader.log[self.replica.state.applied() as usize..] {
            let stub = self.replica.append(commands);
            for outcome in self.replica.commit_stub(&stub) {
                if let Outcome::Refused { step, .. } = outcome {
                    self.strays.insert(step);
                }
            }
        }
        self.check(leader)
    }

    /// Begins a transfer with a new snapshot, and receives some or all of its chunks.
    pub(super) fn transfer(&mut self, rng: &mut Rng, leader: &mut Leader) -> Checked {
        let index = leader.log.len() as u64;
        if index == self.replica.state.applied() {
            return Ok(());
        }
        let (disk, mut most_strays) = (leader.written_disk().copy(), 0);
        for token in self.actors.iter().map(ActorKey::token) {
            let sent = stray_packs(&disk, token)?;
            most_strays = most_strays.max(sent.len() as u64);
            self.strays.extend(sent);
            self.strays.extend(stray_packs(&*self.replica.tables, token)?);
        }
        let snapshot = LeaderSnapshot { disk, tokens: leader.tokens, index, most_strays };
        let transfer = RunningTransfer::begin(rng, snapshot, self.transfer.take());
        let chunks = pick(rng, &[1, 4, 1_000, 1_000]);
        self.transfer = transfer.send(rng, chunks, &mut self.replica)?;
        if self.transfer.is_none() { self.check(leader) } else { Ok(()) }
    }

    /// Compares the disks. The follower must be at the end of the log.
    fn check(&self, leader: &mut Leader) -> Checked {
        let (first, last) = leader.tokens;
        let (own, theirs, range) =
            (&*self.replica.tables, leader.written_disk(), keys::token_range(first, last));
        same("the follower's purges", PurgeRecord::read(own, first)?, PurgeRecord::read(theirs, first)?)?;
        for table in [disk_tables::HEAD, disk_tables::OUTBOX] {
            let rows = |disk: &dyn Reads| disk.scan(table, &range.start..&range.end, usize::MAX);
            same("the follower's rows", rows(own)?, rows(theirs)?)?;
        }
        self.actors.iter().try_for_each(|actor| check_object_rows(own, actor, &self.strays))
    }
}
