use std::pin::pin;

use futures::FutureExt;
use gritmesh_runtime::{ActorAddress, Instant, UnixTime};
use gritmesh_shard::keys;
use gritmesh_store::exchange::{Claim, Piece, UploadId};
use gritmesh_store::{ObjectId, ObjectKind};
use gritmesh_testkit::{ManualClock, MemoryDisk};

use super::*;
use crate::disk_tables;
use crate::objects::{claim_key, piece_key};

/// Stores an actor with some objects of the same size.
fn add(disk: &MemoryDisk, actor: &str, objects: u64, object_bytes: usize) {
    let address: ActorAddress = actor.parse().unwrap();
    disk.alter(|rows| {
        rows.insert((disk_tables::HEAD, ActorKey::of(&address).as_bytes().to_vec()), Vec::new());
        for number in 0..objects {
            let id = ObjectId::of(ObjectKind::Blob, &number.to_be_bytes());
            rows.insert((disk_tables::OBJECT, keys::object(address.token(), &id)), vec![0; object_bytes]);
        }
    });
}

#[test]
fn large_objects_count_for_their_tenants() {
    for (pieces, margin) in [(3_u64, 0), (2_000, 20)] {
        let (disk, mut expected) = (MemoryDisk::read_only(), BTreeMap::<String, u64>::new());
        for number in 0..pieces {
            let (tenant, size) = if number % 4 == 0 { ("acme", 3_000) } else { ("default", 1_000) };
            let id = ObjectId::of(ObjectKind::Blob, &number.to_be_bytes());
            let claim = Claim {
                piece: Piece { id, tenant: tenant.into() },
                upload: UploadId::new(UnixTime(1), number),
            };
            disk.alter(|rows| {
                rows.insert((disk_tables::PIECE, piece_key(&claim.piece)), vec![0; size]);
                rows.insert((disk_tables::PIECE, claim_key(&claim)), Vec::new());
            });
            *expected.entry(tenant.to_owned()).or_default() += size as u64;
        }
        let clock = ManualClock::default();
        let mut measured = pin!(pieces::measure(&disk, &clock, Instant::ZERO + TIME_MAX));
        let usage = loop {
            if let Some(usage) = measured.as_mut().now_or_never() {
                break usage;
            }
        };
        for (tenant, bytes) in expected {
            let difference = usage.tenants[&tenant].abs_diff(bytes);
            assert!(difference <= usage.bytes * margin / 100, "{tenant}: {bytes} of {usage:?}");
        }
    }
}

fn history_of(tenant: &str, actor_type: &str) -> Owner {
    ("history", tenant.to_owned(), actor_type.to_owned())
}

#[test]
fn one_huge_actor_and_many_small_ones_get_their_shares() {
    let disk = MemoryDisk::read_only();
    add(&disk, "acme:order/huge", 100, 4000);
    for number in 0..300 {
        add(&disk, &format!("cart/{number}"), 1, 1000);
        add(&disk, &format!("user/{number}"), 1, 100);
    }
    let total = table_bytes(&disk, disk_tables::OBJECT);
    let mut sample = Sample { tables: vec![(disk_tables::OBJECT, total)], ..Sample::default() };
    while sample.examine_next(&disk) {}
    assert_eq!((sample.examined, sample.margin_percent()), (POSITIONS, 5));
    let owners: BTreeMap<Owner, u64> = sample.into_owners().collect();
    // Each key of an object has 40 bytes.
    for (tenant, actor_type, bytes) in
        [("acme", "order", 100 * 4040), ("default", "cart", 300 * 1040), ("default", "user", 300 * 140)]
    {
        let estimated = owners.get(&history_of(tenant, actor_type)).copied().unwrap_or_default();
        assert!(estimated.abs_diff(bytes) <= total / 20, "{actor_type} has {bytes} of {total}: {owners:?}");
    }
}

#[test]
fn the_first_positions_are_evenly_spaced_among_all_tables() {
    let disk = MemoryDisk::read_only();
    add(&disk, "order/1", 100, 1000);
    let bytes = table_bytes(&disk, disk_tables::OBJECT);
    // The second table is empty now, so nobody owns the positions in it.
    let mut sample = Sample {
        tables: vec![(disk_tables::OBJECT, bytes), (disk_tables::OUTBOX, bytes)],
        ..Sample::default()
    };
    (0..POSITIONS / 4).for_each(|_| assert!(sample.examine_next(&disk)));
    assert_eq!(sample.margin_percent(), 10);
    let owners: Vec<(Owner, u64)> = sample.into_owners().collect();
    let [(owner, estimated)] = owners.as_slice() else { panic!("{owners:?}") };
    assert_eq!(*owner, history_of("default", "order"));
    assert!(estimated.abs_diff(bytes) <= bytes / 10, "{estimated} of {bytes}");
}

#[test]
fn rows_belong_to_the_actor_in_their_key() {
    let disk = MemoryDisk::read_only();
    add(&disk, "acme:order/1", 1, 10);
    let (order, user) = ("acme:order/1".parse().unwrap(), "user/1".parse().unwrap());
    let (order, user) = (ActorKey::of(&order), ActorKey::of(&user));
    let owner = |table, key| owner_of(&disk, table, key).map(|(kind, tenant, _)| (kind, tenant));
    let of_acme = |kind| Some((kind, "acme".to_owned()));
    assert_eq!(owner(disk_tables::OUTBOX, keys::outbox(&order, &user, 1)), of_acme("outboxes"));
    assert_eq!(owner(disk_tables::DEAD_LETTER, keys::dead_letter(&order, &user, 1)), of_acme("dead_letters"));
    assert_eq!(owner(disk_tables::REMINDER, keys::reminder(&order, "renew")), of_acme("reminders"));
    let id = ObjectId::of(ObjectKind::Blob, b"");
    assert_eq!(owner(disk_tables::OBJECT, keys::object(order.token(), &id)), of_acme("history"));
    assert_eq!(owner(disk_tables::OBJECT, keys::object(user.token(), &id)), None, "it has no head");
    assert_eq!(owner(disk_tables::OBJECT, b"short".to_vec()), None);
}

#[test]
fn small_tables_are_read() {
    let disk = MemoryDisk::read_only();
    add(&disk, "order/1", 2, 100);
    let mut owners = BTreeMap::new();
    assert_eq!(add_rows(&disk, disk_tables::OBJECT, &mut owners), 280);
    assert_eq!(owners, [(history_of("default", "order"), 280)].into());
    assert_eq!(by_kind(&disk)["outboxes"], 0);
}
