//! After a transfer, the replica has the same rows as its source.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use gritmesh_runtime::{Change, Table, Token};
use gritmesh_store::{Object, ObjectId, ObjectKind};
use gritmesh_testkit::MemoryDisk;
use proptest::prelude::*;

use super::chunk::Item;
use super::*;
use crate::disk_tables;
use crate::scenario::{ALL, Replica, Shard};
use crate::{ActorKey, CutLimits, DiskObjects, ShardStateError};

const LIMITS: TransferLimits = TransferLimits::PRODUCTION;
/// A replica of these tests writes its rows when they have this size: a few rows, often of two tables.
const ROW_BYTES_HELD: usize = 300;

fn chunk_of(
    from: &MemoryDisk,
    request: &TransferRequest,
    cursor: &Cursor,
    chunk_bytes: usize,
) -> Result<Chunk, ShardStateError> {
    next_chunk(from, request, cursor, false, &TransferLimits { chunk_bytes, ..LIMITS })
}

/// Brings one set of tables to the state of another. Returns the keys of the objects that were written.
fn transfer(from: &MemoryDisk, to: &MemoryDisk, chunk_bytes: usize) -> Result<Vec<Vec<u8>>, ShardStateError> {
    let mut assembly = SnapshotAssembly::new(ALL, LIMITS);
    let mut written = Vec::new();
    while let Some(request) = assembly.request(to)? {
        let request = TransferRequest::decode(request.encode().into())?;
        let chunk = chunk_of(from, &request, &request.cursor, chunk_bytes)?;
        let chunk = Chunk::decode(chunk.encode().into())?;
        let changes = assembly.take(chunk, to)?;
        to.apply(&changes);
        if assembly.row_bytes() >= ROW_BYTES_HELD {
            to.apply(&assembly.take_rows());
            assert_eq!(assembly.row_bytes(), 0);
        }
        written.extend(changes.into_iter().map(|change| match change {
            Change::Put { table: disk_tables::OBJECT, key, .. } => key,
            other => panic!("{other:?} is no object"),
        }));
    }
    to.apply(&assembly.finish());
    Ok(written)
}

/// Brings one set of tables to the state of another. The source answers each request with as many chunks as
/// the request covers, up to a limit.
fn stream(
    (from, to): (&MemoryDisk, &MemoryDisk),
    mut assembly: SnapshotAssembly,
    chunk_bytes: usize,
    mut limit: usize,
) -> Result<(SnapshotAssembly, usize), ShardStateError> {
    let mut packs = 0;
    while let Some(request) = assembly.request(to)? {
        let mut cursor = Some(request.cursor.clone());
        while let Some(here) = cursor.take_if(|cursor| request.covers(cursor)) {
            if limit == 0 {
                return Ok((assembly, packs));
            }
            limit -= 1;
            let chunk = chunk_of(from, &request, &here, chunk_bytes)?;
            packs += chunk.items.iter().filter(|item| matches!(item, Item::Pack(_))).count();
            cursor = chunk.next.clone();
            let changes = assembly.take(chunk, to)?;
            to.apply(&changes);
        }
        assert!(assembly.is_complete() || assembly.needs_request());
    }
    Ok((assembly, packs))
}

/// The rows that must be equal on all replicas. If several packs contain an object, its location row may name any of
/// them. So a location row is emptied if it names a pack with its object, and stays as it is otherwise.
fn comparable_rows(tables: &MemoryDisk) -> BTreeMap<(Table, Vec<u8>), Vec<u8>> {
    let leads_to_object = |key: &[u8], row: &[u8]| {
        let (token, id) = key.split_first_chunk()?;
        let [id, step] = [id, row].map(|id| id.try_into().ok().map(ObjectId::from_bytes));
        let pack = DiskObjects::new(tables, Token(u64::from_be_bytes(*token))).pack(&step?).ok()?;
        Some(pack.find(&id?).is_some())
    };
    let mut rows = tables.rows();
    for ((table, key), row) in &mut rows {
        if *table == disk_tables::OBJECT && leads_to_object(key, row) == Some(true) {
            row.clear();
        }
    }
    rows
}

