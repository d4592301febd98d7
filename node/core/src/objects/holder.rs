//! The pieces on the disk of this node.
//!
//! Only [`Holder`] changes them. A read of the disk does not show changes that are still being written, so
//! the holder remembers these changes. It never deletes a piece that an upload is just claiming.

#[cfg(any(test, feature = "worlds"))]
mod audit;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use futures::channel::oneshot;
use gritmesh_runtime::{Batch, Change, Disk, DiskError, Instant, NodeId};
use gritmesh_store::exchange::{Answer, Claim, Holding, Piece};

use super::Persist;
use super::rows::{claim_key, claims_of, delete_claim, delete_piece, put_claim, put_piece};
use crate::disk_tables;
use crate::limits::ObjectLimits;

/// Answers requests about the pieces of this node, and groups the changes into few writes.
pub(super) struct Holder {
    disk: Arc<dyn Disk>,
    limits: ObjectLimits,
    /// Changes that have not been sent to the disk yet.
    waiting: VecDeque<PendingChanges>,
    /// Changes that the disk is writing, by the number of the write.
    writing: BTreeMap<u64, Vec<PendingChanges>>,
    /// The size of all pending changes.
    pending_bytes: usize,
    /// The number of the last write.
    last_write: u64,
    /// Pieces that pending changes write or claim, with the number of these changes.
    claimed: BTreeMap<Piece, usize>,
    /// The pieces in `claimed` for which a pending change writes the content, and not only a claim.
    arriving: BTreeMap<Piece, usize>,
    /// Pieces that pending changes delete, with the number of these changes. If a piece is also in `claimed`,
    /// a later change stores it again.
    deleted: BTreeMap<Piece, usize>,
    /// Claims that pending changes delete, with the number of these changes.
    released: BTreeMap<Claim, usize>,
    /// Pieces that this node lacks, each with the node that will send it and the deadline for its arrival.
    expected: BTreeMap<Piece, (NodeId, Instant)>,
}

/// Changes that are not durable yet.
struct PendingChanges {
    changes: Vec<Change>,
    bytes: usize,
    claimed: Vec<Piece>,
    deleted: Vec<Piece>,
    released: Vec<Claim>,
    done: Done,
}

/// The pieces and the claims that changes delete.
type Removals = (Vec<Piece>, Vec<Claim>);

/// Whether this node has an offered piece and its claim. A claim proves that the piece was on disk.
enum PieceState {
    /// The claim is on disk.
    Claimed,
    /// The piece is on disk, but the claim must be written.
    OnDisk,
    /// The piece is being written, which may still fail, and the disk has no usable copy.
    Arrives,
    Absent,
}

/// What to do when changes are durable.
pub(super) enum Done {
    /// A node gets this answer.
    Answered { to: NodeId, number: u64, answer: Answer },
    /// A caller learns how many pieces were deleted.
    Released { done: oneshot::Sender<usize>, pieces: usize },
}

impl Holder {
    pub(super) const fn new(disk: Arc<dyn Disk>, limits: ObjectLimits) -> Self {
        Self {
            disk,
            limits,
            waiting: VecDeque::new(),
            writing: BTreeMap::new(),
            pending_bytes: 0,
            last_write: 0,
            claimed: BTreeMap::new(),
            arriving: BTreeMap::new(),
            deleted: BTreeMap::new(),
            released: BTreeMap::new(),
            expected: BTreeMap::new(),
        }
    }

    /// Stores a piece. Returns the answer at once only if the piece is refused.
    pub(super) fn store(
        &mut self,
        from: NodeId,
        number: u64,
        claim: Claim,
        bytes: Arc<[u8]>,
    ) -> Option<Answer> {
        self.expected.remove(&claim.piece);
        if !self.disk.has_room() {
            return Some(Answer::Full);
        }
        if self.pending_bytes > 0 && self.pending_bytes + bytes.len() > self.limits.held_bytes {
            return Some(Answer::Busy);
        }
        *self.arriving.entry(claim.piece.clone()).or_default() += 1;
        let changes = vec![put_piece(&claim.piece, bytes), put_claim(&claim)];
        let done = Done::Answered { to: from, number, answer: Answer::Stored };
        self.change(changes, vec![claim.piece], Removals::default(), done);
        None
    }

