//! A shard's state: applies committed commands to the shard's tables.
//!
//! **Problem.** All replicas apply the same commands and must end with the same rows, although each writes to its
//! disk at its own pace. A command must also see the effects of earlier commands that are not on disk yet.
//!
//! **Design.** [`ShardStateMachine`] turns an entry into changes of tables and reports the outcomes. A command depends
//! on one thing only, the head of an actor: a step is a compare-and-set, and so are a cut and a purge. Heads stay in
//! memory until the engine reports that they are on disk. A bounded cache then keeps some, to save reads. Purges and
//! fences update the shard's [`PurgeRecord`]. A snapshot replaces that record and the heads in the same batch. No
//! command may read another table, because an interrupted snapshot transfer leaves newer rows there.
//!
//! **Deliberately absent.** Writing. The caller puts the changes of an entry into one batch with the index of the
//! last applied entry. That batch needs no sync of its own, because lost entries are applied again.

mod acknowledged;
mod outcome;
mod step_rows;

use std::collections::{BTreeMap, VecDeque};

use gritmesh_runtime::{Change, Reads, Token, limits};

use crate::command::{Command, CutCommand, PurgeCommand, StepCommand};
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::keys::{self, ActorKey};
use crate::level::{FIRST_LEVEL, PURGE_LEVEL};
use crate::purge_record::PurgeRecord;
use crate::rows::HeadRow;
use crate::sabotage::StateSabotage;
use acknowledged::AcknowledgedPairs;
use step_rows::{outputs, reminder};

pub use outcome::Outcome;

limits! {
    /// Limits of a shard's state.
    pub struct StateLimits in "state" {
        /// Number of heads that a shard keeps in memory. Heads that are not on disk yet are kept even beyond
        /// this limit. A head takes about 200 bytes, so 64 shards need 13 MB.
        heads_kept: usize = 1024, small ["0", "1", "3"];
        /// Number of pairs whose last acknowledgement stays in memory. If the last one is known, the next
        /// acknowledgement can delete single outbox rows instead of a range.
        pairs_kept: usize = 1024, small ["1", "2"];
        /// Maximum number of rows that an acknowledgement deletes one by one. More rows are deleted as a range,
        /// which slows down later reads.
        point_deletes: u64 = 64, small ["0", "1"];
    }
}

/// The state of one shard. Memory holds only heads that are not on disk yet, and small caches.
#[derive(Debug)]
pub struct ShardStateMachine {
    limits: StateLimits,
    /// The index of the last log entry that was applied.
    applied: u64,
    persisted: u64,
    heads: BTreeMap<ActorKey, KnownHead>,
    /// The log index and the actor of each head change, oldest first. `drop_old` evicts heads in this order.
    set: VecDeque<(u64, ActorKey)>,
    sabotage: StateSabotage,
    /// The last acknowledged sequence number for recent pairs of sender and receiver.
    acknowledged: AcknowledgedPairs,
    /// The shard's format level.
    level: u8,
    /// The record of the purged actors; `None` until a command needs it.
    purges: Option<PurgeRecord>,
}

#[derive(Clone, Copy, Debug)]
struct KnownHead {
    head: Option<HeadRow>,
    /// The index of the log entry that set the head; zero if the head was read from disk.
    index: u64,
}

/// The effects of one log entry on the shard's tables and actors.
#[derive(Clone, Debug, Default)]
pub struct Applied {
    /// The changes of tables, in order. They belong in one batch.
    pub changes: Vec<Change>,
    /// The outcome of each command in the entry, in the order of the commands.
    pub outcomes: Vec<Outcome>,
}

impl ShardStateMachine {
    /// Creates the state machine for a disk whose rows include every log entry up to `applied`.
    pub const fn at(applied: u64, limits: StateLimits) -> Self {
        Self {
            limits,
            applied,
            persisted: applied,
            heads: BTreeMap::new(),
            set: VecDeque::new(),
            sabotage: StateSabotage::None,
            acknowledged: AcknowledgedPairs::new(),
            level: FIRST_LEVEL,
            purges: None,
        }
    }

