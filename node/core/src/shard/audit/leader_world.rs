//! Compares parts of a shard with models: its leader's plans to move, and the snapshots that it sends and installs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gritmesh_runtime::{Instant, NodeId, Rng, ShardId, Token};
use gritmesh_shard::{Cursor, FORMAT_LEVEL, ShardStateMachine, StateLimits, TransferRequest};
use gritmesh_sharding::{FollowerStatus, MemberRole, SnapshotMeta};
use gritmesh_testkit::{MemoryDisk, pick};

use crate::engine::context::Context;
use crate::engine::context::world::{config_of, empty_snapshot, shared_with};
use crate::engine::receivers::Received;
use crate::engine::{BulkTask, Effect, Effects, Outbound, Run, StreamId};
use crate::limits::NodeLimits;
use crate::shard::placement::{Goal, Rebalancer, TARGET_EXPIRES_AFTER, TargetPlacement};
use crate::shard::snapshots::Snapshots;
use crate::shard::tables::Tables;
use crate::shard::{Shard, ShardEvent};
use crate::wire::Bulk;

const NODES: [NodeId; 3] = [NodeId([0; 32]), NodeId([1; 32]), NodeId([2; 32])];
const SHARD: ShardId = ShardId(0);
/// The number of chunks that a request covers.
const CHUNKS: u64 = 6;

/// Targets, requests for a successor and learners each expire in their own time. An arrival ends only the target.
pub(crate) fn check_moves(rng: &mut Rng) {
    let (mut rebalancer, mut now, mut role) = (Rebalancer::new(), Instant::ZERO, MemberRole::Learner);
    let (mut target_until, mut successor_until, mut room_until, mut learner_until) = (now, now, now, None);
    for _ in 0..60 {
        now += TARGET_EXPIRES_AFTER / pick(rng, &[2_u32, 10]);
        let until = now + TARGET_EXPIRES_AFTER;
        match rng.below(10) {
            0 => {
                rebalancer.set(now, checked_target(rng));
                (target_until, learner_until) = (until, None);
            }
            1 => {
                rebalancer.set_successor(NODES[1], until);
                rebalancer.seek_room(until);
                (successor_until, room_until) = (until, until);
            }
            2 | 3 if now < target_until => {
                rebalancer.handle_arrival();
                target_until = now;
            }
            4 => {
                rebalancer.clear();
                (target_until, successor_until, room_until, learner_until) = (now, now, now, None);
            }
            5 | 6 => role = pick(rng, &[MemberRole::Voter, MemberRole::Learner]),
            _ => {}
        }
        let is_able = rng.chance(0.3);
        let found = (rebalancer.take_successor(now, |_| is_able), rebalancer.seeks_room(now));
        assert_eq!(
            found,
            ((is_able && now < successor_until).then_some(NODES[1]), now < room_until),
            "the wishes to hand over"
        );
        successor_until = if is_able { now } else { successor_until };
        let is_left_over = role == MemberRole::Learner && target_until <= now;
        let goal = rebalancer.goal(now, &config_of(&[MemberRole::Voter, role]));
        let is_right = match learner_until {
            _ if now < target_until => matches!(goal, Goal::Reach(_)),
            None if is_left_over => matches!(goal, Goal::AskForTarget),
            Some(end) if is_left_over && now >= end => matches!(goal, Goal::RemoveLearner),
            _ => matches!(goal, Goal::Stay),
        };
        assert!(is_right, "the goal at {now} is {goal:?}, with a {role:?} and a target until {target_until}");
        learner_until = is_left_over.then_some(learner_until.unwrap_or(until));
    }
}

/// Each wait of a move is reported once, as soon as it has lasted long enough.
pub(crate) fn check_stalled_moves(rng: &mut Rng) {
    let (mut rebalancer, mut now) = (Rebalancer::new(), Instant::ZERO);
    let patience = Duration::from_secs(1 + rng.below(3));
    for waits_for in ["a learner", "a voter", "a learner", "a leader"] {
        let (since, mut is_reported) = (now, false);
        for _ in 0..=rng.below(8) {
            let is_due = !is_reported && now >= since + patience;
            let reports = rebalancer.handle_wait(now, waits_for, patience);
            assert_eq!(reports, is_due, "whether a wait for {waits_for} since {since} is reported at {now}");
            is_reported |= reports;
            now += Duration::from_secs(rng.below(3));
        }
    }
}

/// Draws a target. Only a leader that must leave accepts another successor than the target's, or one that is full.
fn checked_target(rng: &mut Rng) -> TargetPlacement {
    use MemberRole::{Entering, Learner, Voter};
    let ([me, other, leader], full) = (NODES, pick(rng, &NODES));
    let (leaves, drains) = (rng.chance(0.3), rng.chance(0.3));
    let target = TargetPlacement::new(NODES[usize::from(leaves)..].to_vec(), leader, me, drains);
    let expected = match (leaves || drains, full == leader) {
        (false, false) => vec![leader],
        (false, true) => Vec::new(),
        (true, false) => vec![leader, other],
        (true, true) => vec![other, leader],
    };
    let mut successors = target.successors(me, |node| node == full);
    successors.dedup();
    assert_eq!(successors[..successors.len().min(2)], expected[..], "the successors for {target:?}");
    let role = pick(rng, &[Voter, Learner, Entering]);
    let mut config = config_of(&[Voter, Voter, role]);
    rng.shuffle(&mut config.members);
    let found = (target.wants_other_leader(me, &config), target.has_voters_of(&config));
    assert_eq!(found, (role == Voter, role == Voter && !leaves), "{target:?} with {config:?}");
    target
}