fn history(steps: &[(u8, u16)], old: usize) -> (MemoryDisk, Arc<MemoryDisk>) {
    let mut shard = Shard::new();
    steps[..old].iter().for_each(|(of, seed)| shard.varied_step(*of, *seed));
    let before = shard.replica.tables.copy();
    steps[old..].iter().for_each(|(of, seed)| shard.varied_step(*of, *seed));
    (before, shard.replica.tables)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_transfer_sends_only_missing_packs(
        steps in prop::collection::vec(any::<(u8, u16)>(), 1..60),
        old in any::<prop::sample::Index>(),
        chunk_bytes in prop_oneof![Just(1), 500..3_000_usize, Just(LIMITS.chunk_bytes)],
    ) {
        let (before, after) = history(&steps, old.index(steps.len() + 1));
        let had: BTreeSet<Vec<u8>> = before.rows().into_keys().map(|(_, key)| key).collect();
        let written = transfer(&after, &before, chunk_bytes).unwrap();
        prop_assert_eq!(comparable_rows(&before), comparable_rows(&after));
        // Location rows of objects that were sent again are rewritten; packs are not.
        let packs = written.iter().filter(|key| {
            let row = &after.rows()[&(disk_tables::OBJECT, (*key).clone())];
            row.len() != crate::keys::ID_BYTES
        });
        for key in packs {
            prop_assert!(!had.contains(key), "a pack that the replica had was sent");
        }
        prop_assert!(transfer(&after, &before, chunk_bytes).unwrap().is_empty(), "a second transfer sends no packs");
    }

    #[test]
    fn a_restarted_transfer_reuses_received_packs(
        steps in prop::collection::vec(any::<(u8, u16)>(), 1..60),
        cuts in prop::collection::vec(any::<prop::sample::Index>(), 2),
        taken in 0..40_usize,
        chunk_bytes in prop_oneof![Just(1), 500..3_000_usize],
    ) {
        let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut.index(steps.len() + 1)).collect();
        cuts.sort_unstable();
        let (before, middle) = history(&steps[..cuts[1]], cuts[0]);
        let (_, after) = history(&steps, 0);
        let whole = stream((&middle, &before.copy()), SnapshotAssembly::new(ALL, LIMITS), chunk_bytes, usize::MAX).unwrap().1;
        let (assembly, first) = stream((&middle, &before), SnapshotAssembly::new(ALL, LIMITS), chunk_bytes, taken).unwrap();
        let is_complete = assembly.is_complete();
        let scratch = before.copy();
        let all = stream((&after, &scratch), SnapshotAssembly::new(ALL, LIMITS), chunk_bytes, usize::MAX).unwrap().1;
        let (assembly, rest) = stream((&after, &before), assembly.restart(), chunk_bytes, usize::MAX).unwrap();
        before.apply(&assembly.finish());
        prop_assert_eq!(comparable_rows(&before), comparable_rows(&after));
        prop_assert!(rest <= all, "{} packs were sent, but only {} without the first {}", rest, all, first);
        if is_complete {
            prop_assert!(rest <= all - whole, "received packs were sent again: {} of {}", rest, all);
        }
    }

    #[test]
    fn the_log_completes_the_rows_of_an_interrupted_transfer(
        steps in prop::collection::vec(any::<(u8, u16)>(), 1..60),
        cuts in prop::collection::vec(any::<prop::sample::Index>(), 3),
    ) {
        let (old, mut shard) = (cuts[0].index(steps.len()), Shard::new());
        let offered = old + cuts[1].index(steps.len() - old + 1);
        steps[..old].iter().for_each(|(of, seed)| shard.varied_step(*of, *seed));
        let (behind, applied) = (shard.replica.tables.copy(), shard.replica.log.len());
        steps[old..offered].iter().for_each(|(of, seed)| shard.varied_step(*of, *seed));
        let snapshot = shard.replica.tables.copy();
        steps[offered..].iter().for_each(|(of, seed)| shard.varied_step(*of, *seed));

        let (mut assembly, mut batches) = (SnapshotAssembly::new(ALL, LIMITS), Vec::new());
        while let Some(request) = assembly.request(&behind).unwrap() {
            let chunk = chunk_of(&snapshot, &request, &request.cursor, 1).unwrap();
            behind.apply(&assembly.take(chunk, &behind).unwrap());
            batches.push(assembly.take_rows());
        }
        batches.retain(|batch| !batch.is_empty());
        batches[..cuts[2].index(batches.len() + 1)].iter().for_each(|batch| behind.apply(batch));

        let mut replica = Replica::on(behind.into(), applied as u64);
        shard.replica.log[applied..].iter().for_each(|commands| drop(replica.commit(commands)));
        prop_assert_eq!(comparable_rows(&replica.tables), comparable_rows(&shard.replica.tables));
    }

    #[test]
    fn a_transfer_across_a_cut_leaves_the_rows_of_the_leader(
        steps in prop::collection::vec((0..3_u8, prop_oneof![0..40_u16, any::<u16>()]), 1..60),
        old in any::<prop::sample::Index>(),
        (old_kept, kept) in (1..20_u64, 1..20_u64),
        (old_commands, commands) in (1..5_usize, 1..5_usize),
        scanned_steps in prop_oneof![Just(2), Just(LIMITS.scanned_steps)],
        chunk_bytes in prop_oneof![Just(1), 500..3_000_usize, Just(LIMITS.chunk_bytes)],
    ) {
        // With few commands, some objects that no step needs are still on the disks.
        let cut = CutLimits { unneeded: 1, ..CutLimits::PRODUCTION };
        let (old, mut shard) = (old.index(steps.len() + 1), Shard::new());
        steps[..old].iter().for_each(|(of, seed)| shard.varied_step(*of, *seed));
        shard.cut_partly(old_kept, &cut, old_commands);
        let before = shard.replica.tables.copy();
        steps[old..].iter().for_each(|(of, seed)| shard.varied_step(*of, *seed));
        shard.cut_partly(kept, &cut, commands);
        let after = &*shard.replica.tables;
        let limits = TransferLimits { scanned_steps, chunk_bytes, ..LIMITS };
        let mut assembly = SnapshotAssembly::new(ALL, limits);
        while let Some(request) = assembly.request(&before).unwrap() {
            let request = TransferRequest::decode(request.encode().into()).unwrap();
            let chunk = next_chunk(after, &request, &request.cursor, false, &limits).unwrap();
            let chunk = Chunk::decode(chunk.encode().into()).unwrap();
            before.apply(&assembly.take(chunk, &before).unwrap());
        }
        before.apply(&assembly.finish());
        prop_assert_eq!(comparable_rows(&before), comparable_rows(after));
        for (_, address, _) in crate::stored_actors(&before, ALL, None, 100).unwrap() {
            prop_assert!(crate::verify_actor(&before, &address, u64::MAX).unwrap().is_whole);
        }
    }

    #[test]
    fn changed_bytes_are_refused_or_harmless(
        at in any::<prop::sample::Index>(), flip in 1..=255_u8, cut in any::<bool>(), known in any::<bool>(),
    ) {
        let steps: Vec<(u8, u16)> = (0..12).map(|number| (number % 3, u16::from(number) * 7)).collect();
        let (before, after) = history(&steps, if known { 6 } else { 0 });
        let mut assembly = SnapshotAssembly::new(ALL, LIMITS);
        let request = assembly.request(&before).unwrap().unwrap();
        let mut asked = request.encode();
        let place = at.index(asked.len());
        asked[place] ^= flip;
        if let Ok(asked) = TransferRequest::decode(asked.into()) {
            let _ = chunk_of(&after, &asked, &asked.cursor, 4_000);
        }
        let mut bytes = chunk_of(&after, &request, &request.cursor, 4_000).unwrap().encode();
        let place = at.index(bytes.len());
        if cut { bytes.truncate(place) } else { bytes[place] ^= flip }
        let taken = Chunk::decode(bytes.into()).and_then(|chunk| assembly.take(chunk, &before));
        if let Ok(changes) = taken {
            before.apply(&changes);
            // A location row may name another pack than the leader's, but its object matches its id.
            for (_, key) in before.rows().into_keys().filter(|(table, _)| *table == disk_tables::OBJECT) {
                let token = Token(u64::from_be_bytes(*key.first_chunk().unwrap()));
                // The keys of the index are longer.
                let Ok(id) = key[8..].try_into().map(ObjectId::from_bytes) else { continue };
                prop_assert!(crate::intact_pack(&before, token, &id).is_ok(), "an object does not match its id");
            }
        }
    }
}

