//! Queries on a shard with cut and deleted histories. Each list ends at the borders of its range of tokens.

use std::fmt::Debug;

use gritmesh_runtime::{ActorAddress, Change, Reads, Rng, Token};
use gritmesh_store::{INLINE_VALUE_BYTES_MAX, ObjectId, blob_of};
use gritmesh_testkit::{MemoryDisk, pick};

use super::stock::{ITEMS, filled_shard};
use crate::fixtures::ALL;
use crate::worlds::simple_shard::{SimpleShard, address};
use crate::worlds::violation::{Checked, same};
use crate::{
    ActorKey, PausedRow, ReadLimits, ShardStateError, disk_tables, intact_pack, keys, loose_object, pending,
    queries, retention,
};

pub(super) fn play(rng: &mut Rng) -> Checked {
    let (shard, actors) = filled_shard(rng)?;
    actors.iter().try_for_each(|actor| check_history(&shard, actor))?;
    actors.iter().try_for_each(|actor| check_sent_messages(shard.reads(), actor))?;
    actors.iter().try_for_each(|actor| check_loose_objects(&shard.replica.tables, actor))?;
    let (whole, token) = (&*shard.replica.tables, actors[0].token());
    let tokens = pick(rng, &[(token, token), (ALL.0, Token(token.0 - 1)), (Token(token.0 + 1), ALL.1)]);
    let (part, is_inside) =
        (whole.copy(), |start: &[u8; 8]| (tokens.0..=tokens.1).contains(&Token(u64::from_be_bytes(*start))));
    part.alter(|rows| rows.retain(|(_, key), _| key.first_chunk().is_some_and(is_inside)));
    same("the lists of a range of tokens", lists(whole, tokens)?, lists(&part, ALL)?)?;
    check_unreadable_letter(whole, &ActorKey::of(&actors[0]))
}

fn lists(reads: &dyn Reads, tokens: (Token, Token)) -> Checked<impl Debug + PartialEq + use<>> {
    let limits = &ReadLimits::PRODUCTION;
    Ok((
        queries::stored_actors(reads, tokens, None, 99)?,
        (queries::paused_actors(reads, tokens, 99)?, queries::paused_page(reads, tokens, None)?),
        (queries::all_dead_letters(reads, tokens, 99)?, queries::dead_letters_page(reads, tokens, None)?),
        pending::pending_pairs(reads, tokens, None, 99, limits)?,
        pending::pending_reminders(reads, tokens, None, 99, limits)?,
        retention::expired_dead_letters(reads, tokens, None, u64::MAX, 99, limits)?,
        retention::expired_idempotency_records(reads, tokens, None, u64::MAX, 99, limits)?,
    ))
}

/// A letter of a later release stays, and does not keep other letters from expiring.
fn check_unreadable_letter(disk: &MemoryDisk, actor: &ActorKey) -> Checked {
    let expired = || retention::expired_dead_letters(disk, ALL, None, u64::MAX, 99, &ReadLimits::PRODUCTION);
    let usual = expired()?;
    disk.apply(&[Change::put(disk_tables::DEAD_LETTER, keys::dead_letter(actor, actor, 1), [99_u8])]);
    same("the expired letters beside an unreadable one", expired()?, usual)
}

fn check_history(shard: &SimpleShard, actor: &ActorAddress) -> Checked {
    let (reads, history) = (shard.reads(), shard.open(actor)?);
    let head = queries::head(reads, actor)?.ok_or("an actor has no head")?;
    for step in queries::log(reads, actor, None, 99)? {
        let is_oldest = step.number == head.oldest();
        let horizon = head.horizon.filter(|_| is_oldest);
        same("the end of a log", (step.previous.is_none(), step.horizon), (is_oldest, horizon))?;
        same("the message of the step after a cut", horizon.and(step.from), None)?;
    }
    let gone = head.horizon.map_or_else(|| ObjectId::from_bytes([7; 32]), |horizon| horizon.previous);
    for error in [
        queries::log(reads, actor, Some(gone), 1).err(),
        queries::show(reads, actor, Some(gone)).err(),
        queries::sent_message(reads, actor, &gone, 99).err(),
        queries::sent_message(reads, actor, &ObjectId::from_bytes([8; 32]), 99).err(),
    ] {
        let cut = match error {
            Some(ShardStateError::NotKept { cut }) if cut > 0 => cut,
            Some(ShardStateError::NotFound) => 0,
            other => return Err(format!("a query for what is gone ends with {other:?}").into()),
        };
        same("the cut steps that an error names", cut, head.oldest() - 1)?;
    }
    let (state, items) = (history.load().map(|state| state.to_vec()), history.read(ITEMS)?.len());
    let collections = Vec::from_iter((items > 0).then(|| (ITEMS.to_owned(), items)));
    let (shown, receivers) =
        (queries::show(reads, actor, None)?, queries::outbox(reads, actor)?.len().min(1));
    same(
        "a shown step",
        (shown.id, shown.collections, shown.peers.1),
        (head.id, collections, receivers as u64),
    )?;
    same("the newest state", queries::newest_state(reads, &ActorKey::of(actor))?, (state, items > 0))?;
    let entries = history.read(ITEMS)?.range(&[], None, 9)?;
    for (_, value) in entries.iter().filter(|(_, value)| value.len() > INLINE_VALUE_BYTES_MAX) {
        let (id, objects) = blob_of(value);
        let (kind, bytes) = queries::object(reads, actor, &id)?;
        same("an object", (kind, &bytes[..]), (objects[0].kind(), &objects[0].bytes()[..]))?;
        let error = queries::show(reads, actor, Some(id)).err();
        let is_unknown = matches!(error, Some(ShardStateError::NotFound | ShardStateError::NotKept { .. }));
        same("whether the id of a value names no step", is_unknown, true)?;
    }
    Ok(())
}

