//! A simulated world for what a node remembers for operators, and for the reports that it joins for them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::schema::{MethodSchema, Schema, TypeSchema};
use gritmesh_membership::{Member, MemberState, View};
use gritmesh_runtime::{ActorAddress, Clock, Failure, FailureCode, NodeId, Rng, Seed};
use gritmesh_testkit::{ManualClock, pick};

use super::disk_usage::world::{check_largest_tenants, check_new_pieces, check_short_sample};
use super::operator_log::OperatorLog;
use super::skips::Skips;
use super::ticker::Ticker;
use super::unreadable::{Unreadable, UnreadableActors};
use super::{Node, outside, redundancy, type_conflicts};
use crate::admin::{read_sender, sender_text};
use crate::status::{AbsentMember, FoundPage, MissingCopies};
use crate::steady::SteadyClock;
use crate::wire::Reply;

/// Runs the world of one seed.
///
/// # Panics
/// If a part differs from its model.
pub fn play(seed: u64) {
    let rng = &mut Seed::from_number(seed).rng();
    check_skips(rng);
    check_unreadable(rng);
    check_times(rng);
    check_past_time(rng);
    check_warnings(rng);
    check_conflicts(rng);
    (0..8).for_each(|_| check_redundancy(rng));
    let versions = [(); 3].map(|()| pick(rng, &[None, Some(0), Some(1), Some(2)]));
    let page = |type_version| FoundPage {
        actors: Vec::new(),
        scanned_to: None,
        evaluated: 0,
        type_version,
        shards: 1,
    };
    let joined = FoundPage::joined(versions.map(page).into(), 1);
    assert_eq!(joined.type_version, versions.into_iter().flatten().max(), "the newest of {versions:?}");
    check_short_sample(rng);
    check_new_pieces(rng);
    check_largest_tenants(rng);
    check_senders(rng);
}

/// Runs `check` while a node sees a member as one of an older release, which announces no build. No time may pass in
/// `check`, because the earlier view is restored afterwards.
pub fn with_older_member<T>(node: &Node, older: NodeId, check: impl FnOnce() -> T) -> T {
    with_changed_member(node, older, |member| member.build = None, check)
}

/// Runs `check` while a node wrongly sees a member as down. No time may pass in `check`.
pub fn with_member_down<T>(node: &Node, down: NodeId, check: impl FnOnce() -> T) -> T {
    with_changed_member(node, down, |member| member.state = MemberState::Down, check)
}

/// Whether the placement of a node starts copies of shards only at intervals.
pub fn paces_copies(node: &Node) -> bool {
    node.machines.peek_control(|control| control.placement().paces_copies())
}

/// For how long a machine has been waiting for a timer that is due. Until it fires, later deadlines get no timer.
pub fn timer_overdue_by(node: &Node) -> Duration {
    let now = node.environment.clock.now();
    node.machines.next_timer().map_or(Duration::ZERO, |due| now.saturating_since(due))
}

/// Checks how an idle node answers a peer. It answers only so many requests at once, and each one that ends makes room
/// for exactly one more. A queued reply cannot be mistaken for a call of the node itself.
///
/// # Panics
/// If the node breaks one of these rules.
pub fn check_answers(node: &Node, peer: NodeId, rng: &mut Rng) {
    let peers = &node.peers;
    let fill = || (0..10_000).take_while(|_| peers.begin_answer(node.info.node_id, 0).is_ok()).count();
    let room = fill();
    assert!((1..10_000).contains(&room), "a node answers {room} requests at once");
    for ended in [0, rng.below(room as u64) as usize, room] {
        (0..ended).for_each(|_| peers.end_answer());
        assert_eq!(fill(), ended, "the room after some of {room} answers have ended");
    }
    (0..room).for_each(|_| peers.end_answer());
    // The peer ignores the reply, because it names another incarnation.
    let slot = rng.next_u64() | 1;
    peers.reply(peer, Reply::failed(slot, u64::MAX, Failure::new(FailureCode::NotFound, "nothing")));
    let withdrawn = peers.withdraw_calls(peer, &|tag| tag.0 == slot);
    assert!(withdrawn.is_empty(), "a reply counts as an unsent call of the node that answers");
}

pub(super) fn with_changed_member<T>(
    node: &Node,
    id: NodeId,
    change: fn(&mut Member),
    check: impl FnOnce() -> T,
) -> T {
    let real: Arc<View> = Arc::clone(&node.cluster.members());
    let mut forged = View::clone(&real);
    forged.members.entry(id).and_modify(change);
    node.cluster.set_members(Arc::new(forged));
    let result = check();
    node.cluster.set_members(real);
    result
}

fn actor(number: u64) -> ActorAddress {
    ActorAddress::new("order", &number.to_string()).expect("the id is valid")
}

/// The text of a sender names exactly that sender, even if it contains the word for messages from outside.
fn check_senders(rng: &mut Rng) {
    assert_eq!(read_sender(&sender_text(None)).ok(), Some(None), "the sender of a message from outside");
    for _ in 0..4 {
        let [tenant, actor_type, id] = [(); 3].map(|()| pick(rng, &["default", "outside", "outsider"]));
        let sender = ActorAddress::in_tenant(tenant, actor_type, id).expect("the address is valid");
        assert_eq!(read_sender(&sender_text(Some(&sender))).ok(), Some(Some(sender)), "a sender as text");
    }
}

