//! The dead letters of messages and reminders: they are limited in number and size, and dropped ones make room again.

use std::collections::BTreeMap;

use gritmesh_actor::{DedupResult, Draft, MisfirePolicy, ReminderChange, ReminderInfo, RetriedFiring};
use gritmesh_runtime::{FailureCode, Rng};
use gritmesh_store::CONTENT_BYTES_MAX;
use gritmesh_testkit::pick;

use crate::fixtures::ALL;
use crate::worlds::draws::small_limits;
use crate::worlds::simple_shard::{SimpleShard, address, call, message, refusal, remind};
use crate::worlds::violation::{Checked, demand, same};
use crate::{
    ActorKey, Command, HistoryLimits, PendingReminder, ReadLimits, StoredDeadLetter, all_dead_letters,
    dead_letters, dead_letters_page, letter_from_actor, pending_reminders,
};

/// A letter takes fewer bytes than this in addition to its arguments.
const OVERHEAD_BYTES: usize = 300;
/// After this long, an actor must have noticed that a letter was dropped.
const NOTICED_MS: u64 = 10_000;

pub(super) fn play(rng: &mut Rng) -> Checked {
    let (letters, letters_bytes) =
        pick(rng, &[(1, usize::MAX), (4, usize::MAX), (1_000, 5_000), (12, 450_000)]);
    let mut shard = SimpleShard::new(HistoryLimits { letters, letters_bytes, ..small_limits(rng) });
    let (actor, sender, length) = (address("a"), address("b"), if letters == 12 { 40_000 } else { 2_000 });
    let mut history = shard.open(&actor)?;
    // The length of the arguments of each letter.
    let mut kept: BTreeMap<u64, usize> = BTreeMap::new();
    let (mut sequence, mut exact_from) = (1, 0);
    for _ in 0..40 {
        let now = shard.pass_ms(pick(rng, &[1, 1, NOTICED_MS]));
        if rng.chance(0.05) {
            history = shard.open(&actor)?;
        }
        if let Some((sequence, _)) = rng.chance(0.15).then(|| kept.pop_first()).flatten() {
            let (receiver, sender) = (ActorKey::of(&actor), ActorKey::of(&sender));
            shard.replica.commit(&[Command::DropDeadLetter { receiver, sender, sequence }]);
            exact_from = now + NOTICED_MS;
            continue;
        }
        let rare = pick(rng, &[0, 0, 0, 0, CONTENT_BYTES_MAX + 1]);
        let arguments = vec![7_u8; pick(rng, &[rare, length, length, length])];
        let (origin, bytes) = (message(&sender, sequence, &arguments), kept.values().sum::<usize>());
        if let Some(full) = history.why_no_letter(&origin) {
            let may_be_full = kept.len() >= letters || bytes + kept.len() * OVERHEAD_BYTES >= letters_bytes;
            demand(may_be_full || now < exact_from, || format!("{kept:?} leave no room for a letter"))?;
            same("the failure of a message that waits for room", full.code, FailureCode::Overloaded)?;
            continue;
        }
        demand(kept.len() < letters && bytes < letters_bytes, || {
            format!("{kept:?} leave room for a letter")
        })?;
        shard.step(
            &mut *history,
            Draft { dead_letter: Some(refusal()), ..Draft::new("pay".into(), origin) },
        )?;
        let row = letter_from_actor(shard.reads(), &actor, &sender, sequence)?.row;
        same("a letter", (&*row.method, row.failure, row.time_unix_ms), ("pay", refusal(), now))?;
        same("the arguments of a letter", row.arguments.as_deref(), Some(&arguments[..]))?;
        kept.insert(sequence, arguments.len());
        sequence += 1;
    }
    check_lists(rng, &shard, &kept.into_keys().collect::<Vec<_>>())
}

/// The limit of the size applies to all letters together, also if a count must read them in several pages.
pub(super) fn play_pages(rng: &mut Rng) -> Checked {
    let letters_bytes = pick(rng, &[2, 3]) * ReadLimits::PRODUCTION.portion_bytes;
    let mut shard = SimpleShard::new(HistoryLimits { letters_bytes, ..HistoryLimits::PRODUCTION });
    let (actor, arguments) = (address("a"), vec![7_u8; 45_000]);
    let origin = |sequence: usize| message(&address("b"), sequence as u64, &arguments);
    let (mut history, fitting) = (shard.open(&actor)?, letters_bytes.div_ceil(arguments.len()));
    for sequence in 1..=fitting {
        same("the lack of room below the limit", history.why_no_letter(&origin(sequence)), None)?;
        let draft = Draft { dead_letter: Some(refusal()), ..Draft::new("pay".into(), origin(sequence)) };
        shard.step(&mut *history, draft)?;
    }
    demand(dead_letters_page(shard.reads(), ALL, None)?.1.is_some(), || "the letters fit in a page".into())?;
    // Both the old activation and a new one count the letters on disk now.
    shard.pass_ms(NOTICED_MS);
    for mut history in [history, shard.open(&actor)?] {
        let code = history.why_no_letter(&origin(fitting + 1)).map(|full| full.code);
        same("the lack of room at the limit", code, Some(FailureCode::Overloaded))?;
    }
    Ok(())
}

