use gritmesh_runtime::Seed;
use proptest::prelude::*;

use super::*;

fn node(byte: u8) -> NodeId {
    NodeId([byte; 32])
}

fn shard(id: u32, start: u64, end: u64) -> Shard {
    Shard {
        id: ShardId(id),
        start: Token(start),
        end: Token(end),
        term: 0,
        epoch: Epoch(0),
        leader: None,
        replicas: vec![],
    }
}

fn version(term: u64, epoch: u64) -> Version {
    Version { term, epoch: Epoch(epoch) }
}

fn uneven() -> ShardTable {
    let mut table = ShardTable::from_shards(vec![
        shard(9, 1 << 63, u64::MAX),
        shard(4, 0, 6),
        shard(7, 7, (1 << 63) - 1),
    ])
    .unwrap();
    table.update(Descriptor {
        shard: ShardId(7),
        version: version(5, 3),
        leader: Some(node(2)),
        replicas: vec![node(1), node(2), node(3)],
    });
    table.update(Descriptor::led_by(ShardId(9), version(1, 0), node(1)));
    table
}

#[test]
fn initial_ranges_tile_the_tokens_evenly() {
    for count in [1, 2, 3, 64, 100, 1024, SHARDS_MAX as u32] {
        let table = ShardTable::initial(count).unwrap();
        let sizes: Vec<u64> = table.shards().iter().map(|shard| shard.end.0 - shard.start.0).collect();
        assert_eq!(sizes.len(), count as usize);
        assert!(sizes.iter().max().unwrap() - sizes.iter().min().unwrap() <= 1);
    }
    assert_eq!(ShardTable::initial(0), Err(TableError::NoShards));
    assert_eq!(ShardTable::initial(4097), Err(TableError::TooManyShards { shards: 4097 }));
}

#[test]
fn the_first_and_last_token_of_a_range_find_its_shard() {
    let table = uneven();
    for (token, id) in [(0, 4), (6, 4), (7, 7), ((1 << 63) - 1, 7), (1 << 63, 9), (u64::MAX, 9)] {
        assert_eq!(table.shard_of(Token(token)).id, ShardId(id));
        assert!(table.shards().iter().all(|shard| shard.contains(Token(token)) == (shard.id == ShardId(id))));
    }
    assert_eq!(table.shard(ShardId(7)).unwrap().start, Token(7));
    assert_eq!(table.shard(ShardId(0)), None);
}

#[test]
fn ranges_that_do_not_tile_are_refused() {
    let cases = [
        vec![],
        vec![shard(0, 1, u64::MAX)],
        vec![shard(0, 0, u64::MAX - 1)],
        vec![shard(0, 0, 5), shard(1, 7, u64::MAX)],
        vec![shard(0, 0, 5), shard(1, 5, u64::MAX)],
        vec![shard(0, 0, 5), shard(1, 6, 3), shard(2, 4, u64::MAX)],
        vec![shard(0, 0, u64::MAX), shard(1, 0, u64::MAX)],
    ];
    for shards in cases {
        let error = ShardTable::from_shards(shards.clone()).unwrap_err();
        assert!(matches!(error, TableError::NoShards | TableError::Ranges { .. }), "{shards:?}: {error}");
    }
    let twice = vec![shard(3, 0, 5), shard(3, 6, u64::MAX)];
    assert_eq!(ShardTable::from_shards(twice), Err(TableError::DuplicateShard { shard: ShardId(3) }));
}

#[test]
fn newer_is_by_term_then_epoch_then_leader() {
    let mut table = ShardTable::initial(2).unwrap();
    let led = |term, epoch, leader| Descriptor::led_by(ShardId(1), version(term, epoch), node(leader));
    let unled = |term, epoch| Descriptor { leader: None, ..led(term, epoch, 1) };
    assert_eq!(table.update(led(1, 1, 5)), UpdateResult::Newer);
    assert_eq!(table.update(led(1, 1, 5)), UpdateResult::Known);
    assert_eq!(table.update(led(1, 1, 4)), UpdateResult::Stale(led(1, 1, 5)));
    assert_eq!(table.update(unled(1, 1)), UpdateResult::Stale(led(1, 1, 5)));
    assert_eq!(table.update(led(1, 1, 6)), UpdateResult::Newer);
    assert_eq!(table.update(led(1, 0, 9)), UpdateResult::Stale(led(1, 1, 6)));
    assert_eq!(table.update(led(0, 9, 9)), UpdateResult::Stale(led(1, 1, 6)));
    assert_eq!(table.update(led(1, 2, 1)), UpdateResult::Newer);
    assert_eq!(table.update(unled(2, 0)), UpdateResult::Newer);
    assert_eq!(table.update(led(2, 0, 1)), UpdateResult::Newer);
    assert_eq!(table.shard(ShardId(1)).unwrap().version(), version(2, 0));
    assert_eq!(table.shard(ShardId(0)).unwrap().leader, None);
    assert_eq!(table.shard(ShardId(0)).unwrap().version(), Version::ZERO);
}

