//! Deletes old steps from the histories of actors, as the actor's type or the node's settings say.
//!
//! **Problem.** A node may lead a million actors. Any of them may have old steps, and to delete them takes long.
//!
//! **Design.** A task checks the next few actors of the shards that this node leads, and then lets other tasks run. If
//! enough steps of an actor may be deleted, its shard gets an event, and another task plans a cut on a snapshot of the disk:
//!
//! ```text
//!   look ──► BeginCut ──► shard ──► PlanCut ──► plan, in a task ──► CutPlanned ──► shard ──► log ──► all replicas
//!               ▲                                                                           │
//!               └──────────────────────── if more steps may go ─────────────────────────────┘
//! ```
//!
//! Cuts must keep up with new steps. So the node also checks a busy actor after a number of steps. Before a cut is
//! planned, the shard flushes its delayed table changes. If the shard already plans too many cuts, the task waits.
//!
//! Each cut deletes a limited number of steps and objects, so a long history delays nothing else. If this node does not
//! host a type, the actors of that type keep their steps, because only the type says how many they need.
//!
//! The same task finds the deleted actors that can be [purged](super::purges), and starts the
//! [forgetting](super::forgetting) of peers.

#[cfg(any(test, feature = "worlds"))]
pub(crate) mod world;

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use gritmesh_actor::KeptHistory;
use gritmesh_runtime::{ActorAddress, Instant, Reads, ShardId};
use gritmesh_shard::{
    ActorKey, CutLimits, CutPlanner, HeadRow, PlannedCut, Proposer, ShardStateError, cut_due_unix_ms,
    excess_history, head,
};

use super::forgetting::Forgetting;
use super::log_limit::LogLimit;
use super::purges::Purges;
use super::stored::Heads;
use super::{Node, counts};
use crate::admin::yield_once;
use crate::shard::{DueCut, ShardEvent, callback};
use crate::status::StoredQuery;
use crate::watcher::Mark;

/// How many times rounds check the age of a history within its maximum age. For a long maximum age they check more
/// often: at least every `look_every * AGE_READS`.
const AGE_READS: u32 = 64;

/// Deleted actors pile up if they are more than one in this many of the actors that are checked between two pauses.
const BEHIND: usize = 4;

/// While deleted actors pile up, the pause between checks of histories is divided by this number. The removal of a
/// deleted actor needs two checks, so the usual pace would remove only 500 actors in a second.
const SPEEDUP: u32 = 20;

/// Starts the task that checks all histories again and again. It ends with the node.
pub(super) fn start(node: &Arc<Node>) {
    let (weak, limits) = (Arc::downgrade(node), node.options.limits.cut);
    let (clock, spawn) = (Arc::clone(&node.environment.clock), Arc::clone(&node.environment.spawn));
    node.environment.spawn.spawn(Box::pin(async move {
        let (mut round, mut pause) = (Round::default(), limits.look_every);
        let mut forgetting = Forgetting::default();
        loop {
            spawn.sleep_until(clock.now() + pause).await;
            let Some(node) = weak.upgrade() else { return };
            forgetting.handle_tick(&node);
            let histories = round.next(&node, limits.looked_at.max(1));
            drop(node);
            for some in histories.chunks(limits.looked_at_once.max(1)) {
                let Some(node) = weak.upgrade() else { return };
                let due: Vec<_> =
                    some.iter().filter_map(|(actor, address)| round.look(&node, actor, address)).collect();
                drop(node);
                join_all(due.into_iter().map(|cut| begin(&weak, cut))).await;
                yield_once().await;
            }
            round.end_if_complete(clock.now());
            let Some(node) = weak.upgrade() else { return };
            let removed = node.metrics.cut_steps.get() + node.metrics.storage.purged_actors.get();
            pause = round.next_pause(removed, &limits);
        }
    }));
}

/// The progress of one pass through the histories of all actors of the shards that this node leads.
#[derive(Default)]
struct Round {
    /// The last actor whose history was checked, after which the round continues. `None` when all histories
    /// were checked.
    after: Option<String>,
    /// The numbers of histories, steps and bytes that this round would have cut if `history.dry_run` were off.
    excess: (u64, u64, u64),
    /// Limits the log lines of a dry run, because a node with few actors ends a round every second.
    excess_lines: LogLimit,
    /// When the previous round and this one began, by the wall clock.
    begun_unix_ms: (u64, u64),
    /// The number of deleted actors with a due cut or purge that the round has found since the last pause.
    deleted: usize,
    /// The total number of steps and actors that this node had removed when the round last paused.
    removed: u64,
    purges: Purges,
}

