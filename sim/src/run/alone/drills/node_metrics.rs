//! The metrics of the nodes and their lists of actors in memory agree with what has happened.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::try_join_all;
use gritmesh_actor::codec;
use gritmesh_core::NodeOptions;
use gritmesh_core::admin::ActorCommand;
use gritmesh_core::worlds::paces_copies;
use gritmesh_runtime::frame::{self, Frames};
use gritmesh_runtime::{ActorAddress, NetworkEvent, NetworkHandler, TrafficClass};

use super::bounds::{choices, finish};
use super::letter_cluster::call_of;
use super::worker::{Porter, Worker};
use super::worker_cluster::{SECOND, WorkerCluster, address, ids};
use crate::cluster::Sim;

const COPY_LIMIT: &str = "copy_limit_bytes_per_second";
/// The metrics that are 0 in a quiet cluster without faults.
const QUIET: &str = "damaged_replicas replicas_standing_aside disk_full calls_pending calls_parked shard_moves \
    replica_lag_entries malformed_gossip_total malformed_envelopes_total rejoins_total bad_transfers_total \
    damaged_records_total repaired_objects_total handler_panics_total copy_limit_bytes_per_second \
    not_runnable_total{code=\"unknown_method\"}";

pub(super) fn play(seed: u64) -> Result<(), String> {
    let (mut rng, memory) = (choices(seed), Arc::new(AtomicU64::new(0)));
    let used = Arc::clone(&memory);
    let mut options = NodeOptions {
        shards: 4,
        engines: 1 + rng.below(4) as usize,
        memory_limit_bytes: Some(1_000),
        memory_used: Arc::new(move || used.load(Ordering::Relaxed)),
        ..NodeOptions::default()
    };
    options.limits.copies.busy_calls = 5;
    let mut cluster = WorkerCluster::start(seed, rng, 3, options);
    count_calls(&mut cluster);
    watch_actor(&mut cluster, &memory);
    compare_with_reports(&mut cluster, QUIET);
    list_by_type(&mut cluster);
    count_stuck_work(&mut cluster);
    count_steps_under_load(&mut cluster);
    count_faults(&mut cluster);
    finish(&cluster.sim)
}

fn value(text: &str, name: &str) -> u64 {
    let read =
        |line: &str| line.strip_prefix("gritmesh_")?.strip_prefix(name)?.strip_prefix(' ')?.parse().ok();
    text.lines().find_map(read).unwrap_or_else(|| panic!("there is no metric {name}"))
}

/// The sums of some metrics over these nodes.
fn sums<const N: usize>(cluster: &WorkerCluster, nodes: &[u16], names: [&str; N]) -> [u64; N] {
    let texts: Vec<String> = nodes.iter().map(|node| cluster.node(*node).metrics_text()).collect();
    names.map(|name| texts.iter().map(|text| value(text, name)).sum())
}

/// Waits until the metrics of each node agree with its report and its view, and those named in `zeros` are 0.
fn compare_with_reports(cluster: &mut WorkerCluster, zeros: &str) {
    for number in cluster.running() {
        let node = cluster.node(number);
        cluster.eventually("the metrics of a node agree with its report", |_| {
            let (text, report, view) = (node.metrics_text(), node.report(), node.view());
            let (led, active) = (u64::from(report.shards_led), view.active().count());
            if paces_copies(&node) != (value(&text, COPY_LIMIT) > 0) {
                return Err("a node must pace the moves of shards exactly while it is busy".to_owned());
            }
            let expected = [
                ("actors", report.actors),
                ("activations_total", report.actors + value(&text, "deactivations_total")),
                ("ready", u64::from(report.readiness.ready)),
                ("replicas", u64::from(report.replicas)),
                ("shards_serving", led),
                ("leaderships_won_total", led + value(&text, "leaderships_lost_total")),
                ("members{state=\"alive\"}", active as u64),
                ("members{state=\"down\"}", (view.members.len() - active) as u64),
                ("members{state=\"unreachable\"}", 0),
                ("members{state=\"left\"}", 0),
            ];
            let mut expected = expected.into_iter().chain(zeros.split_whitespace().map(|name| (name, 0)));
            let wrong = expected.find(|(name, wanted)| value(&text, name) != *wanted);
            wrong.map_or(Ok(()), |(name, wanted)| {
                Err(format!("{name} is {}, not {wanted}", value(&text, name)))
            })
        });
    }
}

