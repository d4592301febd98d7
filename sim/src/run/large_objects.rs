//! Large objects: clients use them during all faults, and read them through every node at the end.
//!
//! Only some runs have large objects. The use of these objects has its own random generator, so all other calls of a
//! run are the same with and without it.

use std::time::Duration;

use futures::future::join_all;
use gritmesh_core::LargeObjects;
use gritmesh_core::disk_tables;
use gritmesh_runtime::Seed;
use gritmesh_store::exchange::Piece;

use super::load;
use super::phases::{Phases, RECOVERY_LIMIT};
use crate::cluster::Sim;
use crate::history::{ObjectAnswer, ObjectRead, Violation};
use crate::world::NodeIndex;

/// Share of the clients' calls that are followed by the use of a large object.
const USED_SHARE: f64 = 0.05;

/// How long to wait until all objects are readable. This takes long if the only copy of a piece is on a former holder.
/// In runs with small limits, other nodes do not fetch pieces from a former holder. They wait until it sends them, one
/// piece in each round.
const READ_LIMIT: Duration = Duration::from_secs(300);

/// Time between two attempts to read an object.
const READ_AGAIN: Duration = Duration::from_secs(1);

/// The number of the object that is stored after all faults. This object has several pieces. The objects of the clients
/// have lower numbers.
const LAST_OBJECT: usize = 3_000_000;

/// The number of an object with several pieces, of which one is never sent.
const INCOMPLETE_OBJECT: usize = LAST_OBJECT + 3;

/// Maximum number of attempts to store `LAST_OBJECT`. With small limits, nodes may refuse some attempts.
const UPLOADS_MAX: u16 = 5;

/// Number of byte ranges that are read from `LAST_OBJECT`.
const RANGES: u32 = 3;

