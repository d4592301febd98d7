//! Deletes a replica's leftovers: objects of actors that were [purged](crate::PurgeRecord) while the replica was away.
//!
//! The leader sends no head for such an actor. So the replica deletes all objects whose tokens lie between
//! two received heads. That includes packs that an interrupted transfer has left without a head.

use gritmesh_runtime::{Change, Reads, Token};

use crate::disk_tables;
use crate::error::ShardStateError;
use crate::keys::token_range;
use crate::purge_record::PurgeRecord;

/// Searches a replica for objects whose actor has no head any more. Only a shard that has purged actors needs this.
#[derive(Debug)]
pub(super) struct Leftovers {
    record: PurgeRecord,
    /// Whether the replica may have had objects before the transfer. A new replica need not search.
    may_exist: bool,
    /// The first token after the last received head; `None` after the highest token.
    next: Option<Token>,
    deletions: Vec<Change>,
}

impl Leftovers {
    /// Starts the search for leftovers. A replica without any objects skips the search, unless the transfer was
    /// restarted: packs from before the restart may still be on their way to the disk.
    pub(super) fn new(
        record: PurgeRecord,
        is_restarted: bool,
        reads: &dyn Reads,
    ) -> Result<Self, ShardStateError> {
        let (first, last) = record.tokens();
        let may_exist = is_restarted || has_objects(first, last, reads)?;
        Ok(Self { record, may_exist, next: Some(first), deletions: Vec::new() })
    }

    /// Whether the replica may have objects of a purged actor, even of one whose address a new actor now uses.
    pub(super) const fn may_exist(&self) -> bool {
        self.may_exist
    }

    /// Searches for leftover objects between the previous head and a newly received head, which has this token.
    pub(super) fn handle_head(&mut self, token: Token, reads: &dyn Reads) -> Result<(), ShardStateError> {
        if let Some(before) = token.0.checked_sub(1) {
            self.search_up_to(Token(before), reads)?;
        }
        self.next = token.0.checked_add(1).map(Token);
        Ok(())
    }

    /// Searches for leftover objects between the last received head and the end of the shard.
    pub(super) fn handle_end(&mut self, reads: &dyn Reads) -> Result<(), ShardStateError> {
        self.search_up_to(self.record.tokens().1, reads)
    }

    fn search_up_to(&mut self, last: Token, reads: &dyn Reads) -> Result<(), ShardStateError> {
        let Some(first) = self.next.filter(|first| self.may_exist && *first <= last) else { return Ok(()) };
        // A range deletion slows down later reads, so ranges without objects are skipped.
        if has_objects(first, last, reads)? {
            let range = token_range(first, last);
            self.deletions.push(Change::DeleteRange {
                table: disk_tables::OBJECT,
                from: range.start,
                to: range.end,
            });
        }
        Ok(())
    }

    /// The changes for the end of the transfer: the deletions, and the shard's record of its purged actors.
    pub(super) fn finish(mut self) -> Vec<Change> {
        self.deletions.push(self.record.row());
        self.deletions
    }
}

fn has_objects(first: Token, last: Token, reads: &dyn Reads) -> Result<bool, ShardStateError> {
    let range = token_range(first, last);
    Ok(!reads.scan(disk_tables::OBJECT, &range.start..&range.end, 1)?.is_empty())
}