    /// Sets the shard's format level for the next entries.
    pub const fn set_level(&mut self, level: u8) {
        self.level = level;
    }

    /// Plants a deliberate bug that the simulator must find.
    #[doc(hidden)]
    pub const fn sabotaged(mut self, sabotage: StateSabotage) -> Self {
        self.sabotage = sabotage;
        self
    }

    /// The index of the last log entry that was applied.
    pub const fn applied(&self) -> u64 {
        self.applied
    }

    /// Applies the entry with this index. Either all of its commands are applied, or none.
    ///
    /// # Errors
    /// If the disk cannot be read. The caller applies the entry again later.
    ///
    /// # Panics
    /// If the entry is not newer than the last one.
    pub fn apply(
        &mut self,
        index: u64,
        commands: Vec<Command>,
        reads: &dyn Reads,
    ) -> Result<Applied, ShardStateError> {
        assert!(index > self.applied, "entries are applied in the order of the log");
        // All reads that can fail happen before the first change, so an error changes nothing.
        for command in &commands {
            match command {
                Command::Step(step) => self.load_head(&step.actor, reads)?,
                Command::CutHistory(cut) => self.load_head(&cut.actor, reads)?,
                Command::Purge(purge) => self.load_for_purge(purge, reads)?,
                Command::Fence(fence) => self.load_record(fence.tokens, reads)?,
                _ => {}
            }
        }
        self.applied = index;
        // A step changes two rows, and often one or two more.
        let mut applied = Applied {
            changes: Vec::with_capacity(4 * commands.len()),
            outcomes: Vec::with_capacity(commands.len()),
        };
        for command in commands {
            let outcome = self.command(command, &mut applied.changes);
            applied.outcomes.push(outcome);
        }
        self.drop_old();
        Ok(applied)
    }

    /// Reports that the changes of this entry and of all earlier entries are on disk.
    pub fn handle_persisted(&mut self, index: u64) {
        self.persisted = self.persisted.max(index);
        self.drop_old();
    }

    /// Reloads the state from disk after a snapshot transfer. The rows include every entry up to `applied`.
    pub fn reload(&mut self, applied: u64) {
        *self = Self { sabotage: self.sabotage, level: self.level, ..Self::at(applied, self.limits) };
    }

    /// The current head of an actor, including entries that are not on disk yet.
    ///
    /// # Errors
    /// If the disk cannot be read.
    pub fn head(&self, actor: &ActorKey, reads: &dyn Reads) -> Result<Option<HeadRow>, ShardStateError> {
        match self.heads.get(actor) {
            Some(known) => Ok(known.head),
            None => read_head(actor, reads),
        }
    }

    /// Loads the head of an actor into memory.
    fn load_head(&mut self, actor: &ActorKey, reads: &dyn Reads) -> Result<(), ShardStateError> {
        if !self.heads.contains_key(actor) {
            let head = read_head(actor, reads)?;
            // The key points into the entry's buffer. A copy lets that buffer be freed.
            let actor = actor.detached();
            self.set.push_back((0, actor.clone()));
            self.heads.insert(actor, KnownHead { head, index: 0 });
        }
        Ok(())
    }

    fn load_for_purge(&mut self, purge: &PurgeCommand, reads: &dyn Reads) -> Result<(), ShardStateError> {
        self.load_record(purge.tokens, reads)?;
        self.load_head(&purge.actor, reads)
    }

    fn load_record(&mut self, tokens: (Token, Token), reads: &dyn Reads) -> Result<(), ShardStateError> {
        if self.purges.is_none() {
            let stored = PurgeRecord::read(reads, tokens.0)?;
            self.purges = Some(stored.unwrap_or_else(|| PurgeRecord::new(tokens)));
        }
        Ok(())
    }

