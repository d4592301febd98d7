//! Data that nobody reads is damaged, and the scrubber must find it.
//!
//! It repairs packs and pieces, reports those without an intact copy, and has a replica with an unreadable row replaced,
//! but not while another replica is down. No call fails if that replica leads.

use std::time::Duration;

use gritmesh_core::worlds::{check_snapshot_traffic, check_successors, scrub_piece, scrub_with_errors};
use gritmesh_core::{NodeOptions, ShardState, disk_tables};
use gritmesh_runtime::{KeyValue, Rng};
use gritmesh_store::{LEAF_BYTES, Object};

use super::bounds::{choices, finish};
use super::repair_cluster::{
    TENANT, are_whole, bring_back, claims, damage, draw_pieces, eventually, metric, roles, row, rows,
    running, seconds, store, take_down, usage,
};
use crate::cluster::Sim;
use crate::options::DiskFaults;
use crate::workload::Tally;
use crate::world::NodeIndex;

const ACTORS: u64 = 8;
const ROUND: Duration = seconds(3);
/// The time for many rounds.
const DEADLINE: Duration = seconds(60);

struct Drill {
    sim: Sim,
    rng: Rng,
    pieces: Vec<Object>,
    /// The rows of the packs that all replicas have.
    packs: Vec<KeyValue>,
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let shards = if rng.chance(0.6) { 1 } else { 3 };
    let mut options = NodeOptions { shards, scrub_bytes_per_second: Some(1 << 20), ..NodeOptions::default() };
    let limits = &mut options.limits.scrub;
    (limits.round_every, limits.look_every, limits.repair_time) =
        (ROUND, Duration::from_millis(500), seconds(1));
    (limits.page_pause, limits.pieces) = (Duration::from_millis(5), 1 + rng.below(4) as usize);
    let remembered = [2, 100][rng.below(2) as usize];
    limits.found = remembered;
    let read = &mut options.limits.shard.read;
    (read.rows_at_first, read.portion_bytes) = (2, [1, 600, 1 << 18][rng.below(3) as usize]);
    options.limits.objects.round_again = seconds(1);
    let mut sim = Sim::new(seed).register::<Tally>().large_objects().node_options(options).start();
    let [leader, victim, _] = roles(&mut sim, &mut rng);
    for number in 0..ACTORS {
        let tally = running(&sim, leader).actor::<Tally>(&number.to_string());
        let call = async { tally.increment(number).key("first").await };
        sim.block_on(call).expect("a call ends").expect("a healthy cluster answers");
    }
    let pieces = draw_pieces(&mut rng, 6, 500);
    for _ in 0..=rng.below(3) {
        store(&mut sim, leader, &pieces);
    }
    sim.advance(seconds(3));
    assert!(
        eventually(&mut sim, DEADLINE, |sim| are_whole(sim, &pieces)),
        "the pieces do not reach all nodes"
    );
    let mut packs = rows(&sim, victim, disk_tables::OBJECT);
    packs.retain(|(key, value)| key.len() == 40 && value.len() > 32);
    packs.retain(|(key, _)| (0..3).all(|node| row(&sim, node, disk_tables::OBJECT, key).is_some()));
    let mut drill = Drill { sim, rng, pieces, packs };
    for node in 0..3 {
        let node = running(&drill.sim, node);
        check_snapshot_traffic(&node, &mut drill.rng);
        check_successors(&node);
    }
    drill.fail_to_read_piece(victim);
    drill.find_all_in_one_round(victim, remembered);
    drill.repair();
    if drill.rng.chance(0.6) {
        drill.report_unrepaired();
    }
    match shards {
        1 => {
            drill.replace_replica();
            drill.replace_leader();
        }
        _ => drill.pass_unreadable_claim(victim),
    }
    finish(&drill.sim)
}

/// Waits until a node has done a whole round that begins after now. Returns the number of unrepaired objects.
fn await_round(sim: &mut Sim, node: u16) -> u64 {
    for _ in 0..2 {
        let before = usage(sim, node).scrub.completed_unix_ms;
        let has_ended = eventually(sim, DEADLINE, |sim| usage(sim, node).scrub.completed_unix_ms != before);
        assert!(has_ended, "the scrubber of n{node} completes no round");
    }
    usage(sim, node).scrub.unrepaired
}

