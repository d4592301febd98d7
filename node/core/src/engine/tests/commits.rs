//! Tests group commit, its callbacks, and linearizable reads.

use std::sync::Arc;

use gritmesh_actor::{Draft, InvocationSource, Outgoing, ReminderChange, ReminderInfo, SENDS_PER_STEP_MAX};
use gritmesh_runtime::{ActorAddress, DiskError, FailureCode, ShardId, UnixTime};
use gritmesh_shard::{ActorKey, Command, OutboxLimits, PendingMessage};

use super::world::{Seen, World, ZERO, delivered, on_commit};
use crate::disk_tables;
use crate::engine::Event;
use crate::limits::EngineLimits;
use crate::shard::{Commit, ShardEvent};

/// Starts one engine that serves its shards. From then on, the test itself completes the writes.
fn by_hand(shards: u32) -> World {
    let mut world = World::alone(shards);
    world.writes = false;
    world
}

fn results(results: &super::world::Results) -> Vec<Result<(), FailureCode>> {
    results.lock().clone()
}

/// A command that does not depend on the head of its actor.
fn resume(id: &str) -> Command {
    Command::Resume { actor: ActorKey::of(&ActorAddress::new("t", id).unwrap()) }
}

fn outgoing(id: &str, durable: bool) -> Outgoing {
    let (from, to) = (ActorAddress::new("t", "sender").unwrap(), ActorAddress::new("t", id).unwrap());
    Outgoing { from, to, method: "m".into(), arguments: vec![0x90], durable }
}

fn plain(id: &str) -> (Event, super::world::Results) {
    let (on_commit, results) = on_commit();
    let commit = Commit::of(resume(id), Some(on_commit));
    (Event::Shard(ZERO, ShardEvent::Commit(commit)), results)
}

#[test]
fn callers_are_notified_only_when_their_step_is_committed() {
    let mut world = by_hand(1);
    let mut writer = world.writer(0, "alice");
    let opened = world.commit(0, &mut writer, b"1");
    assert_eq!((results(&opened), world.sites[0].writes.len()), (vec![], 1));
    assert!(world.sites[0].writes[0].1.sync, "an acknowledged step must be synced");
    world.finish(0);
    assert_eq!(results(&opened), [Ok(())]);
    assert_eq!(
        (world.steps(0, "alice"), world.sites[0].writes.len()),
        (0, 0),
        "the tables are written later"
    );
    world.advance_ms(500);
    world.finish(0);
    assert_eq!(world.steps(0, "alice"), 1);
}

#[test]
fn one_write_is_in_flight_and_proposals_wait_for_it() {
    let mut world = by_hand(1);
    let (mut first, mut second) = (world.writer(0, "alice"), world.writer(0, "bob"));
    let one = world.commit(0, &mut first, b"1");
    let others: Vec<_> = (0..5).map(|_| world.commit(0, &mut second, b"x")).collect();
    let last = world.commit(0, &mut first, b"2");
    assert_eq!(world.sites[0].writes.len(), 1);
    let before = world.sites[0].disk.rows_of(disk_tables::LOG);
    world.finish(0);
    assert_eq!(results(&one), [Ok(())]);
    assert_eq!(world.sites[0].writes.len(), 1);
    world.finish(0);
    assert!(others.iter().chain([&last]).all(|on_commit| results(on_commit) == [Ok(())]));
    assert_eq!(
        world.sites[0].disk.rows_of(disk_tables::LOG),
        before + 2,
        "all waiting commands share one entry"
    );
    world.advance_ms(500);
    world.finish(0);
    assert_eq!((world.steps(0, "alice"), world.steps(0, "bob")), (2, 5));
}

#[test]
fn several_shards_share_one_batch() {
    let mut world = by_hand(4);
    let commits = (0..4).map(|shard| {
        let mut writer = world.writer_in(ShardId(shard));
        let (commit, results) = writer.step(b"1");
        (Event::Shard(ShardId(shard), ShardEvent::Commit(commit)), results)
    });
    let (events, callbacks): (Vec<_>, Vec<_>) = commits.unzip();
    world.feed(0, events);
    assert_eq!(world.sites[0].writes.len(), 1);
    world.finish(0);
    assert!(callbacks.iter().all(|on_commit| results(on_commit) == [Ok(())]));
    world.advance_ms(500);
    assert_eq!(world.sites[0].writes.len(), 1, "their tables share a batch too");
}

