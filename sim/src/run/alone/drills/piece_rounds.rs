//! A holder lacks pieces, because it was down, was full, has missed them unnoticed, or has a new disk.
//!
//! It must get them with all their claims, and the cluster must not report complete redundancy before that. A round
//! that sees the holders change deletes no more pieces. A catalog that does not answer does not hold a round up.

use std::time::Duration;

use gritmesh_core::admin::ActorCommand;
use gritmesh_core::{CATALOG_ID, CopyRate, NodeOptions, disk_tables};
use gritmesh_runtime::{ActorAddress, FailureCode, Rng};
use gritmesh_store::Object;

use super::bounds::{choices, finish};
use super::repair_cluster::{
    TENANT, are_whole, bring_back, claims, copies, draw_pieces, erase, eventually, has, is_redundant, metric,
    roles, running, seconds, set_full, store, take_down, usage,
};
use crate::cluster::Sim;
use crate::faults::Intervention;
use crate::world::NodeIndex;

const PIECES: usize = 8;
const PIECE_BYTES: usize = 2_000;
/// A node copies two pieces in a second.
const RATE: u64 = 2 * PIECE_BYTES as u64;

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = NodeOptions { shards: 1, copy_rate: CopyRate::Limited(RATE), ..NodeOptions::default() };
    let has_regular_rounds = rng.chance(0.35);
    let limits = &mut options.limits.objects;
    (limits.check_every, limits.round_again) = (Duration::from_millis(500), seconds(1));
    (limits.settled_after, limits.offered) = (Duration::ZERO, 1 + rng.below(5) as usize);
    if has_regular_rounds {
        limits.round_every = seconds(5);
    }
    options.sharding.replace_after = seconds(3);
    let exchange = &mut options.limits.exchange;
    (exchange.write_time, exchange.answer_time, exchange.offer_time) = (seconds(2), seconds(1), seconds(1));
    let mut sim = Sim::new(seed).large_objects().node_options(options).start();
    let [leader, victim, other] = roles(&mut sim, &mut rng);
    let pieces = draw_pieces(&mut rng, PIECES, PIECE_BYTES);
    miss_while_down(&mut sim, &mut rng, &pieces, [leader, victim, other]);
    if has_regular_rounds {
        erase(&mut sim, victim, &pieces[rng.below(PIECES as u64) as usize]);
        let is_back = eventually(&mut sim, seconds(60), |sim| are_complete(sim, &pieces));
        assert!(is_back, "no regular round restores a piece that n{victim} has missed");
    } else {
        miss_while_full(&mut sim, &mut rng, &pieces, [victim, other]);
    }
    if rng.chance(0.5) {
        sim.inject_failure(&Intervention::ReplaceDisk(NodeIndex(victim)));
        sim.restart(victim);
        assert!(sim.run_until(seconds(10), |sim| sim.node(victim).is_some()), "n{victim} does not start");
        await_redundancy(&mut sim, victim, &pieces);
    } else {
        miss_unreadable_claims(&mut sim, &pieces[rng.below(PIECES as u64) as usize], [leader, victim, other]);
    }
    finish(&sim)?;
    if rng.chance(0.5) { change_during_round(seed, &mut rng) } else { ask_failing_catalog(seed, &mut rng) }
}

/// A round asks a catalog that fails only once, and not for each page, because each question may last until its timeout.
fn ask_failing_catalog(seed: u64, rng: &mut Rng) -> Result<(), String> {
    let mut options = NodeOptions { shards: 1, ..NodeOptions::default() };
    let limits = &mut options.limits.objects;
    (limits.kept, limits.round_every, limits.settled_after) = (seconds(2), seconds(10), Duration::ZERO);
    limits.offered = 1 + rng.below(2) as usize;
    let mut sim = Sim::new(seed).large_objects().node_options(options).start();
    // A node counts the outcomes of its calls to other nodes, so the asker must not host the catalog.
    let [_, asker, _] = roles(&mut sim, rng);
    let pieces = draw_pieces(rng, 16, 100);
    store(&mut sim, asker, &pieces);
    assert!(eventually(&mut sim, seconds(20), |sim| are_whole(sim, &pieces)), "copies are missing");
    let catalog =
        ActorAddress::in_tenant(TENANT, "gritmesh.catalog", CATALOG_ID).expect("the names are valid");
    let (node, pause) = (running(&sim, 0), ActorCommand::Pause { reason: "a drill".to_owned() });
    sim.block_on(node.administer(&catalog, pause)).expect("a command ends").expect("a catalog can be paused");
    sim.advance(seconds(3));
    let refused = format!("gritmesh_routed_calls_total{{outcome=\"{}\"}}", FailureCode::Paused.as_str());
    let before = metric(&sim, asker, &refused);
    sim.advance(seconds(19));
    // One or two rounds have run. Each may also begin a review of the attachments, which asks once.
    let asked = metric(&sim, asker, &refused) - before;
    assert!((1..=4).contains(&asked), "two rounds ask a catalog that fails {asked} times");
    assert!(are_whole(&sim, &pieces), "a piece is deleted without its catalog's answer");
    finish(&sim)
}

