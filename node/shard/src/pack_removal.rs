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
use crate::step_index::{STEPS_PER_READ, indexed_id, indexed_steps, location_rows};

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
    /// the entry `applied`. If a history has more than `steps_max` steps, its packs with located objects stay.
    pub fn plan(snapshot: &dyn Reads, applied: u64, packs: &[IntactPack], steps_max: u64) -> Self {
        let mut removal = Self { applied, packs: Vec::new(), read_bytes: 0 };
        for packs in packs.chunk_by(|one, next| one.token == next.token) {
            // After an error, the packs of this token stay. The check of the rows reports the damage.
            let found = unreachable(snapshot, packs, steps_max, &mut removal.read_bytes);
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
    steps_max: u64,
    read_bytes: &mut usize,
) -> Result<Vec<UnreachablePack>, ShardStateError> {
    let mut unlisted = Vec::new();
    for pack in packs {
        let listed = indexed_id(reads, pack.token, pack.number)?;
        if listed != Some(pack.id) {
            unlisted.push((pack, listed.is_some()));
        }
    }
    let Some(token) = unlisted.first().map(|(pack, _)| pack.token) else { return Ok(Vec::new()) };
    let range = keys::token_range(token, token);
    let head = match &reads.scan(disk_tables::HEAD, &range.start..&range.end, 2)?[..] {
        [] => None,
        [(key, row)] => {
            let (address, head) =
                (ActorKey::read(key.clone().into())?.address()?, HeadRow::decode(row.clone())?);
            // An interrupted transfer can leave the index of another history.
            if indexed_id(reads, token, head.number)? != Some(head.id) {
                return Ok(Vec::new());
            }
            // If the index lacks the row of a kept step, nothing shows which pack belongs to the history.
            let is_certain = |number| !(head.oldest()..=head.number).contains(&number);
            unlisted.retain(|(pack, has_rival)| {
                pack.actor_key == address.as_key()
                    && (*has_rival || is_certain(pack.number))
                    && (pack.located.is_empty() || head.steps() <= steps_max)
            });
            Some(head)
        }
        _ => return Ok(Vec::new()),
    };
    let wanted: BTreeSet<ObjectId> = unlisted.iter().flat_map(|(pack, _)| &pack.located).copied().collect();
    let places = match head.filter(|_| !wanted.is_empty()) {
        Some(head) => places(reads, (token, &head), &wanted, read_bytes)?,
        None => BTreeMap::new(),
    };
    let with_places = |(pack, _): (&IntactPack, bool)| {
        let located = pack.located.iter().map(|id| (*id, places.get(id).copied())).collect();
        UnreachablePack { token, id: pack.id, located }
    };
    Ok(unlisted.into_iter().map(with_places).collect())
}

/// The newest kept step that has the object, for each of the `wanted` objects that any kept step has.
///
/// # Errors
/// If the index has a gap, or the pack of such a step or a wanted loose object is damaged. The unreachable pack may then
/// be the only copy.
fn places(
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
    for id in wanted.iter().filter(|id| !places.contains_key(id)) {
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
