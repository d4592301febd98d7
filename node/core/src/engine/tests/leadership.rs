//! Tests the transfer and the loss of leadership.

use std::time::Duration;

use gritmesh_runtime::{FailureCode, UnixTime};
use gritmesh_sharding::ReplicaOptions;

use super::world::{FOURTH, ME, OTHER, Seen, THIRD, World, ZERO, delivered, on_commit};
use crate::engine::Event;
use crate::shard::ShardEvent;
use crate::wire::LogMessages;

fn want_other() -> Event {
    Event::Shard(ZERO, ShardEvent::SetTarget { voters: vec![ME, OTHER, THIRD], leader: OTHER })
}

#[test]
fn leadership_is_transferred_after_the_actors_have_left_memory() {
    let mut world = World::three();
    world.evicts = false;
    assert_eq!(world.seen(0, want_other()), [Seen::Evict(ZERO, true)]);
    assert_eq!(world.submit(10_000), [], "a local call waits");
    assert_eq!(world.receive(0, false, 1), [], "a call from a peer waits too");
    let mut writer = world.writer(0, "last");
    let last = world.commit(0, &mut writer, b"farewell");
    assert_eq!(*last.lock(), [Ok(())], "actors that leave memory may still make steps");
    world.advance_ms(500);
    assert!(world.leads(0));
    world.evicts = true;
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Evicted)]);
    world.advance_ms(200);
    assert_eq!(world.leader(), Some(1));
    let seen = world.take(0);
    assert!(seen.contains(&Seen::LostLeadership(ZERO)), "{seen:?}");
    assert!(seen.iter().any(|seen| matches!(seen, Seen::Sent(OTHER, _))), "{seen:?}");
    assert!(seen.contains(&Seen::Redirected(OTHER, 77, Some(OTHER))), "{seen:?}");
    assert_eq!(world.steps(1, "last"), 1);
}

#[test]
fn a_transfer_waits_for_a_long_handler_and_commits_its_step() {
    let mut world = World::three();
    world.evicts = false;
    world.feed(0, [want_other()]);
    let mut writer = world.writer(0, "slow");
    world.advance_ms(20_000);
    let step = world.commit(0, &mut writer, b"done");
    assert_eq!(*step.lock(), [Ok(())]);
    world.evicts = true;
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Evicted)]);
    world.advance_ms(200);
    assert_eq!((world.leader(), world.steps(1, "slow")), (Some(1), 1));
}

#[test]
fn calls_of_running_handlers_are_delivered_during_a_transfer() {
    let mut world = World::three();
    world.evicts = false;
    world.feed(0, [want_other()]);
    world.take(0);
    assert_eq!(world.submit(10_000), [], "no handler waits for it");
    assert_eq!(world.submit_from("t/caller"), delivered());
    // A call activated its actor after the eviction started, so another eviction is needed.
    assert_eq!(world.seen(0, Event::Shard(ZERO, ShardEvent::Evicted)), [Seen::Evict(ZERO, true)]);
    assert!(world.leads(0));
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Evicted)]);
    world.advance_ms(200);
    assert_eq!(world.leader(), Some(1));
}

#[test]
fn a_transfer_ends_although_each_eviction_loads_another_actor() {
    let mut world = World::three();
    world.evicts = false;
    world.feed(0, [want_other()]);
    for _ in 0..10 {
        world.take(0);
        if world.submit_from("t/caller") != delivered() {
            break;
        }
        world.feed(0, [Event::Shard(ZERO, ShardEvent::Evicted)]);
        world.advance_ms(1_000);
    }
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Evicted)]);
    world.advance_ms(200);
    assert_eq!(world.leader(), Some(0), "the transfer has timed out");
}

#[test]
fn a_transfer_waits_for_pending_commits() {
    let mut world = World::three();
    world.writes = false;
    let mut writer = world.writer(0, "a");
    let step = world.commit(0, &mut writer, b"1");
    world.feed(0, [want_other()]);
    assert!(world.replica(0).is_some_and(|status| status.transferring.is_none()));
    world.writes = true;
    world.settle();
    assert_eq!(*step.lock(), [Ok(())]);
    world.advance_ms(300);
    assert_eq!(world.leader(), Some(1));
}