/// A cluster grows, and its first node slowly gives its pieces away. Another node restarts during that round.
fn change_during_round(seed: u64, rng: &mut Rng) -> Result<(), String> {
    const NODES: u16 = 5;
    let mut options =
        NodeOptions { shards: 4, copy_rate: CopyRate::Limited(6_000), ..NodeOptions::default() };
    let limits = &mut options.limits.objects;
    // The pause between two rounds is longer than the observation after the first deletion.
    (limits.check_every, limits.settled_after, limits.offered) = (seconds(12), Duration::ZERO, 1);
    let mut sim = Sim::new(seed).nodes(NODES).seeds(1).large_objects().node_options(options).launch();
    (1..NODES).for_each(|node| sim.crash(node));
    let is_founded = |sim: &Sim| sim.node(0).is_some_and(|node| node.is_ready());
    assert!(sim.run_until(seconds(60), is_founded), "the first node founds no cluster");
    let pieces = draw_pieces(rng, 24, 1_000);
    store(&mut sim, 0, &pieces);
    (1..NODES).for_each(|node| sim.restart(node));
    let deleted = |sim: &Sim| pieces.iter().filter(|piece| !has(sim, 0, piece)).collect::<Vec<_>>();
    // The first node may remain a holder of all pieces.
    if !eventually(&mut sim, seconds(40), |sim| !deleted(sim).is_empty()) {
        return finish(&sim);
    }
    // The restart of a node that is no holder does not show in the holders of the next pieces.
    let holders = copies(&sim, deleted(&sim)[0]);
    let bystander = (1..NODES).find(|node| !holders.contains(node)).unwrap_or(1);
    let (first, id) = (running(&sim, 0), running(&sim, bystander).info().node_id);
    let incarnation = || first.view().members.get(&id).map(|member| member.info.incarnation);
    let old = incarnation();
    sim.restart(bystander);
    if sim.run_until(seconds(4), |_| incarnation() != old) {
        let before = deleted(&sim).len();
        sim.advance(seconds(3));
        // The page that has begun before the change may still delete its piece.
        let late = deleted(&sim).len().saturating_sub(before);
        assert!(late <= 1, "a round deletes {late} pieces after n{bystander} has restarted");
    }
    finish(&sim)
}

/// Whether all nodes have all pieces with the same claims.
fn are_complete(sim: &Sim, pieces: &[Object]) -> bool {
    let agree = |piece: &Object| (1..3).all(|node| claims(sim, node, piece) == claims(sim, 0, piece));
    are_whole(sim, pieces) && pieces.iter().all(agree)
}

fn await_redundancy(sim: &mut Sim, asked: u16, pieces: &[Object]) {
    let is_reported = eventually(sim, seconds(120), |sim| {
        sim.advance(Duration::from_millis(200));
        is_redundant(sim, asked)
    });
    assert!(is_reported, "the cluster never reports complete redundancy");
    assert!(
        are_complete(sim, pieces),
        "the cluster reports complete redundancy while pieces or claims are missing"
    );
}

/// The copies keep their rate, are reported, and each piece is sent once for all its claims.
fn miss_while_down(sim: &mut Sim, rng: &mut Rng, pieces: &[Object], [leader, victim, other]: [u16; 3]) {
    take_down(sim, victim);
    for _ in 0..=rng.below(3) {
        store(sim, leader, pieces);
    }
    assert!(!is_redundant(sim, leader), "the cluster reports complete redundancy while n{victim} is down");
    sim.advance(seconds(1));
    sim.restart(victim);
    let has_begun = eventually(sim, seconds(60), |sim| pieces.iter().any(|piece| has(sim, victim, piece)));
    assert!(has_begun, "n{victim} gets none of the pieces that it has missed");
    let (begun, mut is_reported) = (sim.now(), false);
    let left = |sim: &mut Sim| usage(sim, leader).copies.pieces + usage(sim, other).copies.pieces;
    let has_ended = eventually(sim, seconds(60), |sim| {
        is_reported = is_reported || left(sim) > 0;
        are_whole(sim, pieces)
    });
    assert!(has_ended, "n{victim} does not get all pieces that it has missed");
    let took = sim.now() - begun;
    assert!(
        took >= Duration::from_millis(700),
        "two nodes copy {PIECES} pieces in {took:?}, above their rate"
    );
    assert!(is_reported, "no node reports pieces to copy");
    await_redundancy(sim, leader, pieces);
    assert!(
        eventually(sim, seconds(30), |sim| left(sim) == 0),
        "a node reports pieces to copy, but none is missing"
    );
    let sent: u64 =
        [leader, other].map(|node| metric(sim, node, "gritmesh_copied_pieces_total")).iter().sum();
    assert!(sent.abs_diff(PIECES as u64) <= 2, "{sent} copies were sent of {PIECES} pieces");
}

/// A round in which only some copies fail is incomplete, and is repeated.
fn miss_while_full(sim: &mut Sim, rng: &mut Rng, pieces: &[Object], [victim, other]: [u16; 2]) {
    let missed = [0, 0, 1, PIECES / 2, PIECES - 1][rng.below(5) as usize];
    erase(sim, victim, &pieces[missed]);
    set_full(sim, victim, true);
    // The restart of any holder begins a round.
    sim.restart(other);
    sim.advance(seconds(8));
    set_full(sim, victim, false);
    if rng.chance(0.5) {
        await_redundancy(sim, other, pieces);
    }
    let is_back = eventually(sim, seconds(60), |sim| are_complete(sim, pieces));
    assert!(is_back, "piece {missed} is not copied again after n{victim} was full");
}

/// The only node with a piece cannot read its claims, so no round offers the piece, and no round is complete.
fn miss_unreadable_claims(sim: &mut Sim, piece: &Object, [leader, victim, other]: [u16; 3]) {
    take_down(sim, other);
    erase(sim, leader, piece);
    erase(sim, other, piece);
    for claim in claims(sim, victim, piece) {
        sim.world_mut().damage_record(NodeIndex(victim), disk_tables::PIECE, &claim);
    }
    bring_back(sim, other);
    for _ in 0..6 {
        sim.advance(seconds(1));
        let is_wrong = is_redundant(sim, leader) && copies(sim, piece).len() < 3;
        assert!(!is_wrong, "the cluster reports complete redundancy although n{victim} skips a piece");
    }
}
