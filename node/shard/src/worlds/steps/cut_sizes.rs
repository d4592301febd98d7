//! The command of a cut keeps to its size limit, also if each of its steps is far below that limit.

use gritmesh_actor::{Draft, KeptHistory};
use gritmesh_runtime::Rng;
use gritmesh_store::INLINE_VALUE_BYTES_MAX;

use crate::worlds::simple_shard::{SimpleShard, address, call};
use crate::worlds::violation::{Checked, demand};
use crate::{ActorKey, CutLimits, CutPlanner, HistoryLimits};

pub(super) fn play(rng: &mut Rng) -> Checked {
    let (mut shard, actor) = (SimpleShard::new(HistoryLimits::PRODUCTION), address("a"));
    let mut history = shard.open(&actor)?;
    for number in 0..12_u8 {
        let state = Some(vec![number; INLINE_VALUE_BYTES_MAX + 1]);
        shard.step(&mut *history, Draft { state, ..call() })?;
    }
    // The state that stays is small. Otherwise its loose objects would shorten the cut, too.
    shard.step(&mut *history, Draft { state: Some(vec![1]), ..call() })?;
    let (reads, kept) = (shard.reads(), KeptHistory { steps: Some(1), age: None });
    let limits = CutLimits { command_bytes: 700 + rng.below(400) as usize, ..CutLimits::PRODUCTION };
    let planner = CutPlanner::begin(reads, &ActorKey::of(&actor), &kept, 0, &limits)?;
    let mut planner = planner.ok_or("a long history is not cut")?;
    while planner.search(reads)? {}
    let command = planner.finish(reads)?.command;
    let count = command.steps.len();
    let steps_bytes = 32 * count + 65 * command.located.len();
    let loose_bytes: usize =
        command.loose.iter().filter_map(|it| it.row.as_ref()).map(|row| 44 + row.len()).sum();
    demand(count == 1 || steps_bytes.max(loose_bytes) <= limits.command_bytes, || {
        format!("a cut has {steps_bytes} bytes for {count} steps, and {loose_bytes} for loose objects")
    })
}
