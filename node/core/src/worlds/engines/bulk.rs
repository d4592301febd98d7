//! The long work that a node does for its engine: chunks of snapshots, and plans of cuts.

use futures::channel::oneshot;
use gritmesh_actor::{KeptHistory, OnCommit};
use gritmesh_runtime::{Failure, NodeId, ShardId};
use gritmesh_shard::{ActorKey, CutPlanner, TransferRequest, next_chunk, stored_level};
use gritmesh_testkit::{Checked, MemoryDisk, pick};

use super::conditions::{node_of, unix_ms, unreadable};
use super::scene::{Local, ProcessId, Scene, WorldEvent};
use crate::engine::chunk_check::check;
use crate::engine::{BulkTask, Event, StreamId};
use crate::shard::{DueCut, ShardEvent, callback};
use crate::wire::Bulk;

pub(super) struct BulkWork {
    process: ProcessId,
    disk: MemoryDisk,
    cuts: Vec<WaitingCut>,
}

/// A cut whose planning waits until all earlier steps are committed, and then until they are on the disk.
struct WaitingCut {
    shard: ShardId,
    actor: ActorKey,
    plan: u64,
    kept: KeptHistory,
    is_flushing: bool,
    done: oneshot::Receiver<Result<(), Failure>>,
}

impl BulkWork {
    pub(super) const fn new(process: ProcessId, disk: MemoryDisk) -> Self {
        Self { process, disk, cuts: Vec::new() }
    }

    pub(super) fn run(&mut self, task: BulkTask, scene: &mut Scene) -> Checked {
        match task {
            BulkTask::SendChunk { to, stream_id, sender, number, request, cursor, snapshot, verify } => {
                let (StreamId { shard, index, stream }, limits) = (stream_id, &scene.conditions.limits.shard);
                let chunk = next_chunk(&*snapshot, &request, &cursor, verify, &limits.transfer);
                let level = stored_level(&*snapshot, shard).map_err(unreadable)?;
                let chunk = chunk.map_err(unreadable)?.with_level(level);
                let bulk = Bulk::Chunk { shard: shard.0, index, stream, number, chunk: chunk.encode() };
                scene.send(self.process.node, node_of(to), true, bulk.to_bytes());
                scene.tell_shard(
                    1,
                    self.process,
                    shard,
                    ShardEvent::ChunkSent { to, sender, next: chunk.next },
                );
            }
            BulkTask::Check { shard, pull, assembly, chunk } => {
                let checked =
                    Event::Checked { shard, pull, result: Box::new(check(*assembly, chunk, &self.disk)) };
                scene.schedule(2, WorldEvent::Local(self.process, Local::Engine(Box::new(checked))));
            }
            BulkTask::CheckHistory { actor, newest } => {
                let shard = scene.conditions.table.shard_of(actor.token()).id;
                let kept = KeptHistory { steps: Some(pick(&mut scene.rng, &[1, 3])), age: None };
                let cut =
                    Box::new(DueCut { actor: ActorKey::of(&actor), steps: newest, kept, due_unix_ms: 0 });
                let begin =
                    ShardEvent::BeginCut { cut, wall_ms: unix_ms(scene.now()), on_full: callback().0 };
                scene.tell_shard(2, self.process, shard, begin);
            }
            BulkTask::PlanCut { shard, actor, plan, kept, .. } => {
                let done = self.ask(shard, ShardEvent::Observe, scene);
                self.cuts.push(WaitingCut { shard, actor, plan, kept, is_flushing: false, done });
            }
        }
        Ok(())
    }

    fn ask(
        &self,
        shard: ShardId,
        question: fn(OnCommit) -> ShardEvent,
        scene: &mut Scene,
    ) -> oneshot::Receiver<Result<(), Failure>> {
        let (on_done, done) = callback();
        scene.tell_shard(2, self.process, shard, question(on_done));
        done
    }

    /// Continues the cuts whose questions the engine has answered or dropped.
    pub(super) fn continue_cuts(&mut self, scene: &mut Scene) -> Checked {
        for mut cut in std::mem::take(&mut self.cuts) {
            match cut.done.try_recv() {
                Ok(None) => self.cuts.push(cut),
                Ok(Some(Ok(()))) if !cut.is_flushing => {
                    let done = self.ask(cut.shard, ShardEvent::FlushForCut, scene);
                    self.cuts.push(WaitingCut { is_flushing: true, done, ..cut });
                }
                ended => self.plan(cut, ended == Ok(Some(Ok(()))), scene)?,
            }
        }
        Ok(())
    }

    fn plan(&self, cut: WaitingCut, is_written: bool, scene: &mut Scene) -> Checked {
        let WaitingCut { shard, actor, plan, kept, .. } = cut;
        let (mut cut, limits) = (None, &scene.conditions.limits.cut);
        let begin = || CutPlanner::begin(&self.disk, &actor, &kept, unix_ms(scene.now()), limits);
        if is_written && let Some(mut planner) = begin().map_err(unreadable)? {
            while planner.search(&self.disk).map_err(unreadable)? {}
            cut = Some((Box::new(planner.finish(&self.disk).map_err(unreadable)?), callback().0));
        }
        scene.tell_shard(50, self.process, shard, ShardEvent::CutPlanned { actor, plan, cut });
        Ok(())
    }
}

/// Converts an envelope of a snapshot transfer to an event, as a node does.
pub(super) fn event_of(from: NodeId, body: &[u8]) -> Checked<Event> {
    let id = |shard, index, stream| StreamId { shard: ShardId(shard), index, stream };
    Ok(match Bulk::from_bytes(body).map_err(|error| error.to_string())? {
        Bulk::Pull { shard, index, stream, up_to, request } => {
            let request = TransferRequest::decode(request.into()).map_err(|error| error.to_string())?;
            let stream_id = id(shard, index, stream);
            Event::Shard(stream_id.shard, ShardEvent::SnapshotRequested { from, stream_id, up_to, request })
        }
        Bulk::More { shard, index, stream, up_to } => {
            let stream_id = id(shard, index, stream);
            Event::Shard(stream_id.shard, ShardEvent::ChunksRequested { from, stream_id, up_to })
        }
        Bulk::Chunk { shard, index, stream, number, chunk } => {
            Event::Chunk { from, stream_id: id(shard, index, stream), number, chunk }
        }
        Bulk::Gone { shard, index } => Event::SnapshotGone { from, shard: ShardId(shard), index },
        other => return Err(format!("an engine without damaged objects sends {other:?}")),
    })
}