#[test]
fn a_step_on_an_old_head_is_refused_and_later_callbacks_get_their_own_results() {
    let mut world = by_hand(1);
    let (mut writer, mut rival) = (world.writer(0, "alice"), world.writer(0, "alice"));
    let (first, one) = writer.step(b"1");
    let (second, two) = rival.step(b"2");
    let (third, three) = writer.step(b"3");
    let commit = |commit| Event::Shard(ZERO, ShardEvent::Commit(commit));
    world.feed(0, [first, second, third].map(commit));
    world.finish(0);
    assert_eq!((results(&one), results(&three)), (vec![Ok(())], vec![Ok(())]));
    assert_eq!(results(&two), [Err(FailureCode::NotDelivered)]);
}

#[test]
fn observers_wait_for_earlier_commands() {
    let mut world = by_hand(1);
    let mut writer = world.writer(0, "alice");
    let (at_once, first) = on_commit();
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Observe(at_once))]);
    assert_eq!(results(&first), [Ok(())], "no earlier command is pending");
    let step = world.commit(0, &mut writer, b"1");
    let (behind, second) = on_commit();
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Observe(behind))]);
    let queued = world.commit(0, &mut writer, b"2");
    let (last, third) = on_commit();
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Observe(last))]);
    assert_eq!((results(&step), results(&second), results(&third)), (vec![], vec![], vec![]));
    world.finish(0);
    assert_eq!((results(&step), results(&second)), (vec![Ok(())], vec![Ok(())]));
    assert_eq!((results(&queued), results(&third)), (vec![], vec![]));
    world.finish(0);
    assert_eq!((results(&queued), results(&third)), (vec![Ok(())], vec![Ok(())]));
}

#[test]
fn an_observer_without_earlier_commands_does_not_wait_for_the_disk() {
    let mut world = by_hand(2);
    let mut writer = world.writer_in(ShardId(1));
    world.commit(0, &mut writer, b"1");
    let (on_commit, opened) = on_commit();
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Observe(on_commit))]);
    assert_eq!((results(&opened), world.sites[0].writes.len()), (vec![Ok(())], 1));
}

#[test]
fn calls_wait_until_the_last_step_of_their_actor_is_on_the_disk() {
    let mut world = by_hand(1);
    let mut writer = world.writer(0, "x");
    world.commit(0, &mut writer, b"1");
    assert_eq!(world.submit(10_000), [], "the step is not committed");
    let other = world.envelope(10_000, false, "t/y", "m");
    assert_eq!(world.seen(0, Event::Submit(other)), delivered(), "another actor has no pending step");
    world.finish(0);
    assert_eq!(world.take(0), [], "the step is committed, but the head is not on the disk");
    world.finish(0);
    assert_eq!(world.take(0), delivered());
}

#[test]
fn a_refused_step_does_not_block_its_actor() {
    let mut world = by_hand(1);
    let mut writer = world.writer(0, "x");
    world.commit(0, &mut writer, b"1");
    let mut rival = world.writer(0, "x");
    let refused = world.commit(0, &mut rival, b"2");
    world.finish(0);
    world.finish(0);
    world.advance_ms(500);
    world.finish(0);
    assert_eq!(results(&refused), [Err(FailureCode::NotDelivered)]);
    assert_eq!(world.submit(1_000), delivered());
}

#[test]
fn a_node_that_does_not_lead_refuses_commits() {
    let mut world = World::new(1, 1);
    let (event, opened) = plain("a");
    let (observer, observed) = on_commit();
    world.feed(0, [event, Event::Shard(ZERO, ShardEvent::Observe(observer))]);
    assert_eq!(results(&opened), [Err(FailureCode::NotDelivered)]);
    assert_eq!(results(&observed), [Err(FailureCode::NotDelivered)]);
}

#[test]
fn the_number_of_waiting_commits_is_limited() {
    let mut world = by_hand(1);
    let callbacks: Vec<_> = (0..EngineLimits::PRODUCTION.waiting + 10)
        .map(|_| {
            let (event, results) = plain("a");
            world.feed(0, [event]);
            results
        })
        .collect();
    let refused =
        callbacks.iter().filter(|on_commit| results(on_commit) == [Err(FailureCode::Overloaded)]).count();
    assert!((9..=10).contains(&refused), "{refused}");
    world.writes = true;
    world.settle();
    assert!(callbacks.iter().all(|on_commit| on_commit.lock().len() == 1), "each callback is called once");
}

