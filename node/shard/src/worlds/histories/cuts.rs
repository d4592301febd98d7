//! What the leader deletes: old steps, acknowledged messages, and expired answers and letters.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_actor::KeptHistory;
use gritmesh_runtime::Rng;
use gritmesh_testkit::pick;

use super::leader::Leader;
use super::model::{ACTORS, ModelHistory, key};
use crate::disk_tables;
use crate::fixtures::ALL;
use crate::worlds::draws::small_limits;
use crate::worlds::violation::{Checked, demand, same};
use crate::{
    Command, CutCommand, CutLimits, CutPlanner, DeadLetterRow, IdempotencyRow, PausedRow, ReadLimits,
    StepCommand, cut_due_unix_ms, excess_history, expired_dead_letters, expired_idempotency_records, keys,
};

/// More cuts than any history of this world needs. Reaching this number means an endless loop.
const ENDLESS: usize = 2_000;

pub(super) struct Cuts {
    limits: CutLimits,
    /// The cuts that are planned but not proposed yet, each with the steps that were proposed since.
    plans: BTreeMap<usize, (CutCommand, Vec<StepCommand>)>,
}

impl Cuts {
    pub(super) fn new(rng: &mut Rng) -> Self {
        let (steps, unneeded) = (pick(rng, &[1, 3, 1_000, 1_000]), pick(rng, &[1, 5, 1_000]));
        let command_bytes = pick(rng, &[1, 8_000, 1 << 18, 1 << 18]);
        Self {
            limits: CutLimits { steps, unneeded, command_bytes, ..small_limits(rng) },
            plans: BTreeMap::new(),
        }
    }

    pub(super) fn proposed(&mut self, actor: usize, step: &StepCommand) {
        if let Some((_, newer)) = self.plans.get_mut(&actor) {
            newer.push(step.clone());
        }
    }

    pub(super) fn drop_plans(&mut self) {
        self.plans.clear();
    }

    /// Plans a cut, or proposes the one that was planned earlier.
    pub(super) fn advance(&mut self, rng: &mut Rng, actor: usize, leader: &mut Leader) -> Checked {
        let Some((mut command, newer)) = self.plans.remove(&actor) else {
            // A cut has no effect if its plan misses steps in flight. So the leader often commits them first.
            if rng.chance(0.4) {
                leader.settle()?;
            }
            let steps = pick(rng, &[None, Some(1), Some(2), Some(5)]);
            let age = pick(rng, &[None, Some(Duration::from_secs(8))]);
            let command = plan(actor, leader, &KeptHistory { steps, age }, &self.limits)?;
            self.plans.extend(command.map(|command| (actor, (command, Vec::new()))));
            return Ok(());
        };
        let steps = &leader.committed().histories[actor].steps;
        let committed = |step: &StepCommand| steps.iter().map(|it| it.id).find(|id| *id == step.head);
        let (first, others): (Vec<_>, Vec<_>) = newer.iter().partition(|step| committed(step).is_some());
        if first.into_iter().chain(others).all(|it| command.add_newer(it.number, committed(it), &it.located))
        {
            leader.propose(actor, Command::CutHistory(Box::new(command)), None);
        }
        Ok(())
    }

    /// Commits and writes the next cut that shortens a history to one step. Returns false if nothing is left to delete.
    pub(super) fn cut_once(&self, actor: usize, leader: &mut Leader) -> Checked<bool> {
        let kept = KeptHistory { steps: Some(1), age: None };
        // Larger commands keep the run short.
        let limits = CutLimits { unneeded: self.limits.unneeded.max(3), ..CutLimits::PRODUCTION };
        let Some(command) = plan(actor, leader, &kept, &limits)? else { return Ok(false) };
        leader.propose(actor, Command::CutHistory(Box::new(command)), None);
        leader.settle().map(|()| true)
    }

    /// Cuts a history until nothing is left to delete.
    pub(super) fn cut_all(&self, actor: usize, leader: &mut Leader) -> Checked {
        for _ in 0..ENDLESS {
            if !self.cut_once(actor, leader)? {
                return Ok(());
            }
        }
        Err("the cuts of a history do not end".into())
    }
}

/// The number of kept steps that may be cut.
fn excess(history: &ModelHistory, kept: &KeptHistory, now_unix_ms: u64) -> usize {
    let steps = history.kept();
    let may_go = |at: &usize| {
        let (newer, age) = (&steps[at + 1..], Duration::from_millis(now_unix_ms - steps[*at].time_unix_ms));
        kept.steps.is_some_and(|steps| newer.len() as u64 >= steps)
            || kept.age.is_some_and(|kept| age > kept)
            || newer.iter().any(|step| step.deletes)
    };
    (0..steps.len().saturating_sub(1)).take_while(may_go).count()
}

/// Checks the time at which the next cut is due. A cut must have work by then, and may wait only until the history
/// exceeds a limit by half.
fn check_due(history: &ModelHistory, kept: &KeptHistory, due: Option<u64>, now_unix_ms: u64) -> Checked {
    let late = KeptHistory {
        steps: kept.steps.map(|steps| steps + steps / 2),
        age: kept.age.map(|age| age + age / 2),
    };
    let has_work =
        |kept: &KeptHistory, time: u64| history.remainder.is_some() || excess(history, kept, time) > 0;
    for time in [now_unix_ms, now_unix_ms + 5_000, now_unix_ms + 60_000] {
        let is_right =
            if due.is_some_and(|due| due <= time) { has_work(kept, time) } else { !has_work(&late, time) };
        demand(is_right, || format!("at {time}, the next cut down to {kept:?} is due at {due:?}"))?;
    }
    Ok(())
}

