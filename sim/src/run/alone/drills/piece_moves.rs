//! Pieces follow their shards to another node and back, while a new holder is down, full or has a damaged copy.
//!
//! A node may give up a claim only when three other disks have the claim and an intact piece. In the end, the holders
//! have all claims, and the other node has nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use gritmesh_core::{CopyRate, NodeOptions};
use gritmesh_runtime::{Instant, Rng};
use gritmesh_store::Object;

use super::bounds::{choices, finish};
use super::repair_cluster::{
    claims, copies, damage, draw_pieces, eventually, has, running, seconds, set_full, store,
};
use crate::cluster::Sim;

const NODES: u16 = 4;
/// How long a former holder keeps its pieces, unless it is drained.
const SETTLED: Duration = seconds(5);

/// The pieces, and the claims on them that each disk had at the last look.
struct Watch {
    pieces: Vec<Object>,
    seen: Vec<Vec<BTreeSet<Vec<u8>>>>,
    /// No node may delete a claim before this time.
    kept_until: Instant,
    /// The node that was told to drain.
    draining: Option<u16>,
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options =
        NodeOptions { shards: 2, copy_rate: CopyRate::Limited(5_000), ..NodeOptions::default() };
    let limits = &mut options.limits.objects;
    (limits.check_every, limits.round_again) = (Duration::from_millis(500), seconds(1));
    (limits.settled_after, limits.offered) = (SETTLED, [2, 7, 256, 256][rng.below(4) as usize]);
    let exchange = &mut options.limits.exchange;
    (exchange.write_time, exchange.answer_time, exchange.offer_time) = (seconds(2), seconds(1), seconds(1));
    let mut sim = Sim::new(seed).nodes(NODES).large_objects().node_options(options).start();
    sim.advance(seconds(2));
    let pieces = draw_pieces(&mut rng, 8, 1_000);
    for through in 0..3 {
        // Uploads that begin in the same millisecond share their claims.
        sim.advance(Duration::from_millis(2));
        store(&mut sim, through, &pieces);
    }
    let mut watch = Watch { pieces, seen: Vec::new(), kept_until: sim.now(), draining: None };
    watch.settle(&mut sim);

    let holders = watch.holders(&sim, 0);
    let drained = holders[rng.below(holders.len() as u64) as usize];
    let newcomer = (0..NODES).find(|node| !holders.contains(node)).expect("one node is no holder");
    if rng.chance(0.5) {
        // The other holders confirm known claims unread among themselves, but not to a node that will delete its copy.
        let stays = holders.iter().find(|node| **node != drained).expect("a shard has three holders");
        damage(&mut sim, &mut rng, *stays, &watch.pieces[0]);
    }
    let node = running(&sim, drained);
    let id = node.info().node_id;
    watch.draining = Some(drained);
    sim.block_on(node.drain_node(id, false, seconds(5))).expect("a request ends").expect("the drain begins");
    let has_moved =
        watch.until(&mut sim, seconds(60), |watch, sim| watch.holders(sim, 0).contains(&newcomer));
    assert!(has_moved, "the shard does not leave the drained n{drained}");
    watch.hinder(&mut sim, &mut rng, newcomer);
    let is_empty = |watch: &Watch, sim: &Sim| watch.pieces.iter().all(|piece| !has(sim, drained, piece));
    assert!(watch.until(&mut sim, seconds(120), is_empty), "the drained n{drained} keeps pieces");
    watch.settle(&mut sim);

    watch.kept_until = sim.now() + SETTLED * 9 / 10;
    sim.block_on(node.undrain_node(id, seconds(5))).expect("a request ends").expect("the drain is cancelled");
    let is_back = |watch: &Watch, sim: &Sim| {
        (0..watch.pieces.len()).any(|at| watch.holders(sim, at).contains(&drained))
    };
    if watch.until(&mut sim, seconds(3), is_back) {
        watch.hinder(&mut sim, &mut rng, drained);
    }
    watch.settle(&mut sim);
    finish(&sim)
}

