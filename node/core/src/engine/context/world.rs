//! Compares the parts that an engine's shards share with models: the writer, and what is known about peers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::{
    ActorAddress, Batch, Change, DiskError, Incarnation, Instant, NodeId, Rng, Seed, ShardId, Token,
};
use gritmesh_shard::{
    ATTEMPTS_BEFORE_PAUSE, DeliveryEffect, FORMAT_LEVEL, PairName, SnapshotAssembly, TransferLimits,
    next_chunk,
};
use gritmesh_sharding::{
    Config, Hosting, MemberRole, Progress, ReplicaId, ReplicaOptions, Routing, ShardMember, ShardTable,
};
use gritmesh_testkit::{MemoryDisk, pick};

use super::{Context, Shared, disk_full};
use crate::disk_tables::{HEAD, LOG};
use crate::engine::outputs::perform_delivery_effect;
use crate::engine::writer::{Completed, Writer};
use crate::engine::{Effect, Effects, Options, Persist, Routes, Run};
use crate::limits::{EngineLimits, NodeLimits};
use crate::options::Sabotage;
use crate::shard::Shards;

/// The shared state of an engine with an empty disk.
pub(crate) fn shared_with(limits: &NodeLimits) -> Shared {
    Shared::new(Options {
        me: NodeId([1; 32]),
        incarnation: Incarnation(1),
        call_numbers_after: 0,
        index: 0,
        engines: 1,
        disk: Arc::new(MemoryDisk::read_only()),
        seed: Seed::from_number(1),
        replicas: ReplicaOptions::default(),
        limits: *limits,
        format_level: FORMAT_LEVEL,
        answers_kept: Duration::from_secs(60 * 60),
        letters_kept: None,
        tables_pause: Duration::from_millis(100),
        sabotage: Sabotage::None,
    })
}

/// The shared state of an engine with this disk, in a cluster that has one shard.
pub(crate) fn shared_of_one_shard(limits: &NodeLimits, disk: &MemoryDisk) -> Shared {
    let (mut shared, table) =
        (shared_with(limits), ShardTable::initial(1).expect("one shard is a valid table"));
    let routing = Routing::new(&table, Arc::new(Hosting::new([])));
    shared.routes =
        Some(Arc::new(Routes { routing, table, cut_off: BTreeSet::new(), detours: BTreeMap::new() }));
    shared.options.disk = Arc::new(disk.clone());
    shared
}

/// The complete snapshot of an empty shard.
pub(crate) fn empty_snapshot(limits: TransferLimits) -> SnapshotAssembly {
    let (mut assembly, disk) =
        (SnapshotAssembly::new((Token(0), Token(u64::MAX)), limits), MemoryDisk::default());
    while let Some(request) = assembly.request(&disk).expect("the disk is intact") {
        let chunk = next_chunk(&disk, &request, &request.cursor, false, &limits).expect("the disk is intact");
        assembly.take(chunk, &disk).expect("the chunk is intact");
    }
    assembly
}

/// A configuration in which the nodes from 0 on have these roles.
pub(crate) fn config_of(roles: &[MemberRole]) -> Config {
    let member = |(id, role): (u8, &MemberRole)| ShardMember {
        node: NodeId([id; 32]),
        replica: ReplicaId((id + 1).into()),
        role: *role,
    };
    let joint = roles.iter().any(|role| matches!(role, MemberRole::Entering | MemberRole::Leaving));
    Config { members: (0_u8..).zip(roles).map(member).collect(), joint, ..Config::default() }
}