/// A leader keeps a limited number of snapshots, each until its time. Only the oldest unneeded one gives way.
/// None outlives a change of role.
pub(crate) fn check_kept_snapshots(rng: &mut Rng) {
    let (mut snapshots, mut now, room) = (Snapshots::new(SHARD), Instant::ZERO, pick(rng, &[1_usize, 2]));
    let mut kept: BTreeMap<NodeId, (Instant, u64)> = BTreeMap::new();
    for index in 0..20 {
        now += Duration::from_secs(1 + rng.below(3));
        snapshots.expire(now);
        kept.retain(|_, (until, _)| *until > now);
        let (to, until) = (pick(rng, &NODES), now + Duration::from_secs(6));
        let needing: Vec<NodeId> = NODES.into_iter().filter(|_| rng.chance(0.5)).collect();
        if kept.remove(&to).is_none() && kept.len() == room {
            let oldest = kept.iter().filter(|(node, _)| !needing.contains(node)).map(|(_, it)| *it).min();
            kept.retain(|_, it| Some(*it) != oldest);
        }
        assert_eq!(snapshots.make_room(to, room, || needing), kept.len() < room, "room for a snapshot");
        if kept.len() < room {
            snapshots.keep(to, index, Arc::new(MemoryDisk::default()), until);
            kept.insert(to, (until, index));
        }
        if rng.chance(0.15) {
            snapshots.clear();
            kept.clear();
        }
        let are_kept = (0..=index).all(|index| snapshots.has(index) == kept.values().any(|it| it.1 == index));
        assert!(are_kept, "a leader keeps other snapshots than {kept:?}");
        assert_eq!(snapshots.next_deadline(), kept.values().map(|it| it.0).min(), "the expiry of a snapshot");
    }
}

/// A snapshot enters one batch. From then until that batch is on the disk, no entry is applied.
pub(crate) fn check_installation(rng: &mut Rng) {
    let state = ShardStateMachine::at(0, StateLimits::default());
    let mut tables = Tables::new((SHARD, FORMAT_LEVEL), FORMAT_LEVEL, state, 0);
    let progress = |tables: &Tables| [tables.is_installing(), tables.is_blocked(), tables.is_persisted()];
    tables.install(1 + rng.below(100), empty_snapshot(NodeLimits::default().shard.transfer));
    assert_eq!(progress(&tables), [true, false, false], "a snapshot that waits for its batch");
    for is_first in [true, false] {
        assert_eq!(tables.write_installed(), is_first, "whether a snapshot enters a batch");
        assert_eq!(progress(&tables), [true, true, false], "a snapshot that is being written");
    }
    tables.handle_installed();
    assert_eq!(progress(&tables), [false, false, true], "a snapshot on the disk");
}

/// A snapshot is the difference to one state. A replica that has applied further entries must drop it.
pub(crate) fn check_outdated_snapshot(rng: &mut Rng) {
    let (limits, now) = (NodeLimits::default(), Instant::ZERO);
    let (mut shared, mut out) = (shared_with(&limits), Effects::new());
    let context = &mut Context { now, shared: &mut shared, out: &mut out };
    let config = config_of(&[MemberRole::Voter; 2]);
    let mut shard = Shard::join(SHARD, config.members[1].replica, now, context.shared);
    let (applied, further) = (shard.tables.applied_to(), rng.below(3));
    shard.tables.advance_to(applied + further);
    let meta = SnapshotMeta { index: 10 + rng.below(100), term: 1, config };
    shard.install(Received { meta, assembly: empty_snapshot(limits.shard.transfer), applied }, context);
    assert_eq!(shard.tables.is_installing(), further == 0, "an installation after {further} further entries");
}

fn cursor(place: u64) -> Cursor {
    Cursor::Heads { from: place.to_be_bytes().to_vec() }
}

