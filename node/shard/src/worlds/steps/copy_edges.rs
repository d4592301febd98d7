//! Transfers that random shards are too small or too short-lived for: with a full window of heads, with a state that
//! needs many chunks, and after an interrupted first transfer.

use std::collections::BTreeSet;

use gritmesh_actor::{Draft, KeptHistory};
use gritmesh_runtime::{ActorAddress, Change, Rng};
use gritmesh_store::INLINE_VALUE_BYTES_MAX;
use gritmesh_testkit::{MemoryDisk, pick};

use super::stock::ITEMS;
use crate::fixtures::ALL;
use crate::keys::{ID_BYTES, TOKEN_BYTES};
use crate::worlds::histories::object_rows::check_object_rows;
use crate::worlds::simple_shard::{SimpleShard, address, call};
use crate::worlds::violation::{Checked, demand, same};
use crate::{
    ActorKey, Chunk, Command, HistoryLimits, PurgeRecord, ShardStateError, SnapshotAssembly, TransferLimits,
    TransferRequest, WINDOW_HEADS_MAX, disk_tables, head, keys, next_chunk, plan_purge,
};

/// No single item of these episodes is as large as a chunk.
const LIMITS: TransferLimits = TransferLimits { chunk_bytes: 16_000, ..TransferLimits::PRODUCTION };

/// The bytes of a chunk that do not count towards its limit, such as its cursor.
const FRAME_BYTES: usize = 256;

/// A new replica crashes before it installs its first snapshot, so it has objects but no heads. Nothing stays of an
/// actor that is purged before the next transfer.
pub(super) fn play_purge(rng: &mut Rng) -> Checked {
    let (mut shard, disk) = (SimpleShard::new(HistoryLimits::PRODUCTION), MemoryDisk::default());
    let actors: Vec<_> = (0..=rng.below(3)).map(|at| address(&format!("{at}-{}", rng.below(99)))).collect();
    actors.iter().try_for_each(|actor| step(&mut shard, actor, new_state(rng)))?;
    drop(fetch(&shard, &disk)?);
    step(&mut shard, &actors[0], Draft { deletes: true, ..call() })?;
    shard.cut_deleted(&actors[0])?;
    let plan =
        plan_purge(shard.reads(), &ActorKey::of(&actors[0]), ALL)?.ok_or("a tombstone is not purged")?;
    shard.replica.commit(&[Command::Purge(Box::new(plan.command))]);
    copy(&shard, &disk, &actors)
}

/// A replica catches up although its heads fill a whole request.
pub(super) fn play_many_actors(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(HistoryLimits::PRODUCTION), address("new"));
    step(&mut shard, &actor, new_state(rng))?;
    // A transfer reads no objects of an actor whose head both sides have. So the others need only heads.
    let row = head(shard.reads(), &actor)?.ok_or("an actor has no head")?.encode();
    let put = |at: usize| {
        let key = ActorKey::of(&address(&at.to_string()));
        Change::put(disk_tables::HEAD, key.as_bytes(), row.clone())
    };
    let heads: Vec<Change> = (0..WINDOW_HEADS_MAX + pick(rng, &[0, 1, 50])).map(put).collect();
    let disk = MemoryDisk::default();
    shard.replica.tables.apply(&heads);
    disk.apply(&heads);
    copy(&shard, &disk, &[actor])
}

/// After a cut, a large state consists of loose objects. They are spread over chunks like all other items.
pub(super) fn play_large_state(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(HistoryLimits::PRODUCTION), address("large"));
    let mut history = shard.open(&actor)?;
    let mut items = history.read(ITEMS)?;
    for key in 0..40 + rng.below(20) as u8 {
        items.put(&[key], vec![key; INLINE_VALUE_BYTES_MAX + 1]);
    }
    let draft = Draft { collections: vec![(ITEMS, items.flush()?)], ..new_state(rng) };
    shard.step(&mut *history, draft)?;
    shard.step(&mut *history, new_state(rng))?;
    let is_cut = shard.cut(&actor, &KeptHistory { steps: Some(1), age: None })?;
    demand(is_cut, || "the first of two steps is not cut".into())?;
    copy(&shard, &MemoryDisk::default(), &[actor])
}

/// A replica gets only the steps that it lacks, also after a restart. It does not blame its own damage on the leader.
pub(super) fn play_known_steps(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(HistoryLimits::PRODUCTION), address("a"));
    (0..3).try_for_each(|_| step(&mut shard, &actor, new_state(rng)))?;
    shard.cut(&actor, &KeptHistory { steps: Some(2 + rng.below(2)), age: None })?;
    if rng.chance(0.5) {
        shard.replica.tables.apply(&[PurgeRecord::new(ALL).row()]);
    }
    let disk = MemoryDisk::default();
    let mut assembly = fetch(&shard, &disk)?;
    if rng.chance(0.5) {
        assembly = assembly.restart();
    } else {
        disk.apply(&assembly.finish());
        assembly = SnapshotAssembly::new(ALL, LIMITS);
    }
    (0..rng.below(3)).try_for_each(|_| step(&mut shard, &actor, new_state(rng)))?;
    let request = assembly.request(&disk)?.ok_or("a new transfer has no request")?;
    let request = TransferRequest::decode(request.encode().into())?;
    let written =
        assembly.take(next_chunk(shard.reads(), &request, &request.cursor, false, &LIMITS)?, &disk)?;
    let lacking = shard.replica.tables.rows_of(disk_tables::OBJECT) - disk.rows_of(disk_tables::OBJECT);
    same("the number of received rows", written.len(), lacking)?;
    disk.flip(disk_tables::OBJECT, &keys::indexed_step(actor.token(), 3));
    shard.cut(&actor, &KeptHistory { steps: Some(1), age: None })?;
    let error = fetch(&shard, &disk).err().ok_or("a damaged index is not noticed")?;
    let is_own =
        matches!(error.downcast_ref::<ShardStateError>(), Some(ShardStateError::Disk(it)) if it.is_damage());
    demand(is_own, || format!("a damaged index of the replica is reported as: {error}"))
}

