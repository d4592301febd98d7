//! Stores bundles as large objects, and keeps those that builds need.

use std::sync::Arc;

use gritmesh_runtime::{Failure, FailureCode};

use crate::deployments::DEPLOYMENT_TENANT;
use crate::node::Node;
use crate::node::objects::LargeObjects;
use crate::objects::LargeObjectError;

/// The number of objects in one read of the catalog.
const PAGE: usize = 1000;

pub(super) fn objects(node: &Node) -> LargeObjects {
    node.objects(DEPLOYMENT_TENANT).expect("the name of the tenant is valid")
}

/// Stores a bundle. Returns its hash.
pub(super) async fn store(node: &Arc<Node>, bundle: &[u8]) -> Result<String, Failure> {
    let (bytes, limit) = (bundle.len() as u64, node.options.limits.deployments.bundle_bytes);
    if bytes > limit {
        let detail = format!("the bundle has {bytes} bytes; at most {limit} are allowed");
        return Err(Failure::new(FailureCode::TooLarge, detail));
    }
    let mut upload = objects(node).upload()?;
    upload.push(bundle).await?;
    Ok(upload.finish(None).await?.id.to_string())
}

/// Pins the bundle of a new build. The next round of pruning would do that too, but the cluster may stop before it, and
/// return after the bundle has expired. For the same reason, a push is not acknowledged without its pin.
pub(super) async fn pin(node: &Node, object: &str) -> Result<(), Failure> {
    if let Ok(id) = object.parse()
        && let Err(error) = objects(node).pin(id, true).await
    {
        let detail = format!("the build is activated, but its bundle may expire: send it again ({error})");
        return Err(Failure::new(FailureCode::Unknown, detail));
    }
    Ok(())
}

/// Pins the bundles of all builds, and lets all other bundles expire.
pub(super) async fn keep(node: &Arc<Node>) -> Result<(), LargeObjectError> {
    if node.hosting.builds.decision() == 0 {
        return Ok(());
    }
    let (objects, mut after) = (objects(node), None);
    loop {
        let page = objects.list(String::new(), after, PAGE).await?;
        let Some((last, _)) = page.last() else { return Ok(()) };
        after = Some(last.clone());
        // A table from before the page could lack a build whose bundle was pinned meanwhile.
        let table = node.hosting.builds.table();
        for (id, entry) in &page {
            let is_needed = table.objects().any(|object| object == id);
            if is_needed != entry.pinned
                && let Ok(id) = id.parse()
            {
                objects.pin(id, is_needed).await?;
            }
        }
    }
}
