//! The follower: it applies the leader's entries, or catches up by a snapshot transfer.

use gritmesh_runtime::Rng;
use gritmesh_testkit::{MemoryDisk, pick};

use super::disk_checks::{StoredShard, check_disk};
use super::leader::Leader;
use super::model::{ACTORS, key};
use super::object_rows::stray_packs;
use crate::fixtures::ALL;
use crate::worlds::draws::small_limits;
use crate::worlds::violation::{Checked, demand};
use crate::{
    Chunk, Commands, Cursor, SnapshotAssembly, StateLimits, TransferLimits, TransferRequest, attach_packs,
    next_chunk,
};

/// More chunks than any transfer of this world needs. Reaching this number means an endless loop.
const ENDLESS: usize = 10_000;

/// A transfer that has begun.
struct RunningTransfer {
    snapshot: MemoryDisk,
    /// The last entry that the snapshot includes.
    index: usize,
    limits: TransferLimits,
    assembly: SnapshotAssembly,
    /// The request that the leader answers, and the position of its next chunk.
    stream: Option<(TransferRequest, Cursor)>,
}

impl RunningTransfer {
    /// Encodes and decodes the next chunk, as the network would, and writes its objects.
    fn send_chunk(&mut self, rng: &mut Rng, disk: &MemoryDisk) -> Checked {
        let (request, cursor) = match self.stream.take().filter(|_| !self.assembly.needs_request()) {
            Some(stream) => stream,
            None => {
                let request = self.assembly.request(disk)?.ok_or("an incomplete transfer has no request")?;
                (TransferRequest::decode(request.encode().into())?, request.cursor)
            }
        };
        let chunk = next_chunk(&self.snapshot, &request, &cursor, rng.chance(0.1), &self.limits)?;
        self.stream = chunk.next.clone().map(|next| (request, next));
        disk.apply(&self.assembly.take(Chunk::decode(chunk.encode().into())?, disk)?);
        if rng.chance(0.5) {
            disk.apply(&self.assembly.take_rows());
        }
        Ok(())
    }
}

pub(super) struct Follower {
    pub(super) store: StoredShard,
    transfer: Option<RunningTransfer>,
}

impl Follower {
    pub(super) fn new(limits: StateLimits) -> Self {
        Self { store: StoredShard::new(limits), transfer: None }
    }

    fn applied(&self) -> usize {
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
        let mut most_strays = 1;
        for token in (0..ACTORS).map(|actor| key(actor).token()) {
            let sent = stray_packs(leader.store.reads(), token)?;
            most_strays = most_strays.max(sent.len() as u64);
            self.store.strays.extend(sent);
            self.store.strays.extend(stray_packs(self.store.reads(), token)?);
        }
        // `scanned_steps` also limits how many packs outside an actor's history (strays) a replica accepts.
        let earlier =
            self.transfer.take().filter(|it| it.limits.scanned_steps >= most_strays && rng.chance(0.7));
        let (limits, assembly) = match earlier {
            Some(earlier) => (earlier.limits, earlier.assembly.restart()),
            None => {
                let scanned_steps = most_strays + pick(rng, &[0, 3, 1_000]);
                let (chunk_bytes, window_heads) = (pick(rng, &[1, 4_000, 50_000]), pick(rng, &[1, 2, 9]));
                let limits = TransferLimits { scanned_steps, chunk_bytes, window_heads, ..small_limits(rng) };
                (limits, SnapshotAssembly::new(ALL, limits))
            }
        };
        let snapshot = leader.store.replica.tables.copy();
        self.transfer = Some(RunningTransfer { snapshot, index, limits, assembly, stream: None });
        Ok(())
    }

    /// Receives chunks. After the last one, the disk must equal the model.
    fn receive(&mut self, rng: &mut Rng, chunks: usize, leader: &Leader) -> Checked {
        for _ in 0..chunks {
            let Some(transfer) = &mut self.transfer else { break };
            transfer.send_chunk(rng, &self.store.replica.tables)?;
            if let Some(complete) = self.transfer.take_if(|transfer| transfer.assembly.is_complete()) {
                self.store.replica.tables.apply(&complete.assembly.finish());
                self.store.replica.state.reload(complete.index as u64);
                self.check(leader).map_err(|wrong| format!("after a transfer: {wrong}"))?;
            }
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
