//! Commands and rows survive their encodings, also at their limits. Bytes that are not such an encoding are refused.

mod wrong_tokens;

use std::fmt::Debug;

use bytes::Bytes;
use gritmesh_actor::{Draft, KEY_BYTES_MAX, MisfirePolicy, Outgoing};
use gritmesh_runtime::{ActorAddress, Failure, FailureCode, NAME_BYTES_MAX, Rng};
use gritmesh_store::ObjectId;
use gritmesh_testkit::{MemoryDisk, pick};

use super::stock::{filled_shard, payment};
use crate::fixtures::ALL;
use crate::worlds::simple_shard::{SimpleShard, address, message, refusal};
use crate::worlds::violation::{Checked, demand, same};
use crate::{
    ActorKey, COMMANDS_BYTES_MAX, Command, Commands, DETAIL_BYTES_MAX, DeadLetterRow, EXPIRED_RECORDS_MAX,
    FORMAT_LEVEL, Fence, FenceCommand, IdempotencyRow, OutboxRow, OutsideMessage, PausedRow, PurgeCommand,
    ReminderRow, ShardStateError, attach_packs, detach_packs, key_with_principal,
};

/// The position of the first command's length in an entry: after the version and the tag.
const LENGTH_AT: usize = 2;

/// Each byte of a row up to this size is damaged in turn. Longer rows would take too long.
const SHORT_ROW_BYTES: usize = 128;

pub(super) fn play(rng: &mut Rng) -> Checked {
    let (mut shard, actors) = filled_shard(rng)?;
    wrong_tokens::check(rng, &shard, &actors)?;
    make_long_step(&mut shard)?;
    for (index, commands) in (1..).zip(&shard.replica.log) {
        check_packs(commands, index, &shard.replica.tables)?;
        commands.iter().try_for_each(|command| check_command(rng, command))?;
    }
    let name = "n".repeat(pick(rng, &[1, NAME_BYTES_MAX]));
    let actor = ActorKey::of(&ActorAddress::new("vault", &name)?);
    other_commands(rng, &actor).iter().try_for_each(|command| check_command(rng, command))?;
    outside_commands(&actor)?.iter().try_for_each(|command| check_command(rng, command))?;
    let excess = usize::from(rng.chance(0.5));
    let keys = vec![Bytes::from(actor.with(b"key")); EXPIRED_RECORDS_MAX + excess];
    let read = Commands::decode(&Commands::encode(&[Command::ExpireIdempotencyRecords { keys }]).into());
    same("whether a long list of keys is accepted", read.is_ok(), excess == 0)?;
    check_rows(rng)
}

/// Makes a step whose peer has a much longer name than its actor, and whose refusal is too long for an entry.
fn make_long_step(shard: &mut SimpleShard) -> Checked {
    let (actor, peer) = (address("a"), address(&"p".repeat(NAME_BYTES_MAX)));
    let mut draft = Draft::new("pay".into(), message(&peer, 1, &[4]));
    draft.dead_letter = Some(Failure { data: vec![0; COMMANDS_BYTES_MAX], ..refusal() });
    draft.sends.push(Outgoing { to: peer, ..payment(&actor, vec![6]) });
    let mut history = shard.open(&actor)?;
    Ok(shard.step(&mut *history, draft)?)
}

/// Reads an entry from the leader's disk, and stores it on a follower whose tables are still empty.
fn check_packs(commands: &[Command], index: u64, leader: &MemoryDisk) -> Checked {
    let (entry, follower) = (Bytes::from(Commands::encode(commands)), MemoryDisk::default());
    same("an entry that has its packs", &attach_packs(&entry, index, &follower)?, &entry)?;
    let (stub, packs) = detach_packs(&entry)?;
    let is_damaged = attach_packs(&stub, index, &follower).is_err_and(|error| error.damage().is_some());
    same("whether an entry without its packs is damaged", is_damaged, !packs.is_empty())?;
    let sent = attach_packs(&stub, index, leader)?;
    let (stored, packs) = detach_packs(&sent)?;
    follower.apply(&packs);
    same("an entry on a follower", attach_packs(&stored, index, &follower)?, sent)?;
    same("the commands of a follower", Commands::decode(&stored.into())?, Commands::decode(&stub.into())?)
}

