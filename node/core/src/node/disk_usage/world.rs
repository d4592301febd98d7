//! Checks a sample of a disk that ends early, a disk whose estimates lag, and the choice of the largest tenants.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;

use futures::FutureExt;
use gritmesh_runtime::{
    ActorAddress, Batch, Change, Disk, DiskError, Instant, KeyValue, OnPersisted, Reads, Rng, Snapshot, Table,
};
use gritmesh_shard::ActorKey;
use gritmesh_store::ObjectId;
use gritmesh_store::exchange::{Claim, Piece, UploadId};
use gritmesh_testkit::{ManualClock, MemoryDisk, pick};

use super::{Sample, kind_of, pieces, table_bytes, tenants};
use crate::disk_tables;
use crate::objects::{claim_key, piece_key};
use crate::status::OwnerUsage;

/// However few positions were examined, the owners share all bytes, and each size is within the reported margin.
pub(in crate::node) fn check_short_sample(rng: &mut Rng) {
    let (disk, mut sample) = (MemoryDisk::default(), Sample::default());
    let tables = [disk_tables::OUTBOX, disk_tables::REMINDER];
    let actor = ActorKey::of(&ActorAddress::new("order", "a").expect("the id is valid"));
    for table in tables {
        // Such a small table needs no search, so a position is cheap.
        let value = vec![0_u8; 8_000 + rng.below(8_000) as usize];
        disk.apply(&[Change::put(table, actor.with(b"row"), value)]);
        sample.tables.push((table, table_bytes(&disk, table)));
    }
    let most = pick(rng, &[3_u64, 30, 100]);
    let examined = 1 + rng.below(most);
    for _ in 0..examined {
        assert!(sample.examine_next(&disk), "a sample has fewer than {examined} positions");
    }
    let (total, margin) = (sample.total_bytes(), u64::from(sample.margin_percent()));
    let owners: Vec<_> = sample.into_owners().collect();
    let sum: u64 = owners.iter().map(|it| it.1).sum();
    assert!(sum.abs_diff(total) < examined, "{examined} positions in {total} bytes give {owners:?}");
    for table in tables {
        let found: u64 = owners.iter().filter(|(owner, _)| owner.0 == kind_of(table)).map(|it| it.1).sum();
        let bytes = table_bytes(&disk, table);
        assert!(
            found.abs_diff(bytes) <= total * margin / 100,
            "{examined} positions give {found} of {bytes} bytes, with a margin of {margin} % of {total}"
        );
    }
}

/// A disk whose estimates of sizes leave out the newest rows, as those of a real database do.
struct Lagging {
    all: MemoryDisk,
    flushed: MemoryDisk,
}

impl Reads for Lagging {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, DiskError> {
        self.all.get(table, key)
    }

    fn scan(&self, table: Table, range: Range<&[u8]>, limit: usize) -> Result<Vec<KeyValue>, DiskError> {
        self.all.scan(table, range, limit)
    }
}

impl Disk for Lagging {
    fn write(&self, batch: Arc<Batch>, done: OnPersisted) {
        self.all.write(batch, done);
    }

    fn range_bytes(&self, table: Table, range: Range<&[u8]>) -> Result<u64, DiskError> {
        self.flushed.range_bytes(table, range)
    }

    fn snapshot(&self) -> Result<Snapshot, DiskError> {
        self.all.snapshot()
    }
}

/// A few pieces are counted exactly, also new ones. All pieces never take less space than those of the tenants.
pub(in crate::node) fn check_new_pieces(rng: &mut Rng) {
    let disk = Lagging { all: MemoryDisk::default(), flushed: MemoryDisk::default() };
    let (flushed, mut expected) = (rng.below(7) as u8, BTreeMap::<String, u64>::new());
    for number in 0..6_u8 {
        let (tenant, bytes) = (pick(rng, &["acme", "default"]), 1 + rng.below(2_000));
        let piece = Piece { id: ObjectId::from_bytes([number; 32]), tenant: tenant.into() };
        let content = Change::put(disk_tables::PIECE, piece_key(&piece), vec![0_u8; bytes as usize]);
        let claim = Claim { piece, upload: UploadId::from_bytes([1; 16]) };
        let rows = [content, Change::put(disk_tables::PIECE, claim_key(&claim), [0_u8; 0])];
        disk.all.apply(&rows);
        if number < flushed {
            disk.flushed.apply(&rows);
        }
        *expected.entry(tenant.to_owned()).or_default() += bytes;
    }
    let clock = ManualClock::default();
    let mut measuring = pin!(pieces::measure(&disk, &clock, Instant::MAX));
    let usage = (0..100).find_map(|_| measuring.as_mut().now_or_never()).expect("a measurement ends");
    let possible = expected.values().sum::<u64>()..=table_bytes(&disk.all, disk_tables::PIECE);
    assert!(usage.tenants == expected && possible.contains(&usage.bytes), "{expected:?} give {usage:?}");
}

/// The twenty tenants with the most data have metrics, however their data is spread over kinds and types.
pub(in crate::node) fn check_largest_tenants(rng: &mut Rng) {
    let (mut owners, mut totals) = (Vec::new(), BTreeMap::<String, u64>::new());
    for number in 0..15 + rng.below(25) {
        for actor_type in 0..=rng.below(4) {
            let (tenant, bytes) = (format!("t{number}"), 1 + rng.below(1_000));
            let kind = pick(rng, &["history", "outboxes", "answers"]).to_owned();
            *totals.entry(tenant.clone()).or_default() += bytes;
            owners.push(OwnerUsage { tenant, actor_type: format!("type{actor_type}"), kind, bytes });
        }
    }
    let mut shown = BTreeMap::<String, u64>::new();
    for (tenant, _, bytes) in tenants::largest(owners) {
        *shown.entry(tenant).or_default() += bytes;
    }
    let least = shown.values().copied().min().unwrap_or(0);
    let is_right =
        totals.iter().all(|(tenant, total)| shown.get(tenant).map_or(*total <= least, |it| it == total));
    assert!(is_right && shown.len() == totals.len().min(20), "of {totals:?}, the metrics show {shown:?}");
}
