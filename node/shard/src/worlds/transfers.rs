//! A snapshot transfer to a follower, which may be restarted or abandoned after any chunk.

use gritmesh_runtime::{Change, Reads, Rng, Token};
use gritmesh_testkit::{MemoryDisk, pick};

use super::draws::small_limits;
use super::violation::{Checked, same};
use crate::fixtures::Replica;
use crate::{
    Chunk, Cursor, IdempotencyRow, SnapshotAssembly, TransferLimits, TransferRequest, disk_tables, keys,
    next_chunk,
};

/// A copy of the leader's disk.
pub(super) struct LeaderSnapshot {
    pub(super) disk: MemoryDisk,
    pub(super) tokens: (Token, Token),
    /// The last entry that the snapshot includes.
    pub(super) index: u64,
    /// No actor has more packs outside its history than this.
    pub(super) most_strays: u64,
}

impl LeaderSnapshot {
    /// The time of the newest recorded answer. The clock of the shard must not be behind it.
    fn newest_answer_ms(&self) -> Checked<Option<u64>> {
        let range = keys::token_range(self.tokens.0, self.tokens.1);
        let mut newest = None;
        for (_, row) in
            self.disk.scan(disk_tables::IDEMPOTENCY_RECORD, &range.start..&range.end, usize::MAX)?
        {
            newest = newest.max(Some(IdempotencyRow::decode(row)?.time_unix_ms));
        }
        Ok(newest)
    }
}

/// A transfer that has begun.
pub(super) struct RunningTransfer {
    snapshot: LeaderSnapshot,
    limits: TransferLimits,
    assembly: SnapshotAssembly,
    /// The request that the leader answers, and the position of its next chunk.
    stream: Option<(TransferRequest, Cursor)>,
}

impl RunningTransfer {
    /// Begins a transfer. Often it continues the `earlier` one with the newer snapshot.
    pub(super) fn begin(rng: &mut Rng, snapshot: LeaderSnapshot, earlier: Option<Self>) -> Self {
        // `scanned_steps` also limits how many packs outside an actor's history (strays) a replica accepts.
        let most_strays = snapshot.most_strays.max(1);
        let earlier = earlier.filter(|it| it.limits.scanned_steps >= most_strays && rng.chance(0.7));
        let (limits, assembly) = match earlier {
            Some(earlier) => (earlier.limits, earlier.assembly.restart()),
            None => {
                let scanned_steps = most_strays + pick(rng, &[0, 3, 1_000]);
                let (chunk_bytes, window_heads) = (pick(rng, &[1, 4_000, 50_000]), pick(rng, &[1, 2, 9]));
                let limits = TransferLimits { scanned_steps, chunk_bytes, window_heads, ..small_limits(rng) };
                (limits, SnapshotAssembly::new(snapshot.tokens, limits))
            }
        };
        Self { snapshot, limits, assembly, stream: None }
    }

    /// Sends up to this number of chunks, and installs the snapshot after the last one. Returns the transfer unless it
    /// is complete.
    pub(super) fn send(mut self, rng: &mut Rng, chunks: usize, to: &mut Replica) -> Checked<Option<Self>> {
        for _ in 0..chunks {
            self.send_chunk(rng, &to.tables)?;
            if self.assembly.is_complete() {
                same(
                    "the newest answer",
                    self.assembly.newest_answer_ms(),
                    self.snapshot.newest_answer_ms()?,
                )?;
                to.tables.apply(&self.assembly.finish());
                to.state.reload(self.snapshot.index);
                return Ok(None);
            }
        }
        Ok(Some(self))
    }

    /// Encodes and decodes the next chunk, as the network would, and writes its objects.
    fn send_chunk(&mut self, rng: &mut Rng, disk: &MemoryDisk) -> Checked {
        let (request, cursor) = match self.stream.take().filter(|_| !self.assembly.needs_request()) {
            Some(stream) => stream,
            None => {
                let request = self.assembly.request(disk)?.ok_or("an incomplete transfer has no request")?;
                (TransferRequest::decode(request.encode().into())?, request.cursor)
            }
        };
        let chunk = next_chunk(&self.snapshot.disk, &request, &cursor, rng.chance(0.1), &self.limits)?;
        self.stream = chunk.next.clone().map(|next| (request, next));
        disk.apply(&self.assembly.take(Chunk::decode(chunk.encode().into())?, disk)?);
        if let Some((request, next)) = &self.stream {
            same(
                "whether the leader goes on without a request",
                request.covers(next),
                !self.assembly.needs_request(),
            )?;
            same("the later place of a transfer", next.place().max(cursor.place()), next.place())?;
        }
        if rng.chance(0.5) {
            let (bytes, rows) = (self.assembly.row_bytes(), self.assembly.take_rows());
            let size = |row: &Change| {
                if let Change::Put { key, value, .. } = row { key.len() + value.len() } else { 0 }
            };
            same(
                "the size of the held rows",
                (bytes, self.assembly.row_bytes()),
                (rows.iter().map(size).sum(), 0),
            )?;
            disk.apply(&rows);
        }
        Ok(())
    }
}
