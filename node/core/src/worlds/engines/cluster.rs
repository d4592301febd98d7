//! The nodes, and the parts of Control that engines need.

use std::collections::BTreeMap;
use std::time::Duration;

use gritmesh_actor::InvocationSource;
use gritmesh_runtime::{NodeId, Rng, ShardId, UnixTime};
use gritmesh_testkit::{Checked, pick};

use super::conditions::{ACTORS, NODES, node_id, unix_ms};
use super::disk::SlowDisk;
use super::process::Process;
use super::scene::{Call, Cause, Local, ProcessId, Scene, WorldEvent};
use crate::engine::Event;
use crate::shard::ShardEvent;

pub(super) struct Cluster {
    pub(super) scene: Scene,
    pub(super) disks: [SlowDisk; NODES],
    pub(super) processes: [Option<Process>; NODES],
    starts: u64,
    /// The nodes that should vote in each shard. The first of them should lead.
    pub(super) targets: BTreeMap<ShardId, Vec<usize>>,
}

impl Cluster {
    pub(super) fn new(rng: Rng) -> Self {
        let scene = Scene::new(rng);
        Self {
            disks: scene.durable.clone().map(SlowDisk::new),
            processes: Default::default(),
            starts: 0,
            targets: scene.conditions.shards().into_iter().map(|shard| (shard, vec![0, 1, 2])).collect(),
            scene,
        }
    }

    pub(super) fn start(&mut self, node: usize) -> Checked {
        if self.processes[node].is_none() {
            self.starts += 1;
            let id = ProcessId { node, start: self.starts };
            self.processes[node] = Some(Process::start(id, &mut self.disks[node], &mut self.scene)?);
        }
        Ok(())
    }

    /// Ends a node's process by a loss of power.
    pub(super) fn crash(&mut self, node: usize) {
        if self.processes[node].take().is_some() {
            self.disks[node].lose_power(&mut self.scene.rng);
            self.scene.leases.retain(|(_, holder), _| *holder != node);
            self.tell_all(|| Event::Lost { peer: node_id(node), unsent: Vec::new() });
            let usual_ms = pick(&mut self.scene.rng, &[20, 1_500]);
            self.scene.schedule(usual_ms, WorldEvent::Start(node));
        }
    }

    pub(super) fn tell(&mut self, node: usize, event: Event) {
        if let Some(process) = &mut self.processes[node] {
            process.tell(event);
        }
    }

    pub(super) fn tell_all(&mut self, event: impl Fn() -> Event) {
        self.processes.iter_mut().flatten().for_each(|process| process.tell(event()));
    }

    pub(super) fn handle_local(&mut self, node: usize, event: Local) -> Checked {
        let Some(process) = &mut self.processes[node] else { return Ok(()) };
        let handled = process.handle_event(event, &mut self.disks[node], &mut self.scene);
        handled.map_err(|wrong| format!("node {node}: {wrong}"))
    }

    /// Runs a batch on each engine that has work.
    pub(super) fn run_engines(&mut self) -> Checked {
        for (node, process) in self.processes.iter_mut().enumerate() {
            let is_due = |it: &&mut Process| it.next_deadline().is_some_and(|due| due <= self.scene.now());
            if let Some(process) = process.as_mut().filter(is_due) {
                let ran = process.run_batch(&mut self.disks[node], &mut self.scene);
                ran.map_err(|wrong| format!("node {node}: {wrong}"))?;
            }
        }
        Ok(())
    }

    /// Does what a node does at intervals: it reports the time, repeats the targets, and doubts outdated leaders.
    pub(super) fn control(&mut self) {
        let unix = UnixTime(unix_ms(self.scene.now()));
        self.tell_all(|| Event::WallClock(unix));
        for shard in self.scene.conditions.shards() {
            self.tell_target(shard);
            let leader = self.scene.leader(shard);
            for process in self.processes.iter_mut().flatten().filter(|process| process.id.node != leader) {
                if process.engine.shards_here().iter().any(|(id, role)| *id == shard && role.leads) {
                    process.tell(Event::Shard(shard, ShardEvent::CheckLeadership));
                }
            }
        }
        self.scene.timeline.after(Duration::from_millis(500), WorldEvent::Control);
    }

    pub(super) fn tell_target(&mut self, shard: ShardId) {
        let mut voters: Vec<NodeId> = self.targets[&shard].iter().copied().map(node_id).collect();
        let leader = voters[0];
        voters.sort_unstable();
        self.tell_all(|| Event::Shard(shard, ShardEvent::SetTarget { voters: voters.clone(), leader }));
    }

    /// Makes a few calls in quick succession to one actor: on the given node, or usually on the actor's leader.
    pub(super) fn call(&mut self, node: Option<usize>, count: u64) {
        let scene = &mut self.scene;
        let (actor, any) = (scene.rng.below(ACTORS as u64) as usize, scene.rng.below(NODES as u64) as usize);
        let leader = scene.leader(scene.conditions.shard_of(actor));
        let usual = if scene.rng.chance(0.8) { leader } else { any };
        let node = node.unwrap_or(usual);
        for _ in 0..count {
            let key = scene.rng.next_u64().to_le_bytes();
            let (origin, cause) = match scene.rng.below(4) {
                0 => (InvocationSource::Call, Cause::Read),
                1 => (InvocationSource::Call, Cause::Write),
                _ => (InvocationSource::of_key(Some(key.into())), Cause::Write),
            };
            let call = Local::Call(Call { actor, origin, cause });
            scene.schedule(count * scene.conditions.disk_ms, WorldEvent::Arrival(node, call));
        }
    }
}
