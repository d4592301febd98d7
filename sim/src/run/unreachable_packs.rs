//! Looks for packs that neither a history nor a log needs. Such packs would fill the disks over time.

use std::collections::BTreeSet;
use std::ops::Range;

use gritmesh_core::disk_tables;
use gritmesh_runtime::{KeyValue, Reads, Table, Token};
use gritmesh_shard::{ActorKey, DiskObjects, HeadRow, intact_pack, keys};
use gritmesh_store::{ObjectId, Pack, walk};

use super::{disks, partitions};
use crate::cluster::Sim;

/// The lengths of an id, and of the keys of packs and locations. The value of a location is an id.
const ID_BYTES: usize = 32;
const PACK_KEY_BYTES: usize = 40;

/// Finds a replica with a pack that it does not need.
pub(super) fn find(sim: &Sim) -> Option<String> {
    let ranges = disks::ranges(sim);
    partitions::voters(sim).into_iter().find_map(|(shard, (_, replicas))| {
        let (first, last) = ranges.get(&shard)?;
        replicas.into_iter().find_map(|node| {
            let pack = find_on(&*sim.world().disk_contents(node), shard, &keys::token_range(*first, *last))?;
            Some(format!("{node} keeps {pack} in shard {shard}, although no history and no log entry has it"))
        })
    })
}

fn find_on(disk: &dyn Reads, shard: u32, range: &Range<Vec<u8>>) -> Option<String> {
    let mut reachable = BTreeSet::new();
    for (key, row) in rows(disk, disk_tables::HEAD, range) {
        let (token, head) = (ActorKey::read(key.into()).ok()?.token(), HeadRow::decode(row).ok()?);
        let objects = DiskObjects::new(disk, token);
        for step in walk(&objects, head.id).take(head.steps() as usize) {
            // Other checks report a broken chain.
            reachable.insert(keys::object(token, &step.ok()?.0));
        }
    }
    let log =
        rows(disk, disk_tables::LOG, &(shard.to_be_bytes().to_vec()..(shard + 1).to_be_bytes().to_vec()));
    let is_in_log =
        |id: ObjectId| log.iter().any(|(_, entry)| entry.windows(ID_BYTES).any(|it| it == id.as_bytes()));
    rows(disk, disk_tables::OBJECT, range).into_iter().find_map(|(key, row)| {
        let is_pack = key.len() == PACK_KEY_BYTES && row.len() > ID_BYTES;
        let pack = (is_pack && !reachable.contains(&key)).then(|| Pack::open(row, true))?.ok()?;
        let (id, step) = (pack.step_id(), pack.step().ok()?);
        // A damaged pack stays. A flipped bit in one of its blobs shows only in the full check.
        intact_pack(disk, Token(u64::from_be_bytes(*key.first_chunk()?)), &id).ok()?;
        let actor = step.actor_key().escape_debug();
        (!is_in_log(id)).then(|| format!("the pack {id} of step {} of {actor}", step.number()))
    })
}

fn rows(disk: &dyn Reads, table: Table, range: &Range<Vec<u8>>) -> Vec<KeyValue> {
    disk.scan(table, &range.start..&range.end, usize::MAX).expect("the table can be read")
}
