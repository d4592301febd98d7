//! Damages single rows of the table Object on a copy of a disk. The damage must be found, and a peer must repair it.

use std::sync::Arc;

use gritmesh_runtime::{Change, Reads, Rng, Token};
use gritmesh_store::{ObjectId, Objects};
use gritmesh_testkit::{MemoryDisk, pick};

use super::model::{ACTORS, address, key};
use crate::fixtures::Node;
use crate::keys::{self, ID_BYTES, TOKEN_BYTES};
use crate::worlds::violation::{Checked, demand, same};
use crate::{
    Damage, DiskObjects, Histories, HistoryLimits, ReadLimits, ShardStateError, check_page, disk_tables,
    head, intact_pack, log, loose_object, repair, verify_actor,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RowKind {
    Pack,
    Location,
    Loose,
    /// A row of the index of a history, or a number of occurrences. It belongs to no object.
    Index,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Harm {
    FlippedBit,
    Lost,
    /// The checksum of the database reveals the damage.
    Unreadable,
}

/// A row of the table Object, as the intact disk has it.
struct Row<'a> {
    actor: usize,
    kind: RowKind,
    key: &'a [u8],
    bytes: &'a [u8],
}

/// Damages and repairs one row of each kind. `intact` is the disk of an idle replica, and serves as the peer.
pub(super) fn check_repairs(rng: &mut Rng, intact: &MemoryDisk) -> Checked {
    let actor = rng.below(ACTORS as u64) as usize;
    let token = key(actor).token();
    let range = keys::token_range(token, token);
    let mut rows = intact.scan(disk_tables::OBJECT, &range.start..&range.end, usize::MAX)?;
    rng.shuffle(&mut rows);
    for kind in [RowKind::Pack, RowKind::Location, RowKind::Loose, RowKind::Index] {
        let Some((key, bytes)) = rows.iter().find(|(key, row)| kind_of(token, key, row) == kind) else {
            continue;
        };
        let harm = pick(rng, &[Harm::FlippedBit, Harm::FlippedBit, Harm::Lost, Harm::Unreadable]);
        let row = Row { actor, kind, key, bytes };
        row.check(rng, harm, intact)
            .map_err(|wrong| format!("{harm:?} in a row of the kind {kind:?}: {wrong}"))?;
    }
    check_lost_head(actor, intact)
}

fn id_of(key: &[u8]) -> ObjectId {
    ObjectId::from_bytes(*key.last_chunk::<ID_BYTES>().expect("the keys of the table are longer than an id"))
}

fn kind_of(token: Token, key: &[u8], row: &[u8]) -> RowKind {
    match (key.len() == TOKEN_BYTES + ID_BYTES, row.len() == ID_BYTES) {
        (true, true) => RowKind::Location,
        (true, false) => RowKind::Pack,
        _ if *key == *keys::loose_object(token, &id_of(key)) => RowKind::Loose,
        _ => RowKind::Index,
    }
}

fn flipped(rng: &mut Rng, bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    let at = rng.below(bytes.len() as u64) as usize;
    bytes[at] ^= 1 << rng.below(8);
    bytes
}

impl Row<'_> {
    fn check(&self, rng: &mut Rng, harm: Harm, intact: &MemoryDisk) -> Checked {
        let (disk, token, id) = (intact.copy(), key(self.actor).token(), id_of(self.key));
        match harm {
            Harm::FlippedBit => {
                disk.apply(&[Change::put(disk_tables::OBJECT, self.key, flipped(rng, self.bytes))]);
            }
            Harm::Lost => disk.apply(&[Change::delete(disk_tables::OBJECT, self.key)]),
            Harm::Unreadable => disk.damage(|table, key| table == disk_tables::OBJECT && key == self.key),
        }
        if harm == Harm::FlippedBit && self.kind != RowKind::Location {
            let expected = (self.kind != RowKind::Index).then_some(Damage { token, id });
            same("the damage that the scrubber finds", self.scrub(&disk)?, vec![expected])?;
        }
        if self.kind == RowKind::Index {
            return Ok(());
        }
        if self.kind == RowKind::Pack {
            self.check_unusable(&disk, intact)?;
        }
        if self.kind == RowKind::Loose && harm == Harm::Lost {
            self.check_missed(&disk)?;
        }
        let copy = intact_pack(intact, token, &id)?;
        if let Ok(own) = intact_pack(&disk, token, &id) {
            demand(repair(&MemoryDisk::default(), token, &id, &own).is_ok(), || {
                "a peer gets a damaged copy".into()
            })?;
        }
        // If only the step in a pack is changed, the pack is that of another step, and its other objects are intact.
        if self.kind == RowKind::Pack || loose_object::is_loose(&copy) {
            let is_refused = repair(&disk, token, &id, &flipped(rng, &copy)).is_err();
            demand(is_refused, || "a damaged copy is accepted".into())?;
        }
        let other = ObjectId::from_bytes([7; 32]);
        demand(repair(&disk, token, &other, &copy).is_err(), || {
            "the copy of another object is accepted".into()
        })?;
        disk.apply(&repair(&disk, token, &id, &copy)?);
        let read = |disk: &MemoryDisk| DiskObjects::new(disk, token).read(&id).ok();
        demand(read(&disk).is_some() && read(&disk) == read(intact), || {
            "the repaired object is unreadable".into()
        })?;
        if harm == Harm::FlippedBit {
            same("the damage after the repair", self.scrub(&disk)?, Vec::new())?;
        }
        Ok(())
    }

    /// Checks that a verification notices a lost loose object, unless the oldest kept step can do without the row.
    fn check_missed(&self, disk: &MemoryDisk) -> Checked {
        let (address, id) = (address(self.actor), id_of(self.key));
        let horizon =
            head(disk, &address)?.filter(|head| head.remainder.is_none()).and_then(|head| head.horizon);
        let Some(horizon) = horizon else { return Ok(()) };
        let objects = DiskObjects::new(disk, address.token());
        let has_copy = objects.read(&id).is_ok() || objects.pack(&horizon.oldest)?.find(&id).is_some();
        demand(has_copy || verify_actor(disk, &address, u64::MAX).is_err(), || {
            "the incomplete history passes its verification".into()
        })
    }

    /// What the scrubber reports about the row.
    fn scrub(&self, disk: &MemoryDisk) -> Checked<Vec<Option<Damage>>> {
        let end = [self.key, &[0]].concat();
        let page = check_page(disk, disk_tables::OBJECT, self.key..&end[..], &ReadLimits::PRODUCTION)?;
        Ok(page.damaged.iter().map(ShardStateError::damage).collect())
    }

    /// Checks that a damaged pack is not given to a peer, and that its history fails the verification.
    fn check_unusable(&self, disk: &MemoryDisk, intact: &MemoryDisk) -> Checked {
        let (address, id) = (address(self.actor), id_of(self.key));
        let given = intact_pack(disk, address.token(), &id).err().and_then(|error| error.damage());
        same("the error instead of a copy", given, Some(Damage { token: address.token(), id }))?;
        let is_kept =
            log(intact, &address, None, usize::MAX).is_ok_and(|steps| steps.iter().any(|it| it.id == id));
        demand(!is_kept || verify_actor(disk, &address, u64::MAX).is_err(), || {
            "the damaged history passes its verification".into()
        })
    }
}

/// Checks that an actor whose newest pack is lost is not loaded, and that the node learns what to repair.
fn check_lost_head(actor: usize, intact: &MemoryDisk) -> Checked {
    let address = address(actor);
    let Some(newest) = head(intact, &address)? else { return Ok(()) };
    let (disk, node, token) = (Arc::new(intact.copy()), Arc::new(Node::default()), address.token());
    disk.apply(&[Change::delete(disk_tables::OBJECT, keys::object(token, &newest.id))]);
    let histories = Histories::new(disk, Arc::<Node>::clone(&node), HistoryLimits::PRODUCTION);
    demand(histories.open(&address).is_err(), || "an actor is loaded without its newest step".into())?;
    let reported = node.damages.lock().clone();
    same("the reported damage", reported, vec![Damage { token, id: newest.id }])
}