fn other_commands(rng: &mut Rng, actor: &ActorKey) -> Vec<Command> {
    let (number, head) = (pick(rng, &[0, 1 << 40, u64::MAX]), ObjectId::from_bytes([3; 32]));
    let tokens = pick(rng, &[ALL, (actor.token(), actor.token())]);
    let fences = vec![Fence { tokens, index: rng.next_u64() }; pick(rng, &[0, 1, 20])];
    let (located, has_loose) = (vec![head; pick(rng, &[0, 1, 20])], rng.chance(0.5));
    let (sequence, actor) = (number, || actor.clone());
    vec![
        Command::Acknowledged { sender: actor(), receiver: actor(), up_to: number },
        Command::DropDeadLetter { receiver: actor(), sender: actor(), sequence },
        Command::Resume { actor: actor() },
        Command::SetLevel { level: 1 + rng.below(u64::from(FORMAT_LEVEL) + 1) as u8 },
        Command::Fence(FenceCommand { tokens, sequence, fences: fences.clone() }),
        Command::Purge(Box::new(PurgeCommand {
            actor: actor(),
            head,
            located,
            has_loose,
            tokens,
            sequence,
            fences,
        })),
    ]
}

/// The commands about a message from outside. Its row is named after its client and its key, which are very long here.
fn outside_commands(actor: &ActorKey) -> Checked<[Command; 3]> {
    let client = "c".repeat(NAME_BYTES_MAX).parse().ok();
    let key = key_with_principal(client.as_ref(), "k".repeat(KEY_BYTES_MAX));
    let (method, arguments) = ("pay".to_owned(), vec![0x90_u8].into());
    let kept = OutsideMessage { arrived_ns: 1, key, delay_ms: 0, method, arguments }.keep(actor.clone());
    let Command::OutsideMessage { message, .. } = &kept else { return Err("no message is stored".into()) };
    let row = message.pending(actor)?.ok_or("a new message is deleted")?;
    demand(row.name.len() > NAME_BYTES_MAX, || "the name is no longer than that of a reminder".into())?;
    let removal = row.removal_of_outside_message().ok_or("the message is not from outside")?;
    Ok([kept, row.to_dead_letter(&refusal(), 2), removal])
}

fn check_command(rng: &mut Rng, command: &Command) -> Checked {
    let entry = Commands::encode(std::slice::from_ref(command));
    let decode = |entry: &[u8]| Commands::decode(&Bytes::copy_from_slice(entry));
    same("a decoded command", &decode(&entry)?[..], std::slice::from_ref(command))?;
    let needed = if let Command::SetLevel { level } = command { *level } else { command.level() };
    for supported in 1..=FORMAT_LEVEL {
        let refusal = Commands::check_level(&entry.clone().into(), supported).err();
        let expected = (needed > supported).then_some(true);
        same("the refusal by an old release", refusal.map(|it| it.needs_newer_release()), expected)?;
    }
    // These commands promise an estimate that is not too low. It leaves out the six bytes in front of the body.
    let is_estimated =
        matches!(command, Command::Step(_) | Command::CutHistory(_) | Command::Purge(_) | Command::Fence(_));
    demand(!is_estimated || entry.len() <= command.size_hint() + 6, || format!("{command:?} is too long"))?;
    let mut longer = [&entry[..], &[u8::MAX]].concat();
    let length = u32::try_from(longer.len() - LENGTH_AT - 4)?;
    longer[LENGTH_AT..LENGTH_AT + 4].copy_from_slice(&length.to_le_bytes());
    let shorter = entry[..LENGTH_AT + rng.below((entry.len() - LENGTH_AT) as u64) as usize].to_vec();
    for (how, wrong) in
        [("longer", longer), ("shorter", shorter), ("of another version", other_version(&entry))]
    {
        let is_refused = decode(&wrong).is_err_and(|error| error.is_damage());
        demand(is_refused, || format!("an entry is accepted although it is {how}: {command:?}"))?;
    }
    let mut newer = entry;
    newer[1] = 200;
    let errors = [decode(&newer).err(), Commands::check_level(&newer.into(), FORMAT_LEVEL).err()];
    demand(errors.iter().all(|it| it.as_ref().is_some_and(ShardStateError::needs_newer_release)), || {
        format!("an unknown command ends with {errors:?}")
    })
}

