//! Removes packs that no history contains.
//!
//! **Problem.** A replica writes a pack when it appends the entry, or when a transfer delivers the pack. The entry may
//! be overwritten, the step may be refused, and the transfer may end early. No cut ever names such a pack. But the
//! same step may still be committed by another entry. And the location row of an object may name the pack, although a
//! kept step needs the object: a transfer or a repair writes these rows for any pack.
//!
//! **Design.** Each replica finds these packs alone, while it [checks](crate::check_page) its rows. So a step costs
//! nothing more, and a crash loses nothing but time. The removal is optimistic. It is planned on a snapshot of the
//! disk, and then compared with the log, which has all changes since the snapshot. A pack stays as long as an entry
//! of the log has its step, because a restart [needs](crate::attach_packs) it even if the step was refused. The
//! location rows of the pack's objects become what they are on a replica that never had the pack.
//!
//! The step index says which packs a history contains. But a transfer that has ended early can leave rows of another
//! history in it. So the plan first proves the rows that it relies on, along the hash chain from the head. The usual
//! garbage is near the head, and no location row names it, so its proof is short even in a long history.
//!
//! **Deliberately absent.** The removal of packs that the step index lists: cuts, purges and transfers delete them.
//! The removal of damaged packs, and of those of actors that share a token: their histories are not certain.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use gritmesh_runtime::{Change, Reads, Token};
use gritmesh_store::ObjectId;

use crate::command::{Command, Commands};
use crate::disk_tables;
use crate::error::ShardStateError;
use crate::keys::{self, ActorKey};
use crate::loose_object;
use crate::objects::{DiskObjects, check_pack};
use crate::rows::HeadRow;
use crate::scrub::IntactPack;
use crate::step_index::{STEPS_PER_READ, indexed_steps, is_indexed, location_rows};

/// Packs that no history contained after some entry of the log.
#[derive(Debug)]
pub struct PackRemoval {
    /// The last entry whose changes the plan has seen.
    applied: u64,
    packs: Vec<UnreachablePack>,
    read_bytes: usize,
}

#[derive(Debug)]
struct UnreachablePack {
    token: Token,
    id: ObjectId,
    /// The pack's located objects, each with a kept step whose pack has it too, if there is one.
    located: Vec<(ObjectId, Option<ObjectId>)>,
}

impl PackRemoval {
    /// Finds the unreachable ones among `packs`, which are in the order of their keys. `snapshot` has the state after
    /// the entry `applied`. A pack stays if the decision needs more than the newest `steps_max` steps of a history, or
    /// more than `bytes_max` of their packs.
    pub fn plan(
        snapshot: &dyn Reads,
        applied: u64,
        packs: &[IntactPack],
        steps_max: u64,
        bytes_max: u64,
    ) -> Self {
        let mut removal = Self { applied, packs: Vec::new(), read_bytes: 0 };
        for packs in packs.chunk_by(|one, next| one.token == next.token) {
            // After an error, the packs of this token stay. The check of the rows reports the damage.
            let found = unreachable(snapshot, packs, (steps_max, bytes_max), &mut removal.read_bytes);
            removal.packs.extend(found.unwrap_or_default());
        }
        removal
    }

    /// Whether there is nothing to remove.
    pub const fn is_empty(&self) -> bool {
        self.packs.is_empty()
    }

    /// The last entry whose changes the plan has seen.
    pub const fn applied(&self) -> u64 {
        self.applied
    }

    /// About how many bytes of histories the plan has read.
    pub const fn read_bytes(&self) -> usize {
        self.read_bytes
    }