/// Each remote call and its step are counted once. A node that only replicates steps is busy, and limits its copies.
fn count_calls(cluster: &mut WorkerCluster) {
    let host = cluster.host(&address("counted"));
    let (worker, mut calls) = (cluster.node((host + 1) % 3).actor::<Worker>("counted"), 0_u64);
    cluster.eventually("a follower becomes busy", |cluster| {
        for _ in 0..2 {
            calls = cluster.succeed("a call of `add`", async { worker.add(0).await });
        }
        (sums(cluster, &[(host + 2) % 3], [COPY_LIMIT]) != [0]).then_some(()).ok_or("it has no limit")
    });
    assert!(paces_copies(&cluster.node((host + 2) % 3)), "a busy node does not pace the moves of shards");
    let names = ["routed_calls_total{outcome=\"ok\"}", "remote_call_seconds_count", "step_seconds_count"];
    assert_eq!(sums(cluster, &[0, 1, 2], names), [calls; 3], "{names:?}");
    let names = ["received_calls_total", "committed_commands_total", "sync_seconds_count"];
    let found = sums(cluster, &[0, 1, 2], names);
    assert!(found.iter().all(|count| *count >= calls), "{names:?} are {found:?} after {calls} calls");
}

/// An actor is listed with its phase, its queue and its idle time. It stays until memory is short.
fn watch_actor(cluster: &mut WorkerCluster, memory: &AtomicU64) {
    let host = cluster.host(&ActorAddress::new("porter", "p").expect("the id is valid"));
    let (node, through, calls) = (cluster.node(host), (host + 1) % 3, 1 + cluster.rng.below(3));
    let idle_s = |phase: &str, queued: u64| {
        let (listed, _) = node.actors(Some("porter"), 9);
        let found: Vec<_> =
            listed.iter().map(|it| (&*it.address, &*it.phase, it.queued as u64, &it.node)).collect();
        assert_eq!(found, [("porter/p", phase, queued, &node.info().name)], "the actors in memory");
        listed[0].idle_s
    };
    for _ in 0..calls {
        let porter = cluster.node(through).actor::<Porter>("p");
        drop(cluster.spawn(through, async move { porter.linger(10, 300).await }));
    }
    cluster.sim.advance(SECOND / 5);
    idle_s("busy", calls - 1);
    assert_eq!(
        sums(cluster, &[through], ["calls_pending", "calls_parked"]),
        [calls, 0],
        "the calls that wait"
    );
    cluster.sim.advance(4 * SECOND);
    let idle = idle_s("idle", 0);
    assert!((2..=5).contains(&idle), "an actor is idle for three or four seconds, not {idle}");
    let porter = node.actor::<Porter>("p");
    cluster.eventually("local calls make a node busy", |cluster| {
        for _ in 0..10 {
            cluster.succeed("a call", async { porter.fetch(0).await });
        }
        (sums(cluster, &[host], [COPY_LIMIT]) != [0]).then_some(()).ok_or("it has no limit")
    });
    memory.store(900, Ordering::Relaxed);
    cluster.until("an idle actor leaves while memory is short", |_| node.report().actors == 0);
    memory.store(0, Ordering::Relaxed);
}

/// The list of one type has all its actors up to the limit, also if they lie among those of another type.
fn list_by_type(cluster: &mut WorkerCluster) {
    // Actors whose tokens begin with the same byte share a partition of the directory.
    let (through, first_byte) = (cluster.any_node(), cluster.rng.below(256));
    let neighbours = |actor_type: &'static str| {
        let is_near = move |id: &String| {
            ActorAddress::new(actor_type, id).expect("the id is valid").token().0 >> 56 == first_byte
        };
        (0..u64::MAX).map(|number| format!("near{number}")).filter(is_near).take(2)
    };
    for (porter, worker) in neighbours("porter").zip(neighbours("worker")) {
        let porter = through.actor::<Porter>(&porter);
        cluster.succeed("a call", async { porter.fetch(0).await });
        cluster.add(&worker);
    }
    for (_, node) in cluster.sim.running() {
        let (all, total) = node.actors(None, 1_000);
        assert_eq!(all.len(), total, "the length of the list of all actors in memory");
        for (actor_type, limit) in [("porter", 1), ("porter", 1_000), ("worker", 1), ("worker", 1_000)] {
            let of_type = all.iter().map(|it| &it.address).filter(|it| it.starts_with(actor_type));
            let (listed, counted) = node.actors(Some(actor_type), limit);
            assert_eq!(
                (listed.iter().map(|it| &it.address).collect::<Vec<_>>(), counted),
                (of_type.take(limit).collect::<Vec<_>>(), total),
                "up to {limit} actors of the type `{actor_type}`"
            );
        }
    }
}

