//! Steps that must be refused: they exceed a limit, or depend on rows that cannot be read.

use std::sync::atomic::Ordering;

use gritmesh_actor::{
    DedupResult, Draft, InvocationSource, MisfirePolicy, Outgoing, REMINDER_ARGUMENTS_BYTES_MAX,
    REMINDERS_MAX, ReminderChange, ReminderInfo, RetriedFiring, SENDS_PER_STEP_MAX,
};
use gritmesh_runtime::{Failure, FailureCode, NAME_BYTES_MAX, Rng};
use gritmesh_store::PACK_BYTES_MAX;
use gritmesh_testkit::pick;

use crate::fixtures::on_commit;
use crate::keys::IDEMPOTENCY_KEY_BYTES_MAX;
use crate::worlds::draws::small_limits;
use crate::worlds::simple_shard::{SimpleShard, address, call, message, refusal, remind};
use crate::worlds::violation::{Checked, demand, same};
use crate::{Outcome, disk_tables, log, verify_actor};

/// Makes a step that is just within one limit, or just beyond it. A refused step must end the activation.
pub(super) fn play_limits(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(small_limits(rng)), address("a"));
    let mut history = shard.open(&actor)?;
    let excess = usize::from(rng.chance(0.5));
    let name =
        if excess == 1 && rng.chance(0.5) { String::new() } else { "n".repeat(NAME_BYTES_MAX + excess) };
    let (mut draft, mut code, limit) = (call(), FailureCode::BadArguments, rng.below(10));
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
            if excess == 0 && rng.chance(0.5) {
                // One step can replace all reminders.
                let replace = |at: usize| {
                    [
                        ReminderChange::Cancel { name: at.to_string() },
                        remind(&format!("new {at}"), "ring", None),
                    ]
                };
                draft.reminders = (0..REMINDERS_MAX).flat_map(replace).collect();
            }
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
        8 => {
            refuse_largest_reminder(rng)?;
            draft.reminders = vec![large_reminder(excess)];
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

/// The limit of reminders also holds for a firing. A reminder that has fired for the last time makes room for one.
pub(super) fn play_full_firing(rng: &mut Rng) -> Checked {
    // The limit takes time to reach.
    if rng.chance(0.7) {
        return Ok(());
    }
    let mut shard = SimpleShard::new(small_limits(rng));
    let mut history = shard.open(&address("a"))?;
    let reminders = (0..REMINDERS_MAX).map(|number| remind(&number.to_string(), "ring", None)).collect();
    shard.step(&mut *history, Draft { reminders, ..call() })?;
    for (count, expected) in [(1, Ok(())), (2, Err(FailureCode::BadArguments))] {
        let name = count.to_string().into();
        let origin =
            InvocationSource::Reminder { name, due_unix_ms: 5, set_by: [0; 32], skip: false, refusals: 0 };
        let reminders = (0..count).map(|at| remind(&format!("new {count} {at}"), "ring", None)).collect();
        let result = shard.step(&mut *history, Draft { reminders, ..Draft::new("ring".into(), origin) });
        same("the result of a firing of a full actor", result.map_err(|failure| failure.code), expected)?;
    }
    Ok(())
}

fn send(method: &str) -> Outgoing {
    let (from, to) = (address("a"), address("b"));
    Outgoing { from, to, method: method.to_owned().into(), arguments: Vec::new(), durable: true }
}

/// The change that sets a recurring reminder whose arguments exceed their limit by `excess` bytes.
fn large_reminder(excess: usize) -> ReminderChange {
    let (name, method, misfire) = ("tick".to_owned(), "ring".to_owned(), MisfirePolicy::CatchUp);
    let reminder = ReminderInfo { name, due_unix_ms: 5, every_ms: Some(10), misfire, method };
    ReminderChange::Set { reminder, arguments: vec![0; REMINDER_ARGUMENTS_BYTES_MAX + excess] }
}

/// The step of a refused firing moves the reminder, and adds a retry or a letter. Both must fit for any reminder.
fn refuse_largest_reminder(rng: &mut Rng) -> Checked {
    let mut shard = SimpleShard::new(small_limits(rng));
    let mut history = shard.open(&address("a"))?;
    shard.step(&mut *history, Draft { reminders: vec![large_reminder(0)], ..call() })?;
    let firing = |due_unix_ms: u64| {
        let name = "tick".into();
        let origin =
            InvocationSource::Reminder { name, due_unix_ms, set_by: [0; 32], skip: false, refusals: 0 };
        Draft::new("ring".into(), origin)
    };
    let name = RetriedFiring { reminder: "tick", due_unix_ms: 5, delay_ms: 3 }.name();
    shard
        .step(&mut *history, Draft { reminders: vec![ReminderChange::RetryFiring { name }], ..firing(5) })?;
    shard.step(&mut *history, Draft { dead_letter: Some(refusal()), ..firing(15) })?;
    same("the number of reminders, with the retry", history.reminders().len(), 2)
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

/// A query needs the lease. Work behind a refused step fails, and keeps only a code that tells callers when to retry.
pub(super) fn play_dependent(rng: &mut Rng) -> Checked {
    use FailureCode::{DiskFull, NoQuorum, NotDelivered, Overloaded, TooLarge, Unknown};
    let (mut shard, has_lease) = (SimpleShard::new(small_limits(rng)), rng.chance(0.5));
    let (node, mut history) = (shard.node.clone(), shard.open(&address("a"))?);
    node.elections.store(1, Ordering::Relaxed);
    shard.step(&mut *history, call())?;
    node.has_lease.store(has_lease, Ordering::Relaxed);
    *node.observers.lock() = Some(Vec::new());
    let mut end_turn = |draft: Option<Draft>| {
        let (on_commit, result) = on_commit();
        history.commit(draft, on_commit);
        move || result.lock().clone().map(|result| result.map_err(|failure| failure.code))
    };
    same("the immediate answer to a query", end_turn(None)(), has_lease.then_some(Ok(())))?;
    node.elections.store(0, Ordering::Relaxed);
    let (step, query) = (end_turn(Some(call())), end_turn(None));
    let proposal = node.queue.lock().pop().ok_or("no step is proposed")?;
    let outcomes = shard.replica.commit(&[proposal.command]);
    let is_refused =
        matches!(outcomes[..], [Outcome::Refused { current: Some(head), .. }] if head.number == 1);
    demand(is_refused, || format!("a step of an earlier epoch has the outcome {outcomes:?}"))?;
    let code = pick(rng, &[DiskFull, NoQuorum, Overloaded, TooLarge, Unknown]);
    (proposal.on_commit)(Err(Failure::new(code, "no")));
    let observers = node.observers.lock().take();
    observers.into_iter().flatten().for_each(|observer| observer(Ok(())));
    let later = if matches!(code, TooLarge | Unknown) { NotDelivered } else { code };
    let found = [step(), query(), end_turn(None)(), end_turn(Some(call()))()];
    same("the results after a refusal", found, [code, later, later, later].map(|code| Some(Err(code))))
}
