//! The objects of an actor's present state: they leave memory, and a peer can repair their reported damage.

use std::sync::Arc;

use gritmesh_actor::{Draft, KeptHistory};
use gritmesh_runtime::{Change, Failure, FailureCode, Reads, Rng};
use gritmesh_store::INLINE_VALUE_BYTES_MAX;
use gritmesh_testkit::{MemoryDisk, pick};

use super::stock::{ITEMS, payment};
use crate::fixtures::Node;
use crate::keys::{self, ID_BYTES, TOKEN_BYTES};
use crate::objects::StepObjects;
use crate::worlds::draws::small_limits;
use crate::worlds::simple_shard::{SimpleShard, address, call, message};
use crate::worlds::violation::{Checked, demand, same};
use crate::{
    ActorKey, Damage, HeadRow, Histories, HistoryLimits, disk_tables, head, intact_pack, repair, verify_actor,
};

/// The length of a value that is an object of its own.
const LONG: usize = INLINE_VALUE_BYTES_MAX + 1;

/// An active actor releases the objects of written steps, even if its collection returns to earlier contents.
pub(super) fn play_memory(rng: &mut Rng) -> Checked {
    let steps_before_look = pick(rng, &[3_usize, 6]);
    let mut shard = SimpleShard::new(HistoryLimits { steps_before_look, ..small_limits(rng) });
    let (mut history, mut objects) = (shard.open(&address("a"))?, Vec::new());
    let length = pick(rng, &[5, LONG]);
    for number in 0..2 * steps_before_look {
        let mut items = history.read(ITEMS)?;
        items.put(&[0], vec![number as u8 % 2; length]);
        let flushed = items.flush()?;
        // The history shares these bytes, so a weak reference shows whether it still has them.
        objects.extend(flushed.objects.iter().map(|object| Arc::downgrade(&object.bytes)));
        shard.step(&mut *history, Draft { collections: vec![(ITEMS, flushed)], ..call() })?;
    }
    for _ in 0..2 * steps_before_look {
        shard.step(&mut *history, call())?;
    }
    let kept = objects.iter().filter(|object| object.strong_count() > 0).count();
    same("the objects of written steps in memory", kept, 0)?;
    // A turn that fails after its flush makes no step. Another collection with the same objects stays readable.
    let (mut undone, mut other) = (history.read(ITEMS)?, history.read(ITEMS)?);
    for items in [&mut undone, &mut other] {
        items.put(&[1], vec![7; length]);
        objects.extend(items.flush()?.objects.iter().map(|object| Arc::downgrade(&object.bytes)));
    }
    drop(undone);
    same("a flushed value", other.get(&[1])?, Some(vec![7; length]))?;
    drop(other);
    let kept = objects.iter().filter(|object| object.strong_count() > 0).count();
    same("the objects of an undone turn in memory", kept, 0)
}

/// A flipped bit in the newest state may leave its pack well-formed. The actor must load again after one repair.
pub(super) fn play_damaged_state(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(small_limits(rng)), address("a"));
    let mut history = shard.open(&actor)?;
    for state in [vec![0xa5; 40], vec![0xb6; LONG]] {
        shard.step(&mut *history, Draft { state: Some(state.clone()), ..call() })?;
        let newest = head(shard.reads(), &actor)?.ok_or("an actor has no head")?;
        let key = keys::object(actor.token(), &newest.id);
        let mut pack = shard.reads().get(disk_tables::OBJECT, &key)?.ok_or("a step has no pack")?;
        let at = pack.windows(32).position(|it| *it == state[..32]).ok_or("a pack lacks its state")?;
        pack[at + 16] ^= 1 << rng.below(8);
        let (disk, node) = (Arc::new(shard.replica.tables.copy()), Arc::new(Node::default()));
        disk.apply(&[Change::put(disk_tables::OBJECT, key, pack)]);
        let histories = Histories::new(
            Arc::<MemoryDisk>::clone(&disk),
            Arc::<Node>::clone(&node),
            HistoryLimits::PRODUCTION,
        );
        demand(histories.open(&actor).is_err(), || "an actor is loaded with a damaged state".into())?;
        let damage = node.damages.lock().pop();
        repair_from(shard.reads(), &disk, damage)?;
        let loaded = histories.open(&actor)?.load();
        same("the state after a repair", loaded.as_deref(), Some(&state[..]))?;
    }
    Ok(())
}

/// The newest step needs objects of an earlier pack. If one cannot be found, the verification fails, although all packs
/// are intact.
pub(super) fn play_lost_locations(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(small_limits(rng)), address("a"));
    let mut history = shard.open(&actor)?;
    let mut items = history.read(ITEMS)?;
    items.put(&[0], vec![1; LONG]);
    let draft = Draft {
        state: Some(vec![2; LONG]),
        collections: vec![(ITEMS, items.flush()?)],
        sends: vec![payment(&actor, Vec::new())],
        origin: message(&address("y"), 1, &[]),
        ..call()
    };
    shard.step(&mut *history, draft)?;
    shard.step(&mut *history, call())?;
    let range = keys::token_range(actor.token(), actor.token());
    let mut locations = shard.reads().scan(disk_tables::OBJECT, &range.start..&range.end, usize::MAX)?;
    locations.retain(|(key, row)| key.len() == TOKEN_BYTES + ID_BYTES && row.len() == ID_BYTES);
    demand(!locations.is_empty(), || "no object has a location row".into())?;
    for (key, _) in locations {
        let disk = shard.replica.tables.copy();
        disk.apply(&[Change::delete(disk_tables::OBJECT, key)]);
        let error = verify_actor(&disk, &actor, u64::MAX).err();
        let error = error.ok_or("an actor that cannot find an object passes its verification")?;
        repair_from(shard.reads(), &disk, error.damage())?;
        verify_actor(&disk, &actor, u64::MAX)?;
    }
    Ok(())
}