impl Round {
    /// The pause before the next histories are checked. It is short while deleted actors pile up, unless their
    /// removal is stuck. `removed` is the number of steps and actors that this node has removed since its start.
    fn next_pause(&mut self, removed: u64, limits: &CutLimits) -> Duration {
        let has_progress = std::mem::replace(&mut self.removed, removed) < removed;
        let is_behind = std::mem::take(&mut self.deleted) * BEHIND > limits.looked_at;
        if is_behind && has_progress { limits.look_every / SPEEDUP } else { limits.look_every }
    }

    /// Returns the next `limit` actors whose histories this round must check.
    fn next(&mut self, node: &Node, limit: usize) -> Vec<(ActorKey, ActorAddress)> {
        if self.after.is_none() {
            self.begun_unix_ms = (self.begun_unix_ms.1, node.now_unix_ms());
        }
        let query = StoredQuery { after: self.after.take(), ..StoredQuery::default() };
        let histories = Heads::after(node, &query).take(limit).map(|(actor, address, _)| (actor, address));
        let histories: Vec<_> = histories.collect();
        if histories.len() == limit {
            self.after = histories.last().map(|(_, address)| address.to_string());
        }
        histories
    }

    /// Checks whether a cut of a history is due.
    fn look(&mut self, node: &Node, actor: &ActorKey, address: &ActorAddress) -> Option<DueCut> {
        self.try_look(node, actor, address).unwrap_or_else(|error| {
            tracing::warn!(actor = %address, %error, "the history of an actor cannot be read");
            None
        })
    }

    fn try_look(
        &mut self,
        node: &Node,
        actor: &ActorKey,
        address: &ActorAddress,
    ) -> Result<Option<DueCut>, ShardStateError> {
        let mut kept = kept_history(node, address);
        // A dry run reports its counts after each round, so it checks the age of every history in every round.
        let look_every = node.options.limits.cut.look_every;
        let age = kept.age.filter(|age| node.options.history_dry_run || self.reads_age(*age, look_every));
        let Some(head) = head(&*node.environment.disk, address)? else { return Ok(None) };
        if head.is_tombstone() {
            self.deleted += usize::from(self.purges.begin(node, (actor, address), &head)?);
            return Ok(None);
        }
        self.deleted += usize::from(head.has_deleted_steps());
        let Some(due_unix_ms) = due(node, actor, &head, &KeptHistory { age, ..kept })? else {
            return Ok(None);
        };
        let wall_ms = node.now_unix_ms();
        if node.options.history_dry_run && !head.has_deleted_steps() {
            let (steps, bytes) = excess_history(&*node.environment.disk, actor, &head, &kept, wall_ms)?;
            let (histories, all_steps, all_bytes) = self.excess;
            self.excess = (histories + u64::from(steps > 0), all_steps + steps, all_bytes + bytes);
            if head.remainder.is_none() {
                return Ok(None);
            }
        }
        if node.options.history_dry_run {
            // Even a dry run cuts the steps before an actor's deletion, and objects left over from earlier cuts.
            kept = KeptHistory::FOREVER;
        }
        // Deleting the objects that earlier cuts have left is as much work as cutting a long history.
        let steps = if head.remainder.is_some() { u64::MAX } else { head.steps() };
        Ok(Some(DueCut { actor: actor.clone(), steps, kept, due_unix_ms }))
    }

    /// Whether this round checks the age of histories whose maximum age is `age`. Not every round does: each check is a
    /// search in the largest table, and a node with few actors begins a round every second.
    fn reads_age(&self, age: Duration, look_every: Duration) -> bool {
        let period_ms = (age / AGE_READS).min(look_every * AGE_READS).as_millis().max(1) as u64;
        self.begun_unix_ms.0 / period_ms != self.begun_unix_ms.1 / period_ms
    }

