//! A simulated world of four engines with one or two shards, slow disks, and a few actors.
//!
//! **Problem.** An engine joins logs, tables, snapshots and actors. Its bugs need a rare order of events, such as a
//! message during the write that deletes a replica. A simulated cluster seldom produces such an order, and often
//! repairs the damage before a caller notices it.
//!
//! **Design.** Logs are a few entries long, shards move all the time, and faults follow the rare events. A model knows
//! every proposed step. Each effect of an engine and each write to a disk is checked against it at once. After the last
//! fault, the cluster must settle: every shard reaches its target, all messages run, and nothing is left behind.
//! It must do so again after single faults in the quiet cluster.
//!
//! **Deliberately absent.** Membership, placement, calls between nodes, wrong clocks, and damaged bytes.

mod actors;
mod bulk;
mod cluster;
mod conditions;
mod disk;
mod disk_checks;
mod draft;
pub(super) mod episodes;
mod faults;
mod host;
mod model;
mod process;
mod quiet;
mod scene;
mod settled;

use std::time::Duration;

use gritmesh_actor::InvocationSource;
use gritmesh_runtime::{Instant, Seed};
use gritmesh_testkit::{Checked, SimulatedWorld, Timeline, pick, require};

use cluster::Cluster;
use conditions::{ACTORS, NODES};
use faults::Fault;
use process::Process;
use scene::{Call, Cause, WorldEvent};

use crate::engine::receivers;

/// Runs the world of one seed.
///
/// # Errors
/// If an engine breaks a promise. The text says which.
pub fn play(seed: u64) -> Result<(), String> {
    receivers::world::play(seed)?;
    let mut world = World::new(seed);
    world.advance(Duration::from_secs(6));
    world.heal();
    world.settle(|cluster| settled::check(cluster))?;
    world.check_usable()?;
    world.settle(|cluster| settled::check(cluster))?;
    let Cluster { targets, disks, scene, .. } = &world.cluster;
    let mut replicas =
        targets.iter().flat_map(|(shard, nodes)| nodes.iter().map(move |node| (*shard, *node)));
    replicas.try_for_each(|(shard, node)| disk_checks::check_histories(&disks[node].tables, shard, scene))?;
    quiet::play(&mut world)
}

struct World {
    cluster: Cluster,
    faults: Vec<Fault>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Seed::from_number(seed).rng();
        let (faults, mut cluster) = (faults::draw(&mut rng), Cluster::new(rng));
        let timeline = &mut cluster.scene.timeline;
        (0..NODES).for_each(|node| timeline.at(Instant::ZERO, WorldEvent::Start(node)));
        timeline.after(Duration::from_millis(100), WorldEvent::Control);
        timeline.after(Duration::from_millis(100), WorldEvent::Client);
        timeline.after(Duration::from_millis(600), WorldEvent::Fault(None));
        Self { cluster, faults }
    }

    fn handle(&mut self, event: WorldEvent) -> Checked {
        let cluster = &mut self.cluster;
        match event {
            WorldEvent::Local(id, event) => {
                if cluster.processes[id.node].as_ref().is_some_and(|process| process.id == id) {
                    cluster.handle_local(id.node, event)?;
                }
            }
            WorldEvent::Arrival(node, event) => cluster.handle_local(node, event)?,
            WorldEvent::Start(node) => cluster.start(node)?,
            WorldEvent::Room(node) => cluster.disks[node].tables.set_full(false),
            WorldEvent::Control => cluster.control(),
            WorldEvent::Fault(_) | WorldEvent::Client if cluster.scene.is_calm => {}
            WorldEvent::Fault(node) => {
                faults::inject(cluster, &self.faults, node)?;
                if node.is_none() {
                    cluster.scene.schedule(800, WorldEvent::Fault(None));
                }
            }
            WorldEvent::Client => {
                let count = pick(&mut cluster.scene.rng, &[1, 1, 2, 4]);
                cluster.call(None, count);
                // In a long pause, shards hibernate.
                let usual_ms = if cluster.scene.rng.chance(0.02) { 1_500 } else { 100 };
                cluster.scene.schedule(usual_ms, WorldEvent::Client);
            }
        }
        Ok(())
    }

    /// Causes no further faults. Those that have begun end by themselves.
    fn heal(&mut self) {
        let Cluster { scene, targets, .. } = &mut self.cluster;
        scene.is_calm = true;
        // The records of a damaged replica are deleted only when its node gets a new replica.
        for (target, node) in targets.values_mut().filter_map(|target| Some((target, scene.damaged?))) {
            target.extend((!target.contains(&node)).then_some(node));
        }
    }

    /// Lets time pass until a check succeeds.
    fn settle(&mut self, mut check: impl FnMut(&mut Cluster) -> Checked) -> Checked {
        let mut checked = Ok(());
        for _ in 0..120 {
            self.advance(Duration::from_millis(250));
            self.timeline().result()?;
            checked = check(&mut self.cluster);
            if checked.is_ok() && self.cluster.processes.iter().all(Option::is_some) {
                break;
            }
        }
        checked.map_err(|wrong| format!("the cluster does not settle: {wrong}"))
    }

    /// Checks that every actor can be loaded and make a step.
    fn check_usable(&mut self) -> Checked {
        let steps = |cluster: &Cluster, actor| cluster.scene.model.committed(actor).number;
        let before: [usize; ACTORS] = std::array::from_fn(|actor| steps(&self.cluster, actor));
        self.settle(|cluster| {
            let idle: Vec<usize> =
                (0..ACTORS).filter(|actor| steps(cluster, *actor) == before[*actor]).collect();
            for actor in idle.iter().copied() {
                cluster.scene.route(Call { actor, origin: InvocationSource::Call, cause: Cause::Write });
            }
            require(idle.is_empty(), || format!("the actors {idle:?} make no steps"))
        })
    }

    fn record(&mut self, checked: Checked) {
        let timeline = self.timeline();
        timeline.violations.extend(checked.err().map(|wrong| format!("at {}, {wrong}", timeline.now)));
    }
}

impl SimulatedWorld for World {
    type Event = WorldEvent;

    fn timeline(&mut self) -> &mut Timeline<WorldEvent> {
        &mut self.cluster.scene.timeline
    }

    fn handle_event(&mut self, event: WorldEvent) {
        let handled = self.handle(event);
        self.record(handled);
    }

    fn next_deadline(&self) -> Option<Instant> {
        self.cluster.processes.iter().flatten().filter_map(Process::next_deadline).min()
    }

    fn finish_step(&mut self) {
        let ran = self.cluster.run_engines();
        self.record(ran);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn engines_keep_their_promises() {
        // A second history is opened while only the step of another one is in flight. A late message of a former
        // leader creates a replica after the last change of the routes. A leader is deposed in the batch that commits a
        // step with a message. A chunk of a snapshot arrives after its receiver has restarted. A restarted
        // replica applies its removal before the first routes.
        let pinned = [
            12_644_145_943_943_428_152,
            17_754_425_874_804_105_244,
            2_145_653_405_608_813_695,
            6_378_290_200_795_038_842,
            11_622_723_185_572_417_037,
        ];
        for seed in (0..10).chain(pinned) {
            assert_eq!(super::play(seed), Ok(()), "seed {seed}");
        }
    }
}
