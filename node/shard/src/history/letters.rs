//! The dead letters of an actor: whether there is room for another one, and which ones its steps have deleted.
//!
//! **Problem.** An actor may refuse all its messages, and perhaps no operator ever deletes the dead letters.
//! They must not fill the disk. But a refused message must not get lost either. The history of its sender may
//! be cut, so only the letter has the arguments.
//!
//! **Design.** Every letter contains the arguments of its message. The number and the size of an actor's letters are
//! limited. If the actor has no room for another letter, the refused message keeps waiting in its sender's outbox, or
//! among the actor's reminders. The activation counts the letters on disk before it makes its first letter. It counts
//! again when a limit is reached, because operators may have replayed or dropped letters. A count would miss letters
//! that are not on disk yet, so the count is postponed until all new letters are on disk.
//!
//! A step that replays a letter also deletes it. The letter is still on disk for a moment, so the actor remembers that
//! it is gone.
//!
//! **Deliberately absent.** Limits of letters from outside. The leader of the shard has these letters in memory, and
//! counts them there.

use gritmesh_runtime::{ActorAddress, DiskError};

use super::pool::ObjectPool;
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::page::{ReadLimits, bytes_of, read_page};
use crate::replay::{LetterDeletion, ReplayedLetter};
use crate::state::read_head;

/// The minimum time between two counts of the letters, in milliseconds. Each count reads all letters of the actor,
/// and each message that waits for room asks for a count.
const COUNT_TIME_MS: u64 = 5_000;

/// The dead letters of one actor.
#[derive(Debug, Default)]
pub(super) struct ActorLetters {
    /// The number and the size of the letters at the last count, plus those of newer letters. `None` before
    /// the first count.
    counted: Option<Counted>,
    /// The number of the last step that made a letter.
    last_step: u64,
    /// The deleted letters that may still be on disk, each with the number of the step that deleted it.
    deleted: Vec<(u64, LetterDeletion)>,
}

#[derive(Clone, Copy, Debug)]
struct Counted {
    letters: usize,
    bytes: usize,
    at_unix_ms: u64,
}

impl ActorLetters {
    /// Whether the actor may get another letter.
    pub(super) fn have_room(&mut self, pool: &ObjectPool) -> bool {
        let limits = &pool.limits;
        let has_room =
            |counted: Counted| counted.letters < limits.letters && counted.bytes < limits.letters_bytes;
        if !self.counted.is_some_and(has_room) {
            self.count(pool);
        }
        self.counted.is_some_and(has_room)
    }

    /// Counts the letters on disk, unless they were counted recently or some of them are not on disk yet. If the disk
    /// cannot be read, the next attempt counts again.
    fn count(&mut self, pool: &ObjectPool) {
        let now = pool.proposer.now_unix_ms();
        let is_recent = self.counted.is_some_and(|counted| counted.at_unix_ms.abs_diff(now) < COUNT_TIME_MS);
        if is_recent || persisted_steps(pool) < self.last_step {
            return;
        }
        if let Ok((letters, bytes)) = stored(pool) {
            self.counted = Some(Counted { letters, bytes, at_unix_ms: now });
        }
    }

    /// Records that a step makes a letter of this size.
    pub(super) fn add(&mut self, step: u64, bytes: usize) {
        self.last_step = step;
        if let Some(counted) = &mut self.counted {
            counted.letters += 1;
            counted.bytes += bytes;
        }
    }

    /// The change that deletes a letter; `None` if the letter is gone.
    pub(super) fn find(
        &self,
        letter: &ReplayedLetter,
        actor: &ActorAddress,
        pool: &ObjectPool,
    ) -> Result<Option<LetterDeletion>, ShardStateError> {
        let found = letter.deletion(actor, &*pool.reads)?;
        Ok(found.filter(|found| self.deleted.iter().all(|(_, deleted)| deleted != found)))
    }

    /// Records that a step deletes a letter.
    pub(super) fn delete(&mut self, step: u64, letter: LetterDeletion, pool: &ObjectPool) {
        let persisted = persisted_steps(pool);
        self.deleted.retain(|(step, _)| *step > persisted);
        self.deleted.push((step, letter));
    }
}

/// The number of the actor's last step on disk. The letters of all steps up to this number are on disk, too.
fn persisted_steps(pool: &ObjectPool) -> u64 {
    read_head(&pool.actor, &*pool.reads).ok().flatten().map_or(0, |head| head.number)
}

