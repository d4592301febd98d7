//! A pack that no history contains is removed only if the history is certain, and has intact copies of its objects.

use std::collections::BTreeSet;

use gritmesh_actor::{Draft, KeptHistory};
use gritmesh_runtime::{Change, Rng};
use gritmesh_store::{INLINE_VALUE_BYTES_MAX, ObjectId, blob_of};
use gritmesh_testkit::pick;

use super::stock::ITEMS;
use crate::disk_tables::{HEAD, OBJECT};
use crate::step_index::IndexedStep;
use crate::worlds::histories::object_rows::check_object_rows;
use crate::worlds::simple_shard::{SimpleShard, address, call};
use crate::worlds::violation::{Checked, same};
use crate::{
    ActorKey, HistoryLimits, PackRemoval, ReadLimits, check_page, head, intact_pack, keys, log, repair,
    verify_actor,
};

pub(super) fn play(rng: &mut Rng) -> Checked {
    let [mut shard, mut other] = [HistoryLimits::PRODUCTION; 2].map(SimpleShard::new);
    let (actor, state) = (address("a"), vec![1; INLINE_VALUE_BYTES_MAX + 1]);
    let (key, token, shared) = (ActorKey::of(&actor), actor.token(), blob_of(&state).0);
    for (shard, cost) in [(&mut shard, 1), (&mut other, 2)] {
        let mut history = shard.open(&actor)?;
        for state in [Some(state.clone()), None, None] {
            shard.step(&mut *history, Draft { state, cost, ..call() })?;
        }
    }
    let steps = pick(rng, &[1, 2, 3, 3]);
    let is_cut = shard.cut(&actor, &KeptHistory { steps: Some(steps), age: None })?;
    let (disk, kept) = (shard.replica.tables.clone(), log(shard.reads(), &actor, None, 9)?);
    // The location row of the state now names the first pack of the other history.
    disk.apply(&repair(&*disk, token, &shared, &intact_pack(other.reads(), token, &shared)?)?);
    let (mut steps_max, mut bytes_max, number) = (steps, u64::MAX, 3 - rng.below(steps));
    let obstacle = rng.below(8);
    match obstacle {
        0 if is_cut => disk.flip(OBJECT, &keys::loose_object(token, &shared)),
        0 => disk.flip(OBJECT, &keys::object(token, &kept[2].id)),
        1 => disk.apply(&[Change::delete(OBJECT, keys::indexed_step(token, number))]),
        2 => {
            let id = ObjectId::from_bytes([7; 32]);
            disk.apply(&[IndexedStep { number, time_unix_ms: 0, id, located: Vec::new() }.row(token)]);
        }
        3 => {
            disk.apply(&[Change::put(HEAD, key.with(b"twin"), [0_u8])]);
            let is_cut = shard.cut(&actor, &KeptHistory { steps: Some(1), age: None })?;
            same("whether an actor that shares its token is cut", is_cut, false)?;
        }
        4 if steps > 1 => bytes_max = 0,
        4 | 5 => steps_max -= 1,
        _ => {}
    }
    let range = keys::token_range(token, token);
    let packs = check_page(&*disk, OBJECT, &range.start[..]..&range.end[..], &ReadLimits::PRODUCTION)?.packs;
    let removal = PackRemoval::plan(&*disk, 9, &packs, steps_max, bytes_max);
    same("whether all packs stay", (obstacle, removal.is_empty()), (obstacle, obstacle < 6))?;
    if removal.is_empty() {
        return Ok(());
    }
    disk.apply(&removal.changes(std::iter::empty())?);
    check_object_rows(&*disk, &key, &BTreeSet::new())
}

/// Some location rows name a stray pack, and others do not. After the removal, each object of a kept step has its row,
/// and no other object has one.
pub(super) fn play_places(rng: &mut Rng) -> Checked {
    let [mut shard, mut other] = [HistoryLimits::PRODUCTION; 2].map(SimpleShard::new);
    let actor = address("a");
    let (token, mut history, mut other_history) = (actor.token(), shard.open(&actor)?, other.open(&actor)?);
    let value = |number: u8| vec![number; INLINE_VALUE_BYTES_MAX + 1];
    // Each step of the history has one value of the stray pack. The last value is in no step.
    for number in 0..3_u8 {
        let mut items = history.read(ITEMS)?;
        items.put(&[number], value(number));
        shard.step(&mut *history, Draft { collections: vec![(ITEMS, items.flush()?)], ..call() })?;
    }
    let mut items = other_history.read(ITEMS)?;
    (0..4_u8).for_each(|number| items.put(&[number], value(number)));
    other.step(&mut *other_history, Draft { collections: vec![(ITEMS, items.flush()?)], ..call() })?;
    shard.cut(&actor, &KeptHistory { steps: Some(1 + rng.below(3)), age: None })?;
    let (disk, stray) =
        (&*shard.replica.tables, head(other.reads(), &actor)?.ok_or("an actor has no head")?.id);
    let mut rows = repair(disk, token, &stray, &intact_pack(other.reads(), token, &stray)?)?;
    // Later steps and cuts overwrite some of these location rows. The first row is the pack.
    rng.shuffle(&mut rows[1..]);
    rows.truncate(1 + rng.below(rows.len() as u64) as usize);
    disk.apply(&rows);
    let range = keys::token_range(token, token);
    let packs = check_page(disk, OBJECT, &range.start[..]..&range.end[..], &ReadLimits::PRODUCTION)?.packs;
    disk.apply(&PackRemoval::plan(disk, 9, &packs, u64::MAX, u64::MAX).changes(std::iter::empty())?);
    check_object_rows(disk, &ActorKey::of(&actor), &BTreeSet::new())?;
    verify_actor(disk, &actor, u64::MAX)?;
    Ok(())
}
