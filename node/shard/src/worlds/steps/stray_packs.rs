//! A pack that no history contains is removed only if the history is certain, and has intact copies of its objects.

use std::collections::BTreeSet;

use gritmesh_actor::{Draft, KeptHistory};
use gritmesh_runtime::{Change, Rng};
use gritmesh_store::{INLINE_VALUE_BYTES_MAX, ObjectId, blob_of};
use gritmesh_testkit::pick;

use crate::disk_tables::{HEAD, OBJECT};
use crate::step_index::IndexedStep;
use crate::worlds::histories::object_rows::check_object_rows;
use crate::worlds::simple_shard::{SimpleShard, address, call};
use crate::worlds::violation::{Checked, same};
use crate::{ActorKey, HistoryLimits, PackRemoval, ReadLimits, check_page, intact_pack, keys, log, repair};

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
