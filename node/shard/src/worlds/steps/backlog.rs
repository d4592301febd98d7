//! The outbox: which turns check its room, and what a new leader finds in it while rows are being removed.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use gritmesh_actor::{Draft, InvocationSource, Outgoing};
use gritmesh_runtime::{Change, Rng};
use gritmesh_testkit::{MemoryDisk, pick};

use super::stock::{keyed, payment};
use crate::fixtures::ALL;
use crate::worlds::draws::small_limits;
use crate::worlds::simple_shard::{SimpleShard, address, call, message, refusal, remind};
use crate::worlds::violation::{Checked, same};
use crate::{
    ActorKey, Backlog, Command, OutsideMessage, PairName, PendingReminder, ReadLimits, Unread, UnreadPage,
    disk_tables, keys,
};

/// A full outbox refuses a turn of a new activation only if it sends to durable actors. A turn that handles a message
/// is never refused here: otherwise two actors with full outboxes would wait for each other forever.
pub(super) fn play_room(rng: &mut Rng) -> Checked {
    let (shard, actor) = (SimpleShard::new(small_limits(rng)), address("a"));
    let mut history = shard.open(&actor)?;
    let origins = [InvocationSource::Call, keyed(1), message(&address("x"), 1, &[])];
    for _ in 0..1_000 {
        let (is_full, at) = (rng.chance(0.9), rng.below(3) as usize);
        shard.node.is_outbox_full.store(is_full, Ordering::Relaxed);
        let sends: Vec<_> = (0..rng.below(3))
            .map(|_| Outgoing { durable: rng.chance(0.7), ..payment(&actor, Vec::new()) })
            .collect();
        let is_message = matches!(origins[at], InvocationSource::Message { .. });
        let expected = is_full && !is_message && sends.iter().any(|sent| sent.durable);
        let is_refused = history.refusal(&origins[at], &sends).is_some();
        same("whether a turn is refused", (is_message, is_refused), (is_message, expected))?;
    }
    Ok(())
}

pub(super) fn play_unread(rng: &mut Rng) -> Checked {
    let (disk, limits) = (MemoryDisk::default(), small_limits::<ReadLimits>(rng));
    let (mut unread, mut expected) = (Unread::default(), BTreeMap::new());
    for number in 0..rng.below(12) {
        let pair =
            PairName { sender: address(&rng.below(4).to_string()), receiver: address(&number.to_string()) };
        let (sender, receiver) = (ActorKey::of(&pair.sender), ActorKey::of(&pair.receiver));
        let (mut first, longest) = (rng.below(5) + 1, pick(rng, &[1, 1, 10, 70]));
        let last = first + rng.below(longest);
        for sequence in first..=last {
            disk.apply(&[Change::put(
                disk_tables::OUTBOX,
                keys::outbox(&sender, &receiver, sequence),
                [0_u8],
            )]);
        }
        // The disk still has the rows of these removals, which may be reported in any order.
        for _ in 0..rng.below(3) {
            let up_to = rng.below(last + 1);
            unread.handle_pruned(pair.clone(), up_to);
            first = first.max(up_to + 1);
        }
        let left = (first <= last).then(|| (pair.clone(), first..=last));
        same("the messages before a new one", &unread.look_up(&disk, &pair, last + 1)?, &left)?;
        expected.extend(left);
    }
    let (mut found, page) = (Vec::<Backlog>::new(), pick(rng, &[1, 3, 100]));
    for _ in 0..20 {
        let has_pairs = unread.has_pairs();
        match unread.read(&disk, ALL, page, &limits)? {
            UnreadPage::Pairs(pairs) if has_pairs => found.extend(pairs),
            UnreadPage::Reminders { are_last: true, .. } if !has_pairs => {
                found.sort_by(|one, other| one.0.cmp(&other.0));
                return same("the pending messages", found, expected.into_iter().collect());
            }
            other => return Err(format!("the page {other:?} is out of place").into()),
        }
    }
    Err("the pages of the outbox do not end".into())
}

/// A look-up finds all of an actor's messages from outside, even if they fill several pages, and none of its reminders.
/// Dead letters lie between the messages that wait, and hide none of them.
pub(super) fn play_outside(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(small_limits(rng)), address("a"));
    let mut history = shard.open(&actor)?;
    let reminders = Vec::from_iter(rng.chance(0.5).then(|| remind("tick", "ring", None)));
    shard.step(&mut *history, Draft { reminders, ..call() })?;
    let (bytes, mut expected) = (pick(rng, &[1, 40_000, 40_000]), Vec::new());
    let letter_chance = pick(rng, &[0.0, 0.3, 0.8]);
    for arrived_ns in 0..rng.below(20) {
        let (key, method, arguments) =
            (arrived_ns.to_string(), "pay".to_owned(), vec![0x90_u8; bytes].into());
        let kept =
            OutsideMessage { arrived_ns, key, delay_ms: 0, method, arguments }.keep(ActorKey::of(&actor));
        let (waiting, is_letter) = (store(&shard.replica.tables, &kept)?, rng.chance(letter_chance));
        if is_letter {
            store(&shard.replica.tables, &waiting.to_dead_letter(&refusal(), 1))?;
        }
        expected.push((waiting.name, is_letter));
    }
    let mut unread = Unread::default();
    for expected in [expected, Vec::new()] {
        let found = unread.look_up_outside(shard.reads(), &actor)?;
        let found: Vec<_> = found.iter().map(|it| (it.name.clone(), it.is_dead_letter())).collect();
        same("the messages from outside", found, expected)?;
    }
    Ok(())
}

/// Writes the row of a message from outside or of its letter, and returns it.
fn store(disk: &MemoryDisk, command: &Command) -> Checked<PendingReminder> {
    let Command::OutsideMessage { actor, message } = command else {
        return Err("no message is stored".into());
    };
    let row = message.row.as_deref().ok_or("a new message is deleted")?;
    disk.apply(&[Change::put(disk_tables::REMINDER, actor.with(&message.name), row)]);
    Ok(message.pending(actor)?.ok_or("a new message is deleted")?)
}
