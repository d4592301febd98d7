//! Episodes about what must wait until a write has ended.

use gritmesh_actor::Chain;
use gritmesh_runtime::{Failure, FailureCode};
use gritmesh_shard::{ActorKey, Command};
use gritmesh_testkit::pick;

use super::super::conditions::unix_ms;
use super::bench::{Bench, ms};
use super::ending::finish;
use super::leaders::{firing, keep_outside_message};
use super::site::Queue;
use super::steps::{call, delivered, new_address, propose, try_step};
use crate::disk_tables;
use crate::engine::Event;

/// No step is committed before a majority has it on the disk. That also holds for leaders and followers that drain.
pub(super) fn of_steps(bench: &mut Bench) {
    let voters: usize = pick(&mut bench.rng, &[1, 2, 3, 3, 4]);
    bench.found(voters);
    for _ in 0..4 {
        let draining: Vec<bool> = (0..voters).map(|_| bench.rng.chance(0.6)).collect();
        for (node, drains) in draining.iter().enumerate() {
            bench.tell(node, Event::Draining(*drains));
        }
        // The other disks are one too few for a majority.
        let first = bench.rng.below(voters as u64) as usize;
        let stalled: Vec<usize> = (first..first + voters.div_ceil(2)).map(|node| node % voters).collect();
        stalled.iter().for_each(|node| bench.hold(*node, Queue::Batch));
        let step = try_step(bench, 0);
        // A longer stall could end the leadership.
        bench.advance(ms(100));
        assert_eq!(step.get(), None, "a step while the disks {stalled:?} stall; draining: {draining:?}");
        stalled.iter().for_each(|node| bench.release(*node, Queue::Batch));
        bench.wait("a step is committed after its writes", 5_000, |_| step.is_ok());
        bench.advance(ms(300));
    }
    (0..voters).for_each(|node| bench.tell(node, Event::Draining(false)));
    finish(bench, &[0, 1, 2]);
}

/// Replays and queries read dead letters from the disk. So a call to their receiver waits until a new letter, or the
/// drop of a letter, is written. Otherwise a replay could run a message that an operator has dropped.
pub(super) fn of_letters(bench: &mut Bench) {
    let voters = pick(&mut bench.rng, &[1, 3]);
    bench.found(voters);
    keep_outside_message(bench);
    bench.wait("a message from outside is attempted", 5_000, |bench| firing(bench, 0).is_some());
    let (message, sender) = (firing(bench, 0).expect("the message is attempted"), new_address(bench, true));
    let letter = message.to_dead_letter(&Failure::new(FailureCode::ActorError, "no"), unix_ms(bench.now));
    let removal = message.removal_of_outside_message().expect("the message is from outside");
    let receiver = ActorKey::of(&message.actor);
    let dropping = Command::DropDeadLetter { receiver, sender: ActorKey::of(&sender), sequence: 1 };
    for (what, command, table) in [
        ("a new letter from outside", letter, disk_tables::REMINDER),
        ("the drop of a letter from outside", removal, disk_tables::REMINDER),
        ("the drop of a letter from an actor", dropping, disk_tables::DEAD_LETTER),
    ] {
        if bench.rng.chance(0.5) {
            bench.hold(0, Queue::Batch);
        }
        let outcome = propose(bench, 0, command, false);
        bench.hold(0, Queue::Batch);
        assert!(call(bench, 0, sender.clone(), Chain::EMPTY), "a call to another actor waits for {what}");
        let before = delivered(bench, 0);
        call(bench, 0, message.actor.clone(), Chain::EMPTY);
        bench.sites[0].held.clear();
        bench.interrupt_when("a call reaches the receiver of a letter", |bench| delivered(bench, 0) > before);
        let is_written = outcome.is_ok() && bench.engine(0).unwritten(table).is_empty();
        assert!(is_written, "a call runs before {what} is on the disk");
        bench.run();
    }
    finish(bench, &[0, 1, 2]);
}