impl Phases<'_> {
    /// Checks that an upload succeeds without faults, if the run has large objects. Then reads parts of the object.
    pub(super) fn must_upload(&mut self, seed: &Seed) {
        if !self.history.lock().can_store_objects() || !self.sim.run_until(RECOVERY_LIMIT, Sim::is_ready) {
            return;
        }
        let (mut wrong, quota_bytes) = (String::new(), self.history.lock().quota_bytes);
        let bytes = load::bytes_of(LAST_OBJECT);
        for attempt in 0..UPLOADS_MAX {
            let Some(node) = self.sim.node(attempt % self.sim.len()) else { return };
            let objects =
                node.objects(load::tenants_of(LAST_OBJECT)[0]).expect("the tenants are valid names");
            match self.sim.block_on(load::upload(&objects, LAST_OBJECT, false, || ())) {
                Ok(Ok(())) => {
                    self.read_ranges(&objects, seed);
                    self.complete_with_gap(&objects);
                    return self.read_rotten_piece(seed);
                }
                Ok(Err(error)) if load::is_justified_refusal(&error, bytes, quota_bytes) == Some(true) => {
                    return;
                }
                Ok(Err(error)) => wrong = error.to_string(),
                Err(error) => {
                    wrong = error.to_string();
                    break;
                }
            }
            self.sim.advance(READ_AGAIN);
        }
        let wrong = format!("a large object cannot be stored without faults: {wrong}");
        self.history.lock().not_served.push((self.sim.now(), wrong));
    }

    /// Checks that the objects that each tenant keeps fit into the quota, if the run has one. The sizes come from the
    /// clients, so the check does not rely on the catalog's count.
    pub(super) fn check_quota(&self) {
        let mut history = self.history.lock();
        let Some(quota_bytes) = history.quota_bytes else { return };
        for tenant in load::tenants_of(0) {
            let objects = history.large_objects.iter().enumerate();
            let kept = objects
                .filter(|(_, object)| object.tenant == tenant && object.must_exist(history.has_bad_disk()));
            let bytes: u64 = kept.map(|(number, _)| load::bytes_of(number)).sum();
            if bytes > quota_bytes {
                let wrong =
                    format!("{tenant} keeps {bytes} bytes of large objects, and its quota is {quota_bytes}");
                history.violations.push((self.sim.now(), Violation::Object, wrong));
            }
        }
    }

    fn read_ranges(&mut self, objects: &LargeObjects, seed: &Seed) {
        let mut rng = seed.rng();
        for _ in 0..RANGES {
            if let Ok(Some(wrong)) = self.sim.block_on(load::read_range(objects, LAST_OBJECT, &mut rng)) {
                self.history.lock().violations.push((self.sim.now(), Violation::Object, wrong));
            }
        }
    }

    fn complete_with_gap(&mut self, objects: &LargeObjects) {
        if matches!(self.sim.block_on(load::upload_with_gap(objects, INCOMPLETE_OBJECT)), Ok(Ok(()))) {
            let wrong = "an object is completed, although one of its pieces was never sent".to_owned();
            self.history.lock().violations.push((self.sim.now(), Violation::Object, wrong));
        }
    }

    /// Flips a bit of `LAST_OBJECT` on one disk, and reads the object through that disk's node. Random rot seldom tests
    /// such a read, because the scrubber usually finds the damage before a client does.
    fn read_rotten_piece(&mut self, seed: &Seed) {
        let (mut rng, [tenant, _]) = (seed.child("rot").rng(), load::tenants_of(LAST_OBJECT));
        // The bit flips in the second piece, because other objects share the first piece.
        let id = load::pieces_of(LAST_OBJECT)[1];
        let key = load::piece_key(&Piece { id, tenant: tenant.into() });
        let has_piece = |node: &NodeIndex| {
            self.sim
                .world()
                .disk_contents(*node)
                .get(disk_tables::PIECE, &key)
                .is_ok_and(|copy| copy.is_some())
        };
        let holders: Vec<NodeIndex> = self.sim.running().map(|(node, _)| node).filter(has_piece).collect();
        if holders.len() < 2 {
            return;
        }
        let holder = holders[rng.below(holders.len() as u64) as usize];
        self.sim.world_mut().flip_bit(holder, disk_tables::PIECE, &key, rng.below(8));
        let Some(Ok(objects)) = self.sim.node(holder.0).map(|node| node.objects(tenant)) else { return };
        if let Ok(ObjectAnswer::Wrong(_)) = self.sim.block_on(load::read_large_object(objects, LAST_OBJECT)) {
            let wrong = format!("{holder} serves a damaged copy of the piece {id}");
            self.history.lock().violations.push((self.sim.now(), Violation::Object, wrong));
        }
    }

    /// Uses a large object with the probability [`USED_SHARE`], if the run has any.
    pub(super) fn use_large_object(&mut self) {
        let Some(mut rng) = self.extras.large_objects.clone() else { return };
        let running: Vec<NodeIndex> = self.sim.running().map(|(node, _)| node).collect();
        if rng.chance(USED_SHARE)
            && let Some(through) = running.get(rng.below(running.len() as u64) as usize)
        {
            self.at(through.0, |caller| load::use_large_object(caller, &mut rng));
        }
        self.extras.large_objects = Some(rng);
    }

    /// Reads all objects that must exist through every node, and records the answers.
    pub(super) fn read_large_objects(&mut self) {
        let kept: Vec<usize> = {
            let history = self.history.lock();
            let objects = history.large_objects.iter().enumerate();
            let kept = objects.filter(|(_, object)| object.must_exist(history.has_bad_disk()));
            kept.map(|(number, _)| number).collect()
        };
        let until = self.sim.now() + READ_LIMIT;
        for number in kept {
            let [own, _] = load::tenants_of(number);
            let fails =
                |read: &ObjectRead| read.tenant == own && matches!(read.answer, ObjectAnswer::Failed(_));
            let mut reads = self.read_large_object(number);
            while reads.iter().any(fails) && self.sim.now() < until {
                self.sim.advance(READ_AGAIN);
                reads = self.read_large_object(number);
            }
            self.history.lock().large_objects[number].reads.extend(reads);
        }
    }

    /// Reads an object through all nodes concurrently. Also tries to read it as another tenant, through one node.
    fn read_large_object(&mut self, number: usize) -> Vec<ObjectRead> {
        let ([own, other], nodes) = (load::tenants_of(number), self.sim.len());
        let asked = (0..nodes).map(|node| (node, own)).chain([(number as u16 % nodes, other)]);
        let reads = asked.filter_map(|(node, tenant)| {
            let objects = self.sim.node(node)?.objects(tenant).expect("the tenants are valid names");
            Some(async move { (NodeIndex(node), tenant, load::read_large_object(objects, number).await) })
        });
        let reads: Vec<_> = reads.collect();
        let answers = self.sim.block_on(join_all(reads));
        let answers = answers
            .unwrap_or_else(|error| vec![(NodeIndex(0), own, ObjectAnswer::Failed(error.to_string()))]);
        let at = self.sim.now();
        answers
            .into_iter()
            .map(|(through, tenant, answer)| ObjectRead { at, through, tenant, answer })
            .collect()
    }
}