    /// Handles an offer of pieces. For each piece that this node already has, stores the offered claim. The
    /// `unreadable` pieces count as missing even if they have claims. Returns the answer at once if there is nothing to
    /// write.
    pub(super) fn offer(
        &mut self,
        now: Instant,
        from: NodeId,
        number: u64,
        (claims, unreadable): (&[Claim], &BTreeSet<Piece>),
    ) -> Option<Answer> {
        let (mut holdings, mut changes, mut claimed) = (Vec::new(), Vec::new(), Vec::new());
        for claim in claims {
            match self.state_of(claim, unreadable) {
                Ok(PieceState::Claimed | PieceState::OnDisk) if unreadable.contains(&claim.piece) => {
                    holdings.push(self.expect(now, from, &claim.piece));
                }
                Ok(PieceState::Claimed) => holdings.push(Holding::Has),
                Ok(PieceState::OnDisk) => {
                    holdings.push(Holding::Has);
                    changes.push(put_claim(claim));
                    claimed.push(claim.piece.clone());
                }
                Ok(PieceState::Arrives) => holdings.push(Holding::Expects),
                Ok(PieceState::Absent) => holdings.push(self.expect(now, from, &claim.piece)),
                // The state of this piece is unreadable. Answer `Expects`, which neither confirms nor requests it, so
                // that the other pieces of the offer still get their answers.
                Err(error) if error.is_damage() => holdings.push(Holding::Expects),
                Err(error) => {
                    tracing::warn!(%error, "the pieces on this node cannot be listed");
                    return Some(Answer::Busy);
                }
            }
        }
        let answer = Answer::Offered(holdings);
        if changes.is_empty() {
            return Some(answer);
        }
        self.change(changes, claimed, Removals::default(), Done::Answered { to: from, number, answer });
        None
    }

    /// Deletes claims, and the pieces that have no other claim. If the disk cannot be read, nothing changes, and `done`
    /// is dropped. The claims on a piece with a pending change stay, and a later round releases them again.
    pub(super) fn release(&mut self, mut claims: Vec<Claim>, done: oneshot::Sender<usize>) {
        // Skips pieces for which a claim is being written. Such a piece must stay for the new claim. But the write may
        // fail, or the new claim may itself be among `claims`. Deleting `claims` now could thus leave a piece without
        // any claim. It would stay forever, because rounds find pieces only by their claims.
        claims.retain(|claim| !self.claimed.contains_key(&claim.piece));
        let keys: BTreeSet<Vec<u8>> = claims.iter().map(claim_key).collect();
        let mut counts: BTreeMap<&Piece, usize> = BTreeMap::new();
        claims.iter().for_each(|claim| *counts.entry(&claim.piece).or_default() += 1);
        let (mut deleted, mut damaged) = (Vec::new(), BTreeSet::new());
        for (piece, count) in counts {
            let range = claims_of(piece);
            match self.disk.scan(disk_tables::PIECE, &range.start..&range.end, count + 1) {
                Ok(rows) if rows.iter().all(|(key, _)| keys.contains(key)) => deleted.push(piece.clone()),
                Ok(_) => {}
                // Skips only this piece. The error would recur in every round, and block the deletion of the others.
                Err(error) if error.is_damage() => damaged.extend([piece.clone()]),
                Err(error) => return tracing::warn!(%error, "the claims on a piece cannot be read"),
            }
        }
        claims.retain(|claim| !damaged.contains(&claim.piece));
        let changes = claims.iter().map(delete_claim).chain(deleted.iter().map(delete_piece)).collect();
        let pieces = deleted.len();
        self.change(changes, Vec::new(), (deleted, claims), Done::Released { done, pieces });
    }

    /// The next write, if there are changes and the disk is not busy with earlier ones.
    pub(super) fn next_write(&mut self) -> Option<Persist> {
        if self.writing.len() >= self.limits.writes || self.waiting.is_empty() {
            return None;
        }
        let (mut group, mut changes, mut bytes) = (Vec::new(), Vec::new(), 0);
        while bytes < self.limits.write_bytes
            && let Some(mut next) = self.waiting.pop_front()
        {
            bytes += next.bytes;
            changes.append(&mut next.changes);
            group.push(next);
        }
        self.last_write += 1;
        self.writing.insert(self.last_write, group);
        Some(Persist { number: self.last_write, batch: Batch::synced(changes) })
    }