/// A request names one message, and stays until 10,000 newer ones replace it. A repeated request takes no room.
fn check_skips(rng: &mut Rng) {
    let (skips, mut model) = (Skips::default(), Vec::new());
    for _ in 0..12 {
        let message = (actor(rng.below(2)), rng.chance(0.6).then(|| actor(rng.below(2))), rng.below(2));
        let is_known = model.contains(&message);
        assert_eq!(skips.contains(&message.0, message.1.as_ref(), message.2), is_known, "{message:?}");
        skips.add(&message.0, message.1.clone(), message.2);
        model.extend((!is_known).then_some(message));
    }
    if rng.chance(0.05) {
        let (other, kept) = (actor(2), 1 + rng.below(4));
        (kept..10_000).for_each(|sequence| skips.add(&other, None, sequence));
        for (newer, (to, from, sequence)) in (0..).zip(model.iter().rev()) {
            assert_eq!(
                skips.contains(to, from.as_ref(), *sequence),
                kept > newer,
                "the last {kept} of {model:?}"
            );
        }
    }
}

/// An actor has its first time and its last failure until it is loaded. The list keeps the newest thousand.
fn check_unreadable(rng: &mut Rng) {
    let (mut listed, mut model) = (UnreadableActors::default(), Vec::<(ActorAddress, Unreadable)>::new());
    let crowd = if rng.chance(0.08) { 998 } else { 0 };
    for now in 0..crowd + 20 {
        let actor = actor(if now < crowd { 2_000 - now } else { rng.below(6) });
        let failure = Failure::new(FailureCode::UnfitState, now.to_string());
        if now >= crowd && rng.chance(0.2) {
            listed.remove(&actor);
            model.retain(|it| it.0 != actor);
            continue;
        }
        listed.add(now, &actor, failure.clone());
        match model.iter().rev().take(6).position(|it| it.0 == actor).map(|back| model.len() - 1 - back) {
            Some(at) => model[at].1.failure = failure,
            None => model.push((actor, Unreadable { since_unix_ms: now, failure })),
        }
        if model.len() > 1_000 {
            model.remove(0);
        }
    }
    let mut found = listed.list();
    found.sort_by_key(|it| it.1.since_unix_ms);
    assert!(
        found == model,
        "{} unreadable actors differ from the {} expected ones",
        found.len(),
        model.len()
    );
}

/// Messages from outside arrive a microsecond apart and in order, unless the clock goes back by two seconds.
fn check_times(rng: &mut Rng) {
    let clock = Arc::new(ManualClock::default());
    // A node may run for years, and 32 bits of milliseconds last only 49 days.
    let uptime_max: u64 = pick(rng, &[1 << 20, 1 << 24, 1 << 30]);
    clock.advance(Duration::from_secs(100 + rng.below(uptime_max)));
    let steady = Arc::new(SteadyClock::new(Arc::clone(&clock) as _, Duration::ZERO));
    let (ticker, mut last) = (Ticker::new(Arc::clone(&steady)), 1_u64 << 60);
    assert_eq!(ticker.arrive(last), last, "the first arrival");
    for ahead_ms in 0..10 {
        let now = clock.now().as_nanos();
        assert_eq!(u64::from(ticker.elapsed_seconds()), now / 1_000_000_000, "the seconds of a node");
        assert_eq!(
            outside::unix_ns(&*steady),
            now + ahead_ms * 1_000_000,
            "the time after small corrections"
        );
        clock.advance(Duration::from_nanos(rng.below(3_000_000_000)));
        clock.jump_ms(1);
        ticker.pass(clock.now());
        let (near, far) = (
            [last - 1_999_000_000, last, last + 999],
            [last - 2_001_000_000, last + 1_001, last + (1 << 32)],
        );
        let shown = if rng.chance(0.6) { pick(rng, &near) } else { pick(rng, &far) };
        last = if near.contains(&shown) { last + 1_000 } else { shown };
        assert_eq!(ticker.arrive(shown), last, "an arrival at {shown}");
    }
}

/// The wall time of a past instant follows a correction of the clock, but not its rounding.
fn check_past_time(rng: &mut Rng) {
    let clock = Arc::new(ManualClock::default());
    clock.advance(Duration::from_nanos(rng.below(1 << 40)));
    let ticker = Ticker::new(Arc::new(SteadyClock::new(Arc::clone(&clock) as _, Duration::ZERO)));
    let (past, unix_ms) = (clock.now(), clock.unix_time().0);
    for (jump_ms, moved_ms) in [(0, 0), (1, 0), (-1, 0), (500, 500), (-1, 500)] {
        clock.advance(Duration::from_nanos(rng.below(3_000_000_000)));
        clock.jump_ms(jump_ms);
        ticker.pass(clock.now());
        assert_eq!(ticker.unix_ms_of(past), unix_ms + moved_ms, "a past time after a jump of {jump_ms} ms");
    }
}

