//! The events of one shard.

use std::sync::Arc;

use futures::channel::oneshot;
use gritmesh_actor::{KeptHistory, OnCommit};
use gritmesh_runtime::{Change, Failure, FailureCode, NodeId, ShardId};
use gritmesh_shard::{
    ActorKey, Command, Cursor, Damage, PendingMessage, PendingReminder, PlannedCut, TransferRequest,
    letters_full,
};
use gritmesh_sharding::MessageError;

use super::snapshots::followers_in_need;
use super::{Commit, Outputs, Shard, ShardError, Shards, full_disks, not_led, notify};
use crate::engine::context::Context;
use crate::engine::effect::{BulkTask, Effect, Effects, Metric, Outbound, Run, StreamId};
use crate::wire::Bulk;

/// An event of one shard.
pub(crate) enum ShardEvent {
    /// Commit a change.
    Commit(Commit),
    /// Report when all earlier changes are committed and this node has confirmed that it still leads.
    Observe(OnCommit),
    /// Control has set the target placement. Only the leader follows it.
    SetTarget { voters: Vec<NodeId>, leader: NodeId },
    /// Transfer the leadership to a node whose build can run a call that this node's build cannot.
    HandOver { to: NodeId },
    /// An eviction ([`Run::Evict`]) has ended: the actors that were in memory at its start have been removed.
    Evicted,
    /// Other nodes report another leader, or suspect this one. The replica must check whether its leader still leads.
    CheckLeadership,
    /// A peer requests a snapshot of the shard, and has room for `up_to` chunks.
    SnapshotRequested { from: NodeId, stream_id: StreamId, up_to: u32, request: TransferRequest },
    /// A peer has room for more chunks, up to `up_to` in total.
    ChunksRequested { from: NodeId, stream_id: StreamId, up_to: u32 },
    /// A chunk was read and sent. `next` is the start of the following one. `sender` identifies the stream.
    ChunkSent { to: NodeId, sender: u64, next: Option<Cursor> },
    /// The disk has failed to read a chunk for a follower, and has reported no damage.
    ChunkUnreadable { to: NodeId },
    /// An object is missing or damaged on the disk.
    ObjectDamaged(Damage),
    /// Records other than objects are damaged on the disk.
    RecordsDamaged(String),
    /// A peer has sent an intact copy of an object. These rows contain it.
    ObjectRepaired(Vec<Change>),
    /// The delivery of a message has ended. `refusals` is the number of earlier refusals that it has carried.
    Delivered { message: Arc<PendingMessage>, refusals: u32, result: Result<(), Failure> },
    /// The delivery of a reminder has ended.
    Fired { reminder: Arc<PendingReminder>, result: Result<(), Failure> },
    /// A message from outside is no longer retried. The command `letter` replaces it with a dead letter.
    /// `on_commit` gets a refusal if there is no room for the letter. It is dropped if the letter does not reach the
    /// queue of the log for another reason. Otherwise, the attempt lasts until the commit ends or the attempt times out.
    GivenUp { message: Arc<PendingReminder>, letter: Command, on_commit: OnCommit },
    /// The commit of a letter from [`Self::GivenUp`] has failed, so its message still waits.
    LetterRefused(Arc<PendingReminder>),
    /// A reminder did not fire, because it is not due yet.
    ReminderNotDue(Arc<PendingReminder>),
    /// Begin to plan a cut: the deletion of an actor's oldest steps. `wall_ms` is the time of the wall clock. `on_full`
    /// is called if the shard is planning too many other cuts, and dropped otherwise.
    BeginCut { cut: Box<DueCut>, wall_ms: u64, on_full: OnCommit },
    /// Write the changes of all applied entries to the disk now, so that a cut can be planned or an actor finds
    /// new fences. Report when done.
    FlushForCut(OnCommit),
    /// The planning of a cut of an actor's history has ended. `cut` is `None` if nothing is to be deleted.
    CutPlanned { actor: ActorKey, plan: u64, cut: Option<(Box<PlannedCut>, OnCommit)> },
}

/// An actor's history whose oldest steps may be due for deletion.
#[derive(Clone)]
pub(crate) struct DueCut {
    pub(crate) actor: ActorKey,
    /// The length of the history.
    pub(crate) steps: u64,
    pub(crate) kept: KeptHistory,
    /// When the cut becomes due, by the shard's clock.
    pub(crate) due_unix_ms: u64,
}