impl Drill {
    /// Flips a bit of the step in a pack. A second call flips it back.
    fn flip_pack(&mut self, node: u16, at: usize) {
        self.sim.world_mut().flip_bit(NodeIndex(node), disk_tables::OBJECT, &self.packs[at].0, 100);
    }

    /// A piece that the disk fails to read does not count as intact, and costs the pause of a full piece.
    fn fail_to_read_piece(&mut self, node: u16) {
        let piece = &self.pieces[self.rng.below(self.pieces.len() as u64) as usize];
        let (scrubbed, usual) = (running(&self.sim, node), self.sim.world().disk_faults(NodeIndex(node)));
        let failing = DiskFaults { read_error: 1.0, ..usual };
        for (faults, expected) in [(failing, (LEAF_BYTES, true)), (usual, (piece.bytes().len(), false))] {
            self.sim.world_mut().set_disk_faults(NodeIndex(node), faults);
            let checked = scrub_piece(&scrubbed, piece.id(), TENANT);
            assert_eq!(checked, expected, "the bytes that a piece counts for, and whether it is damaged");
        }
    }

    /// One round reports every damaged pack, also among damaged neighbours, between passing errors of the disk, and
    /// beyond the number that it remembers.
    fn find_all_in_one_round(&mut self, node: u16, remembered: usize) {
        let reports = |sim: &Sim| metric(sim, node, "gritmesh_damaged_records_total");
        let before = reports(&self.sim);
        let damaged: Vec<usize> = (0..self.packs.len()).filter(|_| self.rng.chance(0.7)).collect();
        damaged.iter().for_each(|at| self.flip_pack(node, *at));
        let (scrubbed, usual) = (running(&self.sim, node), self.sim.world().disk_faults(NodeIndex(node)));
        let found = scrub_with_errors(&scrubbed, |fails| {
            let faults = if fails { DiskFaults { read_error: 1.0, ..usual } } else { usual };
            self.sim.world_mut().set_disk_faults(NodeIndex(node), faults);
        });
        assert_eq!(found, damaged.len().min(remembered), "the damaged packs that one round remembers");
        let reported = (reports(&self.sim) - before) as usize;
        assert!(reported >= damaged.len(), "a round reports {reported} of the damaged packs {damaged:?}");
        // No time has passed, so no pack is repaired yet.
        damaged.iter().for_each(|at| self.flip_pack(node, *at));
        self.sim.advance(seconds(1));
    }

    /// Damages packs and pieces on one node.
    fn repair(&mut self) {
        let (node, share) = (self.rng.below(3) as u16, [0.4, 1.0][self.rng.below(2) as usize]);
        for at in 0..self.packs.len() {
            if self.rng.chance(share) {
                self.flip_pack(node, at);
            }
        }
        for piece in &self.pieces {
            if self.rng.chance(share) {
                damage(&mut self.sim, &mut self.rng, node, piece);
            }
        }
        let is_repaired = eventually(&mut self.sim, DEADLINE, |sim| are_whole(sim, &self.pieces));
        assert!(is_repaired, "the scrubber of n{node} does not repair all pieces");
        let is_intact = |sim: &Sim, (key, value): &KeyValue| {
            row(sim, node, disk_tables::OBJECT, key).as_ref() == Some(value)
        };
        let is_repaired =
            eventually(&mut self.sim, DEADLINE, |sim| self.packs.iter().all(|it| is_intact(sim, it)));
        assert!(is_repaired, "the scrubber of n{node} does not repair all packs");
        let begun = self.sim.now();
        let mut ends = vec![usage(&mut self.sim, node).scrub.completed_unix_ms];
        while self.sim.now() < begun + ROUND {
            self.sim.advance(Duration::from_millis(250));
            let status = usage(&mut self.sim, node).scrub;
            assert_eq!(status.unrepaired, 0, "n{node} reports repaired objects as unrepaired");
            ends.push(status.completed_unix_ms);
        }
        ends.dedup();
        assert!(ends.len() <= 3, "n{node} begins rounds too often: they end at {ends:?}");
    }

