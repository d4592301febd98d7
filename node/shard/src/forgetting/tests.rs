//! An actor forgets only quiet peers, and their messages still run once.

use std::sync::atomic::Ordering;

use gritmesh_actor::{DedupResult, Draft, FORGET_PEERS, InvocationSource, Outgoing, Persistence};

use super::*;
use crate::scenario::{ALL, Shard, on_commit};
use crate::{Command, CutLimits, Outcome, PURGE_LEVEL, log, show, verify_actor};

const SHOP: &str = "shop/s";
const LIMITS: ForgettingLimits = ForgettingLimits { peers: 0, steps: 0, ..ForgettingLimits::PRODUCTION };
/// The fence that the shard of all carts names.
const FENCE: u64 = 50;

fn shop() -> ActorAddress {
    SHOP.parse().unwrap()
}

fn cart(number: u64) -> ActorAddress {
    format!("cart/{number}").parse().unwrap()
}

fn message(from: u64, sequence: u64, log_index: u64) -> InvocationSource {
    let (from, id, held_from) = (cart(from), [sequence as u8; 32], sequence);
    InvocationSource::Message { from, sequence, id, refusals: 0, held_from, log_index, arguments: None }
}

/// A step that processes a message of a cart, and answers it.
fn exchange(number: u64, sequence: u64) -> Draft {
    let (from, to, method) = (shop(), cart(number), "thank".into());
    let sends = vec![Outgoing { from, to, method, arguments: Vec::new(), durable: true }];
    Draft { sends, ..Draft::new("order".into(), message(number, sequence, 0)) }
}

fn commit(shard: &mut Shard, draft: Draft) -> Vec<Outcome> {
    shard.open(SHOP).commit(Some(draft), on_commit().0);
    shard.commit_proposals()
}

/// A shard whose shop has exchanged one message with each of this many carts, at the time 0.
fn with_carts(carts: u64) -> Shard {
    let mut shard = Shard::new();
    shard.replica.state.set_level(PURGE_LEVEL);
    for number in 0..carts {
        commit(&mut shard, exchange(number, 1));
    }
    shard
}

fn read(shard: &Shard, from: &[u8], now_unix_ms: u64, limits: &ForgettingLimits) -> Option<QuietPeers> {
    quiet_peers(&*shard.replica.tables, &ActorKey::of(&shop()), from, now_unix_ms, limits).unwrap()
}

/// Releases all peers of the shop, and returns the command that is not committed yet.
fn release(shard: &Shard) -> Command {
    let (quiet, mut released) = (read(shard, &[], u64::MAX, &LIMITS).unwrap(), ReleasedPeers::default());
    quiet.senders.into_iter().for_each(|it| released.add_sender(it, Fence { tokens: ALL, index: FENCE }));
    quiet.receivers.into_iter().for_each(|it| released.add_receiver(it));
    let command = Command::Fence(released.command(ALL));
    shard.node.released.lock().insert(shop(), released);
    command
}

fn fence(shard: &mut Shard) {
    let command = release(shard);
    assert_eq!(shard.replica.commit(&[command]), [Outcome::Fenced]);
}

fn forgetting() -> Draft {
    Draft::new(FORGET_PEERS.into(), InvocationSource::Call)
}

fn peers(shard: &Shard) -> (u64, u64) {
    show(&*shard.replica.tables, &shop(), None).unwrap().peers
}

#[test]
fn a_forgotten_pair_refuses_old_copies_and_continues_with_higher_numbers() {
    let mut shard = with_carts(3);
    commit(&mut shard, exchange(0, 2));
    fence(&mut shard);
    let mut history: Box<dyn Persistence> = shard.open(SHOP);
    assert_eq!(history.deduplicate(&message(1, 1, FENCE - 1)), DedupResult::Duplicate);
    history.commit(Some(forgetting()), on_commit().0);
    // The step is not committed yet.
    assert_eq!(history.deduplicate(&message(1, 1, FENCE - 1)), DedupResult::OutOfOrder);
    assert_eq!(history.deduplicate(&message(1, 2, FENCE)), DedupResult::Run);
    history.commit(Some(exchange(1, 2)), on_commit().0);
    let outcomes = shard.commit_proposals();
    let [Outcome::Stepped(_), Outcome::Stepped(step)] = &outcomes[..] else { panic!("{outcomes:?}") };
    assert_eq!((step.outbox[0].sequence, peers(&shard)), (3, (1, 1)));
}

