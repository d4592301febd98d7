//! The unacknowledged messages and the reminders that a new leader has not read from the disk yet.
//!
//! The rows are read in pages. For the outbox, a page contains only the pairs of sender and receiver, with
//! the range of their unacknowledged sequence numbers. New steps can change these rows while they are being
//! read:
//!
//! * Before a new message of an unread pair is delivered, the older messages of the pair are looked up.
//! * The same holds for an actor's messages from outside.
//! * Pruned messages, which the receiver has acknowledged, stay pruned even if their rows are still on the
//!   disk.
//!
//! **Deliberately absent.** The disk has no index of reminders by time, because a leader keeps all reminders
//! in memory.

use std::collections::{BTreeMap, BTreeSet};

use gritmesh_runtime::{ActorAddress, Reads, Token};

use crate::delivery::PairName;
use crate::error::ShardStateError;
use crate::keys::{self, ActorKey};
use crate::page::ReadLimits;
use crate::pending::{Backlog, first_pending, pending_pairs, pending_reminders};
use crate::reminders::PendingReminder;

/// The maximum number of pages in a look-up of messages from outside, because it blocks the engine. That covers the waiting
/// messages of an actor, unless it also has hundreds of large dead letters.
const OUTSIDE_PAGES_MAX: usize = 128;

/// The progress of reading a shard's rows.
#[derive(Debug, Default)]
pub struct Unread {
    /// The next key to read in the outbox. `None` before the first page and after the last page.
    outbox: Option<Vec<u8>>,
    /// The next key to read in the reminders. `None` before the first page.
    reminders: Option<Vec<u8>>,
    outbox_is_read: bool,
    /// For each pair, the last sequence number pruned since this node became the leader.
    pruned: BTreeMap<PairName, u64>,
    /// The actors whose messages from outside were looked up.
    looked_up: BTreeSet<ActorAddress>,
}

/// A page of unread rows.
#[derive(Debug)]
pub enum UnreadPage {
    /// Pairs with unacknowledged messages.
    Pairs(Vec<Backlog>),
    /// Reminders, which are read after the last pair.
    Reminders {
        /// The reminders that are set.
        rows: Vec<PendingReminder>,
        /// Whether no further page follows.
        are_last: bool,
        /// Whether the last key of the previous page is a prefix of the first key of this page.
        follows_prefix: bool,
    },
}

impl Unread {
    /// Reads the next page of about `limit` rows in a range of tokens.
    ///
    /// # Errors
    /// If the disk cannot be read, or a row is damaged.
    pub fn read(
        &mut self,
        disk: &dyn Reads,
        tokens: (Token, Token),
        limit: usize,
        limits: &ReadLimits,
    ) -> Result<UnreadPage, ShardStateError> {
        if !self.outbox_is_read {
            let (pairs, next) = pending_pairs(disk, tokens, self.outbox.as_deref(), limit, limits)?;
            self.outbox_is_read = next.is_none();
            self.outbox = next;
            return Ok(UnreadPage::Pairs(pairs.into_iter().filter_map(|pair| self.unpruned(pair)).collect()));
        }
        let (rows, next) = pending_reminders(disk, tokens, self.reminders.as_deref(), limit, limits)?;
        let are_last = next.is_none();
        // A page begins at the last key of the previous page, followed by a zero byte.
        let previous = self.reminders.as_deref().and_then(<[u8]>::split_last);
        let follows_prefix = previous.zip(rows.first()).is_some_and(|((_, previous), first)| {
            keys::reminder(&ActorKey::of(&first.actor), &first.name).starts_with(previous)
        });
        self.reminders = next;
        Ok(UnreadPage::Reminders { rows, are_last, follows_prefix })
    }

    /// The unacknowledged messages of a pair before the message `sequence`.
    ///
    /// # Errors
    /// If the disk cannot be read, or a row is damaged.
    pub fn look_up(
        &self,
        disk: &dyn Reads,
        pair: &PairName,
        sequence: u64,
    ) -> Result<Option<Backlog>, ShardStateError> {
        let (sender, receiver) = (ActorKey::of(&pair.sender), ActorKey::of(&pair.receiver));
        let first = first_pending(&sender, &receiver, disk)?.unwrap_or(sequence);
        Ok((first < sequence)
            .then(|| (pair.clone(), first..=sequence - 1))
            .and_then(|found| self.unpruned(found)))
    }

    /// An actor's messages from outside, in the order of arrival. Only the first look-up of an actor returns any.
    ///
    /// # Errors
    /// If the disk cannot be read, or a row is damaged.
    pub fn look_up_outside(
        &mut self,
        disk: &dyn Reads,
        actor: &ActorAddress,
    ) -> Result<Vec<PendingReminder>, ShardStateError> {
        let mut found = Vec::new();
        if !self.looked_up.insert(actor.clone()) {
            return Ok(found);
        }
        // The names of messages from outside come before those of all reminders.
        let (tokens, mut from) = ((actor.token(), actor.token()), keys::reminder(&ActorKey::of(actor), ""));
        for _ in 0..OUTSIDE_PAGES_MAX {
            let (rows, next) =
                pending_reminders(disk, tokens, Some(&from), usize::MAX, &ReadLimits::PRODUCTION)?;
            let wanted = found.len() + rows.len();
            found.extend(rows.into_iter().take_while(|it| it.actor == *actor && it.is_from_outside()));
            match next {
                Some(next) if found.len() == wanted => from = next,
                _ => break,
            }
        }
        Ok(found)
    }

    /// Whether a part of the outbox is still unread.
    pub const fn has_pairs(&self) -> bool {
        !self.outbox_is_read
    }

    /// Records that the messages of a pair up to the sequence number `up_to` were removed from the outbox.
    pub fn handle_pruned(&mut self, pair: PairName, up_to: u64) {
        if !self.outbox_is_read {
            let known = self.pruned.entry(pair).or_default();
            *known = up_to.max(*known);
        }
    }

    /// The part of a backlog that was not pruned.
    fn unpruned(&self, (pair, sequences): Backlog) -> Option<Backlog> {
        let pruned = self.pruned.get(&pair).map_or(0, |up_to| up_to.saturating_add(1));
        let left = pruned.max(*sequences.start())..=*sequences.end();
        (!left.is_empty()).then_some((pair, left))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pruned_messages_are_not_pending() {
        let pair = || PairName { sender: "t/a".parse().unwrap(), receiver: "t/b".parse().unwrap() };
        let mut unread = Unread::default();
        assert_eq!(unread.unpruned((pair(), 2..=5)), Some((pair(), 2..=5)));
        unread.handle_pruned(pair(), 3);
        unread.handle_pruned(pair(), 1);
        assert_eq!(unread.unpruned((pair(), 2..=5)), Some((pair(), 4..=5)));
        assert_eq!(unread.unpruned((pair(), 2..=3)), None);
    }
}
