//! Messages from outside that fail permanently become dead letters.

use gritmesh_runtime::{ActorAddress, Failure, FailureCode, UnixTime};
use gritmesh_shard::{
    ActorKey, OUTSIDE_LETTERS_MAX, OutsideMessage, PendingReminder, dead_letters, letter_from_outside,
};

use super::world::{Seen, World, ZERO};
use crate::engine::Event;
use crate::shard::{Commit, ShardEvent};

fn alice() -> ActorAddress {
    ActorAddress::new("t", "alice").unwrap()
}

/// The messages that wait for the actor, as the leader keeps them in memory.
fn waiting(world: &World) -> Vec<PendingReminder> {
    world.sites[0].engine.waiting_from_outside(ZERO, &alice()).cloned().collect()
}

/// Stores a message that arrives in this microsecond.
fn send(world: &mut World, arrived_us: u64) {
    let message = OutsideMessage {
        arrived_ns: arrived_us * 1_000,
        key: format!("key {arrived_us}"),
        delay_ms: 0,
        method: "pay".into(),
        arguments: vec![0x90].into(),
    };
    let command = message.keep(ActorKey::of(&alice()));
    let commit = Commit::of(command, None);
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Commit(commit))]);
}

/// Reports a permanent failure of the only waiting message.
fn give_up(world: &mut World) {
    let [message] = <[PendingReminder; 1]>::try_from(waiting(world)).expect("one message waits");
    give_up_on(world, message);
}

fn give_up_on(world: &mut World, message: PendingReminder) {
    let letter = message.to_dead_letter(&Failure::new(FailureCode::ActorError, "no"), 1_000);
    let given_up = ShardEvent::GivenUp { message: message.into(), letter, on_commit: Box::new(drop) };
    world.feed(0, [Event::Shard(ZERO, given_up)]);
}

/// The number of times that the leader has fired a message since the last call of this function.
fn fired(world: &mut World) -> usize {
    world.take(0).into_iter().filter(|seen| matches!(seen, Seen::Fired(..))).count()
}

#[test]
fn a_dead_letter_is_not_fired_again_even_by_the_next_leader() {
    let mut world = World::alone(1);
    world.feed(0, [Event::WallClock(UnixTime(1_000))]);
    send(&mut world, 1);
    assert_eq!(fired(&mut world), 1);
    give_up(&mut world);
    world.advance_ms(10_000);
    assert_eq!((fired(&mut world), waiting(&world).len()), (0, 0));
    let letters = dead_letters(&world.sites[0].disk, &alice()).unwrap();
    assert_eq!((letters.len(), letters[0].sequence, &*letters[0].row.method), (1, 1, "pay"));

    world.crash(0);
    world.restart(0);
    while world.leader().is_none() {
        world.advance_ms(10);
    }
    world.feed(0, [Event::WallClock(UnixTime(20_000))]);
    world.advance_ms(10_000);
    assert_eq!((fired(&mut world), world.sites[0].engine.letters_from_outside()), (0, 1));
}

#[test]
fn a_message_is_not_fired_again_while_its_letter_is_being_committed() {
    let mut world = World::alone(1);
    world.feed(0, [Event::WallClock(UnixTime(1_000))]);
    send(&mut world, 1);
    assert_eq!(fired(&mut world), 1);
    world.writes = false;
    give_up(&mut world);
    world.advance_ms(1_000);
    assert_eq!((fired(&mut world), waiting(&world).len()), (0, 1));

    let message = waiting(&world).remove(0).into();
    world.feed(0, [Event::Shard(ZERO, ShardEvent::LetterRefused(message))]);
    world.advance_ms(1_000);
    assert_eq!(fired(&mut world), 1, "a refusal ends the attempt");
}

#[test]
fn a_message_waits_while_its_actor_has_no_room_for_another_dead_letter() {
    let mut world = World::alone(1);
    let is_refused = |world: &World| world.sites[0].engine.refuses_outside(ZERO, &alice());
    let last = OUTSIDE_LETTERS_MAX as u64;
    for arrived_us in 0..=last {
        assert_eq!(is_refused(&world), arrived_us == last, "after {arrived_us} letters");
        // The last message stands for a message that was accepted before the dead letters reached their limit.
        send(&mut world, arrived_us);
        give_up(&mut world);
    }
    world.advance_ms(1_000);
    assert_eq!(waiting(&world).len(), 1, "the last message waits");
    assert!(is_refused(&world));
    assert_eq!(world.sites[0].engine.letters_from_outside(), OUTSIDE_LETTERS_MAX);
    assert_eq!(dead_letters(&world.sites[0].disk, &alice()).unwrap().len(), OUTSIDE_LETTERS_MAX);

    let letter = letter_from_outside(&world.sites[0].disk, &alice(), 0).unwrap();
    let drop_letter = Commit::of(letter.removal(), None);
    world.feed(0, [Event::Shard(ZERO, ShardEvent::Commit(drop_letter))]);
    assert!(!is_refused(&world));
    give_up(&mut world);
    assert_eq!(waiting(&world), []);
    assert_eq!(world.sites[0].engine.letters_from_outside(), OUTSIDE_LETTERS_MAX);
}

#[test]
fn letters_that_are_not_committed_yet_count_towards_the_limit() {
    let (mut world, last) = (World::alone(1), OUTSIDE_LETTERS_MAX as u64);
    for arrived_us in 0..last - 2 {
        send(&mut world, arrived_us);
        give_up(&mut world);
    }
    (last..last + 4).for_each(|arrived_us| send(&mut world, arrived_us));
    world.writes = false;
    for message in waiting(&world) {
        give_up_on(&mut world, message);
    }
    assert_eq!(waiting(&world).len(), 4, "no letter is committed while the disk stalls");
    world.writes = true;
    world.advance_ms(1_000);
    assert_eq!(world.sites[0].engine.letters_from_outside(), OUTSIDE_LETTERS_MAX);
    assert_eq!(waiting(&world).len(), 2);
}
