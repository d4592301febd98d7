//! The scrubber: reads all stored data of this node slowly, and repairs what is damaged before a reader needs
//! it.
//!
//! **Problem.** Each record has a checksum or a hash, but only a read verifies it. If nobody reads a damaged
//! record, the damage stays unnoticed. By the time somebody does, no intact copy may be left.
//!
//! **Design.** A task goes through the tables of actors, and then through the pieces of large objects. One such pass is
//! a round. The task reads a small page, and then pauses, so that it never exceeds its rate. It handles damage as any
//! other read does: a damaged object or piece is fetched from another node, and a replica with other damage is
//! replaced. After it has read everything, it checks the damaged objects again, so that operators learn of those that
//! no node could repair. It stores its progress, and continues after a restart.
//!
//! The scrubber sees every pack. So it also plans the [removal](PackRemoval) of those that no history contains.
//!
//! **Deliberately absent.** The logs of the shards are not checked: their entries are deleted within minutes,
//! and each start of the node reads them all. Replicas are not compared by hashes of ranges:
//! `docs/decisions/0018-a-scrubber-and-no-hash-trees.md` has the reasons.

mod progress;
mod replacement;
#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::{Batch, DiskError, Instant, ShardId, Table, Token};
use gritmesh_shard::keys::token_range;
use gritmesh_shard::{Damage, IntactPack, PackRemoval, Proposer, ShardStateError, check_page, intact_pack};
use gritmesh_sharding::SnapshotMeta;
use gritmesh_store::LEAF_BYTES;
use gritmesh_store::exchange::Piece;

pub(super) use progress::Progress;

use super::{Node, objects};
use crate::engine::Event;
use crate::objects::{claim_page, claims_of, read_claim};
use crate::records::SCRUB;
use progress::Stage;
use replacement::Replacement;

/// Starts the task of the scrubber, unless it is disabled. The task ends with the node.
pub(super) fn start(node: &Arc<Node>) {
    if node.options.sabotage.scrubs_nothing() {
        return;
    }
    let Some(bytes_per_second) = node.options.scrub_bytes_per_second else { return };
    let weak = Arc::downgrade(node);
    let (clock, spawn) = (Arc::clone(&node.environment.clock), Arc::clone(&node.environment.spawn));
    node.environment.spawn.spawn(Box::pin(async move {
        let mut scrubber = None;
        loop {
            let pause = match weak.upgrade() {
                Some(node) => {
                    scrubber.get_or_insert_with(|| Scrubber::continued(&node, bytes_per_second)).step(&node)
                }
                None => return,
            };
            spawn.sleep_until(clock.now() + pause).await;
        }
    }));
}

/// The progress that the scrubber has stored. `None` if it is disabled, or has not stored any yet.
pub(super) fn stored_progress(node: &Node) -> Option<Progress> {
    node.options.scrub_bytes_per_second?;
    // An error is ignored here, because the other readers of the disk report it.
    let row = node.environment.disk.get(Table::NODE, SCRUB).ok().flatten()?;
    Progress::decode(&row)
}

struct Scrubber {
    bytes_per_second: u64,
    progress: Progress,
    /// When the progress must be stored again.
    store_at: Instant,
    /// Whether the last read has failed.
    has_failed: bool,
    /// The damaged pieces that this round has found. The set is not stored on disk. After a restart, these pieces are
    /// not counted until the next round finds them.
    damaged_pieces: BTreeSet<Piece>,
    /// For each damaged object or piece that was checked again, whether it is repaired. A restart repeats these checks.
    rechecked: Vec<bool>,
    /// The replica whose damage the last page has shown. The next page waits for it, so there is at most one.
    replacement: Option<Replacement>,
}

impl Scrubber {
    /// Continues from the stored progress. On a new node, the first round begins later, because there is no data yet.
    fn continued(node: &Node, bytes_per_second: u64) -> Self {
        let progress = stored_progress(node).unwrap_or_else(|| Progress::waiting(node.unix_time().0));
        let store_at = node.environment.clock.now();
        let mut scrubber = Self {
            bytes_per_second,
            progress,
            store_at,
            has_failed: false,
            damaged_pieces: BTreeSet::new(),
            rechecked: Vec::new(),
            replacement: None,
        };
        // Stores when the wait for the first round began. Otherwise each restart would begin the wait again, and a node
        // that restarts often would never reach its first round.
        scrubber.store(node);
        scrubber
    }

    /// Checks a page, or continues a replacement. Returns how long to pause before the next step.
    fn step(&mut self, node: &Node) -> Duration {
        let short = node.options.limits.scrub.page_pause;
        let pause = if self.replacement.is_none() { self.check_next(node) } else { short };
        self.replacement.take_if(|replacement| replacement.advance(node));
        if self.replacement.is_none() { pause } else { short }
    }