#[test]
fn a_full_descriptor_replaces_the_one_of_a_redirect() {
    let mut table = ShardTable::initial(1).unwrap();
    let heard = Descriptor::led_by(ShardId(0), version(2, 1), node(3));
    assert_eq!(table.update(heard.clone()), UpdateResult::Newer);
    let whole = Descriptor { replicas: vec![node(1), node(3)], ..heard };
    assert_eq!(table.update(whole.clone()), UpdateResult::Newer);
    let heard = Descriptor { replicas: vec![], ..whole };
    assert_eq!(table.update(heard), UpdateResult::Stale(whole));
}

#[test]
fn descriptors_that_do_not_fit_change_nothing() {
    let mut table = uneven();
    let before = table.clone();
    let led = |shard, version| Descriptor::led_by(ShardId(shard), version, node(1));
    let with = |replicas: &[u8]| Descriptor {
        replicas: replicas.iter().map(|byte| node(*byte)).collect(),
        ..led(7, version(9, 9))
    };
    for descriptor in [
        led(5, version(9, 9)),
        led(7, version(9, u64::MAX)),
        led(7, version(u64::MAX, 9)),
        with(&[1, 2, 3, 4, 5, 6, 7, 8]),
        with(&[2, 1]),
        with(&[1, 1]),
    ] {
        assert!(matches!(table.update(descriptor), UpdateResult::Refused(_)));
    }
    assert_eq!(table, before);
    assert_eq!(table.merge(&ShardTable::initial(3).unwrap()), Err(TableError::OtherRanges));
}

#[test]
fn bytes_are_pinned() {
    // These bytes are on disks, and nodes of different releases exchange them. New formats may be added, but
    // this one must not change.
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    assert_eq!(hex(&uneven().encode()), include_str!("golden/table-2.hex").trim());
    let descriptor = uneven().shard(ShardId(7)).unwrap().descriptor();
    assert_eq!(hex(&descriptor.encode()), include_str!("golden/descriptor-2.hex").trim());
    assert_eq!(uneven().hash(), PINNED_HASH);
}

const PINNED_HASH: u64 = 5_254_259_824_150_642_690;

#[test]
fn large_tables_fit_their_limits() {
    let fill = |count: u32, node_of: &dyn Fn(u32, u32) -> u32, replicas: u32| {
        let mut table = ShardTable::initial(count).unwrap();
        for id in 0..count {
            let key = |place| NodeId(*blake3::hash(&node_of(id, place).to_le_bytes()).as_bytes());
            let mut replicas: Vec<NodeId> = (0..replicas).map(key).collect();
            let leader = Some(key(replicas.len() as u32));
            replicas.sort_unstable();
            let version = version(1 << 40, 1 << 40);
            assert_eq!(
                table.update(Descriptor { shard: ShardId(id), version, leader, replicas }),
                UpdateResult::Newer
            );
        }
        table
    };
    let common = fill(1024, &|id, place| (id * 7 + place * 13) % 1000, 3);
    assert!(common.encode().len() < 72 * 1024, "{} bytes", common.encode().len());
    let worst = fill(SHARDS_MAX as u32, &|id, place| id * 8 + place, REPLICAS_MAX as u32);
    assert!(worst.encode().len() <= TABLE_BYTES_MAX, "{} bytes", worst.encode().len());
    assert_eq!(ShardTable::decode(&worst.encode()).unwrap(), worst);
    let descriptor = worst.shard(ShardId(0)).unwrap().descriptor();
    assert!(descriptor.encode().len() <= DESCRIPTOR_BYTES_MAX);
}

