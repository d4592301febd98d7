//! A cut deletes what the index of a history names. So a missing or misplaced row must stop it.

use gritmesh_actor::KeptHistory;
use gritmesh_runtime::{Change, Rng};

use crate::state::read_head;
use crate::step_index::indexed_steps;
use crate::worlds::simple_shard::{SimpleShard, address, call};
use crate::worlds::violation::{Checked, demand};
use crate::{ActorKey, CutLimits, CutPlanner, HistoryLimits, cut_due_unix_ms, disk_tables, keys};

pub(super) fn play(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(HistoryLimits::PRODUCTION), address("a"));
    let mut history = shard.open(&actor)?;
    for _ in 0..8 {
        shard.step(&mut *history, call())?;
    }
    let (reads, actor) = (shard.reads(), ActorKey::of(&actor));
    let (head, token) = (read_head(&actor, reads)?.ok_or("the actor has no head")?, actor.token());
    // The damage is among the steps that the cut deletes, or in the oldest one that it keeps.
    let steps = 1 + rng.below(3);
    let (number, is_missing) = (head.oldest() + rng.below(steps + 1), rng.chance(0.6));
    let key = keys::indexed_step(token, number);
    if is_missing {
        shard.replica.tables.apply(&[Change::delete(disk_tables::OBJECT, key)]);
    } else {
        let next = reads.get(disk_tables::OBJECT, &keys::indexed_step(token, number + 1))?;
        let next = next.ok_or("a step is not in the index")?;
        shard.replica.tables.apply(&[Change::put(disk_tables::OBJECT, key, &next[..])]);
        let is_refused = indexed_steps(reads, token, number, 1).is_err();
        demand(is_refused, || "a row passes as intact under the key of another step".into())?;
    }
    let kept = KeptHistory { steps: Some(1), age: None };
    let limits = CutLimits { steps: steps as usize, ..CutLimits::PRODUCTION };
    let is_refused = CutPlanner::begin(reads, &actor, &kept, 0, &limits).is_err();
    demand(is_refused, || format!("a cut of {steps} steps ignores the damaged row of step {number}"))?;
    let is_noticed = number > head.oldest() || cut_due_unix_ms(reads, &actor, &head, &kept).is_err();
    demand(is_noticed, || "another step is taken for the oldest one".into())
}
