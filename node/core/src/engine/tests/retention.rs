//! Answers under an idempotency key and dead letters are kept for their retention periods, and not much longer.

use gritmesh_actor::{Draft, InvocationSource};
use gritmesh_runtime::{Failure, FailureCode, UnixTime};
use gritmesh_sharding::ReplicaLimits;

use std::time::Duration;

use super::world::{ANSWERS_KEPT, LETTERS_KEPT, ME, OTHER, Results, THIRD, World, ZERO};
use crate::disk_tables;
use crate::engine::Event;
use crate::shard::ShardEvent;

/// The fixed time at which actors in this test world make their steps.
const MADE_MS: u64 = 1_000;
const KEPT_MS: u64 = ANSWERS_KEPT.as_millis() as u64;

fn answer(world: &mut World, site: usize, id: &str, keys: u32) -> Vec<Results> {
    let mut writer = world.writer(site, id);
    let commit = |key: u32| {
        let origin = InvocationSource::Keyed { key: key.to_be_bytes().into(), request: None };
        let (commit, results) =
            writer.draft(Draft { answer: Some(Ok(vec![1])), ..Draft::new("add".into(), origin) });
        world.feed(site, [Event::Shard(ZERO, ShardEvent::Commit(commit))]);
        results
    };
    let results = (0..keys).map(commit).collect();
    // The tables are written a little later than the log.
    world.advance_ms(1_000);
    results
}

/// The correct wall time.
fn wall(world: &World) -> u64 {
    MADE_MS + world.now.as_nanos() / 1_000_000
}

fn second(world: &mut World, unix_ms: u64) {
    for site in 0..world.sites.len() {
        world.feed(site, [Event::WallClock(UnixTime(unix_ms))]);
    }
    world.advance_ms(1_000);
}

fn answers(world: &World, site: usize) -> usize {
    world.sites[site].disk.rows_of(disk_tables::IDEMPOTENCY_RECORD)
}

#[test]
fn answers_expire_after_the_retention_period_and_not_earlier() {
    let mut world = World::three();
    let results = answer(&mut world, 0, "alice", 3);
    assert!(results.iter().all(|results| *results.lock() == [Ok(())]));
    // The last answer was given a second ago, so its age becomes a second less than the retention period.
    world.now += ANSWERS_KEPT.saturating_sub(Duration::from_secs(2));
    let shown = wall(&world);
    second(&mut world, shown);
    assert_eq!((answers(&world, 0), answers(&world, 2)), (3, 3), "no answer expires early");
    let shown = wall(&world);
    second(&mut world, shown + 5_000);
    assert_eq!(answers(&world, 0), 3, "a round has just ended, and the next one has not started");
    world.now += ANSWERS_KEPT / 24;
    let shown = wall(&world);
    second(&mut world, shown);
    assert_eq!((0..3).map(|site| answers(&world, site)).collect::<Vec<_>>(), [0, 0, 0]);
}

/// Creates `messages` dead letters.
fn refuse(world: &mut World, messages: u64) {
    let mut writer = world.writer(0, "bob");
    for sequence in 1..=messages {
        let (from, id) = ("t/alice".parse().expect("an address"), [1; 32]);
        let origin = InvocationSource::Message {
            from,
            sequence,
            id,
            refusals: 0,
            held_from: 1,
            log_index: 0,
            arguments: None,
        };
        let dead_letter = Some(Failure::new(FailureCode::ActorError, "no"));
        let (commit, results) = writer.draft(Draft { dead_letter, ..Draft::new("pay".into(), origin) });
        world.feed(0, [Event::Shard(ZERO, ShardEvent::Commit(commit))]);
        world.advance_ms(1_000);
        assert_eq!(*results.lock(), [Ok(())]);
    }
}

#[test]
fn dead_letters_expire_after_their_own_retention_period() {
    let mut world = World::three();
    refuse(&mut world, 3);
    let pauses = [Duration::ZERO, LETTERS_KEPT.saturating_sub(Duration::from_secs(10)), LETTERS_KEPT / 24];
    let left = pauses.map(|pause| {
        world.now += pause;
        let shown = wall(&world);
        second(&mut world, shown);
        [0, 1, 2].map(|site| world.sites[site].disk.rows_of(disk_tables::DEAD_LETTER))
    });
    assert_eq!(left, [[3; 3], [3; 3], [0; 3]]);
}

#[test]
fn a_letter_from_a_clock_that_is_behind_does_not_expire_early() {
    let mut world = World::alone(1);
    let pass = |world: &mut World, pause: Duration| {
        world.now += pause;
        let shown = wall(world);
        second(world, shown);
        world.sites[0].disk.rows_of(disk_tables::DEAD_LETTER)
    };
    pass(&mut world, Duration::ZERO);
    pass(&mut world, 2 * LETTERS_KEPT);
    // The actors of this test world still date their steps with the same fixed time.
    refuse(&mut world, 1);
    assert_eq!([LETTERS_KEPT / 24, LETTERS_KEPT].map(|pause| pass(&mut world, pause)), [1, 0]);
}

#[test]
fn a_shard_clock_that_has_started_far_ahead_expires_no_letter_early() {
    let mut world = World::alone(1);
    refuse(&mut world, 1);
    // No time is stored yet, as on a replica that has never led. So the shard's clock starts from the wall clock.
    world.restart(0);
    world.advance_ms(1_000);
    let ahead = wall(&world) + 365 * KEPT_MS;
    second(&mut world, ahead);
    let left = [LETTERS_KEPT / 24, LETTERS_KEPT].map(|pause| {
        world.now += pause;
        let shown = wall(&world);
        second(&mut world, shown);
        world.sites[0].disk.rows_of(disk_tables::DEAD_LETTER)
    });
    assert_eq!(left, [1, 0]);
}