/// The number and the size of the actor's letters on disk. The function stops reading when a limit is reached.
fn stored(pool: &ObjectPool) -> Result<(usize, usize), DiskError> {
    let (mut from, to) = pool.actor.rows();
    let (mut letters, mut bytes) = (0, 0);
    loop {
        let limits = &ReadLimits::PRODUCTION;
        let (rows, next) = read_page(&*pool.reads, disk_tables::DEAD_LETTER, &from..&to, usize::MAX, limits)?;
        letters += rows.len();
        bytes += bytes_of(&rows);
        match next {
            Some(next) if letters < pool.limits.letters && bytes < pool.limits.letters_bytes => from = next,
            _ => return Ok((letters, bytes)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use gritmesh_actor::{DedupResult, Draft, InvocationSource, Persistence};
    use gritmesh_runtime::{ActorAddress, Failure, FailureCode};

    use super::COUNT_TIME_MS;
    use crate::scenario::{Shard, on_commit};
    use crate::{ActorKey, Command, Histories, HistoryLimits, dead_letters, letter_from_actor, replay_key};

    fn address(text: &str) -> ActorAddress {
        text.parse().unwrap()
    }

    fn message(sequence: u64, length: usize) -> InvocationSource {
        let (from, arguments) = (address("account/alice"), Some(vec![7_u8; length].into()));
        InvocationSource::Message {
            from,
            sequence,
            id: [1; 32],
            refusals: 0,
            held_from: 1,
            log_index: 0,
            arguments,
        }
    }

    /// Refuses a message with arguments of this length, if there is room for its letter.
    fn refuse(shard: &mut Shard, history: &mut dyn Persistence, sequence: u64, length: usize) -> bool {
        let origin = message(sequence, length);
        if let Some(full) = history.why_no_letter(&origin) {
            assert_eq!(full.code, FailureCode::Overloaded);
            return false;
        }
        let dead_letter = Some(Failure::new(FailureCode::ActorError, "no"));
        history.commit(Some(Draft { dead_letter, ..Draft::new("pay".into(), origin) }), on_commit().0);
        shard.commit_proposals();
        let (bob, alice) = (address("account/bob"), address("account/alice"));
        let letter = letter_from_actor(&*shard.replica.tables, &bob, &alice, sequence).unwrap();
        assert_eq!((&*letter.row.method, letter.row.failure.code), ("pay", FailureCode::ActorError));
        assert!(letter.row.arguments.is_some_and(|arguments| arguments == vec![7_u8; length]));
        true
    }

    #[test]
    fn letters_are_limited_in_number_and_size_and_always_have_the_arguments() {
        let bob = address("account/bob");
        for (letters, letters_bytes, length) in [(3, 1_000_000, 10), (1_000, 5_000, 2_000)] {
            let mut shard = Shard::new();
            let limits = HistoryLimits { letters, letters_bytes, ..HistoryLimits::PRODUCTION };
            let histories = Histories::new(shard.replica.tables.clone(), shard.node.clone(), limits);
            let mut history = histories.open(&bob).unwrap();
            let mut refuse = |shard: &mut Shard, sequence| refuse(shard, &mut *history, sequence, length);
            assert!((1..=3).all(|sequence| refuse(&mut shard, sequence)));
            assert!(!refuse(&mut shard, 4), "the message waits");
            let (receiver, sender) = (ActorKey::of(&bob), ActorKey::of(&address("account/alice")));
            shard.replica.commit(&[Command::DropDeadLetter { receiver, sender, sequence: 2 }]);
            assert!(!refuse(&mut shard, 4), "the letters were counted a moment ago");
            shard.node.now.fetch_add(COUNT_TIME_MS, Ordering::Relaxed);
            assert!(refuse(&mut shard, 4) && !refuse(&mut shard, 5));
            let listed = dead_letters(&*shard.replica.tables, &bob).unwrap();
            assert_eq!(listed.iter().map(|letter| letter.sequence).collect::<Vec<_>>(), [1, 3, 4]);
            assert!(listed.iter().all(|letter| letter.row.arguments.is_none()), "a list omits all arguments");
        }
    }

    #[test]
    fn a_list_of_large_letters_ends_at_its_limit() {
        let mut shard = Shard::new();
        let mut history = shard.open("account/bob");
        // One page of the table cannot hold ten such letters.
        assert!((1..=12).all(|sequence| refuse(&mut shard, &mut *history, sequence, 40_000)));
        let listed = crate::all_dead_letters(&*shard.replica.tables, crate::scenario::ALL, 10).unwrap();
        assert!(listed.iter().map(|letter| letter.sequence).eq(1..=10));
    }

    #[test]
    fn the_step_that_replays_a_letter_deletes_it() {
        let (mut shard, bob, alice) = (Shard::new(), address("account/bob"), address("account/alice"));
        let mut history = shard.open("account/bob");
        assert!(refuse(&mut shard, &mut *history, 1, 10));
        let replay = |attempt: &str| {
            let key = replay_key(Some(&alice), 1, attempt).into_bytes().into();
            InvocationSource::Keyed { key, request: None }
        };
        let letters = |shard: &Shard| dead_letters(&*shard.replica.tables, &bob).unwrap().len();
        let refusal = Err(Failure::new(FailureCode::ActorError, "no"));
        for (attempt, answer, left) in [("1", refusal, 1), ("2", Ok(vec![5]), 0)] {
            assert_eq!(history.deduplicate(&replay(attempt)), DedupResult::Run);
            let draft = Draft { answer: Some(answer.clone()), ..Draft::new("pay".into(), replay(attempt)) };
            history.commit(Some(draft), on_commit().0);
            assert_eq!(history.deduplicate(&replay(attempt)), DedupResult::CachedReply(answer));
            if left == 0 {
                assert_eq!(letters(&shard), 1, "the step is not committed yet");
                assert!(is_gone(history.deduplicate(&replay("3"))), "but no further replay may run");
            }
            shard.commit_proposals();
            assert_eq!(letters(&shard), left);
        }
        assert!(is_gone(shard.open("account/bob").deduplicate(&replay("3"))));
    }

    fn is_gone(result: DedupResult) -> bool {
        matches!(result, DedupResult::CachedReply(Err(failure)) if failure.code == FailureCode::NotFound)
    }
}