#[test]
fn an_object_of_two_packs_survives_a_cut_whichever_pack_its_location_row_names() {
    let (mut leader, mut follower) = (Shard::new(), Shard::new());
    for state in [1, 2, 3, 1, 4] {
        leader.step("account/alice", &[state; 2_000]);
    }
    // A history above this limit arrives newest step first, so the oldest pack writes the location row last.
    let limits = TransferLimits { scanned_steps: 2, ..LIMITS };
    let (from, to) = (leader.replica.tables.clone(), follower.replica.tables.clone());
    let mut assembly = SnapshotAssembly::new(ALL, limits);
    while let Some(request) = assembly.request(&*to).unwrap() {
        let chunk = next_chunk(&*from, &request, &request.cursor, false, &limits).unwrap();
        to.apply(&assembly.take(chunk, &*to).unwrap());
    }
    to.apply(&assembly.finish());
    assert_ne!(to.rows(), from.rows());
    assert_eq!(comparable_rows(&to), comparable_rows(&from));

    let actor = ActorKey::of(&"account/alice".parse().unwrap());
    let planned = crate::scenario::plan_cut(&*from, &actor, 3, &CutLimits::PRODUCTION).unwrap();
    let cut = [crate::Command::CutHistory(Box::new(planned.command))];
    leader.replica.commit(&cut);
    follower.replica.commit(&cut);
    assert_eq!(to.rows(), from.rows(), "the cut leads both rows to the kept pack");
}

