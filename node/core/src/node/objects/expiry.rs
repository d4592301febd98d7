//! Finds the claims whose uploads have expired.
//!
//! **Problem.** Only a tenant's catalog knows whether an old upload is still needed. A round through a node's pieces
//! reads their claims page by page, in the order of the pieces' hashes. So each upload occurs on many pages.
//!
//! **Design.** A round asks about each old upload once, and caches the answer. A full cache keeps its answers and
//! accepts no further ones. The uploads occur in random order, so a newer answer would not be more useful.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gritmesh_runtime::FailureCode;
use gritmesh_store::exchange::{Claim, UploadId};

use super::attachments;
use crate::node::Node;
use crate::objects::{CATALOG_ID, Catalog, CatalogRef};

/// Caches what the catalogs have answered about the expiry of uploads, for one round through a node's pieces.
#[derive(Default)]
pub(super) struct UploadExpiry {
    /// Whether old uploads have expired, by tenant and upload.
    answers: BTreeMap<Arc<str>, BTreeMap<UploadId, bool>>,
    /// The number of entries in `answers`, over all tenants.
    cached: usize,
    /// The tenants whose catalogs did not answer. The round does not ask these catalogs again, because it
    /// would copy no pieces while it waits for the timeout.
    silent: BTreeSet<Arc<str>>,
}

impl UploadExpiry {
    /// Returns the expired claims, and the other ones. If a catalog does not answer, its claims stay.
    pub(super) async fn partition(&mut self, node: &Node, claims: Vec<Claim>) -> (Vec<Claim>, Vec<Claim>) {
        let mut expired = BTreeMap::new();
        for (tenant, uploads) in self.unknown_uploads(node, &claims) {
            let found = self.ask(node, &tenant, uploads).await;
            expired.insert(tenant, found);
        }
        claims.into_iter().partition(|claim| {
            let is_found = || expired.get(&claim.piece.tenant).is_some_and(|it| it.contains(&claim.upload));
            self.answer(claim).unwrap_or_else(is_found)
        })
    }

    fn answer(&self, claim: &Claim) -> Option<bool> {
        self.answers.get(&claim.piece.tenant)?.get(&claim.upload).copied()
    }

    /// The old uploads about which the round must ask, by tenant.
    fn unknown_uploads(&self, node: &Node, claims: &[Claim]) -> BTreeMap<Arc<str>, BTreeSet<UploadId>> {
        let before_ms = node.unix_time().0.saturating_sub(kept_ms(node));
        let mut unknown: BTreeMap<Arc<str>, BTreeSet<UploadId>> = BTreeMap::new();
        for claim in claims.iter().filter(|claim| claim.upload.begun().0 < before_ms) {
            if self.answer(claim).is_none() && !self.silent.contains(&claim.piece.tenant) {
                unknown.entry(Arc::clone(&claim.piece.tenant)).or_default().insert(claim.upload);
            }
        }
        unknown
    }

    /// Returns those uploads of a tenant that have expired.
    async fn ask(
        &mut self,
        node: &Node,
        tenant: &Arc<str>,
        uploads: BTreeSet<UploadId>,
    ) -> BTreeSet<UploadId> {
        let Ok(catalog) = node.tenant(tenant).try_actor::<Catalog>(CATALOG_ID) else {
            return BTreeSet::new();
        };
        attachments::begin_review(node, tenant);
        let Some(expired) = expire(&catalog, &uploads, kept_ms(node)).await else {
            tracing::debug!("a catalog did not answer, so the pieces of its uploads stay");
            self.silent.insert(Arc::clone(tenant));
            return BTreeSet::new();
        };
        let expired = if node.options.sabotage.collects_pinned() { uploads.clone() } else { expired };
        let room = node.options.limits.objects.needed.saturating_sub(self.cached);
        for upload in uploads.into_iter().take(room) {
            self.answers.entry(Arc::clone(tenant)).or_default().insert(upload, expired.contains(&upload));
            self.cached += 1;
        }
        expired
    }
}

fn kept_ms(node: &Node) -> u64 {
    node.options.limits.objects.kept.as_millis() as u64
}

/// Asks a catalog which of the uploads are no longer needed. The clock of the catalog determines how old they
/// are, because the clock of this node may be wrong. `None` if the catalog does not answer.
async fn expire(
    catalog: &CatalogRef,
    uploads: &BTreeSet<UploadId>,
    kept_ms: u64,
) -> Option<BTreeSet<UploadId>> {
    let before_ms = catalog.time().await.ok()?.saturating_sub(kept_ms);
    let old = uploads.iter().filter(|upload| upload.begun().0 < before_ms);
    let old: Vec<String> = old.map(ToString::to_string).collect();
    let (mut rest, mut at_once, mut expired) = (&old[..], old.len(), BTreeSet::new());
    while !rest.is_empty() {
        let (asked, later) = rest.split_at(at_once.min(rest.len()));
        match catalog.expire(asked.to_vec(), before_ms).await {
            Ok(names) => {
                expired.extend(names.iter().filter_map(|name| name.parse::<UploadId>().ok()));
                rest = later;
            }
            // Each expired object rewrites nodes of two maps. In a large catalog, many of them exceed one step.
            Err(error) if error.code() == FailureCode::TooLarge && asked.len() > 1 => {
                at_once = asked.len() / 2
            }
            Err(_) => return None,
        }
    }
    Some(expired)
}
