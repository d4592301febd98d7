//! A new leader reads its pending messages and reminders in portions.

use std::sync::Arc;

use gritmesh_actor::{Draft, InvocationSource, MisfirePolicy, Outgoing};
use gritmesh_runtime::{ActorAddress, Change, UnixTime};
use gritmesh_shard::{ActorKey, Command, OutboxRow, PendingMessage, ReminderRow, keys};
use gritmesh_store::{Content, Message, Object, ObjectId, ObjectKind};

use super::world::{ActorWriter, OTHER, Seen, World, ZERO};
use crate::disk_tables;
use crate::engine::Event;
use crate::shard::{Commit, Shard, ShardEvent};

/// The size of the backlog: pairs of sender and receiver with one message each, and reminders. Its rows are
/// short, because many short rows take longer to read than a few long ones. Delivery can keep the messages of
/// `FEWER_PAIRS` in memory at once.
const PAIRS: usize = 20_000;
const FEWER_PAIRS: usize = 3_000;
const REMINDERS: usize = 5_000;
/// The sequence number of the messages in the backlog. It distinguishes them from other messages.
const NUMBER: u64 = 9;
/// The maximum number of rows that the engine may read in ten milliseconds, which is the time of two slices.
const ROWS_IN_A_STEP: usize = 3_000;

fn address(id: &str) -> ActorAddress {
    ActorAddress::new("t", id).unwrap()
}

fn key(id: &str) -> ActorKey {
    ActorKey::of(&address(id))
}

fn message(sender: &str, receiver: &str, sequence: u64) -> Change {
    let message = Message {
        sender: address(sender),
        receiver: address(receiver),
        sequence,
        previous: None,
        method: "m".into(),
        headers: Vec::new(),
        snapshot_epoch: 0,
        content: Content::Bytes(vec![0x90]),
    };
    let message = Object::new(ObjectKind::Message, message.encode());
    let row = OutboxRow { id: message.id(), message: message.bytes().to_vec().into(), content: None };
    Change::put(disk_tables::OUTBOX, keys::outbox(&key(sender), &key(receiver), sequence), row.encode())
}

fn reminder(actor: &str) -> Change {
    let row = ReminderRow {
        due_unix_ms: 5_000,
        every_ms: None,
        misfire: MisfirePolicy::Once,
        set_by: ObjectId::from_bytes([1; 32]),
        method: "ring".into(),
        arguments: vec![0x90].into(),
    };
    Change::put(disk_tables::REMINDER, keys::reminder(&key(actor), "r"), row.encode())
}

/// Restarts the first engine with this backlog, and waits until it serves its shard. No receiver answers, so the
/// engine gets a window that holds all messages.
fn with_backlog(world: &mut World, pairs: usize) {
    world.limits.engine.backlog_window = u64::MAX;
    restart_with_backlog(world, pairs);
}

fn restart_with_backlog(world: &mut World, pairs: usize) {
    let messages = (0..pairs).map(|number| message(&format!("s{number}"), "r", NUMBER));
    let rows = messages.chain((0..REMINDERS).map(|number| reminder(&format!("a{number}"))));
    world.sites[0].disk.apply(&rows.collect::<Vec<_>>());
    world.crash(0);
    world.restart(0);
    while world.leader().is_none() {
        world.advance_ms(10);
    }
}

fn is_reading(world: &World) -> bool {
    world.sites[0].engine.shared.recovery.next_deadline().is_some()
}

fn read_all(world: &mut World) {
    for _ in 0..1_000 {
        if !is_reading(world) {
            return;
        }
        world.advance_ms(10);
    }
    panic!("the backlog is never read to its end");
}

/// A sender whose rows are read last.
fn last_sender(world: &World) -> ActorWriter {
    let last = (0..10_000).map(|number| format!("x{number}")).max_by_key(|id| address(id).token());
    world.writer(0, &last.expect("the range is not empty"))
}

