//! Checks a sample of a disk that ends early, as on a large or slow disk.

use gritmesh_runtime::{ActorAddress, Change, Rng};
use gritmesh_shard::ActorKey;
use gritmesh_testkit::{MemoryDisk, pick};

use super::{Sample, kind_of, table_bytes};
use crate::disk_tables;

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
