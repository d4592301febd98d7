//! The two mailboxes of an actor: the last message from each sender, and the last one to each receiver.

use std::collections::BTreeMap;

use gritmesh_actor::DedupResult;
use gritmesh_runtime::{ActorAddress, Failure};
use gritmesh_store::{Changes, Object, ObjectId, SortedMap, Value};

use super::limits::HistoryLimits;
use super::pool::ObjectPool;
use crate::forgetting::LastOfPeer;

/// The last message to or from another actor: the sequence number and the id.
pub(super) type LastMessage = (u64, ObjectId);

/// One of the two mailboxes in the newest step: the last message from each sender, or the last one to each receiver.
#[derive(Debug, Default)]
pub(super) struct Mailbox {
    pub(super) root: Option<ObjectId>,
    recent: BTreeMap<Vec<u8>, Option<LastMessage>>,
}

impl Mailbox {
    /// Checks against this inbox whether a message is the next one from its sender. `held_from` is the sequence number
    /// of the sender's first unacknowledged message. `log_index` is the last entry that the sender's shard had applied.
    pub(super) fn deduplicate(
        &mut self,
        pool: &ObjectPool,
        from: &ActorAddress,
        sequence: u64,
        (held_from, log_index): (u64, u64),
    ) -> Result<DedupResult, Failure> {
        let last = self.last(pool, from)?;
        // Refuse a delivery from before the fence, because a purged actor with this address may have processed the
        // message, or this actor before it forgot the sender. If the message is unprocessed, the sender sends it again.
        if last.is_none() && pool.purges()?.is_some_and(|purges| purges.is_fenced(from.token(), log_index)) {
            return Ok(DedupResult::OutOfOrder);
        }
        // The sender no longer holds the messages before `first`, so they were processed. The inbox may still show a
        // lower number: in an earlier build, the type may have been volatile, without an inbox.
        let first = held_from.clamp(1, sequence.max(1));
        let last = last.map_or(0, |(sequence, _)| sequence).max(first - 1);
        Ok(match sequence {
            _ if sequence <= last => DedupResult::Duplicate,
            _ if sequence - last == 1 => DedupResult::Run,
            _ => DedupResult::OutOfOrder,
        })
    }

    /// The last message to or from another actor.
    pub(super) fn last(
        &mut self,
        pool: &ObjectPool,
        peer: &ActorAddress,
    ) -> Result<Option<LastMessage>, Failure> {
        let key = peer.as_key().as_bytes();
        if let Some(last) = self.recent.get(key) {
            return Ok(*last);
        }
        let found = SortedMap::mailbox(pool, self.root).get(key).map_err(|error| pool.read_failed(error))?;
        let last = match found {
            Some(Value::Message { sequence, id }) => Some((sequence, id)),
            Some(Value::Bytes(_) | Value::Blob(_) | Value::Tree(_)) | None => None,
        };
        self.keep(key.to_vec(), last, &pool.limits);
        Ok(last)
    }

    /// Removes the peers whose last message is still the given one, and adds the new nodes to `objects`. Returns whether
    /// it has removed any.
    pub(super) fn forget(
        &mut self,
        pool: &ObjectPool,
        peers: &[LastOfPeer],
        objects: &mut Vec<Object>,
    ) -> Result<bool, Failure> {
        let mut changes = Changes::new();
        for (peer, released) in peers {
            if self.last(pool, peer)?.is_some_and(|(sequence, _)| sequence == *released) {
                changes.insert(peer.as_key().as_bytes().to_vec(), None);
            }
        }
        if changes.is_empty() {
            return Ok(false);
        }
        let edited = pool.edit_mailbox(self.root, changes)?;
        objects.extend(edited.new);
        *self = Self { root: edited.root, recent: BTreeMap::new() };
        Ok(true)
    }

    /// Caches the last messages to or from some actors. The mailbox's tree contains them too, so the cache may drop any
    /// of them.
    pub(super) fn keep_all(&mut self, lasts: Vec<(Vec<u8>, LastMessage)>, limits: &HistoryLimits) {
        lasts.into_iter().for_each(|(peer, last)| self.keep(peer, Some(last), limits));
    }

    fn keep(&mut self, peer: Vec<u8>, last: Option<LastMessage>, limits: &HistoryLimits) {
        if self.recent.len() >= limits.peers_kept {
            self.recent.clear();
        }
        self.recent.insert(peer, last);
    }
}