/// A transfer continues with the snapshot of a new leader, which lacks steps that the replica has received already.
pub(super) fn play_older_snapshot(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(HistoryLimits::PRODUCTION), address("a"));
    (0..3).try_for_each(|_| step(&mut shard, &actor, new_state(rng)))?;
    shard.cut(&actor, &KeptHistory { steps: Some(1 + rng.below(2)), age: None })?;
    let (older, disk) = (shard.replica.tables.copy(), MemoryDisk::default());
    (0..=rng.below(2)).try_for_each(|_| step(&mut shard, &actor, new_state(rng)))?;
    let assembly = fetch(&shard, &disk)?.restart_with_older();
    disk.apply(&complete(assembly, &older, &disk, &LIMITS)?.finish());
    same("a head after a transfer", head(&disk, &actor)?, head(&older, &actor)?)?;
    check_object_rows(&disk, &ActorKey::of(&actor), &BTreeSet::new())
}

/// A leader has more packs before and after its history than a replica would accept. It sends none of them.
pub(super) fn play_outdated_packs(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(HistoryLimits::PRODUCTION), address("a"));
    let packs = |shard: &SimpleShard| -> Vec<Change> {
        let rows = shard.replica.tables.rows().into_iter();
        let packs = rows.filter(|((table, key), row)| {
            *table == disk_tables::OBJECT && key.len() == TOKEN_BYTES + ID_BYTES && row.len() != ID_BYTES
        });
        packs.map(|((table, key), row)| Change::put(table, key, row)).collect()
    };
    (0..8).try_for_each(|_| step(&mut shard, &actor, new_state(rng)))?;
    let before_cut = packs(&shard);
    shard.cut(&actor, &KeptHistory { steps: Some(2), age: None })?;
    let (leader, disk) = (shard.replica.tables.copy(), MemoryDisk::default());
    (0..rng.below(7)).try_for_each(|_| step(&mut shard, &actor, new_state(rng)))?;
    leader.apply(&before_cut);
    leader.apply(&packs(&shard));
    let limits = TransferLimits { scanned_steps: 2, chunk_bytes: pick(rng, &[1, 16_000]), ..LIMITS };
    disk.apply(&complete(SnapshotAssembly::new(ALL, limits), &leader, &disk, &limits)?.finish());
    same("a head after a transfer", head(&disk, &actor)?, head(&leader, &actor)?)?;
    check_object_rows(&disk, &ActorKey::of(&actor), &BTreeSet::new())
}

fn new_state(rng: &mut Rng) -> Draft {
    Draft { state: Some(rng.next_u64().to_le_bytes().repeat(250)), ..call() }
}

fn step(shard: &mut SimpleShard, actor: &ActorAddress, draft: Draft) -> Checked {
    let mut history = shard.open(actor)?;
    shard.step(&mut *history, draft)?;
    Ok(())
}

/// Fetches all chunks, as the network would carry them, and writes their objects. Installs nothing.
fn fetch(leader: &SimpleShard, disk: &MemoryDisk) -> Checked<SnapshotAssembly> {
    complete(SnapshotAssembly::new(ALL, LIMITS), &leader.replica.tables, disk, &LIMITS)
}

/// Like [`fetch`], but continues a transfer.
fn complete(
    mut assembly: SnapshotAssembly,
    leader: &MemoryDisk,
    disk: &MemoryDisk,
    limits: &TransferLimits,
) -> Checked<SnapshotAssembly> {
    while let Some(request) = assembly.request(disk)? {
        let request = TransferRequest::decode(request.encode().into())?;
        let chunk = next_chunk(leader, &request, &request.cursor, false, limits)?.encode();
        let fits = chunk.len() <= LIMITS.chunk_bytes + FRAME_BYTES;
        demand(fits, || format!("a chunk of small items has {} bytes", chunk.len()))?;
        disk.apply(&assembly.take(Chunk::decode(chunk.into())?, disk)?);
    }
    Ok(assembly)
}

/// Installs a snapshot. The replica must then have the leader's heads, and exactly the objects that the actors need.
fn copy(leader: &SimpleShard, disk: &MemoryDisk, actors: &[ActorAddress]) -> Checked {
    disk.apply(&fetch(leader, disk)?.finish());
    let heads = leader.replica.tables.rows_of(disk_tables::HEAD);
    same("the number of heads after a transfer", disk.rows_of(disk_tables::HEAD), heads)?;
    for actor in actors {
        same("a head after a transfer", head(disk, actor)?, head(leader.reads(), actor)?)?;
        check_object_rows(disk, &ActorKey::of(actor), &BTreeSet::new())?;
    }
    Ok(())
}
