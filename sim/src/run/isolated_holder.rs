//! One node is cut off while the others store a large object.
//!
//! The isolated node lacks the pieces, and reaches nobody who knows better. It may refuse every request about the
//! object, but must not say that there is no such object. A verification on the other side must not count copies that
//! it cannot have read.
//!
//! Random faults seldom test this: a partition must outlast both the upload and the detection of failures.

use std::time::Duration;

use futures::future::join3;
use gritmesh_core::{LargeObjectError, Node, disk_tables};
use gritmesh_runtime::Seed;
use gritmesh_store::exchange::Piece;

use super::load;
use super::phases::{Phases, RECOVERY_LIMIT};
use crate::cluster::Sim;
use crate::history::Violation;

/// The number of the object. It has several pieces, and no other phase stores it.
const OBJECT: usize = 6_000_000;

/// Time limit for both sides to declare each other down.
const DETECTED_WITHIN: Duration = Duration::from_secs(15);

impl Phases<'_> {
    /// Stores an object while one node is cut off, and asks both sides about it, if the run has large objects.
    pub(super) fn isolate_holder(&mut self, seed: &Seed) {
        let nodes = self.sim.len();
        let applies = nodes >= 3 && self.history.lock().can_store_objects();
        if !applies || !self.sim.run_until(RECOVERY_LIMIT, Sim::is_ready) {
            return;
        }
        let mut others: Vec<u16> = (0..nodes).collect();
        seed.rng().shuffle(&mut others);
        let isolated = others.remove(0);
        self.sim.partition(&[&[isolated], &others]);
        let sees = |sim: &Sim, node: u16| sim.node(node).map_or(0, |node| node.view().active().count());
        let is_detected = |sim: &Sim| sees(sim, isolated) == 1 && sees(sim, others[0]) == others.len();
        self.sim.run_until(DETECTED_WITHIN, is_detected);
        if self.store(others[0]).is_some() {
            let found = [self.miscount(others[0], &others), self.denial(isolated)];
            let violations = found.into_iter().flatten().map(|it| (self.sim.now(), Violation::Object, it));
            self.history.lock().violations.extend(violations);
        }
        self.sim.heal();
    }

    /// `None` if the upload fails. That is allowed, because a shard may have no leader yet.
    fn store(&mut self, through: u16) -> Option<()> {
        let objects = self.sim.node(through)?.objects(load::tenants_of(OBJECT)[0]).ok()?;
        self.sim.block_on(load::upload(&objects, OBJECT, false, || ())).ok()?.ok()
    }

    /// Verifies the object, and describes the result if it does not fit the disks of the `reached` nodes.
    fn miscount(&mut self, through: u16, reached: &[u16]) -> Option<String> {
        let (node, [tenant, _]) = (self.sim.node(through).cloned()?, load::tenants_of(OBJECT));
        let (objects, shards) = (node.objects(tenant).ok()?, epochs_and_replicas(&node));
        let verified = self.sim.block_on(objects.verify(load::id_of(OBJECT))).ok()?.ok()?;
        // The number of holders is known only if it is the same for all shards, and no shard has moved meanwhile.
        let (_, holders) = *shards.first()?;
        if shards != epochs_and_replicas(&node) || shards.iter().any(|(_, count)| *count != holders) {
            return None;
        }
        let pieces = load::pieces_of(OBJECT);
        let mut stored = 0;
        for (node, _) in self.sim.running().filter(|(node, _)| reached.contains(&node.0)) {
            let disk = self.sim.world().disk_contents(node);
            let keys = pieces.iter().map(|id| load::piece_key(&Piece { id: *id, tenant: tenant.into() }));
            stored += keys.filter(|key| !matches!(disk.get(disk_tables::PIECE, key), Ok(None))).count();
        }
        let wanted = pieces.len() * holders;
        let fits = verified.copies <= stored as u64 && verified.copies + verified.unverified == wanted as u64;
        (!fits).then(|| format!("n{through} can reach {stored} of {wanted} copies, and reports {verified:?}"))
    }

    /// Completes, opens and verifies the object, and describes an answer that says that it does not exist.
    fn denial(&mut self, isolated: u16) -> Option<String> {
        let node = self.sim.node(isolated).cloned()?;
        // With fewer replicas, every write needs all of them. So a single one may conclude that there was no write.
        if epochs_and_replicas(&node).iter().any(|(_, replicas)| *replicas < 3) {
            return None;
        }
        let (objects, id) = (node.objects(load::tenants_of(OBJECT)[0]).ok()?, load::id_of(OBJECT));
        let asked = join3(objects.complete(objects.new_upload(), id), objects.open(id), objects.verify(id));
        let (completed, opened, verified) = self.sim.block_on(asked).ok()?;
        let errors = [("complete", completed.err()), ("open", opened.err()), ("verify", verified.err())];
        let (request, _) =
            errors.iter().find(|(_, error)| matches!(error, Some(LargeObjectError::Missing { .. })))?;
        Some(format!(
            "n{isolated} is cut off, and answers `{request}` that the stored object {id} is missing"
        ))
    }
}

/// The epoch and the number of replicas of each shard, as far as a node knows.
fn epochs_and_replicas(node: &Node) -> Vec<(u64, usize)> {
    node.shard_statuses().iter().map(|shard| (shard.epoch, shard.replicas.len())).collect()
}
