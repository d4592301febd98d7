//! A node loses its links to two peers. Each detour takes the queued calls, whichever begins first.

use gritmesh_core::{DynamicCall, NodeOptions};

use super::super::bounds::{choices, finish};
use super::super::letter_cluster::{call_of, encoded};
use super::super::repair_cluster::metric;
use super::super::worker_cluster::{SECOND, WorkerCluster};
use super::porter;
use crate::world::NodeIndex;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let options = NodeOptions { shards: 1, ..NodeOptions::default() };
    let mut cluster = WorkerCluster::start(seed, choices(seed), 4, options);
    let host = cluster.host(&porter());
    let mut others = [1, 2, 3].map(|step| (host + step) % 4);
    cluster.rng.shuffle(&mut others);
    let [through, bystander, _] = others;
    cluster.sim.world_mut().cut_pair(NodeIndex(through), NodeIndex(bystander), false);
    if cluster.rng.chance(0.7) {
        cluster.until("the first detour begins", |sim| metric(sim, through, "gritmesh_detours") > 0);
    }
    cluster.sim.world_mut().cut_pair(NodeIndex(through), NodeIndex(host), false);
    // An open connection would take the calls out of the queue.
    cluster.sim.world_mut().reset_connections(NodeIndex(through));
    cluster.sim.advance(SECOND / 20);
    let (numbers, mut answers) = (70..71 + cluster.rng.below(3), Vec::new());
    for number in numbers.clone() {
        let call = call_of(&porter(), "carry", encoded(&(number, "")));
        let (caller, call) = (cluster.node(through), DynamicCall { timeout: Some(50 * SECOND), ..call });
        answers.push(cluster.spawn(through, async move { caller.call_dynamic(call).await }));
    }
    cluster.until("the second detour begins", |sim| metric(sim, through, "gritmesh_detours") > 1);
    // The attempt to connect takes longer than this. Its failure would also reroute the calls.
    cluster.sim.advance(2 * SECOND);
    for (number, answer) in numbers.zip(answers) {
        assert_eq!(cluster.journal.runs(number), 1, "the runs of a queued call soon after a second detour");
        let failure = cluster.succeed("a queued call", answer).err();
        assert_eq!(failure, None, "the failure of a call that takes a second detour");
    }
    finish(&cluster.sim)
}