#[test]
fn a_window_that_is_too_small_for_all_heads_moves_forward() {
    let mut shard = Shard::new();
    for number in 0..WINDOW_HEADS_MAX + 300 {
        shard.step(&format!("account/{number}"), b"old");
    }
    let before = shard.replica.tables.copy();
    shard.step("account/7", b"new");
    shard.step("account/another", b"new");
    let written = transfer(&shard.replica.tables, &before, LIMITS.chunk_bytes).unwrap();
    assert_eq!(before.rows(), shard.replica.tables.rows());
    assert_eq!(written.len(), 4, "only the two missing packs, each with its row in the index");
}

#[test]
fn the_leader_waits_for_a_new_request_at_the_end_of_a_window() {
    let steps: Vec<(u8, u16)> = (0..10).map(|number| (number % 5, u16::from(number))).collect();
    let (before, after) = history(&steps, 5);
    let assembly = SnapshotAssembly::new(ALL, TransferLimits { window_heads: 2, ..LIMITS });
    let (assembly, packs) = stream((&after, &before), assembly, LIMITS.chunk_bytes, usize::MAX).unwrap();
    before.apply(&assembly.finish());
    assert_eq!((before.rows(), packs), (after.rows(), 5));
}

#[test]
fn a_message_from_outside_with_the_longest_names_and_arguments_is_transferred() {
    let name = "a".repeat(gritmesh_runtime::NAME_BYTES_MAX);
    let actor = ActorKey::of(&format!("{name}:{name}/{name}").parse().unwrap());
    let principal = "p".repeat(256).parse().unwrap();
    let key = crate::key_with_principal(Some(&principal), "k".repeat(gritmesh_actor::KEY_BYTES_MAX));
    let (method, arguments) = ("pay".into(), vec![0; crate::COMMANDS_BYTES_MAX - 8 * 1024].into());
    let message = crate::OutsideMessage { arrived_ns: 1, key, delay_ms: 0, method, arguments };
    let (mut leader, replica) = (Shard::new().replica, MemoryDisk::default());
    leader.commit(&[message.keep(actor)]);
    transfer(&leader.tables, &replica, LIMITS.chunk_bytes).unwrap();
    assert_eq!(replica.rows_of(disk_tables::REMINDER), 1);
}

#[test]
fn heads_that_the_leader_lacks_are_deleted() {
    let mut stray = Shard::new();
    stray.step("account/stray", b"x");
    let mut shard = Shard::new();
    shard.step("account/alice", b"x");
    transfer(&shard.replica.tables, &stray.replica.tables, LIMITS.chunk_bytes).unwrap();
    let heads = |tables: &MemoryDisk| tables.rows_of(disk_tables::HEAD);
    assert_eq!((heads(&stray.replica.tables), heads(&shard.replica.tables)), (1, 1));
}