    /// Handles the result of a write. Returns the answers and notifications that have waited for the write.
    pub(super) fn handle_persisted(&mut self, number: u64, result: &Result<(), DiskError>) -> Vec<Done> {
        let mut finished = Vec::new();
        for PendingChanges { bytes, claimed, deleted, released, done, .. } in
            self.writing.remove(&number).unwrap_or_default()
        {
            self.pending_bytes -= bytes;
            if matches!(done, Done::Answered { answer: Answer::Stored, .. }) {
                claimed.iter().for_each(|piece| subtract(&mut self.arriving, piece));
            }
            claimed.iter().for_each(|piece| subtract(&mut self.claimed, piece));
            deleted.iter().for_each(|piece| subtract(&mut self.deleted, piece));
            released.iter().for_each(|claim| subtract(&mut self.released, claim));
            match (done, result) {
                (done, Ok(())) => finished.push(done),
                (Done::Answered { to, number, .. }, Err(error)) => {
                    let answer = if *error == DiskError::Full { Answer::Full } else { Answer::Busy };
                    finished.push(Done::Answered { to, number, answer });
                }
                (Done::Released { .. }, Err(_)) => {}
            }
        }
        finished
    }

    fn change(
        &mut self,
        changes: Vec<Change>,
        claimed: Vec<Piece>,
        (deleted, released): Removals,
        done: Done,
    ) {
        let bytes: usize = changes.iter().map(size_of_change).sum();
        self.pending_bytes += bytes;
        claimed.iter().for_each(|piece| *self.claimed.entry(piece.clone()).or_default() += 1);
        deleted.iter().for_each(|piece| *self.deleted.entry(piece.clone()).or_default() += 1);
        released.iter().for_each(|claim| *self.released.entry(claim.clone()).or_default() += 1);
        self.waiting.push_back(PendingChanges { changes, bytes, claimed, deleted, released, done });
    }

    fn state_of(&self, claim: &Claim, unreadable: &BTreeSet<Piece>) -> Result<PieceState, DiskError> {
        // Uploads may write a common piece again all the time, so its stored copy must count meanwhile. The disk may
        // show a copy that is not durable yet. So this is never `Claimed`: the answer waits for a later synced write.
        if self.arriving.contains_key(&claim.piece) {
            let is_stored = !self.deleted.contains_key(&claim.piece)
                && !unreadable.contains(&claim.piece)
                && self.has_claim(&claim.piece)?;
            return Ok(if is_stored { PieceState::OnDisk } else { PieceState::Arrives });
        }
        // A claim on this piece is being written, possibly `claim`. That write can fail, so `claim` is written anyway.
        if self.claimed.contains_key(&claim.piece) {
            return Ok(PieceState::OnDisk);
        }
        if self.deleted.contains_key(&claim.piece) {
            return Ok(PieceState::Absent);
        }
        // A claim that is being deleted must be written again.
        if !self.released.contains_key(claim)
            && self.disk.get(disk_tables::PIECE, &claim_key(claim))?.is_some()
        {
            return Ok(PieceState::Claimed);
        }
        Ok(if self.has_claim(&claim.piece)? { PieceState::OnDisk } else { PieceState::Absent })
    }

    /// Whether the disk shows any claim on a piece.
    fn has_claim(&self, piece: &Piece) -> Result<bool, DiskError> {
        let range = claims_of(piece);
        Ok(!self.disk.scan(disk_tables::PIECE, &range.start..&range.end, 1)?.is_empty())
    }

    /// Decides whether `from` should send a piece that this node lacks. Only one node at a time is asked for a piece.
    fn expect(&mut self, now: Instant, from: NodeId, piece: &Piece) -> Holding {
        // A full disk would refuse the piece. `Expects` tells the other node not to send it.
        if !self.disk.has_room() {
            return Holding::Expects;
        }
        if self.expected.len() >= self.limits.expected {
            self.expected.retain(|_, (_, until)| *until > now);
        }
        match self.expected.get(piece) {
            Some((node, until)) if *node != from && *until > now => return Holding::Expects,
            // Any client can fill the table, so a full one must not stop the copies. At worst, a piece is sent twice.
            None if self.expected.len() >= self.limits.expected => return Holding::Lacks,
            _ => {}
        }
        self.expected.insert(piece.clone(), (from, now + self.limits.expected_for));
        Holding::Lacks
    }
}

fn subtract<K: Ord>(counts: &mut BTreeMap<K, usize>, key: &K) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}

fn size_of_change(change: &Change) -> usize {
    match change {
        Change::Put { key, value, .. } => key.len() + value.len(),
        Change::Delete { key, .. } => key.len(),
        Change::DeleteRange { from, to, .. } => from.len() + to.len(),
    }
}