#[test]
fn a_full_disk_refuses_and_recovers() {
    let mut world = by_hand(1);
    let mut writer = world.writer(0, "alice");
    let proposed = world.commit(0, &mut writer, b"1");
    let (event, queued) = plain("a");
    world.feed(0, [event]);
    world.complete(0, Err(DiskError::Full));
    assert_eq!(results(&queued), [Err(FailureCode::DiskFull)], "it was certainly not committed");
    let (event, late) = plain("a");
    world.feed(0, [event]);
    assert_eq!(results(&late), [Err(FailureCode::DiskFull)]);
    world.advance_ms(490);
    assert_eq!(world.sites[0].writes.len(), 0, "the engine waits before it retries");
    world.advance_ms(10);
    assert_eq!(world.sites[0].writes.len(), 1);
    world.advance_ms(5_000);
    assert_eq!(world.sites[0].writes.len(), 1, "a running write is not repeated");
    world.complete(0, Err(DiskError::Full));
    world.advance_ms(500);
    assert_eq!(results(&proposed), []);
    world.finish(0);
    assert_eq!(results(&proposed), [Ok(())]);
    let (event, again) = plain("a");
    world.feed(0, [event]);
    while !world.sites[0].writes.is_empty() {
        world.finish(0);
    }
    assert_eq!(results(&again), [Ok(())]);
}

/// Commands in flight still fit on the disk, and later ones are refused at once.
#[test]
fn a_nearly_full_disk_accepts_commands_in_flight_and_refuses_new_ones() {
    let mut world = by_hand(1);
    let mut writer = world.writer(0, "alice");
    let proposed = world.commit(0, &mut writer, b"1");
    let (event, queued) = plain("a");
    world.feed(0, [event]);
    world.sites[0].disk.set_full(true);
    let (event, late) = plain("a");
    world.feed(0, [event]);
    assert_eq!((results(&queued), results(&late)), (vec![], vec![Err(FailureCode::DiskFull)]));
    world.finish(0);
    world.finish(0);
    assert_eq!((results(&proposed), results(&queued)), (vec![Ok(())], vec![Ok(())]));
    let (observer, observed) = on_commit();
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Observe(observer))]);
    assert_eq!(results(&observed), [Ok(())], "an observer needs no disk space");
    world.sites[0].disk.set_full(false);
    let (event, again) = plain("a");
    world.feed(0, [event]);
    world.finish(0);
    assert_eq!(results(&again), [Ok(())]);
}

#[test]
fn writes_to_an_overloaded_disk_are_retried_and_no_commit_is_refused() {
    let mut world = by_hand(1);
    let mut writer = world.writer(0, "alice");
    let proposed = world.commit(0, &mut writer, b"1");
    world.complete(0, Err(DiskError::Overloaded));
    let queued = world.commit(0, &mut writer, b"2");
    world.advance_ms(20);
    world.finish(0);
    world.finish(0);
    assert_eq!((results(&proposed), results(&queued)), (vec![Ok(())], vec![Ok(())]));
}

#[test]
fn a_failed_disk_stops_the_engine_and_ends_all_commits() {
    let mut world = by_hand(1);
    let mut writer = world.writer(0, "alice");
    let proposed = world.commit(0, &mut writer, b"1");
    let queued = world.commit(0, &mut writer, b"2");
    world.complete(0, Err(DiskError::Closed));
    assert!(world.take(0).iter().any(|seen| matches!(seen, Seen::Fatal(_))));
    assert_eq!(results(&proposed), [Err(FailureCode::Unknown)]);
    assert_eq!(results(&queued), [Err(FailureCode::NotDelivered)]);
    let (event, late) = plain("a");
    world.feed(0, [event]);
    assert_eq!((results(&late), world.sites[0].writes.len()), (vec![Err(FailureCode::NotDelivered)], 0));
    assert_eq!(world.sites[0].leases[&ZERO].as_nanos(), 0);
}

#[test]
fn an_entry_that_cannot_be_applied_is_not_recorded_as_applied() {
    let mut world = by_hand(1);
    let mut writer = world.writer(0, "alice");
    let proposed = world.commit(0, &mut writer, b"1");
    world.sites[0].disk.break_reading();
    world.finish(0);
    assert!(world.take(0).iter().any(|seen| matches!(seen, Seen::Fatal(_))));
    assert_eq!(world.sites[0].writes.len(), 0, "the record of the applied entry must not reach the disk");
    assert_eq!(results(&proposed), [Err(FailureCode::Unknown)]);
}