impl ShardEvent {
    /// Passes the event to the shard.
    ///
    /// # Errors
    /// If the replica cannot continue.
    pub(crate) fn apply(self, shard: &mut Shard, context: &mut Context<'_>) -> Result<(), ShardError> {
        match self {
            Self::Commit(commit) if !shard.tables.allows(&commit.command) => {
                let detail = "the upgrade is not finalized: run `gritmesh cluster finalize-upgrade`";
                let failure = Failure::new(FailureCode::NotDelivered, detail);
                notify(commit.on_commit, Err(failure), context.out);
            }
            Self::Commit(commit) => shard.commit(commit, context),
            Self::Observe(on_commit) => shard.observe(on_commit, context),
            Self::SetTarget { voters, leader } => shard.set_target(voters, leader, context),
            Self::HandOver { to } => hand_over_when_able(shard, to, context),
            Self::Evicted => shard.handle_evicted(context),
            Self::CheckLeadership => shard.wake(context),
            Self::SnapshotRequested { from, stream_id, up_to, request } => {
                begin_stream(shard, from, stream_id, (request, up_to), context);
            }
            Self::ChunksRequested { from, stream_id, up_to } => {
                shard.snapshots.request_more(from, stream_id, up_to, context)
            }
            Self::ChunkSent { to, sender, next } => {
                shard.snapshots.handle_sent(to, sender, next, context.out)
            }
            Self::ChunkUnreadable { to } => handle_unreadable_chunk(shard, to, context),
            Self::ObjectDamaged(damage) => shard.handle_object_damaged(&damage, context),
            Self::RecordsDamaged(why) => return shard.handle_records_damaged(why, context.out),
            Self::ObjectRepaired(rows) => {
                context.shared.writer.changes(rows);
                context.out.push(Effect::Count(Metric::Repaired));
            }
            Self::Delivered { message, refusals, result } => {
                if let Some(outputs) = shard.outputs_mut() {
                    outputs.handle_delivered(&message, refusals, result, context);
                }
            }
            Self::Fired { reminder, result } => {
                // The step that runs a message from outside usually removes it. If it has not, remove it here.
                let waits = result.is_ok() && shard.outputs().is_some_and(|it| it.is_waiting(&reminder));
                let removal = if waits { reminder.removal_of_outside_message() } else { None };
                handle_fired(shard, &reminder, result, removal, context);
            }
            Self::GivenUp { message, letter, on_commit } => {
                give_up(shard, &message, letter, on_commit, context)
            }
            Self::LetterRefused(message) => handle_fired(shard, &message, Ok(()), None, context),
            Self::ReminderNotDue(reminder) => {
                if let Some(outputs) = shard.outputs_mut() {
                    outputs.handle_not_due(&reminder, context);
                }
            }
            Self::BeginCut { cut, wall_ms, on_full } => begin_cut(shard, *cut, wall_ms, on_full, context),
            Self::FlushForCut(on_written) => flush_for_cut(shard, on_written, context),
            Self::CutPlanned { actor, plan, cut } => handle_planned_cut(shard, (&actor, plan), cut, context),
        }
        Ok(())
    }

    /// Refuses the event because this node has no replica of the shard.
    pub(crate) fn refuse(self, shard: ShardId, out: &mut Effects) {
        match self {
            Self::Commit(commit) => notify(commit.on_commit, Err(not_led(shard)), out),
            Self::Observe(on_commit) => notify(Some(on_commit), Err(not_led(shard)), out),
            Self::SnapshotRequested { from, stream_id, .. } => {
                let bulk = Bulk::Gone { shard: shard.0, index: stream_id.index };
                out.push(Outbound::Bulk { to: from, bulk });
            }
            _ => {}
        }
    }
}