fn send(world: &mut World, writer: &mut ActorWriter) {
    let (from, to) = (writer.address.clone(), address("receiver"));
    let sent = Outgoing { from, to, method: "m".into(), arguments: vec![0x90], durable: true };
    let (commit, _) =
        writer.draft(Draft { sends: vec![sent], ..Draft::new("pay".into(), InvocationSource::Call) });
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Commit(commit))]);
}

/// The sequence numbers of sent messages, except for those of the backlog.
fn sent_numbers(world: &mut World) -> Vec<u64> {
    let number = |seen| match seen {
        Seen::Message(number) if number != NUMBER => Some(number),
        _ => None,
    };
    world.take(0).into_iter().filter_map(number).collect()
}

#[test]
fn a_long_backlog_blocks_the_engine_only_briefly() {
    let mut world = World::alone(1);
    with_backlog(&mut world, PAIRS);
    assert!(is_reading(&world), "the shard is served before its backlog is read");
    world.feed(0, [Event::WallClock(UnixTime(1_000))]);
    world.sites[0].disk.rows_read();
    let (mut steps, mut most) = (0, 0);
    while is_reading(&world) {
        world.advance_ms(10);
        most = most.max(world.sites[0].disk.rows_read());
        steps += 1;
    }
    assert!(steps > 5 && most <= ROWS_IN_A_STEP, "{most} rows in one of {steps} steps");
    let engine = &mut world.sites[0].engine;
    let reminders =
        engine.shards.get_mut(&ZERO).and_then(Shard::outputs_mut).map(|it| it.reminders_pending());
    assert_eq!((engine.messages_pending(), reminders), (PAIRS as u64, Some(REMINDERS)));
}

#[test]
fn a_backlog_is_sent_at_the_pace_of_the_answers() {
    let mut world = World::alone(1);
    let limits = world.limits.engine;
    let window = limits.backlog_window as usize;
    let sent =
        |world: &mut World| world.take(0).iter().filter(|seen| matches!(seen, Seen::Message(_))).count();
    restart_with_backlog(&mut world, FEWER_PAIRS);
    world.advance_ms(200);
    assert_eq!(sent(&mut world), window);

    // Pairs are read in the order of their rows, so these three are among the pairs that have sent.
    let mut senders: Vec<String> = (0..FEWER_PAIRS).map(|number| format!("s{number}")).collect();
    senders.sort_by_key(|id| keys::outbox(&key(id), &key("r"), NUMBER));
    for id in &senders[..3] {
        let message = Arc::new(PendingMessage {
            sender: address(id),
            receiver: address("r"),
            sequence: NUMBER,
            id: [0; 32],
            method: "m".into(),
            arguments: vec![0x90].into(),
        });
        world.feed(0, [Event::Shard(ZERO, ShardEvent::Delivered { message, refusals: 0, result: Ok(()) })]);
    }
    world.advance_ms(10);
    assert_eq!(sent(&mut world), 3);

    world.advance_ms(limits.backlog_timeout.as_millis() as u64);
    assert_eq!(
        sent(&mut world),
        window,
        "receivers that do not answer block the others only until the timeout"
    );
}

#[test]
fn a_message_waits_for_earlier_ones_that_are_not_read_yet() {
    let mut world = World::alone(1);
    let mut sender = last_sender(&world);
    (0..3).for_each(|_| send(&mut world, &mut sender));
    with_backlog(&mut world, FEWER_PAIRS);
    assert_eq!(sent_numbers(&mut world), [0_u64; 0]);
    send(&mut world, &mut sender);
    assert!(is_reading(&world));
    // Delivery first sends the messages of pairs that it has read earlier.
    read_all(&mut world);
    assert_eq!(sent_numbers(&mut world), [1, 2, 3, 4]);
    assert_eq!(
        world.sites[0].engine.messages_pending(),
        FEWER_PAIRS as u64 + 4,
        "each message is counted once"
    );
}