#[test]
fn a_peer_stays_if_an_uncommitted_step_has_used_it_since_the_plan() {
    let mut shard = with_carts(3);
    fence(&mut shard);
    let mut history = shard.open(SHOP);
    history.commit(Some(exchange(1, 2)), on_commit().0);
    history.commit(Some(forgetting()), on_commit().0);
    shard.commit_proposals();
    assert_eq!(peers(&shard), (1, 1));
    assert_eq!(history.deduplicate(&message(1, 2, FENCE)), DedupResult::Duplicate);
}

#[test]
fn no_step_is_made_without_a_plan_or_before_its_fences_are_on_the_disk() {
    let mut shard = with_carts(2);
    assert!(commit(&mut shard, forgetting()).is_empty());
    for (sequence, index) in [(0, FENCE - 1), (1, 0)] {
        release(&shard);
        assert!(commit(&mut shard, forgetting()).is_empty());
        let lower = FenceCommand { tokens: ALL, sequence, fences: vec![Fence { tokens: ALL, index }] };
        shard.replica.commit(&[Command::Fence(lower)]);
    }
    release(&shard);
    assert!(commit(&mut shard, forgetting()).is_empty(), "only the fence is too low");
    fence(&mut shard);
    commit(&mut shard, exchange(0, 2));
    release(&shard);
    assert!(commit(&mut shard, forgetting()).is_empty(), "only the sequence number is too low");
}

#[test]
fn a_deleted_actor_stays_deleted() {
    let mut shard = with_carts(2);
    fence(&mut shard);
    commit(&mut shard, Draft { deletes: true, ..Draft::new("end".into(), InvocationSource::Call) });
    assert_eq!(read(&shard, &[], u64::MAX, &LIMITS), None);
    shard.cut(u64::MAX, &CutLimits::PRODUCTION);
    assert!(commit(&mut shard, forgetting()).is_empty());
}

#[test]
fn the_history_is_intact_and_can_be_cut() {
    let mut shard = with_carts(200);
    shard.cut(5, &CutLimits::PRODUCTION);
    fence(&mut shard);
    commit(&mut shard, forgetting());
    let step = log(&*shard.replica.tables, &shop(), None, 1).unwrap().remove(0);
    assert_eq!((step.method.as_str(), step.from, peers(&shard)), (FORGET_PEERS, None, (0, 0)));
    commit(&mut shard, exchange(7, 2));
    for kept in [5, 1] {
        shard.cut(kept, &CutLimits::PRODUCTION);
        assert!(verify_actor(&*shard.replica.tables, &shop(), 100).unwrap().is_whole);
    }
}

#[test]
fn an_actor_with_few_peers_or_steps_forgets_nothing() {
    let shard = with_carts(3);
    let forgets =
        |peers, steps| read(&shard, &[], u64::MAX, &ForgettingLimits { peers, steps, ..LIMITS }).is_some();
    assert_eq!([forgets(5, 3), forgets(6, 3), forgets(5, 4)], [true, false, false]);
}

#[test]
fn the_peers_of_an_actor_with_few_steps_are_not_counted_after_a_cut() {
    let mut shard = with_carts(3);
    shard.cut(1, &CutLimits::PRODUCTION);
    let counts = |steps| read(&shard, &[], u64::MAX, &ForgettingLimits { steps, ..LIMITS }).is_some();
    assert_eq!([counts(3), counts(4)], [true, false]);
}

#[test]
fn a_peer_is_quiet_only_a_minute_after_its_last_message() {
    let mut shard = with_carts(2);
    shard.node.now.store(1_000, Ordering::Relaxed);
    commit(&mut shard, exchange(0, 2));
    let quiet = |now_unix_ms| read(&shard, &[], now_unix_ms, &LIMITS).unwrap();
    assert_eq!((quiet(60_999).senders, quiet(60_999).receivers), (vec![(cart(1), 1)], vec![(cart(1), 1)]));
    assert_eq!(quiet(61_000).senders, [(cart(0), 2), (cart(1), 1)]);
}

#[test]
fn the_portions_contain_each_entry_once() {
    let mut shard = with_carts(3);
    commit(&mut shard, Draft::new("order".into(), message(10, 1, 0)));
    let (mut from, mut sizes) = (Some(Vec::new()), Vec::new());
    while let Some(key) = from {
        let quiet = read(&shard, &key, u64::MAX, &ForgettingLimits { portion: 2, ..LIMITS }).unwrap();
        sizes.push((quiet.senders.len(), quiet.receivers.len()));
        from = quiet.next;
    }
    assert_eq!(sizes, [(2, 2), (2, 1)]);
}