#[test]
fn a_shard_is_served_again_if_its_transfer_times_out() {
    let mut world = World::three();
    world.cut_link(0, 1);
    world.feed(0, [want_other()]);
    assert_eq!(world.leader(), None);
    world.take(0);
    assert_eq!(world.submit(10_000), []);
    world.advance_ms(500);
    assert_eq!((world.leader(), world.leads(0)), (None, true));
    world.advance_ms(200);
    assert_eq!(world.leader(), Some(0));
    assert_eq!(world.take(0), delivered());
    let mut writer = world.writer(0, "a");
    let step = world.commit(0, &mut writer, b"1");
    assert_eq!(*step.lock(), [Ok(())]);
}

/// A restarted replica cannot lead for one election timeout, because it has forgotten its promises.
#[test]
fn a_transfer_to_a_restarted_node_hardly_delays_calls() {
    for (is_noticed, longest_ms) in [(true, 200), (false, 700)] {
        let mut world = World::three();
        world.crash(1);
        if is_noticed {
            world.feed(0, [Event::Lost { peer: OTHER, unsent: vec![] }]);
        }
        world.advance_ms(500);
        world.restart(1);
        let mut unserved_ms = 0;
        for step in 0..300 {
            if step % 100 == 0 {
                // Control repeats the target placement every second.
                world.feed(0, [want_other()]);
            }
            world.advance_ms(10);
            unserved_ms += if world.leader().is_none() { 10 } else { 0 };
        }
        assert!(unserved_ms <= longest_ms, "{unserved_ms} ms, restart noticed: {is_noticed}");
        assert_eq!(world.leader(), Some(1), "the restarted node leads in the end");
    }
}

#[test]
fn a_shard_is_served_again_at_once_if_the_new_leader_dies_before_it_is_asked() {
    let mut world = World::three();
    world.cut_link(0, 1);
    // The transfer waits for this step.
    world.writes = false;
    let mut writer = world.writer(0, "a");
    let step = world.commit(0, &mut writer, b"1");
    world.feed(0, [want_other()]);
    assert_eq!(world.leader(), None);
    world.feed(0, [Event::PeerDown(OTHER)]);
    world.writes = true;
    world.settle();
    assert_eq!(*step.lock(), [Ok(())]);
    assert_eq!(world.leader(), Some(0));
}

#[test]
fn calls_wait_until_the_log_takes_steps_if_the_new_leader_dies_after_it_was_asked() {
    let mut world = World::three();
    world.cut_link(0, 1);
    world.feed(0, [want_other()]);
    world.feed(0, [Event::PeerDown(OTHER)]);
    world.take(0);
    assert_eq!(world.submit(10_000), []);
    world.advance_ms(700);
    assert_eq!(world.take(0), delivered());
    let mut writer = world.writer(0, "a");
    let step = world.commit(0, &mut writer, b"1");
    assert_eq!(*step.lock(), [Ok(())]);
}

#[test]
fn leadership_is_not_transferred_to_an_unreachable_node() {
    let mut world = World::three();
    world.cut_link(0, 1);
    world.advance_ms(1_000);
    world.feed(0, [want_other()]);
    assert_eq!(world.leader(), Some(0), "the shard stays served");
    world.take(0);
    assert_eq!(world.submit(10_000), delivered());
    world.advance_ms(2_000);
    assert_eq!(world.leader(), Some(0));
    world.heal();
    world.advance_ms(1_000);
    assert_eq!(world.leader(), Some(1), "the transfer starts once the node answers");
}

#[test]
fn a_leader_that_must_leave_transfers_to_any_reachable_voter() {
    let mut world = World::three();
    world.cut_link(0, 1);
    world.advance_ms(1_000);
    world.feed(0, [Event::Shard(ZERO, ShardEvent::SetTarget { voters: vec![OTHER, THIRD], leader: OTHER })]);
    world.advance_ms(1_000);
    assert_eq!(world.leader(), Some(2));
}

