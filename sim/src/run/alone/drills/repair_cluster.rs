//! What the drills about copies, repairs and the scrubber share: they store pieces, damage them, and read the disks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_core::{DiskUsage, LargeObjects, Node, UploadId, disk_tables};
use gritmesh_runtime::{KeyValue, Rng, Table};
use gritmesh_store::{Blob, Object, ObjectId, ObjectKind};

use crate::cluster::Sim;
use crate::world::NodeIndex;

pub(super) const TENANT: &str = "North.Co_1-a";

/// The first bytes of the keys of pieces and of claims.
const PIECE: u8 = 0;
const CLAIM: u8 = 1;

pub(super) const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(super) fn running(sim: &Sim, node: u16) -> Arc<Node> {
    Arc::clone(sim.node(node).expect("the node runs"))
}

pub(super) fn objects(sim: &Sim, node: u16) -> LargeObjects {
    running(sim, node).objects(TENANT).expect("the tenant has a valid name")
}

pub(super) fn usage(sim: &mut Sim, node: u16) -> DiskUsage {
    let node = running(sim, node);
    sim.block_on(node.disk_usage()).expect("a node reports on its disk")
}

/// The value of a metric without labels on one node.
pub(super) fn metric(sim: &Sim, node: u16, name: &str) -> u64 {
    let text = running(sim, node).metrics_text();
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
    value.unwrap_or_else(|| panic!("there is no metric {name}"))
}

/// Lets time pass in steps until a condition holds. Returns false if it does not hold within `limit`.
pub(super) fn eventually(sim: &mut Sim, limit: Duration, mut holds: impl FnMut(&mut Sim) -> bool) -> bool {
    let until = sim.now() + limit;
    while !holds(sim) {
        if sim.now() >= until {
            return false;
        }
        sim.advance(Duration::from_millis(100));
    }
    true
}

/// Whether the cluster reports that it has all copies of its data.
pub(super) fn is_redundant(sim: &mut Sim, asked: u16) -> bool {
    let node = running(sim, asked);
    sim.block_on(node.redundancy(seconds(2))).is_ok_and(|status| status.complete)
}

/// Waits until the only shard has three replicas and has kept its leader for a while. Returns the leader, and then the
/// followers in a random order.
pub(super) fn roles(sim: &mut Sim, rng: &mut Rng) -> [u16; 3] {
    let leader =
        |sim: &Sim| running(sim, 0).shard_statuses().first()?.leader.as_ref()?[1..].parse::<u16>().ok();
    for _ in 0..30 {
        let before = leader(sim).filter(|_| is_redundant(sim, 0));
        sim.advance(seconds(1));
        if let Some(first) = before.filter(|_| before == leader(sim)) {
            let step = 1 + rng.below(2) as u16;
            return [first, (first + step) % 3, (first + 2 * step) % 3];
        }
    }
    panic!("the shard does not get three replicas and a stable leader")
}

/// Crashes a node, and waits until all others have noticed.
pub(super) fn take_down(sim: &mut Sim, node: u16) {
    sim.crash(node);
    let is_noticed =
        |sim: &Sim| sim.running().all(|(_, it)| it.view().active().count() == sim.running().count());
    assert!(sim.run_until(seconds(60), is_noticed), "the crash of n{node} is not noticed");
}

pub(super) fn bring_back(sim: &mut Sim, node: u16) {
    sim.restart(node);
    assert!(sim.run_until(seconds(90), Sim::is_ready), "the cluster is not ready after n{node} has returned");
}

pub(super) fn set_full(sim: &mut Sim, node: u16, is_full: bool) {
    let mut faults = sim.world().disk_faults(NodeIndex(node));
    faults.full = is_full;
    sim.world_mut().set_disk_faults(NodeIndex(node), faults);
}