/// A write needs room on most old and most new voters. A peer can lead only a while after each return.
pub(crate) fn check_peers(rng: &mut Rng) {
    use MemberRole::{Entering, Learner, Leaving, Voter};
    let (mut shared, mut now) = (shared_with(&NodeLimits::default()), Instant::ZERO);
    let (tick, election) = (shared.options.replicas.tick, shared.options.replicas.election_timeout());
    let heard_for = shared.options.limits.engine.full_heard_for;
    let (mut full_until, mut leads_from) = ([now; 5], [Some(now); 5]);
    for _ in 0..60 {
        let (at, is_full) = (rng.below(5) as usize, rng.chance(0.6));
        let peer = NodeId([at as u8; 32]);
        if rng.chance(0.3) {
            shared.handle_lost(peer);
            leads_from[at] = None;
        } else {
            shared.full_peers.update(now, peer, is_full);
            shared.returned_peers.handle_contact(now, peer);
            full_until[at] = if is_full { now + heard_for } else { now };
            leads_from[at].get_or_insert(now + election + tick);
        }
        now += pick(rng, &[Duration::ZERO, tick, election, heard_for / 2]);
        let able = [0, 1, 2, 3, 4].map(|id| shared.returned_peers.can_lead(now, NodeId([id; 32])));
        assert_eq!(
            able,
            leads_from.map(|from| from.is_some_and(|from| from <= now)),
            "the peers that can lead"
        );
        let mut roles = [Voter; 5];
        roles[1..].fill_with(|| pick(rng, &[Voter, Learner, Entering, Leaving]));
        let has_room = [Entering, Leaving].into_iter().all(|side| {
            let voters = (0..5_usize).filter(|at| roles[*at] == Voter || roles[*at] == side);
            2 * voters.clone().filter(|at| full_until[*at] <= now).count() > voters.count()
        });
        let refusal = shared.lacks_room(now, &config_of(&roles), false);
        assert_eq!(
            refusal.is_none(),
            has_room,
            "room at {now} on {roles:?}, which are full until {full_until:?}"
        );
    }
}

/// A request to pause a receiver may be lost, so each failure from the limit on repeats it.
pub(crate) fn check_pause_requests(rng: &mut Rng) {
    let (mut shared, mut out) = (shared_with(&NodeLimits::default()), Effects::new());
    let context = &mut Context { now: Instant::ZERO, shared: &mut shared, out: &mut out };
    let address = |key: &str| ActorAddress::new("counter", key).expect("the name is valid");
    for attempts in ATTEMPTS_BEFORE_PAUSE - 1..ATTEMPTS_BEFORE_PAUSE + pick(rng, &[2_u32, 9]) {
        let pair = PairName { sender: address("1"), receiver: address("2") };
        let (shard, method, failure) = (ShardId(0), Arc::from("add"), disk_full("any failure"));
        let failing = DeliveryEffect::Failing { shard, pair, sequence: 1, method, attempts, failure };
        perform_delivery_effect(failing, &mut Shards::new(), context);
        let is_pause =
            |it: &Effect| matches!(it, Effect::Run(Run::Pause { actor, .. }) if *actor == address("2"));
        let requests = context.out.take_others().filter(is_pause).count();
        assert_eq!(requests, usize::from(attempts >= ATTEMPTS_BEFORE_PAUSE), "pauses at attempt {attempts}");
    }
}

/// Delayed rows are written early only if they are too many, or if a read of messages may need them.
pub(crate) fn check_early_writes(rng: &mut Rng) {
    let mut limits = NodeLimits::default();
    limits.engine.lazy_keys = pick(rng, &[0, 2, 5]);
    let (mut shared, mut out, now) = (shared_with(&limits), Effects::new(), Instant::ZERO);
    let context = &mut Context { now, shared: &mut shared, out: &mut out };
    let address = |key: &str| ActorAddress::new("counter", key).expect("the name is valid");
    let mut keys = BTreeSet::new();
    for _ in 0..40 {
        let (key, is_read) = (rng.below(12) as u8, rng.chance(0.1));
        let shard = ShardId(u32::from(key % 2));
        keys.insert(key);
        context.shared.writer.write_soon(now, shard, Some(Change::delete(HEAD, vec![key])));
        if is_read {
            let pair = PairName { sender: address("1"), receiver: address("2") };
            let load = DeliveryEffect::Load { shard, pair, from_sequence: 1, limit: 1 };
            perform_delivery_effect(load, &mut Shards::new(), context);
        }
        let is_due = is_read || keys.len() > limits.engine.lazy_keys;
        let begins = context.shared.writer.begin(now).is_some();
        assert_eq!(begins, is_due, "whether the rows {keys:?} are written early; a read waits: {is_read}");
        if begins {
            context.shared.writer.handle_completed(now, Ok(()));
            keys.clear();
        }
    }
}

/// When the engine will next tick the messages and reminders of its shards.
pub(crate) fn output_deadline(shared: &Shared) -> Option<Instant> {
    shared.agenda.next_output_deadline()
}

/// What one write must contain and report.
#[derive(Default)]
struct Expected {
    batch: Batch,
    is_awaited: bool,
    founded: bool,
    numbers: Vec<(ShardId, u64)>,
    deleted: Vec<ShardId>,
    without_packs: Vec<ShardId>,
}