/// Plans a cut and checks the plan. The disk does not change meanwhile, so it serves as the snapshot.
fn plan(
    actor: usize,
    leader: &Leader,
    kept: &KeptHistory,
    limits: &CutLimits,
) -> Checked<Option<CutCommand>> {
    let (reads, key, now) = (leader.store.reads(), key(actor), leader.now_unix_ms());
    let history = &leader.written().histories[actor];
    let excess = excess(history, kept, now);
    let has_work = excess > 0 || history.remainder.is_some();
    if let Some(head) = crate::state::read_head(&key, reads)? {
        same("the excess steps", excess_history(reads, &key, &head, kept, now)?.0, excess as u64)?;
        check_due(history, kept, cut_due_unix_ms(reads, &key, &head, kept)?, now)?;
    }
    let planner = CutPlanner::begin(reads, &key, kept, now, limits)?;
    same("whether a cut is planned", planner.is_some(), has_work)?;
    let Some(mut planner) = planner else { return Ok(None) };
    while planner.search(reads)? {}
    let planned = planner.finish(reads)?;
    let (count, command) = (planned.command.steps.len(), planned.command);
    demand(count <= excess.min(limits.steps), || {
        format!("a cut deletes {count} steps, but {excess} may go")
    })?;
    same("the deleted steps", &command.steps, &history.kept()[..count].iter().map(|step| step.id).collect())?;
    same("the time of a cut", command.time_unix_ms, now)?;
    let fits = count <= 1 || 32 * count + 65 * command.located.len() <= limits.command_bytes;
    demand(fits, || format!("a cut of {count} steps is too large"))?;
    let mut bytes = 0;
    for id in &command.steps {
        bytes += reads
            .get(disk_tables::OBJECT, &keys::object(key.token(), id))?
            .map_or(0, |pack| pack.len() as u64);
    }
    // The size of many packs is an estimate, and deleted loose objects add to it.
    let is_right = planned.bytes == bytes || count > 16 || (planned.bytes > bytes && history.cut > 0);
    demand(is_right, || format!("a cut of {bytes} bytes of packs frees {} bytes", planned.bytes))?;
    same("whether more can be cut", planned.has_more, count < excess || command.remainders.1.is_some())?;
    Ok(Some(command))
}

/// Proposes commands that change rows outside the histories.
pub(super) fn tidy(rng: &mut Rng, actor: usize, leader: &mut Leader) -> Checked {
    let before = leader.now_unix_ms().saturating_sub(pick(rng, &[0, 10_000]));
    let commands = match rng.below(8) {
        0 => vec![Command::Pause {
            actor: key(actor),
            row: PausedRow { time_unix_ms: before, reason: "x".into() },
        }],
        1 => vec![Command::Resume { actor: key(actor) }],
        2 => expired(rng, before, leader)?,
        _ => {
            let peer = rng.below(ACTORS as u64) as usize;
            let sent =
                leader.committed().histories[actor].steps.last().map_or(0, |step| step.data.sent[peer]);
            // An acknowledgement may be old, or cover a message that is not sent yet.
            let up_to = (sent + 1).saturating_sub(rng.below(4));
            vec![Command::Acknowledged { sender: key(actor), receiver: key(peer), up_to }]
        }
    };
    commands.into_iter().for_each(|command| leader.propose(actor, command, None));
    Ok(())
}

/// The commands that delete expired idempotency records and dead letters. Checks that the scans of the disk find
/// exactly the rows that are expired in the model.
fn expired(rng: &mut Rng, before: u64, leader: &Leader) -> Checked<Vec<Command>> {
    let (reads, model, limits) = (leader.store.reads(), leader.written(), small_limits::<ReadLimits>(rng));
    let (page, mut answers, mut commands) = (pick(rng, &[1, 2, 100]), Vec::new(), Vec::new());
    let mut from = None;
    loop {
        let (old, next, _) = expired_idempotency_records(reads, ALL, from.as_deref(), before, page, &limits)?;
        answers.extend(old);
        from = next;
        if from.is_none() {
            break;
        }
    }
    loop {
        let (old, next) = expired_dead_letters(reads, ALL, from.as_deref(), before, page, &limits)?;
        commands.extend(old);
        from = next;
        if from.is_none() {
            break;
        }
    }
    let (mut old_answers, mut old_letters) = (Vec::new(), Vec::new());
    for (key, row) in model.rows_of(disk_tables::IDEMPOTENCY_RECORD) {
        old_answers
            .extend((IdempotencyRow::decode(row.clone())?.time_unix_ms < before).then(|| key.clone().into()));
    }
    for (key, row) in model.rows_of(disk_tables::DEAD_LETTER) {
        let (receiver, sender, sequence) = keys::read_dead_letter(&key.clone().into())?;
        let is_old = DeadLetterRow::decode(row.clone())?.time_unix_ms < before;
        old_letters.extend(is_old.then_some(Command::DropDeadLetter { receiver, sender, sequence }));
    }
    same("the expired answers", &answers, &old_answers)?;
    same("the expired letters", &commands, &old_letters)?;
    commands.extend((!answers.is_empty()).then_some(Command::ExpireIdempotencyRecords { keys: answers }));
    Ok(commands)
}