/// Handles a Raft message.
pub(crate) fn handle_log_message(shard: &mut Shard, from: NodeId, message: &[u8], context: &mut Context<'_>) {
    shard.replica.set_disk_full(from, context.shared.full_peers.contains(context.now, from));
    match shard.replica.handle_message(context.now, from, message) {
        Ok(()) => {}
        Err(error @ MessageError::EntriesLost { .. }) => {
            if !std::mem::replace(&mut shard.has_lost_entries, true) {
                tracing::warn!(shard = %shard.id, %error, "a replica has lost entries, and fetches them again");
                context.out.push(Effect::Count(Metric::Damaged));
            }
        }
        Err(_) => context.out.push(Effect::Count(Metric::MalformedConsensus)),
    }
    context.shared.agenda.advance(shard.id);
}

/// Begins to send a snapshot to the follower that has requested it.
fn begin_stream(
    shard: &mut Shard,
    from: NodeId,
    stream_id: StreamId,
    (request, up_to): (TransferRequest, u32),
    context: &mut Context<'_>,
) {
    let (number, room) = (context.shared.next_number(), context.shared.options.limits.pulls.views);
    shard.snapshots.make_room_to_send(from, room, || followers_in_need(&shard.replica));
    shard.snapshots.request(from, stream_id, (request, up_to), number, context);
}

/// Lets another voter fill a new replica if this node's disk keeps failing to read the snapshot.
///
/// The error proves no damage, and may have the same passing cause on all nodes, so this replica stays. A follower that
/// already votes gains nothing: only a learner keeps the next leader from handing the shard straight back.
fn handle_unreadable_chunk(shard: &mut Shard, to: NodeId, context: &mut Context<'_>) {
    let (me, limits) = (context.shared.options.me, &context.shared.options.limits);
    let (patience, gap) = (limits.engine.hand_over, limits.pulls.failures_apart);
    let votes = |node| shard.config.voters().any(|voter| voter.node == node);
    if votes(to) || shard.snapshots.handle_failed_read(context.now, gap) < patience {
        return;
    }
    let followers = shard.replica.status().followers.into_iter();
    let able = followers.filter(|it| it.active && it.caught_up && votes(it.node)).map(|it| it.node);
    // The voters take turns in the order of their ids, because the next one may have a bad disk, too.
    let Some(successor) = able.min_by_key(|node| (*node < me, *node)) else { return };
    tracing::warn!(shard = %shard.id, "the disk keeps failing to read a snapshot: the shard is handed over");
    hand_over_when_able(shard, successor, context);
}

/// Transfers the leadership to a node, as soon as that node answers and has caught up.
///
/// A transfer to a node whose disk stalls would only stop the shard. The request is kept for a while, because a leader
/// that has just woken or been elected has no answers yet, and the next request comes only after seconds.
fn hand_over_when_able(shard: &mut Shard, to: NodeId, context: &mut Context<'_>) {
    if shard.serving.leads() {
        shard.rebalancer.set_successor(to, context.now + context.shared.options.limits.engine.hand_over);
        context.shared.agenda.advance(shard.id);
    }
}

/// Tells the replicas which of their log writes are on the disk.
pub(crate) fn log_persisted(shards: &mut Shards, numbers: Vec<(ShardId, u64)>, context: &mut Context<'_>) {
    for (id, number) in numbers {
        if let Some(shard) = shards.get_mut(&id) {
            shard.handle_log_persisted(number, context);
        }
    }
}

/// Refuses the changes that are not proposed yet, because the disk has refused a batch.
pub(crate) fn refuse_queued(shards: &mut Shards, out: &mut Effects) {
    shards.values_mut().for_each(|shard| shard.commits.refuse_queued(out));
}

/// Replaces a message from outside with its dead letter.
fn give_up(
    shard: &mut Shard,
    message: &PendingReminder,
    mut letter: Command,
    on_commit: OnCommit,
    context: &mut Context<'_>,
) {
    // The message may have been delivered twice. If it already became a dead letter, the second attempt changes nothing.
    let Some(outputs) = shard.outputs().filter(|outputs| outputs.is_waiting(message)) else { return };
    // An earlier attempt has timed out while its letter is being committed. That commit reports the letter, and its end
    // also ends this attempt.
    if shard.commits.changes_same_message(&letter) {
        return;
    }
    let (own, all) = shard.commits.uncommitted_letters(&ActorKey::of(&message.actor));
    if !outputs.has_room_for_letter_after(&message.actor, own, all) {
        // The message stays stored as a reminder and is retried. This failure ends its streak, so an overdue message
        // gets another hour.
        let full = letters_full(&message.actor);
        notify(Some(on_commit), Err(full.clone()), context.out);
        return handle_fired(shard, message, Err(full), None, context);
    }
    let disk = &*context.shared.options.disk;
    shard.time.date_letter(context.now, shard.id, &mut letter, disk);
    if !shard.commit_in_background(Commit::of(letter, Some(on_commit)), context) {
        handle_fired(shard, message, Ok(()), None, context);
    }
}