/// Lets 10 ms pass, in which only the disks of the first and the third node complete writes.
fn advance_without_second_disk(world: &mut World) {
    world.advance_ms(10);
    while let Some(site) = [0, 2].into_iter().find(|site| !world.sites[*site].writes.is_empty()) {
        world.finish(site);
    }
}

/// The voter answers heartbeats and lacks only one entry, so it looks able to lead until a transfer to it fails.
#[test]
fn a_transfer_to_a_voter_whose_disk_stalls_is_not_repeated() {
    for (voters, leader) in [(vec![OTHER, THIRD], 2), (vec![ME, OTHER, THIRD], 0)] {
        let mut world = World::three();
        world.writes = false;
        let mut writer = world.writer(0, "a");
        let step = world.commit(0, &mut writer, b"1");
        (0..20).for_each(|_| advance_without_second_disk(&mut world));
        assert_eq!(*step.lock(), [Ok(())]);
        let mut unserved_ms = 0;
        for _ in 0..5 {
            // Control repeats the target placement every second.
            let target = ShardEvent::SetTarget { voters: voters.clone(), leader: OTHER };
            world.feed(0, [Event::Shard(ZERO, target)]);
            for _ in 0..100 {
                advance_without_second_disk(&mut world);
                unserved_ms += if world.leader().is_none() { 10 } else { 0 };
            }
        }
        assert_eq!(world.leader(), Some(leader), "target {voters:?}");
        assert!(unserved_ms <= 1_000, "{unserved_ms} ms, target {voters:?}");
    }
}

#[test]
fn a_transfer_to_another_build_whose_disk_stalls_is_not_repeated() {
    let mut world = World::three();
    world.writes = false;
    let mut writer = world.writer(0, "a");
    world.commit(0, &mut writer, b"1");
    (0..20).for_each(|_| advance_without_second_disk(&mut world));
    let mut unserved_ms = 0;
    for _ in 0..3 {
        // The node repeats the request every five seconds, while calls need the other build.
        world.feed(0, [Event::Shard(ZERO, ShardEvent::HandOver { to: OTHER })]);
        for _ in 0..500 {
            advance_without_second_disk(&mut world);
            unserved_ms += if world.leader().is_none() { 10 } else { 0 };
        }
    }
    assert!(unserved_ms <= 1_000, "{unserved_ms} ms");
    world.writes = true;
    world.advance_ms(500);
    assert_eq!(world.leader(), Some(0), "the last request has expired");
    world.feed(0, [Event::Shard(ZERO, ShardEvent::HandOver { to: OTHER })]);
    world.advance_ms(300);
    assert_eq!(world.leader(), Some(1));
}

/// A hibernating leader has no recent answers. If it dropped the request, calls would wait for the next one.
#[test]
fn a_hibernating_shard_moves_to_another_build_at_the_first_request() {
    let mut world = World::three();
    world.advance_ms(10_000);
    world.feed(0, [Event::Shard(ZERO, ShardEvent::HandOver { to: OTHER })]);
    world.advance_ms(300);
    assert_eq!(world.leader(), Some(1));
}

fn leader_hibernates(world: &World) -> bool {
    world.replica(0).is_some_and(|status| status.hibernating)
}

/// Lets the leader hibernate while each heartbeat takes one tick to arrive. It then sends its last heartbeat in the
/// tick in which it begins to hibernate, so the answers still count afterwards.
fn hibernate_with_slow_heartbeats(world: &mut World) {
    for _ in 0..400 {
        world.sites[0].frames.clear();
        world.now += ReplicaOptions::default().tick;
        world.handle(0, vec![Event::Tick]);
        if leader_hibernates(world) {
            return world.settle();
        }
        if world.sites[0].frames.is_empty() {
            world.settle();
        }
    }
    panic!("the leader does not hibernate");
}

