//! A replica that lags far behind gets its snapshot at a limited rate, and its leader reports the progress.

use std::sync::Arc;
use std::time::Duration;

use gritmesh_actor::{actor, handlers};
use gritmesh_core::{CopyRate, NodeOptions, ReplicaReport};
use gritmesh_sim::Sim;
use serde::{Deserialize, Serialize};

const NOTES: usize = 100;
const NOTE_BYTES: usize = 20_000;

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Note {
    text: String,
}

#[handlers(crate = gritmesh_actor)]
impl Note {
    async fn write(&mut self, text: String) {
        self.text = text;
    }
}

/// A text in which no part repeats, so that it is stored completely.
fn text(number: usize) -> String {
    let mut random = number as u64;
    let letter = |_| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        char::from(b'a' + (random >> 60) as u8)
    };
    (0..NOTE_BYTES).map(letter).collect()
}

/// How much of its shard a leader has sent to a replica that lacks it, in percent. `None` if no replica lacks it.
fn sent_percent(sim: &Sim, leader: u16) -> Option<u8> {
    let shards = sim.node(leader).expect("the leader runs").shard_statuses();
    shards.iter().flat_map(|shard| &shard.copies).map(|copy| copy.percent).next()
}

/// The replica of the only shard on a node.
fn replica(sim: &Sim, node: u16) -> ReplicaReport {
    sim.node(node).expect("the node runs").replicas().remove(0)
}

#[test]
fn a_replica_that_was_away_is_filled_at_the_rate_of_the_setting() {
    let mut options =
        NodeOptions { shards: 1, copy_rate: CopyRate::Limited(100_000), ..NodeOptions::default() };
    options.limits.replica.kept_entries = 4;
    let mut sim = Sim::new(31).nodes(3).register::<Note>().node_options(options).start();
    let place = sim.node(0).unwrap().locate(&"note/0".parse().unwrap()).unwrap();
    let leader: u16 = place.name[1..].parse().unwrap();
    let away = (leader + 1) % 3;
    sim.crash(away);
    sim.advance(Duration::from_secs(2));
    let known = replica(&sim, leader).status.last;
    for number in 0..NOTES {
        let note = sim.node(leader).unwrap().actor::<Note>(&number.to_string());
        sim.block_on(async { note.write(text(number)).await }).unwrap().unwrap();
    }
    // The leader truncates its log half a second later, when it has written the notes to its tables. Until then, the
    // replica would get the log entries, to which the rate does not apply.
    let is_truncated = |sim: &Sim| replica(sim, leader).status.truncated > known;
    assert!(sim.run_until(Duration::from_secs(5), is_truncated), "the leader truncates its log");
    sim.restart(away);
    let limit = Duration::from_secs(60);
    assert!(sim.run_until(limit, |sim| sent_percent(sim, leader).is_some()), "the transfer begins");
    let begun = sim.now();
    assert!(
        sim.run_until(limit, |sim| sent_percent(sim, leader) >= Some(50)),
        "the leader shows the progress"
    );
    assert!(sim.run_until(limit, |sim| sent_percent(sim, leader) < Some(50)), "the transfer ends");
    assert_eq!(sent_percent(&sim, leader), None, "the progress does not return to the beginning");
    let took = sim.now() - begun;
    assert!(took > Duration::from_secs(10), "{took:?} for {} bytes", NOTES * NOTE_BYTES);
    assert!(replica(&sim, away).status.applied > known, "the replica has the notes");
}

#[test]
fn a_node_reports_the_rate_that_applies_while_it_is_busy() {
    let cases = [(100, 25, None), (0, 100, Some(8 << 20)), (0, 25, Some(2 << 20)), (0, 900, Some(8 << 20))];
    for (busy_calls, percent, expected) in cases {
        let mut options = NodeOptions { copy_percent: Arc::new(move || percent), ..NodeOptions::default() };
        options.limits.copies.busy_calls = busy_calls;
        let mut sim = Sim::new(32).nodes(1).node_options(options).start();
        sim.advance(Duration::from_secs(5));
        let node = Arc::clone(sim.node(0).unwrap());
        let usage = sim.block_on(async { node.disk_usage().await }).unwrap();
        assert_eq!(usage.copies.limit_per_second, expected, "{busy_calls} calls, {percent} %");
    }
}