/// Each warning is logged once. Invented type names silence no other warning, and each other only for an hour.
fn check_warnings(rng: &mut Rng) {
    let clock = Arc::new(ManualClock::default());
    let log = OperatorLog::new(Arc::clone(&clock) as _);
    if rng.chance(0.1) {
        let logged = (0..1_100).filter(|number| log.warns_of_unhosted(&format!("invented{number}"))).count();
        assert_eq!((logged, log.warns_once("seed")), (1_024, true), "the warnings during a flood");
        clock.advance(Duration::from_secs(3_601));
    }
    let (mut warned, mut detours) = (BTreeSet::new(), BTreeMap::new());
    for _ in 0..12 {
        let (name, is_type, peer) =
            (pick(rng, &["a", "b", "c"]), rng.chance(0.5), NodeId([rng.below(2) as u8; 32]));
        let warns = if is_type { log.warns_of_unhosted(name) } else { log.warns_once(name) };
        assert_eq!(warns, warned.insert((name, is_type)), "the warning `{name}`");
        assert_eq!(log.warns_of_detour(peer), !detours.contains_key(&peer), "the warning of a detour");
        detours.entry(peer).or_insert_with(|| clock.now());
        let seconds = pick(rng, &[0, 4, 35, 35, 61, 4_000]);
        clock.advance(Duration::from_secs(seconds));
        detours.retain(|_, logged| clock.now() - *logged < Duration::from_secs(60));
    }
}

/// Two types conflict only if each has a method that the other lacks. The shorter list of differences is reported.
fn check_conflicts(rng: &mut Rng) {
    let (mut schemas, mut expected) = ([Schema::default(), Schema::default()], 0);
    for name in ["cart", "order", "parcel"] {
        let [own, other] = [rng.below(8), rng.below(8)];
        expected += (own & !other).count_ones().min((other & !own).count_ones()) as usize;
        for (schema, bits) in schemas.iter_mut().zip([own, other]).filter(|(_, bits)| *bits > 0) {
            let methods = (0..3_u32).filter(|bit| (bits >> *bit) & 1 == 1);
            let methods = methods.map(|bit| (format!("pay{bit}"), MethodSchema::default())).collect();
            schema
                .types
                .insert(name.to_owned(), TypeSchema { durable: true, methods, ..TypeSchema::default() });
        }
    }
    assert_eq!(type_conflicts::conflicts(&schemas[0], &schemas[1]).len(), expected, "{schemas:?}");
}

/// One node that misses a copy or does not answer is enough. Each counts all shards, but only its own replicas.
fn check_redundancy(rng: &mut Rng) {
    let often = pick(rng, &[0.05, 0.4]);
    let mut draw = || if rng.chance(often) { 1 + rng.below(3) as u32 } else { 0 };
    let (mut answers, mut named) = (Vec::new(), BTreeMap::<&str, Vec<&str>>::new());
    let (mut total, lacking) = (MissingCopies::default(), draw());
    for name in ["a", "b", "c"] {
        let mut has =
            |what: &'static str| (draw() > 0).then(|| named.entry(what).or_default().push(name)).is_some();
        if has("an answer from") {
            answers.push((name, None));
            continue;
        }
        let flags = ["the repair of replicas on", "free space on", "copies of large objects from"].map(has);
        let missing = MissingCopies {
            shards: draw(),
            shards_without_majority: draw(),
            replicas: draw(),
            has_incomplete_replicas: flags[0],
            is_full: flags[1],
            has_unconfirmed_pieces: flags[2],
            left_bytes: u64::from(draw()),
            absent: (0..draw())
                .map(|it| AbsentMember { name: format!("n{it}"), node_id: it.to_string() })
                .collect(),
        };
        total.shards = total.shards.max(missing.shards);
        total.shards_without_majority = total.shards_without_majority.max(missing.shards_without_majority);
        total.replicas += missing.replicas;
        total.left_bytes += missing.left_bytes;
        total.absent = missing.absent.clone().max(total.absent);
        answers.push((name, Some(missing)));
    }
    let mut expected: BTreeSet<String> =
        named.iter().map(|(what, names)| format!("{what} {}", names.join(", "))).collect();
    expected.extend((lacking > 0).then(|| "a new node".to_owned()));
    for (what, count, noun) in [
        ("a majority of the replicas of", total.shards_without_majority, "shard"),
        ("new replicas of", total.shards, "shard"),
        ("the state of", total.replicas, "replica"),
    ] {
        expected.extend(
            (count > 0).then(|| format!("{what} {count} {noun}{}", if count > 1 { "s" } else { "" })),
        );
    }
    let status = redundancy::joined(&answers, lacking as usize);
    let found: BTreeSet<String> =
        status.waits_for.iter().filter_map(|it| it.split(" (").next()).map(str::to_owned).collect();
    assert_eq!(
        (status.complete, found, status.left_bytes, status.absent),
        (expected.is_empty(), expected, total.left_bytes, total.absent),
        "{answers:?}"
    );
}