/// Handles the outcome of a reminder. `end` is the command that removes or replaces a message from outside.
fn handle_fired(
    shard: &mut Shard,
    reminder: &PendingReminder,
    result: Result<(), Failure>,
    end: Option<Command>,
    context: &mut Context<'_>,
) {
    if let Some(end) = end {
        shard.commit_in_background(Commit::of(end, None), context);
    }
    if let Some(outputs) = shard.outputs_mut() {
        outputs.handle_fired(reminder, result, context);
    }
}

/// Requests a plan for the next cut of an actor's history, if the cut is due by the shard's clock. That clock may be
/// days behind the wall clock. Without this check, the node would make empty plans during those days.
fn begin_cut(shard: &mut Shard, cut: DueCut, wall_ms: u64, on_full: OnCommit, context: &mut Context<'_>) {
    let DueCut { actor, steps, kept, due_unix_ms } = cut;
    let Some(time) = shard.time.at(context.now, shard.id, wall_ms, &*context.shared.options.disk) else {
        return;
    };
    // If the wall clock may be wrong, no step is deleted because of its age.
    let kept = KeptHistory { age: kept.age.filter(|age| !shard.time.is_doubted(context.now, *age)), ..kept };
    let now_unix_ms = time.min(wall_ms);
    let is_due = due_unix_ms == 0 || (kept.age.is_some() && due_unix_ms <= now_unix_ms);
    let plan = context.shared.next_number();
    let Some(cuts) = shard.outputs.as_mut().filter(|_| is_due).map(Outputs::cuts) else { return };
    if cuts.begin(&actor, plan, steps) {
        let task = BulkTask::PlanCut { shard: shard.id, actor, plan, steps, kept, now_unix_ms };
        context.out.push(Run::Bulk(Box::new(task)));
    } else if !cuts.is_planning(&actor) {
        notify(Some(on_full), Ok(()), context.out);
    }
}

/// Calls `on_written` once the changes of all applied entries are on the disk. Drops it if the shard is not served
/// here.
fn flush_for_cut(shard: &mut Shard, on_written: OnCommit, context: &mut Context<'_>) {
    let Some(outputs) = &mut shard.outputs else { return };
    if shard.tables.is_persisted() {
        return notify(Some(on_written), Ok(()), context.out);
    }
    outputs.cuts().wait_for_disk(shard.tables.applied_to(), on_written);
    context.shared.writer.flush_soon();
}

/// Proposes a planned cut, if there is one. If the cut is not proposed, its callback is dropped.
fn handle_planned_cut(
    shard: &mut Shard,
    (actor, plan): (&ActorKey, u64),
    mut cut: Option<(Box<PlannedCut>, OnCommit)>,
    context: &mut Context<'_>,
) {
    // Only the shard knows whether the entry would need the full disk of a follower.
    let needs_reserve = full_disks::needs_reserve(&shard.replica, &shard.config, context);
    cut.take_if(|(planned, _)| needs_reserve && !planned.is_worth_the_reserve());
    let command = cut.as_mut().map(|(planned, _)| &mut planned.command);
    let is_known =
        shard.outputs.as_mut().map(Outputs::cuts).is_some_and(|cuts| cuts.end(actor, plan, command));
    if let Some((planned, on_commit)) = cut.filter(|_| is_known) {
        let command = Command::CutHistory(Box::new(planned.command));
        shard.commit_in_background(Commit::of(command, Some(on_commit)), context);
    }
}

/// A callback for an event, and the receiver of its result.
pub(crate) fn callback() -> (OnCommit, oneshot::Receiver<Result<(), Failure>>) {
    let (sender, receiver) = oneshot::channel();
    // The task that waited for the result may have ended.
    (Box::new(move |result| drop(sender.send(result))), receiver)
}
