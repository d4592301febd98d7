//! Steps that must be refused: they exceed a limit, or depend on rows that cannot be read.

use gritmesh_actor::{
    DedupResult, Draft, InvocationSource, Outgoing, REMINDERS_MAX, ReminderChange, SENDS_PER_STEP_MAX,
};
use gritmesh_runtime::{FailureCode, NAME_BYTES_MAX, Rng};
use gritmesh_store::PACK_BYTES_MAX;
use gritmesh_testkit::pick;

use crate::keys::IDEMPOTENCY_KEY_BYTES_MAX;
use crate::worlds::draws::small_limits;
use crate::worlds::simple_shard::{SimpleShard, address, call, message, refusal, remind};
use crate::worlds::violation::{Checked, demand, same};
use crate::{disk_tables, log, verify_actor};

/// Makes a step that is just within one limit, or just beyond it. A refused step must end the activation.
pub(super) fn play_limits(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(small_limits(rng)), address("a"));
    let mut history = shard.open(&actor)?;
    let excess = usize::from(rng.chance(0.5));
    let name =
        if excess == 1 && rng.chance(0.5) { String::new() } else { "n".repeat(NAME_BYTES_MAX + excess) };
    let send = |method: &str| Outgoing {
        from: address("a"),
        to: address("b"),
        method: method.to_owned().into(),
        arguments: Vec::new(),
        durable: true,
    };
    let (mut draft, mut code, limit) = (call(), FailureCode::BadArguments, rng.below(9));
    match limit {
        0 => draft.sends = (0..SENDS_PER_STEP_MAX + excess).map(|_| send("pay")).collect(),
        1 => draft.sends = vec![send("pay"), send(&name)],
        2 => draft.reminders = vec![remind(&name, "ring", None)],
        3 => draft.reminders = vec![remind("tick", &name, None)],
        4 => draft.reminders = vec![remind(["\u{1}", "\0tick"][excess], "ring", None)],
        5 => draft.reminders = vec![remind("tick", "ring", Some([1, 0][excess]))],
        6 => {
            let reminders =
                (0..REMINDERS_MAX).map(|number| remind(&number.to_string(), "ring", None)).collect();
            shard.step(&mut *history, Draft { reminders, ..call() })?;
            history = shard.open(&actor)?;
            same("the number of loaded reminders", history.reminders().len(), REMINDERS_MAX)?;
            // A replaced reminder takes no further room, and only the removal of an existing one makes room.
            let cancel = ReminderChange::Cancel { name: ["0", "unknown"][excess].to_owned() };
            draft.reminders = vec![remind("1", "ring", None), remind("new", "ring", None), cancel];
        }
        7 => {
            // Equal arguments are in the pack once, but in the outbox for each message. A dead letter does not count.
            let mut arguments = vec![0; 600_000];
            rng.fill(&mut arguments);
            (draft.sends, code) =
                (vec![Outgoing { arguments, ..send("pay") }; 2 + excess], FailureCode::TooLarge);
            draft.origin = message(&address("b"), 1, &vec![0; 500_000]);
            draft.dead_letter = Some(refusal());
        }
        _ => {
            let mut state = vec![0; [PACK_BYTES_MAX / 8, PACK_BYTES_MAX + 1][excess]];
            rng.fill(&mut state);
            (draft.state, code) = (Some(state), FailureCode::TooLarge);
        }
    }
    let result = shard.step(&mut *history, draft).map_err(|failure| failure.code);
    same("the result of a step at a limit", (limit, result), (limit, [Ok(()), Err(code)][excess]))?;
    // A sender can name any method, and its step must still be readable.
    let method = pick(rng, &["", "\u{e4}"]).repeat(NAME_BYTES_MAX);
    let next = shard.step(&mut *history, Draft::new(method.into(), InvocationSource::Call));
    same("whether the next step is made", next.is_ok(), excess == 0)?;
    if next.is_ok() {
        verify_actor(shard.reads(), &actor, u64::MAX)?;
        log(shard.reads(), &actor, None, 1)?;
    }
    let key = vec![b'k'; IDEMPOTENCY_KEY_BYTES_MAX + excess].into();
    let verdict = shard.open(&actor)?.deduplicate(&InvocationSource::Keyed { key, request: None });
    same("whether a call with a long key runs", verdict == DedupResult::Run, excess == 0)
}

/// Makes the rows of one table unreadable. Nothing may run twice, and no step may build on what could not be read.
pub(super) fn play_unreadable(rng: &mut Rng) -> Checked {
    let (mut shard, actor, sender) = (SimpleShard::new(small_limits(rng)), address("a"), address("b"));
    let keyed = || InvocationSource::Keyed { key: b"key"[..].into(), request: None };
    let mut history = shard.open(&actor)?;
    shard.step(&mut *history, Draft::new("pay".into(), message(&sender, 1, &[])))?;
    let (answer, reminders) = (Some(Ok(vec![1])), vec![remind("tick", "ring", None)]);
    shard.step(&mut *history, Draft { answer, reminders, ..Draft::new("pay".into(), keyed()) })?;
    let mut history = shard.open(&actor)?;
    let damaged = pick(rng, &[disk_tables::IDEMPOTENCY_RECORD, disk_tables::REMINDER, disk_tables::OBJECT]);
    shard.replica.tables.damage(|table, _| table == damaged);
    if damaged == disk_tables::IDEMPOTENCY_RECORD {
        let verdict = history.deduplicate(&keyed());
        return demand(matches!(verdict, DedupResult::CachedReply(Err(_))), || {
            format!("a call whose answer is unreadable gets {verdict:?}")
        });
    }
    if damaged == disk_tables::REMINDER {
        let result =
            shard.step(&mut *history, Draft { reminders: vec![remind("tock", "ring", None)], ..call() });
        return demand(result.is_err(), || "a step changes reminders that are unreadable".into());
    }
    for sequence in [1, 2] {
        let verdict = history.deduplicate(&message(&sender, sequence, &[]));
        same("the verdict of an unreadable inbox", verdict, DedupResult::OutOfOrder)?;
    }
    let is_reported = !shard.node.damages.lock().is_empty();
    demand(is_reported, || "an unreadable inbox is not reported".into())
}