#[test]
fn invalid_bytes_give_the_right_error() {
    let bytes = uneven().encode();
    assert_eq!(
        ShardTable::decode(&vec![2; TABLE_BYTES_MAX + 1]),
        Err(TableError::TooLarge { bytes: TABLE_BYTES_MAX + 1, limit: TABLE_BYTES_MAX })
    );
    assert_eq!(ShardTable::decode(&[1, 0]), Err(TableError::Format { format: 1 }));
    assert!(matches!(ShardTable::decode(&[]), Err(TableError::Malformed { .. })));
    assert!(matches!(ShardTable::decode(&bytes[..bytes.len() - 1]), Err(TableError::Malformed { .. })));
    let led = |version| Descriptor::led_by(ShardId(1), version, node(1)).encode();
    let epoch = Descriptor::decode(&led(version(1, u64::MAX)));
    assert!(matches!(epoch, Err(TableError::EpochTooHigh { .. })));
    let term = Descriptor::decode(&led(version(TERM_MAX + 1, 1)));
    assert_eq!(term, Err(TableError::TermTooHigh { shard: ShardId(1), term: TERM_MAX + 1 }));
    let unsorted = Descriptor { replicas: vec![node(2), node(1)], ..uneven().shards()[0].descriptor() };
    let unsorted = Descriptor::decode(&unsorted.encode());
    assert!(matches!(unsorted, Err(TableError::UnsortedReplicas { .. })));
}

fn descriptors() -> impl Strategy<Value = Vec<Descriptor>> {
    let leader = prop::option::of(0u8..4);
    let one = (0u32..8, 0u64..3, 0u64..3, leader, prop::collection::btree_set(0u8..4, 0..4));
    let one = one.prop_map(|(shard, term, epoch, leader, replicas)| Descriptor {
        shard: ShardId(shard),
        version: version(term, epoch),
        leader: leader.map(node),
        replicas: replicas.into_iter().map(node).collect(),
    });
    prop::collection::vec(one, 0..40)
}

fn table_after<'a>(descriptors: impl IntoIterator<Item = &'a Descriptor>) -> ShardTable {
    let mut table = ShardTable::initial(8).unwrap();
    for descriptor in descriptors {
        table.update(descriptor.clone());
    }
    table
}

proptest! {
    #[test]
    fn copies_converge_in_any_order_of_updates(descriptors in descriptors(), shuffle in any::<u64>()) {
        let table = table_after(&descriptors);
        let mut shuffled = descriptors.clone();
        Seed::from_number(shuffle).rng().shuffle(&mut shuffled);
        prop_assert_eq!(&table, &table_after(shuffled.iter().chain(&descriptors)));

        let (first, second) = descriptors.split_at(descriptors.len() / 2);
        let (mut a, mut b) = (table_after(first), table_after(second));
        let before = b.clone();
        let behind = a.merge(&b).unwrap().other_is_behind;
        prop_assert_eq!(behind, !b.merge(&a).unwrap().updated.is_empty());
        prop_assert_eq!(behind, before != b);
        prop_assert_eq!(&a, &b);
        prop_assert_eq!(&a, &table);
        prop_assert_eq!(a.hash(), b.hash());
    }

    #[test]
    fn bytes_round_trip_and_damage_never_panics(
        descriptors in descriptors(),
        at in any::<prop::sample::Index>(),
        flip in 1u8..=255,
        cut in any::<prop::sample::Index>(),
    ) {
        let table = table_after(&descriptors);
        let mut bytes = table.encode();
        prop_assert_eq!(&ShardTable::decode(&bytes).unwrap(), &table);
        let _ = ShardTable::decode(&bytes[..cut.index(bytes.len())]);
        let place = at.index(bytes.len());
        bytes[place] ^= flip;
        if let Ok(other) = ShardTable::decode(&bytes) {
            prop_assert_eq!(ShardTable::decode(&other.encode()).unwrap(), other);
        }
        for descriptor in &descriptors {
            let mut bytes = descriptor.encode();
            prop_assert_eq!(&Descriptor::decode(&bytes).unwrap(), descriptor);
            let place = at.index(bytes.len());
            bytes[place] ^= flip;
            let _ = Descriptor::decode(&bytes);
        }
    }

    #[test]
    fn random_bytes_never_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..400)) {
        let _ = ShardTable::decode(&bytes);
        let _ = Descriptor::decode(&bytes);
        if let Some(first) = bytes.first_mut() {
            *first = 2;
        }
        let _ = ShardTable::decode(&bytes);
        let _ = Descriptor::decode(&bytes);
    }

    #[test]
    fn every_token_is_in_the_shard_it_finds(
        cuts in prop::collection::btree_set(1u64.., 0..20),
        token in any::<u64>(),
    ) {
        let starts: Vec<u64> = std::iter::once(0).chain(cuts).collect();
        let ends = starts[1..].iter().map(|next| next - 1).chain([u64::MAX]);
        let shards = starts.iter().zip(ends).zip(0..).map(|((start, end), id)| shard(id, *start, end));
        let table = ShardTable::from_shards(shards.collect()).unwrap();
        for token in starts.iter().copied().chain([token, u64::MAX]) {
            prop_assert!(table.shard_of(Token(token)).contains(Token(token)));
        }
    }
}