impl Watch {
    /// The holders of a piece, according to the shard table.
    fn holders(&self, sim: &Sim, at: usize) -> Vec<u16> {
        let token =
            self.pieces[at].id().as_bytes().first_chunk().map_or(0, |first| u64::from_be_bytes(*first));
        let (_, node) = sim.running().next().expect("a node runs");
        let bound = |text: &str| u64::from_str_radix(text, 16).expect("a token is hexadecimal");
        let shards = node.shard_statuses();
        let shard = shards.iter().find(|shard| (bound(&shard.start)..=bound(&shard.end)).contains(&token));
        shard
            .into_iter()
            .flat_map(|shard| &shard.replicas)
            .filter_map(|name| name[1..].parse().ok())
            .collect()
    }

    /// Keeps a new holder from storing pieces for a while, in most cases.
    fn hinder(&mut self, sim: &mut Sim, rng: &mut Rng, node: u16) {
        match rng.below(5) {
            0 | 1 => {
                sim.crash(node);
                self.until(sim, seconds(10), |_, _| false);
                sim.restart(node);
            }
            2 => {
                set_full(sim, node, true);
                self.until(sim, seconds(6), |_, _| false);
                set_full(sim, node, false);
            }
            _ => {}
        }
    }

    /// Waits until exactly the holders have each piece, and all have the same claims.
    fn settle(&mut self, sim: &mut Sim) {
        let is_placed = |watch: &Self, sim: &Sim, at: usize| {
            let (mut holders, seen) = (watch.holders(sim, at), &watch.seen[at]);
            holders.sort_unstable();
            let expected = |node: &u16| if holders.contains(node) { 3 } else { 0 };
            holders.len() == 3
                && copies(sim, &watch.pieces[at]) == holders
                && (0..NODES).all(|node| seen[usize::from(node)].len() == expected(&node))
        };
        let count = self.pieces.len();
        let is_settled = |watch: &Self, sim: &Sim| {
            sim.running().count() == usize::from(NODES) && (0..count).all(|at| is_placed(watch, sim, at))
        };
        if !self.until(sim, seconds(120), is_settled) {
            let places: Vec<_> =
                (0..count).map(|at| (self.holders(sim, at), copies(sim, &self.pieces[at]))).collect();
            panic!("the pieces and their claims do not settle; holders and copies: {places:?}");
        }
    }

    /// Lets time pass until a condition holds, and checks each deletion meanwhile.
    fn until(&mut self, sim: &mut Sim, limit: Duration, holds: impl Fn(&Self, &Sim) -> bool) -> bool {
        eventually(sim, limit, |sim| {
            self.look(sim);
            holds(self, sim)
        })
    }

    fn look(&mut self, sim: &Sim) {
        let on_disks = |piece: &Object| (0..NODES).map(|node| claims(sim, node, piece)).collect::<Vec<_>>();
        let seen: Vec<_> = self.pieces.iter().map(on_disks).collect();
        for ((piece, before), now) in self.pieces.iter().zip(&self.seen).zip(&seen) {
            for claim in before.iter().zip(now).flat_map(|(before, now)| before.difference(now)) {
                assert!(
                    sim.now() >= self.kept_until,
                    "a former holder deletes a claim just after its shard has moved"
                );
                let mut left = copies(sim, piece);
                left.retain(|node| now[usize::from(*node)].contains(claim));
                assert!(
                    left.len() >= 3,
                    "a node has deleted a claim that only {left:?} have with an intact piece"
                );
            }
        }
        let has_claims = |node: &u16| seen.iter().any(|disks| !disks[usize::from(*node)].is_empty());
        if let Some(node) = self.draining.filter(has_claims).and_then(|node| sim.node(node)) {
            // An operator removes a drained node for good.
            assert!(!node.report().drained, "a node reports that it is drained, but still has pieces");
        }
        self.seen = seen;
    }
}
