//! What operators read about actors: their logs, states, objects, sent messages and pauses, and the lists of a shard.

use std::sync::atomic::Ordering;

use gritmesh_actor::{Draft, Outgoing};
use gritmesh_runtime::{ActorAddress, Reads, Rng};
use gritmesh_store::{CONTENT_BYTES_MAX, ObjectId, ObjectKind};
use gritmesh_testkit::pick;

use crate::fixtures::ALL;
use crate::worlds::draws::small_limits;
use crate::worlds::simple_shard::{SimpleShard, address, call, message};
use crate::worlds::violation::{Checked, demand, same};
use crate::{
    ActorKey, Command, LoggedStep, PausedRow, Proposer, ShardStateError, head, log, newest_state, object,
    outbox, paused, paused_actors, paused_page, sent_message, show, stored_actors, verify_actor,
};

/// What the log says about a step: number, time, method, epoch, cost, sent messages, and the processed message.
type Summary = (u64, u64, String, u64, u64, usize, Option<(ActorAddress, u64)>);

pub(super) fn play(rng: &mut Rng) -> Checked {
    let mut shard = SimpleShard::new(small_limits(rng));
    let actors = [address("a"), address("ab"), "acme:vault/a".parse::<ActorAddress>()?];
    let mut counts = Vec::new();
    for actor in &actors {
        let steps = make_steps(rng, &mut shard, actor)?;
        check_log(rng, shard.reads(), actor, &steps)?;
        counts.push((ActorKey::of(actor), actor.clone(), steps.len() as u64));
    }
    for (actor, other) in actors.iter().zip(actors.iter().cycle().skip(1)) {
        check_private(shard.reads(), actor, other)?;
    }
    counts.sort_by(|one, other| one.0.as_bytes().cmp(other.0.as_bytes()));
    let limit = pick(rng, &[1, 2, 9]);
    same("the first actors", &counted(shard.reads(), None, limit)?[..], &counts[..limit.min(3)])?;
    for (at, (key, actor, _)) in counts.iter().enumerate() {
        same("the next actors", &counted(shard.reads(), Some(key), 9)?[..], &counts[at + 1..])?;
        let (tokens, first) = ((actor.token(), actor.token()), &counts[0].0);
        let listed = stored_actors(shard.reads(), tokens, Some(first), 9)?;
        same("the actors of a later shard", listed.len(), usize::from(at > 0))?;
    }
    let mut pauses = Vec::new();
    for (key, actor, steps) in counts {
        let row = rng.chance(0.6).then(|| PausedRow { time_unix_ms: steps, reason: actor.to_string() });
        if let Some(row) = &row {
            shard.replica.commit(&[Command::Pause { actor: key, row: row.clone() }]);
            pauses.push((actor.clone(), row.clone()));
        }
        same("the pause of an actor", paused(shard.reads(), &actor)?, row)?;
    }
    same(
        "the paused actors",
        &paused_actors(shard.reads(), ALL, limit)?[..],
        &pauses[..limit.min(pauses.len())],
    )?;
    same("a page of paused actors", paused_page(shard.reads(), ALL, None)?.0, pauses)
}

/// The stored actors, each with its number of steps.
fn counted(
    reads: &dyn Reads,
    after: Option<&ActorKey>,
    limit: usize,
) -> Checked<Vec<(ActorKey, ActorAddress, u64)>> {
    let heads = stored_actors(reads, ALL, after, limit)?;
    Ok(heads.into_iter().map(|(key, actor, head)| (key, actor, head.number)).collect())
}

