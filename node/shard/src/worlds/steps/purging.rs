//! A deleted actor is purged only when it has no other row, and only if it has made no further step.

use gritmesh_actor::{Draft, InvocationSource, Outgoing, ReminderChange};
use gritmesh_runtime::{Change, FailureCode, Rng};

use super::stock::{ITEMS, filled_shard, keyed, payment};
use crate::fixtures::ALL;
use crate::worlds::draws::small_limits;
use crate::worlds::simple_shard::{SimpleShard, address, call, message, refusal, remind};
use crate::worlds::violation::{Checked, same};
use crate::{
    ActorKey, Command, Commands, PausedRow, attach_packs, detach_packs, disk_tables, head, is_deleted, keys,
    plan_purge,
};

pub(super) fn play(rng: &mut Rng) -> Checked {
    let (mut shard, actor, peer) = (SimpleShard::new(small_limits(rng)), address("a"), address("b"));
    let (own, other) = (ActorKey::of(&actor), ActorKey::of(&peer));
    let mut history = shard.open(&actor)?;
    let mut draft = Draft { state: Some(vec![1; 2_000]), ..call() };
    let mut deletion = Draft { deletes: true, ..call() };
    // The actor gets a row in one table. The command removes that row.
    let removal = match rng.below(5) {
        0 => {
            draft.origin = InvocationSource::Keyed { key: b"key".as_slice().into(), request: None };
            draft.answer = Some(Ok(Vec::new()));
            let key = own.with(&keys::idempotency_suffix(b"key"));
            Some(Command::ExpireIdempotencyRecords { keys: vec![key.into()] })
        }
        1 => {
            let (from, to) = (actor.clone(), peer);
            draft.sends.push(Outgoing {
                from,
                to,
                method: "pay".into(),
                arguments: Vec::new(),
                durable: true,
            });
            Some(Command::Acknowledged { sender: own.clone(), receiver: other, up_to: 1 })
        }
        2 => {
            (draft.origin, draft.dead_letter) = (message(&peer, 1, &[]), Some(refusal()));
            Some(Command::DropDeadLetter { receiver: own.clone(), sender: other, sequence: 1 })
        }
        3 => {
            let row = PausedRow { time_unix_ms: 1, reason: "a holiday".into() };
            shard.replica.commit(&[Command::Pause { actor: own.clone(), row }]);
            Some(Command::Resume { actor: own.clone() })
        }
        _ => {
            deletion.reminders.push(remind("tick", "ring", None));
            None
        }
    };
    shard.step(&mut *history, draft)?;
    shard.step(&mut *history, deletion)?;
    same("the purge of an actor with an earlier step", plan_purge(shard.reads(), &own, ALL)?, None)?;
    shard.cut_deleted(&actor)?;
    same(
        "the purge of an actor with a row",
        (&removal, plan_purge(shard.reads(), &own, ALL)?),
        (&removal, None),
    )?;
    if let Some(removal) = removal {
        shard.replica.commit(&[removal]);
    } else {
        let reminders = vec![ReminderChange::Cancel { name: "tick".into() }];
        shard.step(&mut *history, Draft { deletes: true, reminders, ..call() })?;
        shard.cut_deleted(&actor)?;
    }
    let plan = plan_purge(shard.reads(), &own, ALL)?.ok_or("a tombstone is not purged")?;
    let is_back = rng.chance(0.5);
    if is_back {
        shard.step(&mut *history, Draft { deletes: rng.chance(0.5), ..call() })?;
    }
    shard.replica.commit(&[Command::Purge(Box::new(plan.command))]);
    let left =
        (head(shard.reads(), &actor)?.is_some(), shard.replica.tables.rows_of(disk_tables::OBJECT) > 0);
    same("whether the head and objects outlast the purge", left, (is_back, is_back))
}

/// A deleted actor stays deleted if it only refuses. A history that is open during the purge reports no damage.
pub(super) fn play_refusals(rng: &mut Rng) -> Checked {
    let (mut shard, actor, peer) = (SimpleShard::new(small_limits(rng)), address("a"), address("b"));
    let mut history = shard.open(&actor)?;
    shard.step(&mut *history, Draft { deletes: true, origin: message(&peer, 1, &[]), ..call() })?;
    if rng.chance(0.2) {
        history = shard.open(&actor)?;
        let plan =
            plan_purge(shard.reads(), &ActorKey::of(&actor), ALL)?.ok_or("a tombstone is not purged")?;
        shard.replica.commit(&[Command::Purge(Box::new(plan.command))]);
        let result = shard.step(&mut *history, Draft { origin: message(&peer, 2, &[]), ..call() });
        let found = (result.map_err(|failure| failure.code), shard.node.damages.lock().len());
        return same("a step after the purge, and its reports", found, (Err(FailureCode::NotDelivered), 0));
    }
    let mut stays_deleted = true;
    for number in 2..5 {
        if rng.chance(0.5) {
            history = shard.open(&actor)?;
        }
        let mut draft = match rng.chance(0.5) {
            true => Draft { origin: keyed(number), answer: Some(Err(refusal())), ..call() },
            false => Draft { origin: message(&peer, number, &[]), dead_letter: Some(refusal()), ..call() },
        };
        let (effect, mut items) = (rng.below(9), history.read(ITEMS)?);
        items.put(&[0], vec![1]);
        match effect {
            0 => draft.state = Some(vec![1]),
            1 => draft.collections.push((ITEMS, items.flush()?)),
            2 => draft.sends.push(payment(&actor, Vec::new())),
            3 => draft.reminders.push(remind("tick", "ring", None)),
            4 => draft = Draft { origin: keyed(number), answer: Some(Ok(Vec::new())), ..call() },
            _ => {}
        }
        stays_deleted &= effect > 4;
        shard.step(&mut *history, draft)?;
        let found = head(shard.reads(), &actor)?.is_some_and(|head| is_deleted(&head));
        same("whether an actor stays deleted", (effect, found), (effect, stays_deleted))?;
    }
    Ok(())
}

/// Only a cut of its step or a purge of its actor excuses the lost pack of a log entry.
pub(super) fn play_lost_packs(rng: &mut Rng) -> Checked {
    let ((mut shard, _), actor) = (filled_shard(rng)?, address("purged"));
    let mut history = shard.open(&actor)?;
    shard.step(&mut *history, Draft { deletes: true, ..call() })?;
    let plan = plan_purge(shard.reads(), &ActorKey::of(&actor), ALL)?.ok_or("a tombstone is not purged")?;
    shard.replica.commit(&[Command::Purge(Box::new(plan.command))]);
    for (index, commands) in (1..).zip(&shard.replica.log) {
        let [Command::Step(step)] = &commands[..] else { continue };
        let key = keys::object(step.actor.token(), &step.head);
        let is_kept = shard.reads().get(disk_tables::OBJECT, &key)?.is_some();
        shard.replica.tables.apply(&[Change::delete(disk_tables::OBJECT, key)]);
        let (stub, _) = detach_packs(&Commands::encode(commands).into())?;
        let lost = |index| attach_packs(&stub, index, shard.reads()).err()?.damage().map(|damage| damage.id);
        same("the lost pack of an entry", lost(index), is_kept.then_some(step.head))?;
        if step.actor == ActorKey::of(&actor) {
            same("the lost pack of an entry after the purge", lost(index + 2), Some(step.head))?;
        }
    }
    Ok(())
}