/// The messages of kept steps are found. The search for an older one ends at the horizon, and reports no damage.
fn check_sent_messages(reads: &dyn Reads, actor: &ActorAddress) -> Checked {
    let head = queries::head(reads, actor)?.ok_or("an actor has no head")?;
    let kept: usize = queries::log(reads, actor, None, 99)?.iter().map(|step| step.sent).sum();
    // There is one receiver, which acknowledges nothing. So the outbox has all messages, oldest first.
    for (later, message) in queries::outbox(reads, actor)?.into_iter().rev().enumerate() {
        match queries::sent_message(reads, actor, &ObjectId::from_bytes(message.id), 99) {
            Ok(found) if later < kept => same("a message of a kept step", found, message)?,
            Err(ShardStateError::NotKept { cut }) if later >= kept => {
                same("the cut steps that may have sent a message", cut, head.oldest() - 1)?;
            }
            other => return Err(format!("the search for {message:?} ends with {other:?}").into()),
        }
    }
    Ok(())
}

/// Readers tell a damaged loose object from one that is absent.
fn check_loose_objects(intact: &MemoryDisk, actor: &ActorAddress) -> Checked {
    let (token, disk) = (actor.token(), intact.copy());
    let is_missing = |id: &ObjectId| match intact_pack(&disk, token, id) {
        Err(ShardStateError::Damaged { missing, .. }) => Some(missing),
        _ => None,
    };
    same("whether an unknown object is missing", is_missing(&ObjectId::from_bytes([7; 32])), Some(true))?;
    let (start, end) = keys::loose_objects(token);
    for (key, row) in Reads::scan(intact, disk_tables::OBJECT, &start[..]..&end[..], usize::MAX)? {
        let Some((kind, bytes)) = loose_object::content(&row) else { continue };
        let id = ObjectId::of(kind, bytes);
        let is_in_pack = Reads::get(intact, disk_tables::OBJECT, &keys::object(token, &id))?.is_some();
        if is_in_pack || key != keys::loose_object(token, &id) {
            continue;
        }
        disk.flip(disk_tables::OBJECT, &key);
        let damage = queries::object(&disk, actor, &id).err().and_then(|error| error.damage());
        same("the damage that a query reports", damage.map(|it| it.id), Some(id))?;
        same("whether a damaged object is missing", is_missing(&id), Some(false))?;
        disk.apply(&[Change::delete(disk_tables::OBJECT, key)]);
        same("whether a lost object is missing", is_missing(&id), Some(true))?;
    }
    Ok(())
}

/// The pages together have each paused actor once, however many there are.
pub(super) fn play_pages(rng: &mut Rng) -> Checked {
    let (disk, row) = (MemoryDisk::default(), PausedRow { time_unix_ms: 1, reason: "a holiday".into() });
    let count = pick(rng, &[0, 3, 500, 501, 600]);
    for number in 0..count {
        let key = ActorKey::of(&address(&number.to_string()));
        disk.apply(&[Change::put(disk_tables::PAUSED, key.as_bytes().to_vec(), row.encode())]);
    }
    let (mut found, mut next) = queries::paused_page(&disk, ALL, None)?;
    while let Some(from) = next.take().filter(|_| found.len() <= count) {
        let page = queries::paused_page(&disk, ALL, Some(&from))?;
        found.extend(page.0);
        next = page.1;
    }
    same("the pages of paused actors", found, queries::paused_actors(&disk, ALL, usize::MAX)?)
}
