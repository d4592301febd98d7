//! Copies of pieces are damaged, and a download, a new upload or a verification finds them.
//!
//! No reader gets wrong bytes, no upload relies on a damaged copy, and each copy is repaired, also if the first attempt
//! fails. The scrubber is off, so that it hides nothing.

use std::collections::BTreeSet;

use gritmesh_core::{LargeObjectError, NodeOptions, ObjectId, VerifiedObject};
use gritmesh_runtime::Rng;
use gritmesh_store::{LEAF_BYTES, Object, blob_of};

use super::bounds::{choices, finish};
use super::repair_cluster::{
    are_whole, claims, copies, damage, draw_pieces, erase, eventually, has, metric, objects, roles, running,
    seconds, set_full, store, take_down,
};
use crate::cluster::Sim;
use crate::options::DiskFaults;
use crate::world::NodeIndex;

struct Drill {
    sim: Sim,
    rng: Rng,
    content: Vec<u8>,
    id: ObjectId,
    pieces: Vec<Object>,
    /// The leader of the shard, and its followers.
    nodes: [u16; 3],
}

pub(super) fn play(seed: u64) -> Result<(), String> {
    let mut rng = choices(seed);
    let mut options = NodeOptions { shards: 1, scrub_bytes_per_second: None, ..NodeOptions::default() };
    let limits = &mut options.limits.objects;
    (limits.cache_bytes, limits.round_again, limits.window) = (0, seconds(1), 1 + rng.below(3) as usize);
    let exchange = &mut options.limits.exchange;
    (exchange.write_time, exchange.answer_time) = (seconds(2), seconds(1));
    let mut sim = Sim::new(seed).large_objects().node_options(options).start();
    let nodes = roles(&mut sim, &mut rng);
    let mut content = vec![0; (1 + rng.below(2) as usize) * LEAF_BYTES + 100];
    rng.fill(&mut content);
    let (id, pieces) = blob_of(&content);
    let upload = store(&mut sim, nodes[0], &pieces);
    let client = objects(&sim, nodes[0]);
    sim.block_on(client.complete(upload, id)).expect("a completion ends").expect("the object is completed");
    let mut drill = Drill { sim, rng, content, id, pieces, nodes };
    let mut episodes: [fn(&mut Drill); 4] =
        [Drill::read, Drill::fail_repair, Drill::store_again, Drill::verify];
    drill.rng.shuffle(&mut episodes);
    for episode in episodes {
        // This outlasts the repairs of the last episode, and the pause after them.
        drill.sim.advance(seconds(4));
        assert!(
            eventually(&mut drill.sim, seconds(60), |sim| are_whole(sim, &drill.pieces)),
            "copies are missing"
        );
        episode(&mut drill);
    }
    if drill.rng.chance(0.5) {
        drill.verify_without_a_node();
    } else {
        drill.verify_with_failing_reads();
    }
    finish(&drill.sim)?;
    if drill.rng.chance(0.5) { repair_from_former_holder(seed, &mut drill.rng) } else { Ok(()) }
}

/// A shard has moved, and its pieces have not followed yet. Only the former holder has an intact copy.
fn repair_from_former_holder(seed: u64, rng: &mut Rng) -> Result<(), String> {
    let mut options = NodeOptions { shards: 1, scrub_bytes_per_second: None, ..NodeOptions::default() };
    // No round begins, because it would restore the copies, too.
    options.limits.objects.check_every = seconds(3_600);
    let mut sim = Sim::new(seed).nodes(4).large_objects().node_options(options).start();
    sim.advance(seconds(5));
    let pieces = draw_pieces(rng, 1, 1_000);
    store(&mut sim, 0, &pieces);
    assert!(eventually(&mut sim, seconds(20), |sim| are_whole(sim, &pieces)), "copies are missing");
    let (piece, mut holders) = (&pieces[0], copies(&sim, &pieces[0]));
    let former = holders.remove(rng.below(3) as usize);
    let (node, name) = (running(&sim, former), format!("n{former}"));
    let drain = node.drain_node(node.info().node_id, false, seconds(5));
    sim.block_on(drain).expect("a request ends").expect("the drain begins");
    let has_moved = |sim: &Sim| sim.running().all(|(_, it)| !it.shard_statuses()[0].replicas.contains(&name));
    assert!(sim.run_until(seconds(60), has_moved), "the shard does not leave the drained {name}");
    holders.iter().for_each(|holder| damage(&mut sim, rng, *holder, piece));
    assert_eq!(copies(&sim, piece), [former], "the nodes with an intact copy");
    // An offer makes the holders read their copies, and sends them none.
    let client = objects(&sim, holders[0]);
    let offer = client.missing(client.new_upload(), vec![piece.id()]);
    sim.block_on(offer).expect("an offer ends").expect("the holders answer");
    let is_repaired = eventually(&mut sim, seconds(20), |sim| holders.iter().all(|it| has(sim, *it, piece)));
    assert!(is_repaired, "the holders {holders:?} do not repair a piece with the copy of {name}");
    finish(&sim)
}