#[test]
fn a_leader_that_wakes_for_a_waiting_move_sends_heartbeats() {
    let mut world = World::three();
    world.advance_ms(1_000);
    hibernate_with_slow_heartbeats(&mut world);
    // The move waits, because the next leader may have restarted. It has just answered, so nothing wakes the shard.
    world.feed(0, [Event::Lost { peer: OTHER, unsent: vec![] }, want_other()]);
    world.advance_ms(1_000);
    assert!(leader_hibernates(&world));
    world.sites[0].frames.clear();
    world.feed(0, [Event::WallClock(UnixTime(1_000))]);
    assert!(!leader_hibernates(&world), "the move needs a newer answer");
    world.advance_ms(100);
    assert!(!world.sites[0].frames.is_empty(), "the leader sends heartbeats without another event");
    world.advance_ms(1_500);
    assert_eq!(world.leader(), Some(1));
}

#[test]
fn a_voter_stays_while_the_others_have_no_majority_whose_disks_work() {
    let mut world = World::three();
    world.writes = false;
    let mut writer = world.writer(0, "a");
    world.commit(0, &mut writer, b"1");
    (0..200).for_each(|_| advance_without_second_disk(&mut world));
    world.feed(0, [Event::Shard(ZERO, ShardEvent::SetTarget { voters: vec![ME, OTHER], leader: ME })]);
    (0..100).for_each(|_| advance_without_second_disk(&mut world));
    let step = world.commit(0, &mut writer, b"2");
    (0..20).for_each(|_| advance_without_second_disk(&mut world));
    assert_eq!(*step.lock(), [Ok(())], "the shard still commits");
    assert_eq!(world.voters(0), [ME, OTHER, THIRD]);
    world.writes = true;
    world.want(&[ME, OTHER], ME);
}

#[test]
fn a_shard_is_not_served_again_before_its_actors_have_left_memory() {
    let mut world = World::three();
    world.evicts = false;
    world.feed(0, [want_other()]);
    world.feed(0, [Event::PeerDown(OTHER)]);
    world.advance_ms(4_000);
    assert_eq!((world.leader(), world.leads(0)), (None, true));
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Evicted)]);
    assert_eq!(world.leader(), Some(0));
}

#[test]
fn pending_commits_end_when_leadership_is_lost() {
    let mut world = World::three();
    world.isolate(0);
    let mut writer = world.writer(0, "a");
    let proposed = world.commit(0, &mut writer, b"1");
    let (observer, observed) = on_commit();
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Observe(observer))]);
    assert_eq!((proposed.lock().len(), observed.lock().len()), (0, 0));
    world.writes = false;
    world.feed(0, [Event::Tick]);
    world.advance_ms(600);
    let mut other = world.writer(0, "b");
    let queued = world.commit(0, &mut other, b"2");
    world.writes = true;
    world.advance_ms(5_000);
    assert!(!world.leads(0));
    assert_eq!(*proposed.lock(), [Err(FailureCode::Unknown)], "it may still be committed");
    assert_eq!(*observed.lock(), [Err(FailureCode::Unknown)]);
    assert!(matches!(queued.lock()[..], [Err(_)]), "{queued:?}");
    let seen = world.take(0);
    assert!(
        seen.contains(&Seen::Evict(ZERO, false)) && seen.contains(&Seen::LostLeadership(ZERO)),
        "{seen:?}"
    );
    assert_eq!(world.sites[0].leases[&ZERO].as_nanos(), 0);
    let mut writer = world.writer(0, "c");
    let late = world.commit(0, &mut writer, b"3");
    assert_eq!(*late.lock(), [Err(FailureCode::NotDelivered)]);
}

#[test]
fn commands_that_were_not_proposed_end_as_not_delivered() {
    let mut world = World::three();
    world.writes = false;
    let mut writer = world.writer(0, "a");
    world.commit(0, &mut writer, b"1");
    assert_eq!(world.sites[0].writes.len(), 1);
    let queued = world.commit(0, &mut writer, b"2");
    world.isolate(0);
    world.advance_ms(5_000);
    assert_eq!(*queued.lock(), [Err(FailureCode::NotDelivered)]);
}