#[test]
fn inconsistent_chunks_are_rejected() {
    let steps: Vec<(u8, u16)> = (0..12).map(|number| (number % 3, u16::from(number) * 7)).collect();
    let (before, after) = history(&steps, 3);
    let first = SnapshotAssembly::new(ALL, LIMITS).request(&before).unwrap().unwrap();
    let chunk = chunk_of(&after, &first, &first.cursor, LIMITS.chunk_bytes).unwrap();
    let refused = |items: Vec<Item>, next: Option<Cursor>| {
        SnapshotAssembly::new(ALL, LIMITS).take(Chunk { items, next }, &before).unwrap_err().to_string()
    };
    assert!(SnapshotAssembly::new(ALL, LIMITS).take(chunk.clone(), &before).is_ok());
    let without = |drop: &dyn Fn(usize, &Item) -> bool| {
        let items = chunk.items.iter().enumerate().filter(|(at, item)| !drop(*at, item));
        items.map(|(_, item)| item.clone()).collect::<Vec<_>>()
    };
    // The replica rejects a missing step, missing packs, duplicate heads, duplicate rows, and a cursor that moves
    // back.
    let pack = chunk.items.iter().position(|item| matches!(item, Item::Pack(_))).unwrap();
    assert!(refused(without(&|at, _| at == pack), None).contains("history is broken"));
    assert!(refused(without(&|_, item| matches!(item, Item::Pack(_))), None).contains("missing"));
    assert!(refused([chunk.items.clone(), chunk.items.clone()].concat(), None).contains("order"));
    assert!(refused(chunk.items.clone(), Some(Cursor::first(ALL))).contains("next position"));
    let narrow = (Token(0), Token(1));
    assert!(
        SnapshotAssembly::new(narrow, LIMITS).take(chunk.clone(), &before).is_err(),
        "rows outside of the range"
    );
    let stray = Item::Pack(Bytes::from_static(b"\x01"));
    assert!(refused(vec![stray], None).contains("not requested"));
    assert!(Chunk::decode(vec![1; CHUNK_BYTES_LIMIT + 1].into()).is_err());
}

#[test]
fn both_sides_agree_on_the_order_of_packs_for_histories_of_any_length() {
    let limits = TransferLimits { scanned_steps: 3, chunk_bytes: 1, ..LIMITS };
    let mut shard = Shard::new();
    for state in 1..=4 {
        shard.step("account/alice", &[state]);
        let (leader, replica) = (&*shard.replica.tables, MemoryDisk::default());
        let mut assembly = SnapshotAssembly::new(ALL, limits);
        while let Some(request) = assembly.request(&replica).unwrap() {
            let chunk = next_chunk(leader, &request, &request.cursor, false, &limits).unwrap();
            replica.apply(&assembly.take(chunk, &replica).unwrap());
        }
        replica.apply(&assembly.finish());
        assert_eq!(replica.rows(), leader.rows());
    }
}

#[test]
fn loose_objects_may_follow_only_for_a_cut_history_that_the_replica_lacks() {
    let mut shard = Shard::new();
    (1..=3).for_each(|state| shard.step("account/alice", &[state]));
    let actor = ActorKey::of(&"account/alice".parse().unwrap());
    let object = Object::new(ObjectKind::Blob, b"long".as_slice().into());
    let (id, row) = (object.id(), crate::loose_object::encode(actor.token(), &object));
    // Returns whether the replica accepts a cursor that points at a loose object, and whether it accepts the object.
    let accepts = |leader: &MemoryDisk, replica: &MemoryDisk| {
        let head = crate::state::read_head(&actor, leader).unwrap().unwrap();
        let first = Item::Head { actor: actor.clone(), row: head.encode().into(), is_new: false };
        let next = Some(Cursor::Packs { actor: actor.clone(), head: head.id, next: NextPack::Loose(id) });
        let take = |items, next| SnapshotAssembly::new(ALL, LIMITS).take(Chunk { items, next }, replica);
        let loose = take(vec![first.clone(), Item::Loose { id, occurrences: 1, row: row.clone() }], None);
        (
            take(vec![first], next).is_ok(),
            !loose.is_err_and(|error| error.to_string().contains("not requested")),
        )
    };
    let empty = MemoryDisk::default();
    assert_eq!(accepts(&shard.replica.tables, &empty), (false, false), "the history is not cut");
    shard.cut(1, &CutLimits::PRODUCTION);
    let leader = &*shard.replica.tables;
    assert_eq!(accepts(leader, &empty), (true, true));
    assert_eq!(accepts(leader, leader), (false, false), "the replica has the history");
}