/// Pieces with random content, in the order of their ids.
pub(super) fn draw_pieces(rng: &mut Rng, count: usize, bytes: usize) -> Vec<Object> {
    let piece = |_| {
        let mut data = vec![0; bytes];
        rng.fill(&mut data);
        Object::new(ObjectKind::Blob, Blob::of_data(data).encode())
    };
    let mut pieces: Vec<Object> = (0..count).map(piece).collect();
    pieces.sort_by_key(Object::id);
    pieces
}

/// Stores pieces for a new upload.
pub(super) fn store(sim: &mut Sim, through: u16, pieces: &[Object]) -> UploadId {
    let objects = objects(sim, through);
    let upload = objects.new_upload();
    let stored = sim.block_on(async {
        let mut sent = objects.upload_pieces(upload)?;
        for piece in pieces {
            sent.push(piece.bytes().to_vec()).await?;
        }
        sent.finish().await
    });
    stored.expect("an upload ends").expect("the pieces are stored");
    upload
}

fn key(first: u8, id: ObjectId) -> Vec<u8> {
    [&[first][..], &id.as_bytes()[..], TENANT.as_bytes()].concat()
}

/// The value of a row. `None` if it is missing or unreadable.
pub(super) fn row(sim: &Sim, node: u16, table: Table, key: &[u8]) -> Option<Vec<u8>> {
    sim.world().disk_contents(NodeIndex(node)).get(table, key).ok().flatten()
}

pub(super) fn rows(sim: &Sim, node: u16, table: Table) -> Vec<KeyValue> {
    let all: std::ops::Range<&[u8]> = &[]..&[u8::MAX; 64];
    sim.world().disk_contents(NodeIndex(node)).scan(table, all, usize::MAX).expect("the table can be read")
}

/// Whether a disk has an intact copy of a piece.
pub(super) fn has(sim: &Sim, node: u16, piece: &Object) -> bool {
    let found = row(sim, node, disk_tables::PIECE, &key(PIECE, piece.id()));
    found.is_some_and(|bytes| bytes[..] == piece.bytes()[..])
}

/// The nodes whose disks have an intact copy of a piece, whether or not they run.
pub(super) fn copies(sim: &Sim, piece: &Object) -> Vec<u16> {
    (0..sim.len()).filter(|node| has(sim, *node, piece)).collect()
}

/// Whether each piece has exactly three intact copies.
pub(super) fn are_whole(sim: &Sim, pieces: &[Object]) -> bool {
    pieces.iter().all(|piece| copies(sim, piece).len() == 3)
}

/// The keys of the claims on a piece on one disk.
pub(super) fn claims(sim: &Sim, node: u16, piece: &Object) -> BTreeSet<Vec<u8>> {
    let [from, to] = [0, 1].map(|end| [key(CLAIM, piece.id()), vec![end]].concat());
    let rows =
        sim.world().disk_contents(NodeIndex(node)).scan(disk_tables::PIECE, &from[..]..&to[..], usize::MAX);
    rows.expect("the claims can be read").into_iter().map(|(key, _)| key).collect()
}

/// Flips a bit of an intact piece, makes it unreadable, or deletes it. Its claims stay.
pub(super) fn damage(sim: &mut Sim, rng: &mut Rng, node: u16, piece: &Object) {
    let (node, key, world) = (NodeIndex(node), key(PIECE, piece.id()), sim.world_mut());
    match rng.below(3) {
        0 => world.flip_bit(node, disk_tables::PIECE, &key, rng.below(8 * piece.bytes().len() as u64)),
        1 => world.damage_record(node, disk_tables::PIECE, &key),
        _ => world.lose_record(node, disk_tables::PIECE, &key),
    }
}

/// Deletes a piece with its claims, as if the node had missed it.
pub(super) fn erase(sim: &mut Sim, node: u16, piece: &Object) {
    for key in claims(sim, node, piece).into_iter().chain([key(PIECE, piece.id())]) {
        sim.world_mut().lose_record(NodeIndex(node), disk_tables::PIECE, &key);
    }
}