    fn command(&mut self, command: Command, changes: &mut Vec<Change>) -> Outcome {
        match command {
            Command::Step(step) => self.step(step, changes),
            Command::Acknowledged { sender, receiver, up_to } => {
                self.acknowledge(&sender, &receiver, up_to, changes);
                Outcome::Acknowledged { sender, receiver, up_to }
            }
            Command::Pause { actor, row } => {
                changes.push(Change::put(disk_tables::PAUSED, actor.as_bytes(), row.encode()));
                Outcome::Paused { actor, row }
            }
            Command::Resume { actor } => {
                changes.push(Change::delete(disk_tables::PAUSED, actor.as_bytes()));
                Outcome::Resumed { actor }
            }
            Command::ExpireIdempotencyRecords { keys } => {
                changes.extend(
                    keys.iter().map(|key| Change::delete(disk_tables::IDEMPOTENCY_RECORD, key.as_ref())),
                );
                Outcome::IdempotencyRecordsExpired { count: keys.len() }
            }
            Command::OutsideMessage { actor, message } => {
                changes.push(reminder(&actor, &message));
                Outcome::OutsideMessage { actor, message }
            }
            Command::DropDeadLetter { receiver, sender, sequence } => {
                changes.push(Change::delete(
                    disk_tables::DEAD_LETTER,
                    keys::dead_letter(&receiver, &sender, sequence),
                ));
                Outcome::DeadLetterDropped { receiver, sender, sequence }
            }
            Command::SetLevel { level } => Outcome::LevelSet { level },
            Command::CutHistory(cut) => {
                let steps = self.cut_history(&cut, changes);
                Outcome::HistoryCut { actor: cut.actor, steps }
            }
            Command::Purge(purge) => {
                let is_done = self.purge(&purge, changes);
                Outcome::Purged { actor: purge.actor, is_done }
            }
            Command::Fence(fence) => {
                let record = self.purges.as_mut().expect("`apply` has loaded the record");
                record.raise(fence.sequence, &fence.fences);
                changes.push(record.row());
                Outcome::Fenced
            }
        }
    }

    fn step(&mut self, step: Box<StepCommand>, changes: &mut Vec<Change>) -> Outcome {
        let known = self.heads.get_mut(&step.actor).expect("heads are loaded before commands are applied");
        let current = known.head;
        let (id, number, epoch) =
            current.map_or((None, 0, 0), |head| (Some(head.id), head.number, head.epoch));
        let is_stale = step.expected != id || step.number != number + 1 || step.epoch < epoch;
        if is_stale && !self.sabotage.skips_compare_and_set() {
            return Outcome::Refused { actor: step.actor, step: step.head, current };
        }
        let (horizon, deleted, remainder) =
            current.map_or((None, 0, None), |head| (head.horizon, head.deleted, head.remainder));
        // If the actor's first step deletes it, there are no earlier steps to cut, and only a purge can remove
        // anything. So the head records this deletion only if the shard's format level allows purges.
        let deletes = step.deletes && (number > 0 || self.level >= PURGE_LEVEL);
        let deleted = match deleted {
            _ if deletes => step.number,
            1 => 0,
            earlier => earlier,
        };
        let (id, number, epoch) = (step.head, step.number, step.epoch);
        let head = HeadRow { id, number, epoch, horizon, deleted, remainder };
        *known = KnownHead { head: Some(head), index: self.applied };
        self.set.push_back((self.applied, step.actor.detached()));
        changes.push(Change::put(disk_tables::HEAD, step.actor.as_bytes(), head.encode()));
        self.forget_acknowledged(&step);
        outputs(&step, changes);
        Outcome::Stepped(step)
    }

