//! Limits how many stored pieces a tenant can keep from expiring by offering them again.
//!
//! **Problem.** If an upload offers a piece that is already stored, it *renews* the piece: the new claim keeps it for
//! another day. A tenant could renew all its [unfinished pieces](super::unfinished) every day, and add new ones.
//!
//! **Design.** Each node counts a tenant's renewed bytes separately from the bytes that the tenant sends. Both counts
//! have the same limit. The node overestimates the renewed bytes, because it knows neither the sizes of the pieces nor
//! whether they belong to complete objects. So it refuses no offer. Beyond the limit, the client still learns which
//! pieces are stored, but its offer does not renew them.

use gritmesh_runtime::UnixTime;
use gritmesh_store::exchange::UploadId;
use gritmesh_store::{LEAF_BYTES, ObjectId};

use super::of_tenant::LargeObjects;
use super::upload::claim_all;
use crate::objects::LargeObjectError;

/// The id of an upload that has already expired. Its claims keep no piece, because the next round deletes them.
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
    // The client may cancel its request before the answer. So all pieces count as renewed now, and the missing ones are
    // subtracted afterwards.
    if !try_count(objects, bytes_of(&ids)) {
        return objects.offer(expired_upload(), ids).await;
    }
    let missing = objects.offer(upload, ids).await;
    objects.node.transfers.renewed.lock().finish(&objects.tenant, bytes_of(&missing));
    missing
}

/// Charges the bytes of a new object to the tenant's count of renewed bytes. If that count is at its limit, charges
/// them to the count of unfinished bytes instead. Returns the bytes charged as unfinished. Call this before the pieces
/// are claimed, because the claims stay even if the object cannot be completed.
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
    // Check that all pieces are available before they count. Otherwise a client that retries while a piece is
    // unavailable would use up its tenant's limit. The check uses an expired upload, so that it renews no piece.
    claim_all(objects, expired_upload(), id, false).await?;
    let period = (node.environment.clock.now(), objects.limits().kept);
    node.transfers.unfinished.lock().add(period, tenant, bytes, limit_bytes)?;
    Ok(bytes)
}