#[test]
fn a_replica_learns_the_format_level_and_refuses_one_that_it_does_not_support() {
    let (before, after) = history(&[(1, 1), (1, 2)], 0);
    let request = SnapshotAssembly::new(ALL, LIMITS).request(&before).unwrap().unwrap();
    let chunk = |level| {
        let chunk = chunk_of(&after, &request, &request.cursor, LIMITS.chunk_bytes).unwrap();
        Chunk::decode(chunk.with_level(level).encode().into()).unwrap()
    };
    let without_level = chunk_of(&after, &request, &request.cursor, LIMITS.chunk_bytes).unwrap();
    assert_eq!(chunk(1), without_level, "earlier releases can read the first level");
    let mut assembly = SnapshotAssembly::new(ALL, LIMITS).supporting(2);
    assembly.take(chunk(2), &before).unwrap();
    assert_eq!(assembly.level(), 2);
    let refused = SnapshotAssembly::new(ALL, LIMITS).supporting(2).take(chunk(3), &before).unwrap_err();
    assert!(refused.needs_newer_release(), "{refused}");
}

/// After a replica has rejected a chunk, the leader verifies its packs and detects any flipped bit, so that
/// the pack can be repaired.
#[test]
fn a_verifying_leader_finds_every_damaged_pack() {
    let (empty, after) = history(&[(1, 1), (1, 2)], 0);
    let request = SnapshotAssembly::new(ALL, LIMITS).request(&empty).unwrap().unwrap();
    let is_pack = |(table, key): &(Table, Vec<u8>), row: &[u8]| {
        *table == disk_tables::OBJECT && key.len() == 8 + 32 && row.len() > 32
    };
    let packs = after.rows().into_iter().filter(|(key, row)| is_pack(key, row));
    for ((_, key), pack) in packs {
        for at in 0..pack.len() {
            let mut damaged = pack.clone();
            damaged[at] ^= 1;
            let tables = after.copy();
            tables.apply(&[Change::put(disk_tables::OBJECT, key.clone(), damaged)]);
            let chunk = next_chunk(&tables, &request, &request.cursor, true, &LIMITS);
            assert!(chunk.is_err_and(|error| error.is_damage()), "byte {at} of {}", pack.len());
        }
    }
}

#[test]
fn a_verifying_leader_names_every_missing_pack() {
    let (empty, after) = history(&[(1, 1), (1, 2), (1, 3)], 0);
    let request = SnapshotAssembly::new(ALL, LIMITS).request(&empty).unwrap().unwrap();
    let mut packs = after.rows();
    packs.retain(|(table, key), row| *table == disk_tables::OBJECT && key.len() == 8 + 32 && row.len() > 32);
    assert_eq!(packs.len(), 3);
    for (table, key) in packs.into_keys() {
        let tables = after.copy();
        tables.apply(&[Change::delete(table, key.clone())]);
        assert!(
            transfer(&tables, &empty.copy(), LIMITS.chunk_bytes).is_err(),
            "the replica refuses the history"
        );
        let error = next_chunk(&tables, &request, &request.cursor, true, &LIMITS).unwrap_err();
        assert_eq!(error.damage().map(|damage| crate::keys::object(damage.token, &damage.id)), Some(key));
    }
}

#[test]
fn the_side_with_an_undecodable_row_finds_its_own_damage() {
    let (empty, after) = history(&[(1, 1)], 0);
    let request = SnapshotAssembly::new(ALL, LIMITS).request(&empty).unwrap().unwrap();
    let (_, actor) = after.rows().into_keys().find(|(table, _)| *table == disk_tables::HEAD).unwrap();
    for table in chunk::ROW_TABLES {
        let leader = after.copy();
        leader.apply(&[Change::put(table, actor.clone(), [])]);
        let chunk = next_chunk(&leader, &request, &request.cursor, true, &LIMITS);
        assert!(chunk.is_err_and(|error| error.is_damage()), "{table:?}");
    }
    let is_own = |error| matches!(error, ShardStateError::Disk(error) if error.is_damage());
    let mut assembly = SnapshotAssembly::new(ALL, LIMITS);
    let chunk =
        chunk_of(&after, &assembly.request(&empty).unwrap().unwrap(), &request.cursor, LIMITS.chunk_bytes);
    empty.apply(&[Change::put(disk_tables::HEAD, actor, [])]);
    assert!(assembly.take(chunk.unwrap(), &empty).is_err_and(is_own));
    assert!(SnapshotAssembly::new(ALL, LIMITS).request(&empty).is_err_and(is_own));
}