    /// Deletes the oldest steps of an actor. Returns their number, or `None` if the history is not the expected one.
    fn cut_history(&mut self, cut: &CutCommand, changes: &mut Vec<Change>) -> Option<u64> {
        let known = self.heads.get_mut(&cut.actor).expect("heads are loaded before commands are applied");
        let (oldest, (before, remainder)) = (cut.oldest_number(), cut.remainders);
        let is_next = |head: &HeadRow| {
            head.oldest() == cut.from
                && oldest <= head.number
                && head.number <= cut.newest
                && head.remainder == before
        };
        let head = known.head.filter(is_next)?;
        let deleted = if head.deleted > oldest { head.deleted } else { 0 };
        let head = HeadRow { horizon: cut.horizon().or(head.horizon), deleted, remainder, ..head };
        *known = KnownHead { head: Some(head), index: self.applied };
        self.set.push_back((self.applied, cut.actor.detached()));
        changes.push(Change::put(disk_tables::HEAD, cut.actor.as_bytes(), head.encode()));
        changes.extend(cut.rows());
        Some(cut.steps.len() as u64)
    }

    /// Removes the tombstone of an actor. Returns false if the actor's history is not the expected one.
    fn purge(&mut self, purge: &PurgeCommand, changes: &mut Vec<Change>) -> bool {
        let known = self.heads.get_mut(&purge.actor).expect("heads are loaded before commands are applied");
        let Some(head) = known.head.filter(|head| head.id == purge.head && head.is_tombstone()) else {
            return false;
        };
        *known = KnownHead { head: None, index: self.applied };
        self.set.push_back((self.applied, purge.actor.detached()));
        let record = self.purges.as_mut().expect("the record is loaded before commands are applied");
        record.add(purge, self.applied);
        changes.extend(purge.rows(head.number));
        changes.push(record.row());
        true
    }

    fn acknowledge(&mut self, sender: &ActorKey, receiver: &ActorKey, up_to: u64, changes: &mut Vec<Change>) {
        let pair = (sender.detached(), receiver.detached());
        let last = self.acknowledged.last(&pair);
        match last {
            Some(last) if up_to <= last => return,
            Some(last) if up_to - last <= self.limits.point_deletes => {
                let row =
                    |sequence| Change::delete(disk_tables::OUTBOX, keys::outbox(sender, receiver, sequence));
                changes.extend((last + 1..=up_to).map(row));
            }
            // Ranges that overlap cost RocksDB quadratic time and memory, so a range begins after the last one.
            _ => changes.push(Change::DeleteRange {
                table: disk_tables::OUTBOX,
                from: keys::outbox(sender, receiver, last.map_or(0, |last| last + 1)),
                to: keys::outbox(sender, receiver, up_to.saturating_add(1)),
            }),
        }
        self.acknowledged.set(pair, up_to, self.limits.pairs_kept);
    }

    /// Drops a pair's cached acknowledgement if this step sends a message with a sequence number at or below
    /// it. Otherwise replicas would diverge when that message is acknowledged: a replica with the cached number
    /// would ignore the acknowledgement as a duplicate, while a replica without it would delete the outbox row.
    fn forget_acknowledged(&mut self, step: &StepCommand) {
        for sent in &step.outbox {
            let pair = (step.actor.clone(), sent.receiver.clone());
            if self.acknowledged.last(&pair).is_some_and(|last| sent.sequence <= last) {
                self.acknowledged.remove(&pair);
            }
        }
    }

    /// Evicts the oldest heads from memory until the limits are met. A head that is not on disk yet is never evicted.
    fn drop_old(&mut self) {
        let kept = self.limits.heads_kept;
        while self.heads.len() > kept || self.set.len() > 2 * kept {
            let Some((index, _)) = self.set.front() else { break };
            if *index > self.persisted {
                break;
            }
            let (index, actor) = self.set.pop_front().expect("the queue has a front");
            // A head that was set again has a later entry in the queue, so it stays in memory.
            if self.heads.get(&actor).is_some_and(|known| known.index == index) {
                self.heads.remove(&actor);
            }
        }
    }
}

/// Reads the head of an actor from disk.
pub(crate) fn read_head(actor: &ActorKey, reads: &dyn Reads) -> Result<Option<HeadRow>, ShardStateError> {
    reads.get(disk_tables::HEAD, actor.as_bytes())?.map(HeadRow::decode).transpose()
}

#[cfg(test)]
mod tests;