/// Checks that all lists have the letters with these numbers.
fn check_lists(rng: &mut Rng, shard: &SimpleShard, expected: &[u64]) -> Checked {
    let numbers = |letters: &[StoredDeadLetter]| letters.iter().map(|it| it.sequence).collect::<Vec<_>>();
    let listed = dead_letters(shard.reads(), &address("a"))?;
    same("the letters of an actor", &numbers(&listed)[..], expected)?;
    demand(listed.iter().all(|it| it.row.arguments.is_none()), || "a list keeps arguments in memory".into())?;
    same("the letters of the sender", dead_letters(shard.reads(), &address("b"))?, Vec::new())?;
    let limit = pick(rng, &[1, 3, 10, 100]);
    let first = all_dead_letters(shard.reads(), ALL, limit)?;
    same("the first letters of a shard", &first[..], &listed[..limit.min(listed.len())])?;
    let (mut paged, mut next) = dead_letters_page(shard.reads(), ALL, None)?;
    while let Some(from) = next.filter(|_| paged.len() <= listed.len()) {
        let page = dead_letters_page(shard.reads(), ALL, Some(&from[..]))?;
        paged.extend(page.0);
        next = page.1;
    }
    same("the pages of letters", paged, listed)
}

/// Refuses firings of a recurring reminder. Each becomes a letter, at once or after a retry by a separate reminder.
pub(super) fn play_firings(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(small_limits(rng)), address("a"));
    let mut history = shard.open(&actor)?;
    shard.step(&mut *history, Draft { reminders: vec![remind("tick", "ring", Some(10))], ..call() })?;
    let rows = |shard: &SimpleShard| -> Checked<Vec<PendingReminder>> {
        Ok(pending_reminders(shard.reads(), ALL, None, 10, &ReadLimits::PRODUCTION)?.0)
    };
    for round in 0..3 {
        let now = shard.pass_ms(20);
        let mut fired = rows(&shard)?.pop().ok_or("a recurring reminder is gone")?;
        same("the next time of a reminder", (&*fired.name, fired.row.due_unix_ms), ("tick", 5 + 10 * round))?;
        if rng.chance(0.5) {
            let due_unix_ms = fired.row.due_unix_ms;
            let name = RetriedFiring { reminder: "tick", due_unix_ms, delay_ms: 3 }.name();
            let reminders = vec![ReminderChange::RetryFiring { name }];
            shard.step(
                &mut *history,
                Draft { reminders, ..Draft::new("ring".into(), fired.origin(false, 0)) },
            )?;
            let retry = rows(&shard)?.pop().ok_or("a retry is gone")?;
            same(
                "the invocation of a retry",
                (retry.row.due_unix_ms, retry.row.set_by),
                (due_unix_ms, fired.row.set_by),
            )?;
            same(
                "the times of a retry",
                (retry.earliest_unix_ms(), retry.row.every_ms),
                (due_unix_ms + 3, None),
            )?;
            fired = retry;
        }
        if rng.chance(0.5) {
            history = shard.open(&actor)?;
        }
        let origin = fired.origin(false, 0);
        same("the verdict about a firing", history.deduplicate(&origin), DedupResult::Run)?;
        shard.step(
            &mut *history,
            Draft { dead_letter: Some(refusal()), ..Draft::new("ring".into(), origin) },
        )?;
        same(
            "the verdict about its repetition",
            history.deduplicate(&fired.origin(false, 0)),
            DedupResult::Duplicate,
        )?;
        let letters = dead_letters(shard.reads(), &actor)?;
        same("the number of letters", letters.len() as u64, round + 1)?;
        let newest =
            letters.iter().find(|it| it.row.time_unix_ms == now).ok_or("a letter has another time")?;
        let row = letter_from_actor(shard.reads(), &actor, &actor, newest.sequence)?.row;
        same("the reminder of a letter", row.reminder.as_deref(), Some("tick"))?;
        same("the arguments of its letter", row.arguments.as_deref(), Some(&b"tick"[..]))?;
    }
    Ok(())
}

/// A late firing moves its reminder as the policy says. The retry of the firing is never skipped.
pub(super) fn play_late(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(small_limits(rng)), address("a"));
    let misfire = pick(rng, &[MisfirePolicy::Skip, MisfirePolicy::Once, MisfirePolicy::CatchUp]);
    let (name, method, mut history) = ("tick".to_owned(), "ring".to_owned(), shard.open(&actor)?);
    let set = ReminderInfo { name, due_unix_ms: 5, every_ms: Some(10), misfire, method };
    let reminders = vec![ReminderChange::Set { reminder: set.clone(), arguments: Vec::new() }];
    shard.step(&mut *history, Draft { reminders, ..call() })?;
    let (now, next) = pick(rng, &[(0, 15), (14, 15), (15, 25), (44, 45), (100_005, 100_015)]);
    shard.pass_ms(now);
    let origin =
        pending_reminders(shard.reads(), ALL, None, 1, &ReadLimits::PRODUCTION)?.0[0].origin(false, 0);
    let name = RetriedFiring { reminder: "tick", due_unix_ms: 5, delay_ms: 3 }.name();
    let reminders = vec![ReminderChange::RetryFiring { name: name.clone() }];
    shard.step(&mut *history, Draft { origin, reminders, ..call() })?;
    let retry = ReminderInfo { name, every_ms: None, misfire: MisfirePolicy::Once, ..set.clone() };
    let moved =
        ReminderInfo { due_unix_ms: if misfire == MisfirePolicy::CatchUp { 15 } else { next }, ..set };
    same("the reminders on disk", shard.open(&actor)?.reminders(), history.reminders())?;
    same("the reminders after a firing", history.reminders(), vec![moved, retry])
}
