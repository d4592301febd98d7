//! What the state of a shard keeps beside its actors: bounded caches, its format level and its record of purges.

use bytes::Bytes;
use gritmesh_actor::Draft;
use gritmesh_runtime::{Change, Rng, ShardId, Token};
use gritmesh_testkit::{MemoryDisk, pick};

use crate::disk_tables::OUTBOX;
use crate::worlds::draws::small_limits;
use crate::worlds::simple_shard::{SimpleShard, address, call};
use crate::worlds::violation::{Checked, demand, same};
use crate::{
    ActorKey, Command, FIRST_LEVEL, PURGE_LEVEL, PurgeRecord, ShardStateMachine, StateLimits, delete_level,
    head, keys, put_level, stored_level,
};

pub(super) fn play(rng: &mut Rng) -> Checked {
    let (mut shard, limits) = (SimpleShard::new(small_limits(rng)), small_limits::<StateLimits>(rng));
    let (level, actors) = (pick(rng, &[FIRST_LEVEL, PURGE_LEVEL]), ["a", "b", "c", "d"].map(address));
    shard.replica.state = ShardStateMachine::at(0, limits);
    shard.replica.state.set_level(level);
    shard.replica.state.reload(5);
    for actor in &actors {
        let mut history = shard.open(actor)?;
        shard.step(&mut *history, Draft { deletes: true, ..call() })?;
        let is_tombstone = head(shard.reads(), actor)?.is_some_and(|head| head.is_tombstone());
        same("whether a first step is a tombstone", is_tombstone, level == PURGE_LEVEL)?;
    }
    let (state, empty, actors) =
        (&mut shard.replica.state, MemoryDisk::default(), actors.each_ref().map(ActorKey::of));
    let cached = actors.iter().filter(|actor| matches!(state.head(actor, &empty), Ok(Some(_)))).count();
    demand(cached <= limits.heads_kept, || format!("{cached} written heads stay in memory"))?;
    // Ranges that overlap are slow, so a recently acknowledged pair deletes only its new rows.
    let (mut recent, mut lasts) = (Vec::new(), [0_u64; 3]);
    for index in 100..120 {
        let (at, count) = (rng.below(3) as usize, pick(rng, &[1, 2, 70]));
        let (first, up_to) = (lasts[at] + 1, lasts[at] + count);
        let key = |sequence| keys::outbox(&actors[3], &actors[at], sequence);
        let range = |first| vec![Change::DeleteRange { table: OUTBOX, from: key(first), to: key(up_to + 1) }];
        let expected = match recent.contains(&at) {
            false => range(0),
            true if count > limits.point_deletes => range(first),
            true => (first..=up_to).map(|sequence| Change::delete(OUTBOX, key(sequence))).collect(),
        };
        let command =
            Command::Acknowledged { sender: actors[3].clone(), receiver: actors[at].clone(), up_to };
        same(
            "the deletions of an acknowledgement",
            state.apply(index, vec![command], &empty)?.changes,
            expected,
        )?;
        lasts[at] = up_to;
        recent.retain(|other| *other != at);
        recent.insert(0, at);
        recent.truncate(limits.pairs_kept);
    }
    check_detached(&actors[0])?;
    check_neighbours(rng)
}

/// The key in a cache must not keep the log entry alive from which it was read.
fn check_detached(actor: &ActorKey) -> Checked {
    let entry = Bytes::from(actor.with(&[1; 100]));
    let kept = ActorKey::split(&entry)?.0.detached();
    same("a detached key", kept.as_bytes(), actor.as_bytes())?;
    let is_shared = entry.as_ptr_range().contains(&kept.as_bytes().as_ptr());
    demand(!is_shared, || "a detached key shares the buffer of its entry".into())
}

/// Shards come to a disk and leave it. Each finds exactly its own level and its own record.
fn check_neighbours(rng: &mut Rng) -> Checked {
    let shards = [(ShardId(0), 0, 9), (ShardId(1), 10, 255), (ShardId(2), 256, u64::MAX)];
    let mut shards = shards.map(|(shard, first, last)| (shard, (Token(first), Token(last)), false));
    let disk = MemoryDisk::default();
    for _ in 0..8 {
        let (shard, tokens, is_here) = &mut shards[rng.below(3) as usize];
        *is_here = !*is_here;
        match *is_here {
            true => disk.apply(&[put_level(*shard, PURGE_LEVEL), PurgeRecord::new(*tokens).row()]),
            false => disk.apply(&[delete_level(*shard), PurgeRecord::deletion(*tokens)]),
        }
        for (shard, tokens, is_here) in shards {
            same("a level", stored_level(&disk, shard)?, if is_here { PURGE_LEVEL } else { FIRST_LEVEL })?;
            let record = PurgeRecord::read(&disk, pick(rng, &[tokens.0, tokens.1]))?;
            same("a record of purges", record, is_here.then(|| PurgeRecord::new(tokens)))?;
        }
    }
    Ok(())
}