/// Each change is in the next write, counts as unwritten until that write ends, and is reported only then.
pub(crate) fn check_writer(rng: &mut Rng) {
    let (mut writer, mut now) =
        (Writer::new(0, Duration::from_secs(3_600), EngineLimits::PRODUCTION), Instant::ZERO);
    let delayed = Change::delete(HEAD, vec![0_u8]);
    writer.write_behind(ShardId(9), vec![delayed.clone()]);
    let (mut next, mut writing) = (Expected::default(), None::<(u64, Expected)>);
    for _ in 0..40 {
        add_to_batch(rng, now, &mut writer, &mut next);
        if let Some((number, expected)) = writing.take_if(|_| rng.chance(0.4)) {
            now = refuse_write(rng, now, &mut writer, (number, &expected.batch));
            let Completed::Durable(durable) = writer.handle_completed(now, Ok(())) else {
                panic!("a write does not end")
            };
            assert_eq!(
                (durable.numbers, durable.founded),
                (expected.numbers, expected.founded),
                "a write's reports"
            );
        }
        let is_due = writing.is_none() && (next.is_awaited || next.batch.sync);
        let write = writer.begin(now);
        assert_eq!(write.is_some(), is_due, "whether a write begins");
        if let Some(Persist::Write { number, batch, .. }) = write {
            assert_eq!(*batch, next.batch, "the content of a write");
            writing = Some((number, std::mem::take(&mut next)));
        }
        let open: Vec<&Expected> = writing.iter().map(|(_, it)| it).chain([&next]).collect();
        let unwritten = open.iter().flat_map(|it| &it.batch.changes).filter(|it| it.table() == HEAD);
        assert!(
            writer.unwritten(HEAD).iter().eq(unwritten.chain([&delayed])),
            "the unwritten changes are wrong"
        );
        let shard = ShardId(0);
        assert_eq!(
            writer.is_deleting(shard),
            open.iter().any(|it| it.deleted.contains(&shard)),
            "a deletion"
        );
        let removes = open.iter().any(|it| it.without_packs.contains(&shard));
        assert_eq!(writer.is_removing_packs(shard), removes, "a removal of packs");
    }
}

fn add_to_batch(rng: &mut Rng, now: Instant, writer: &mut Writer, next: &mut Expected) {
    let (shard, number) = (ShardId(pick(rng, &[0, 1])), rng.next_u64());
    let mut changes = vec![Change::delete(pick(rng, &[HEAD, LOG]), number.to_be_bytes().to_vec())];
    let mut progress = Progress {
        changes: changes.clone(),
        number: rng.chance(0.5).then_some(number),
        ..Progress::default()
    };
    match rng.below(8) {
        0 => {
            writer.delete_shard(shard);
            writer.changes(changes.clone());
            next.deleted.push(shard);
            next.batch.sync = true;
        }
        1 => {
            writer.remove_packs(shard, changes.clone());
            next.without_packs.push(shard);
            next.batch.sync = true;
        }
        2 => {
            writer.changes(changes.clone());
            next.is_awaited = true;
        }
        3 => {
            writer.mark_founding();
            (next.founded, next.is_awaited) = (true, true);
            changes.clear();
        }
        4 => {
            let mark = writer.mark();
            writer.progress(now, shard, &mut progress);
            writer.roll_back(mark);
            changes.clear();
        }
        _ => {
            progress.sync = rng.chance(0.3);
            next.batch.sync |= progress.sync;
            next.is_awaited |= progress.number.is_some();
            next.numbers.extend(progress.number.map(|number| (shard, number)));
            writer.progress(now, shard, &mut progress);
        }
    }
    next.batch.changes.extend(changes);
}

/// A refused write is repeated once after each pause, and the disk counts as full until it succeeds. Returns the time.
fn refuse_write(rng: &mut Rng, mut now: Instant, writer: &mut Writer, expected: (u64, &Batch)) -> Instant {
    let (limits, mut was_full) = (EngineLimits::PRODUCTION, false);
    for _ in 0..rng.below(3) {
        let is_full = rng.chance(0.5);
        writer.handle_completed(now, Err(if is_full { DiskError::Full } else { DiskError::Overloaded }));
        was_full |= is_full;
        assert!(writer.retry(now).is_none(), "a refused write is repeated without a pause");
        now += if is_full { limits.full_pause } else { limits.overloaded_pause };
        assert_eq!(writer.next_deadline(), Some(now), "the time to repeat a write");
        let Some(Persist::Write { number, batch, .. }) = writer.retry(now) else {
            panic!("a write is not repeated")
        };
        assert_eq!(((number, &*batch), writer.is_full()), (expected, was_full), "a repeated write");
        assert!(writer.retry(now).is_none(), "a write is in flight twice");
    }
    now
}
