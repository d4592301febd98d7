//! A replica that was away gets a snapshot, under each setting of the rate of copies.
//!
//! The transfer keeps the rate that applies, and is fast if none does. The leader reports its progress. On a busy node,
//! a transfer that the log has outrun is repeated at full speed.

use std::sync::Arc;

use gritmesh_actor::{actor, handlers};
use gritmesh_core::{CopyRate, NodeOptions};
use gritmesh_runtime::Rng;
use serde::{Deserialize, Serialize};

use super::bounds::{choices, finish};
use super::build_cluster::{leader, tolerate_stalls};
use super::repair_cluster::{eventually, roles, running, seconds, take_down, usage};
use crate::cluster::Sim;
use crate::world::NodeIndex;

const NOTES: u64 = 50;
const NOTE_BYTES: usize = 2_000;
/// At this rate, the notes take 25 seconds.
const RATE: u64 = 4_000;

/// Holds a text.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Page {
    text: String,
}

#[handlers(crate = gritmesh_actor)]
impl Page {
    async fn write(&mut self, text: String) {
        self.text = text;
    }
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    // The setting, whether the nodes are busy, and the limit that follows.
    let cases = [
        (CopyRate::Adaptive, true, Some(RATE)),
        (CopyRate::Adaptive, true, Some(RATE)),
        (CopyRate::Adaptive, false, None),
        (CopyRate::Limited(RATE), rng.chance(0.5), Some(RATE)),
        (CopyRate::Unlimited, true, None),
    ];
    let (copy_rate, is_busy, limit) = cases[rng.below(5) as usize];
    let percent: u64 = [80, 100][rng.below(2) as usize];
    let copy_percent: Arc<dyn Fn() -> u64 + Send + Sync> = Arc::new(move || percent);
    let mut options = NodeOptions { shards: 1, copy_rate, copy_percent, ..NodeOptions::default() };
    let limits = &mut options.limits;
    limits.copies.busy_bytes = RATE * 100 / percent;
    limits.copies.busy_calls = if is_busy { 0 } else { 10_000 };
    (limits.replica.kept_entries, limits.replica.kept_bytes, limits.replica.kept_while_pulling) =
        (4, 8_000, 1);
    (limits.replica.cut_entries, limits.shard.transfer.chunk_bytes) = (1, NOTE_BYTES);
    let mut sim = Sim::new(seed).register::<Page>().node_options(options).start();
    let [leader, away, _] = roles(&mut sim, &mut rng);
    take_down(&mut sim, away);
    assert_eq!(
        usage(&mut sim, leader).copies.limit_per_second,
        limit,
        "the reported limit with {copy_rate:?}"
    );
    let known = running(&sim, leader).replicas()[0].status.last;
    (0..NOTES).for_each(|number| write(&mut sim, &mut rng, leader, number));
    let is_truncated = |sim: &Sim| running(sim, leader).replicas()[0].status.truncated > known + NOTES / 2;
    assert!(sim.run_until(seconds(30), is_truncated), "the leader does not truncate its log");
    sim.restart(away);
    let is_filled = |sim: &mut Sim| {
        let replicas = sim.node(away).map(|node| node.replicas()).unwrap_or_default();
        replicas.first().is_some_and(|replica| replica.status.applied > known + NOTES / 2)
    };
    if limit.is_some() {
        watch_progress(&mut sim, leader);
        assert!(!is_filled(&mut sim), "the snapshot has arrived at once with {copy_rate:?}");
        // The log outruns the transfer.
        (0..12).for_each(|number| write(&mut sim, &mut rng, leader, number));
    }
    let has_arrived = eventually(&mut sim, seconds(10), is_filled);
    match copy_rate {
        CopyRate::Limited(_) => {
            assert!(!has_arrived, "a repeated transfer ignores the rate that an operator has set")
        }
        _ => assert!(
            has_arrived,
            "a transfer is slow with {copy_rate:?}; the first attempt had the limit {limit:?}"
        ),
    }
    finish(&sim)?;
    plan_copy(seed)
}

/// While a shard waits for a new replica, only that one is reported as missing, and only once.
fn plan_copy(seed: u64) -> Result<(), String> {
    let mut options = NodeOptions { shards: 1, ..NodeOptions::default() };
    tolerate_stalls(&mut options);
    let mut sim = Sim::new(seed).nodes(4).node_options(options).start();
    // The founder gives up a replica that it must not keep.
    sim.advance(seconds(5));
    let leads = leader(&sim, 0).expect("a ready cluster has leaders");
    let node = running(&sim, leads);
    let replicas = node.shard_statuses().remove(0).replicas;
    let (holders, spare): (Vec<u16>, Vec<u16>) =
        (0..4).filter(|it| *it != leads).partition(|it| replicas.contains(&format!("n{it}")));
    let ([draining, _], [spare]) = (&holders[..], &spare[..]) else { return finish(&sim) };
    sim.world_mut().stall(NodeIndex(*spare));
    sim.drain_and_leave(*draining);
    for _ in 0..20 {
        sim.advance(seconds(1) / 10);
        let copies = node.shard_statuses().remove(0).copies;
        let is_right = copies.len() <= 1 && copies.iter().all(|it| !replicas.contains(&it.node));
        assert!(is_right, "a shard on {replicas:?} moves to node {spare}, and reports the copies {copies:?}");
        assert!(copies.iter().all(|it| it.percent == 0), "a stalled node has got a part of {copies:?}");
    }
    finish(&sim)
}

fn write(sim: &mut Sim, rng: &mut Rng, through: u16, number: u64) {
    let text: String = (0..NOTE_BYTES).map(|_| char::from(b'a' + rng.below(26) as u8)).collect();
    let page = running(sim, through).actor::<Page>(&number.to_string());
    sim.block_on(async { page.write(text).await }).expect("a call ends").expect("a majority answers");
}

/// Checks the beginning of a transfer at the limited rate.
fn watch_progress(sim: &mut Sim, leader: u16) {
    let percent = |sim: &Sim| {
        let shards = running(sim, leader).shard_statuses();
        shards.iter().flat_map(|shard| &shard.copies).map(|copy| copy.percent).max()
    };
    assert!(
        eventually(sim, seconds(30), |sim| percent(sim) > Some(0)),
        "the leader shows no progress of the copy"
    );
    let (first, before) = (percent(sim), usage(sim, leader).copies);
    sim.advance(seconds(3));
    let (second, after) = (percent(sim), usage(sim, leader).copies);
    assert!(
        first < second && second < Some(40),
        "in three seconds, a copy goes from {first:?} to {second:?} %"
    );
    assert!(
        after.replicas == 1 && after.replica_bytes < before.replica_bytes,
        "{before:?}, and then {after:?}"
    );
    assert!((1..2 * RATE).contains(&after.bytes_per_second), "the leader reports {after:?}");
}
