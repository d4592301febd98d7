//! Limits the pieces that a tenant keeps on the disks by offering them again.
//!
//! **Problem.** An upload that finds a piece *renews* it: its claim keeps the piece for another day. A tenant could renew
//! all its [unfinished pieces](super::unfinished) every day, and add new ones.
//!
//! **Design.** Each node counts renewed pieces, apart from sent ones and with the same limit. The count is too high,
//! because a node knows neither their sizes nor whether they belong to objects. So it refuses no offer. Beyond the limit,
//! an offer still finds pieces, but does not renew them.

use gritmesh_runtime::UnixTime;
use gritmesh_store::exchange::UploadId;
use gritmesh_store::{LEAF_BYTES, ObjectId};

use super::of_tenant::LargeObjects;
use super::upload::claim_all;
use crate::objects::LargeObjectError;

/// An upload whose claims the next round deletes.
fn expired_upload() -> UploadId {
    UploadId::new(UnixTime(0), 0)
}

/// Counts renewed bytes. Returns false if the tenant has renewed too much already.
fn try_count(objects: &LargeObjects, bytes: u64) -> bool {
    let LargeObjects { node, tenant, .. } = objects;
    node.options.tenant_objects_bytes.is_none_or(|limit_bytes| {
        let period = (node.environment.clock.now(), objects.limits().kept);
        node.transfers.renewed.lock().add(period, tenant, bytes, limit_bytes).is_ok()
    })
}

/// Offers the pieces of a client, and returns those that the cluster lacks.
pub(super) async fn offer(objects: &LargeObjects, upload: UploadId, ids: Vec<ObjectId>) -> Vec<ObjectId> {
    let bytes_of = |ids: &[ObjectId]| ids.len() as u64 * LEAF_BYTES as u64;
    // All pieces count at first, because the client may cancel its request before the answer.
    if !try_count(objects, bytes_of(&ids)) {
        return objects.offer(expired_upload(), ids).await;
    }
    let missing = objects.offer(upload, ids).await;
    objects.node.transfers.renewed.lock().finish(&objects.tenant, bytes_of(&missing));
    missing
}

/// Counts the pieces of a new object before they are claimed, because the claims stay even if its completion fails.
/// Beyond the limit, they count as unfinished. Returns these unfinished bytes.
pub(super) async fn count_object(
    objects: &LargeObjects,
    id: ObjectId,
    bytes: u64,
) -> Result<u64, LargeObjectError> {
    let LargeObjects { node, tenant, .. } = objects;
    let Some(limit_bytes) = node.options.tenant_objects_bytes else { return Ok(0) };
    if try_count(objects, bytes) {
        return Ok(0);
    }
    // A trial comes first. Otherwise a client that retries while a piece is unavailable would lock its tenant out.
    claim_all(objects, expired_upload(), id, false).await?;
    let period = (node.environment.clock.now(), objects.limits().kept);
    node.transfers.unfinished.lock().add(period, tenant, bytes, limit_bytes)?;
    Ok(bytes)
}
