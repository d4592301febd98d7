//! Lets large objects age at the end of a run, if the run has a short expiry time. The catalogs must then still keep
//! every object that has a pin, a ref or an attachment, and must count only the remaining objects.
//!
//! *Galleries* are the actors with attachments. Half of the runs that wait for the expiry pause the galleries first: an
//! attachment must survive even if its actor answers no call. If the galleries are not paused, the run deletes them at
//! the end. The deletion must release their objects.

use std::time::Duration;

use gritmesh_core::{CATALOG_ID, Catalog, CatalogEntry, Node};
use gritmesh_runtime::{Rng, Seed};

use super::load;
use super::phases::{Phases, RECOVERY_LIMIT};
use crate::cluster::Sim;
use crate::history::Violation;
use crate::workload::{GALLERY_TYPE, Gallery};

/// A run waits for large objects to expire only if their retention is at most this long.
const KEPT_MAX: Duration = Duration::from_secs(60);

/// Number of large objects that this phase stores: enough that pins, refs and actors each keep at least two.
const NEW_OBJECTS: usize = 8;

/// The time that a client has to store or release an object.
const USED_WITHIN: Duration = Duration::from_secs(1);

/// The time that the nodes have for a round through their pieces.
const ROUND_TIME: Duration = Duration::from_secs(15);

/// Time limit for a catalog to get the message that releases the objects of a deleted actor.
const RELEASED_WITHIN: Duration = Duration::from_secs(10);

/// Maximum number of objects that the check reads from a catalog.
const OBJECTS_MAX: usize = 1_000;

impl Phases<'_> {
    /// Stores and releases some objects, lets them age if they expire soon, and deletes the galleries.
    pub(super) fn age_objects(&mut self, seed: &Seed) {
        let (known, kept, applies) = {
            let history = self.history.lock();
            (
                history.large_objects.len(),
                history.objects_kept,
                history.can_store_objects() && !history.bits_flip,
            )
        };
        if !applies || !self.sim.run_until(RECOVERY_LIMIT, Sim::is_ready) {
            return;
        }
        let (mut rng, nodes) = (seed.rng(), u64::from(self.sim.len()));
        for number in known..known + NEW_OBJECTS {
            let is_resumed = rng.chance(0.5);
            self.at(rng.below(nodes) as u16, |caller| load::store_object(caller, number, is_resumed));
            self.sim.advance(USED_WITHIN);
        }
        let stored = self.history.lock().large_objects.len() as u64;
        self.at(0, |caller| load::release_object(caller, rng.below(stored) as usize));
        self.sim.advance(USED_WITHIN);
        let is_paused = kept <= KEPT_MAX && self.wait_for_expiry(kept, &mut rng);
        if !is_paused {
            let by_itself = rng.chance(0.5);
            load::tenants_of(0).into_iter().for_each(|tenant| self.delete_gallery(tenant, by_itself));
        }
    }

    /// Lets the objects age, and checks the catalogs. Returns whether the galleries are paused.
    fn wait_for_expiry(&mut self, kept: Duration, rng: &mut Rng) -> bool {
        let Some(node) = self.sim.node(0).cloned() else { return false };
        let is_paused = rng.chance(0.5);
        if is_paused {
            // The result is ignored, because the checks must hold whether or not the galleries are paused.
            drop(self.sim.block_on(node.pause_type(GALLERY_TYPE, None, "ageing")));
        }
        drop(node);
        self.sim.advance(kept);
        // A restart makes all nodes begin a round through their pieces. Otherwise the next round may be an hour away.
        self.sim.restart(rng.below(u64::from(self.sim.len())) as u16);
        self.sim.advance(ROUND_TIME);
        load::tenants_of(0).into_iter().for_each(|tenant| self.check_catalog(tenant));
        is_paused
    }

    /// Deletes the gallery of a tenant, through its handler or as an operator. Then checks that none of the
    /// new objects is still attached.
    fn delete_gallery(&mut self, tenant: &'static str, by_itself: bool) {
        let Some(node) = self.sim.node(0).cloned() else { return };
        let gallery = node.tenant(tenant).actor::<Gallery>(load::GALLERY);
        let is_deleted = match by_itself {
            true => matches!(self.sim.block_on(gallery.close().into_future()), Ok(Ok(()))),
            false => matches!(self.sim.block_on(node.delete(gallery.address())), Ok(Ok(()))),
        };
        if !is_deleted {
            return;
        }
        self.sim.advance(RELEASED_WITHIN);
        let Ok(Some((entries, _))) = self.sim.block_on(read_catalog(&node, tenant)) else { return };
        let mut history = self.history.lock();
        // Only objects stored after the faults are checked. An attempt that a fault has interrupted may leave an
        // orphaned attachment, until a round removes it.
        let is_new =
            |id: &str| history.large_objects.iter().rev().take(NEW_OBJECTS).any(|it| it.id.to_string() == id);
        if let Some((id, _)) = entries.iter().find(|(id, entry)| entry.attachments > 0 && is_new(id)) {
            let wrong = format!("the object {id} of {tenant} is still attached to a deleted actor");
            history.violations.push((self.sim.now(), Violation::Object, wrong));
        }
    }

    fn check_catalog(&mut self, tenant: &'static str) {
        let Some(node) = self.sim.node(0).cloned() else { return };
        let Ok(Some((entries, used_bytes))) = self.sim.block_on(read_catalog(&node, tenant)) else { return };
        let mut history = self.history.lock();
        let bytes: u64 = entries.iter().map(|(_, entry)| entry.bytes).sum();
        let miscount =
            format!("the catalog of {tenant} counts {used_bytes} bytes, and its objects have {bytes}");
        let mut wrong: Vec<String> = (bytes != used_bytes).then_some(miscount).into_iter().collect();
        for (number, object) in history.large_objects.iter().enumerate() {
            let is_kept =
                |(id, entry): &(String, CatalogEntry)| *id == object.id.to_string() && entry.is_kept();
            if object.tenant == tenant && object.must_exist(false) && !entries.iter().any(is_kept) {
                wrong.push(format!("the catalog of {tenant} lets object {number} expire, {}", object.id));
            }
        }
        let now = self.sim.now();
        history.violations.extend(wrong.into_iter().map(|wrong| (now, Violation::Object, wrong)));
    }
}

/// The objects of a tenant, and the size that its catalog has counted. `None` if the catalog does not answer, or changes
/// meanwhile.
async fn read_catalog(node: &Node, tenant: &str) -> Option<(Vec<(String, CatalogEntry)>, u64)> {
    let catalog = node.tenant(tenant).actor::<Catalog>(CATALOG_ID);
    let before = catalog.used_bytes().await.ok()?;
    let entries = catalog.list(String::new(), None, OBJECTS_MAX).await.ok()?;
    (catalog.used_bytes().await.ok()? == before).then_some((entries, before))
}