#[test]
fn pruned_messages_are_not_sent_although_their_rows_are_still_on_the_disk() {
    let mut world = World::alone(1);
    let mut writer = last_sender(&world);
    (0..3).for_each(|_| send(&mut world, &mut writer));
    with_backlog(&mut world, FEWER_PAIRS);
    world.writes = false;
    let (sender, receiver) = (ActorKey::of(&writer.address), key("receiver"));
    let command = Command::Acknowledged { sender, receiver, up_to: 2 };
    let commit = Commit::of(command, None);
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Commit(commit))]);
    world.finish(0);
    assert!(is_reading(&world));
    read_all(&mut world);
    assert_eq!(world.sites[0].disk.rows_of(disk_tables::OUTBOX), FEWER_PAIRS + 3);
    assert_eq!(world.sites[0].engine.messages_pending(), FEWER_PAIRS as u64 + 1);
}

#[test]
fn a_step_that_is_committed_after_a_failed_transfer_sends_its_messages() {
    let mut world = World::three();
    world.advance_ms(1_000);
    (world.writes, world.evicts) = (false, false);
    let mut writer = world.writer(0, "sender");
    send(&mut world, &mut writer);
    // The transfer begins at the end of a batch, so only an event of a later batch can make it fail.
    let seen = world.seen(0, Event::Shard(ZERO, ShardEvent::HandOver { to: OTHER }));
    assert!(seen.contains(&Seen::Evict(ZERO, true)), "{seen:?}");
    world.feed(0, [Event::PeerDown(OTHER)]);
    // The step is committed while the actors leave memory. Its rows are written later.
    world.writes = true;
    world.settle();
    assert_eq!(world.sites[0].disk.rows_of(disk_tables::OUTBOX), 0);
    assert_eq!(sent_numbers(&mut world), [0_u64; 0], "the shard is not served yet");
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Evicted)]);
    world.advance_ms(1_000);
    assert_eq!(sent_numbers(&mut world).first(), Some(&1));
}

#[test]
fn large_reminders_are_read_in_many_turns() {
    const LARGE: usize = 200;
    let mut world = World::alone(1);
    let row = ReminderRow {
        due_unix_ms: u64::MAX / 2,
        every_ms: None,
        misfire: MisfirePolicy::Once,
        set_by: ObjectId::from_bytes([1; 32]),
        method: "ring".into(),
        arguments: vec![0; 100_000].into(),
    };
    let put = |number| {
        Change::put(disk_tables::REMINDER, keys::reminder(&key(&format!("a{number}")), "r"), row.encode())
    };
    world.sites[0].disk.apply(&(0..LARGE).map(put).collect::<Vec<_>>());
    world.crash(0);
    world.restart(0);
    while world.leader().is_none() {
        world.advance_ms(10);
    }
    assert!(is_reading(&world), "20 MB take more than two slices");
    read_all(&mut world);
}

#[test]
fn large_messages_are_read_in_many_slices() {
    const LARGE: usize = 16;
    let mut world = World::alone(1);
    for number in 0..LARGE {
        let mut writer = world.writer(0, &format!("s{number}"));
        let (from, to) = (writer.address.clone(), address("receiver"));
        let sent = Outgoing { from, to, method: "m".into(), arguments: vec![0; 900_000], durable: true };
        let (commit, _) =
            writer.draft(Draft { sends: vec![sent], ..Draft::new("pay".into(), InvocationSource::Call) });
        world.feed(0, [Event::Shard(ZERO, ShardEvent::Commit(commit))]);
    }
    world.advance_ms(1_000);
    world.take(0);
    world.crash(0);
    world.restart(0);
    let sent_in_steps = (0..500).map(|_| {
        world.advance_ms(10);
        world.take(0).iter().filter(|seen| matches!(seen, Seen::Message(_))).count()
    });
    let sent: Vec<usize> = sent_in_steps.filter(|sent| *sent > 0).collect();
    assert!(sent.iter().sum::<usize>() >= LARGE && sent[0] <= 9, "large messages in each step: {sent:?}");
}