    /// The changes that remove the packs which `log` does not need, for one batch. `log` lists the replica's entries
    /// with their indexes, and must include all entries after [`Self::applied`]. No transfer may run on the replica
    /// until the batch is written.
    ///
    /// # Errors
    /// If an entry cannot be decoded.
    pub fn changes<'l>(
        self,
        log: impl Iterator<Item = (u64, &'l [u8])>,
    ) -> Result<Vec<Change>, ShardStateError> {
        // The steps of all entries, and the objects whose location rows may have changed since the plan.
        let mut named = BTreeSet::new();
        for (index, entry) in log {
            for command in Commands::decode(&Bytes::copy_from_slice(entry))? {
                let (actor, step, located) = match command {
                    Command::Step(step) => (step.actor, Some(step.head), step.located),
                    Command::CutHistory(cut) => {
                        (cut.actor, None, cut.located.iter().map(|it| it.0).collect())
                    }
                    Command::Purge(purge) => (purge.actor, None, purge.located),
                    _ => continue,
                };
                let located = located.into_iter().filter(|_| index > self.applied);
                named.extend(located.chain(step).map(|id| (actor.token(), id)));
            }
        }
        let is_free = |pack: &UnreachablePack| {
            let mut ids = pack.located.iter().map(|(id, _)| id).chain([&pack.id]);
            !ids.any(|id| named.contains(&(pack.token, *id)))
        };
        Ok(self.packs.into_iter().filter(is_free).flat_map(UnreachablePack::changes).collect())
    }
}

impl UnreachablePack {
    fn changes(self) -> Vec<Change> {
        let delete = |id: &ObjectId| Change::delete(disk_tables::OBJECT, keys::object(self.token, id));
        let mut changes = vec![delete(&self.id)];
        for (id, step) in &self.located {
            match step {
                Some(step) => changes.extend(location_rows(self.token, step, [*id])),
                None => changes.push(delete(id)),
            }
        }
        changes
    }
}

/// The unreachable ones among some packs of one token.
fn unreachable(
    reads: &dyn Reads,
    packs: &[IntactPack],
    limits: (u64, u64),
    read_bytes: &mut usize,
) -> Result<Vec<UnreachablePack>, ShardStateError> {
    let mut unlisted = Vec::new();
    for pack in packs {
        if !is_indexed(reads, pack.token, pack.number, &pack.id)? {
            unlisted.push(pack);
        }
    }
    let Some(token) = unlisted.first().map(|pack| pack.token) else { return Ok(Vec::new()) };
    let range = keys::token_range(token, token);
    let places = match &reads.scan(disk_tables::HEAD, &range.start..&range.end, 2)?[..] {
        [] => Places::new(),
        [(key, row)] => {
            let (address, head) =
                (ActorKey::read(key.clone().into())?.address()?, HeadRow::decode(row.clone())?);
            unlisted.retain(|pack| pack.actor_key == address.as_key());
            retain_proven(reads, (token, &head), &mut unlisted, limits, read_bytes)?
        }
        _ => return Ok(Vec::new()),
    };
    let with_places = |pack: &IntactPack| {
        let located = pack.located.iter().map(|id| (*id, places.get(id).copied().flatten())).collect();
        UnreachablePack { token, id: pack.id, located }
    };
    Ok(unlisted.into_iter().map(with_places).collect())
}

/// For some objects, the step that the location row must name after the removal. `None` if there must be no row.
type Places = BTreeMap<ObjectId, Option<ObjectId>>;

/// Keeps those of an actor's `unlisted` packs that its history certainly lacks. Returns the places of their objects.
fn retain_proven(
    reads: &dyn Reads,
    (token, head): (Token, &HeadRow),
    unlisted: &mut Vec<&IntactPack>,
    (steps_max, bytes_max): (u64, u64),
    read_bytes: &mut usize,
) -> Result<Places, ShardStateError> {
    let objects = |packs: &[&IntactPack]| -> BTreeSet<ObjectId> {
        packs.iter().flat_map(|pack| &pack.located).copied().collect()
    };
    let mut places = lasting_places(reads, token, &objects(unlisted), read_bytes)?;
    // The oldest row of the index on which the removal of a pack relies.
    let oldest_row = |pack: &IntactPack| {
        if pack.located.iter().any(|id| !places.contains_key(id)) {
            head.oldest()
        } else if (head.oldest()..=head.number).contains(&pack.number) {
            pack.number
        } else {
            head.number
        }
    };
    unlisted.retain(|pack| head.number.saturating_sub(oldest_row(pack)) < steps_max);
    let Some(oldest) = unlisted.iter().map(|pack| oldest_row(pack)).min() else { return Ok(places) };
    let proven = prove_index(reads, (token, head), oldest, bytes_max, read_bytes)?;
    unlisted.retain(|pack| oldest_row(pack) >= proven);
    let objects = objects(unlisted);
    let wanted: BTreeSet<ObjectId> = objects.iter().filter(|id| !places.contains_key(id)).copied().collect();
    if !wanted.is_empty() {
        let found = search_places(reads, (token, head), &wanted, read_bytes)?;
        places.extend(found.into_iter().map(|(id, step)| (id, Some(step))));
    }
    // If a loose object is damaged, the unreachable pack may be the only copy.
    for id in objects.iter().filter(|id| places.get(id).copied().flatten().is_none()) {
        let Some(row) = reads.get(disk_tables::OBJECT, &keys::loose_object(token, id))? else { continue };
        *read_bytes += row.len();
        loose_object::decode(token, id, &row).ok_or(ShardStateError::Damaged {
            token,
            id: *id,
            missing: false,
        })?;
    }
    Ok(places)
}