/// Makes some steps, and returns them newest first.
fn make_steps(rng: &mut Rng, shard: &mut SimpleShard, actor: &ActorAddress) -> Checked<Vec<Summary>> {
    let (mut history, peers) = (shard.open(actor)?, [address("x"), address("y")]);
    let (mut steps, mut received, mut state) = (Vec::new(), [0_u64; 2], None);
    for number in 1..=2 + rng.below(4) {
        shard.node.elections.fetch_add(rng.below(2), Ordering::Relaxed);
        let (now, peer) = (shard.pass_ms(3), rng.below(2) as usize);
        let mut draft = Draft { cost: rng.below(9), method: pick(rng, &["pay", "ask"]).into(), ..call() };
        let from = rng.chance(0.6).then(|| (peers[peer].clone(), received[peer] + 1));
        if let Some((sender, sequence)) = &from {
            (draft.origin, received[peer]) = (message(sender, *sequence, &[]), *sequence);
        }
        if rng.chance(0.5) {
            state = Some(now.to_le_bytes().to_vec());
            draft.state.clone_from(&state);
        }
        for _ in 0..rng.below(3) {
            let arguments = vec![3; pick(rng, &[0, 5, 5, 5, 5, CONTENT_BYTES_MAX + 1])];
            let (from, to) = (actor.clone(), peers[peer].clone());
            draft.sends.push(Outgoing { from, to, method: "take".into(), arguments, durable: true });
        }
        let epoch = shard.node.epoch(actor.token());
        steps.insert(0, (number, now, draft.method.to_string(), epoch, draft.cost, draft.sends.len(), from));
        shard.step(&mut *history, draft)?;
        let shown = show(shard.reads(), actor, None)?;
        let senders = received.iter().filter(|last| **last > 0).count() as u64;
        same("the newest step", (shown.number, &shown.state, shown.peers.0), (number, &state, senders))?;
        same("the newest state", &newest_state(shard.reads(), &ActorKey::of(actor))?.0, &state)?;
    }
    Ok(steps)
}

fn check_log(rng: &mut Rng, reads: &dyn Reads, actor: &ActorAddress, expected: &[Summary]) -> Checked {
    let steps = log(reads, actor, None, usize::MAX)?;
    let summary = |it: &LoggedStep| -> Summary {
        (it.number, it.time_unix_ms, it.method.clone(), it.epoch, it.cost, it.sent, it.from.clone())
    };
    same("the log", &steps.iter().map(summary).collect::<Vec<_>>()[..], expected)?;
    let limit = 1 + rng.below(3) as usize;
    for (at, step) in steps.iter().enumerate() {
        let rest = &steps[at..];
        same("the previous step", step.previous, rest.get(1).map(|previous| previous.id))?;
        same(
            "a page of the log",
            &log(reads, actor, Some(step.id), limit)?[..],
            &rest[..limit.min(rest.len())],
        )?;
        same("the number of a shown step", show(reads, actor, Some(step.id))?.number, step.number)?;
        same("the kind of a step's object", object(reads, actor, &step.id)?.0, ObjectKind::Step)?;
    }
    let (proof, checked) = (verify_actor(reads, actor, limit as u64)?, &steps[..limit.min(steps.len())]);
    let bytes = checked.iter().map(|step| step.bytes as u64).sum::<u64>();
    same(
        "a limited verification",
        (proof.steps, Some(proof.oldest), proof.bytes, proof.is_whole),
        (checked.len() as u64, checked.last().map(|step| step.id), bytes, limit >= steps.len()),
    )?;
    let pending = outbox(reads, actor)?;
    same("the size of the outbox", pending.len(), steps.iter().map(|step| step.sent).sum::<usize>())?;
    for message in pending {
        let found = sent_message(reads, actor, &ObjectId::from_bytes(message.id), steps.len())?;
        same("a message in the history of its sender", found, message)?;
    }
    Ok(())
}

/// Checks that the id of a step gives `other` no access to it.
fn check_private(reads: &dyn Reads, actor: &ActorAddress, other: &ActorAddress) -> Checked {
    let id = head(reads, actor)?.ok_or("an actor has no head")?.id;
    let errors = [
        log(reads, other, Some(id), 1).err(),
        show(reads, other, Some(id)).err(),
        object(reads, other, &id).err(),
        sent_message(reads, other, &id, 99).err(),
        log(reads, &address("unknown"), None, 1).err(),
    ];
    demand(errors.iter().all(|error| matches!(error, Some(ShardStateError::NotFound))), || {
        format!("queries for the step of another actor end with {errors:?}")
    })
}