impl Drill {
    fn any_piece(&mut self) -> Object {
        self.pieces[self.rng.below(self.pieces.len() as u64) as usize].clone()
    }

    fn any_node(&mut self) -> u16 {
        self.rng.below(3) as u16
    }

    /// Downloads the object. Returns whether that has succeeded.
    fn download(&mut self, through: u16) -> bool {
        let (client, id) = (objects(&self.sim, through), self.id);
        let read = self.sim.block_on(async {
            let (mut download, mut found) = (client.open(id).await?, Vec::<u8>::new());
            while let Some(part) = download.read().await? {
                found.extend(part);
            }
            Ok::<_, LargeObjectError>(found)
        });
        let Ok(Ok(found)) = read else { return false };
        assert!(found == self.content, "a download through n{through} has wrong bytes");
        true
    }

    fn verified(&mut self, through: u16) -> Result<VerifiedObject, LargeObjectError> {
        let client = objects(&self.sim, through);
        self.sim.block_on(client.verify(self.id)).expect("a verification ends")
    }

    /// One intact copy is enough for a download, and for the repair of the reader's copy.
    fn read(&mut self) {
        let (reader, piece) = (self.any_node(), self.any_piece());
        damage(&mut self.sim, &mut self.rng, reader, &piece);
        let second = (reader + 1 + self.rng.below(2) as u16) % 3;
        if self.rng.chance(0.5) {
            damage(&mut self.sim, &mut self.rng, second, &piece);
        }
        let names = ["gritmesh_damaged_records_total", "gritmesh_repaired_objects_total"];
        let before = names.map(|name| (name, metric(&self.sim, reader, name)));
        assert!(self.download(reader), "a download through n{reader} fails, although an intact copy exists");
        let is_repaired = eventually(&mut self.sim, seconds(20), |sim| has(sim, reader, &piece));
        assert!(is_repaired, "n{reader} does not repair a piece that a download has found damaged");
        for (name, count) in before {
            let grows = eventually(&mut self.sim, seconds(20), |sim| metric(sim, reader, name) > count);
            assert!(grows, "{name} does not show the repair on n{reader}");
        }
        self.read_until_repaired(second, &piece);
    }

    fn read_until_repaired(&mut self, reader: u16, piece: &Object) {
        for _ in 0..30 {
            if has(&self.sim, reader, piece) {
                return;
            }
            self.download(reader);
            self.sim.advance(seconds(1));
        }
        panic!("n{reader} never repairs a piece that downloads find damaged");
    }

    /// The first repair fails, because the disk is full or the other holders cannot be reached.
    fn fail_repair(&mut self) {
        let ([leader, reader, other], piece) = (self.nodes, self.any_piece());
        damage(&mut self.sim, &mut self.rng, reader, &piece);
        match self.rng.chance(0.7) {
            true => set_full(&mut self.sim, reader, true),
            false => self.sim.partition(&[&[reader], &[leader, other]]),
        }
        self.download(reader);
        self.sim.advance(seconds(4));
        self.sim.settle();
        set_full(&mut self.sim, reader, false);
        self.read_until_repaired(reader, &piece);
        roles(&mut self.sim, &mut self.rng);
    }