    /// A piece and a pack have no intact copy for a while.
    fn report_unrepaired(&mut self) {
        let piece = self.pieces[self.rng.below(self.pieces.len() as u64) as usize].clone();
        let (pack, asked) = (self.rng.below(self.packs.len() as u64) as usize, self.rng.below(3) as u16);
        for node in 0..3 {
            damage(&mut self.sim, &mut self.rng, node, &piece);
            self.flip_pack(node, pack);
        }
        assert_eq!(await_round(&mut self.sim, asked), 2, "a piece and a pack have no intact copy");
        assert_eq!(
            metric(&self.sim, asked, "gritmesh_unrepaired_objects"),
            2,
            "the metric of unrepaired objects"
        );
        let notes = running(&self.sim, asked).readiness().notes;
        assert!(notes.iter().any(|note| note.contains("damaged")), "no note about the damage: {notes:?}");
        self.flip_pack((asked + 1) % 3, pack);
        store(&mut self.sim, asked, std::slice::from_ref(&piece));
        let (key, value) = &self.packs[pack];
        let is_cleared = eventually(&mut self.sim, DEADLINE, |sim| {
            let is_intact = |node: u16| row(sim, node, disk_tables::OBJECT, key).as_ref() == Some(value);
            (0..3).all(is_intact) && are_whole(sim, &self.pieces) && usage(sim, asked).scrub.unrepaired == 0
        });
        assert!(is_cleared, "objects stay damaged or reported, although intact copies exist again");
    }

    /// A row of a follower becomes unreadable, often while the other follower is down.
    fn replace_replica(&mut self) {
        let [leader, victim, other] = roles(&mut self.sim, &mut self.rng);
        let tables = [disk_tables::HEAD, disk_tables::OBJECT, disk_tables::IDEMPOTENCY_RECORD];
        let table = tables[self.rng.below(3) as usize];
        let mut found = rows(&self.sim, victim, table);
        let (key, _) = found.swap_remove(self.rng.below(found.len() as u64) as usize);
        let is_other_down = self.rng.chance(0.7);
        if is_other_down {
            take_down(&mut self.sim, other);
        }
        self.sim.world_mut().damage_record(NodeIndex(victim), table, &key);
        if is_other_down {
            await_round(&mut self.sim, victim);
            let quarantined = metric(&self.sim, victim, "gritmesh_damaged_replicas");
            assert_eq!(quarantined, 0, "n{victim} quarantines its replica while n{other} is down");
            bring_back(&mut self.sim, other);
        }
        let is_replaced = eventually(&mut self.sim, DEADLINE, |sim| {
            let node = running(sim, victim);
            let is_noted = node.readiness().notes.iter().any(|it| it.contains("will be replaced"));
            let is_shown = node.shard_statuses().iter().any(|it| it.state == ShardState::Damaged);
            assert_eq!(is_noted, is_shown, "the note and the state of a damaged replica");
            row(sim, victim, table, &key).is_some()
        });
        assert!(is_replaced, "a row of {} stays unreadable on n{victim}; n{leader} led", table.as_str());
    }

    /// A row of the leader becomes unreadable, while another actor always has a step in flight.
    fn replace_leader(&mut self) {
        let [leader, caller, _] = roles(&mut self.sim, &mut self.rng);
        let (key, _) = rows(&self.sim, leader, disk_tables::HEAD).swap_remove(0);
        self.sim.world_mut().damage_record(NodeIndex(leader), disk_tables::HEAD, &key);
        let (busy, until) = (running(&self.sim, caller).actor::<Tally>("busy"), self.sim.now() + DEADLINE);
        while row(&self.sim, leader, disk_tables::HEAD, &key).is_none() {
            assert!(self.sim.now() < until, "a head stays unreadable on the leader n{leader}");
            let ended = self.sim.block_on(async { busy.increment(1).await }).expect("a call ends");
            assert!(ended.is_ok(), "a call fails while the leader n{leader} is replaced: {ended:?}");
        }
    }

    /// The scrubber repairs the pieces on both sides of a claim that cannot be read.
    fn pass_unreadable_claim(&mut self, node: u16) {
        let skipped = self.pieces.remove(self.rng.below(self.pieces.len() as u64) as usize);
        let claim = claims(&self.sim, node, &skipped).pop_first().expect("a piece has a claim");
        self.sim.world_mut().damage_record(NodeIndex(node), disk_tables::PIECE, &claim);
        for piece in &self.pieces {
            damage(&mut self.sim, &mut self.rng, node, piece);
        }
        let is_repaired = eventually(&mut self.sim, DEADLINE, |sim| are_whole(sim, &self.pieces));
        assert!(is_repaired, "an unreadable claim keeps n{node} from repairing other pieces");
    }
}