#[test]
fn a_lease_ends_before_another_node_leads() {
    let mut world = World::three();
    world.advance_ms(200);
    assert!(world.sites[0].leases[&ZERO] > world.now);
    world.isolate(0);
    for _ in 0..500 {
        world.advance_ms(10);
        let holders =
            (0..3).filter(|site| world.sites[*site].leases.get(&ZERO).is_some_and(|end| *end > world.now));
        assert!(holders.count() <= 1, "two nodes hold a lease at {:?}", world.now);
        if world.leader().is_some_and(|at| at != 0) {
            return;
        }
    }
    panic!("no other node became the leader");
}

#[test]
fn an_observer_without_a_lease_does_not_disturb_later_callbacks() {
    let mut world = World::three();
    world.advance_ms(200);
    // The lease has expired, and the messages that would renew it are lost.
    world.now += Duration::from_millis(700);
    world.isolate(0);
    let (observer, observed) = on_commit();
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Observe(observer))]);
    assert_eq!((world.leads(0), observed.lock().len()), (true, 0));
    world.heal();
    let mut writer = world.writer(0, "a");
    let first = world.commit(0, &mut writer, b"1");
    assert_eq!(*first.lock(), [Ok(())]);
    assert_eq!(*observed.lock(), [Ok(())], "a majority has accepted a later entry");
    let second = world.commit(0, &mut writer, b"2");
    assert_eq!((first.lock().len(), second.lock().clone()), (1, vec![Ok(())]));
}

#[test]
fn an_observer_gets_a_lease_within_one_round_trip() {
    let mut world = World::three();
    world.advance_ms(10_000);
    assert!(world.sites[0].leases[&ZERO] <= world.now, "an idle shard hibernates");
    let (observer, observed) = on_commit();
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Observe(observer))]);
    assert_eq!(*observed.lock(), [Ok(())], "the test lets no time pass");
}

/// Its report could outrank that of the real leader, because both would have the same version.
#[test]
fn a_leader_that_is_deposed_while_it_applies_a_change_does_not_claim_the_new_term() {
    let mut world = World::three();
    world.sites.iter_mut().for_each(|site| site.frames.clear());
    world.writes = false;
    let voters = vec![ME, OTHER, THIRD, FOURTH];
    world.feed(0, [Event::Shard(ZERO, ShardEvent::SetTarget { voters, leader: ME })]);
    world.isolate(0);
    world.writes = true;
    // The leader stalls, and the others elect a new one.
    for _ in 0..500 {
        world.now += Duration::from_millis(10);
        (1..3).for_each(|site| world.feed(site, [Event::Tick]));
    }
    let before = world.replica(0).unwrap();
    assert!(world.leads(0) && (world.leads(1) || world.leads(2)));
    world.reported_voters.clear();
    // One batch brings the acknowledgements of the change, and then the new term.
    let late = [(1, OTHER), (2, THIRD)].map(|(site, from)| {
        let frames = world.sites[site].frames.iter().filter(|(to, _)| *to == ME);
        let messages = frames.flat_map(|(_, body)| LogMessages::read(body).map(<[u8]>::to_vec)).collect();
        Event::Consensus { from, messages }
    });
    world.feed(0, late);
    let after = world.replica(0).unwrap();
    assert!(after.term > before.term && after.config.epoch > before.config.epoch, "{after:?}");
    assert!(world.reported_voters.is_empty(), "only a leader reports");
}

#[test]
fn a_hibernating_follower_that_missed_its_removal_wakes_and_removes_itself() {
    let hibernates = |world: &World| world.replica(2).unwrap().hibernating;
    let clock = || [Event::WallClock(UnixTime(1_000))];
    let mut world = World::three();
    world.advance_ms(10_000);
    world.feed(2, clock());
    assert!(hibernates(&world), "the shard table lists the follower");
    world.isolate(2);
    world.want(&[ME, OTHER], ME);
    world.advance_ms(10_000);
    world.heal();
    world.publish();
    assert!(hibernates(&world), "the follower has missed its removal");
    world.feed(2, clock());
    assert!(!hibernates(&world), "the shard table no longer lists the follower");
    world.advance_ms(20_000);
    assert!(world.replica(2).is_none());
}