/// A leader sends the granted chunks of the newest request, one at a time and in order. Each request renews the
/// snapshot, and a repeated one makes the leader check its objects.
pub(crate) fn check_sent_chunks(rng: &mut Rng) {
    let mut limits = NodeLimits::default();
    (limits.pulls.parts, limits.pulls.views) = (2, 1);
    let (mut shared, mut out, mut snapshots) = (shared_with(&limits), Effects::new(), Snapshots::new(SHARD));
    let context = &mut Context { now: Instant::ZERO, shared: &mut shared, out: &mut out };
    let (node, mut checks, mut until) = (NODES[1], rng.chance(0.2), context.now + limits.pulls.kept);
    for _ in 0..=u8::from(checks) {
        snapshots.keep(node, 7, Arc::new(MemoryDisk::default()), until);
    }
    let stream_of = |stream| StreamId { shard: SHARD, index: 7, stream };
    let (mut current, mut begun, mut place, mut sent, mut granted, mut is_busy) =
        (0_u64, None, 0_u64, 0_u32, 0_u32, false);
    for _ in 0..50 {
        context.now += Duration::from_millis(1);
        let (from, up_to, way) =
            (rng.below(4), rng.below(7) as u32, if current == 0 { 0 } else { rng.below(12) });
        let (tokens, end) = ((Token(0), Token(u64::MAX)), Some(CHUNKS.to_be_bytes().to_vec()));
        let request = (TransferRequest { tokens, cursor: cursor(from), heads: Vec::new(), end }, up_to);
        match way {
            0 => {
                checks |= begun.replace(from).is_some_and(|before| before == from || from == 0);
                (current, place, sent, granted, is_busy) = (current + 1, from, 0, up_to.min(2), false);
                snapshots.request(node, stream_of(current), request, current, context);
                until = context.now + limits.pulls.kept;
            }
            1 if place < CHUNKS && rng.chance(0.5) => {
                snapshots.request(NODES[2], stream_of(1), request, 0, context)
            }
            1 => snapshots.request(
                node,
                StreamId { index: pick(rng, &[6, 8]), ..stream_of(1) },
                request,
                0,
                context,
            ),
            2..=5 => {
                snapshots.request_more(node, stream_of(current - 1), u32::MAX, context);
                snapshots.request_more(node, stream_of(current), up_to, context);
                (granted, until) = (granted.max(up_to.min(sent + 2)), context.now + limits.pulls.kept);
            }
            7.. if is_busy => {
                (place, sent, is_busy) = (place + 1, sent + 1, false);
                snapshots.handle_sent(node, current, Some(cursor(place)), context.out);
            }
            _ => snapshots.handle_sent(node, current - 1, None, context.out),
        }
        let (chunks, is_gone) = take_answers(context.out);
        let is_due = !is_busy && sent < granted && place < CHUNKS;
        is_busy |= is_due;
        assert_eq!(
            chunks,
            Vec::from_iter(is_due.then(|| (node, current, sent, cursor(place), checks))),
            "the next chunk"
        );
        let status =
            FollowerStatus { node, matched: 0, caught_up: false, needs_snapshot: true, active: true };
        let unsent = snapshots.followers(vec![status])[0].unsent.map(|(_, token)| token.0);
        assert_eq!(
            (is_gone, unsent, snapshots.next_deadline()),
            (way == 1, Some(place), Some(until)),
            "the state of a transfer"
        );
    }
}

/// Streams to nodes that no longer need a snapshot never keep another node from fetching one.
pub(crate) fn check_abandoned_streams(rng: &mut Rng) {
    let mut limits = NodeLimits::default();
    limits.pulls.views = pick(rng, &[1, 2]);
    let (mut shared, mut out, now) = (shared_with(&limits), Effects::new(), Instant::ZERO);
    let context = &mut Context { now, shared: &mut shared, out: &mut out };
    // The replica has no followers, so each earlier stream is abandoned.
    let (mut shard, tokens) =
        (Shard::bootstrap(SHARD, now, &context.shared.options), (Token(0), Token(u64::MAX)));
    shard.snapshots.keep(NODES[0], 7, Arc::new(MemoryDisk::default()), now + limits.pulls.kept);
    for stream in 1..8 {
        let (from, stream_id) =
            (NodeId([2 + rng.below(4) as u8; 32]), StreamId { shard: SHARD, index: 7, stream });
        let request = TransferRequest { tokens, cursor: Cursor::first(tokens), heads: Vec::new(), end: None };
        let handled =
            ShardEvent::SnapshotRequested { from, stream_id, up_to: 1, request }.apply(&mut shard, context);
        let (chunks, is_gone) = take_answers(context.out);
        assert!(handled.is_ok() && chunks.len() == 1 && !is_gone, "abandoned streams block a new one");
    }
}

/// The receiver, the stream, the number and the start of a chunk, and whether its objects are checked.
type SentChunk = (NodeId, u64, u32, Cursor, bool);

/// The chunks that the leader sends, and whether it answers that a snapshot is gone.
fn take_answers(out: &mut Effects) -> (Vec<SentChunk>, bool) {
    let (mut chunks, mut is_gone) = (Vec::new(), false);
    for effect in out.take_others() {
        is_gone |= matches!(effect, Effect::Send(Outbound::Bulk { bulk: Bulk::Gone { .. }, .. }));
        if let Effect::Run(Run::Bulk(task)) = effect
            && let BulkTask::SendChunk { to, stream_id, number, cursor, verify, .. } = *task
        {
            chunks.push((to, stream_id.stream, number, cursor, verify));
        }
    }
    (chunks, is_gone)
}