    /// Checks the next page of stored data. Returns how long to pause before the next page.
    fn check_next(&mut self, node: &Node) -> Duration {
        let (limits, now_ms) = (&node.options.limits.scrub, node.unix_time().0);
        let bytes = match self.progress.stage {
            Stage::Waiting if self.progress.is_due(now_ms, limits.round_every) => {
                self.progress.begin(now_ms);
                Ok(0)
            }
            Stage::Waiting => return limits.look_every,
            Stage::Table(table) => match self.shard(node) {
                Some(shard) => self.check_rows(node, table, shard),
                // The shard table has not arrived yet.
                None => return limits.look_every,
            },
            Stage::Pieces => self.check_pieces(node),
            Stage::Repairs => {
                if let Some(bytes) = self.recheck_next(node) {
                    return self.pause_after(node, bytes as u64);
                }
                self.end_round(node, now_ms);
                return limits.page_pause;
            }
        };
        self.store(node);
        let bytes = match bytes {
            Ok(bytes) => {
                self.has_failed = false;
                bytes as u64
            }
            Err(error) => {
                tracing::warn!(%error, "stored data cannot be checked for damage");
                // After damage or a second error, the unreadable part is skipped, so that the rest is still
                // checked.
                if error.is_damage() || std::mem::replace(&mut self.has_failed, true) {
                    self.has_failed = false;
                    self.skip(node);
                }
                return limits.look_every;
            }
        };
        node.metrics.scrubbed_bytes.inc_by(bytes);
        if self.progress.stage == Stage::Repairs && self.found() > 0 {
            return limits.repair_time;
        }
        self.pause_after(node, bytes)
    }

    /// The pause that keeps the scrubber within its rate after it has read so many bytes.
    fn pause_after(&self, node: &Node, bytes: u64) -> Duration {
        let pause_ms = bytes.saturating_mul(1000) / self.bytes_per_second.max(1);
        Duration::from_millis(pause_ms).max(node.options.limits.scrub.page_pause)
    }

    /// The shard of the next rows, with its first and last token.
    fn shard(&self, node: &Node) -> Option<(ShardId, (Token, Token))> {
        let token = self.progress.next.first_chunk().map_or(0, |token| u64::from_be_bytes(*token));
        let shard = node.cluster.shard_of(Token(token))?;
        Some((shard, node.cluster.tokens_of(shard)?))
    }

    /// Checks the next page of rows of a table. A page never spans two shards, so all its damage belongs to `shard`.
    fn check_rows(
        &mut self,
        node: &Node,
        table: Table,
        (shard, (first, last)): (ShardId, (Token, Token)),
    ) -> Result<usize, DiskError> {
        let end = token_range(first, last).end;
        let range = &self.progress.next[..]..&end[..];
        let checked = check_page(&*node.environment.disk, table, range, &node.options.limits.shard.read);
        let (bytes, next) = match checked {
            Ok(page) => {
                page.damaged.into_iter().for_each(|error| self.report(node, shard, error));
                (page.bytes + remove_unreachable(node, shard, page.packs).unwrap_or(0), page.next)
            }
            // The disk does not say which rows are damaged, so the whole replica is replaced. Its other rows
            // need no check.
            Err(error) if error.is_damage() => {
                self.report(node, shard, error.into());
                (0, None)
            }
            Err(error) => return Err(error),
        };
        match next {
            Some(next) => self.progress.next = next,
            None if last == Token(u64::MAX) => self.progress.next_stage(),
            None => self.progress.next = end,
        }
        Ok(bytes)
    }

    /// Skips the part that cannot be read: the remaining rows of a shard in this table, or the remaining
    /// pieces.
    fn skip(&mut self, node: &Node) {
        match (self.progress.stage, self.shard(node)) {
            (Stage::Table(_), Some((_, (first, last)))) if last < Token(u64::MAX) => {
                self.progress.next = token_range(first, last).end;
            }
            _ => self.progress.next_stage(),
        }
    }

    /// Reports damage as any other read does. Ignores damage in a shard that has no running replica here: the rows
    /// belong to a replica that was removed or that waits for a newer release.
    fn report(&mut self, node: &Node, shard: ShardId, error: ShardStateError) {
        if !node.machines.shards_here().contains_key(&shard) {
            return;
        }
        match error.damage() {
            Some(damage) => {
                if self.progress.found.len() < node.options.limits.scrub.found {
                    self.progress.found.insert(damage);
                }
                node.damaged(damage);
            }
            None => self.replacement = Some(Replacement::new(node, shard, error.to_string())),
        }
    }

