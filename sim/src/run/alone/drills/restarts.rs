//! A node ends and starts again. The work of its old process does not overlap with what follows it.

use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use gritmesh_core::{Node, NodeOptions, NodeRequestError};
use gritmesh_runtime::{ActorAddress, NodeId};

use super::bounds::{choices, finish};
use super::letter_cluster::{call_of, encoded};
use super::worker::Porter;
use super::worker_cluster::{SECOND, WorkerCluster, address};
use crate::cluster::Sim;
use crate::options::SchedulingFaults;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let options = NodeOptions { shards: 3, ..NodeOptions::default() };
    let mut cluster = WorkerCluster::start(seed, choices(seed), 3, options);
    leave_during_volatile_handler(&mut cluster);
    restart_during_requests(&mut cluster);
    finish(&cluster.sim)?;
    start_with_due_work(seed)
}

/// A single node runs due reminders and messages from outside as soon as it serves their shard.
fn start_with_due_work(seed: u64) -> Result<(), String> {
    let options = NodeOptions { shards: 1, ..NodeOptions::default() };
    let mut cluster = WorkerCluster::start(seed, choices(seed), 1, options);
    let worker = cluster.worker("reminded");
    cluster.succeed("a call that sets a reminder", async { worker.add_later("due".to_owned(), 1_000).await });
    cluster.sim.crash(0);
    cluster.sim.advance(2 * SECOND);
    assert_eq!(cluster.journal.all_runs(), 0, "the runs of a reminder before its time");
    let begun = cluster.sim.now();
    cluster.sim.restart(0);
    assert!(cluster.sim.run_until(10 * SECOND, |sim| sim.node(0).is_some()), "a single node does not start");
    let (node, message) = (cluster.node(0), call_of(&address("told"), "add", encoded(&(1,))));
    cluster.succeed("a message from outside", node.send_durably(message, Duration::ZERO));
    // The work must not wait for the first of the tasks that a node runs once a second.
    let took = cluster.sim.now() - begun;
    assert!(took < SECOND / 2, "a single node takes its first message {took:?} after its start");
    cluster.sim.advance(SECOND / 4);
    let runs = [0, 1].map(|number| cluster.journal.runs(number));
    assert_eq!(runs, [1, 1], "the runs of a due reminder and of a message from outside, just after a start");
    finish(&cluster.sim)
}

fn porter(id: &str) -> ActorAddress {
    ActorAddress::new("porter", id).expect("the id is valid")
}

/// A node finishes the handler of a volatile actor before the actor runs elsewhere, and before the node ends.
fn leave_during_volatile_handler(cluster: &mut WorkerCluster) {
    let leaver = cluster.host(&porter("slow"));
    let through = (leaver + 1 + cluster.rng.below(2) as u16) % 3;
    // The handler ends before the hand-over times out.
    let (slow, millis) = (cluster.node(through).actor::<Porter>("slow"), 1_000 + cluster.rng.below(1_000));
    let first = cluster.spawn(through, async move { slow.linger(0, millis).await });
    cluster.sim.advance(SECOND / 10);
    cluster.sim.leave(leaver);
    cluster.sim.advance(SECOND / 2);
    let slow = cluster.node(through).actor::<Porter>("slow");
    let is_alone = cluster.succeed("a call during a hand-over", async { slow.linger(0, 1).await });
    assert!(is_alone, "a volatile actor runs on two nodes at once");
    assert_eq!(cluster.succeed("a slow call", first), Ok(true), "a call that runs while its node leaves");
    cluster.until("a node leaves", |sim| sim.node(leaver).is_none());
    cluster.restart(leaver);
}

/// Asks a node many times at once whether an actor is in its memory.
async fn ask(asker: &Node, asked: NodeId, actor: &ActorAddress) -> Vec<Result<bool, NodeRequestError>> {
    join_all((0..24).map(|_| asker.in_memory_of(asked, actor, 10 * SECOND))).await
}

/// Delays the tasks that wake in the next moment by up to three seconds, such as those that answer requests.
fn delay_tasks(sim: &mut Sim) {
    let faults = SchedulingFaults { late: 1.0, late_micros_max: 3_000_000, ..SchedulingFaults::default() };
    sim.world_mut().set_scheduling_faults(faults);
    sim.advance(SECOND / 200);
    sim.world_mut().set_scheduling_faults(SchedulingFaults::default());
}

/// A peer answers the requests of a process that has crashed. The next process does not take these answers for its own.
fn restart_during_requests(cluster: &mut WorkerCluster) {
    let (present, absent) = (porter("present"), porter("absent"));
    let called = cluster.any_node().actor::<Porter>("present");
    cluster.succeed("a call", async { called.carry(2, String::new()).await });
    let host = cluster.host(&present);
    let (asked, asker) = (cluster.node(host).info().node_id, (host + 1 + cluster.rng.below(2) as u16) % 3);
    let old = cluster.node(asker);
    drop(ask(&old, asked, &present).now_or_never());
    delay_tasks(&mut cluster.sim);
    cluster.sim.restart(asker);
    cluster.until("a node restarts", |sim| sim.node(asker).is_some_and(|it| it.view().active().count() == 3));
    let new = cluster.node(asker);
    let mut asking = ask(&new, asked, &absent).boxed_local();
    let at_once = asking.as_mut().now_or_never();
    delay_tasks(&mut cluster.sim);
    let answers = at_once.unwrap_or_else(|| cluster.wait("requests after a restart", asking));
    // Requests may fail, because the delays also hit the probes between the nodes.
    let is_wrong = answers.iter().any(|answer| matches!(answer, Ok(true)));
    assert!(!is_wrong, "an actor that nobody has called is reported as in memory: {answers:?}");
}