    /// All copies of a piece are damaged. A client that has the content restores them.
    fn store_again(&mut self) {
        let (through, piece) = (self.any_node(), self.any_piece());
        for node in 0..3 {
            damage(&mut self.sim, &mut self.rng, node, &piece);
        }
        if self.rng.chance(0.3) {
            assert_eq!(self.verified(through), Err(LargeObjectError::Lost { piece: piece.id() }));
        }
        let (client, ids) = (objects(&self.sim, through), self.pieces.iter().map(Object::id).collect());
        let missing = self.sim.block_on(client.missing(client.new_upload(), ids)).expect("an offer ends");
        assert_eq!(
            missing,
            Ok(vec![piece.id()]),
            "an upload must send just the piece that has no intact copy"
        );
        store(&mut self.sim, through, std::slice::from_ref(&piece));
        let intact = copies(&self.sim, &piece);
        assert!(intact.len() >= 2, "a piece was stored again, but only {intact:?} have an intact copy");
        (0..3).for_each(|node| self.read_until_repaired(node, &piece));
    }

    /// A verification replaces all bad copies, and counts them.
    fn verify(&mut self) {
        let (mut bad, claimed) = (0, self.all_claims());
        for piece in &self.pieces {
            let node = self.rng.below(3) as u16;
            match self.rng.below(3) {
                0 => continue,
                1 => erase(&mut self.sim, node, piece),
                _ => damage(&mut self.sim, &mut self.rng, node, piece),
            }
            bad += 1;
        }
        let (through, pieces) = (self.any_node(), self.pieces.len() as u64);
        let found = self.verified(through).expect("an object with intact copies can be verified");
        let bytes = self.content.len() as u64;
        let expected =
            VerifiedObject { bytes, pieces, copies: 3 * pieces, repaired: found.repaired, unverified: 0 };
        assert_eq!(found, expected, "the result of a verification");
        // A round may restore a copy first.
        assert!(found.repaired <= bad && (found.repaired > 0 || bad < 3), "{found:?} with {bad} bad copies");
        assert!(are_whole(&self.sim, &self.pieces), "a verification leaves a bad copy");
        assert!(self.all_claims() == claimed, "a repaired copy is not claimed for the upload of its object");
    }

    fn all_claims(&self) -> BTreeSet<Vec<u8>> {
        let on_node = |node: u16| self.pieces.iter().flat_map(move |piece| claims(&self.sim, node, piece));
        (0..3).flat_map(on_node).collect()
    }

    /// A copy whose read fails for a while is neither intact nor missing, and another holder serves the downloads.
    fn verify_with_failing_reads(&mut self) {
        let ([leader, failing, _], pieces) = (roles(&mut self.sim, &mut self.rng), self.pieces.len() as u64);
        let faults = DiskFaults { read_error: 1.0, ..DiskFaults::default() };
        self.sim.world_mut().set_disk_faults(NodeIndex(failing), faults);
        let counts = self.verified(leader).map(|it| (it.copies, it.repaired, it.unverified));
        assert_eq!(counts, Ok((2 * pieces, 0, pieces)), "the counts while n{failing} cannot read");
        let piece = self.any_piece();
        damage(&mut self.sim, &mut self.rng, leader, &piece);
        assert!(self.download(leader), "a download fails while n{failing} cannot read");
        self.sim.settle();
    }

    /// Copies that cannot be read or replaced do not count as intact.
    fn verify_without_a_node(&mut self) {
        let ([leader, absent, _], pieces) = (roles(&mut self.sim, &mut self.rng), self.pieces.len() as u64);
        let piece = self.any_piece();
        damage(&mut self.sim, &mut self.rng, absent, &piece);
        set_full(&mut self.sim, absent, true);
        let counts = self.verified(leader).map(|it| (it.copies, it.repaired, it.unverified));
        assert_eq!(
            counts,
            Ok((3 * pieces - 1, 0, 1)),
            "copies, repaired and unverified while n{absent} is full"
        );
        take_down(&mut self.sim, absent);
        set_full(&mut self.sim, absent, false);
        let counts = self.verified(leader).map(|it| (it.copies, it.repaired, it.unverified));
        assert_eq!(
            counts,
            Ok((2 * pieces, 0, pieces)),
            "copies, repaired and unverified while n{absent} is down"
        );
    }
}
