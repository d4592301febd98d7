//! Checks what a node tells a shard when the commit of a dead letter from outside ends.

use std::sync::Arc;

use gritmesh_runtime::{ActorAddress, Failure, FailureCode};
use gritmesh_shard::{ActorKey, Command, OutsideMessage, PendingReminder};

use super::fired;
use crate::engine::Event;
use crate::node::Node;
use crate::shard::ShardEvent;

/// The prefix of a failure that the actor has stored under the message's key.
const RECORDED: u8 = 0xc1;

/// Plays a shard whose log refuses the letter of a message, for each reason. The node must end the attempt. Otherwise
/// the message keeps a slot of the shard's reminders until its timeout, and is not retried before.
///
/// # Panics
/// If the shard does not learn of a refusal, or learns of one after a commit.
pub fn check_refused_letters(node: &Arc<Node>, address: &ActorAddress) {
    use FailureCode::{ActorError, DiskFull, KeyReused, NotDelivered, Overloaded, TooLarge, Unknown};
    let shard = node.cluster.shard_of(address.token()).expect("a ready node has a shard table");
    let message = Arc::new(message_to(address));
    let recorded = Failure { data: vec![RECORDED], ..Failure::new(ActorError, "the handler refuses") };
    for failure in [recorded, Failure::new(KeyReused, "the key is taken")] {
        for refusal in
            [Overloaded, NotDelivered, DiskFull, TooLarge, Unknown].map(Some).into_iter().chain([None])
        {
            let event = fired(node, shard, Arc::clone(&message), None, Err(failure.clone()));
            let ShardEvent::GivenUp { on_commit, .. } = event else {
                panic!("a message makes no letter after {failure:?}")
            };
            let committed = refusal.map_or(Ok(()), |code| Err(Failure::new(code, "the log refuses")));
            let events = node.machines.intercept(shard, || on_commit(committed));
            let is_retried = events.iter().any(|event| {
                matches!(event, Event::Shard(_, ShardEvent::LetterRefused(it)) if it.name == message.name)
            });
            assert_eq!(
                is_retried,
                refusal.is_some(),
                "whether a message is retried after {failure:?}, if the refusal of its letter is {refusal:?}"
            );
        }
    }
}

/// A message from outside, as a leader keeps it in memory.
fn message_to(address: &ActorAddress) -> PendingReminder {
    let (key, method) = ("key".to_owned(), "file".to_owned());
    let sent =
        OutsideMessage { arrived_ns: 1_000, key, delay_ms: 0, method, arguments: vec![0x90_u8].into() };
    let Command::OutsideMessage { actor, message } = sent.keep(ActorKey::of(address)) else {
        panic!("a message from outside is stored by another command")
    };
    message.pending(&actor).expect("the row is valid").expect("the command stores a row")
}
