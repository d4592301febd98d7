//! A simulated world for three small parts of a node: latches, leases, and the records about the node itself.

use futures::FutureExt;
use gritmesh_runtime::{Change, ClusterId, Epoch, Incarnation, Instant, NodeId, Rng, Seed, ShardId};
use gritmesh_sharding::{SHARDS_MAX, ShardTable};
use gritmesh_testkit::{Checked, MemoryDisk, pick, require};

use crate::latch::Latch;
use crate::leases::Leases;
use crate::records;

/// Runs the world of one seed.
///
/// # Errors
/// If a part differs from its model.
pub fn play(seed: u64) -> Result<(), String> {
    let rng = &mut Seed::from_number(seed).rng();
    check_latch(rng)?;
    check_leases(rng)?;
    check_records(rng)
}

/// All waiters get the first value, whenever they begin to wait. Without a value, they wait forever.
fn check_latch(rng: &mut Rng) -> Checked {
    let (latch, mut first, mut waiters) = (Latch::<u64>::new(), None, Vec::new());
    for value in 0..8 {
        if rng.chance(0.2) {
            latch.set(value);
            first = first.or(Some(value));
        }
        require(latch.is_set() == first.is_some(), || format!("a latch with {first:?} is wrong about it"))?;
        waiters.push(latch.wait().boxed());
        for waiter in &mut waiters {
            let got = waiter.now_or_never();
            require(got == first, || format!("a waiter gets {got:?} from a latch with {first:?}"))?;
        }
        waiters.retain(|_| first.is_none());
    }
    let last = latch.wait();
    drop(latch);
    require(last.now_or_never() == first, || format!("a dropped latch with {first:?} gives another value"))
}

/// Each shard has the lease and the epoch that were set last. A lease does not include its last moment.
fn check_leases(rng: &mut Rng) -> Checked {
    let (leases, mut model) = (Leases::new(), [(0, 0); 3]);
    let shards = [0, 1, SHARDS_MAX as u32 - 1].map(ShardId);
    for _ in 0..10 {
        let (at, until, epoch) = (pick(rng, &[0_usize, 1, 2]), rng.below(4), rng.below(9));
        leases.set(shards[at], Instant::from_nanos(until), Epoch(epoch));
        model[at] = (until, epoch);
        for (shard, (until, epoch)) in shards.into_iter().zip(model) {
            let now = rng.below(4);
            let found = (leases.holds(shard, Instant::from_nanos(now)), leases.epoch(shard).0);
            require(found == (now < until, epoch), || {
                format!("a lease until {until} in epoch {epoch} gives {found:?} at {now}")
            })?;
        }
    }
    Ok(())
}

/// A node reads the records that it has written. It does not take a damaged record for a missing one.
fn check_records(rng: &mut Rng) -> Checked {
    let cluster = rng.chance(0.7).then_some(ClusterId([3; 16]));
    let owner = rng.chance(0.7).then_some(NodeId([4; 32]));
    let table = ShardTable::initial(2).ok().filter(|_| rng.chance(0.7));
    let (last, founding) = (rng.next_u64() >> (1 + rng.below(63)), rng.chance(0.5));
    let mut changes: Vec<Change> = vec![records::founding(true), records::founding(founding)];
    changes.push(records::incarnation(Incarnation(last)));
    changes.extend(cluster.map(records::cluster));
    changes.extend(owner.map(records::owner));
    changes.extend(table.as_ref().map(records::table));
    let disk = MemoryDisk::default();
    disk.apply(&changes);
    let read = records::stored_records(&disk).map_err(|error| error.to_string())?;
    let found = (read.cluster, read.owner, &read.table, read.founding, read.incarnation.0);
    require(found == (cluster, owner, &table, founding, last + 1), || format!("{changes:?} give {read:?}"))?;
    for row in disk.rows().into_keys() {
        let (damaged, way) = (disk.copy(), rng.below(3));
        match way {
            0 => damaged.damage(|table, key| table == row.0 && key == row.1.as_slice()),
            1 => damaged.alter(|rows| rows.entry(row.clone()).or_default().push(0)),
            _ => damaged.alter(|rows| rows.entry(row.clone()).or_default().clear()),
        }
        require(records::stored_records(&damaged).is_err(), || {
            format!("damage {way} of the record `{}` is not noticed", String::from_utf8_lossy(&row.1))
        })?;
    }
    Ok(())
}