fn other_version(bytes: &[u8]) -> Vec<u8> {
    [&[bytes[0] + 1][..], &bytes[1..]].concat()
}

fn check_rows(rng: &mut Rng) -> Checked {
    let (id, time_unix_ms, method) = (ObjectId::from_bytes([3; 32]), rng.next_u64(), "pay".to_owned());
    let (data, retry_after_ms) = (vec![1_u8; pick(rng, &[0, 3, 70_000])], rng.below(3) as u32);
    let (bytes, detail) = (Bytes::from(data.clone()), "d".repeat(pick(rng, &[0, DETAIL_BYTES_MAX])));
    let failure = Failure { code: pick(rng, &FailureCode::ALL), detail, data, retry_after_ms };
    let answer = if rng.chance(0.5) { Ok(bytes.to_vec()) } else { Err(failure.clone()) };
    let row = IdempotencyRow { time_unix_ms, request: rng.chance(0.5).then_some([7; 16]), answer };
    check_row(&row, &row.encode(), IdempotencyRow::decode)?;
    let later = IdempotencyRow::with_time(&row.encode(), 9);
    check_row(&IdempotencyRow { time_unix_ms: 9, ..row }, &later, IdempotencyRow::decode)?;
    let content = rng.chance(0.7).then(|| bytes.clone());
    let row = OutboxRow { id, message: bytes.clone(), content: content.clone() };
    check_row(&row, &row.encode(), OutboxRow::decode)?;
    // This row is always short, and its flag is set.
    let row = OutboxRow { id, message: Bytes::new(), content: Some(Bytes::new()) };
    check_row(&row, &row.encode(), OutboxRow::decode)?;
    let reminder = (content.is_some() && rng.chance(0.5)).then(|| "tick".to_owned());
    let row =
        DeadLetterRow { id, time_unix_ms, method: method.clone(), failure, arguments: content, reminder };
    check_row(&row, &row.encode(), DeadLetterRow::decode)?;
    let misfire = pick(rng, &[MisfirePolicy::Skip, MisfirePolicy::Once, MisfirePolicy::CatchUp]);
    let every_ms = pick(rng, &[None, Some(1), Some(u64::MAX)]);
    let row =
        ReminderRow { due_unix_ms: time_unix_ms, every_ms, misfire, set_by: id, method, arguments: bytes };
    check_row(&row, &row.encode(), ReminderRow::decode)?;
    // The limit falls into the middle of a character.
    let paused = |characters: usize| PausedRow { time_unix_ms, reason: "\u{20ac}".repeat(characters) };
    check_row(&paused(DETAIL_BYTES_MAX / 3), &paused(DETAIL_BYTES_MAX).encode(), PausedRow::decode)
}

fn check_row<T: Debug + PartialEq>(
    row: &T,
    bytes: &[u8],
    decode: impl Fn(Vec<u8>) -> Result<T, ShardStateError>,
) -> Checked {
    same("a decoded row", &decode(bytes.to_vec())?, row)?;
    same("a row of another version", decode(other_version(bytes)).ok(), None)?;
    for wrong in [[bytes, &[0]].concat(), bytes[..bytes.len() - 1].to_vec()] {
        demand(decode(wrong).ok().as_ref() != Some(row), || "the length of a row is ignored".into())?;
    }
    if bytes.len() > SHORT_ROW_BYTES {
        return Ok(());
    }
    // A row has only one encoding. So a flag or a tag with an unknown value is not read as a known one.
    for (at, bit) in (0..bytes.len()).flat_map(|at| [(at, 2_u8), (at, 0x80)]) {
        let mut wrong = bytes.to_vec();
        wrong[at] ^= bit;
        demand(decode(wrong).ok().as_ref() != Some(row), || format!("byte {at} of {row:?} is ignored"))?;
    }
    Ok(())
}