    /// Ends the round if it has checked the last history. In a dry run, logs how much the round would have cut.
    fn end_if_complete(&mut self, now: Instant) {
        if self.after.is_some() {
            return;
        }
        let (histories, steps, bytes) = std::mem::take(&mut self.excess);
        if steps > 0 && self.excess_lines.next_line(now).is_some() {
            tracing::info!(histories, steps, bytes, "would cut old steps: `history.dry_run` is set");
        }
    }
}

/// Begins to cut the history of a busy actor if a cut is due. Dry runs and read errors are left to the rounds, which
/// report them.
pub(super) async fn check_busy(weak: &Weak<Node>, address: &ActorAddress, newest: u64) {
    let due_cut = |node: Arc<Node>| {
        // The head on the disk may be thousands of steps behind, so use the step number `newest` if it is higher.
        let stored = head(&*node.environment.disk, address).ok()??;
        let head = HeadRow { number: newest.max(stored.number), ..stored };
        let (actor, kept) = (ActorKey::of(address), kept_history(&node, address));
        let due_unix_ms = due(&node, &actor, &head, &kept).ok()??;
        Some(DueCut { actor, steps: head.steps(), kept, due_unix_ms })
    };
    if let Some(cut) = weak.upgrade().filter(|node| !node.options.history_dry_run).and_then(due_cut) {
        begin(weak, cut).await;
    }
}

/// Asks the actor's shard to plan a cut. Retries for about `look_every` while the shard plans too many cuts already.
/// Without retries, the shard would accept the same histories in every round, and the others would never be cut.
async fn begin(weak: &Weak<Node>, cut: DueCut) {
    let mut paused = Duration::ZERO;
    while request_is_refused(weak, &cut).await {
        let Some(node) = weak.upgrade().filter(|node| paused < node.options.limits.cut.look_every) else {
            return;
        };
        let again = node.options.limits.cut.again;
        let pause = node.environment.spawn.sleep_until(node.environment.clock.now() + again);
        drop(node);
        pause.await;
        paused += again;
    }
}

/// Requests a cut once. Returns whether the shard has refused it, because it plans too many cuts already.
async fn request_is_refused(weak: &Weak<Node>, cut: &DueCut) -> bool {
    let Some(node) = weak.upgrade() else { return false };
    let Some(shard) = node.cluster.shard_of(cut.actor.token()) else { return false };
    let (cut, wall_ms, (on_full, full)) = (Box::new(cut.clone()), node.now_unix_ms(), callback());
    node.machines.tell_shard(shard, ShardEvent::BeginCut { cut, wall_ms, on_full });
    drop(node);
    full.await.is_ok()
}

/// The time at which a cut of the actor's history became due. `None` if no cut is due now by the wall clock.
fn due(
    node: &Node,
    actor: &ActorKey,
    head: &HeadRow,
    kept: &KeptHistory,
) -> Result<Option<u64>, ShardStateError> {
    Ok(cut_due_unix_ms(&*node.environment.disk, actor, head, kept)?.filter(|due| *due <= node.now_unix_ms()))
}

/// The number of steps that would be cut from a history now, and their approximate size in bytes.
pub(super) fn excess(
    node: &Node,
    actor: &ActorKey,
    address: &ActorAddress,
) -> Result<(u64, u64), ShardStateError> {
    let kept = kept_history(node, address);
    match head(&*node.environment.disk, address)? {
        Some(head) if due(node, actor, &head, &kept)?.is_some() => {
            excess_history(&*node.environment.disk, actor, &head, &kept, node.now_unix_ms())
        }
        _ => Ok((0, 0)),
    }
}

/// How much of its history an actor keeps. It keeps all of it if this node does not know its type, or if the type is
/// volatile here: another build has written the steps, and only that build knows how many are needed.
fn kept_history(node: &Node, address: &ActorAddress) -> KeptHistory {
    let Some(of_type) = node.hosting.type_of(address) else { return KeptHistory::FOREVER };
    if !of_type.info().durable {
        return KeptHistory::FOREVER;
    }
    let kept = node.options.kept_history(address.tenant(), of_type.info().options.history);
    let most = node.options.limits.cut.steps_kept;
    KeptHistory { steps: Some(kept.steps.map_or(most, |steps| steps.min(most))), ..kept }
}

