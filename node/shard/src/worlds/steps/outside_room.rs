//! What a leader knows about the messages from outside and their letters: the lists, the limits and the expiry.

use gritmesh_runtime::{ActorAddress, Instant, Rng, ShardId};
use gritmesh_testkit::pick;

use crate::worlds::simple_shard::{address, refusal};
use crate::worlds::violation::{Checked, same};
use crate::{
    ActorKey, BackoffLimits, Command, OUTSIDE_LETTERS_MAX, OutsideMessage, PendingReminder, ReminderLimits,
    Reminders,
};

/// A row, with the time of its letter if it is one.
type Row = (PendingReminder, Option<u64>);

pub(super) fn play(rng: &mut Rng) -> Checked {
    let (actors, is_large) = ([address("a"), address("ab"), address("b")], rng.chance(0.1));
    let letters_per_shard = if is_large { 2 * OUTSIDE_LETTERS_MAX } else { pick(rng, &[1, 3, 5]) };
    let limits = ReminderLimits { letters_per_shard, ..ReminderLimits::PRODUCTION };
    let mut leader = Reminders::new(ShardId(0), limits, BackoffLimits::PRODUCTION, None);
    let (mut rows, mut out, now) = (Vec::<Row>::new(), Vec::new(), Instant::ZERO);
    let first = if is_large { OUTSIDE_LETTERS_MAX as u64 - 1 } else { 0 };
    for number in 0..first {
        rows.push((letter_of(&message(&actors[0], number)?, 0)?, Some(0)));
    }
    leader.add_rows(now, rows.iter().map(|(row, _)| row.clone()), &mut out);
    leader.all_rows_added();
    for number in first..first + 20 {
        let at = rows.len().checked_sub(1 + rng.below(4) as usize);
        match (at, rng.below(6)) {
            (Some(at), 0) => leader.handle_cancelled(now, &rows.remove(at).0.key(), &mut out),
            (Some(at), 1..4) if rows[at].1.is_none() => {
                let waiting = rows[at].0.clone();
                rows[at] = (letter_of(&waiting, number)?, Some(number));
                leader.set(now, rows[at].0.clone(), &mut out);
                same("whether a letter still waits", leader.is_waiting(&waiting), false)?;
            }
            _ => {
                let row = message(&actors[pick(rng, &[0, 0, 1, 2])], number)?;
                leader.set(now, row.clone(), &mut out);
                same("whether a new message waits", leader.is_waiting(&row), true)?;
                rows.push((row, None));
            }
        }
        let has_room = rows.iter().filter(|(_, time)| time.is_some()).count() < letters_per_shard;
        actors.iter().try_for_each(|actor| check_actor(&leader, &rows, actor, has_room))?;
    }
    rows.sort_by_key(|(row, _)| row.key());
    let listed: Vec<_> = leader.dead_letters().map(|it| (Some(it.sequence), it.row.time_unix_ms)).collect();
    let expected = rows.iter().filter_map(|(row, time)| Some((row.outside_number(), (*time)?)));
    same("the letters of the shard", listed, expected.collect())?;
    let before = first + rng.below(21);
    let old = rows.iter().filter(|(_, time)| time.is_some_and(|time| time < before));
    let expected: Vec<Command> = old.filter_map(|(row, _)| row.removal_of_outside_message()).collect();
    same("the expired letters", leader.expired_letters(before).collect::<Vec<Command>>(), expected)
}

/// `has_room` says whether the shard has room for another letter.
fn check_actor(leader: &Reminders, rows: &[Row], actor: &ActorAddress, has_room: bool) -> Checked {
    let own = || rows.iter().filter(|(row, _)| row.actor == *actor);
    let waiting: Vec<&PendingReminder> =
        own().filter(|(_, time)| time.is_none()).map(|(row, _)| row).collect();
    let letters = own().count() - waiting.len();
    same("the messages that wait", leader.waiting_from_outside(actor).collect::<Vec<_>>(), waiting)?;
    let has_room = has_room && letters < OUTSIDE_LETTERS_MAX;
    same("the room for a letter", leader.has_room_for_letter(actor), has_room)?;
    same("whether new messages are refused", leader.refuses_outside(actor), letters > 0 && !has_room)
}

fn message(actor: &ActorAddress, number: u64) -> Checked<PendingReminder> {
    let (key, method, arguments) = (number.to_string(), "pay".to_owned(), vec![0x90_u8].into());
    row_of(
        &OutsideMessage { arrived_ns: number * 1_000, key, delay_ms: 0, method, arguments }
            .keep(ActorKey::of(actor)),
    )
}

fn letter_of(message: &PendingReminder, time_unix_ms: u64) -> Checked<PendingReminder> {
    row_of(&message.to_dead_letter(&refusal(), time_unix_ms))
}

/// The row that a command stores, as a leader keeps it in memory.
fn row_of(command: &Command) -> Checked<PendingReminder> {
    let Command::OutsideMessage { actor, message } = command else {
        return Err("the command stores no message".into());
    };
    Ok(message.pending(actor)?.ok_or("the command deletes a message")?)
}