#[test]
fn a_refused_step_sends_no_messages() {
    let mut world = World::alone(1);
    let (mut writer, mut rival) = (world.writer(0, "alice"), world.writer(0, "alice"));
    world.commit(0, &mut writer, b"1");
    let sends = [true, false].map(|durable| outgoing("bob", durable)).into();
    let (commit, refused) = rival.draft(Draft { sends, ..Draft::new("set".into(), InvocationSource::Call) });
    assert_eq!(world.seen(0, Event::Shard(ZERO, ShardEvent::Commit(commit))), []);
    assert_eq!(results(&refused), [Err(FailureCode::NotDelivered)]);
}

#[test]
fn a_full_outbox_refuses_steps_that_send_more_until_messages_are_acknowledged() {
    let mut world = World::alone(1);
    let mut writer = world.writer(0, "alice");
    let sending = |count| {
        let sends = (0..count).map(|_| outgoing("bob", true)).collect();
        Draft { sends, ..Draft::new("set".into(), InvocationSource::Call) }
    };
    let event = |commit| Event::Shard(ZERO, ShardEvent::Commit(commit));
    for _ in 0..OutboxLimits::PRODUCTION.per_pair / SENDS_PER_STEP_MAX as u64 {
        let (commit, accepted) = writer.draft(sending(SENDS_PER_STEP_MAX));
        world.feed(0, [event(commit)]);
        assert_eq!(results(&accepted), [Ok(())]);
    }
    // The actor makes its second step before it learns that its first step is refused.
    let ((first, one), (second, two)) = (writer.draft(sending(1)), writer.step(b"1"));
    world.feed(0, [first, second].map(event));
    assert_eq!([results(&one), results(&two)], [[Err(FailureCode::Overloaded)]; 2]);
    world.advance_ms(500);
    let mut writer = world.writer(0, "alice");
    let silent = world.commit(0, &mut writer, b"2");
    assert_eq!(results(&silent), [Ok(())], "a step without messages needs no room");
    let message = PendingMessage {
        sender: writer.address.clone(),
        receiver: outgoing("bob", true).to,
        sequence: 1,
        id: [0; 32],
        method: "m".into(),
        arguments: [0x90].into(),
    };
    let delivered = ShardEvent::Delivered { message: Arc::new(message), refusals: 0, result: Ok(()) };
    world.feed(0, [Event::Shard(ZERO, delivered)]);
    let (commit, accepted) = writer.draft(sending(1));
    world.feed(0, [event(commit)]);
    assert_eq!(results(&accepted), [Ok(())]);
}

#[test]
fn messages_and_reminders_are_sent_when_their_step_is_committed() {
    let mut world = by_hand(1);
    world.feed(0, [Event::WallClock(UnixTime(1_000))]);
    let mut writer = world.writer(0, "alice");
    let reminder = ReminderInfo {
        name: "r".into(),
        due_unix_ms: 3_000,
        every_ms: None,
        misfire: gritmesh_actor::MisfirePolicy::Once,
        method: "m".into(),
    };
    let (commit, _) = writer.draft(Draft {
        sends: vec![outgoing("bob", true), outgoing("carol", false)],
        reminders: vec![ReminderChange::Set { reminder, arguments: vec![0x90] }],
        ..Draft::new("set".into(), InvocationSource::Call)
    });
    assert_eq!(world.seen(0, Event::Shard(ZERO, ShardEvent::Commit(commit))), []);
    world.finish(0);
    let mut seen = world.take(0);
    seen.sort_by_key(|seen| format!("{seen:?}"));
    assert_eq!(
        seen,
        [Seen::Forwarded("carol".into()), Seen::Message(1)].map(|it| match it {
            Seen::Forwarded(_) => Seen::Forwarded(outgoing("carol", false).to.to_string()),
            other => other,
        })
    );
    world.advance_ms(1_900);
    assert_eq!(world.take(0), []);
    world.advance_ms(100);
    assert_eq!(world.take(0)[0], Seen::Fired("r".into(), false));
}

#[test]
fn pausing_an_actor_removes_it_from_memory() {
    let mut world = World::alone(1);
    let address = ActorAddress::new("t", "x").unwrap();
    let row = gritmesh_shard::PausedRow { time_unix_ms: 1, reason: "it panics".into() };
    let (on_commit, opened) = on_commit();
    let command = Command::Pause { actor: ActorKey::of(&address), row };
    let commit = Commit::of(command, Some(on_commit));
    let seen = world.seen(0, Event::Shard(ZERO, ShardEvent::Commit(commit)));
    assert_eq!(seen, [Seen::EvictActor(address.to_string())]);
    assert_eq!(results(&opened), [Ok(())]);
    world.advance_ms(500);
    assert!(gritmesh_shard::paused(&world.sites[0].disk, &address).unwrap().is_some());
}