    /// Checks the next pieces of large objects. Finds the pieces through their claims: a claim is a separate small row,
    /// so it can be read even if its piece cannot.
    fn check_pieces(&mut self, node: &Node) -> Result<usize, DiskError> {
        let after = Some(&self.progress.next[..]).filter(|key| !key.is_empty());
        let claims = claim_page(&*node.environment.disk, after, node.options.limits.scrub.pieces)?.keys;
        let mut pieces: Vec<_> = claims.iter().filter_map(|key| Some(read_claim(key)?.piece)).collect();
        pieces.dedup();
        match claims.into_iter().next_back() {
            // Hundreds of uploads may claim one piece. Its other claims are skipped, so that it is read only once.
            Some(last) => self.progress.next = read_claim(&last).map_or(last, |it| claims_of(&it.piece).end),
            None => self.progress.next_stage(),
        }
        Ok(pieces.into_iter().map(|piece| self.check_piece(node, piece)).sum())
    }

    /// Checks a piece and returns its size, which determines the scrubber's next pause. For a damaged piece, returns
    /// the maximum size. This spreads the repairs of a damaged file's pieces over time.
    fn check_piece(&mut self, node: &Node, piece: Piece) -> usize {
        let bytes = objects::check(node, &piece);
        if bytes.is_none() && self.damaged_pieces.len() < node.options.limits.scrub.found {
            self.damaged_pieces.insert(piece);
        }
        bytes.unwrap_or(LEAF_BYTES)
    }

    /// The number of damaged objects and pieces that this round remembers.
    fn found(&self) -> usize {
        self.progress.found.len() + self.damaged_pieces.len()
    }

    /// Checks whether the next damaged object or piece is repaired, and returns its size. An unknown size counts as that
    /// of a full piece. `None` if all were checked.
    fn recheck_next(&mut self, node: &Node) -> Option<usize> {
        let next = self.rechecked.len();
        let (is_repaired, bytes) = if let Some(Damage { token, id }) = self.progress.found.iter().nth(next) {
            let pack = intact_pack(&*node.environment.disk, *token, id);
            // A missing pack was deleted meanwhile. Any other error does not show a repair.
            let is_repaired = matches!(pack, Ok(_) | Err(ShardStateError::Damaged { missing: true, .. }));
            (is_repaired, pack.ok().map(|pack| pack.len()))
        } else {
            let piece = self.damaged_pieces.iter().nth(next - self.progress.found.len())?;
            let bytes = objects::check(node, piece);
            (bytes.is_some(), bytes)
        };
        self.rechecked.push(is_repaired);
        Some(bytes.unwrap_or(LEAF_BYTES))
    }

    /// Ends a round. Counts the damaged objects that no other node could repair.
    fn end_round(&mut self, node: &Node, now_ms: u64) {
        let found = self.found();
        let unrepaired = self.rechecked.drain(..).filter(|is_repaired| !is_repaired).count();
        self.damaged_pieces.clear();
        self.progress.end(now_ms, unrepaired as u64);
        self.store_at = node.environment.clock.now();
        self.store(node);
        if found > 0 {
            tracing::warn!(found, unrepaired, "a check of all stored data has found damaged objects");
        }
    }

    /// Stores the progress from time to time. If the write fails or is lost, the scrubber only repeats some work.
    fn store(&mut self, node: &Node) {
        let now = node.environment.clock.now();
        if now < self.store_at {
            return;
        }
        self.store_at = now + node.options.limits.scrub.store_every;
        let batch = Batch { changes: vec![self.progress.to_change()], sync: false };
        node.environment.disk.write(batch.into(), Box::new(drop));
    }
}

/// Asks the engine to remove those of the packs that no history contains. Returns the number of bytes that the search
/// has read. `None` if there was no search.
fn remove_unreachable(node: &Node, shard: ShardId, mut packs: Vec<IntactPack>) -> Option<usize> {
    let (limits, now_ms) = (&node.options.limits.scrub, node.unix_time().0);
    packs.retain(|pack| Duration::from_millis(now_ms.abs_diff(pack.time_unix_ms)) >= limits.recent);
    if packs.is_empty() {
        return None;
    }
    // An error is ignored here, because the other readers of the disk report it.
    let snapshot = node.environment.disk.snapshot().ok()?;
    let applied = SnapshotMeta::read(&*snapshot, shard).ok()??.index;
    let removal =
        PackRemoval::plan(&*snapshot, applied, &packs, limits.searched_steps, limits.searched_bytes);
    let bytes = removal.read_bytes();
    if !removal.is_empty() {
        node.machines.tell_engine(shard, Event::RemovePacks((shard, removal)));
    }
    Some(bytes)
}
