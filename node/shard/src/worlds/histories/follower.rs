//! The follower: it applies the leader's entries, or catches up by a snapshot transfer.

use gritmesh_runtime::Rng;
use gritmesh_testkit::pick;

use super::disk_checks::{StoredShard, check_disk};
use super::leader::Leader;
use super::model::{ACTORS, key};
use super::object_rows::stray_packs;
use super::scrubber::Scrubber;
use crate::fixtures::ALL;
use crate::worlds::transfers::{LeaderSnapshot, RunningTransfer};
use crate::worlds::violation::{Checked, demand};
use crate::{Commands, StateLimits, attach_packs};

/// More chunks than any transfer of this world needs. Reaching this number means an endless loop.
const ENDLESS: usize = 10_000;

pub(super) struct Follower {
    pub(super) store: StoredShard,
    transfer: Option<RunningTransfer>,
    pub(super) scrubber: Scrubber,
}

impl Follower {
    pub(super) fn new(limits: StateLimits) -> Self {
        Self { store: StoredShard::new(limits), transfer: None, scrubber: Scrubber::default() }
    }

    pub(super) fn applied(&self) -> usize {
        self.store.replica.state.applied() as usize
    }

    /// Applies the next log entries, and abandons a running transfer.
    pub(super) fn follow(&mut self, entries: usize, leader: &Leader) -> Checked {
        self.transfer = None;
        for (index, entry) in leader.log.iter().enumerate().skip(self.applied() + 1).take(entries) {
            let replica = &mut self.store.replica;
            // The leader sends some entries from its memory, and reads the others from its disk.
            let outcomes = if index < leader.first_own || index.is_multiple_of(3) {
                replica.commit(&entry.commands)
            } else {
                let read = attach_packs(&entry.stub, index as u64, leader.store.reads())?;
                if read != Commands::encode(&entry.commands) {
                    let was_cut = |id| leader.written().histories.iter().any(|history| history.was_cut(id));
                    demand(entry.steps().any(was_cut), || {
                        "an entry has changed on the leader's disk".into()
                    })?;
                }
                replica.commit_stub(&replica.append_entry(&read))
            };
            entry.check(&outcomes, &mut self.store)?;
        }
        Ok(())
    }

    /// Lets the scrubber take its next step, unless a transfer is running.
    pub(super) fn scrub(&mut self, rng: &mut Rng, leader: &Leader) -> Checked {
        if self.transfer.is_some() {
            return Ok(());
        }
        let applied = self.applied();
        self.scrubber.advance(rng, &self.store, &leader.log[..=applied], (applied, applied))
    }

    /// Continues a transfer, or begins one with a new snapshot.
    pub(super) fn transfer(&mut self, rng: &mut Rng, leader: &Leader) -> Checked {
        if self.transfer.is_none() || rng.chance(0.3) {
            self.begin(rng, leader)?;
        }
        let chunks = pick(rng, &[1, 3, 10]);
        self.receive(rng, chunks, leader)
    }

    fn begin(&mut self, rng: &mut Rng, leader: &Leader) -> Checked {
        let index = leader.written_index();
        if index <= self.applied() {
            return Ok(());
        }
        self.scrubber = Scrubber::default();
        let mut most_strays = 0;
        for token in (0..ACTORS).map(|actor| key(actor).token()) {
            let sent = stray_packs(leader.store.reads(), token)?;
            most_strays = most_strays.max(sent.len() as u64);
            self.store.strays.extend(sent);
            self.store.strays.extend(stray_packs(self.store.reads(), token)?);
        }
        let disk = leader.store.replica.tables.copy();
        let snapshot = LeaderSnapshot { disk, tokens: ALL, index: index as u64, most_strays };
        self.transfer = Some(RunningTransfer::begin(rng, snapshot, self.transfer.take()));
        Ok(())
    }

    /// Receives chunks. After the last one, the disk must equal the model.
    fn receive(&mut self, rng: &mut Rng, chunks: usize, leader: &Leader) -> Checked {
        let Some(transfer) = self.transfer.take() else { return Ok(()) };
        self.transfer = transfer.send(rng, chunks, &mut self.store.replica)?;
        if self.transfer.is_none() {
            self.check(leader).map_err(|wrong| format!("after a transfer: {wrong}"))?;
        }
        Ok(())
    }

    /// Reaches the end of the log, and checks the disk.
    pub(super) fn catch_up(&mut self, rng: &mut Rng, leader: &Leader) -> Checked {
        if rng.chance(0.4) {
            self.begin(rng, leader)?;
            self.receive(rng, ENDLESS, leader)?;
            demand(self.transfer.is_none(), || "a transfer does not end".into())?;
        }
        self.follow(usize::MAX, leader)?;
        Ok(self.check(leader).map_err(|wrong| format!("on the follower: {wrong}"))?)
    }

    /// Checks the disk. The check is valid only directly after a transfer and at the end of the log. In between, the
    /// disk may have newer rows than the model, or lack packs that the leader has cut.
    fn check(&self, leader: &Leader) -> Checked {
        check_disk(&self.store, &leader.log[self.applied()].model)
    }
}
