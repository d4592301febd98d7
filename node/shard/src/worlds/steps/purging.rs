//! A deleted actor is purged only when it has no other row, and only if it has made no further step.

use gritmesh_actor::{Draft, InvocationSource, Outgoing, ReminderChange};
use gritmesh_runtime::Rng;

use crate::fixtures::ALL;
use crate::worlds::draws::small_limits;
use crate::worlds::simple_shard::{SimpleShard, address, call, message, refusal, remind};
use crate::worlds::violation::{Checked, same};
use crate::{ActorKey, Command, PausedRow, disk_tables, head, keys, plan_purge};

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