#[test]
fn a_scan_is_short_and_the_next_one_continues_from_its_end() {
    let mut world = World::alone(1);
    world.limits.engine.further_looks = 1;
    world.restart(0);
    answer(&mut world, 0, "alice", 1_200);
    world.now += ANSWERS_KEPT;
    let left = [688, 176, 0].map(|_| {
        let shown = wall(&world);
        second(&mut world, shown);
        answers(&world, 0)
    });
    assert_eq!(left, [688, 176, 0]);
}

#[test]
fn expired_answers_are_found_again_if_their_removal_could_not_be_proposed() {
    let mut world = World::three();
    answer(&mut world, 0, "alice", 2);
    // Without followers nothing is committed, and the leader steps down.
    world.isolate(0);
    world.now += ANSWERS_KEPT;
    let shown = wall(&world);
    second(&mut world, shown);
    world.advance_ms(10_000);
    assert_eq!((answers(&world, 0), answers(&world, 1)), (2, 2));
    world.heal();
    world.advance_ms(5_000);
    world.now += ANSWERS_KEPT / 24;
    let shown = wall(&world);
    second(&mut world, shown);
    assert_eq!((0..3).map(|site| answers(&world, site)).collect::<Vec<_>>(), [0, 0, 0]);
}

#[test]
fn a_jump_of_the_wall_clock_expires_no_answers() {
    for jump in [2 * KEPT_MS, 1_000 * KEPT_MS, u64::MAX / 2] {
        let mut world = World::three();
        answer(&mut world, 0, "alice", 3);
        for _ in 0..3 {
            // The wall clocks of all nodes jump forward, back, and to 1970.
            for shown in [wall(&world) + jump, wall(&world), 0] {
                world.now += ANSWERS_KEPT / 24;
                second(&mut world, shown);
                assert_eq!(answers(&world, 0), 3, "{shown}");
            }
        }
    }
}

#[test]
fn a_leader_stamps_answers_with_the_time_of_the_shard() {
    let mut world = World::alone(1);
    answer(&mut world, 0, "alice", 1);
    let shown = wall(&world);
    second(&mut world, shown);
    // The actors of this test world still date their steps with the same fixed time, as if their clock had
    // stopped.
    world.now += ANSWERS_KEPT / 2;
    let shown = wall(&world);
    second(&mut world, shown);
    answer(&mut world, 0, "bob", 1);
    world.now += ANSWERS_KEPT / 2 + Duration::from_secs(10);
    let shown = wall(&world);
    second(&mut world, shown);
    assert_eq!(answers(&world, 0), 1, "only the older answer has expired");
}

#[test]
fn a_new_leader_continues_the_time_of_the_log() {
    let mut world = World::three();
    answer(&mut world, 0, "alice", 3);
    world.crash(0);
    world.now += ANSWERS_KEPT.saturating_sub(Duration::from_secs(60));
    world.advance_ms(5_000);
    let leader = world.leader().expect("another one leads");
    let shown = wall(&world) + 5 * KEPT_MS;
    second(&mut world, shown);
    assert_eq!(answers(&world, leader), 3, "although its wall clock is far ahead");
    world.now += ANSWERS_KEPT / 12;
    let shown = wall(&world) + 5 * KEPT_MS;
    second(&mut world, shown);
    assert_eq!(answers(&world, leader), 0);
}

#[test]
fn a_snapshot_contains_the_time_of_its_shard() {
    let mut world = World::three_with(ReplicaLimits { kept_entries: 4, ..ReplicaLimits::default() });
    world.crash(2);
    answer(&mut world, 0, "alice", 30);
    // After these steps, the leader compacts its log, and the remaining entries contain no answers.
    let mut bob = world.writer(0, "bob");
    (0..100).for_each(|state| drop(world.commit(0, &mut bob, &[state])));
    world.advance_ms(1_000);
    world.restart(2);
    world.advance_ms(5_000);
    assert_eq!((answers(&world, 2), world.steps(2, "bob")), (30, 100));
    // The third node has applied no answer since the snapshot, so it can know the time of the shard's clock
    // only from the snapshot.
    world.want(&[ME, OTHER, THIRD], THIRD);
    world.advance_ms(5_000);
    assert!(world.leads(2));
    let shown = wall(&world) + 5 * KEPT_MS;
    second(&mut world, shown);
    assert_eq!(answers(&world, 2), 30, "although its wall clock is far ahead");
}

#[test]
fn the_first_answer_is_written_together_with_its_time() {
    let mut world = World::three();
    // The engine gets no wall clock before the restart. So it does not store the time of the shard's clock at
    // intervals, but only together with the first answer.
    answer(&mut world, 0, "alice", 3);
    (0..3).for_each(|site| world.crash(site));
    (0..3).for_each(|site| world.restart(site));
    world.advance_ms(5_000);
    let leader = world.leader().expect("one of them leads");
    let shown = wall(&world) + 5 * KEPT_MS;
    second(&mut world, shown);
    assert_eq!(answers(&world, leader), 3, "although its wall clock is far ahead");
}

#[test]
fn expiry_keeps_up_with_a_busy_actor() {
    let mut world = World::three();
    answer(&mut world, 0, "alice", 2_000);
    world.now += ANSWERS_KEPT;
    let shown = wall(&world);
    second(&mut world, shown);
    assert_eq!(answers(&world, 0), 0);
}