/// A call that needs a missing or damaged object fails with a code that lets its caller retry. After one repair, the
/// retry succeeds.
pub(super) fn play_lost_objects(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(HistoryLimits::PRODUCTION), address("a"));
    let mut history = shard.open(&actor)?;
    let mut items = history.read(ITEMS)?;
    items.put(&[0], vec![1; LONG]);
    let collections = vec![(ITEMS, items.flush()?)];
    shard.step(&mut *history, Draft { state: Some(vec![2; LONG]), collections, ..call() })?;
    shard.step(&mut *history, call())?;
    if rng.chance(0.5) {
        shard.cut(&actor, &KeptHistory { steps: Some(1), age: None })?;
    }
    let read = |disk: &MemoryDisk| -> Result<_, Failure> {
        let node = Arc::<Node>::clone(&shard.node);
        let history = Histories::new(Arc::new(disk.clone()), node, HistoryLimits::PRODUCTION).open(&actor)?;
        let value = history.read(ITEMS)?.get(&[0])?;
        Ok((history.load(), value))
    };
    let (usual, range) = (read(&shard.replica.tables)?, keys::token_range(actor.token(), actor.token()));
    for (key, _) in shard.reads().scan(disk_tables::OBJECT, &range.start..&range.end, usize::MAX)? {
        let disk = shard.replica.tables.copy();
        if rng.chance(0.5) {
            disk.apply(&[Change::delete(disk_tables::OBJECT, key)]);
        } else {
            disk.damage(|table, at| table == disk_tables::OBJECT && at == key.as_slice());
        }
        if let Err(failure) = read(&disk) {
            same(&format!("the code of \"{failure}\""), failure.code, FailureCode::ActivationFailed)?;
            let damage = shard.node.damages.lock().pop();
            repair_from(shard.reads(), &disk, damage)?;
        }
        same("the state and the value after a loss", &read(&disk)?, &usual)?;
    }
    shard.replica.tables.break_reading();
    let code = read(&shard.replica.tables).err().map(|failure| failure.code);
    same("the code of a call on an unreadable disk", code, Some(FailureCode::ActivationFailed))
}

/// A head must have exactly the number of its step.
pub(super) fn play_damaged_head(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(small_limits(rng)), address("a"));
    let mut history = shard.open(&actor)?;
    for state in 0..2 {
        shard.step(&mut *history, Draft { state: Some(vec![state]), ..call() })?;
    }
    let newest = head(shard.reads(), &actor)?.ok_or("an actor has no head")?;
    for number in 1..=3 {
        let read = StepObjects::of_head(shard.reads(), &ActorKey::of(&actor), &HeadRow { number, ..newest });
        same("whether a head is accepted", read.is_ok(), number == newest.number)?;
    }
    Ok(())
}

/// A pack from a peer gets the location rows of all its objects, however many they are.
pub(super) fn play_large_pack(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(HistoryLimits::PRODUCTION), address("a"));
    let mut history = shard.open(&actor)?;
    let mut items = history.read(ITEMS)?;
    for number in 0..pick(rng, &[3_u16, 260, 270, 300]) {
        items.put(&number.to_be_bytes(), number.to_be_bytes().repeat(LONG.div_ceil(2)));
    }
    shard.step(&mut *history, Draft { collections: vec![(ITEMS, items.flush()?)], ..call() })?;
    let (token, id) = (actor.token(), head(shard.reads(), &actor)?.ok_or("an actor has no head")?.id);
    let (disk, range) = (MemoryDisk::default(), keys::token_range(token, token));
    repair_from(shard.reads(), &disk, Some(Damage { token, id }))?;
    for (key, row) in shard.reads().scan(disk_tables::OBJECT, &range.start..&range.end, usize::MAX)? {
        if key.len() == TOKEN_BYTES + ID_BYTES && row.len() == ID_BYTES {
            let found = Reads::get(&disk, disk_tables::OBJECT, &key)?;
            same("a location row after a repair", found.as_deref(), Some(&row[..]))?;
        }
    }
    Ok(())
}

/// Repairs reported damage with the copy of a peer.
fn repair_from(peer: &dyn Reads, disk: &MemoryDisk, damage: Option<Damage>) -> Checked {
    let Damage { token, id } = damage.ok_or("no damaged object is reported")?;
    let copy = intact_pack(peer, token, &id)
        .map_err(|error| format!("an intact peer has no copy of the reported object: {error}"))?;
    disk.apply(&repair(disk, token, &id, &copy)?);
    Ok(())
}