/// Plans the next cut of a history and waits until it is committed. `now_unix_ms` is the time of the clock that
/// the replicas of the shard share, see `shard::time`. `steps` is the length of the history, and `number`
/// identifies the plan.
pub(super) async fn cut(
    weak: Weak<Node>,
    (shard, number): (ShardId, u64),
    (actor, steps): (ActorKey, u64),
    kept: KeptHistory,
    now_unix_ms: u64,
) {
    // Only a weak reference is kept while the task waits, so that a cut does not keep the node in memory.
    let is_written = write_earlier_changes(&weak, shard).await.is_some();
    let Some(node) = weak.upgrade() else { return };
    let no_cut = ShardEvent::CutPlanned { actor: actor.clone(), plan: number, cut: None };
    if !is_written {
        return node.machines.tell_shard(shard, no_cut);
    }
    let (disk, limits) = (Arc::clone(&node.environment.disk), node.options.limits.cut);
    drop(node);
    let planned = match disk.snapshot() {
        Ok(snapshot) => plan(&*snapshot, &actor, &kept, now_unix_ms, &limits).await,
        Err(error) => Err(error.into()),
    };
    let Some(node) = weak.upgrade() else { return };
    let planned = planned.unwrap_or_else(|error| {
        tracing::warn!(token = %actor.token(), %error, "a cut of a history cannot be planned");
        error.damage().into_iter().for_each(|damage| node.damaged(damage));
        None
    });
    let Some(planned) = planned else {
        return node.machines.tell_shard(shard, no_cut);
    };
    let as_long = DueCut { actor: actor.clone(), steps: u64::MAX, kept, due_unix_ms: 0 };
    // A shard cuts many short histories concurrently, but only a few long ones, because many large commands would fill
    // the log. So if a short history yields a large command, its cut starts again as the cut of a long history.
    if steps <= limits.short_steps && planned.command.size_hint() > limits.short_bytes {
        node.machines.tell_shard(shard, no_cut);
        drop(node);
        return begin(&weak, as_long).await;
    }
    let (steps, bytes, has_more) = (planned.command.steps.len() as u64, planned.bytes, planned.has_more);
    let (on_commit, committed) = callback();
    let cut = Some((Box::new(planned), on_commit));
    node.machines.tell_shard(shard, ShardEvent::CutPlanned { actor, plan: number, cut });
    drop(node);
    let is_committed = matches!(committed.await, Ok(Ok(())));
    let Some(node) = weak.upgrade().filter(|_| is_committed) else { return };
    node.metrics.cut_steps.inc_by(steps);
    node.metrics.cut_bytes.inc_by(bytes);
    counts::reach(&node, Some(shard), Mark::CutsHistory);
    drop(node);
    if has_more {
        begin(&weak, as_long).await;
    }
}

/// Waits until all steps and cuts that were proposed so far are in the tables on the disk, where a plan reads them. The
/// shard adds later steps to the plan. Returns `None` if the shard refuses, or this node stops serving it.
async fn write_earlier_changes(weak: &Weak<Node>, shard: ShardId) -> Option<()> {
    for event in [ShardEvent::Observe, ShardEvent::FlushForCut] {
        let (on_done, done) = callback();
        weak.upgrade()?.machines.tell_shard(shard, event(on_done));
        done.await.ok()?.ok()?;
    }
    Some(())
}

/// Plans a cut in portions, so that other tasks can run.
async fn plan(
    snapshot: &dyn Reads,
    actor: &ActorKey,
    kept: &KeptHistory,
    now_unix_ms: u64,
    limits: &CutLimits,
) -> Result<Option<PlannedCut>, ShardStateError> {
    let Some(mut planner) = CutPlanner::begin(snapshot, actor, kept, now_unix_ms, limits)? else {
        return Ok(None);
    };
    while planner.search(snapshot)? {
        yield_once().await;
    }
    planner.finish(snapshot).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_is_short_only_while_many_deleted_actors_are_being_removed() {
        let mut round = Round::default();
        let pauses_ms = [(300, 10), (300, 10), (200, 20), (300, 30)].map(|(deleted, removed)| {
            round.deleted = deleted;
            round.next_pause(removed, &CutLimits::default()).as_millis()
        });
        assert_eq!(pauses_ms, [50, 1_000, 1_000, 50]);
    }
}