/// The places that no removal changes, and that need no search: the object has no location row, or the row names an
/// intact pack that the index lists.
fn lasting_places(
    reads: &dyn Reads,
    token: Token,
    objects: &BTreeSet<ObjectId>,
    read_bytes: &mut usize,
) -> Result<Places, ShardStateError> {
    let (mut places, mut by_step) = (Places::new(), BTreeMap::<ObjectId, Vec<ObjectId>>::new());
    for id in objects {
        let Some(row) = reads.get(disk_tables::OBJECT, &keys::object(token, id))? else {
            places.insert(*id, None);
            continue;
        };
        if let Ok(step) = <[u8; keys::ID_BYTES]>::try_from(row.as_slice()) {
            by_step.entry(ObjectId::from_bytes(step)).or_default().push(*id);
        }
    }
    for (step, ids) in by_step {
        let Ok(pack) = DiskObjects::new(reads, token).pack(&step) else { continue };
        *read_bytes += pack.bytes().len();
        if is_indexed(reads, token, pack.step()?.number(), &step)? {
            let (_, _, located) = check_pack(token, pack.bytes())?;
            let located: BTreeSet<ObjectId> = located.into_iter().collect();
            places.extend(ids.into_iter().filter(|id| located.contains(id)).map(|id| (id, Some(step))));
        }
    }
    Ok(places)
}

/// Compares the index with the hash chain, from the head down to the step `oldest`, or until it has read `bytes_max`.
/// Returns the number of the oldest row that is proven.
///
/// # Errors
/// If a row is missing or lists another step, or a pack is missing or damaged.
fn prove_index(
    reads: &dyn Reads,
    (token, head): (Token, &HeadRow),
    oldest: u64,
    bytes_max: u64,
    read_bytes: &mut usize,
) -> Result<u64, ShardStateError> {
    let (mut id, mut number, start) = (head.id, head.number, *read_bytes);
    loop {
        if !is_indexed(reads, token, number, &id)? {
            return Err(ShardStateError::Broken { id, what: "the index does not list it" });
        }
        if number <= oldest || (*read_bytes - start) as u64 >= bytes_max {
            return Ok(number);
        }
        let pack = DiskObjects::new(reads, token).pack(&id)?;
        *read_bytes += pack.bytes().len();
        id = pack.step()?.previous().ok_or(ShardStateError::NotFound)?;
        number -= 1;
    }
}

/// The newest kept step that has the object, for each of the `wanted` objects that any kept step has.
///
/// # Errors
/// If the index has a gap, or the pack of such a step is damaged. The unreachable pack may then be the only copy.
fn search_places(
    reads: &dyn Reads,
    (token, head): (Token, &HeadRow),
    wanted: &BTreeSet<ObjectId>,
    read_bytes: &mut usize,
) -> Result<BTreeMap<ObjectId, ObjectId>, ShardStateError> {
    let (mut places, mut steps) = (BTreeMap::new(), Vec::new().into_iter());
    for number in head.oldest()..=head.number {
        if steps.len() == 0 {
            steps = indexed_steps(reads, token, number, STEPS_PER_READ)?.into_iter();
        }
        let step = steps.next().filter(|step| step.number == number).ok_or(ShardStateError::NotFound)?;
        *read_bytes += step.bytes_in_cut();
        places.extend(step.located.iter().filter(|id| wanted.contains(id)).map(|id| (*id, step.id)));
    }
    for step in places.values().collect::<BTreeSet<_>>() {
        let pack = DiskObjects::new(reads, token).pack(step)?;
        *read_bytes += pack.bytes().len();
        check_pack(token, pack.bytes())?;
    }
    Ok(places)
}