/// The sum over all nodes counts each paused actor, waiting message and dead letter once. A paused method is no actor.
fn count_stuck_work(cluster: &mut WorkerCluster) {
    let (node, mut candidates, mut chosen) = (cluster.any_node(), ids("paused", 60), Vec::new());
    cluster.rng.shuffle(&mut candidates);
    // Every shard gets stuck work, so the node that leads two shards must add their counts.
    for shard in 0..4 {
        let is_inside = |id: &&String| node.locate(&address(id)).is_some_and(|place| place.shard == shard);
        chosen.extend(candidates.iter().filter(is_inside).take(1 + cluster.rng.below(2) as usize).cloned());
    }
    let paused = chosen.len() as u64;
    cluster.succeed("the pause of a method", node.pause_type("worker", Some("nap"), "a drill"));
    for id in chosen {
        let sender = format!("sender of {id}");
        cluster.set_paused(&id, true);
        let skip = ActorCommand::Skip { sender: Some(address(&sender)), sequence: 1 };
        cluster.succeed("a skip", node.administer(&address(&id), skip));
        (0..3).for_each(|_| cluster.forward(&sender, &id));
    }
    let forbidden = call_of(&address("guarded"), "add_secretly", codec::encode_no_arguments());
    cluster.succeed("a message from outside", node.send_durably(forbidden, SECOND / 10));
    cluster.eventually(&format!("the stuck work of {paused} actors is counted"), |cluster| {
        let found = sums(cluster, &[0, 1, 2], ["paused_actors", "messages_pending", "letters"]);
        (found == [paused, 2 * paused, paused + 1]).then_some(()).ok_or(found)
    });
}

/// Steps that share an entry of the log are counted one by one.
fn count_steps_under_load(cluster: &mut WorkerCluster) {
    let (host, mut crowd) = (cluster.host(&address("crowd0")), ids("crowd", 30 + cluster.rng.below(30)));
    crowd.retain(|id| cluster.host(&address(id)) == host);
    let workers: Vec<_> = crowd.iter().map(|id| cluster.node(host).actor::<Worker>(id)).collect();
    let [before] = sums(cluster, &[host], ["committed_commands_total"]);
    let calls = workers.iter().map(|worker| async move { worker.add(0).await });
    let steps = cluster.succeed("calls of many actors", try_join_all(calls)).len() as u64;
    let [after] = sums(cluster, &[host], ["committed_commands_total"]);
    assert!(after - before >= steps, "{steps} steps count as {} commands", after - before);
}

/// Malformed envelopes, a dead member and the lag of its replicas are counted. The member counts as alive again after
/// its restart.
fn count_faults(cluster: &mut WorkerCluster) {
    let host = cluster.host(&address("counted"));
    let (node, dead, mut bytes) = (cluster.node(host), (host + 1) % 3, Vec::new());
    (0..2).for_each(|_| frame::append(&mut bytes, &[0xff]));
    let (frames, _) = Frames::split(&bytes).expect("the frames are small");
    let from = cluster.node(dead).info().node_id;
    node.handle(NetworkEvent::Received { from, class: TrafficClass::Bulk, frames });
    cluster.sim.crash(dead);
    let worker = node.actor::<Worker>("counted");
    for _ in 0..3 {
        cluster.succeed("a call of `add`", async { worker.add(0).await });
    }
    let [malformed, lag] = sums(cluster, &[host], ["malformed_envelopes_total", "replica_lag_entries"]);
    assert!(
        malformed == 2 && lag >= 3,
        "{malformed} of 2 malformed envelopes, and a lag of {lag} after 3 steps"
    );
    cluster.until("a node counts as down", |_| node.view().active().count() == 2);
    compare_with_reports(cluster, "");
    cluster.sim.restart(dead);
    cluster.until("a node is back", Sim::is_ready);
    compare_with_reports(cluster, "");
}
